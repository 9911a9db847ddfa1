//! `swarm node add [--acme-email ADDRESS] [--managers N] ssh://[USER@]HOST[:PORT]...`
//!
//! Each step first reads what is there, so the command can be repeated after any failure. A host joins
//! as a paused worker. It gets tasks and a vote only after [`reach`] has tested its paths to all nodes.
//!
//! [`plan`] decides. [`ssh`] carries scripts, and the calls to each host's daemon.
//!
//! Behind a closed firewall, a new manager could cost the quorum, and a worker's tasks would be unreachable.

mod address;
mod check;
pub(super) mod cluster;
mod context;
mod encrypt;
mod firewall;
mod host;
mod plan;
mod reach;
mod rejoin;
pub(super) mod release;
mod report;
pub(super) mod ssh;

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};

use anyhow::{Context, ensure};
use swarm_client::{Client, Consistency, SshHost};
use swarm_types::IdSource;
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::spec::node::NodeRole;
use swarm_types::validate::validate;

use crate::cmd::{all_done, doctor};
use crate::global_options::Global;
use crate::output::Printer;
use crate::prompt;
use host::Host;
use release::Release;

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm node add --acme-email ops@example.com ssh://root@a ssh://root@b ssh://root@c
  swarm --context prod node add ssh://admin@d
  swarm node add --new staging --release target/artifacts ssh://root@e")]
pub(crate) struct Add {
    /// Order certificates for public host names with this contact address. This accepts the terms of
    /// the certificate authority
    #[arg(long, value_name = "ADDRESS")]
    acme_email: Option<String>,
    /// Number of managers in the whole cluster [default: 3 if there are enough hosts, else 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    managers: Option<u8>,
    /// Create a cluster with a context of this name, instead of joining the current one
    #[arg(long, value_name = "CONTEXT")]
    new: Option<String>,
    /// Address or local folder with the files of a release [default: the address of this program's
    /// release]
    #[arg(long, env = "SWARM_INSTALL_URL", hide_env_values = true, value_name = "URL|DIR")]
    release: Option<String>,
    /// Interface or subnet on which the new nodes reach the others [default: a private one]
    #[arg(long, value_name = "INTERFACE|CIDR")]
    advertise_addr: Option<String>,
    /// Encrypt all overlay networks [default: if nodes reach each other at public addresses]
    #[arg(
        long,
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    encrypt_networks: Option<bool>,
    /// Join an existing cluster without asking
    #[arg(long, short)]
    yes: bool,
    /// Hosts as ssh://[USER@]HOST[:PORT]; the first ones become managers
    #[arg(value_name = "HOST", required = true)]
    hosts: Vec<String>,
}

pub(super) async fn run(args: Add, global: &Global, out: &mut Printer) -> anyhow::Result<()> {
    let urls = check_arguments(&args)?;
    let release = Release::find(args.release.as_deref())?;
    let chosen = context::connect(args.new.as_deref(), global).await?;
    let mut hosts = Vec::new();
    // One at a time: ssh and sudo may ask questions.
    for url in urls {
        let host = Host::open(&url, args.advertise_addr.as_deref(), out).await;
        hosts.push(host.with_context(|| url.name().to_owned())?);
    }
    let first = hosts.first().context("no hosts")?;
    let client = chosen.as_ref().unwrap_or(&first.client);
    // Without a context, an interrupted run may have left a cluster on the first host.
    let exists = chosen.is_some() || first.info.as_ref().is_some_and(|it| it.is_manager);
    if exists && chosen.is_none() && args.new.is_some() {
        ensure!(
            cluster::is_unused(client).await?,
            "{first}: the host is in another cluster: leave it out, or join that cluster with \
             --host {} instead of --new",
            first.session.url
        );
    }
    confirm(&args, &hosts, exists.then_some(client), out).await?;

    release.install(&hosts, out).await?;
    let new = hosts.iter().filter(|host| host.node().is_none());
    check::hosts(new, out).await?;
    if !exists {
        cluster::create(first, &hosts, out).await?;
    }
    let context = match &chosen {
        Some(client) => client.context().map(str::to_owned),
        None => Some(context::save(args.new.as_deref(), first, global, out).await?),
    };
    if let Some(email) = args.acme_email {
        cluster::set_acme_email(email, client, out).await?;
    }
    rejoin::reconnect(&hosts, client, out).await?;
    let members = cluster::join(&hosts, client, out).await?;
    encrypt::set_up(args.encrypt_networks, &members, client, out).await?;
    out.note("Testing the connections between the nodes");
    reach::verify(&members, client).await?;
    cluster::warn(&members, client, out).await?;
    address::record(&members, client).await?;
    cluster::promote(&members, args.managers, context.as_deref(), client, out).await?;
    cluster::activate(&members, client, out).await?;
    let as_user = context::refresh(context.as_deref()).await?;
    doctor::run(as_user.as_ref().unwrap_or(client), out).await
}

/// Returns the hosts.
fn check_arguments(args: &Add) -> anyhow::Result<Vec<SshHost>> {
    let mut spec = ClusterSpec::default();
    spec.https.acme_email = args.acme_email.clone().unwrap_or_default();
    validate(spec, &mut IdSource::system())?;
    parse_hosts(&args.hosts)
}

/// Hosts are parsed here because the errors of clap would repeat a password.
pub(super) fn parse_hosts(hosts: &[String]) -> anyhow::Result<Vec<SshHost>> {
    let parse = |text: &String| {
        let url = text.parse::<SshHost>().ok().filter(|url| url.socket().is_none());
        url.context("invalid host: expected ssh://[USER@]HOST[:PORT]")
    };
    hosts.iter().map(parse).collect()
}

/// Refuses hosts and numbers that do not fit the cluster, names the cluster, and asks on a terminal.
/// No host has changed yet.
async fn confirm(
    args: &Add,
    hosts: &[Host],
    cluster: Option<&Client>,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let nodes = match cluster {
        Some(client) => client.nodes(Consistency::Linearizable).await?.value,
        None => Vec::new(),
    };
    let node_of = |host: &Host| nodes.iter().find(|node| Some(node.id) == host.node());
    let mut refusals = Vec::new();
    let mut hostnames = BTreeSet::new();
    for host in hosts {
        if host.node().is_some() && node_of(host).is_none() {
            refusals.push(format!(
                "{host}: the host is in another cluster, or was removed from this one: leave it out, \
                 or run `swarm leave --force` on it, which stops its tasks and keeps its volumes"
            ));
        }
        if !hostnames.insert(&host.facts.hostname) {
            refusals.push(format!(
                "{host}: the host name {} appears twice: name each host once, or run \
                 `hostnamectl set-hostname NAME` on it",
                host.facts.hostname
            ));
        }
    }
    all_done(&refusals)?;
    let managers = nodes.iter().filter(|node| node.is_manager()).count();
    let candidates = hosts.iter().filter(|it| !node_of(it).is_some_and(|node| node.is_manager()));
    plan::promotions(args.managers, managers, candidates.count())?;

    let new: Vec<_> = hosts.iter().filter(|it| it.node().is_none()).map(Host::to_string).collect();
    let Some(client) = cluster else {
        out.note(format_args!("Creating a cluster of {}", new.join(", ")));
        return Ok(());
    };
    if let Some(name) = &args.new {
        ensure!(
            new.len() < hosts.len(),
            "context {name} exists: give --new another name, or join its cluster with --context"
        );
    }
    encrypt::check_choice(args.encrypt_networks, client).await?;
    // Only an admin gets the token.
    client.join_token(NodeRole::Worker).await?;
    let name = cluster::name(client).await?;
    if new.is_empty() {
        out.note(format_args!("All hosts are in {name}"));
        return Ok(());
    }
    out.warn(format_args!("Adding {} to {name}", new.join(", ")));
    let may_ask = !args.yes && io::stdin().is_terminal() && io::stderr().is_terminal();
    ensure!(
        !may_ask || prompt::agreed("Continue? [y/N] ", out)?,
        "no host was changed: choose another cluster with --context, or create one with --new"
    );
    Ok(())
}
