//! The files of the log: `GROUP.START.jsonl`, with one entry per line.
//!
//! `START` is 0 for a group's first file, and otherwise the time of the file's creation in nanoseconds. A
//! group's newest file is never removed, so the names alone tell up to which time entries were deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use swarm_types::Timestamp;

use crate::entry::Entry;

pub(crate) const LIMITS: Limits = Limits { file_bytes: 256 << 10, total_bytes: 64 << 20 };

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) file_bytes: u64,
    pub(crate) total_bytes: u64,
}

/// One file.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Segment {
    pub(crate) group: String,
    pub(crate) start_ns: i64,
    pub(crate) path: PathBuf,
    pub(crate) bytes: u64,
}

/// The files in `dir` by group, the oldest of each group first.
pub(crate) fn list(dir: &Path) -> io::Result<Vec<Segment>> {
    let segment = |file: fs::DirEntry| {
        let name = file.file_name().into_string().ok()?;
        let (group, start) = name.strip_suffix(".jsonl")?.rsplit_once('.')?;
        let start_ns = start.parse().ok()?;
        let bytes = file.metadata().ok()?.len();
        Some(Segment { group: group.to_owned(), start_ns, path: file.path(), bytes })
    };
    let files = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        listed => listed?.collect::<io::Result<Vec<_>>>()?,
    };
    let mut segments = Vec::from_iter(files.into_iter().filter_map(segment));
    segments.sort();
    Ok(segments)
}

/// Appends to the files, and keeps them within their limits.
#[derive(Debug)]
pub(crate) struct Files {
    dir: PathBuf,
    limits: Limits,
    /// The start of each group's newest file, once it was looked up.
    newest: BTreeMap<String, i64>,
    /// Bytes that were written since the total size was checked.
    unchecked_bytes: u64,
    /// The files and directories that have changed since the last sync.
    unsynced: BTreeSet<PathBuf>,
}

impl Files {
    pub(crate) const fn new(dir: PathBuf, limits: Limits) -> Self {
        Self {
            dir,
            limits,
            newest: BTreeMap::new(),
            unchecked_bytes: limits.file_bytes,
            unsynced: BTreeSet::new(),
        }
    }

    pub(crate) const fn file_bytes(&self) -> u64 {
        self.limits.file_bytes
    }

    pub(crate) fn append(&mut self, group: &str, entry: &Entry) -> io::Result<()> {
        let group = group.replace('/', "_");
        let mut line = serde_json::to_vec(entry)?;
        line.push(b'\n');
        if self.unchecked_bytes >= self.limits.file_bytes {
            self.trim()?;
        }
        let mut file = self.open(&group)?;
        if file.metadata()?.len() + line.len() as u64 > self.limits.file_bytes {
            file = self.rotate(&group)?;
        }
        if ends_within_line(&file)? {
            line.insert(0, b'\n');
        }
        self.unchecked_bytes += line.len() as u64;
        file.write_all(&line)
    }

    /// Makes all lines survive a power failure. An error in one file doesn't skip the other files.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        let mut result = Ok(());
        while let Some(path) = self.unsynced.pop_last() {
            match File::open(path).and_then(|file| file.sync_all()) {
                // `trim` has removed the file.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                synced => result = result.and(synced),
            }
        }
        result
    }

    fn newest(&mut self, group: &str) -> io::Result<i64> {
        if let Some(start) = self.newest.get(group) {
            return Ok(*start);
        }
        let last = list(&self.dir)?.into_iter().rfind(|it| it.group == group);
        let start = last.map_or(0, |it| it.start_ns);
        self.newest.insert(group.to_owned(), start);
        Ok(start)
    }

    /// Opens the group's newest file anew each time, so that no line goes to a file that was removed.
    fn open(&mut self, group: &str) -> io::Result<File> {
        let start = self.newest(group)?;
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        let path = self.dir.join(format!("{group}.{start}.jsonl"));
        let file =
            OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(&path)?;
        if file.metadata()?.len() == 0 {
            // The directory may be as new as the file.
            self.unsynced.extend(self.dir.ancestors().take(2).map(Path::to_owned));
        }
        self.unsynced.insert(path);
        Ok(file)
    }

    fn rotate(&mut self, group: &str) -> io::Result<File> {
        let start = Timestamp::now().0.max(self.newest(group)?.saturating_add(1));
        self.newest.insert(group.to_owned(), start);
        self.open(group)
    }

    /// Deletes the oldest file of the largest group, until there is room for the lines before the next check.
    fn trim(&mut self) -> io::Result<()> {
        let mut segments = list(&self.dir)?;
        let bytes = |segments: &[Segment]| segments.iter().map(|it| it.bytes).sum::<u64>();
        while bytes(&segments) + 2 * self.limits.file_bytes > self.limits.total_bytes {
            let groups = segments.chunk_by(|a, b| a.group == b.group);
            let Some([oldest, later @ ..]) = groups.max_by_key(|it| bytes(it)) else { break };
            if later.is_empty() {
                self.rotate(&oldest.group)?;
            }
            let path = oldest.path.clone();
            fs::remove_file(&path)?;
            segments.retain(|it| it.path != path);
        }
        self.unchecked_bytes = 0;
        Ok(())
    }
}

/// Whether a full disk or a power failure has left a part of a line.
fn ends_within_line(file: &File) -> io::Result<bool> {
    let Some(offset) = file.metadata()?.len().checked_sub(1) else { return Ok(false) };
    let mut last = [0];
    file.read_exact_at(&mut last, offset)?;
    Ok(last != *b"\n")
}
