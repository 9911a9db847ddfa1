//! `swarm service scale SERVICE=REPLICAS...`
//!
//! Prints one line per service. Then waits until all their tasks run unless `--detach` is given.

use swarm_client::{Changed, Client};
use swarm_types::Service;
use swarm_types::spec::service::ServiceMode;

use super::wait::{self, Wait};
use crate::cmd::edits;
use crate::flags::grammar;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
pub(crate) struct Scale {
    #[command(flatten)]
    wait: Wait,
    /// Services and their new number of tasks
    #[arg(required = true, value_name = "SERVICE=REPLICAS", value_parser = parse_target)]
    pub(super) targets: Vec<(String, String)>,
}

pub(crate) async fn run(args: Scale, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    args.wait.check()?;
    let mut scaled = Vec::new();
    let mut failed = Vec::new();
    for (name, replicas) in &args.targets {
        match scale(name, replicas, client).await {
            Ok(changed) => {
                changed.warnings.iter().for_each(|warning| out.warn(warning));
                out.line(format_args!("{name} scaled to {replicas}"))?;
                scaled.push(changed);
            }
            Err(error) => failed.push(format!("{name}: {error:#}")),
        }
    }
    for changed in scaled {
        let converged = wait::converged(args.wait, &changed, client, out).await;
        failed.extend(converged.err().map(|error| format!("{error:#}")));
    }
    crate::cmd::all_done(&failed)
}

async fn scale(name: &str, replicas: &str, client: &Client) -> anyhow::Result<Changed> {
    let replicas = number(replicas)?;
    let edit = async |service: &Service| {
        let mut spec = service.spec.clone();
        match &mut spec.mode {
            ServiceMode::Replicated { replicas: wanted } => *wanted = replicas,
            ServiceMode::ReplicatedJob { .. } if replicas == 0 => {
                anyhow::bail!("a job needs at least one completion: to end it, remove the service")
            }
            ServiceMode::ReplicatedJob { total_completions, .. } => *total_completions = replicas,
            _ => anyhow::bail!("scale can only be used with replicated or replicated-job mode"),
        }
        Ok(spec)
    };
    edits::service(name, client, edit).await
}

fn parse_target(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, replicas)) if !name.is_empty() => Ok((name.to_owned(), replicas.to_owned())),
        _ => Err(format!("invalid scale specifier '{text}': expected SERVICE=REPLICAS")),
    }
}

/// Parses the number after the services were read: a malformed one fails only its own service.
fn number(text: &str) -> anyhow::Result<u64> {
    let invalid = |why| anyhow::anyhow!("invalid replicas value {text}: {why}");
    grammar::count(text).map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_a_name_and_a_number() {
        assert_eq!(parse_target("web=3"), Ok(("web".to_owned(), "3".to_owned())));
        assert_eq!(number("3").unwrap(), 3);
        for text in ["web", "=3"] {
            assert!(parse_target(text).unwrap_err().contains(text));
        }
        for text in ["", "-1", "x"] {
            let refusal = number(text).unwrap_err().to_string();
            assert!(refusal.starts_with(&format!("invalid replicas value {text}: ")), "{refusal}");
        }
    }
}
