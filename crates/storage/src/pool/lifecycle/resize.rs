//! Carries out what [`crate::pool::budget`] and [`crate::pool::shrinking`] decide.
//!
//! Growth and cuts are quick, and happen under the pool's lock. Moving a chunk stalls commits for seconds
//! and enlarges the next incremental transfer, so it needs a reason, and gives way to writers.

use std::fs::File;
use std::io;
use std::io::ErrorKind::{ResourceBusy, WouldBlock};
use std::time::{Duration, Instant};

use rustix::io::Errno;

use super::{Pool, Reading};
use crate::pool::Error;
use crate::pool::btrfs::{self, Chunk};
use crate::pool::budget::Budget;
use crate::pool::image::Image;
use crate::pool::shrinking::{Layout, Move, Moves, Room};

/// How long the space for a copy is safe from a cut. The copy then either uses it, or makes the pool grow again.
const PROMISE_PERIOD: Duration = Duration::from_secs(60);
/// How long an admin's request lasts after its last gain. btrfs needs some of that time to free the deleted data.
const REQUEST_PERIOD: Duration = Duration::from_secs(600);
/// A move that takes longer is cancelled.
const MOVE_TIMEOUT: Duration = Duration::from_secs(240);
/// How many moves in a row may gain nothing. The first of them can make room for the next.
const MAX_VAIN_MOVES: u32 = 3;
/// How long moves pause after that, unless the pool's use changes or an admin asks.
const VAIN_PAUSE: Duration = Duration::from_secs(6 * 3600);
/// How long moves pause after one has given way to writers.
const YIELD_PAUSE: Duration = Duration::from_secs(30);
/// How long cuts pause after a failure.
const FAILURE_PAUSE: Duration = Duration::from_secs(60);
/// A data chunk that is less full than this, in percent, is emptied to make a gap for the last chunk.
const SPARSE: u64 = 60;

/// What the pool remembers between resizes. A restart loses nothing that the data depends on.
#[derive(Debug, Default)]
pub(super) struct Resizes {
    growth_fails: bool,
    cut_failed_at: Option<Instant>,
    /// The size that the latest large copy needs.
    promised: Option<(u64, Instant)>,
    requested_at: Option<Instant>,
    moving_since: Option<Instant>,
    yielded_at: Option<Instant>,
    vain: Option<VainMoves>,
}

/// The moves since the last one that let the file shrink.
#[derive(Clone, Copy, Debug)]
struct VainMoves {
    count: u32,
    last_at: Instant,
    /// The end of the last chunk before them, which a move must beat.
    end: u64,
    /// The pool's use before them.
    used: u64,
}

impl VainMoves {
    /// Earlier moves say nothing about a pool that has since gained or lost much data.
    fn is_outdated(&self, used: u64, margin: u64) -> bool {
        self.last_at.elapsed() > VAIN_PAUSE || used.abs_diff(self.used) > margin
    }
}

/// The outcome of [`Resizes::follow_budget`].
pub(super) enum Resized {
    No,
    Yes,
    CannotGrow,
}

impl Resizes {
    pub(super) const fn is_moving(&self) -> bool {
        self.moving_since.is_some()
    }

    /// Keeps the file from shrinking below `size` for a while.
    pub(super) fn promise(&mut self, size: u64) {
        if size > self.promised_size() {
            self.promised = Some((size, Instant::now()));
        }
    }

    fn promised_size(&self) -> u64 {
        match self.promised {
            Some((size, at)) if at.elapsed() < PROMISE_PERIOD => size,
            _ => 0,
        }
    }

    pub(super) fn follow_budget(&mut self, now: &Reading) -> Resized {
        let Some(image) = &now.image else { return Resized::No };
        if let Some(since) = self.moving_since {
            let is_urgent = now.budget.is_growth_urgent();
            if (is_urgent || since.elapsed() > MOVE_TIMEOUT)
                && let Err(error) = btrfs::cancel_balance(&now.root)
            {
                tracing::warn!(%error, "cannot cancel the move of a chunk");
            }
            // btrfs cannot resize during a move, and `now` counts the chunk as used.
            return if is_urgent { Resized::Yes } else { Resized::No };
        }
        let growth = now.budget.file_size().saturating_sub(now.budget.size);
        if growth > 0 || image.unused_tail() > 0 {
            return self.grow(image, &now.root, growth);
        }
        if self.cut_failed_at.is_some_and(|at| at.elapsed() < FAILURE_PAUSE) {
            return Resized::No;
        }
        self.cut(image, now).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot shrink the pool file; retrying");
            self.cut_failed_at = Some(Instant::now());
            Resized::Yes
        })
    }

    fn grow(&mut self, image: &Image, root: &File, bytes: u64) -> Resized {
        let failure = image.grow(root, bytes).err();
        if let Some(error) = &failure
            && !self.growth_fails
        {
            tracing::warn!(%error, "cannot grow the pool file");
        }
        self.growth_fails = failure.is_some();
        if self.growth_fails { Resized::CannotGrow } else { Resized::Yes }
    }

    fn cut(&self, image: &Image, now: &Reading) -> io::Result<Resized> {
        match self.layout(now)?.and_then(|it| it.cut(self.moves())) {
            Some(size) => image.cut(&now.root, size).map(|()| Resized::Yes),
            None => Ok(Resized::No),
        }
    }

    /// `None` unless the file should shrink now.
    fn layout(&self, now: &Reading) -> io::Result<Option<Layout>> {
        let budget = self.budget(now);
        let wanted = budget.packed_size();
        if wanted >= budget.size || wanted < self.promised_size() {
            return Ok(None);
        }
        Ok(Layout::of(budget, &btrfs::chunks(&now.root)?))
    }

    fn budget(&self, now: &Reading) -> Budget {
        Budget { is_shrink_requested: self.is_requested(), ..now.budget }
    }

    fn moves(&self) -> Moves {
        match self.vain {
            Some(vain) if vain.count >= MAX_VAIN_MOVES => Moves::GivenUp,
            _ => Moves::Possible,
        }
    }

    fn is_requested(&self) -> bool {
        self.requested_at.is_some_and(|at| at.elapsed() < REQUEST_PERIOD)
    }

    /// Turns false as soon as moves are worth another try, so that history loses no more than that takes.
    pub(super) fn have_moves_failed(&self, used: u64, margin: u64) -> bool {
        self.vain.is_some_and(|it| it.count >= MAX_VAIN_MOVES && !it.is_outdated(used, margin))
    }

    fn forget_vain_moves(&mut self, used: u64, margin: u64) {
        self.vain.take_if(|it| it.is_outdated(used, margin));
    }

    /// The move to make now, which the caller then makes.
    fn begin_move(&mut self, now: &Reading) -> io::Result<Option<Move>> {
        self.forget_vain_moves(now.budget.used, now.budget.margin());
        if self.yielded_at.is_some_and(|at| at.elapsed() < YIELD_PAUSE) {
            return Ok(None);
        }
        let has_given_up = matches!(self.moves(), Moves::GivenUp);
        if !self.budget(now).is_space_wanted() || has_given_up || self.is_moving() {
            return Ok(None);
        }
        let next = self.layout(now)?.and_then(|it| it.next_move());
        let (Some(next), Some(image)) = (next, &now.image) else { return Ok(None) };
        // One that a crash has left paused would refuse this one.
        btrfs::cancel_balance(&now.root)?;
        if let Room::Loan(loan @ 1..) = next.room {
            image.grow(&now.root, loan)?;
        }
        self.moving_since = Some(Instant::now());
        Ok(Some(next))
    }

    /// `result` has the end of the last chunk after the move.
    fn end_move(&mut self, moved: Chunk, used: u64, result: &io::Result<u64>) {
        let is_late = self.moving_since.take().is_some_and(|at| at.elapsed() > MOVE_TIMEOUT);
        let cancelled = Some(Errno::CANCELED.raw_os_error());
        // The pool had to grow, so it is unknown what the move would have gained.
        if !is_late && result.as_ref().is_err_and(|it| it.raw_os_error() == cancelled) {
            self.yielded_at = Some(Instant::now());
            return;
        }
        // btrfs has refused to begin, because of another operation.
        if result.as_ref().is_err_and(|it| matches!(it.kind(), WouldBlock | ResourceBusy)) {
            return;
        }
        let last_at = Instant::now();
        let before = self.vain.unwrap_or(VainMoves { count: 0, last_at, end: moved.end(), used });
        let has_gained = result.as_ref().is_ok_and(|end| *end < before.end);
        if has_gained && self.is_requested() {
            self.requested_at = Some(last_at);
        }
        self.vain =
            (!has_gained).then_some(VainMoves { count: before.count + 1, last_at, ..before });
        if matches!(self.moves(), Moves::GivenUp) {
            tracing::warn!(
                used,
                "moving chunks gains nothing; waiting until the pool's use changes"
            );
        }
    }
}

impl Pool {
    /// Allows [`Self::move_chunk`] for some minutes, although the host is not short of space.
    pub fn request_shrink(&self) {
        let resizes = &mut self.lock().resizes;
        resizes.requested_at = Some(Instant::now());
        resizes.vain = None;
    }

    /// Moves the last chunk of a pool file down, so that [`Self::maintain`] can cut off more. Returns `false`
    /// if that is not needed, not safe or of no use. The move takes up to 4 minutes, and meanwhile the
    /// pool's use appears higher than it is.
    ///
    /// # Errors
    ///
    /// Those of [`Self::maintain`], and the move fails or has to give way to writers.
    pub fn move_chunk(&self) -> Result<bool, Error> {
        const ACTION: &str = "move a chunk of the pool";
        let mut upkeep = self.lock();
        let now = self.read_limited(&mut upkeep)?;
        let Some(Move { chunk, room }) =
            upkeep.resizes.begin_move(&now).map_err(Error::io(ACTION))?
        else {
            return Ok(false);
        };
        let lacked_gap = upkeep.resizes.vain.is_some();
        drop(upkeep);

        tracing::info!(
            offset = chunk.offset,
            bytes = chunk.length,
            ?room,
            "moving a chunk of the pool"
        );
        let moved = match room {
            Room::Compaction => match compact(&now.root) {
                Ok(true) => {
                    self.lock().resizes.moving_since = None;
                    return Ok(true);
                }
                vain => vain.map(|_| chunk.end()),
            },
            Room::Loan(_) if lacked_gap => {
                compact(&now.root).and_then(|_| relocate(&now.root, chunk))
            }
            Room::Loan(_) => relocate(&now.root, chunk),
        };
        self.lock().resizes.end_move(chunk, now.budget.used, &moved);
        moved.map(|_| true).map_err(Error::io(ACTION))
    }
}

/// Empties one sparse chunk. Returns whether less is allocated afterwards.
fn compact(root: &File) -> io::Result<bool> {
    let allocated = || btrfs::chunks(root).map(|all| all.iter().map(|it| it.length).sum::<u64>());
    let before = allocated()?;
    btrfs::relocate_sparse(root, SPARSE)?;
    btrfs::sync(root)?;
    Ok(allocated()? < before)
}

/// Returns the end of the last chunk afterwards.
fn relocate(root: &File, chunk: Chunk) -> io::Result<u64> {
    btrfs::relocate(root, chunk)?;
    // The chunk's space is free only after a commit.
    btrfs::sync(root)?;
    Ok(btrfs::chunks(root)?.iter().map(Chunk::end).max().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::budget::GIB;

    const CHUNK: Chunk = Chunk { offset: 9 * GIB, length: GIB, address: 0 };

    /// After as many moves with this result as may be in vain, in a pool that uses 5 GiB.
    fn after_moves(result: &io::Result<u64>) -> Resizes {
        let mut resizes = Resizes::default();
        for _ in 0..MAX_VAIN_MOVES {
            resizes.moving_since = Some(Instant::now());
            resizes.end_move(CHUNK, 5 * GIB, result);
        }
        resizes
    }

    #[test]
    fn moves_that_give_way_to_writers_are_not_in_vain() {
        for (result, gives_up) in [
            (Err(io::Error::from(Errno::CANCELED)), false),
            (Err(io::Error::from(Errno::NOSPC)), true),
            (Ok(CHUNK.end()), true),
        ] {
            let moves = after_moves(&result).moves();

            assert_eq!(matches!(moves, Moves::GivenUp), gives_up, "{result:?}");
        }
    }

    #[test]
    fn vain_moves_are_forgotten_when_the_use_rises_or_falls() {
        for (used, is_forgotten) in [(3, true), (5, false), (7, true)] {
            let mut resizes = after_moves(&Ok(CHUNK.end()));
            assert_eq!(resizes.have_moves_failed(used * GIB, GIB), !is_forgotten, "{used} GiB");

            resizes.forget_vain_moves(used * GIB, GIB);

            assert_eq!(resizes.vain.is_none(), is_forgotten, "{used} GiB");
        }
    }
}
