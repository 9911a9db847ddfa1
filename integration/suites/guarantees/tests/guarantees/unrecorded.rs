//! G2 and G5 on storage that records no images: a failed release keeps a newer image that has started, if
//! the older image has its `VOLUME` there.
//!
//! `event` is the failed release, and `previous` has the files of the completed deploy before it.

use crate::hosts::Hosts;
use crate::images;
use crate::project::{Project, is_folder};
use crate::stack::Event;
use crate::witnesses::Witness;

/// Whether the service may keep its new image, even if that has written nothing.
pub(crate) fn may_keep(hosts: &Hosts, event: &Event, previous: &Project, name: &str) -> bool {
    let service = &previous.services[name];
    let store = previous.release(name).store;
    let shares = |it: &Project| {
        it.shares(&store) && it.services.get(name).is_some_and(|it| it["shared"] == "true")
    };
    let is_shared = shares(previous) && shares(&event.project);
    // The files don't tell the base of a build that was kept.
    let may_declare = images::declares_store(&service["image"]) || !service["build"].is_empty();
    // The managers cannot ask a lost node whether it has started the task.
    let may_have_started =
        !started(hosts, event, previous, name).is_empty() || !hosts.faulty.is_empty();
    may_declare && !is_shared && may_have_started && is_unrecorded(hosts, &store)
}

/// Whether a rollback of the service has put the older image on the files of the newer one.
pub(crate) fn must_keep(
    hosts: &Hosts,
    event: &Event,
    earlier: &[Event],
    previous: &Project,
    name: &str,
) -> bool {
    let service = &previous.services[name];
    let older = previous.release(name);
    // Otherwise the task may have started just as another service failed, which the managers cannot see.
    let is_cause = event.output.contains(&format!("service {}_{name}: ", older.stack));
    let is_newer = |it: &Witness| it.release.image != older.image;
    event.is_deploy()
        && is_cause
        && service["build"].is_empty()
        && images::declares_store(&service["image"])
        && !earlier.iter().chain([event]).any(|it| it.shares(&older.store))
        && started(hosts, event, previous, name).iter().any(is_newer)
        && is_unrecorded(hosts, &older.store)
}

fn is_unrecorded(hosts: &Hosts, store: &str) -> bool {
    is_folder(store) || hosts.per_node_volumes().iter().any(|it| it == store)
}

/// The service's witnesses that have started on its previous store since the release began.
fn started(hosts: &Hosts, event: &Event, previous: &Project, name: &str) -> Vec<Witness> {
    let store = previous.release(name).store;
    let mut all = hosts.history(&event.project.name);
    all.retain(|it| {
        it.release.service == name && it.release.store == store && it.started >= event.start
    });
    all
}
