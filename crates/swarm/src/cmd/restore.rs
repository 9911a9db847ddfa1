//! `swarm restore [...] FILE|-`, `swarm restore --backup-repository ADDRESS --env-file FILE [...]`
//!
//! `FILE` is a recovery file, which names a repository, or a backup itself. The backup is decrypted here: the daemon gets only its records.
//!
//! The restored state records its [`RestorePoint`]. Each later step looks at the cluster and does
//! only what is missing, so the same command continues an interrupted restore.

mod drill;
mod images;
mod placement;
mod repository;
mod services;
mod volumes;

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use sha2::{Digest, Sha256};
use swarm_client::{Client, LocalState, RecoveryFile, Restoring};
use swarm_crypto::backup::{BackupReader, LockedBackup};
use swarm_types::Sensitive;
use swarm_types::fault::ClusterBackupFault;
use swarm_types::object::cluster::RestorePoint;
use swarm_types::spec::node::{Availability, NodeRole};

use self::repository::{Source, describe};
use super::backup::{Key, MAX_KEY_BYTES, NO_TERMINAL, STREAM};
use crate::cmd::all_done;
use crate::cmd::join_token::Command;
use crate::flags::{choices, grammar};
use crate::output::{Exit, Printer};

const IN_A_SWARM: &str = "this node is already part of a cluster: restore on another host, or first run `swarm leave`, \
     or on a manager `swarm leave --force`; a cluster's state is erased when its last manager \
     leaves";

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm restore --take-over backup.key
  swarm restore --drill backup.key
  swarm restore swarm.backup")]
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
        value_parser = choices::availability(),
        hide_possible_values = true
    )]
    availability: Availability,
    /// Test the backup in an isolated cluster, which cannot affect the original
    #[arg(long, conflicts_with = "take_over")]
    drill: bool,
    /// Also become the owner of the backup repository; the former cluster stops saving there
    #[arg(long)]
    take_over: bool,
    #[command(flatten)]
    from: RepositoryFlags,
    /// Recovery file of `swarm backup-key`, or a backup of `swarm backup FILE`; - reads standard input
    #[arg(value_name = "FILE|-", required_unless_present = "repository")]
    file: Option<PathBuf>,
    /// The key of the recovery file.
    #[arg(skip)]
    recovery_key: Option<Sensitive>,
}

#[derive(clap::Args, Debug)]
struct RepositoryFlags {
    /// Restore the cluster and its volumes from this backup repository [default: that of the recovery file]
    #[arg(long = "backup-repository", value_name = "ADDRESS", help_heading = "Repository")]
    repository: Option<String>,
    /// File with the content of the backup secret [default: that of the recovery file]
    #[arg(long, value_name = "FILE", help_heading = "Repository")]
    env_file: Option<PathBuf>,
    /// Snapshot of the cluster to restore [default: the newest]
    #[arg(long, value_name = "ID", help_heading = "Repository")]
    snapshot: Option<String>,
    /// Restore no volumes, because their nodes still exist
    #[arg(long, help_heading = "Repository")]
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

pub(crate) async fn run(
    mut args: Restore,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let mut env_file = None;
    if let Some(file) = args.file.clone() {
        let (head, rest) = open(&file).with_context(|| format!("open {}", file.display()))?;
        let Some(recovery) = RecoveryFile::parse(head.expose()) else {
            let from = &args.from;
            let has_options = from.repository.is_some()
                || from.env_file.is_some()
                || from.snapshot.is_some()
                || from.no_volumes;
            ensure!(
                !has_options,
                "conflicting options: {} is no recovery file, so the options for a repository don't apply",
                file.display()
            );
            let earlier = earlier_restore(&args, client).await?;
            return from_file(&args, &file, head.expose().chain(rest), earlier, client, out).await;
        };
        args.from.repository.get_or_insert(recovery.address);
        args.recovery_key = Some(recovery.key);
        env_file = Some(recovery.env_file);
    }
    if let Some(path) = &args.from.env_file {
        let content = std::fs::read(path).with_context(|| format!("read {}", path.display()))?;
        env_file = Some(Sensitive::new(content));
    }
    let address = args.from.repository.as_deref().filter(|it| !it.is_empty());
    let (address, env_file) = address.zip(env_file).context(
        "the repository is not known: name the recovery file of `swarm backup-key`, or pass \
         --backup-repository and --env-file",
    )?;
    let earlier = earlier_restore(&args, client).await?;
    from_repository(&args, &Source::open(address, env_file)?, earlier, client, out).await
}

/// The start of a file, which has all of a recovery file, and its rest. A pipe can be read only once.
fn open(file: &Path) -> io::Result<(Sensitive, Box<dyn Read + Send>)> {
    let mut input: Box<dyn Read + Send> =
        if file == Path::new(STREAM) { Box::new(io::stdin()) } else { Box::new(File::open(file)?) };
    let mut head = Vec::new();
    input.by_ref().take(MAX_KEY_BYTES).read_to_end(&mut head)?;
    Ok((Sensitive::new(head), input))
}

/// The restore that has made this node a manager; `None` if the node is in no swarm.
async fn earlier_restore(args: &Restore, client: &Client) -> anyhow::Result<Option<RestorePoint>> {
    let info = client.info().await?;
    if info.state == LocalState::Inactive {
        return Ok(None);
    }
    ensure!(
        info.state != LocalState::Locked,
        "{IN_A_SWARM}; to continue a restore, run `swarm unlock` first"
    );
    ensure!(info.is_manager && info.is_drill == args.drill, IN_A_SWARM);
    let cluster = client.cluster().await.context(IN_A_SWARM)?;
    let given = &args.from.repository;
    let stored = cluster.spec.backup.map(|it| it.repository);
    ensure!(given.is_none() || *given == stored, IN_A_SWARM);
    cluster.restored.filter(|it| Some(it.node) == info.node).context(IN_A_SWARM).map(Some)
}

async fn from_file(
    args: &Restore,
    file: &Path,
    input: impl Read + Send,
    earlier: Option<RestorePoint>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let name = file.display().to_string();
    let from_stdin = file == Path::new(STREAM);
    ensure!(!from_stdin || args.key.key_file.is_some(), "pass --key-file to read from stdin");
    let mut backup = unlock(args, input, &name, out)?;
    // The first chunk has the hash of the whole state.
    let mut first = backup.chunk().with_context(|| format!("read {name}"))?;
    let hash = Sha256::digest(first.as_ref().map(Sensitive::expose).unwrap_or_default());
    let id: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
    let next = || match first.take() {
        None => backup.chunk().map_err(io::Error::other),
        chunk => Ok(chunk),
    };
    match earlier {
        Some(point) => resume(point, &id, out)?,
        None => restore_state(args, &id, next, client, out).await?,
    };
    finish(args, Vec::new(), client, out).await
}

async fn from_repository(
    args: &Restore,
    source: &Source,
    earlier: Option<RestorePoint>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    // After a take-over, the restored swarm has saved the newest snapshot.
    let wanted = args.from.snapshot.as_deref().filter(|it| *it != "latest");
    let wanted = wanted.or(earlier.as_ref().map(|it| it.backup.as_str()));
    let status = if earlier.is_some() { client.cluster().await?.backup } else { None };
    let last_saved = status.map(|it| it.snapshot).unwrap_or_default();
    let (snapshot, newest) =
        out.during("reading the snapshots", source.choose(wanted, &last_saved)).await?;
    let root = source.root();
    let id = snapshot.id.as_str();
    let (point, images) = match earlier {
        Some(point) => {
            (resume(point, id, out)?, images::load(root, id, &newest, client, out).await)
        }
        None => {
            let name = describe(&snapshot);
            out.note(format_args!("Restoring the cluster from {name}."));
            let sealed = out.during("downloading the backup", source.download(id)).await?;
            let mut backup = unlock(args, sealed, &name, out)?;
            // Images come first: a task without its image would use up its attempts.
            let images = images::load(root, id, &newest, client, out).await;
            let next = || backup.chunk().map_err(io::Error::other);
            (restore_state(args, id, next, client, out).await?, images)
        }
    };
    let mut failed = Vec::from_iter(images.context("not all images are restored").err());
    source.store_secret(client).await.context("store the backup secret")?;
    if !args.from.no_volumes {
        let wait = args.from.wait_for_nodes;
        match volumes::restore(root, &snapshot, &newest, &point, wait, client, out).await {
            Ok(()) => {}
            Err(error) if error.is::<Exit>() => return Err(error),
            Err(error) => {
                failed.push(error.context("the cluster is restored, but not all volumes"))
            }
        }
    }
    finish(args, failed, client, out).await
}

/// `name` is for messages.
fn unlock<R: Read>(
    args: &Restore,
    input: R,
    name: &str,
    out: &mut Printer,
) -> anyhow::Result<BackupReader<io::BufReader<R>>> {
    let locked = LockedBackup::read(io::BufReader::new(input));
    let locked = locked.with_context(|| format!("read {name}"))?;
    let passphrase = match &args.recovery_key {
        Some(key) if args.key.key_file.is_none() => key.clone(),
        _ => args.key.read("Passphrase of the backup: ", out)?.context(NO_TERMINAL)?,
    };
    locked.unlock(&passphrase).with_context(|| format!("open {name}"))
}

/// Makes this node the only manager of the swarm whose chunks `next` returns.
async fn restore_state(
    args: &Restore,
    backup: &str,
    next: impl FnMut() -> io::Result<Option<Sensitive>>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<RestorePoint> {
    let settings = Restoring {
        backup: backup.to_owned(),
        repository: args.from.repository.clone().unwrap_or_default(),
        advertise: args.advertise_addr.clone(),
        listen: String::new(),
        data_path: args.data_path_addr.clone(),
        availability: args.availability,
        is_drill: args.drill,
    };
    let founded = client.restore(&settings, next).await.context("cannot restore the cluster")?;
    let node = founded.node;
    // After a failed start, the daemon continues with the state of that attempt.
    let point = client.cluster().await?.restored;
    let point = point.filter(|it| it.backup == backup).context(IN_A_SWARM)?;
    if out.quiet() {
        out.line(node)?
    } else {
        out.line(format_args!("Swarm restored: current node ({node}) is now its only manager."))?;
    }
    if args.drill {
        drill::print_unlock_key(&founded.unlock_key, out)?;
    }
    Ok(point)
}

/// Refuses a backup that differs from the one the earlier restore used.
fn resume(point: RestorePoint, backup: &str, out: &mut Printer) -> anyhow::Result<RestorePoint> {
    ensure!(point.backup == backup, IN_A_SWARM);
    if out.quiet() {
        out.line(point.node)?
    } else {
        out.line("Continuing the restore of this cluster. All changes since then stay.")?
    }
    Ok(point)
}

/// Waits for the services, and prints the next steps. `failed` has the errors of the earlier steps.
async fn finish(
    args: &Restore,
    mut failed: Vec<anyhow::Error>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    // This must follow the volume restore: this swarm's first backup replaces the newest catalog.
    if !args.drill {
        failed.extend(settle_ownership(args, client, out).await.err());
    }
    let with_volumes = args.from.repository.is_some() && !args.from.no_volumes;
    if args.drill && !with_volumes {
        let here = client.info().await?.node.context("this node has left the cluster")?;
        volumes::wait_for_nodes(here, Duration::ZERO, client).await?;
        placement::prepare(client, out).await?;
    }
    match services::wait(client, out).await {
        Ok(()) => {}
        Err(error) if error.is::<Exit>() => return Err(error),
        Err(error) if with_volumes && args.availability == Availability::Active => {
            failed.push(error)
        }
        // The user has asked for a restore after which services need other nodes.
        Err(error) => out.warn(format_args!("{error:#}")),
    }
    if args.drill {
        drill::report(client, out).await?;
    } else if !out.quiet() {
        let token = client.join_token(NodeRole::Worker).await?;
        out.line(format_args!("\n{}", Command { role: NodeRole::Worker, token: &token }))?;
        out.line(
            "The former nodes are listed as down. Copy their labels, then remove them as `swarm doctor` advises.",
        )?;
        if with_volumes {
            out.line("To spread the volumes over new nodes, run `swarm volume move VOLUME NODE`.")?;
        }
    }
    all_done(&Vec::from_iter(failed.iter().map(|error| format!("{error:#}"))))
}

/// Takes the backup repository over, or says that the swarm saves nothing.
async fn settle_ownership(
    args: &Restore,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let status = client.cluster().await?.backup;
    // An earlier run may have taken the repository over.
    let mut faults = status.iter().flat_map(|it| it.faults.clone()).map(swarm_proto::field::fault);
    let only_reads = faults.any(|it: ClusterBackupFault| it.needs_take_over());
    match (status.is_some(), args.take_over) {
        (true, true) => super::update::backup::take_over(client, out).await.context(
            "the cluster is restored, but saves no backups until you run \
             `swarm update --take-over`",
        )?,
        (true, false) if only_reads => out.warn(
            "this cluster only reads the backup repository, and saves no backups; if the former cluster \
             is gone, run `swarm update --take-over`",
        ),
        (false, true) => out.warn("--take-over has no effect: the cluster has no backup repository"),
        (_, false) => {}
    }
    Ok(())
}
