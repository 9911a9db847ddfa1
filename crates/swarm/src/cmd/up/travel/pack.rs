//! Reads a file or folder of this machine into an archive. Stops at the first limit that it exceeds.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use swarm_types::Sensitive;
use swarm_types::archive::{self, ArchiveError, Entry, MAX_CONTENT_BYTES, MAX_ENTRIES};

use super::Reason;

/// Files that only keep a folder in version control, or explain it. In lower case.
const PLACEHOLDERS: [&str; 12] = [
    ".ds_store",
    ".empty",
    ".gitignore",
    ".gitkeep",
    ".hgignore",
    ".hgkeep",
    ".keep",
    ".keepme",
    ".placeholder",
    "readme",
    "readme.md",
    "readme.txt",
];

/// A file or folder as an archive.
#[derive(Clone)]
pub(super) struct Packed {
    pub(super) data: Sensitive,
    /// It has nothing but folders, empty files and [`PLACEHOLDERS`].
    pub(super) is_placeholder: bool,
}

pub(super) fn pack(top: &Path) -> Result<Packed, Reason> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    let mut pending = vec![(top.to_owned(), PathBuf::new())];
    while let Some((path, relative)) = pending.pop() {
        let unreadable = |error: io::Error| Reason::Unreadable(path.clone(), error);
        let found = fs::symlink_metadata(&path).map_err(unreadable)?;
        let content = if found.is_file() {
            Some(read(&path).map_err(unreadable)?)
        } else if found.is_dir() {
            for child in fs::read_dir(&path).map_err(unreadable)?.take(MAX_ENTRIES + 1) {
                let child = child.map_err(unreadable)?;
                pending.push((child.path(), relative.join(child.file_name())));
            }
            None
        } else {
            return Err(Reason::Special(path));
        };
        bytes += content.as_ref().map_or(0, |it| it.expose().len());
        if bytes > MAX_CONTENT_BYTES {
            return Err(Reason::Limit(ArchiveError::TooLarge));
        }
        if entries.len() + pending.len() > MAX_ENTRIES {
            return Err(Reason::Limit(ArchiveError::TooManyEntries));
        }
        let mode = found.mode() & 0o7777;
        let uid = found.uid();
        let gid = found.gid();
        entries.push(Entry { path: relative.into_os_string().into_vec(), mode, uid, gid, content });
    }
    let is_placeholder = !entries.iter().any(has_content);
    Ok(Packed { data: archive::encode(entries).map_err(Reason::Limit)?, is_placeholder })
}

/// The top entry has no name, so a README that is mounted by itself is content.
fn has_content(entry: &Entry) -> bool {
    let name = entry.path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    entry.content.as_ref().is_some_and(|it| !it.expose().is_empty())
        && !PLACEHOLDERS.iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes()))
}

/// The flags matter if a link or a FIFO has replaced the file since its check.
fn read(path: &Path) -> io::Result<Sensitive> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let mut content = Vec::new();
    file.take(MAX_CONTENT_BYTES as u64 + 1).read_to_end(&mut content)?;
    Ok(Sensitive::new(content))
}
