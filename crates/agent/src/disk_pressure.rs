//! How urgently the disk for images needs room.

use swarm_disk::{RESERVE, Space};

/// Percentage of the disk that images may fill.
pub(crate) const MAX_PERCENT: u64 = 80;
/// With this many free bytes, old revisions keep their images on any disk.
const AMPLE_BYTES: u64 = 10 << 30;
/// With fewer free bytes, any disk is short of room. A small disk reaches its reserve before [`MAX_PERCENT`].
const SCARCE_BYTES: u64 = 2 * RESERVE;

/// How urgently a disk needs room.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Pressure {
    None,
    /// Images that no spec names must go.
    Low,
    /// Spare copies and the images of old revisions must go too.
    High,
}

impl Pressure {
    pub(crate) const fn of(disk: Space) -> Self {
        let is_filled = disk.percent_used() > MAX_PERCENT;
        if disk.free < SCARCE_BYTES || is_filled && disk.free < AMPLE_BYTES {
            Self::High
        } else if is_filled {
            Self::Low
        } else {
            Self::None
        }
    }

    /// The number of free bytes below which the pressure on this disk is high.
    pub(crate) fn high_below(disk: Space) -> u64 {
        let total = disk.used.saturating_add(disk.free);
        (total / 100 * (100 - MAX_PERCENT)).clamp(SCARCE_BYTES, AMPLE_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pressure_depends_on_share_and_free_bytes() {
        for (used_mib, free_mib, expected) in [
            (8_000, 2_100, Pressure::None),
            (8_100, 1_900, Pressure::High),
            (900_000, 100_000, Pressure::Low),
            (1_000, 1_000, Pressure::High),
        ] {
            let disk = Space { used: used_mib << 20, free: free_mib << 20, inodes: None };

            assert_eq!(Pressure::of(disk), expected, "{used_mib} MiB used, {free_mib} MiB free");
        }
    }
}
