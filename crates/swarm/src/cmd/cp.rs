//! `swarm cp [-a] [-L] SERVICE|TASK:PATH PATH|-`, `swarm cp [-a] [-L] PATH|- SERVICE|TASK:PATH`
//!
//! Copies files between this machine and a task on any node. Paths mean what they mean to `docker cp`. For a
//! service, the command reads from one running task and writes to all, as `docker compose cp` does.

mod unpack;

use std::ffi::OsString;
use std::fs;
use std::io::{self, BufWriter, IsTerminal, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use futures::StreamExt;
use rustix::fs::FileType;
use swarm_client::{Client, Tar};
use swarm_proto::field;
use swarm_proto::v1::FileStat;
use swarm_proto::v1::write_files_request::Header;
use swarm_types::{Task, TaskId};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use super::{folder, task};
use crate::output::Printer;

/// Stands for a tar archive on stdin or stdout.
const STREAM: &str = "-";

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm cp db:/tmp/dump.sql .
  swarm cp ./fixtures web.2:/srv/
  swarm cp web:/etc/nginx - | tar -t")]
pub(crate) struct Cp {
    /// Give the files to the user of the task, instead of keeping their owners
    #[arg(long, short)]
    archive: bool,
    /// Follow the source if it is a symbolic link
    #[arg(long, short = 'L')]
    follow_link: bool,
    /// SERVICE:PATH or TASK:PATH, a path of this machine, or - for a tar archive on stdin
    #[arg(value_name = "SOURCE-PATH")]
    source: String,
    /// SERVICE:PATH or TASK:PATH, a path of this machine, or - for a tar archive on stdout
    #[arg(value_name = "TARGET-PATH")]
    target: String,
}

pub(crate) async fn run(args: Cp, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    match (in_task(&args.source), in_task(&args.target)) {
        (Some((name, path)), None) => {
            let tasks = find(name, client).await?;
            let task = tasks.first().context("no task is running")?;
            let copied = download(&args, task.id, path, client, out).await;
            copied.with_context(|| format!("copy {path} from task {}", task::named(task)))
        }
        (None, Some((name, path))) => {
            let tasks = find(name, client).await?;
            ensure!(
                args.source != STREAM || tasks.len() == 1,
                "cannot copy stdin to {} tasks: name one, such as {name}.1",
                tasks.len()
            );
            for task in &tasks {
                let copied = upload(&args, task.id, path, client).await;
                copied.with_context(|| format!("copy to {path} of task {}", task::named(task)))?;
                out.note(format_args!("Copied to task {}.", task::named(task)));
            }
            Ok(())
        }
        (Some(_), Some(_)) => bail!("cannot copy between tasks: copy to this machine first"),
        (None, None) => bail!("no task is named: write one path as SERVICE:PATH or TASK:PATH"),
    }
}

/// Splits `NAME:PATH`. A path of this machine may have a colon if it begins with `/` or `.`.
fn in_task(text: &str) -> Option<(&str, &str)> {
    text.split_once(':').filter(|(name, _)| !name.is_empty() && !name.starts_with(['/', '.']))
}

async fn find(name: &str, client: &Client) -> anyhow::Result<Vec<Task>> {
    let name = folder::full_name(name, client).await?;
    task::or_container(task::running(&name, client).await, &name, |it| vec![it], client).await
}

/// What a path names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Folder,
    File,
}

impl Kind {
    const fn of(is_folder: bool) -> Self {
        if is_folder { Self::Folder } else { Self::File }
    }
}

fn file_type(stat: &FileStat) -> FileType {
    // The type of a mode has 16 bits on macOS.
    FileType::from_raw_mode(u16::try_from(stat.mode & 0o170_000).unwrap_or_default().into())
}

/// The folder in which a copy is created, and its name there. Without a name, only the content of the source
/// is copied.
fn destination(
    source: &str,
    source_kind: Kind,
    target: &Path,
    target_kind: Option<Kind>,
) -> anyhow::Result<(PathBuf, Option<OsString>)> {
    let shown = target.display().to_string();
    match (source_kind, target_kind) {
        (_, Some(Kind::Folder)) => {
            // `FOLDER/.` means the contents of the folder.
            let name = if source.ends_with("/.") { None } else { Path::new(source).file_name() };
            return Ok((target.to_owned(), name.map(ToOwned::to_owned)));
        }
        (Kind::Folder, Some(Kind::File)) => bail!("cannot copy a folder to the file {shown}"),
        (Kind::File, None) if ["/", "/."].iter().any(|it| shown.ends_with(it)) => {
            bail!("no such folder: {shown}")
        }
        _ => {}
    }
    let parts = target.parent().zip(target.file_name());
    let (parent, name) = parts.with_context(|| format!("no such folder: {shown}"))?;
    Ok((parent.to_owned(), Some(name.to_owned())))
}

async fn download(
    args: &Cp,
    task: TaskId,
    path: &str,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let link = if args.follow_link {
        client.file_stat(task, path).await?.link_target
    } else {
        String::new()
    };
    let (stat, mut tar) =
        client.read_files(task, Some(if link.is_empty() { path } else { &link })).await?;
    if args.target == STREAM {
        ensure!(!io::stdout().is_terminal(), "stdout is a terminal: redirect the archive");
        while let Some(piece) = tar.next().await {
            out.bytes(&piece?)?;
        }
        return Ok(());
    }
    let mut target = PathBuf::from(&args.target);
    let target_kind = match fs::symlink_metadata(&target) {
        Ok(found) => {
            // An earlier copy from a hostile container may have made the link.
            ensure!(
                !found.is_symlink(),
                "{0} is a symbolic link: remove it, name its target, or write {0}/ for a folder",
                args.target
            );
            ensure!(
                found.is_dir() || found.is_file(),
                "{} is not a regular file or folder",
                args.target
            );
            target = target.canonicalize()?;
            Some(Kind::of(found.is_dir()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(error).with_context(|| format!("look at {}", args.target)),
    };
    let source_kind = Kind::of(file_type(&stat) == FileType::Directory);
    let (folder, name) = destination(path, source_kind, &target, target_kind)?;
    let reader = BlockingTar { tar, piece: io::Cursor::default(), runtime: Handle::current() };
    let unpack =
        move || unpack::unpack(reader, &stat.name, &Path::new(".").join(folder), name.as_deref());
    let skipped = spawn_blocking(unpack).await??;
    if skipped > 0 {
        out.warn(format_args!("devices and FIFOs were not copied: {skipped}"));
    }
    Ok(())
}

/// Lets a thread read a tar that arrives.
struct BlockingTar {
    tar: Tar,
    piece: io::Cursor<Vec<u8>>,
    runtime: Handle,
}

impl Read for BlockingTar {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.position() >= self.piece.get_ref().len() as u64 {
            let Some(piece) = self.runtime.block_on(self.tar.next()) else { return Ok(0) };
            self.piece = io::Cursor::new(piece.map_err(io::Error::other)?);
        }
        self.piece.read(buffer)
    }
}

async fn upload(args: &Cp, task: TaskId, path: &str, client: &Client) -> anyhow::Result<()> {
    let header = |folder: &Path| Header {
        container: field::put_id(task),
        path: folder.to_string_lossy().into_owned(),
        keep_kinds: true,
        for_user: args.archive,
    };
    let (target, target_kind) = look_at(task, path, client).await?;
    if args.source == STREAM {
        ensure!(target_kind == Some(Kind::Folder), "the target of an archive must be a folder");
        return Ok(client.write_files(header(&target), tokio::io::stdin()).await?);
    }
    let source = if args.follow_link {
        fs::canonicalize(&args.source)
    } else {
        Ok(PathBuf::from(&args.source))
    };
    let found = source.and_then(|source| Ok((fs::symlink_metadata(&source)?.is_dir(), source)));
    let (is_folder, source) = found.with_context(|| format!("read {}", args.source))?;
    let (folder, name) = destination(&args.source, Kind::of(is_folder), &target, target_kind)?;
    let (writer, reader) = UnixStream::pair()?;
    reader.set_nonblocking(true)?;
    let reader = tokio::net::UnixStream::from_std(reader)?;
    let packed = spawn_blocking(move || {
        let mut tar = tar::Builder::new(BufWriter::new(writer));
        tar.follow_symlinks(false);
        tar.sparse(false);
        let name = name.unwrap_or_default();
        if is_folder {
            tar.append_dir_all(name, source)?
        } else {
            tar.append_path_with_name(source, name)?
        }
        tar.into_inner()?.flush()
    });
    let written = client.write_files(header(&folder), reader).await;
    match packed.await? {
        // The node has refused the files, and `written` says why.
        Err(error) if written.is_err() && is_closed(&error) => {}
        packed => packed.with_context(|| format!("read {}", args.source))?,
    }
    Ok(written?)
}

fn is_closed(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset)
}

/// Follows a symbolic link in a task. The kind is `None` if nothing is there.
async fn look_at(
    task: TaskId,
    path: &str,
    client: &Client,
) -> anyhow::Result<(PathBuf, Option<Kind>)> {
    let stat = async |path: &Path| match client.file_stat(task, &path.to_string_lossy()).await {
        Err(error) if error.is_missing() => Ok(None),
        found => found.map(Some),
    };
    let mut path = Path::new("/").join(path);
    let mut found = stat(&path).await?;
    if let Some(link) = found.as_ref().filter(|it| file_type(it) == FileType::Symlink) {
        path.set_file_name(&link.link_target);
        found = stat(&path).await?;
    }
    match found.as_ref().map(file_type) {
        None => Ok((path, None)),
        Some(FileType::Directory) => Ok((path, Some(Kind::Folder))),
        Some(FileType::RegularFile) => Ok((path, Some(Kind::File))),
        Some(_) => bail!("{} is not a regular file or folder", path.display()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table in the documentation of `docker cp`.
    #[test]
    fn destination_follows_docker() {
        use Kind::{File, Folder};
        for ((source, source_kind), (target, kind), expected) in [
            (("/a/f", File), ("/t/new", None), Some(("/t", "new"))),
            (("/a/f", File), ("/t/new/", None), None),
            (("/a/f", File), ("/t/old", Some(File)), Some(("/t", "old"))),
            (("/a/f", File), ("/t", Some(Folder)), Some(("/t", "f"))),
            (("/a/d", Folder), ("/t/new/", None), Some(("/t", "new"))),
            (("/a/d/.", Folder), ("new", None), Some(("", "new"))),
            (("/a/d", Folder), ("/t/old", Some(File)), None),
            (("/a/d/", Folder), ("/t", Some(Folder)), Some(("/t", "d"))),
            (("/a/d/.", Folder), ("/t", Some(Folder)), Some(("/t", ""))),
            (("/a/..", Folder), ("/t", Some(Folder)), Some(("/t", ""))),
        ] {
            let found = destination(source, source_kind, Path::new(target), kind).ok();

            let found = found.map(|(folder, name)| (folder, name.unwrap_or_default()));
            assert_eq!(
                found,
                expected.map(|(a, b)| (a.into(), b.into())),
                "{source} {source_kind:?} {target}"
            );
        }
    }

    #[test]
    fn local_path_may_have_a_colon() {
        assert_eq!(in_task("web.1:/a:b"), Some(("web.1", "/a:b")));
        assert!(["./a:b", "/a:b", "a", "-"].into_iter().all(|it| in_task(it).is_none()));
    }
}
