//! The choice between the two load balancers of the routing mesh.

use std::io;
use std::path::Path;

use super::{Balancer, ipvs, rules};
use crate::error::NetError;
use crate::netlink::Socket;
use crate::netns;

impl Balancer {
    /// Chooses the balancer for the ingress namespace at `file`. Without `wanted`, an existing
    /// namespace keeps its balancer, because a change cuts all connections through this node. A new
    /// namespace gets IPVS if the kernel has it.
    pub(crate) fn choose(wanted: Option<Self>, file: &Path) -> Result<Self, NetError> {
        let present = match wanted {
            Some(wanted) => Some(wanted),
            None => present(file).map_err(|source| NetError::file("read", file, source))?,
        };
        match present {
            Some(Self::Nftables) => Ok(Self::Nftables),
            _ if ipvs::is_available() => Ok(Self::Ipvs),
            _ if wanted.is_some() => Err(NetError::NoIpvs),
            _ => Ok(Self::Nftables),
        }
    }
}

fn present(file: &Path) -> io::Result<Option<Balancer>> {
    let Some(netns) = netns::find(file)? else { return Ok(None) };
    netns::visit(&netns, || rules::balancer(&mut Socket::open()?))
}
