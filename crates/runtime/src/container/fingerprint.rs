//! A digest of the files in a folder, with bounded work.
//!
//! It covers names, contents and link targets. Times, owners and modes differ between two builds of the same
//! files, and runc creates empty folders as mount points, so these don't count. No link is followed.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, readlinkat, statat};
use sha2::{Digest, Sha256};

/// Bytes of content that count. Later files count with their names and sizes.
const MAX_BYTES: u64 = 256 << 20;
/// A folder with more entries has no fingerprint.
const MAX_ENTRIES: usize = 200_000;
/// Deeper files don't count.
const MAX_DEPTH: usize = 64;
const FLAGS: OFlags = OFlags::NOFOLLOW.union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);

/// The digest in hex; empty for a folder without files.
pub(crate) fn of(folder: impl AsFd) -> io::Result<String> {
    let mut walk =
        Walk { hash: Sha256::new(), has_files: false, entries: 0, bytes_left: MAX_BYTES };
    walk.folder(folder.as_fd(), &[], 0)?;
    Ok(if walk.has_files { hex(&walk.hash.finalize()) } else { String::new() })
}

pub(crate) fn hex(digest: &[u8]) -> String {
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}

struct Walk {
    hash: Sha256,
    has_files: bool,
    entries: usize,
    bytes_left: u64,
}

impl Walk {
    fn folder(&mut self, folder: BorrowedFd<'_>, path: &[u8], depth: usize) -> io::Result<()> {
        for name in self.names(folder)? {
            let path = [path, b"/", name.to_bytes()].concat();
            let stat = statat(folder, &*name, AtFlags::SYMLINK_NOFOLLOW)?;
            match FileType::from_raw_mode(stat.st_mode) {
                FileType::Directory if depth < MAX_DEPTH => {
                    let below = openat(folder, &*name, FLAGS | OFlags::DIRECTORY, Mode::empty())?;
                    self.folder(below.as_fd(), &path, depth + 1)?;
                }
                FileType::RegularFile => {
                    self.add(&path, &stat.st_size.to_be_bytes());
                    self.content(folder, &name)?;
                }
                FileType::Symlink => {
                    self.add(&path, readlinkat(folder, &*name, Vec::new())?.to_bytes_with_nul());
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn names(&mut self, folder: BorrowedFd<'_>) -> io::Result<Vec<CString>> {
        let mut names = Vec::new();
        for entry in Dir::read_from(folder)? {
            names.push(entry?.file_name().to_owned());
            self.entries += 1;
            if self.entries > MAX_ENTRIES {
                return Err(io::Error::other(format!("more than {MAX_ENTRIES} files")));
            }
        }
        names.retain(|name| !matches!(name.to_bytes(), b"." | b".."));
        names.sort();
        Ok(names)
    }

    fn add(&mut self, path: &[u8], detail: &[u8]) {
        self.has_files = true;
        self.hash.update([path, b"\0", detail].concat());
    }

    fn content(&mut self, folder: BorrowedFd<'_>, name: &CStr) -> io::Result<()> {
        let file = File::from(openat(folder, name, FLAGS, Mode::empty())?);
        // A container may have replaced the file with a device since its check.
        if !file.metadata()?.is_file() {
            return Ok(());
        }
        let mut file = file.take(self.bytes_left);
        let mut buffer = [0; 8 << 10];
        loop {
            match file.read(&mut buffer)? {
                0 => break,
                length => self.hash.update(&buffer[..length]),
            }
        }
        self.bytes_left = file.limit();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn after(script: &str) -> String {
        let dir = tempfile::tempdir().unwrap();
        let status = Command::new("sh").args(["-ec", script]).current_dir(&dir).status();
        assert!(status.unwrap().success());
        of(File::open(dir.path()).unwrap()).unwrap()
    }

    #[test]
    fn only_names_contents_and_links_count() {
        let files = "mkdir d; echo 1 >d/f; ln -s /etc l";
        for (edit, is_same) in [
            ("touch -t 200101010000 d/f; chmod 600 d/f; mkdir e; mkfifo p", true),
            ("echo 2 >d/f", false),
            ("mv d/f d/g", false),
            ("touch g", false),
            ("ln -sfn /usr l", false),
        ] {
            assert_eq!(after(&format!("{files}; {edit}")) == after(files), is_same, "{edit}");
        }
        assert_eq!(after("mkdir -p a/b"), "");
    }
}
