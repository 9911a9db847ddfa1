//! Allows one command at a time. The lock is on a directory, and the kernel releases it when its
//! owner ends.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use rustix::fs::OFlags;

use crate::DevError;
use crate::wait::until;

/// How long to wait for another command. The slowest command may take this long.
const LOCK_TIMEOUT: Duration = Duration::from_secs(120);

/// A held lock.
#[derive(Debug)]
pub(crate) struct Lock {
    _dir: Flock<File>,
}

impl Lock {
    /// Waits for the lock of a directory; `None` if the directory does not exist.
    pub(crate) fn of(dir: &Path) -> Result<Option<Self>, DevError> {
        let taken = until("", LOCK_TIMEOUT, || match attempt(dir) {
            Ok(Attempt::Held(lock)) => Ok(Ok(Some(lock))),
            Ok(Attempt::Taken) => Ok(Err(String::new())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Ok(None)),
            Err(error) => Err(DevError::io("lock", dir)(error)),
        });
        taken.map_err(|error| match error {
            DevError::TooLate { seconds, .. } => DevError::Busy { path: dir.to_owned(), seconds },
            other => other,
        })
    }

    /// As [`Lock::of`], but creates a missing directory.
    pub(crate) fn of_new(dir: &Path) -> Result<Self, DevError> {
        // Another command may remove the new directory or its parent at any time.
        until(&format!("a directory {}", dir.display()), LOCK_TIMEOUT, || match fs::create_dir_all(
            dir,
        ) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(DevError::io("make", dir)(error))
            }
            _ => Ok(Self::of(dir)?.ok_or_else(|| "none".to_owned())),
        })
    }
}

enum Attempt {
    Held(Lock),
    Taken,
}

fn attempt(path: &Path) -> io::Result<Attempt> {
    // Do not follow a link: its target may not belong to Swarm.
    let follow = OFlags::DIRECTORY | OFlags::NOFOLLOW;
    let dir = File::options().read(true).custom_flags(follow.bits().cast_signed()).open(path)?;
    let dir = match Flock::lock(dir, FlockArg::LockExclusiveNonblock) {
        Ok(dir) => dir,
        Err((_, Errno::EWOULDBLOCK)) => return Ok(Attempt::Taken),
        Err((_, error)) => return Err(error.into()),
    };
    // The last holder may have removed the directory, and another process may have created it
    // again.
    if dir.metadata()?.ino() == fs::metadata(path)?.ino() {
        Ok(Attempt::Held(Lock { _dir: dir }))
    } else {
        Ok(Attempt::Taken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_held_once_and_free_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("c");
        assert!(Lock::of(&path).unwrap().is_none());

        let held = Lock::of_new(&path).unwrap();

        assert!(matches!(attempt(&path), Ok(Attempt::Taken)));
        drop(held);
        // A child process that another test starts at the same time can hold the lock for a moment.
        assert!(Lock::of(&path).unwrap().is_some());
    }

    #[test]
    fn a_link_is_never_taken_for_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        for (name, target) in [("foreign", dir.path()), ("nowhere", Path::new("/absent"))] {
            let link = dir.path().join(name);
            std::os::unix::fs::symlink(target, &link).unwrap();

            assert!(matches!(Lock::of(&link), Err(DevError::Io { .. })), "{name}");
            assert!(matches!(Lock::of_new(&link), Err(DevError::Io { .. })), "{name}");
        }
    }
}
