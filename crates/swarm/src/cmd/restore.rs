//! `swarm restore [...] FILE|-`, `swarm restore --repository ADDRESS --env-file FILE [...]`
//!
//! The backup is decrypted here: the daemon gets only its records.

mod drill;
mod repository;
mod volumes;

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use swarm_client::{Client, Founded, LocalState, Restoring};
use swarm_crypto::backup::LockedBackup;
use swarm_types::spec::node::{Availability, NodeRole};

use self::repository::Source;
use super::backup::{Key, NO_TERMINAL, STREAM};
use crate::cmd::join_token::Command;
use crate::flags::grammar;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
pub(crate) struct Restore {
    #[command(flatten)]
    key: Key,
    /// Address at which other nodes reach this one; needed if the host has several
    #[arg(long, default_value = "", value_name = "IP|INTERFACE[:PORT]", hide_default_value = true)]
    advertise_addr: String,
    /// Address or interface for the traffic between containers [default: the advertised address]
    #[arg(long, default_value = "", value_name = "IP|INTERFACE", hide_default_value = true)]
    data_path_addr: String,
    /// Whether this node takes tasks: active, pause (no new tasks) or drain (no tasks at all)
    #[arg(
        long,
        default_value = "active",
        value_name = "AVAILABILITY",
        value_parser = grammar::availability
    )]
    availability: Availability,
    /// Test the backup in an isolated swarm, which cannot affect the original
    #[arg(long)]
    drill: bool,
    /// Also become the owner of the backup repository; the former swarm stops saving there
    #[arg(long)]
    take_over: bool,
    #[command(flatten)]
    from: RepositoryFlags,
    /// Backup to read; - reads standard input
    #[arg(value_name = "FILE|-", required_unless_present = "repository")]
    file: Option<PathBuf>,
}

#[derive(clap::Args, Debug)]
struct RepositoryFlags {
    /// Restore the swarm and its volumes from this backup repository
    #[arg(long, value_name = "ADDRESS", requires = "env_file", help_heading = "Repository")]
    repository: Option<String>,
    /// File with the content of the backup secret
    #[arg(long, value_name = "FILE", requires = "repository", help_heading = "Repository")]
    env_file: Option<PathBuf>,
    /// Snapshot of the swarm to restore [default: the newest]
    #[arg(long, value_name = "ID", requires = "repository", help_heading = "Repository")]
    snapshot: Option<String>,
    /// Restore no volumes, because their nodes still exist
    #[arg(long, requires = "repository", help_heading = "Repository")]
    no_volumes: bool,
    /// How long former nodes may take to connect, before their volumes are restored on this node
    #[arg(
        long,
        default_value = "1m",
        value_name = "DURATION",
        value_parser = grammar::duration,
        help_heading = "Repository"
    )]
    wait_for_nodes: Duration,
}

pub(crate) async fn run(args: Restore, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    ensure!(
        args.file.is_none() || args.from.repository.is_none(),
        "conflicting options: name either a file or --repository"
    );
    ensure!(
        client.info().await?.state == LocalState::Inactive,
        "this node is already part of a swarm: restore on another host, or first run `swarm leave`, \
         on a manager `swarm leave --force`; the state of a swarm is lost with its last manager"
    );
    if let (Some(address), Some(env_file)) = (&args.from.repository, &args.from.env_file) {
        return from_repository(&args, &Source::open(address, env_file)?, client, out).await;
    }
    let file = args.file.as_deref().context("no backup given: name a file, or --repository")?;
    let (name, from_stdin) = (file.display().to_string(), file == Path::new(STREAM));
    ensure!(!from_stdin || args.key.key_file.is_some(), "pass --key-file to read from stdin");
    let input: Box<dyn Read + Send> = match from_stdin {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(file).with_context(|| format!("open {name}"))?),
    };
    let restored = restore_state(&args, (input, &name), client, out).await?;
    next_steps(&restored, out)?;
    settle_ownership(&args, client, out).await
}

/// Takes the backup repository over, or says that the swarm saves nothing.
async fn settle_ownership(
    args: &Restore,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    match (client.cluster().await?.spec.backup.is_some(), args.take_over) {
        (true, true) => super::update::backup::take_over(client, out).await.context(
            "the swarm is restored, but saves no backups until you run `swarm update --take-over`",
        )?,
        (true, false) => out.warn(
            "this swarm only reads the backup repository, and saves no backups; if the former swarm \
             is gone, run `swarm update --take-over`",
        ),
        (false, true) => out.warn("--take-over has no effect: the swarm has no backup repository"),
        (false, false) => {}
    }
    Ok(())
}

async fn from_repository(
    args: &Restore,
    source: &Source,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let (file, name) = source.download(args.from.snapshot.as_deref(), out).await?;
    let restored = restore_state(args, (file, &name), client, out).await?;
    let volumes = async {
        let recorded = volumes::volumes(client).await;
        source.store_settings(client).await.context("store the backup settings")?;
        if args.from.no_volumes {
            return Ok(());
        }
        let wait = args.from.wait_for_nodes;
        volumes::restore(source.root(), &recorded?, restored.node, wait, client, out).await
    };
    let volumes = volumes.await;
    next_steps(&restored, out)?;
    if !out.quiet() {
        out.line("To spread the volumes over new nodes, run `swarm volume move VOLUME NODE`.")?;
    }
    let owned = settle_ownership(args, client, out).await;
    volumes.context(
        "the swarm is restored, but not all volumes; run `swarm volume restore --force --node NODE \
         VOLUME` for the others",
    ).and(owned)
}

/// Makes this node the only manager of the swarm in `input`. `name` is for messages.
async fn restore_state(
    args: &Restore,
    (input, name): (impl Read + Send, &str),
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Founded> {
    let locked = LockedBackup::read(io::BufReader::new(input));
    let locked = locked.with_context(|| format!("read {name}"))?;
    let passphrase = args.key.read("Passphrase of the backup: ", out)?.context(NO_TERMINAL)?;
    let mut backup = locked.unlock(&passphrase).with_context(|| format!("open {name}"))?;
    let settings = Restoring {
        advertise: args.advertise_addr.clone(),
        listen: String::new(),
        data_path: args.data_path_addr.clone(),
        availability: args.availability,
        is_drill: args.drill,
    };
    let restored = client.restore(&settings, || backup.chunk().map_err(io::Error::other)).await;
    let restored = restored.context("cannot restore the swarm")?;
    let node = restored.node;
    match out.quiet() {
        true => out.line(node)?,
        false => {
            out.line(format_args!(
                "Swarm restored: current node ({node}) is now its only manager."
            ))?;
        }
    }
    Ok(restored)
}

fn next_steps(restored: &Founded, out: &mut Printer) -> anyhow::Result<()> {
    if !out.quiet() {
        out.line(format_args!(
            "\n{}",
            Command { role: NodeRole::Worker, token: &restored.worker }
        ))?;
        out.line(
            "The former nodes are listed as down. Copy their labels, then remove them as `swarm doctor` advises.",
        )?;
    }
    Ok(())
}
