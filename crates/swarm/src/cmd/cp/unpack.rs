//! Unpacks a tar from a node that this machine does not trust.
//!
//! Each folder is opened by its name in its parent, and no symbolic link is followed. A file is written under
//! a temporary name and then renamed. So nothing is written through a link, and a broken transfer keeps the old
//! file. Owners and the bits setuid and setgid are dropped.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, bail, ensure};
use rustix::fs::{AtFlags, Mode, OFlags, linkat, mkdirat, openat, renameat, symlinkat, unlinkat};
use rustix::io::Errno;
use tar::{Entry, EntryType, Header};

/// Unpacks a tar whose paths begin with `top` into `folder`. `name` replaces `top`; without one, the entries
/// below `top` go into `folder` itself. Returns the number of skipped devices and FIFOs.
pub(super) fn unpack(
    tar: impl Read,
    top: &str,
    folder: &Path,
    name: Option<&OsStr>,
) -> anyhow::Result<usize> {
    let root = File::open(folder).with_context(|| format!("open {}", folder.display()))?;
    let mut unpacker = Unpacker { root, top, name, new_folders: Vec::new(), skipped: 0 };
    let mut archive = tar::Archive::new(tar);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        unpacker.write(&path, &mut entry).with_context(|| format!("unpack {path:?}"))?;
    }
    // The node reports a failure after the last entry.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    // Last, because a folder may be read-only, and each new file changes its time.
    for (path, header) in unpacker.new_folders.iter().rev() {
        set_metadata(&unpacker.open(path)?, header)?;
    }
    Ok(unpacker.skipped)
}

struct Unpacker<'a> {
    root: File,
    top: &'a str,
    name: Option<&'a OsStr>,
    /// Existing folders keep their modes.
    new_folders: Vec<(Vec<OsString>, Header)>,
    skipped: usize,
}

impl Unpacker<'_> {
    /// The parts of an entry's path below the root.
    fn parts(&self, path: &Path) -> anyhow::Result<Vec<OsString>> {
        ensure!(path.components().all(|it| it != Component::ParentDir), "the path contains `..`");
        let mut parts = path
            .components()
            .filter(|it| matches!(it, Component::Normal(_)))
            .map(Component::as_os_str);
        let has_top = [".", "/"].contains(&self.top) || parts.next() == Some(self.top.as_ref());
        ensure!(has_top, "the path is outside of the requested one");
        Ok(self.name.into_iter().chain(parts).map(ToOwned::to_owned).collect())
    }

    fn open(&self, folder: &[OsString]) -> io::Result<File> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        folder.iter().try_fold(self.root.try_clone()?, |parent, name| {
            Ok(openat(&parent, name, flags, Mode::empty())?.into())
        })
    }

    fn write(&mut self, path: &Path, entry: &mut Entry<'_, impl Read>) -> anyhow::Result<()> {
        let parts = self.parts(path)?;
        let kind = entry.header().entry_type();
        let Some((name, parent)) = parts.split_last() else {
            ensure!(kind.is_dir(), "expected a folder");
            return Ok(());
        };
        let parent =
            self.open(parent).context("open its folder, which must not be a symbolic link")?;
        match kind {
            EntryType::Directory => match mkdirat(&parent, name, Mode::RWXU) {
                Ok(()) => self.new_folders.push((parts, entry.header().clone())),
                Err(Errno::EXIST) => {
                    drop(self.open(&parts).context("a file or link has this name")?)
                }
                Err(error) => return Err(error.into()),
            },
            EntryType::Regular | EntryType::Symlink | EntryType::Link => {
                let temporary = format!(".swarm-cp-{}", std::process::id());
                let created = self.create(&parent, &temporary, entry);
                let renamed =
                    created.and_then(|()| Ok(renameat(&parent, &temporary, &parent, name)?));
                // After a successful rename, only a second link to the same file is left.
                let _ = unlinkat(&parent, &temporary, AtFlags::empty());
                renamed?;
            }
            EntryType::Char | EntryType::Block | EntryType::Fifo => self.skipped += 1,
            other => bail!("unexpected type of entry: {other:?}"),
        }
        Ok(())
    }

    fn create(
        &self,
        parent: &File,
        name: &str,
        entry: &mut Entry<'_, impl Read>,
    ) -> anyhow::Result<()> {
        let kind = entry.header().entry_type();
        if kind.is_file() {
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            let mut file = File::from(openat(parent, name, flags, Mode::RUSR | Mode::WUSR)?);
            ensure!(
                io::copy(entry, &mut file)? == entry.size(),
                "the archive ends in the middle of the file"
            );
            return set_metadata(&file, entry.header());
        }
        let target = entry.link_name()?.context("the link has no target")?;
        if kind.is_symlink() {
            return Ok(symlinkat(&*target, parent, name)?);
        }
        let parts = self.parts(&target)?;
        let (target, folder) = parts.split_last().context("the link leads to a folder")?;
        Ok(linkat(self.open(folder)?, target, parent, name, AtFlags::empty())?)
    }
}

fn set_metadata(file: &File, header: &Header) -> anyhow::Result<()> {
    if let Some(time) = UNIX_EPOCH.checked_add(Duration::from_secs(header.mtime()?)) {
        file.set_modified(time)?;
    }
    Ok(file.set_permissions(Permissions::from_mode(header.mode()? & 0o1777))?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Entries are `NAME`, `NAME/`, `NAME->TARGET` or, for a hard link, `NAME=TARGET`.
    fn tar(entries: &str) -> Vec<u8> {
        let mut tar = tar::Builder::new(Vec::new());
        for entry in entries.split(' ') {
            let (kind, (name, link)) = match (entry.split_once("->"), entry.split_once('=')) {
                (Some(parts), _) => (EntryType::Symlink, parts),
                (_, Some(parts)) => (EntryType::Link, parts),
                _ if entry.ends_with('/') => (EntryType::Directory, (entry, "")),
                _ => (EntryType::Regular, (entry, "")),
            };
            let data: &[u8] = if kind.is_file() { b"new" } else { b"" };
            let mut header = Header::new_gnu();
            // The setters refuse hostile paths.
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
            header.set_entry_type(kind);
            header.set_mode(0o6777);
            header.set_size(data.len() as u64);
            header.set_cksum();
            tar.append(&header, data).unwrap();
        }
        tar.into_inner().unwrap()
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn hostile_archive_changes_nothing_beside_its_target() {
        for (entries, is_refused) in [
            ("d/ d/../victim", true),
            ("victim", true),
            ("/victim", true),
            ("d->. d/victim", true),
            ("d/ d/up->.. d/up/victim", true),
            ("d/ d/up->.. d/up/", true),
            ("d/ d/a=victim", true),
            ("d/ d/a=d/../victim", true),
            ("d/ d/up->.. d/a=d/up/victim", true),
            ("d/ d/a->../victim d/a", false),
            ("d/ d/a->../victim d/b=d/a d/b", false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let victim = dir.path().join("victim");
            fs::write(&victim, "old").unwrap();
            let modes = [mode(dir.path()), mode(&victim)];

            let result = unpack(&tar(entries)[..], "d", dir.path(), Some("copy".as_ref()));

            assert_eq!(result.is_err(), is_refused, "{entries}: {result:?}");
            assert_eq!(fs::read_to_string(&victim).unwrap(), "old", "{entries}");
            assert_eq!([mode(dir.path()), mode(&victim)], modes, "{entries}");
        }
    }

    #[test]
    fn content_keeps_links_and_loses_setuid() {
        let dir = tempfile::tempdir().unwrap();
        let before = mode(dir.path());

        unpack(&tar("./ ./s/ ./s/a ./b=./s/a ./c->s/a")[..], ".", dir.path(), None).unwrap();

        for name in ["s/a", "b", "c"].map(|it| dir.path().join(it)) {
            assert_eq!((fs::read_to_string(&name).unwrap().as_str(), mode(&name)), ("new", 0o777));
        }
        assert_eq!(mode(dir.path()), before);
    }

    #[test]
    fn broken_transfer_keeps_the_old_file() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("f"), "old").unwrap();

        assert!(unpack(&tar("f")[..513], "f", dir.path(), Some("f".as_ref())).is_err());

        assert_eq!(fs::read_to_string(dir.path().join("f")).unwrap(), "old");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
