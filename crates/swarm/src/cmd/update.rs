//! `swarm update [--autolock[=false]] [--task-history-limit N] ...`
//!
//! Changes settings of the cluster. Without flags it prints its help.

pub(super) mod backup;
mod https;

use swarm_client::Client;

use crate::cmd::{encryption, help, unlock_key};
use crate::flags::cluster::ClusterFlags;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm update --autolock
  swarm update --encrypt-networks
  swarm update --acme-email ops@example.com
  swarm update --backup-repository s3:https://s3.example/swarm --backup-secret backup-env")]
pub(crate) struct Update {
    /// Require the unlock key after each restart of a manager
    #[arg(
        long,
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    autolock: Option<bool>,
    /// Encrypt all overlay networks, after testing that encrypted packets pass between all nodes
    #[arg(
        long,
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    encrypt_networks: Option<bool>,
    #[command(flatten)]
    backup: backup::BackupFlags,
    #[command(flatten)]
    https: https::HttpsFlags,
    #[command(flatten)]
    flags: ClusterFlags,
}

pub(crate) async fn run(args: Update, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    if args.autolock.is_none()
        && args.encrypt_networks.is_none()
        && args.backup.is_empty()
        && args.https.is_empty()
        && args.flags.is_empty()
    {
        return help::run(&help::Help::of("update"), out);
    }
    let cluster = client.cluster().await?;
    let mut spec = cluster.spec.clone();
    args.flags.apply(&mut spec)?;
    spec.autolock = args.autolock.unwrap_or(spec.autolock);
    spec.backup = args.backup.apply(spec.backup)?;
    spec.https = args.https.apply(spec.https)?;
    spec.encrypt_networks = args.encrypt_networks.or(spec.encrypt_networks);
    if args.encrypt_networks == Some(true) {
        encryption::require_probe(client, out).await?;
    }
    let warnings =
        out.during("applying the settings", client.update_cluster(&cluster, &spec)).await?;
    warnings.iter().for_each(|warning| out.warn(warning));
    args.flags.warnings().into_iter().for_each(|warning| out.warn(warning));
    if !args.backup.take_over || spec != cluster.spec {
        out.line("Swarm updated.")?;
    }
    if spec.autolock && !cluster.spec.autolock {
        let (key, warnings) = client.unlock_key().await?;
        out.warn_once(&warnings);
        out.line(format_args!("\n{}", unlock_key::Command(&key)))?;
    }
    if args.autolock.is_some() {
        out.warn_once(&client.wait_for_key_files().await);
    }
    if args.backup.take_over {
        backup::take_over(client, out).await?;
    }
    if spec.backup != cluster.spec.backup
        && let Some(config) = &spec.backup
    {
        backup::report_setup(config, client, out).await?;
    }
    if args.encrypt_networks.is_some() {
        encryption::await_switch(client, out).await?;
    }
    Ok(())
}
