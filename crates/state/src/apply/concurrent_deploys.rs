//! Keeps two concurrent deploys from both passing admission's check for a second writer.
//!
//! The comparison here is coarse on purpose. A refusal only makes the manager plan the deploy again, and
//! admission then applies the exact rules.

use std::path::Path;

use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::{Expect, Expected, ObjectId, Refusal, Service};

use super::Txn;

/// Checks [`Expected::NoNewWriter`] after the changes of its group. Other conditions pass.
pub(super) fn check(txn: &Txn, expect: &Expect) -> Result<(), Refusal> {
    let object = expect.object;
    let Expected::NoNewWriter(expected) = expect.what else { return Ok(()) };
    let ObjectId::Service(id) = object else { return Ok(()) };
    let service = txn.need::<Service>(id)?;
    let rival = txn.tables.services.values().find(|other| {
        other.meta.spec_version > expected
            && other.spec.annotations.stack() != service.spec.annotations.stack()
            && writable(service).any(|own| writable(other).any(|it| may_overlap(own, it)))
    });
    rival.map_or(Ok(()), |it| Err(Refusal::Stale { object, expected, found: it.meta.spec_version }))
}

fn writable(service: &Service) -> impl Iterator<Item = &Mount> {
    let mounts = service.spec.task.container().into_iter().flat_map(|it| &it.mounts);
    mounts.filter(|it| !it.read_only && !it.source.is_empty())
}

fn may_overlap(one: &Mount, other: &Mount) -> bool {
    let has_options = |mount: &Mount| {
        let driver = mount.volume.as_ref().and_then(|it| it.driver.as_ref());
        driver.is_some_and(|it| !it.options.is_empty())
    };
    // Options can name any path.
    let may_name = |from: &Mount, to: &Mount| {
        has_options(from) && (has_options(to) || to.kind == MountKind::Bind)
    };
    Path::new(&one.source).starts_with(&other.source)
        || Path::new(&other.source).starts_with(&one.source)
        || may_name(one, other)
        || may_name(other, one)
}
