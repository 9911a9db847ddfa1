//! G5: a restored volume has the rows that it had at the time which the restore has reported.
//!
//! At any time, a store has what its newest witness found, and what that witness has added. Between two
//! witnesses, the judge does not see when a command takes effect, so it accepts the state of either side.

use std::ops::RangeBounds;
use std::time::Instant;

use guarantees::{Found, Rows};

use super::missing;
use crate::stack::Event;
use crate::undo::Source;
use crate::violation::{Verdict, Violation};
use crate::witnesses::Witness;

/// All that has happened to one store.
pub(super) struct Past<'a> {
    store: &'a str,
    /// The witnesses that have opened it, oldest first.
    writers: Vec<&'a Witness>,
    events: &'a [Event],
    /// The commands that have planned to restore it, oldest first.
    restores: Vec<(&'a Event, &'a Source)>,
}

fn found(writer: &Witness) -> &Found {
    writer.found.as_ref().unwrap()
}

fn has_run_after(writer: &Witness, time: Instant) -> bool {
    writer.last_served.unwrap_or(writer.started) > time
}

/// The most rows that a witness can have begun by then. It begins a row only after it has reported the last.
fn begun(writer: &Witness, time: Instant) -> usize {
    if writer.started > time {
        return 0;
    }
    writer.samples.iter().find(|it| it.0 > time).map_or(usize::MAX, |it| it.1)
}

impl<'a> Past<'a> {
    pub(super) fn of(store: &'a str, witnesses: &'a [Witness], events: &'a [Event]) -> Self {
        let writers = witnesses.iter().filter(|it| it.release.store == store && it.found.is_some());
        let restores = events.iter().filter_map(|event| {
            Some((event, event.restore.as_ref()?.volumes.iter().find(|it| it.is_of(store))?))
        });
        Self { store, writers: writers.collect(), events, restores: restores.collect() }
    }

    /// Whether a witness has deleted all rows in that time.
    pub(super) fn has_drop(&self, during: impl RangeBounds<Instant>) -> bool {
        self.writers.iter().filter_map(|it| it.dropped).any(|it| during.contains(&it))
    }

    /// Whether a witness has found the state of a restore. A restore that has reported its switch must show,
    /// and any other one may.
    pub(super) fn is_restored(&self, witness: &Witness) -> Result<bool, Violation> {
        let earlier = || self.writers.iter().filter(|it| it.id < witness.id);
        for (event, source) in self.restores.iter().rev().filter(|it| it.0.start < witness.started)
        {
            let mut since = earlier().filter(|it| it.started > event.start);
            if event.has_restored() && since.clone().any(|it| has_run_after(it, event.end)) {
                break;
            }
            let Err(violation) = self.check(&found(witness).rows, event, source) else {
                return Ok(true);
            };
            // A witness that ended during the command may have run before the switch.
            if event.has_restored()
                && has_run_after(witness, event.end)
                && !since.any(|it| self.check(&found(it).rows, event, source).is_ok())
                && !self.discards().any(|it| (event.start..witness.started).contains(&it.start))
            {
                let evidence =
                    format!("witness {}: {}:\n{}", witness.id, violation.evidence, event.output);
                return Err(Violation { evidence, ..violation });
            }
        }
        Ok(false)
    }

    fn discards(&self) -> impl Iterator<Item = &Event> {
        self.events.iter().filter(|it| it.may_discard(self.store))
    }

    /// Compares rows with the source of a restore.
    fn check(&self, rows: &Rows, restore: &Event, source: &Source) -> Verdict {
        let is_late = |it: &&&Witness| rows.get(&it.id) > Some(&begun(it, source.until));
        if let Some(writer) = self.writers.iter().find(is_late) {
            let evidence = format!("{} has later rows of witness {}", self.store, writer.id);
            return Err(Violation::new("G5/restored-later-rows", evidence));
        }
        let Some(last) = self.writers.iter().rfind(|it| it.started < source.from) else {
            return Ok(());
        };
        let is_undone = |it: &Event| {
            it.restore.iter().flat_map(|it| &it.undo).any(|id| source.snapshot.starts_with(id))
        };
        let undone = self.events.iter().find(|it| is_undone(it) && !it.command.has("--force"));
        // Whatever time an undo reports, it returns all that the replaced copy has acknowledged.
        let from = if undone.is_some() { restore.start } else { source.from };
        let mut verdict = self.check_writer(rows, last, from, source.until);
        let has_ended = !has_run_after(last, source.until);
        let may_follow = |it: &Event| {
            let is_over = (it.is_final() || it.has_restored())
                && last.started > it.start
                && has_run_after(last, it.end);
            it.start < source.until.min(restore.start) && !is_over
        };
        for (event, older) in self.restores.iter().filter(|it| may_follow(it.0) && !is_undone(it.0))
        {
            if event.has_restored() && last.started < event.start && event.end < source.from {
                verdict = self.check(rows, event, older);
            } else if has_ended {
                verdict = self.check(rows, event, older).or(verdict);
            }
        }
        // The first snapshot after a failover or a reset may precede the first witness.
        let next = self.writers.iter().find(|it| it.id > last.id && it.started < restore.start);
        let is_replaced = |next: &&&Witness| {
            let is_switched = next.host != last.host || self.discards().any(&may_follow);
            undone.is_none() && (next.started < source.until || has_ended && is_switched)
        };
        match next.filter(is_replaced) {
            Some(next) => self.check_writer(rows, next, source.from, source.until).or(verdict),
            None => verdict,
        }
    }

    /// Compares rows with the store between two times, if `writer` was its newest witness.
    fn check_writer(
        &self,
        rows: &Rows,
        writer: &Witness,
        from: Instant,
        until: Instant,
    ) -> Verdict {
        let store = self.store;
        let Found { rows: inherited, writers: beside, .. } = found(writer);
        let mut older = rows.clone();
        older.retain(|id, _| *id < writer.id && !beside.contains(id));
        if missing(inherited, &older) > 0 {
            let evidence =
                format!("{store} has {rows:?}, but witness {} found {inherited:?}", writer.id);
            return Err(Violation::new("G5/restored-other-copy", evidence));
        }
        let mut required = inherited.clone();
        required.extend(writer.samples.iter().rfind(|it| it.0 < from).map(|it| (writer.id, it.1)));
        if missing(rows, &required) > 0 && !self.has_drop(writer.started..until) {
            let evidence = format!("{store} has {rows:?} instead of {required:?}");
            return Err(Violation::new("G5/restore-incomplete", evidence));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
