//! A made-up packet, and the values that expressions of nftables load from it. Pure.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use super::super::Hook;
use super::super::encode::{NEW, octets, padded};
use crate::netlink::route::Link;

/// Addresses for documentation, which no firewall trusts.
const CLIENT: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 251);
const CLIENT_IPV6: Ipv6Addr = Ipv6Addr::new(0x3fff, 0, 0, 0, 0, 0, 0, 1);
pub(super) const CLIENT_PORT: u16 = 54_321;
pub(super) const SYN: u8 = 2;

/// The first packet of a connection from an unknown client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Packet<'a> {
    /// At [`Hook::Forward`], the destination has been translated.
    pub(crate) hook: Hook,
    pub(crate) protocol: u8,
    /// The port that the client called.
    pub(crate) original_port: u16,
    pub(crate) destination: SocketAddr,
    pub(crate) from: &'a Link,
    /// Name of the outgoing link; empty for none.
    pub(crate) to: &'a str,
}

impl Packet<'_> {
    pub(super) fn meta(&self, key: i32) -> Option<Vec<u8>> {
        Some(match key {
            libc::NFT_META_IIF => self.from.index.to_ne_bytes().into(),
            libc::NFT_META_IIFNAME => padded(&self.from.name).into(),
            libc::NFT_META_OIFNAME => padded(self.to).into(),
            libc::NFT_META_NFPROTO => vec![if self.destination.is_ipv6() { 10 } else { 2 }],
            libc::NFT_META_L4PROTO => vec![self.protocol],
            _ => return None,
        })
    }

    pub(super) fn conntrack(&self, key: i32) -> Option<Vec<u8>> {
        const TRANSLATED: u32 = 1 << 5;
        Some(match key {
            libc::NFT_CT_STATE => NEW.to_ne_bytes().into(),
            libc::NFT_CT_STATUS if self.hook == Hook::Forward => TRANSLATED.to_ne_bytes().into(),
            libc::NFT_CT_STATUS | libc::NFT_CT_DIRECTION => vec![0; 4],
            libc::NFT_CT_PROTO_DST => self.original_port.to_be_bytes().into(),
            _ => return None,
        })
    }

    /// A header with its protocol, addresses, ports and flags. Other fields are 0.
    pub(super) fn header(&self, base: i32) -> Option<Vec<u8>> {
        let address = octets(self.destination.ip());
        let port = self.destination.port();
        Some(match base {
            libc::NFT_PAYLOAD_NETWORK_HEADER if self.destination.is_ipv6() => {
                [&[0; 6][..], &[self.protocol, 0], &CLIENT_IPV6.octets(), &address].concat()
            }
            libc::NFT_PAYLOAD_NETWORK_HEADER => {
                [&[0; 9][..], &[self.protocol, 0, 0], &CLIENT.octets(), &address].concat()
            }
            libc::NFT_PAYLOAD_TRANSPORT_HEADER => {
                [&CLIENT_PORT.to_be_bytes()[..], &port.to_be_bytes(), &[0; 9], &[SYN]].concat()
            }
            _ => return None,
        })
    }
}
