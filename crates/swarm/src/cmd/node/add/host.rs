//! A host that the user has named, as the command has found it.

use std::fmt;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use swarm_client::{Client, Info, LocalState, SshHost};
use swarm_types::NodeId;
use tokio::time::{Instant, sleep};

use super::plan::Facts;
use super::ssh::Session;
use crate::output::Printer;

/// How long a daemon may take to finish the join of an interrupted run.
const PENDING_DEADLINE: Duration = Duration::from_secs(120);
/// Interval at which a daemon is polled.
pub(super) const POLL: Duration = Duration::from_millis(100);

pub(super) struct Host {
    pub(super) session: Arc<Session>,
    /// Calls the host's daemon.
    pub(super) client: Client,
    pub(super) facts: Facts,
    /// The daemon's state before this command; `None` without a daemon.
    pub(super) info: Option<Info>,
    /// The address that `--advertise-addr` selects.
    pub(super) advertise: Option<Ipv4Addr>,
}

/// A host that is in the cluster.
pub(super) struct Member<'h> {
    pub(super) host: &'h Host,
    pub(super) node: NodeId,
}

impl Host {
    /// Logs in, and changes nothing.
    pub(super) async fn open(
        url: &SshHost,
        advertise: Option<&str>,
        out: &mut Printer,
    ) -> anyhow::Result<Self> {
        out.note(format_args!("{}: logging in", url.name()));
        let session = Arc::new(Session::open(url, out).await?);
        let facts = Facts::parse(&session.run(include_str!("survey.sh")).await?);
        ensure!(
            !facts.addresses.is_empty(),
            "the host has no IPv4 address: overlay networks need one"
        );
        let select = |wanted| {
            facts.select(wanted).with_context(|| {
                format!(
                    "no address matches --advertise-addr {wanted}: see `ip address` on the host"
                )
            })
        };
        let advertise = advertise.map(select).transpose()?;
        let client = session.client();
        let info = if facts.has_daemon { Some(settled(&client).await?) } else { None };
        let present = info.as_ref().map(Info::host).unwrap_or_default();
        ensure!(
            present.is_empty() || advertise.is_none_or(|it| it.to_string() == present),
            "--advertise-addr does not change a node's address, which is {present}: leave the host \
             out, or run `swarm leave` on it, which stops its tasks"
        );
        Ok(Self { session, client, facts, info, advertise })
    }

    /// The host's node before this command, in any cluster.
    pub(super) fn node(&self) -> Option<NodeId> {
        self.info.as_ref()?.node
    }

    /// The address from which the host probably calls `peer`.
    pub(super) fn address_towards(&self, peer: Ipv4Addr) -> Option<Ipv4Addr> {
        self.advertise.or_else(|| self.facts.nearest(peer))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.session.url.name())
    }
}

/// The daemon's state, after any change that is under way.
pub(super) async fn settled(client: &Client) -> anyhow::Result<Info> {
    let deadline = Instant::now() + PENDING_DEADLINE;
    loop {
        let info = client.info().await?;
        match info.state {
            LocalState::Inactive | LocalState::Active => return Ok(info),
            LocalState::Pending if Instant::now() < deadline => sleep(POLL).await,
            LocalState::Pending => bail!("the daemon is busy: see `journalctl --unit swarm` on it"),
            LocalState::Locked => bail!("the host is a locked manager: run `swarm unlock` on it"),
            LocalState::Error => bail!("{}", info.error),
        }
    }
}
