//! Decides whether an image sets the owner and mode of an empty volume.
//!
//! Docker does that whenever it creates a container. Compose creates all containers once, before any of them
//! runs, so an init service's `chown` lasts. Here each start creates a container. So a volume records the owner
//! that an image gave it, and any other owner counts as a program's choice.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{Gid, Uid, fstat};
use serde::{Deserialize, Serialize};
use swarm_disk::{AtomicWrite, Durability};

use crate::container::fill::tree::Top;

const FILE: &str = "owner.json";
const MAX_FILLERS: usize = 32;

/// The owner and mode that a volume has from its creation, or from the last image.
#[derive(Serialize, Deserialize)]
pub(super) struct GivenOwner {
    user: u32,
    group: u32,
    mode: u32,
    /// Each [filler](super::Filling::filler) that has set them, oldest first.
    fillers: Vec<String>,
}

impl Default for GivenOwner {
    fn default() -> Self {
        Self { user: 0, group: 0, mode: 0o755, fillers: Vec::new() }
    }
}

impl GivenOwner {
    /// A copy that was moved or restored has no record, so it keeps any owner other than the default.
    pub(super) fn read(volume: &Path) -> io::Result<Self> {
        match fs::read(volume.join(FILE)) {
            Err(absent) if absent.kind() == ErrorKind::NotFound => Ok(Self::default()),
            bytes => Ok(serde_json::from_slice(&bytes?).unwrap_or_default()),
        }
    }

    /// What filling does to the folder `data`.
    pub(super) fn treatment(&self, data: &OwnedFd, filler: Option<&str>) -> io::Result<Top> {
        // A plain container is created once, as in Docker.
        let Some(filler) = filler else { return Ok(Top::Copied) };
        let found = fstat(data)?;
        // Under Compose, the image's files would have been there for a `chown -R`.
        if found.st_uid != self.user || found.st_gid != self.group {
            return Ok(Top::Owning(Uid::from_raw(found.st_uid), Gid::from_raw(found.st_gid)));
        }
        if found.st_mode & 0o7777 != self.mode {
            return Ok(Top::Preserved);
        }
        // Two services with different images would otherwise take the volume from each other at each start.
        if self.fillers.iter().any(|it| it == filler) {
            return Ok(Top::Preserved);
        }
        Ok(Top::Copied)
    }

    /// Records the owner and mode that an image has just given to `data`.
    pub(super) fn record(
        self,
        volume: &Path,
        data: &OwnedFd,
        filler: Option<&str>,
    ) -> io::Result<()> {
        let found = fstat(data)?;
        let mut fillers = self.fillers;
        fillers.extend(filler.map(str::to_owned));
        fillers.drain(..fillers.len().saturating_sub(MAX_FILLERS));
        let given =
            Self { user: found.st_uid, group: found.st_gid, mode: found.st_mode & 0o7777, fillers };
        let path = volume.join(FILE);
        let draft = path.with_extension("new");
        let write = AtomicWrite { draft: &draft, mode: 0o600, durability: Durability::Full };
        write.replace(&path, &serde_json::to_vec(&given)?)
    }
}
