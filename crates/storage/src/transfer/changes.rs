//! Lists the files whose content may have changed since a checkpoint.
//!
//! Size and mtime do not show every change. A file is listed in three cases:
//!
//! - Its ctime is later than the checkpoint's sync. After a sync, the first write through a mapping
//!   updates the ctime, too.
//! - A writer had it mapped. On tmpfs, writes through a mapping may never update the ctime.
//! - A folder above it was renamed, which leaves the ctime of the file unchanged.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};
use std::ops::RangeInclusive;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::transfer::Error;
use crate::transfer::process::{Process, blocking};
use crate::transfer::sandbox::Sandbox;

/// Maximum number of folders in a checkpoint, about 3 MB. The deepest folders are left out. They
/// count as renamed whenever their ctime changes, which is slower but safe.
const MAX_FOLDERS: usize = 100_000;
/// Maximum size of the names of a file's extended attributes on Linux.
const XATTR_LIST_MAX: usize = 65_536;
const ACTION: &str = "list changed files";

/// The state of a source at a sync. Later changes can be found from it.
///
/// It is valid only for the folder that it was taken of.
#[derive(Clone, Debug)]
pub(crate) struct Checkpoint {
    pub(crate) synced_at: Timestamp,
    /// Inodes that writers had mapped.
    pub(crate) mapped: BTreeSet<u64>,
    pub(crate) folders: Arc<Folders>,
}

/// The depth of each folder, and a hash of its path and inode.
pub(crate) type Folders = BTreeSet<(usize, u64)>;

/// A time on both the wall clock and the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timestamp(SystemTime, Instant);

impl Timestamp {
    pub(crate) fn now() -> Self {
        Self(SystemTime::now(), Instant::now())
    }

    /// The time since the epoch. If the wall clock has been set back since, the result moves back with it.
    fn since_epoch(self) -> Duration {
        let since_epoch = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default();
        since_epoch(self.0).min(since_epoch(SystemTime::now()).saturating_sub(self.1.elapsed()))
    }
}

/// The result of a walk over the source.
///
/// A list is an unnamed file of paths, or `None` if it is empty. Each path starts with `./` and
/// ends with a zero byte.
pub(crate) struct Changes {
    /// Files that can be updated in place, and all other kinds of entries.
    pub(crate) dense: Option<File>,
    /// Files with holes, which an update in place would fill.
    pub(crate) sparse: Option<File>,
    pub(crate) folders: Arc<Folders>,
    /// Number of regular files, folders and links, changed or not.
    count: u64,
    /// Set if the walk may have missed files, for example because a folder vanished.
    pub(crate) error: Option<Error>,
}

/// Walks the source. Without a checkpoint, every file is listed.
pub(crate) async fn scan(
    source: &Path,
    since: Option<&Checkpoint>,
    margin: Duration,
) -> Result<Changes, Error> {
    let mut filter = since.map(|since| Filter::new(since.clone(), margin));
    let has_changed = move |entry: &Entry| filter.as_mut().is_none_or(|it| it.has_changed(entry));
    walk(source, Path::new(""), has_changed).await
}

/// Lists the regular files whose ctime lies within `period`, in seconds since the epoch.
pub(crate) async fn last_changed_in(
    source: &Path,
    period: RangeInclusive<f64>,
) -> Result<Changes, Error> {
    walk(source, Path::new(""), move |entry| entry.is_file && period.contains(&entry.ctime)).await
}

/// Reads a list of [`Changes`] from its start.
pub(crate) fn paths(
    mut list: File,
) -> io::Result<impl Iterator<Item = io::Result<PathBuf>> + Send + 'static> {
    list.rewind()?;
    Ok(BufReader::new(list).split(0).map(|path| Ok(OsString::from_vec(path?).into())))
}

/// Fails with [`Error::TrustedAttribute`] if a copy of `part` of `source` would lose one.
pub(crate) async fn check_attributes(source: &Path, part: &Path) -> Result<(), Error> {
    check_and_count(source, part).await.map(drop)
}

/// As [`check_attributes`]. Returns the number of regular files, folders and links. Each hard link
/// counts.
pub(crate) async fn check_and_count(source: &Path, part: &Path) -> Result<u64, Error> {
    Ok(walk(source, part, |_| true).await?.count)
}

async fn walk(
    source: &Path,
    part: &Path,
    is_listed: impl FnMut(&Entry) -> bool + Send + 'static,
) -> Result<Changes, Error> {
    let mut command = Sandbox::default().read(source, "/volume").command("find")?;
    command.arg(Path::new("/volume").join(part));
    command.args(["-ignore_readdir_race", "-printf", r"%y %d %i %s %b %C@ %T@ ./%P\0"]);
    let mut process = Process::spawn("find", command).await?;
    let stdout = process.child.stdout.take().ok_or(io::ErrorKind::BrokenPipe.into());
    let output = stdout.and_then(|pipe| pipe.into_owned_fd()).map_err(Error::io(ACTION))?;
    let source = source.join(part);
    let reader = blocking(ACTION, move || read_entries(&source, output.into(), is_listed));
    let (changes, exit) = tokio::try_join!(reader, process.wait())?;
    match exit.check(&[]) {
        Err(error) if changes.folders.is_empty() => Err(error),
        result => Ok(Changes { error: result.err(), ..changes }),
    }
}

fn read_entries(
    source: &Path,
    output: File,
    mut is_listed: impl FnMut(&Entry) -> bool,
) -> Result<Changes, Error> {
    let mut dense = List::default();
    let mut sparse = List::default();
    let mut folders = Folders::new();
    let mut names = vec![0; XATTR_LIST_MAX];
    let mut count = 0;
    for record in BufReader::new(output).split(0) {
        let record = record.map_err(Error::io(ACTION))?;
        let entry = Entry::parse(&record).ok_or(io::ErrorKind::InvalidData.into());
        let entry = entry.map_err(Error::io(ACTION))?;
        count += u64::from(!entry.is_special);
        if entry.is_folder {
            folders.insert(entry.identity());
            if folders.len() > MAX_FOLDERS {
                folders.pop_last();
            }
        }
        if is_listed(&entry) {
            refuse_trusted_attributes(
                source,
                Path::new(OsStr::from_bytes(entry.path)),
                &mut names,
            )?;
            // For `./`, rsync would copy all files in the top folder.
            if entry.depth > 0 {
                let list = if entry.is_sparse { &mut sparse } else { &mut dense };
                list.push(entry.path).map_err(Error::io(ACTION))?;
            }
        }
    }
    let dense = dense.into_file()?;
    let sparse = sparse.into_file()?;
    Ok(Changes { dense, sparse, folders: Arc::new(folders), count, error: None })
}

/// Writes a list of [`Changes`].
#[derive(Default)]
pub(crate) struct List(Option<BufWriter<File>>);

impl List {
    pub(crate) fn push(&mut self, path: &[u8]) -> io::Result<()> {
        let writer = match &mut self.0 {
            Some(writer) => writer,
            None => self.0.insert(BufWriter::new(tempfile::tempfile()?)),
        };
        writer.write_all(path)?;
        writer.write_all(b"\0")
    }

    pub(crate) fn into_file(self) -> Result<Option<File>, Error> {
        let file = self.0.map(BufWriter::into_inner).transpose();
        file.map_err(|error| Error::io(ACTION)(error.into_error()))
    }
}

/// Runs outside of the sandbox, because `trusted.*` is invisible without `CAP_SYS_ADMIN`. It reads
/// only names of attributes, so a folder that is swapped for a link leaks no data.
fn refuse_trusted_attributes(source: &Path, path: &Path, names: &mut [u8]) -> Result<(), Error> {
    let length = rustix::fs::llistxattr(source.join(path), &mut *names).unwrap_or(0);
    // XFS also shows ACLs as `trusted.SGI_*`.
    let is_lost =
        |name: &&[u8]| name.starts_with(b"trusted.") && !name.starts_with(b"trusted.SGI_");
    names[..length].split(|&byte| byte == 0).find(is_lost).map_or(Ok(()), |name| {
        let name = String::from_utf8_lossy(name).into_owned();
        Err(Error::TrustedAttribute { path: path.to_owned(), name })
    })
}

/// A record of `find`. Times are in seconds since the epoch.
struct Entry<'a> {
    is_folder: bool,
    /// A regular file.
    is_file: bool,
    /// A socket, a pipe or a device.
    is_special: bool,
    /// More than a sixteenth of the file is holes.
    is_sparse: bool,
    depth: usize,
    inode: u64,
    ctime: f64,
    is_mtime_ctime: bool,
    path: &'a [u8],
}

impl<'a> Entry<'a> {
    fn parse(record: &'a [u8]) -> Option<Self> {
        let mut fields = record.splitn(8, |&byte| byte == b' ');
        let mut text = || str::from_utf8(fields.next()?).ok();
        let kind = text()?;
        let depth = text()?;
        let inode = text()?;
        let size: u64 = text()?.parse().ok()?;
        let blocks: u64 = text()?.parse().ok()?;
        let ctime = text()?;
        let mtime = text()?;
        Some(Self {
            is_folder: kind == "d",
            is_file: kind == "f",
            is_special: !matches!(kind, "f" | "d" | "l"),
            is_sparse: kind == "f" && blocks.saturating_mul(512) < size - size / 16,
            depth: depth.parse().ok()?,
            inode: inode.parse().ok()?,
            ctime: ctime.parse().ok()?,
            is_mtime_ctime: mtime == ctime,
            path: fields.next()?,
        })
    }

    fn identity(&self) -> (usize, u64) {
        let mut hasher = DefaultHasher::new();
        (self.inode, self.path).hash(&mut hasher);
        (self.depth, hasher.finish())
    }
}

/// Selects changed entries. It expects each folder directly before its content.
struct Filter {
    since: Checkpoint,
    min_ctime: f64,
    /// Depth of the renamed folder that the walk is in.
    renamed_depth: Option<usize>,
}

impl Filter {
    fn new(since: Checkpoint, margin: Duration) -> Self {
        let min_ctime = since.synced_at.since_epoch().saturating_sub(margin).as_secs_f64();
        Self { since, min_ctime, renamed_depth: None }
    }

    fn has_changed(&mut self, entry: &Entry) -> bool {
        if self.renamed_depth.is_some_and(|depth| entry.depth > depth) {
            return true;
        }
        let is_recent = entry.ctime >= self.min_ctime;
        // A new or removed entry sets a folder's ctime and mtime. A rename sets only its ctime,
        // which also reveals a folder that was moved away and back.
        let is_renamed = is_recent
            && entry.is_folder
            && entry.depth > 0
            && !(entry.is_mtime_ctime && self.since.folders.contains(&entry.identity()));
        self.renamed_depth = is_renamed.then_some(entry.depth);
        is_recent || self.since.mapped.contains(&entry.inode)
    }
}
