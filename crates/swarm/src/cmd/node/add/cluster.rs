//! The steps that change the cluster. Each leaves out what an earlier run has done.

use std::time::Duration;

use anyhow::{Context, ensure};
use swarm_client::{Client, Consistency, Joining};
use swarm_types::Node;
use swarm_types::spec::node::{Availability, NodeRole, NodeSpec};
use tokio::time::{Instant, sleep};

use super::host::{Host, Member, POLL, settled};
use super::report::each_host;
use super::{context, plan, reach};
use crate::cmd::edits;
use crate::output::Printer;
use crate::remote::store::Store;

/// This file tells a later run that this command has paused the node, and not an admin.
const PAUSE_MARK: &str = "/etc/swarm/paused-by-node-add";
/// How long promoted nodes may take to copy the state and to vote.
const PROMOTION_DEADLINE: Duration = Duration::from_secs(180);

/// The cluster's name, as a deploy plan shows it.
pub(crate) async fn name(client: &Client) -> anyhow::Result<String> {
    let info = client.info().await?;
    let id = info.cluster.map(|it| it.to_string()).unwrap_or_default();
    let chosen_by = client.chosen_by().map(|it| format!(" ({it})")).unwrap_or_default();
    Ok(format!("cluster {id:.12} at {}{chosen_by}", client.host_for_user(&info)))
}

pub(super) async fn create(first: &Host, hosts: &[Host], out: &mut Printer) -> anyhow::Result<()> {
    let address = reach::first_address(first, hosts).await?.to_string();
    let founded = first
        .client
        .init(&address)
        .await
        .with_context(|| format!("{first}: cannot create the cluster"))?;
    out.warn_once(&founded.warnings);
    out.note(format_args!("{first}: created {}", name(&first.client).await?));
    Ok(())
}

/// Whether the cluster has one node and no service, as after [`create`].
pub(super) async fn is_unused(client: &Client) -> anyhow::Result<bool> {
    Ok(client.nodes(Consistency::Linearizable).await?.value.len() == 1
        && client.services(Consistency::Linearizable).await?.value.is_empty())
}

pub(super) async fn set_acme_email(
    email: String,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let cluster = client.cluster().await?;
    let mut spec = cluster.spec.clone();
    spec.https.acme_email = email;
    if spec != cluster.spec {
        out.warn_once(&client.update_cluster(&cluster, &spec).await?);
    }
    Ok(())
}

/// Joins the hosts outside of the cluster as paused workers. Returns all hosts, in their order.
pub(super) async fn join<'h>(
    hosts: &'h [Host],
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Vec<Member<'h>>> {
    let manager = client.info().await?;
    let token = client.join_token(NodeRole::Worker).await?;
    let mut new = Vec::new();
    for host in hosts {
        if settled(&host.client).await?.node.is_none() {
            new.push(host);
        }
    }
    reach::manager(&token.manager, &new, hosts, client).await?;
    let join = async |host: &Host| {
        // Where the manager has a separate network for containers, the host uses it too.
        let data_path =
            manager.data_path_address.parse().ok().and_then(|it| host.facts.nearest(it));
        let joining = Joining {
            token: token.token.clone(),
            managers: vec![token.manager.clone()],
            // By default, the host's route to the manager chooses the address.
            advertise: host.advertise.map(|it| it.to_string()).unwrap_or_default(),
            listen: String::new(),
            data_path: data_path.map(|it| it.to_string()).unwrap_or_default(),
            availability: Availability::Pause,
        };
        host.session.run(&format!("install -D /dev/null {PAUSE_MARK}; sync {PAUSE_MARK}")).await?;
        host.client.join(&joining).await?;
        Ok(())
    };
    each_host(new, "joining", out, join).await?;
    let mut members = Vec::new();
    for host in hosts {
        let node = settled(&host.client)
            .await?
            .node
            .with_context(|| format!("{host} has left the cluster"))?;
        // For `swarm node upgrade`, which otherwise asks for the host.
        let _ = Store::find().map(|store| store.save_login(node, &host.session.url));
        members.push(Member { host, node });
    }
    Ok(members)
}

/// Warns of mixed versions, before the members get tasks.
pub(super) async fn warn(
    members: &[Member<'_>],
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let expected = client.info().await?.version;
    for Member { host, .. } in members {
        let version = host.client.info().await?.version;
        if version != expected {
            out.warn(format_args!(
                "Warning: {host} has version {version}, and the manager has {expected}: upgrade the older one"
            ));
        }
    }
    Ok(())
}

/// Promotes the first workers among the members, and waits until all promoted members vote. The stored
/// context `saved` learns of each manager before its promotion, so no interruption leaves one out.
pub(super) async fn promote(
    members: &[Member<'_>],
    wanted: Option<u8>,
    saved: Option<&str>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let mut managers = client.nodes(Consistency::Linearizable).await?.value;
    managers.retain(Node::is_manager);
    let (mut promoted, workers): (Vec<_>, Vec<_>) =
        members.iter().partition(|it| managers.iter().any(|node| node.id == it.node));
    let count = plan::promotions(wanted, managers.len(), workers.len())?;
    for member in promoted.iter().chain(workers.iter().take(count)) {
        context::add_manager(saved, member, client, out).await?;
    }
    for member in workers.into_iter().take(count) {
        out.note(format_args!("{}: becoming a manager", member.host));
        let edit = |spec: &NodeSpec| Ok(NodeSpec { role: NodeRole::Manager, ..spec.clone() });
        edits::node(member.node.as_str(), client, edit).await?;
        promoted.push(member);
    }
    let deadline = Instant::now() + PROMOTION_DEADLINE;
    for member in promoted {
        while !is_serving_manager(member, client).await? {
            ensure!(
                Instant::now() < deadline,
                "{}: the node is not a manager yet: see `journalctl --unit swarm` on it, and repeat this command",
                member.host
            );
            sleep(POLL).await;
        }
    }
    Ok(())
}

/// A promotion restarts the node's agent, so the node answers calls only some time after it.
async fn is_serving_manager(member: &Member<'_>, client: &Client) -> anyhow::Result<bool> {
    let own = member.host.client.info().await?;
    let managers = client.managers().await?;
    Ok(own.leader.is_some()
        && managers.reachable.contains(&member.node)
        && own.managers as usize >= managers.addrs.len()
        && client.check_node(Some(member.node), &[]).await.is_ok())
}

/// Ends the pause of [`join`], and prints a line for each member.
pub(super) async fn activate(
    members: &[Member<'_>],
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let unpause = |spec: &NodeSpec| match spec.availability {
        Availability::Pause => Ok(NodeSpec { availability: Availability::Active, ..spec.clone() }),
        _ => Ok(spec.clone()),
    };
    for Member { host, node } in members {
        if !host.session.run(&format!("ls {PAUSE_MARK} || :")).await?.is_empty() {
            out.warn_once(&edits::node(node.as_str(), client, unpause).await?);
            host.session.run(&format!("rm -f {PAUSE_MARK}")).await?;
        }
        let node = client.node(node.as_str(), Consistency::Linearizable).await?.value;
        let name = &node.description.hostname;
        let role = node.spec.role.as_str();
        if out.quiet() {
            out.line(node.id)?
        } else {
            let public = node.public_addr().map(|it| format!(", with the public address {it}"));
            let public = public.unwrap_or_default();
            out.line(format_args!("Node {name} is a {role} at {}{public}.", node.status.addr))?
        }
    }
    Ok(())
}
