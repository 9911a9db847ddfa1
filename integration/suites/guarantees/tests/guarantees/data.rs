//! G1 to G3: compares what each witness found in its store with what earlier ones acknowledged.
//!
//! The checks are pure. A command can excuse a loss or an older image, but only by asking for it or by
//! a warning in its output.

mod failover;
mod past;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use guarantees::{Found, Rows};

use crate::project::{image_number, is_folder};
use crate::stack::Event;
use crate::violation::{Verdict, Violation};
use crate::witnesses::Witness;
use past::Past;

/// Judges the whole history of one stack. Both lists are in the order of their starts.
/// `of_drills` has the ids of the stack's witnesses on spare hosts.
pub(crate) fn check(witnesses: &[Witness], events: &[Event], of_drills: &[usize]) -> Verdict {
    let stores: BTreeSet<_> = witnesses.iter().map(|it| it.release.store.as_str()).collect();
    for store in stores {
        let past = Past::of(store, witnesses, events);
        let mut ledger = Ledger {
            past: &past,
            witnesses,
            of_drills,
            limits: Rows::new(),
            used: BTreeSet::new(),
            previous: None,
        };
        for witness in witnesses.iter().filter(|it| it.release.store == store) {
            let Some(found) = &witness.found else { continue };
            if witness.has_lost_rows && !past.has_drop(witness.started..) {
                return Err(Violation::new(
                    "G1/rows-lost",
                    format!("{store} shrank under witness {}", witness.id),
                ));
            }
            let events = &events[..events.partition_point(|it| it.start < witness.started)];
            ledger.check_rows(witness, found, events)?;
            if !is_folder(store) {
                check_image(witness, found, events)?;
            }
            ledger.previous = Some(witness);
        }
    }
    Ok(())
}

/// `swarm up` must not start a task on an external volume that nobody has created: its name is mistyped,
/// and the data is elsewhere. `events` are those of both projects on the files.
pub(crate) fn check_external(witness: &Witness, events: &[&Event]) -> Verdict {
    let store = &witness.release.store;
    let mut earlier = events.iter().filter(|it| it.start < witness.started && !it.is_refused);
    let expects = |it: &Event| it.name == "up" && it.project.is_external(store);
    // As in Docker, `stack deploy` creates a missing external volume.
    let may_create = |it: &Event| {
        let mounts = it.is_deploy() && it.project.writers(store).next().is_some();
        (mounts && !expects(it)) || (it.name == "volume create" && it.command.has(store))
    };
    if earlier.clone().any(|it| expects(it)) && !earlier.any(|it| may_create(it)) {
        let evidence = format!("witness {} runs on {store}, which nobody created", witness.id);
        return Err(Violation::new("G1/external-volume-created", evidence));
    }
    Ok(())
}

/// The rows that one store must have.
struct Ledger<'a> {
    past: &'a Past<'a>,
    witnesses: &'a [Witness],
    of_drills: &'a [usize],
    /// The rows that remain of each writer after an excused loss.
    limits: Rows,
    /// The starts of the commands that have excused a loss. Each excuses only one.
    used: BTreeSet<Instant>,
    previous: Option<&'a Witness>,
}

impl Ledger<'_> {
    fn check_rows(&mut self, witness: &Witness, found: &Found, events: &[Event]) -> Verdict {
        let store = &witness.release.store;
        let is_own =
            |id: &usize| self.witnesses.iter().any(|it| it.id == *id && it.release.store == *store);
        if let Some(id) = found.rows.keys().find(|id| !is_own(id)) {
            let evidence = format!("{store} has rows of witness {id}, which never mounted it");
            return Err(Violation::new("G3/foreign-rows", evidence)
                .tag_if(self.of_drills.contains(id), "drill"));
        }
        let was_dropped =
            self.previous.is_some_and(|it| self.past.has_drop(it.started..witness.started));
        if self.past.is_restored(witness)? || was_dropped {
            let remaining = |id: &usize| (*id, found.rows.get(id).copied().unwrap_or(0));
            self.limits = witness.earlier_rows.keys().map(remaining).collect();
            return Ok(());
        }
        let limited =
            |(id, rows): (&usize, &usize)| (*id, *rows.min(self.limits.get(id).unwrap_or(rows)));
        let required: Rows =
            witness.earlier_rows.iter().filter(|it| is_own(it.0)).map(limited).collect();
        let lost = missing(&found.rows, &required);
        let has_moved =
            self.witnesses.iter().any(|it| it.release.store == *store && it.host != witness.host);
        // Docker's rules let a task leave its folder, because the folder may be shared storage.
        let may_move =
            is_folder(store) && events.iter().any(|it| it.name == "stack deploy" && !it.is_refused);
        if lost == 0 || (has_moved && may_move) {
            return Ok(());
        }
        let evidence = |lost| {
            format!(
                "{store} on {} lacks {lost} rows at the start of witness {}",
                witness.host, witness.id
            )
        };
        let is_pending = |it: &&Event| {
            let is_over = it.code.is_some()
                && !it.command.has("--detach")
                && self.previous.is_some_and(|last| last.started > it.end);
            it.may_discard(store) && !is_over && !self.used.contains(&it.start)
        };
        let excuses: Vec<_> = events.iter().filter(is_pending).collect();
        let remaining: Rows =
            required.keys().map(|id| (*id, found.rows.get(id).copied().unwrap_or(0))).collect();
        let is_unasked =
            excuses.is_empty() && self.previous.is_some_and(|it| it.host != witness.host);
        if let Some(max_loss) = failover::accepted_loss(store, events).filter(|_| is_unasked) {
            self.limits = remaining;
            return failover::check(witness, found, self.witnesses, &required, max_loss);
        }
        let Some(excuse) = excuses.first() else {
            let violation = Violation::new("G1/rows-lost", evidence(lost));
            return Err(violation.tag_if(is_folder(store), "folder").tag_if(has_moved, "moved"));
        };
        if found.rows.is_empty()
            && self.limits.is_empty()
            && excuses.iter().all(|it| it.name == "volume failover")
        {
            return Err(Violation::new("G3/standby-empty", evidence(lost)));
        }
        if excuses.iter().all(|it| it.name == "volume restore") {
            let mut saved = saved_rows(store, excuse.start, events);
            // `found` lacks the rows of the other project on the same files.
            saved.retain(|id, _| is_own(id));
            let lost = missing(&found.rows, &saved);
            if lost > 0 {
                return Err(Violation::new("G3/backup-incomplete", evidence(lost)));
            }
        }
        self.used.insert(excuse.start);
        self.limits = remaining;
        Ok(())
    }
}

fn missing(found: &Rows, required: &Rows) -> usize {
    required.iter().map(|(id, rows)| rows.saturating_sub(found.get(id).copied().unwrap_or(0))).sum()
}

/// The rows that the newest backup before a restore must have.
fn saved_rows(store: &str, restore: Instant, events: &[Event]) -> Rows {
    let is_backup =
        |it: &&Event| it.name == "volume backup" && it.command.has(store) && it.start < restore;
    let mut common: Option<Rows> = None;
    // A backup that has not reported success may or may not be the newest one.
    for backup in events.iter().rev().filter(is_backup) {
        let mut rows = BTreeMap::new();
        if let Some(writer) = backup.before.iter().rfind(|it| it.release.store == store) {
            rows.extend(writer.found.iter().flat_map(|it| it.rows.clone()));
            rows.insert(writer.id, writer.acknowledged);
        }
        for (id, count) in common.get_or_insert_with(|| rows.clone()) {
            *count = rows.get(id).map_or(0, |it| *it.min(count));
        }
        if backup.has_succeeded() {
            break;
        }
    }
    common.unwrap_or_default()
}

fn check_image(witness: &Witness, found: &Found, events: &[Event]) -> Verdict {
    let store = &witness.release.store;
    let image = witness.release.image;
    if found.image <= image || events.iter().any(|it| it.shares(store)) {
        return Ok(());
    }
    let service = format!("{}_{}", witness.release.stack, witness.release.service);
    let orders = |event: &Event, image: u32| {
        let mut releases = event.project.services.keys().map(|it| event.project.release(it));
        let mut options = event.command.values("--image").map(image_number);
        (event.is_deploy() && releases.any(|it| it.store == *store && it.image == image))
            || (event.command.has(&service) && options.any(|it| it == image))
    };
    let evidence =
        format!("image {image} started on {store} after image {} had written it", found.image);
    let violation = Violation::new("G2/older-image", evidence);
    for event in events.iter().rev().filter(|it| !it.is_refused) {
        if orders(event, image) || event.name.ends_with("rollback") || event.may_discard(store) {
            return Ok(());
        }
        if orders(event, found.image) {
            return Err(violation.tag(&event.tag()));
        }
    }
    Err(violation)
}

#[cfg(test)]
mod tests;
