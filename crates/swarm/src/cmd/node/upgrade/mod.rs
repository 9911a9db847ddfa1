//! `swarm node upgrade [--release URL|DIR] [ssh://[USER@]HOST[:PORT]...]`
//!
//! Installs a release on one node after the other, without a drain. The command keeps no record of its
//! progress: it reads what each host runs, so it can be repeated after any interruption.
//!
//! [`plan`] decides from a view of the [`cluster`]. [`host`] installs, with the ssh sessions and the installer of
//! `swarm node add`.
//!
//! Daemons don't upgrade each other, because one that doesn't start could not be repaired that way.

mod cluster;
mod host;
mod plan;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use semver::Version;
use swarm_client::SshHost;

use super::add::parse_hosts;
use super::add::release::Release;
use crate::cmd::all_done;
use crate::global_options::Global;
use crate::output::Printer;
use crate::remote::store::Store;
use crate::remote::{Calls, Target};
use cluster::Cluster;
use host::Host;
use plan::{Rollout, View};

const COMMAND: &str = "node upgrade";
/// Interval at which daemons are polled.
const POLL: Duration = Duration::from_millis(500);

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm node upgrade
  swarm node upgrade --release target/artifacts ssh://root@a ssh://root@b")]
pub(crate) struct Upgrade {
    /// Address or local folder with the files of a release [default: the address of this program's
    /// release]
    #[arg(long, env = "SWARM_INSTALL_URL", hide_env_values = true, value_name = "URL|DIR")]
    release: Option<String>,
    /// Install the release also on hosts with a newer version
    #[arg(long)]
    allow_downgrade: bool,
    /// Restart daemons despite short leases, updates, volume operations and missing members
    #[arg(long)]
    force: bool,
    /// Hosts as ssh://[USER@]HOST[:PORT] [default: all nodes, with the logins that this machine last
    /// used for them]
    #[arg(value_name = "HOST")]
    hosts: Vec<String>,
}

pub(super) async fn run(args: Upgrade, global: &Global, out: &mut Printer) -> anyhow::Result<()> {
    let named = parse_hosts(&args.hosts)?;
    let release = Release::find(args.release.as_deref())?;
    release.require()?;
    let mut cluster = Cluster::default();
    match Target::of(global)?.connect(COMMAND, Calls::AnyNode).await {
        Ok(client) => cluster.add(client),
        Err(error) if named.is_empty() => return Err(error),
        // The context may lead to the host that needs a repair.
        Err(_) => {}
    }
    let mut hosts = if named.is_empty() {
        open_all(&mut cluster, &release, out).await?
    } else {
        open_named(&named, &release, out).await?
    };
    let version = common_version(&hosts)?;
    all_done(&Vec::from_iter(hosts.iter().filter_map(Host::gap_refusal)))?;
    if !args.allow_downgrade {
        all_done(&Vec::from_iter(hosts.iter().filter_map(Host::downgrade_refusal)))?;
    }
    // A daemon that is down cannot get worse, and the cluster may have no quorum without it.
    for host in hosts.iter_mut().filter(|host| host.node().is_none()) {
        host.upgrade(&release, out).await?;
    }
    hosts.iter().filter_map(Host::manager_client).for_each(|client| cluster.add(client));

    let view = cluster.first_view().await?;
    let rollout = rollout(&hosts, &view, args.force)?;
    all_done(&plan::refusals(&view, &rollout, &version))?;
    hosts.iter().for_each(Host::remember_login);
    if !rollout.pending.is_empty() {
        out.note(format_args!("Upgrading {} to {version}", cluster.name().await?));
    }
    let view = roll_out(rollout, &mut hosts, &mut cluster, &release, out).await?;
    report(&hosts, &view, &version, out)
}

/// Logs in to one host at a time, because ssh and sudo may ask questions.
async fn open_named(
    urls: &[SshHost],
    release: &Release,
    out: &mut Printer,
) -> anyhow::Result<Vec<Host>> {
    let mut hosts = Vec::new();
    for url in urls {
        hosts.push(Host::open(url, release, out).await.with_context(|| url.name().to_owned())?);
    }
    Ok(hosts)
}

/// Logs in to all nodes. A node that is down is never skipped: the release itself may have stopped it.
async fn open_all(
    cluster: &mut Cluster,
    release: &Release,
    out: &mut Printer,
) -> anyhow::Result<Vec<Host>> {
    let view = cluster.first_view().await?;
    let mut hosts = Vec::new();
    for (node, url) in view.nodes.iter().zip(logins(&view)?) {
        let name = &node.name;
        let host = Host::open(&url, release, out).await.with_context(|| {
            format!("cannot upgrade node {name} (to leave it out, name the other hosts)")
        })?;
        match host.node() {
            Some(id) if id == node.id => hosts.push(host),
            Some(_) => bail!("{url} is no longer node {name}: name the hosts to upgrade"),
            // Only the daemon can tell which node the host is.
            None => bail!("{host}: the daemon does not run: {}", host.repair_advice()),
        }
    }
    Ok(hosts)
}

/// The saved login of each node. The error suggests the missing ones, whose users and ports are unknown.
fn logins(view: &View) -> anyhow::Result<Vec<SshHost>> {
    let store = Store::find();
    let mut logins = Vec::new();
    let mut unknown = Vec::new();
    let mut arguments = Vec::new();
    for node in &view.nodes {
        if let Some(url) = store.as_ref().and_then(|store| store.login(node.id)) {
            arguments.push(url.to_string());
            logins.push(url);
        } else {
            let address = node.address.filter(IpAddr::is_ipv4).map(|it| it.to_string());
            arguments.push(format!("ssh://root@{}", address.as_ref().unwrap_or(&node.name)));
            unknown.push(node.name.as_str());
        }
    }
    ensure!(
        unknown.is_empty(),
        "this machine has no login for {}: name the hosts once, as in `swarm node upgrade {}`",
        unknown.join(", "),
        arguments.join(" ")
    );
    Ok(logins)
}

/// The version of the release, which has a file for each kind of host.
fn common_version(hosts: &[Host]) -> anyhow::Result<Version> {
    let first = hosts.first().context("the cluster has no nodes")?;
    if let Some(other) = hosts.iter().find(|host| host.target != first.target) {
        bail!(
            "invalid --release: it has version {} for {first}, but {} for {other}",
            first.target,
            other.target
        );
    }
    Ok(first.target.clone())
}

/// Fails unless the hosts are different nodes of the cluster.
fn rollout(hosts: &[Host], view: &View, is_forced: bool) -> anyhow::Result<Rollout> {
    let mut rollout = Rollout { pending: BTreeSet::new(), upgraded: BTreeSet::new(), is_forced };
    for host in hosts {
        let node = host.node().and_then(|id| view.node(id)).with_context(|| {
            format!("{host}: the host is in another cluster: leave it out, or choose its --context")
        })?;
        ensure!(!rollout.contains(node.id), "{host}: node {} is named twice", node.name);
        if host.is_current() {
            rollout.upgraded.insert(node.id);
        } else {
            rollout.pending.insert(node.id);
        }
    }
    Ok(rollout)
}

/// Upgrades the pending nodes, and returns the last view.
async fn roll_out(
    mut rollout: Rollout,
    hosts: &mut [Host],
    cluster: &mut Cluster,
    release: &Release,
    out: &mut Printer,
) -> anyhow::Result<View> {
    loop {
        let (view, next) = cluster.await_turn(&rollout, out).await?;
        let Some(node) = next else { return Ok(view) };
        let host = hosts.iter_mut().find(|host| host.node() == Some(node));
        host.context("the next node has no host")?.upgrade(release, out).await?;
        rollout.pending.remove(&node);
        rollout.upgraded.insert(node);
    }
}

fn report(hosts: &[Host], view: &View, version: &Version, out: &mut Printer) -> anyhow::Result<()> {
    let mut behind = Vec::new();
    for node in &view.nodes {
        // Daemons report their version without build metadata.
        if node.version.as_ref().is_none_or(|it| it.cmp_precedence(version).is_ne()) {
            behind.push(node.name.as_str());
        } else if hosts.iter().any(|host| host.node() == Some(node.id)) {
            out.line(format_args!("Node {} runs {version}.", node.name))?;
        }
    }
    if !behind.is_empty() {
        out.warn(format_args!("These nodes report another version: {}", behind.join(", ")));
    }
    Ok(())
}
