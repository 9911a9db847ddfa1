//! Turns on the cluster's network encryption if nodes use public addresses.

use anyhow::{bail, ensure};
use swarm_client::Client;
use swarm_types::Node;

use super::firewall::{Peer, refusal};
use super::host::Member;
use super::reach;
use crate::cmd::encryption::{self, Failure};
use crate::output::Printer;

/// Refuses an opt-out that would have no effect.
pub(super) async fn check_choice(choice: Option<bool>, client: &Client) -> anyhow::Result<()> {
    ensure!(
        choice != Some(false) || client.cluster().await?.spec.encrypt_networks != Some(true),
        "the cluster encrypts its networks: leave out --encrypt-networks=false, or run `swarm update \
         --encrypt-networks=false` first"
    );
    Ok(())
}

/// Probes the members if the cluster encrypts its networks. Otherwise probes all nodes and turns
/// encryption on, if `choice` calls for it, or if their addresses do and no admin has decided. The members are still paused.
pub(super) async fn set_up(
    choice: Option<bool>,
    members: &[Member<'_>],
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let cluster = client.cluster().await?;
    let is_on = cluster.spec.encrypt_networks == Some(true);
    let hosts = encryption::hosts(client).await?;
    let is_exposed = hosts.len() > 1 && hosts.values().any(encryption::is_public);
    if choice == Some(false) {
        return record(false, client, out).await;
    } else if !choice.or(cluster.spec.encrypt_networks).unwrap_or(is_exposed) {
        return Ok(());
    }
    let is_selected = |node: &Node| !is_on || members.iter().any(|it| it.node == node.id);
    let why = match encryption::probe(is_selected, client, out).await? {
        None if is_on => return Ok(()),
        None => return turn_on(client, out).await,
        Some(Failure::Hosts(faults)) => {
            format!("a node cannot encrypt:\n  {}", faults.join("\n  "))
        }
        Some(Failure::Paths(closed)) => {
            let peer = |node| reach::peer_of_node(node, members.iter().map(|it| it.host));
            let peers: Vec<Peer> = hosts.values().map(peer).collect();
            refusal(&closed, &peers, cluster.data_path_port).to_string()
        }
    };
    let opt_out = if is_on {
        "run `swarm update --encrypt-networks=false`, and repeat this command"
    } else {
        "repeat this command with --encrypt-networks=false"
    };
    bail!("{why}\nTo send the traffic between containers in clear text instead, {opt_out}.")
}

async fn turn_on(client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    out.note("Encrypting all networks between the nodes");
    record(true, client, out).await?;
    encryption::await_switch(client, out).await
}

async fn record(is_on: bool, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let cluster = client.cluster().await?;
    let mut spec = cluster.spec.clone();
    spec.encrypt_networks = Some(is_on);
    if spec != cluster.spec {
        out.warn_once(&client.update_cluster(&cluster, &spec).await?);
    }
    Ok(())
}
