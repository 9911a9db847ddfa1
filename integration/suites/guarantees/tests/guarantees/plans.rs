//! G1 and G4: compares the plan of a deploy with what the witnesses then did.
//!
//! Each line is checked in both directions: what it claims must happen, and what happens must be claimed.

use std::collections::BTreeSet;

use guarantees::{Declared, ImageVolume};

use crate::project::{MIGRATION, is_folder};
use crate::scene::Scene;
use crate::stack::Event;
use crate::violation::{Verdict, Violation};
use crate::witnesses::Witness;
use crate::{images, names};

/// Begins the plan of a deploy.
pub(crate) const HEADING: &str = "Plan for stack ";
const RESTARTS: &str = "restarts";
const INTERRUPTS: &str = "interrupts";
const STARTS_EMPTY: &str = "starts empty";
const LEAVES_BEHIND: &str = "leaves behind";

/// The lines below [`HEADING`]. Empty if the deploy printed no plan.
#[derive(Default)]
pub(crate) struct Plan(String);

impl Plan {
    /// Returns the plan in a command's output, and the rest of that output.
    pub(crate) fn split_off(output: &str) -> (Self, String) {
        let mut plan = String::new();
        let mut rest = String::new();
        let mut is_in_plan = false;
        for line in output.split_inclusive('\n') {
            is_in_plan = line.starts_with(HEADING) || (is_in_plan && line.starts_with("  "));
            if is_in_plan { &mut plan } else { &mut rest }.push_str(line);
        }
        (Self(plan), rest)
    }

    /// What the lines with this verb list.
    fn items(&self, verb: &str) -> impl Iterator<Item = &str> {
        let lists = self.0.lines().filter_map(move |it| it.trim_start().strip_prefix(verb));
        lists.flat_map(|it| it.trim().split(", "))
    }

    fn has_store(&self, verb: &str, store: &str) -> bool {
        self.items(verb).any(|it| is_store(it, store))
    }

    /// The number in an item such as `shop_web (2 tasks)`.
    fn restarted_tasks(&self, service: &str) -> usize {
        let prefix = format!("{service} (");
        let rest = self.items(RESTARTS).find_map(|it| it.strip_prefix(&prefix));
        rest.map_or(0, |it| it.split(' ').next().unwrap().parse().unwrap())
    }
}

/// A plan has `volume NAME`, or the absolute path of a folder.
fn is_store(item: &str, store: &str) -> bool {
    match store.strip_prefix('.') {
        Some(folder) => item.ends_with(folder),
        None => item.strip_prefix("volume ") == Some(store),
    }
}

pub(crate) fn check(scene: &Scene) -> Verdict {
    let event = scene.event;
    if !event.is_deploy() || !event.command.has("swarm") {
        return Ok(());
    }
    check_routes(scene)?;
    event.project.services.keys().try_for_each(|it| check_warnings(scene, it))?;
    if !event.has_succeeded() {
        return Ok(());
    }
    let mut services = event.project.services.keys().filter(|it| *it != MIGRATION);
    let verdict = services.try_for_each(|service| {
        check_restarts(scene, service)?;
        check_new_store(scene, service)?;
        check_image_volume(scene, service)
    });
    verdict.and_then(|()| check_left_stores(scene)).map_err(|it| Violation {
        evidence: format!(
            "{}; the command printed:\n{}{}",
            it.evidence, event.plan.0, event.output
        ),
        ..it
    })
}

/// The plan must refuse a route whose port neither the files nor the image tell.
fn check_routes(scene: &Scene) -> Verdict {
    let event = scene.event;
    for (name, service) in &event.project.services {
        let line = |verb| format!("{verb} service {}\n", scene.full_name(name));
        let is_written = ["Creating", "Updating"].iter().any(|it| event.output.contains(&line(it)));
        if is_written
            && service["label"].starts_with("swarm.https=")
            && !images::exposes_one_port(&service["image"])
        {
            return Err(Violation::new("G4/route-without-port", &event.output));
        }
    }
    Ok(())
}

/// A new image must not surprise the user, whether its release fails or not.
fn check_warnings(scene: &Scene, service: &str) -> Verdict {
    let output = &scene.event.output;
    let name = scene.full_name(service);
    let says = |phrase| output.lines().any(|it| it.contains(phrase) && names(it, &name));
    // Otherwise, an earlier release may have brought the image.
    if !scene.settled_of(service).any(|it| it.found.is_some()) {
        return Ok(());
    }
    let is_kept = output.contains(&format!("service {name} was not rolled back"));
    if is_kept && !says("cannot roll back automatically") {
        return Err(Violation::new("G5/kept-without-warning", output));
    }
    let mut declared = scene.started(service).filter_map(|it| it.declared);
    if declared.any(is_fresh_data_path) && !says("data path") {
        return Err(Violation::new("G1/path-changed-in-silence", output));
    }
    Ok(())
}

fn is_fresh_data_path(declared: Declared) -> bool {
    declared.volume == ImageVolume::Moved && declared.was_empty
}

/// True if the plan says that the service stops while its volume enters or leaves the pool. The command waits for that.
fn announces_conversion(scene: &Scene, service: &str) -> bool {
    let event = scene.event;
    let store = &event.project.release(service).store;
    let stop = format!("{} (writes to volume {store})", scene.full_name(service));
    let is_announcement = |line: &str| line.contains("once for a short time") && names(line, store);
    event.plan.items(INTERRUPTS).any(|it| it == stop) && event.output.lines().any(is_announcement)
}

fn check_restarts(scene: &Scene, service: &str) -> Verdict {
    let settled = Vec::from_iter(scene.settled_of(service));
    if settled.is_empty() {
        return Ok(());
    }
    let claimed = if announces_conversion(scene, service) {
        settled.len()
    } else {
        scene.event.plan.restarted_tasks(&scene.full_name(service))
    };
    let stopped = settled.iter().filter(|it| !it.is_serving()).count();
    let may_rebalance = settled.len() > 1 && settled[0].release.store.is_empty();
    let has_moved = |it: &Witness| may_rebalance && scene.returned.contains(&it.host);
    // A change of scale stops or starts tasks without replacing them.
    let replaced = stopped.min(scene.started(service).filter(|it| !has_moved(it)).count());
    let evidence =
        format!("{stopped} witnesses of {service} stopped, and the plan restarts {claimed}");
    if claimed > stopped {
        return Err(Violation::new("G4/restart-not-done", evidence));
    }
    if claimed < replaced {
        return Err(Violation::new("G4/restart-not-planned", evidence));
    }
    Ok(())
}

/// Swarm doesn't look into host folders, nor into a volume that exists.
fn check_new_store(scene: &Scene, service: &str) -> Verdict {
    let event = scene.event;
    let store = &event.project.release(service).store;
    let mut opened = scene.started(service).filter(|it| it.release.store == *store);
    let Some(found) = opened.find_map(|it| it.found.as_ref()) else { return Ok(()) };
    let is_older = |it: &&Witness| it.started <= event.start;
    let older = Vec::from_iter(scene.witnesses.iter().filter(is_older));
    let has_old_rows = older.iter().any(|it| found.rows.contains_key(&it.id));
    let is_claimed = event.plan.has_store(STARTS_EMPTY, store);
    if is_claimed && has_old_rows {
        return Err(Violation::new("G1/not-empty", format!("{store} has rows")));
    }
    let may_have_created = |it: &Event| {
        let mounts = it.is_deploy() && it.project.writers(store).next().is_some();
        !it.is_refused && (mounts || it.command.has(store))
    };
    // The other project of the folder may have created an external volume. `data::check_external` knows.
    let may_exist = is_folder(store)
        || event.name == "up" && event.project.is_external(store)
        || older.iter().any(|it| it.release.store == *store)
        || scene.earlier.iter().any(may_have_created);
    if !is_claimed && !may_exist {
        return Err(Violation::new("G1/empty-not-planned", format!("{store} is new")));
    }
    Ok(())
}

fn check_image_volume(scene: &Scene, service: &str) -> Verdict {
    let event = scene.event;
    let declared = Vec::from_iter(scene.started(service).filter_map(|it| it.declared));
    let name = scene.full_name(service);
    let store = &event.project.release(service).store;
    let is_claimed =
        event.plan.items(STARTS_EMPTY).any(|it| names(it, &name) && !is_store(it, store));
    if is_claimed && !declared.is_empty() && declared.iter().all(|it| !it.was_empty) {
        return Err(Violation::new(
            "G1/not-empty",
            format!("the image's volume of {name} was used"),
        )
        .tag("image"));
    }
    let had_data = scene.settled_of(service).any(|it| it.found.is_some());
    if had_data && declared.into_iter().any(is_fresh_data_path) {
        let evidence = format!("{name} had data, and its new image starts on an empty volume");
        if !is_claimed {
            return Err(Violation::new("G1/empty-not-planned", evidence).tag("image"));
        }
        if !event.command.has("--yes") {
            return Err(Violation::new("G1/empty-not-confirmed", evidence));
        }
    }
    Ok(())
}

fn check_left_stores(scene: &Scene) -> Verdict {
    let project = &scene.event.project;
    let writers = || scene.settled().filter(|it| it.found.is_some());
    for store in BTreeSet::from_iter(writers().map(|it| &it.release.store)) {
        let former = writers().filter(|it| it.release.store == *store);
        let former = Vec::from_iter(former.map(|it| it.release.service.as_str()));
        let is_on_store = |it: &Witness| it.is_serving() && it.release.store == *store;
        // Swarm cannot know whether an image with a new volume still uses the mounted one.
        let still_writes = |service: &&str| {
            project.services.contains_key(*service)
                && scene.of(service).any(|it| is_on_store(it) && it.found.is_some())
                && scene.started(service).all(|it| it.declared.is_none())
        };
        let is_claimed = scene.event.plan.has_store(LEAVES_BEHIND, store);
        if is_claimed && former.iter().all(still_writes) {
            return Err(Violation::new(
                "G1/not-left",
                format!("{former:?} still write to {store}"),
            ));
        }
        let has_other_store = |service: &&str| {
            scene.started(service).any(|it| it.is_serving() && it.release.store != *store)
        };
        let is_abandoned =
            project.writers(store).next().is_none() && !scene.witnesses.iter().any(is_on_store);
        if !is_claimed && (is_abandoned || former.iter().any(has_other_store)) {
            return Err(Violation::new("G1/left-not-planned", format!("{former:?} had {store}")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
