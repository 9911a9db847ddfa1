//! The handle of a snapshot that openraft passes around.

use std::fs::File;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use swarm_state::State;

use crate::log::Seal;

/// An open snapshot file. It can still be read after it was replaced.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotFile {
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<File>,
    /// Decrypts the file.
    pub(crate) seal: Seal,
    /// The state in the file, if it was read before. Can be taken once.
    pub(crate) state: Restored,
}

/// The state that was read from a file.
#[derive(Clone, Default)]
pub(crate) struct Restored(Arc<Mutex<Option<State>>>);

impl Restored {
    pub(super) fn put(&self, state: State) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(state);
    }

    pub(super) fn take(&self) -> Option<State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl std::fmt::Debug for Restored {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Restored")
    }
}
