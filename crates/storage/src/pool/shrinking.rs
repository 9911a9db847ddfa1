//! The next step of a shrink. Pure; all numbers are bytes.
//!
//! A resize into allocated space makes btrfs move chunks while it already lacks that space. It can then
//! run out of space for metadata, and become read-only. So the file loses only its unallocated tail, and
//! a chunk in the way is first moved down by a balance of its own, while the file still has ample room.
//! A file without that room borrows it from the disk, or else first merges its sparse chunks.

use crate::pool::btrfs::Chunk;
use crate::pool::budget::{Budget, GIB, MIB, STEP};

/// The chunks of a pool file.
pub(crate) struct Layout {
    budget: Budget,
    allocated: u64,
    last: Chunk,
}

/// A chunk that is in the way.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Move {
    pub(crate) chunk: Chunk,
    pub(crate) room: Room,
}

/// How a move gets ample room.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Room {
    /// The file first grows by this much, which may be 0.
    Loan(u64),
    /// The chunk stays for now. A sparse one is emptied into the gaps of the others, which allocates nothing.
    Compaction,
}

/// Whether a cut must leave the room for later moves.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Moves {
    Possible,
    GivenUp,
}

impl Layout {
    /// `None` unless `chunks` are all that btrfs has allocated. A new chunk is
    /// counted a moment before it is listed.
    pub(crate) fn of(budget: Budget, chunks: &[Chunk]) -> Option<Self> {
        let allocated = chunks.iter().map(|it| it.length).sum();
        if budget.allocated != Some(allocated) {
            return None;
        }
        Some(Self { budget, allocated, last: *chunks.iter().max_by_key(|it| it.end())? })
    }

    /// The size to which the file can be cut now.
    pub(crate) fn cut(&self, moves: Moves) -> Option<u64> {
        let size = self.budget.file_size().max(self.smallest(moves)).next_multiple_of(STEP);
        self.is_worthwhile(size, self.budget.size).then_some(size)
    }

    fn smallest(&self, moves: Moves) -> u64 {
        // btrfs may allocate another chunk during the cut, and that one must fit too.
        let beyond_chunks = self.last.end() + new_chunk(self.budget.size);
        match moves {
            Moves::Possible => beyond_chunks.max(self.size_for_move(self.budget.size)),
            Moves::GivenUp => beyond_chunks,
        }
    }

    /// The size with which a file of about `size` has room to move its last chunk. That chunk is larger
    /// than a new one if the file has shrunk since.
    fn size_for_move(&self, size: u64) -> u64 {
        self.allocated + working_room(size) + self.last.length.saturating_sub(new_chunk(size))
    }

    /// Each step is a commit at least, so it must gain something.
    fn is_worthwhile(&self, smaller: u64, larger: u64) -> bool {
        smaller + new_chunk(self.budget.size) / 2 <= larger
    }

    /// The next move, if one is needed and safe.
    pub(crate) fn next_move(&self) -> Option<Move> {
        let at_best = self.budget.used + working_room(self.budget.size);
        let goal = self.budget.packed_size().max(at_best);
        let by_cut_alone = self.smallest(Moves::Possible);
        if !self.is_worthwhile(goal, self.budget.size) || by_cut_alone <= goal {
            return None;
        }
        // During its move, the whole chunk is useless to writers.
        if self.budget.free() < self.last.length + self.budget.margin() {
            return None;
        }
        let mut size = self.budget.size;
        while size < self.size_for_move(size) {
            size += STEP;
        }
        // A fragmented pool has allocated all its space, however much is free.
        let loan = size - self.budget.size;
        if loan <= self.budget.room() {
            return Some(Move { chunk: self.last, room: Room::Loan(loan) });
        }
        // No new chunk could be made, so the existing ones must have room for both data and metadata.
        let gaps = self.allocated.saturating_sub(self.budget.used);
        let has_room = gaps >= 2 * working_room(self.budget.size) && !self.budget.is_metadata_tight;
        has_room.then_some(Move { chunk: self.last, room: Room::Compaction })
    }
}

/// The most that btrfs allocates at once in a file system of that size.
fn new_chunk(size: u64) -> u64 {
    (size / 10).next_multiple_of(STEP).min(GIB)
}

/// The unallocated space that a move needs: a chunk for the data, and one for metadata.
fn working_room(size: u64) -> u64 {
    let metadata = if size > 50 * GIB { GIB } else { 256 * MIB };
    new_chunk(size) + new_chunk(size).min(metadata)
}

#[cfg(test)]
mod tests {
    use swarm_disk::Space;

    use super::*;

    /// A file of 20 GiB on a full disk, with chunks of 1 GiB at these offsets.
    fn layout(offsets: impl IntoIterator<Item = u64>, used: u64) -> Option<Layout> {
        let chunk = |at| Chunk { offset: at * GIB, length: GIB, address: at };
        let chunks = Vec::from_iter(offsets.into_iter().map(chunk));
        let budget = Budget {
            size: 20 * GIB,
            used: used * GIB,
            allocated: Some(chunks.len() as u64 * GIB),
            disk: Space { free: 0, used: 40 * GIB, inodes: None },
            reserve: 0,
            free_space: None,
            is_shrink_requested: false,
            limit: None,
            is_metadata_tight: false,
            has_growth_failed: false,
            have_moves_failed: false,
        };
        Layout::of(budget, &chunks)
    }

    #[test]
    fn cut_stays_behind_the_last_chunk_and_moves_need_room() {
        for (case, found, cut, moved) in [
            ("all is at the start", layout(0..3, 3), Some(8), None),
            ("a chunk is in the way", layout([0, 1, 17], 3), Some(19), Some(17)),
            ("it is at the very end", layout([0, 1, 19], 3), None, Some(19)),
            ("the data needs the space", layout(1..19, 18), None, None),
            ("nearly all is allocated", layout(0..19, 17), None, None),
        ] {
            let found = found.unwrap();

            assert_eq!(found.cut(Moves::Possible).map(|it| it.div_ceil(GIB)), cut, "{case}");
            assert_eq!(found.next_move().map(|it| it.chunk.address), moved, "{case}");
        }
    }

    #[test]
    fn fully_allocated_file_borrows_the_room_for_a_move_or_else_compacts() {
        for (free, is_metadata_tight, room) in [
            (2048, true, Some(Room::Loan(1280 * MIB))),
            (1024, false, Some(Room::Compaction)),
            (1024, true, None),
        ] {
            let mut found = layout(0..20, 3).unwrap();
            found.budget.disk.free = free * MIB;
            found.budget.is_metadata_tight = is_metadata_tight;

            assert_eq!(found.next_move().map(|it| it.room), room);
        }
    }

    #[test]
    fn room_for_moves_returns_to_the_disk_once_they_are_given_up() {
        let found = layout(0..18, 3).unwrap();

        let cuts = [Moves::Possible, Moves::GivenUp].map(|it| found.cut(it).map(|it| it / MIB));

        assert_eq!(cuts, [Some(19_712), Some(19_456)]);
    }

    #[test]
    fn incomplete_list_of_chunks_decides_nothing() {
        let whole = layout([0, 19], 1).unwrap();
        let first = Chunk { offset: 0, ..whole.last };

        assert!(Layout::of(whole.budget, &[first]).is_none());
    }
}
