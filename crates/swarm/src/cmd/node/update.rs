//! `swarm node update [--availability ...] [--role ...] [--label-add K=V] [--label-rm K]
//! [--public-addr IP] [--move-volumes] [--force] [--detach] NODE`
//!
//! Prints the node as it was typed. After a drain, waits until its tasks have ended unless `--detach` is
//! given.

use std::net::IpAddr;

use swarm_client::{Client, Consistency};
use swarm_types::disruption::Disruption;
use swarm_types::spec::node::{Availability, NodeRole, NodeSpec};

use super::{drain, move_volumes};
use crate::cmd::edits;
use crate::flags::{choices, grammar};
use crate::output::Printer;

#[derive(clap::Args, Debug)]
pub(crate) struct Update {
    /// Whether the node takes tasks: active, pause (no new tasks) or drain (no tasks at all)
    #[arg(
        long,
        value_name = "AVAILABILITY",
        value_parser = choices::availability(),
        hide_possible_values = true
    )]
    availability: Option<Availability>,
    /// Move the node's volumes and their services to other nodes before the drain
    #[arg(long)]
    move_volumes: bool,
    /// Drain the node even if that exceeds the disruption budget of a service
    #[arg(long, short)]
    force: bool,
    /// Return at once instead of waiting until a drained node runs no task
    #[arg(long, short)]
    detach: bool,
    /// Role of the node: worker or manager
    #[arg(
        long,
        value_name = "ROLE",
        value_parser = choices::node_role(),
        hide_possible_values = true
    )]
    role: Option<NodeRole>,
    /// Label to add
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = grammar::label)]
    label_add: Vec<(String, String)>,
    /// Label to remove
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    /// IP address at which users reach the node, as behind NAT; auto takes the node's own
    #[arg(long, value_name = "IP|auto", value_parser = public_addr)]
    public_addr: Option<PublicAddr>,
    /// Node by id, name or unique start of the id; `self` is this one
    node: String,
}

/// The value of `--public-addr`; `None` stands for `auto`.
#[derive(Clone, Copy, Debug)]
struct PublicAddr(Option<IpAddr>);

fn public_addr(text: &str) -> Result<PublicAddr, &'static str> {
    if text == "auto" {
        return Ok(PublicAddr(None));
    }
    text.parse().map(|ip| PublicAddr(Some(ip))).map_err(|_| "expected an IP address, or auto")
}

pub(crate) async fn run(args: Update, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let disruption = if args.force { Disruption::Forced } else { Disruption::WithinBudget };
    if args.move_volumes {
        let node = client.node(&args.node, Consistency::Linearizable).await?.value;
        // Invalid flags must fail before the first move.
        edited(&args, &node.spec)?;
        move_volumes::run(node.id, &args.node, disruption, client, out).await?;
    }
    let warnings =
        edits::node_with(&args.node, disruption, client, |spec| edited(&args, spec)).await?;
    warnings.iter().for_each(|warning| out.warn(warning));
    out.line(&args.node)?;
    if args.availability == Some(Availability::Drain) && !args.detach {
        let node = client.node(&args.node, Consistency::Linearizable).await?.value;
        drain::wait(node.id, client, out).await?;
    }
    Ok(())
}

fn edited(args: &Update, spec: &NodeSpec) -> anyhow::Result<NodeSpec> {
    anyhow::ensure!(
        !args.move_volumes || args.availability == Some(Availability::Drain),
        "--move-volumes needs --availability drain"
    );
    anyhow::ensure!(
        !args.force || args.availability == Some(Availability::Drain),
        "--force needs --availability drain"
    );
    let mut spec = spec.clone();
    for key in &args.label_rm {
        let removed = spec.annotations.labels.remove(key);
        anyhow::ensure!(removed.is_some(), "key {key} doesn't exist in node's labels");
    }
    spec.annotations.labels.extend(args.label_add.iter().cloned());
    if let Some(availability) = args.availability {
        spec.availability = availability;
    }
    if let Some(role) = args.role {
        spec.role = role;
    }
    if let Some(PublicAddr(address)) = args.public_addr {
        spec.public_addr = address;
    }
    Ok(spec)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        update: Update,
    }

    fn update(flags: &[&str]) -> anyhow::Result<NodeSpec> {
        let line = Line::try_parse_from([&["update"], flags, &["m1"]].concat())?;
        let mut spec = NodeSpec::default();
        spec.annotations.labels.insert("old".into(), "1".into());
        edited(&line.update, &spec)
    }

    #[test]
    fn availability_role_and_labels_change() {
        let flags = ["--availability", "Drain", "--label-add", "a=b", "--label-rm", "old"];
        let spec = update(&[&flags[..], &["--role", "manager"]].concat()).unwrap();
        assert_eq!(spec.role, NodeRole::Manager);
        assert_eq!(spec.availability, Availability::Drain);
        assert_eq!(spec.annotations.labels.keys().collect::<Vec<_>>(), ["a"]);
    }

    #[test]
    fn invalid_node_update_is_rejected() {
        for (flags, part) in [
            (["--availability", "off"], "--availability"),
            (["--move-volumes", "--availability=pause"], "--availability drain"),
            (["--force", "--availability=pause"], "--availability drain"),
            (["--role", "leader"], "--role"),
            (["--public-addr", "m1.example"], "an IP address"),
            (["--label-rm", "none"], "none"),
            (["--label-add", "=x"], "--label-add"),
        ] {
            let refusal = update(&flags).unwrap_err().to_string();
            assert!(refusal.contains(part), "{refusal}");
        }
    }
}
