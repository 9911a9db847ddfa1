//! Makes writes to MariaDB's table files synchronous.
//!
//! MariaDB forgets to sync a page that it writes while another sync of that file runs, as seen in 10.11.19
//! and 11.8.9. On ext4, the next flush of the disk saves such a direct write anyway. On btrfs, a write
//! that is copied, as after a snapshot, is lost in a power cut until its file is synced.
//!
//! Only version 11 has a setting against that, and each image keeps its settings elsewhere. So the files
//! get the attribute of `chattr +S`, which also applies to a server that has them open. Snapshots and
//! their forks keep it. New files don't inherit it, and `btrfs send` and rsync drop it.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{
    Dir, DirEntry, FileType, IFlags, Mode, OFlags, ResolveFlags, ioctl_getflags, ioctl_setflags,
    openat2,
};
use rustix::io::Errno;

use crate::pool::{Error, btrfs};

/// MariaDB's data directory has this file, and MySQL's doesn't.
const MARKER: &str = "aria_log_control";
/// The search for data directories repeats often, so it must stay cheap in a volume of uploads.
const MAX_SEARCHED_FOLDERS: usize = 512;
const MAX_SEARCHED_ENTRIES: usize = 128;
/// How many entries of a data directory and its databases are read.
const MAX_TABLE_ENTRIES: usize = 1_000_000;

/// Makes the table files of each MariaDB in `volume` synchronous, if the volume is on btrfs. Changes
/// nothing when they already are.
///
/// # Errors
///
/// A folder cannot be read, or the file system is full or read-only.
pub fn make_synchronous(volume: &Path) -> Result<(), Error> {
    if !btrfs::holds(volume) {
        return Ok(());
    }
    let marked = File::open(volume).and_then(|top| Tree { top }.mark_all());
    marked.map_err(Error::io("make MariaDB's table files synchronous"))
}

/// A volume whose containers may change it meanwhile. Paths are relative to its top.
struct Tree {
    top: File,
}

impl Tree {
    fn mark_all(&self) -> io::Result<()> {
        let mut queue = VecDeque::from([PathBuf::from(".")]);
        let mut budget = MAX_TABLE_ENTRIES;
        for _ in 0..MAX_SEARCHED_FOLDERS {
            let Some(folder) = queue.pop_front() else { break };
            if self.open(&folder.join(MARKER), OFlags::PATH)?.is_some() {
                for database in self.mark_tables(&folder, &mut budget)? {
                    self.mark_tables(&database, &mut budget)?;
                }
            } else if queue.len() < MAX_SEARCHED_FOLDERS {
                for entry in self.entries(&folder)?.take(MAX_SEARCHED_ENTRIES) {
                    let entry = entry?;
                    if entry.file_type() == FileType::Directory {
                        queue.push_back(folder.join(name_of(&entry)));
                    }
                }
            }
        }
        Ok(())
    }

    /// Marks the table files in `folder`, and returns its subfolders.
    fn mark_tables(&self, folder: &Path, budget: &mut usize) -> io::Result<Vec<PathBuf>> {
        let mut subfolders = Vec::new();
        for entry in self.entries(folder)?.take(*budget) {
            *budget -= 1;
            let entry = entry?;
            let name = name_of(&entry);
            match entry.file_type() {
                FileType::Directory => subfolders.push(folder.join(name)),
                FileType::RegularFile if is_tablespace(name) => self.mark(&folder.join(name))?,
                _ => {}
            }
        }
        Ok(subfolders)
    }

    fn mark(&self, path: &Path) -> io::Result<()> {
        // A container may have put a FIFO there since the folder was read.
        let Some(file) = self.open(path, OFlags::NONBLOCK | OFlags::NOCTTY)? else { return Ok(()) };
        if !file.metadata()?.is_file() {
            return Ok(());
        }
        let flags = ioctl_getflags(&file)?;
        if flags.contains(IFlags::SYNC) {
            return Ok(());
        }
        ioctl_setflags(&file, flags | IFlags::SYNC)?;
        // The server may already have forgotten a page.
        file.sync_all()
    }

    fn entries(
        &self,
        folder: &Path,
    ) -> io::Result<impl Iterator<Item = rustix::io::Result<DirEntry>>> {
        // A new access time would count as a change of the volume.
        let dir = self.open(folder, OFlags::DIRECTORY | OFlags::NOATIME)?;
        let entries = dir.map(Dir::new).transpose()?.into_iter().flatten();
        Ok(entries.filter(|entry| !entry.as_ref().is_ok_and(is_dot)))
    }

    /// `None` if the path is gone, or leads through a link or a mount.
    fn open(&self, path: &Path, flags: OFlags) -> io::Result<Option<File>> {
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        match openat2(&self.top, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::XDEV | Errno::NAMETOOLONG) => {
                Ok(None)
            }
            opened => Ok(Some(opened?.into())),
        }
    }
}

fn name_of(entry: &DirEntry) -> &OsStr {
    OsStr::from_bytes(entry.file_name().to_bytes())
}

fn is_dot(entry: &DirEntry) -> bool {
    matches!(entry.file_name().to_bytes(), b"." | b"..")
}

/// The redo log is not one: MariaDB syncs it correctly, and a second sync would slow each commit.
fn is_tablespace(name: &OsStr) -> bool {
    let name = name.as_bytes();
    name.ends_with(b".ibd") || name.starts_with(b"ibdata") || name.starts_with(b"undo")
}
