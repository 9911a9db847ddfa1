//! How large a pool file should be, and when a pool is full. Pure; all numbers are bytes.

pub(crate) const MIB: u64 = 1 << 20;
/// The smallest pool file. btrfs refuses a resize to less, even upwards.
pub(crate) const MIN_SIZE: u64 = 256 * MIB;
/// btrfs cannot make a useful chunk of less.
const STEP: u64 = 16 * MIB;

/// The space of a pool.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Usage {
    /// Bytes of the file system.
    pub size: u64,
    /// Bytes that new data cannot use, including metadata and writes that are still in memory.
    pub used: u64,
    /// Bytes by which the pool can still grow.
    pub room: u64,
    /// Little is free, and growth cannot change that.
    pub is_full: bool,
    /// It is full, or nearly so. Snapshots should give way now, before copies are refused.
    pub is_short: bool,
}

/// What the disk below can give to the pool file.
pub(crate) fn room(disk_free: u64, reserve: u64) -> u64 {
    disk_free.saturating_sub(reserve) / STEP * STEP
}

/// What copies leave free for live data, in a pool that can reach `max_size`.
pub(crate) fn margin(max_size: u64) -> u64 {
    (max_size / 10).clamp(STEP, 1024 * MIB)
}

/// What a writer can use before the pool has reacted. The page cache accepts some 2 GiB in a second.
/// A pool file never shrinks, so on a small disk it takes less.
fn headroom(max_size: u64) -> u64 {
    (max_size / 4).clamp(128 * MIB, 2048 * MIB)
}

pub(crate) fn first_size(room: u64) -> u64 {
    growth(0, 0, room).max(MIN_SIZE)
}

/// By how much a pool file should grow now.
///
/// Unallocated space decides, not free space. btrfs allocates a data chunk as soon as it accepts a
/// write, long before `statfs` shows that write, and metadata cannot use the free space of data chunks.
pub(crate) fn growth(size: u64, unallocated: u64, room: u64) -> u64 {
    let headroom = headroom(size + room);
    if unallocated >= headroom {
        return 0;
    }
    (headroom + headroom / 4 - unallocated).next_multiple_of(STEP).min(room)
}

/// By how much a pool file should grow to gain `lacking` free bytes and their metadata.
pub(crate) fn growth_for(lacking: u64, room: u64) -> u64 {
    (lacking + lacking / 32 + STEP).next_multiple_of(STEP).min(room)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_size_follows_the_disk() {
        let sizes = [256, 1024, 4096, 1 << 20].map(|room| first_size(room * MIB) / MIB);

        assert_eq!(sizes, [256, 320, 1280, 2560]);
    }

    #[test]
    fn one_growth_is_enough_and_stays_within_the_room() {
        for room in (0..2000).map(|steps| steps * STEP) {
            let step = growth(MIN_SIZE, MIB, room);

            assert!(step <= room);
            assert_eq!(growth(MIN_SIZE + step, MIB + step, room - step), 0);
        }
    }
}
