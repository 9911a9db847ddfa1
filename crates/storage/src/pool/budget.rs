//! How a pool shares its disk. Pure; all numbers are bytes.
//!
//! | priority | who needs space | rule |
//! |---|---|---|
//! | 1 | live data | may use the disk down to the reserve |
//! | 2 | images, builds and logs | nothing else takes the disk's free space below [`host_share`] |
//! | 3 | free space that programs in the pool see | [`Budget::spare`] |
//! | 4 | history | gets the rest, and gives way under [`Pressure`] |
//!
//! [`Budget::file_size`] is the only place that decides a pool file's size.

use swarm_disk::Space;

pub(crate) const MIB: u64 = 1 << 20;
pub(crate) const GIB: u64 = 1 << 30;
/// The smallest pool file. btrfs refuses a resize to less, even upwards.
pub(crate) const MIN_SIZE: u64 = 256 * MIB;
/// btrfs cannot make a useful chunk of less.
pub(crate) const STEP: u64 = 16 * MIB;

/// The space of a pool.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Usage {
    /// Bytes of the file system.
    pub size: u64,
    /// Bytes that new data cannot use, including metadata and writes that are still in memory.
    pub used: u64,
    /// Bytes by which the pool can still grow.
    pub room: u64,
    /// Bytes that copies and snapshots leave free for live data.
    pub margin: u64,
    /// The disk below the pool.
    pub disk: Space,
    /// The pool is a file, so the host cannot use its free space.
    pub is_file: bool,
    /// Little is free, and growth cannot change that.
    pub is_full: bool,
    /// There is pressure, or nearly so. Unlike the pressure, this lasts while history stays at its limit.
    pub is_tight: bool,
    /// How urgently history must give way.
    pub pressure: Pressure,
}

/// Who lacks the space that history holds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Pressure {
    /// Nobody does.
    None,
    /// Programs in the pool see too little free space, or the gaps in its chunks hold the host's share.
    Spare,
    /// The pool's content no longer fits beside the host's share of the disk, or beside a waiting copy.
    Host,
    /// The pool is full or nearly so, and cannot grow.
    LiveData,
}

/// The free bytes that a copy needed when it was refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Want {
    /// In the pool, as [`crate::pool::Error::Full`] counts them.
    InPool(u64),
    /// On the pool's disk, for a plain directory.
    OnDisk(u64),
}

/// How the pool makes way for a [`Want`]. A fixed amount of free space would not do: the copy's own writes
/// would then displace as much again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Limit {
    /// Only live data makes the pool file larger than this.
    Size(u64),
    /// History gives way until the pool's use has once fallen to this.
    Used(u64),
}

/// The free bytes that history and spare space leave to images, builds and logs.
#[must_use]
pub fn host_share(disk: Space, reserve: u64) -> u64 {
    (disk.size() / 10).max(reserve.saturating_mul(2))
}

/// A pool and its disk at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    /// Of the pool's file system.
    pub(crate) size: u64,
    /// As [`Usage::used`].
    pub(crate) used: u64,
    /// What btrfs has assigned to chunks of the pool file; `None` if the pool is not a file.
    pub(crate) allocated: Option<u64>,
    /// The chunks for metadata are nearly full.
    pub(crate) is_metadata_tight: bool,
    /// The file has just failed to grow, although the disk seems to have room.
    pub(crate) has_growth_failed: bool,
    /// With about this much in use, moving chunks did not let the file shrink.
    pub(crate) have_moves_failed: bool,
    pub(crate) disk: Space,
    /// What the pool never takes of the disk.
    pub(crate) reserve: u64,
    /// The node's setting for [`Self::spare`].
    pub(crate) free_space: Option<u64>,
    /// An admin has just deleted data in order to get its space back.
    pub(crate) is_shrink_requested: bool,
    /// A refused copy waits for space.
    pub(crate) limit: Option<Limit>,
}

impl Budget {
    /// The size that a pool file should have.
    ///
    /// Unallocated space counts as well as free space. btrfs allocates a data chunk as soon as it accepts a
    /// write, long before `statfs` shows that write, and metadata cannot use the free space of data chunks.
    pub(crate) fn file_size(&self) -> u64 {
        let Some(allocated) = self.allocated else { return self.size };
        let leaving = |free: u64, unallocated: u64| {
            (self.used + free).max(allocated + unallocated).next_multiple_of(STEP)
        };
        let margin = self.margin();
        let generous = leaving(self.spare() / 8 * 9, self.headroom() / 4 * 5);
        let affordable = generous.min(self.fair_size());

        // Live data is about to run out of space, so it may take the host's share.
        if self.is_growth_urgent() {
            let for_metadata = if self.is_metadata_tight { margin / 2 } else { 0 };
            let needed = leaving(margin / 2 * 3, for_metadata);
            return needed.max(affordable).min(self.size + self.room());
        }
        // The spare space is used up. It grows only as far as the host can afford.
        if self.size < leaving(self.spare(), self.headroom()) && self.size < affordable {
            return affordable;
        }
        // On a full disk, the pool cannot take back what it gives, so its writers keep some space.
        let kept = (2 * margin).max(MIN_SIZE);
        // The gaps keep the file from shrinking and growing in turns.
        let smaller = affordable.max((self.used + kept).next_multiple_of(STEP));
        let gap = if self.is_space_wanted() { margin / 2 } else { generous / 2 };
        if self.size >= smaller + gap { smaller } else { self.size }
    }

    /// The size that the file should have if its chunks had no free space. A request doesn't narrow the gap
    /// here, so that it moves chunks only in a file that is much too large.
    pub(crate) fn packed_size(&self) -> u64 {
        let allocated = self.allocated.map(|it| it.min(self.used));
        Self { allocated, is_shrink_requested: false, ..*self }.file_size()
    }

    /// True if the file's space is worth the cost of moving chunks.
    pub(crate) fn is_space_wanted(&self) -> bool {
        self.is_shrink_requested || self.is_host_short()
    }

    /// `None` if the copy fits now, or if it would not even fit without the spare space and `history` bytes.
    pub(crate) fn limit_for(&self, want: Want, history: u64) -> Option<Limit> {
        let lack = match want {
            Want::InPool(needed) => needed.saturating_sub(self.free() + self.room()),
            Want::OnDisk(needed) => needed.saturating_sub(self.disk.free),
        };
        if lack == 0 {
            return None;
        }
        let staying = self.used.saturating_sub(history);
        let margin = self.margin();
        if matches!(want, Want::OnDisk(_)) && self.allocated.is_some() {
            // The file stops shrinking up to a margin above its limit.
            let size = self.size.checked_sub(lack.saturating_add(margin))?;
            return (staying + margin / 2 * 3 <= size).then_some(Limit::Size(size));
        }
        // Volumes keep growing until the next attempt.
        let used = self.used.checked_sub(lack.saturating_add(margin / 2))?;
        (staying <= used).then_some(Limit::Used(used))
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage {
            size: self.size,
            used: self.used,
            room: self.room(),
            margin: self.margin(),
            disk: self.disk,
            is_file: self.allocated.is_some(),
            is_full: self.free() + self.room() < self.margin(),
            is_tight: self.is_host_short()
                || self.exceeds_fair_size(self.wanted_free() + self.margin().max(self.used / 8)),
            pressure: self.pressure(),
        }
    }

    fn pressure(&self) -> Pressure {
        let least = self.margin() / 2 * 3;
        if self.free() + self.room() < least {
            return Pressure::LiveData;
        }
        if matches!(self.limit, Some(Limit::Used(most)) if self.used > most) {
            return Pressure::Host;
        }
        // A pool that is not a file has the host's free space, and needs none of its own.
        if self.exceeds_fair_size(if self.allocated.is_some() { least } else { 0 }) {
            return Pressure::Host;
        }
        if self.exceeds_fair_size(self.wanted_free()) {
            return Pressure::Spare;
        }
        // The content would fit, but btrfs moves only whole extents, and the gaps are too small for them.
        // Deleting snapshots may not help either, so this is not worth the last way back.
        if self.have_moves_failed && self.is_host_short() {
            return Pressure::Spare;
        }
        Pressure::None
    }

    /// What new data can use without growth.
    pub(crate) fn free(&self) -> u64 {
        let reserve = if self.allocated.is_some() { 0 } else { self.reserve };
        self.size.saturating_sub(self.used).saturating_sub(reserve)
    }

    /// What the disk can give to the pool file.
    pub(crate) fn room(&self) -> u64 {
        if self.allocated.is_none() || self.has_growth_failed {
            return 0;
        }
        self.disk.free.saturating_sub(self.reserve) / STEP * STEP
    }

    /// As [`Usage::margin`].
    pub(crate) fn margin(&self) -> u64 {
        (self.capacity() / 10).clamp(STEP, GIB)
    }

    /// A lack of unallocated space is not enough: btrfs takes any new space for data chunks while the
    /// existing ones are merely fragmented.
    pub(crate) fn is_growth_urgent(&self) -> bool {
        let lacks_chunks = self.allocated.is_some_and(|it| it + self.margin() / 4 > self.size);
        self.free() < self.margin() || lacks_chunks && self.is_metadata_tight
    }

    /// The largest size that leaves the reserve. A resize doesn't change it.
    fn capacity(&self) -> u64 {
        if self.allocated.is_none() {
            return self.size;
        }
        (self.size + self.disk.free).saturating_sub(self.reserve)
    }

    fn is_host_short(&self) -> bool {
        self.disk.free < host_share(self.disk, self.reserve) || self.size > self.max_size()
    }

    fn max_size(&self) -> u64 {
        match self.limit {
            Some(Limit::Size(size)) => size,
            Some(Limit::Used(_)) | None => u64::MAX,
        }
    }

    /// By how much a pool file should grow to gain `lacking` free bytes and their metadata.
    pub(crate) fn growth_for(&self, lacking: u64) -> u64 {
        (lacking + lacking / 32 + STEP).next_multiple_of(STEP).min(self.room())
    }

    /// The free space that programs should see, so that their own disk checks pass.
    fn spare(&self) -> u64 {
        match self.free_space {
            Some(bytes) => bytes.min(self.disk.size()),
            None => (self.used / 4).max((self.disk.size() / 10).min(6 * GIB)),
        }
    }

    /// What a writer can use before the pool has reacted. The page cache accepts some 2 GiB in a second.
    fn headroom(&self) -> u64 {
        (self.capacity() / 4).clamp(128 * MIB, 2 * GIB)
    }

    /// The free space that the pool should have in addition to the host's share.
    fn wanted_free(&self) -> u64 {
        if self.allocated.is_some() {
            return self.spare().max(self.headroom());
        }
        self.free_space.map_or(0, |_| self.spare().saturating_sub(self.left_to_host()))
    }

    /// A little more than the host's share, so that the next image doesn't make the pool shrink.
    fn left_to_host(&self) -> u64 {
        host_share(self.disk, self.reserve) / 8 * 9
    }

    /// The largest size that leaves the host its share, and a waiting copy its space.
    fn fair_size(&self) -> u64 {
        let outside = if self.allocated.is_some() { self.disk.free } else { 0 };
        (self.size + outside).saturating_sub(self.left_to_host()).min(self.max_size()) / STEP * STEP
    }

    fn exceeds_fair_size(&self, free: u64) -> bool {
        self.used + free > self.fair_size()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A pool file with tightly filled chunks, on a disk whose other files take `outside`. In MiB.
    fn pool(disk: u64, outside: u64, size: u64, used: u64) -> Budget {
        let taken = (outside + size) * MIB;
        Budget {
            size: size * MIB,
            used: used * MIB,
            allocated: Some(used * MIB),
            disk: Space { free: disk * MIB - taken, used: taken, inodes: None },
            reserve: swarm_disk::RESERVE,
            free_space: None,
            is_shrink_requested: false,
            limit: None,
            is_metadata_tight: false,
            has_growth_failed: false,
            have_moves_failed: false,
        }
    }

    fn resized(budget: Budget) -> Budget {
        let size = budget.file_size();
        let free = budget.disk.free + budget.size - size;
        let disk = Space { free, used: budget.disk.size() - free, inodes: None };
        Budget { size, disk, ..budget }
    }

    #[test]
    fn file_size_follows_the_priorities() {
        for (case, budget, expected) in [
            ("a new pool shows 6 GiB", pool(150_000, 0, 0, 0), 6912),
            ("or a tenth of the disk", pool(40_000, 0, 0, 0), 4512),
            ("a large one shows a fifth", pool(500_000, 0, 110_000, 100_000), 128_128),
            ("spare space stops at the host's share", pool(3072, 0, 1600, 1300), 1920),
            ("live data doesn't", pool(3072, 0, 1920, 1800), 2192),
            ("but leaves the reserve", pool(3072, 0, 2400, 2390), 2560),
            ("a little too much space stays", pool(150_000, 0, 10_000, 1000), 10_000),
            ("a mostly empty file shrinks", pool(150_000, 0, 60_000, 1000), 7920),
            ("a short host takes the spare space", pool(40_000, 30_000, 8000, 2000), 5488),
            ("but not what live data needs", pool(40_000, 31_900, 8000, 4000), 5520),
            ("even on a tiny, full disk", pool(3072, 2048, 1024, 128), 384),
        ] {
            assert_eq!(budget.file_size() / MIB, expected, "{case}");
        }
    }

    #[test]
    fn fragmented_chunks_take_the_host_share_only_for_metadata() {
        let fragmented = Budget { allocated: Some(1920 * MIB), ..pool(3072, 0, 1920, 1000) };

        assert_eq!(fragmented.file_size() / MIB, 1920);
        assert_eq!(Budget { is_metadata_tight: true, ..fragmented }.file_size() / MIB, 2048);
    }

    #[test]
    fn setting_replaces_the_spare_space_but_not_the_headroom() {
        let size =
            |mib| Budget { free_space: Some(mib * MIB), ..pool(150_000, 0, 0, 0) }.file_size();

        assert_eq!([0, 16_000].map(|it| size(it) / MIB), [2560, 18_000]);
    }

    #[test]
    fn pressure_rises_with_the_use_on_a_file_and_on_btrfs() {
        use Pressure::{Host, LiveData, None, Spare};
        let file = |used| pool(3072, 0, 2400, used).pressure();
        let btrfs = |used| {
            let shared = pool(20_000, 0, used, used);
            let free_space = Some(4000 * MIB);
            Budget { size: 20_000 * MIB, allocated: Option::None, free_space, ..shared }.pressure()
        };

        assert_eq!([1200, 1400, 1600, 2300].map(file), [None, Spare, Host, LiveData]);
        assert_eq!([15_000, 17_000, 17_800, 18_500].map(btrfs), [None, Spare, Host, LiveData]);
    }

    #[test]
    fn history_gives_way_to_a_short_host_once_moves_have_failed() {
        for (case, outside, have_moves_failed, expected) in [
            ("moves may still free the space", 596, false, Pressure::None),
            ("they did not", 596, true, Pressure::Spare),
            ("the host has its share", 200, true, Pressure::None),
        ] {
            let packed = pool(3072, outside, 1776, 750);

            let fragmented = Budget { allocated: Some(1360 * MIB), have_moves_failed, ..packed };

            assert_eq!(fragmented.pressure(), expected, "{case}");
        }
    }

    #[test]
    fn history_makes_way_for_a_plain_copy_once_and_only_if_that_helps() {
        let settled = pool(40_000, 12_000, 23_488, 18_000);
        let want = Want::OnDisk(10_000 * MIB);
        assert_eq!(settled.pressure(), Pressure::None);
        assert_eq!(settled.limit_for(want, 1000 * MIB), None);
        assert_eq!(settled.limit_for(Want::OnDisk(4000 * MIB), 15_000 * MIB), None);

        let limit = settled.limit_for(want, 15_000 * MIB);

        let waiting = Budget { limit, ..settled };
        assert!(waiting.pressure() == Pressure::Host && waiting.is_space_wanted());
        let thinned = resized(Budget { limit, ..pool(40_000, 12_000, 23_488, 12_000) });
        assert!(thinned.disk.free >= 10_000 * MIB, "{thinned:?}");
        let copying = Budget { limit, ..pool(40_000, 18_000, thinned.size / MIB, 12_000) };
        assert_eq!(copying.pressure(), Pressure::None);
    }

    #[test]
    fn history_makes_way_for_a_copy_into_the_pool_without_a_shrink() {
        let settled = pool(40_000, 12_000, 23_488, 18_000);
        let want = Want::InPool(12_000 * MIB);
        assert_eq!(settled.limit_for(want, 1000 * MIB), None);

        let limit = settled.limit_for(want, 15_000 * MIB);

        let waiting = Budget { limit, ..settled };
        assert!(waiting.pressure() == Pressure::Host && !waiting.is_space_wanted());
        let thinned = Budget { limit, ..pool(40_000, 12_000, 23_488, 14_900) };
        assert_eq!(thinned.pressure(), Pressure::None);
        assert!(thinned.free() + thinned.room() >= 12_000 * MIB);
    }

    #[test]
    fn size_never_alternates_and_only_live_data_takes_the_host_share() {
        for disk in [2000, 3072, 10_000, 80_000, 2_000_000] {
            let twentieths = |of: u64| (0..=20).map(move |it| of * it / 20);
            for outside in twentieths(disk - 256) {
                for size in twentieths(disk - outside).map(|it| (it / 16 * 16).max(256)) {
                    for used in twentieths(size) {
                        let before = pool(disk, outside, size, used);

                        let after = resized(before);
                        let later = resized(after);

                        assert_eq!(later.size, after.size, "{before:?}");
                        assert!(after.size <= before.size + before.room(), "{before:?}");
                        let took_share = after.size > before.size && after.is_host_short();
                        assert!(!took_share || before.is_growth_urgent(), "{before:?}");
                    }
                }
            }
        }
    }
}
