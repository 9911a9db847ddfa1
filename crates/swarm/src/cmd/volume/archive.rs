//! `swarm volume export [-o FILE] VOLUME`, `swarm volume import [-i FILE] VOLUME`
//!
//! The archive is a tar. An import unpacks it into a new copy, which the managers then make current.

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures::TryStreamExt;
use swarm_client::{Client, Imported, Missing, Tar, TopFolder, VolumeOperation, VolumeState};
use swarm_types::NodeId;
use swarm_types::disruption::Disruption;
use swarm_types::object::volume::{CurrentCopy, VolumeScope, is_volume_name};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::text::decimal_size;
use tempfile::NamedTempFile;
use tokio::io::AsyncRead;
use tokio::sync::watch;

use super::change::holder;
use super::operation::{Wait, interrupted};
use super::target::{self, IfDown};
use crate::output::{Meter, Printer};
use crate::prompt;
use crate::view::volumes::{ClusterVolumes, state};

#[derive(clap::Args, Debug)]
#[command(
    after_help = "The archive shows one moment. Unless the volume is in the node's pool, containers that mount it are
frozen, for at most 20 s by default.

Examples:
  swarm volume export pg > pg.tar
  swarm volume export --node w1 -o old.tar pg.stale-1"
)]
pub(crate) struct Export {
    /// Create this file [default: write to standard output]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Export the copy on this node; `self` is this one [default: the volume's node]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Freeze a member even if that exceeds the disruption budget of its service
    #[arg(long, short)]
    force: bool,
    #[arg(value_name = "VOLUME")]
    pub(super) volume: String,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "An import makes a new copy, and overwrites nothing. The old copy stays.

Examples:
  swarm volume import pg < pg.tar
  swarm volume import --node w2 -i pg.tar pg
  tar -c pgdata | swarm volume import --top-folder strip pg")]
pub(crate) struct Import {
    /// Read this file [default: read standard input]
    #[arg(long, short, value_name = "FILE")]
    input: Option<PathBuf>,
    /// Node that gets the copy; `self` is this one [default: the volume's node]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Strip or keep a folder that has all files of the archive [default: ask with --input, else fail]
    #[arg(long, value_name = "ACTION")]
    top_folder: Option<TopFolderAction>,
    /// Continue although a task on a node that is down may still write to the old copy
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    wait: Wait,
    #[arg(value_name = "VOLUME")]
    pub(super) volume: String,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug)]
enum TopFolderAction {
    Strip,
    Keep,
}

pub(super) async fn export(
    args: &Export,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let name = args.volume.as_str();
    let failed = || format!("export of volume {name} failed");
    let Some(path) = &args.output else {
        ensure!(
            !io::stdout().is_terminal(),
            "cannot write an archive to a terminal: redirect the output, or add -o FILE"
        );
        let mut tar = open(args, client, out).await.with_context(failed)?;
        let mut meter = Meter::delayed();
        let mut total = 0;
        while let Some(bytes) =
            meter.until(tar.try_next(), || exported(name, total), out).await.with_context(failed)?
        {
            out.archive_bytes(&bytes)?;
            total += bytes.len() as u64;
        }
        return Ok(());
    };
    ensure!(!path.exists(), "{} exists already: remove it, or name another file", path.display());
    let write = async {
        let tar = open(args, client, out).await?;
        save(name, tar, path, out).await
    };
    tokio::select! {
        written = write => written.with_context(failed),
        // The default handler would leave the temporary file.
        _ = tokio::signal::ctrl_c() => Err(interrupted(format!("{}: interrupted", failed()))),
    }
}

fn exported(name: &str, bytes: u64) -> String {
    format!("export of volume {name}: {}", decimal_size(bytes))
}

async fn open(args: &Export, client: &Client, out: &mut Printer) -> anyhow::Result<Tar> {
    let cluster = ClusterVolumes::read(client).await?;
    let name = args.volume.as_str();
    let (node, copy) = match (&cluster, args.node.as_deref()) {
        (None, None) | (_, Some("self")) => (None, name),
        (None, Some(_)) => bail!(super::NEEDS_MANAGER),
        (Some(_), Some(node)) => (Some(holder(node, client).await?), name),
        (Some(cluster), None) => current_copy(cluster, name)?,
    };
    if let Some(tracked) = cluster.as_ref().and_then(|it| it.volume(name)) {
        out.warn_once(&tracked.export_warnings);
    }
    let max_pause = cluster.as_ref().and_then(|it| max_pause(it, name));
    let disruption = if args.force { Disruption::Forced } else { Disruption::WithinBudget };
    let export = client.export_volume(node, copy, max_pause, disruption);
    Ok(out.during(format!("export of volume {name}: taking a snapshot"), export).await?)
}

/// The lowest limit among the volumes of the services that an export freezes.
fn max_pause(cluster: &ClusterVolumes, name: &str) -> Option<Duration> {
    let frozen = &cluster.volume(name)?.services;
    let concerned = cluster.volumes.iter().filter(|other| {
        other.volume.name() == name || other.services.iter().any(|it| frozen.contains(it))
    });
    concerned.filter_map(|it| it.volume.policy().max_pause).min()
}

/// The node with the data of a volume, and the name of the copy there. `None` is this node.
fn current_copy<'a>(
    cluster: &'a ClusterVolumes,
    name: &'a str,
) -> anyhow::Result<(Option<NodeId>, &'a str)> {
    let Some(tracked) = cluster.volume(name) else { return Ok((None, name)) };
    ensure!(
        tracked.volume.scope == VolumeScope::Single,
        "it has a copy on each node; choose one with --node"
    );
    ensure!(
        !matches!(
            tracked.state,
            VolumeState::Lost | VolumeState::Conflict | VolumeState::Restoring
        ),
        "its state is {}; choose a copy with --node, or see `swarm volume inspect {name}`",
        state(tracked.state)
    );
    match (tracked.node, &tracked.volume.copy) {
        (None, _) | (_, CurrentCopy::Empty) => bail!("it has no data yet"),
        (node, CurrentCopy::Adopted(copy)) => Ok((node, copy)),
        (node, _) => Ok((node, name)),
    }
}

/// The file gets its name only when it is complete.
async fn save(name: &str, mut tar: Tar, path: &Path, out: &mut Printer) -> anyhow::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    let folder = folder.unwrap_or(Path::new("."));
    let mut file = NamedTempFile::with_prefix_in(".swarm-export-", folder)
        .with_context(|| format!("create a file in {}", folder.display()))?;
    let mut meter = Meter::delayed();
    let mut total = 0;
    let write = || format!("write {}", path.display());
    while let Some(bytes) = meter.until(tar.try_next(), || exported(name, total), out).await? {
        file.write_all(&bytes).with_context(write)?;
        total += bytes.len() as u64;
    }
    file.as_file().sync_all().with_context(write)?;
    file.persist_noclobber(path).map_err(|it| it.error).with_context(write)?;
    std::fs::File::open(folder).and_then(|it| it.sync_all()).with_context(write)?;
    out.progress(vec![exported(name, total)]);
    Ok(())
}

pub(super) async fn import(
    args: &Import,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let tar = input(args.input.as_deref()).await?;
    let name = &args.volume;
    let cluster = target::cluster("import", client).await?;
    check_import(&cluster, name)?;
    let node = target::node(&cluster, name, args.node.as_deref(), IfDown::Refuse, client).await?;
    let copy = make_copy(args, node, tar, client, out).await;
    let wanted = VolumeOperation {
        node: Some(node),
        copy: copy.with_context(|| format!("import of volume {name} failed"))?,
        force: args.force,
        ..VolumeOperation::new(OperationKind::Import, name)
    };
    let error = match client.start_volume_operation(&wanted).await {
        Ok(started) => {
            return args.wait.finish(client, &wanted, &started, &cluster.volumes, out).await;
        }
        Err(error) => error,
    };
    // After any other error the operation may have started, and needs the copy.
    let copy = &wanted.copy;
    let is_refused = error.is_in_the_way();
    if !is_refused || client.remove_volume_of(node, copy, Missing::Ignore).await.is_err() {
        let host = cluster.host(node);
        out.warn(format_args!(
            "the uploaded copy stays on {host}: if `swarm volume inspect {name}` shows no import, \
             run `swarm volume rm --node {host} {copy}`"
        ));
    }
    Err(error).with_context(|| format!("import of volume {name} failed"))
}

async fn input(path: Option<&Path>) -> anyhow::Result<Box<dyn AsyncRead + Send + Unpin>> {
    let Some(path) = path else {
        ensure!(
            !io::stdin().is_terminal(),
            "cannot read an archive from a terminal: redirect the input, or add -i FILE"
        );
        return Ok(Box::new(tokio::io::stdin()));
    };
    let file = tokio::fs::File::open(path).await;
    Ok(Box::new(file.with_context(|| format!("open {}", path.display()))?))
}

/// Checks before the upload whether the managers would refuse the import.
fn check_import(cluster: &ClusterVolumes, name: &str) -> anyhow::Result<()> {
    let Some(volume) = cluster.volume(name).map(|it| &it.volume) else {
        ensure!(
            is_volume_name(name),
            "invalid volume name {name:?}: use 2 to 255 letters, digits, _ . and -"
        );
        let exists = cluster.nodes.iter().any(|node| node.volume(name).is_some());
        ensure!(!exists, "{}: remove it, or use another name", cluster.location(name).text());
        return Ok(());
    };
    ensure!(
        volume.scope == VolumeScope::Single,
        "volume {name} has a copy on each node: run `swarm volume update --scope single {name}` first"
    );
    // An import replaces an operation that the leader has started.
    match volume.operation().filter(|it| !it.is_scheduled).and(volume.busy_reason()) {
        Some(reason) => bail!(reason),
        None => Ok(()),
    }
}

/// Returns the name of the new copy. Only the node sees all of a compressed or piped archive, so a
/// question about its top folder costs a second upload.
async fn make_copy(
    args: &Import,
    node: NodeId,
    mut tar: Box<dyn AsyncRead + Send + Unpin>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<String> {
    let mut wanted = match args.top_folder {
        None => TopFolder::Unspecified,
        Some(TopFolderAction::Strip) => TopFolder::Strip,
        Some(TopFolderAction::Keep) => TopFolder::Keep,
    };
    loop {
        let folder = match upload(node, &args.volume, tar, wanted, client, out).await? {
            Imported::Copy(name) => return Ok(name),
            Imported::TopFolder(folder) => folder,
        };
        let found = format!(
            "all files of the archive are in the folder {folder:?}, where a service may not find them"
        );
        let advice =
            "add `--top-folder strip` to import that folder's content, or `--top-folder keep`";
        let can_read_again = args.input.as_deref().is_some_and(Path::is_file);
        ensure!(can_read_again && io::stdin().is_terminal(), "{found}; {advice}");
        out.warn(&found);
        let question = "Strip that folder, and import its content? [y/N] ";
        ensure!(prompt::agreed(question, out)?, "nothing was imported; {advice}");
        wanted = TopFolder::Strip;
        tar = input(args.input.as_deref()).await?;
    }
}

async fn upload(
    node: NodeId,
    name: &str,
    tar: Box<dyn AsyncRead + Send + Unpin>,
    top_folder: TopFolder,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Imported> {
    let (sender, sent) = watch::channel(0);
    let line = || format!("import of volume {name}: {}", decimal_size(*sent.borrow()));
    let call = client.import_volume(node, name, tar, top_folder, sender);
    let imported = Meter::delayed().until(call, line, out).await?;
    out.progress(vec![line()]);
    Ok(imported)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::volumes::tests::cluster;

    #[test]
    fn export_without_node_reads_only_the_current_copy() {
        let mut cluster = cluster();
        let w1 = Some(cluster.nodes[1].id);
        assert_eq!(current_copy(&cluster, "pg").unwrap(), (w1, "pg"));
        assert_eq!(current_copy(&cluster, "own").unwrap(), (None, "own"));

        cluster.volumes[0].volume.copy = CurrentCopy::Adopted("pg.incoming-1".to_owned());
        assert_eq!(current_copy(&cluster, "pg").unwrap(), (w1, "pg.incoming-1"));

        cluster.volumes[0].state = VolumeState::Conflict;
        assert!(current_copy(&cluster, "pg").unwrap_err().to_string().contains("--node"));
    }

    #[test]
    fn import_over_per_node_or_untracked_volume_is_refused_before_the_upload() {
        let mut cluster = cluster();
        assert!(check_import(&cluster, "pg").is_ok() && check_import(&cluster, "new").is_ok());

        cluster.volumes[0].volume.scope = VolumeScope::PerNode;
        assert!(check_import(&cluster, "pg").unwrap_err().to_string().contains("--scope single"));

        cluster.volumes.clear();
        assert!(check_import(&cluster, "pg").unwrap_err().to_string().contains("exists on w1, w2"));
    }
}
