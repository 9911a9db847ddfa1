//! The images that a deploy does not name itself: those that the stack keeps, and those of another stack.
//!
//! Only a build, a registry or `--images-from` gives a service with `build` another image. A tag on a node
//! never does: it may name a build that was rolled back, or an old one. Admission fills in the digest,
//! because a client could miss a concurrent rollback.

use swarm_state::Snapshot;
use swarm_types::host_access::service_host_access;
use swarm_types::notice::{Notice, Notices};
use swarm_types::object::deployment::{DeployAction, DeploymentState, RolloutState};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::sidecar::MAX_CHAIN;
use swarm_types::spec::stack::{StackServiceSpec, StackSpec};
use swarm_types::{Deployment, Service};

use super::refusal::ImageRefusal;
use super::restore::spec_at_fork;
use super::view::drifted_services;
use super::{DeployError, is_undone, moved_tags, service_of};
use crate::facts::stack::{newest, services_of};

/// Completes the images of a stack whose specs are validated. Returns warnings.
///
/// # Errors
///
/// A service has no image to take, or must not take it.
pub(crate) fn resolve(view: &Snapshot, stack: &mut StackSpec) -> Result<Notices, DeployError> {
    if !stack.images_from.is_empty() {
        check_tested(view, &stack.images_from)?;
    }
    let mut sources = Vec::new();
    let mut warnings = Notices::default();
    for file in &stack.services {
        let object = format!("service {}", file.spec.annotations.name);
        sources.push(match source(view, stack, file) {
            Ok(source) => source,
            // The request has no image to fall back on.
            Err(reason) if file.keeps_image => {
                return Err(DeployError::conflict(object, reason));
            }
            Err(reason) => {
                warnings.push(Notice::about(&file.spec.annotations.name, |name| {
                    format!("service {name} gets the image that its file names: {reason}")
                }));
                None
            }
        });
    }
    for (file, source) in stack.services.iter_mut().zip(sources) {
        if let Some(source) = source {
            file.spec.take_image(&source);
            file.tag_lookup = None;
        }
    }
    warnings.extend(moved_tags::resolve(view, stack)?);
    Ok(warnings)
}

/// Refuses `--images-from` unless the services of that stack run exactly its last revision, and that has
/// completed.
fn check_tested(view: &Snapshot, stack: &str) -> Result<(), DeployError> {
    let refuse = |reason: ImageRefusal| {
        Err(DeployError::conflict(format!("cannot take the images of stack {stack}"), reason))
    };
    let Some(deployment) = newest(view, stack) else { return refuse(ImageRefusal::NoRevision) };
    let revision = deployment.revision;
    let state = deployment.status.state;
    if state != DeploymentState::Completed {
        return refuse(ImageRefusal::Incomplete { revision, state: state.as_str() });
    }
    // Services were changed by hand since the revision completed.
    let names = drifted_services(view, deployment).join(", ");
    if !names.is_empty() {
        return refuse(ImageRefusal::Drifted { revision, names });
    }
    Ok(())
}

/// The stored spec whose image the service gets; `None` if the request names the image.
fn source(
    view: &Snapshot,
    stack: &StackSpec,
    file: &StackServiceSpec,
) -> Result<Option<ServiceSpec>, ImageRefusal> {
    let source = if !stack.images_from.is_empty() {
        // `--images-from` names the stack whose images are promoted.
        promoted(view, &stack.images_from, &stack.name, file)?.clone()
    } else if stack.data_from.is_some() {
        // A new fork gets the images that fit its data.
        match forked(view, stack, file) {
            Some(source) => source,
            None if file.keeps_image => return Err(ImageRefusal::NotInSource),
            None => return Ok(None),
        }
    } else if file.keeps_image {
        // The service has `build`, and this deploy brings no new image.
        spec_with_image(view, &stack.name, &file.spec)
            .cloned()
            .ok_or_else(|| ImageRefusal::NotBuilt { image: file.spec.image().to_owned() })?
    } else {
        return Ok(None);
    };
    if !may_take(view, stack, &file.spec, &source) {
        return Err(ImageRefusal::HostAccess { service: source.annotations.name.to_owned() });
    }
    Ok(Some(source))
}

/// The spec that has the stack's image of that name. Prefers the same service over other services.
fn spec_with_image<'v>(
    view: &'v Snapshot,
    stack: &str,
    spec: &ServiceSpec,
) -> Option<&'v ServiceSpec> {
    let own = service_of(view, stack, &spec.annotations.name);
    let services = own.into_iter().chain(services_of(view, stack).into_values());
    services.filter_map(|it| released_spec(view, it)).find(|it| it.has_pinned_image_of(spec))
}

/// The spec that the same service had in a new fork's source, at the time of the data. `None` if the request
/// names another image, or asks for a new one.
fn forked(view: &Snapshot, stack: &StackSpec, file: &StackServiceSpec) -> Option<ServiceSpec> {
    let request = stack.data_from.as_ref()?;
    let source = request.fork.source.as_str();
    // Service names begin with their stack's name, so swap that prefix.
    let name = format!("{source}{}", file.spec.annotations.name.strip_prefix(&stack.name)?);
    let mut spec = spec_at_fork(view, request, &name)?;
    // A rollback leaves the spec of a rejected migration in place, and the fork would run it. So if the fork
    // takes the source as it is now, use the spec of the release that the source really runs.
    let forks_newest_revision =
        newest(view, source).map(|it| it.id) == request.revision.map(|it| it.deployment);
    if let Some(present) = service_of(view, source, &name)
        && forks_newest_revision
        && present.spec.image() == spec.image()
    {
        spec.clone_from(released_spec(view, present)?);
    }
    // The service has `build`, and this deploy brings no new image.
    if file.keeps_image {
        return Some(spec);
    }
    // The file names the same tag, and the user hasn't asked to pull a newer image.
    let keeps_digest = file.tag_lookup.as_ref().is_some_and(|lookup| !lookup.pulls);
    (keeps_digest && spec.has_pinned_image_of(&file.spec)).then_some(spec)
}

/// The spec whose image `--images-from other` gives to a service: that of the same service in the stack
/// `other`. Refuses unless that has a built image where the file has `build`, or a digest for the image that
/// the file names.
fn promoted<'v>(
    view: &'v Snapshot,
    other: &str,
    stack: &str,
    file: &StackServiceSpec,
) -> Result<&'v ServiceSpec, ImageRefusal> {
    let own = &file.spec.annotations.name;
    let name = format!("{other}{}", own.strip_prefix(stack).unwrap_or(own));
    let released = service_of(view, other, &name).and_then(|service| released_spec(view, service));
    let Some(source) = released else {
        return Err(ImageRefusal::NotReleased { stack: other.to_owned(), service: name });
    };
    let is_build = file.keeps_image && source.build_digest().is_some();
    if is_build || source.has_pinned_image_of(&file.spec) {
        return Ok(source);
    }
    Err(ImageRefusal::OtherImage { service: name, image: source.image().to_owned() })
}

/// The spec that a service has in the release that its stack runs. That is usually its current spec. However, a
/// rollback leaves the newer spec of a job in place, so a job's released spec comes from the earlier
/// deployments. `None` for a job that only a rolled back release had.
pub(crate) fn released_spec<'v>(
    view: &'v Snapshot,
    service: &'v Service,
) -> Option<&'v ServiceSpec> {
    let present = &service.spec;
    let name = &service.spec.annotations.name;
    let all = Vec::from_iter(view.deployments_of(present.annotations.stack()));
    let Some(last) = all.last() else { return Some(present) };
    // A server, or a job whose image was changed by hand, runs what its spec says.
    let is_deployed_job = last.service(name).is_some_and(|(entry, _)| {
        entry.is_one_shot(Some(service))
            && entry.spec.as_ref().is_some_and(|spec| spec.image() == present.image())
    });
    if !is_deployed_job {
        return Some(present);
    }
    // A service that has written to its volume keeps the newer image, and so does a job with that image.
    let is_retained = last.entries().any(|(entry, status)| {
        status.state == RolloutState::Retained
            && entry.spec.as_ref().is_some_and(|spec| digest(spec) == digest(present))
    });
    if is_retained {
        return Some(present);
    }
    released_job_spec(all.into_iter().rev().map(AsRef::as_ref), name)
}

/// The spec of a job in the last deployment that changed it and that no rollback has undone.
fn released_job_spec<'v>(
    newest_first: impl Iterator<Item = &'v Deployment>,
    name: &str,
) -> Option<&'v ServiceSpec> {
    // The walk goes back in time. A rollback discards what was found so far, and limits what counts next.
    let mut max_revision = u64::MAX;
    let mut is_past_rollback = false;
    let mut released = None;
    for deployment in newest_first {
        // A manual rollback has skipped this revision.
        if deployment.revision > max_revision {
            continue;
        }
        // A rollback only returns to a completed revision.
        if is_past_rollback && deployment.status.state != DeploymentState::Completed {
            continue;
        }
        if deployment.is_rollback {
            max_revision = deployment.target_revision;
            is_past_rollback = true;
            released = None;
        } else if is_undone(deployment) {
            is_past_rollback = true;
            released = None;
        } else {
            // The job didn't exist in this release.
            let (entry, _) = deployment.service(name)?;
            released = entry.spec.as_ref();
            // A deploy that did not touch the job has only copied its stored spec.
            if entry.action != DeployAction::Keep {
                break;
            }
        }
    }
    released
}

/// Whether the requested `spec` may take the image of `source`. Deployers choose the images of services
/// without host access, so such an image must not gain it unnoticed.
pub(super) fn may_take(
    view: &Snapshot,
    stack: &StackSpec,
    spec: &ServiceSpec,
    source: &ServiceSpec,
) -> bool {
    if !gets_host_access(view, stack, spec) {
        return true;
    }
    // The image has host access already, so no deployer has chosen it.
    if has_host_access(source, |name| view.service_by_name(name).map(|service| &service.spec)) {
        return true;
    }
    // The request itself names that digest.
    digest(spec) == digest(source)
}

/// Whether a requested spec has host access after the deploy.
pub(super) fn gets_host_access(view: &Snapshot, stack: &StackSpec, spec: &ServiceSpec) -> bool {
    has_host_access(spec, |name| {
        let mut specs = stack.services.iter().map(|it| &it.spec);
        let requested = specs.find(|it| it.annotations.name == name);
        requested.or_else(|| view.service_by_name(name).map(|it| &it.spec))
    })
}

/// Whether the spec has host access. A sidecar has that of its primaries, which `find` finds by name.
fn has_host_access<'s>(
    spec: &'s ServiceSpec,
    find: impl Fn(&str) -> Option<&'s ServiceSpec>,
) -> bool {
    let chain = std::iter::successors(Some(spec), |it| find(it.task.primary()?));
    chain.take(MAX_CHAIN + 1).any(|it| !service_host_access(it).is_empty())
}

fn digest(spec: &ServiceSpec) -> Option<&str> {
    spec.image().split_once('@').map(|(_, digest)| digest)
}
