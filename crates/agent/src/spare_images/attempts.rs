//! Decides when a node tries to get a spare copy. Pure.
//!
//! An image that was evicted, or didn't fit, is downloaded again only after the disk has gained room. So a
//! disk that stays full causes no traffic.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_disk::Space;
use swarm_proto::v1;
use tokio::time::Instant;

use crate::disk_pressure::Pressure;

/// A new copy leaves this many bytes before the disk comes under pressure.
const MARGIN: u64 = 256 << 20;
/// Pause after the first failure. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
/// Longest pause. Registries count each attempt against their rate limit.
const MAX_PAUSE: Duration = Duration::from_secs(600);
/// Maximum number of remembered sizes.
const MAX_SIZES: usize = 256;

/// The disk space for spare copies.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    /// Bytes that they leave free.
    pub(super) reserve: u64,
    /// Bytes that they may still take.
    pub(super) available: u64,
}

impl Room {
    /// Without a `disk`, the snapshotter reports no space, and no cleanup runs.
    pub(super) fn of(disk: Option<Space>) -> Self {
        let Some(disk) = disk else { return Self { reserve: 0, available: u64::MAX } };
        let reserve = Pressure::high_below(disk) + MARGIN;
        Self { reserve, available: disk.free.saturating_sub(reserve) }
    }
}

/// Why the node has no copy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Failure {
    NoRoom,
    Other(String),
}

#[derive(Debug)]
struct Failed {
    wanted: v1::KeptImage,
    failure: Failure,
    at: Instant,
    pause: Duration,
}

/// What earlier attempts have shown.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    failed: Vec<Failed>,
    /// For each image, the bytes that it needs at least.
    sizes: BTreeMap<String, u64>,
}

impl Attempts {
    /// Forgets the failures of other copies. A new login makes a copy another one, so it is tried at once.
    pub(super) fn retain(&mut self, wanted: &[v1::KeptImage]) {
        self.failed.retain(|it| wanted.contains(&it.wanted));
    }

    pub(super) fn is_due(&self, wanted: &v1::KeptImage, now: Instant) -> bool {
        self.failed.iter().all(|it| it.wanted != *wanted || now >= it.at + it.pause)
    }

    pub(super) fn may_fit(&self, image: &str, room: Room) -> bool {
        room.available > self.sizes.get(image).map_or(0, |size| size.saturating_add(MARGIN))
    }

    pub(super) fn note_size(&mut self, image: &str, bytes: u64) {
        if self.sizes.len() >= MAX_SIZES {
            self.sizes.pop_first();
        }
        self.sizes.insert(image.to_owned(), bytes);
    }

    pub(super) fn record(
        &mut self,
        wanted: &v1::KeptImage,
        result: Result<(), Failure>,
        now: Instant,
    ) {
        let earlier = self.failed.iter().position(|it| it.wanted == *wanted);
        let earlier = earlier.map_or(Duration::ZERO, |index| self.failed.remove(index).pause);
        let Err(failure) = result else { return };
        let pause = match failure {
            // `may_fit` prevents the download.
            Failure::NoRoom => Duration::ZERO,
            Failure::Other(_) => (earlier * 2).clamp(FIRST_PAUSE, MAX_PAUSE),
        };
        self.failed.push(Failed { wanted: wanted.clone(), failure, at: now, pause });
    }

    pub(super) fn failures(&self) -> Vec<v1::SpareFailure> {
        let report = |it: &Failed| v1::SpareFailure {
            image: it.wanted.image.clone(),
            owner: it.wanted.owner.clone(),
            lacks_room: it.failure == Failure::NoRoom,
            needs_registry: it.wanted.registry_auth.is_some(),
            error: match &it.failure {
                Failure::NoRoom => String::new(),
                Failure::Other(error) => error.clone(),
            },
        };
        self.failed.iter().map(report).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn disk(total_mib: u64, free_mib: u64) -> Space {
        Space { used: (total_mib - free_mib) * MIB, free: free_mib * MIB, inodes: None }
    }

    #[test]
    fn copy_that_takes_all_its_room_causes_no_eviction() {
        for total in [2_000, 5_000, 40_000, 1_000_000] {
            let empty = disk(total, total);
            let room = Room::of(Some(empty));

            let full = Space { used: room.available, free: empty.free - room.available, ..empty };

            assert!(Pressure::of(full) < Pressure::High, "{total} MiB");
            assert!(full.free > swarm_disk::RESERVE);
            assert!(!Attempts::default().may_fit("web", Room::of(Some(full))));
        }
    }

    #[test]
    fn evicted_copy_returns_only_after_the_disk_has_gained_room() {
        let mut attempts = Attempts::default();
        let room = |free| Room::of(Some(disk(40_000, free)));
        assert_eq!(Pressure::of(disk(40_000, 7_999)), Pressure::High);

        attempts.note_size("web", 3_000 * MIB);

        assert!(!attempts.may_fit("web", room(7_999 + 3_000)));
        assert!(attempts.may_fit("small", room(7_999 + 3_000)));
        assert!(attempts.may_fit("web", room(12_000)));
    }

    #[test]
    fn refused_pull_backs_off_until_the_login_changes() {
        let with_login = |login: &str| v1::KeptImage {
            registry_auth: Some(v1::Sensitive { value: login.into() }),
            ..v1::KeptImage::default()
        };
        let expired = with_login("old");
        let mut attempts = Attempts::default();
        let began = Instant::now();
        let mut count = 0;

        for now in (0..3600).map(|second| began + Duration::from_secs(second)) {
            if attempts.is_due(&expired, now) {
                attempts.record(&expired, Err(Failure::Other("denied".to_owned())), now);
                count += 1;
            }
        }

        assert_eq!(count, 11);
        assert_eq!(attempts.failures().len(), 1);
        attempts.retain(&[with_login("new")]);
        assert!(attempts.failures().is_empty() && attempts.is_due(&with_login("new"), began));
    }
}
