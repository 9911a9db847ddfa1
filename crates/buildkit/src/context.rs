//! Lists the part of a build context that the builder asks for.
//!
//! The builder's paths are only patterns for the names that a walk finds. They never reach the file system, and
//! the walk follows no link. So neither `..` nor a link leads out of the folder or past `.dockerignore`.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, DirEntry, File};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

use crate::InputError;
use crate::messages::Stat;
use crate::patterns::{self, Patterns};

/// As in Linux.
const MAX_LINK_DEPTH: u32 = 40;
/// Wildcards over links that form a cycle can lead to any number of paths.
const MAX_FOLLOWED_PATHS: usize = 100_000;
/// An editor renames a file soon after it has written it, which changes its status again. In nanoseconds.
const SAVE_TIME_NS: u64 = 250_000_000;

/// A folder, without the files that its `.dockerignore` names. Those never leave this machine.
#[derive(Clone, Debug)]
pub struct Context {
    folder: PathBuf,
    ignored: Patterns,
}

/// The files that the builder asks for. By default, all.
#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) included: Patterns,
    pub(crate) excluded: Patterns,
    /// Patterns to include, together with the targets of the links on their paths.
    pub(crate) followed: Vec<String>,
}

/// The builder shows this text, so the path is relative.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot read ./{} of the build context: {cause}; if the image does not need it, add it to .dockerignore",
    path.display()
)]
pub(crate) struct Unreadable {
    path: PathBuf,
    cause: io::Error,
}

impl Unreadable {
    pub(crate) fn new(path: &[u8], cause: io::Error) -> Self {
        Self { path: OsStr::from_bytes(path).into(), cause }
    }
}

impl Context {
    /// Reads `DOCKERFILE.dockerignore`, or else the `.dockerignore` of the folder.
    ///
    /// # Errors
    ///
    /// If the folder or its ignore file cannot be read, or a pattern is malformed.
    pub fn new(folder: &Path, dockerfile: Option<&Path>) -> Result<Self, InputError> {
        fs::read_dir(folder).map_err(InputError::reading(folder))?;
        let own = dockerfile.map(|it| [it.as_os_str(), "dockerignore".as_ref()].join(".".as_ref()));
        let mut paths = own.map(PathBuf::from).into_iter().chain([folder.join(".dockerignore")]);
        let Some(path) = paths.find(|path| path.exists()) else {
            return Ok(Self { folder: folder.to_owned(), ignored: Patterns::default() });
        };
        let text = fs::read(&path).map_err(InputError::reading(&path))?;
        let ignored = Patterns::of_file(&String::from_utf8_lossy(&text));
        match ignored.malformed() {
            Some(pattern) => Err(InputError::Pattern { pattern, path }),
            None => Ok(Self { folder: folder.to_owned(), ignored }),
        }
    }

    /// The selected entries with their parents, depth first and sorted by name. Sockets, pipes and devices are
    /// left out.
    pub(crate) fn list(&self, mut selection: Selection) -> Result<Vec<Stat>, Unreadable> {
        for path in self.follow(&selection.followed) {
            selection.included.push(if path.is_empty() { "**" } else { &path });
        }
        let mut entries = Vec::new();
        let top = self.children(Path::new("")).map_err(|it| Unreadable::new(b"", it))?;
        for (path, entry) in top {
            self.visit(&path, &entry, &selection, &mut entries)?;
        }
        Ok(entries)
    }

    /// Passes the files whose modification time was set, as by `tar` or `touch -r`, to `found`. Each has the
    /// time of its last status change, in nanoseconds since the Unix epoch.
    ///
    /// BuildKit takes a file with the same size and modification time for unchanged, so it would miss an edit of
    /// such a file. No program can set the time of a status change. So the builder's copy of the context is
    /// safe to use again while this list stays the same.
    pub fn backdated_files(&self, found: &mut dyn FnMut(&Path, i64)) {
        let mut folders = vec![PathBuf::new()];
        while let Some(folder) = folders.pop() {
            // The transfer reports an unreadable folder, if the build needs it.
            for (path, entry) in self.children(&folder).into_iter().flatten() {
                let Ok(kind) = entry.file_type() else { continue };
                if kind.is_dir() && !self.ignored.matches_all_below(&path) {
                    folders.push(path);
                } else if kind.is_file()
                    && !self.ignored.matches(&path)
                    && let Ok(metadata) = entry.metadata()
                {
                    let modified = nanos(metadata.mtime(), metadata.mtime_nsec());
                    let changed = nanos(metadata.ctime(), metadata.ctime_nsec());
                    if changed.abs_diff(modified) > SAVE_TIME_NS {
                        found(&path, changed);
                    }
                }
            }
        }
    }

    /// Opens a listed file, unless something else has taken its place.
    pub(crate) fn open(&self, path: &[u8]) -> io::Result<File> {
        let path = self.folder.join(OsStr::from_bytes(path));
        let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
        File::options().read(true).custom_flags(flags.bits().cast_signed()).open(path)
    }

    fn visit(
        &self,
        path: &Path,
        entry: &DirEntry,
        selection: &Selection,
        entries: &mut Vec<Stat>,
    ) -> Result<(), Unreadable> {
        let unreadable = |cause| Unreadable { path: path.to_owned(), cause };
        let Selection { included, excluded, .. } = selection;
        let is_included = included.is_empty() || included.matches(path);
        let is_selected = is_included && !self.ignored.matches(path) && !excluded.matches(path);
        let is_entered = entry.file_type().is_ok_and(|it| it.is_dir())
            && (is_included || included.may_match_below(path))
            && !self.ignored.matches_all_below(path)
            && !excluded.matches_all_below(path);
        if !is_selected && !is_entered {
            return Ok(());
        }
        let found = stat(path, entry).and_then(|stat| {
            Ok((stat, if is_entered { self.children(path)? } else { Vec::new() }))
        });
        let (stat, children) = match found {
            Ok(found) => found,
            // The walk only looks for matches here, such as for `**/*.go` in a database's folder.
            Err(error) if !is_selected && error.kind() == io::ErrorKind::PermissionDenied => {
                return Ok(());
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(unreadable(error)),
        };
        entries.extend(stat);
        let length = entries.len();
        for (path, entry) in children {
            self.visit(&path, &entry, selection, entries)?;
        }
        if !is_selected && entries.len() == length {
            entries.pop();
        }
        Ok(())
    }

    /// The entries of a folder of the context, each with its path in the context.
    fn children(&self, folder: &Path) -> io::Result<Vec<(PathBuf, DirEntry)>> {
        let mut all = fs::read_dir(self.folder.join(folder))?.collect::<io::Result<Vec<_>>>()?;
        all.sort_by_cached_key(DirEntry::file_name);
        Ok(all.into_iter().map(|it| (folder.join(it.file_name()), it)).collect())
    }

    /// Adds the links on these paths, and the paths to which they lead. As in a container, the context is the
    /// root for absolute targets.
    fn follow(&self, paths: &[String]) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        let mut links = BTreeSet::new();
        let mut queue = Vec::from_iter(paths.iter().map(|it| (it.clone(), 0)));
        while let Some((path, depth)) = queue.pop() {
            let path = patterns::clean(&format!("/{path}"));
            if depth > MAX_LINK_DEPTH
                || found.len() > MAX_FOLLOWED_PATHS
                || !found.insert(path.clone())
            {
                continue;
            }
            for (link, rest) in self.links_on(&path) {
                let Ok(target) = fs::read_link(self.folder.join(&link)) else { continue };
                let target = link.parent().unwrap_or(&link).join(target);
                links.insert(patterns::literal(&link));
                queue.push((format!("{}/{rest}", patterns::literal(&target)), depth + 1));
            }
        }
        found.append(&mut links);
        found
    }

    /// The links that match the pattern or a beginning of it, each with the rest of the pattern.
    fn links_on(&self, pattern: &str) -> Vec<(PathBuf, String)> {
        let names = Vec::from_iter(pattern.split('/'));
        let mut links = Vec::new();
        let mut folders = vec![PathBuf::new()];
        for (at, name) in names.iter().enumerate() {
            // `visit` reports a folder that cannot be read.
            let parents = std::mem::take(&mut folders);
            let children = parents.iter().flat_map(|it| self.children(it)).flatten();
            for (path, entry) in children {
                if !patterns::matches_name(name, &entry.file_name()) {
                    continue;
                }
                match entry.file_type() {
                    Ok(kind) if kind.is_dir() => folders.push(path),
                    Ok(kind) if kind.is_symlink() && !self.ignored.matches(&path) => {
                        links.push((path, names[at + 1..].join("/")));
                    }
                    _ => {}
                }
            }
        }
        links
    }
}

/// `None` for a socket, pipe or device.
fn stat(path: &Path, entry: &DirEntry) -> io::Result<Option<Stat>> {
    let metadata = entry.metadata()?;
    let special = Stat::SPECIAL_BITS.iter().filter(|(bit, _)| metadata.mode() & bit != 0);
    let mut stat = Stat {
        path: path.as_os_str().as_bytes().to_vec(),
        mode: special.fold(metadata.mode() & 0o777, |mode, (_, bit)| mode | bit),
        size: metadata.len(),
        modified_ns: nanos(metadata.mtime(), metadata.mtime_nsec()),
        link_target: Vec::new(),
    };
    if metadata.is_dir() {
        stat.mode |= Stat::FOLDER;
        stat.size = 0;
    } else if metadata.is_symlink() {
        // Only macOS has links with other permissions.
        stat.mode = Stat::SYMLINK | 0o777;
        stat.link_target = fs::read_link(entry.path())?.into_os_string().into_vec();
    } else if !metadata.is_file() {
        return Ok(None);
    }
    Ok(Some(stat))
}

fn nanos(seconds: i64, ns: i64) -> i64 {
    seconds.saturating_mul(1_000_000_000).saturating_add(ns)
}

#[cfg(test)]
mod tests;
