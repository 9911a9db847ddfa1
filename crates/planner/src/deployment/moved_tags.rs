//! Compose's rule for a tag that has moved in its registry: a service keeps its image until the user pulls.
//!
//! Compose finds that image under the tag on its host. Nodes store images by digest, so here it comes from
//! the service, from the data that the service mounts, or from the rest of its stack. Otherwise any
//! deploy could take `image: postgres` to the next major version.
//!
//! A tie is the stored record of the node that has a service's host folders and devices.

use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::host::go_architecture;
use swarm_types::image::{ImageRef, familiar};
use swarm_types::object::deployment::DeploymentState;
use swarm_types::object::folder::{FolderTie, FolderUse};
use swarm_types::object::volume_image::is_same_image;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::stack::{EarlierImage, StackSpec, TagLookup};
use swarm_types::spec::task::{Platform, TaskRuntime};
use swarm_types::{Node, Role, ServiceId, Volume};

use super::images::{gets_host_access, may_take, released_spec};
use super::refusal::DeployConflict;
use super::{DeployError, service_of};
use crate::data::placement::members::planned_volumes;
use crate::facts::constraint;
use crate::facts::stack::services_of;

/// An image that the stack already has for a tag.
#[derive(Clone, Copy)]
enum Held<'v> {
    /// That of a service or a revision.
    Spec(&'v ServiceSpec),
    /// The last one that ran on a volume, as the volume's node has reported.
    Volume(&'v Volume, &'v str),
    /// The last one that ran on a host folder. Only admins choose such an image.
    Folder(&'v str),
}

impl<'v> Held<'v> {
    fn image(self) -> &'v str {
        match self {
            Self::Spec(spec) => spec.image(),
            Self::Volume(_, image) | Self::Folder(image) => image,
        }
    }

    /// Whether it has the tag of a requested spec, and a digest.
    fn fits(self, spec: &ServiceSpec) -> bool {
        let tag = |image: &str| image.parse::<ImageRef>().ok()?.tagged_name();
        if !self.image().contains('@') {
            return false;
        }
        tag(self.image()).is_some_and(|own_tag| Some(own_tag) == tag(spec.image()))
    }

    /// Makes the spec use this image.
    fn give_to(self, spec: &mut ServiceSpec) {
        if let Self::Spec(source) = self {
            spec.take_image(source);
        } else if let TaskRuntime::Container(container) = &mut spec.task.runtime {
            self.image().clone_into(&mut container.image);
            // The platforms were those of the requested digest, and a volume or folder records none.
            spec.task.placement.platforms.clear();
        }
    }
}

/// The image that a requested service gets.
enum Choice<'v> {
    /// The one in the request.
    Requested,
    /// The one that the stack has, with nothing to tell the user.
    Keep(Held<'v>),
    /// The one that the stack has, although the tag has a newer one.
    KeepOutdated(Held<'v>),
    /// The one of the running spec, which has no digest.
    KeepUnpinned(&'v ServiceSpec),
}

/// Gives each service with a [`TagLookup`] the image that it keeps. Returns a warning for each tag that
/// has a newer image, and for each service that stays without a digest.
///
/// # Errors
///
/// A deployer or a worker may have planted the image that a service would keep.
pub(super) fn resolve(view: &Snapshot, stack: &mut StackSpec) -> Result<Vec<String>, DeployError> {
    let mut kept_images = Vec::new();
    let mut services_by_moved_tag = BTreeMap::<String, Vec<&str>>::new();
    let mut unpinned_warnings = Vec::new();
    for (file, held) in stack.services.iter().zip(held_images(view, stack)) {
        let spec = &file.spec;
        let name = spec.annotations.name.as_str();
        let choice = match &file.tag_lookup {
            Some(lookup) => choose(view, stack, spec, lookup, held)?,
            None => Choice::Requested,
        };
        kept_images.push(match choice {
            Choice::Requested => None,
            Choice::Keep(held) => Some(held),
            Choice::KeepOutdated(held) => {
                services_by_moved_tag.entry(familiar(spec.image())).or_default().push(name);
                Some(held)
            }
            Choice::KeepUnpinned(running) => {
                unpinned_warnings.push(format!(
                    "service {name} keeps image {} without a digest, so another node may pull a newer build: \
                     `swarm up --pull` pins it, and replaces the tasks",
                    familiar(running.image())
                ));
                Some(Held::Spec(running))
            }
        });
    }
    let mut warnings = Vec::new();
    for (image, services) in services_by_moved_tag {
        warnings.push(format!(
            "a newer image {image} exists, and was not deployed to {}: `swarm up --pull` takes it",
            services.join(", ")
        ));
    }
    warnings.extend(unpinned_warnings);
    for (file, kept) in stack.services.iter_mut().zip(kept_images) {
        if let Some(held) = kept {
            held.give_to(&mut file.spec);
        }
    }
    Ok(warnings)
}

/// Chooses between the image in the requested `spec` and the one that the stack has `held` for its tag.
fn choose<'v>(
    view: &'v Snapshot,
    stack: &StackSpec,
    spec: &ServiceSpec,
    lookup: &TagLookup,
    held: Option<Held<'v>>,
) -> Result<Choice<'v>, DeployError> {
    if !lookup.pulls
        && let Some(running) = without_digest(view, &stack.name, spec)
    {
        return Ok(Choice::KeepUnpinned(running));
    }
    // The tag is new to the stack.
    let Some(held) = held else { return Ok(Choice::Requested) };
    // The tag hasn't moved.
    if is_same_image(held.image(), spec.image()) {
        return Ok(Choice::Requested);
    }
    // `Some` if a deployer or a worker may have planted the held image. It is then never kept.
    let doubt = doubt(view, stack, spec, lookup, held);
    // The tag has only moved for other platforms, so a new digest would restart the tasks for nothing.
    if runs_same_manifests(view, spec, lookup, held.image()) {
        return Ok(if doubt.is_none() { Choice::Keep(held) } else { Choice::Requested });
    }
    // The user has asked for the newer image.
    if lookup.pulls {
        return Ok(Choice::Requested);
    }
    if let Some(doubt) = doubt {
        return Err(untrusted(spec, held, doubt));
    }
    // Without a digest the lookup has failed, and the client says so.
    if !spec.image().contains('@') {
        return Ok(Choice::Keep(held));
    }
    Ok(Choice::KeepOutdated(held))
}

/// The service's spec, if it runs the requested tag without a digest, as after a registry was too slow for the
/// first lookup. Adding the digest would restart a service whose file is unchanged.
fn without_digest<'v>(
    view: &'v Snapshot,
    stack: &str,
    spec: &ServiceSpec,
) -> Option<&'v ServiceSpec> {
    let service = service_of(view, stack, &spec.annotations.name)?;
    // A request without a digest has none to add.
    let (tag, _) = spec.image().split_once('@')?;
    let runs = view.tasks_of_service(&service.id).any(|it| it.wanted() && it.may_have_started());
    (service.spec.image() == tag && runs).then_some(&service.spec)
}

/// The image that the stack has for each requested service: its own, or else any other with the same tag.
fn held_images<'v>(view: &'v Snapshot, stack: &StackSpec) -> Vec<Option<Held<'v>>> {
    if stack.services.iter().all(|it| it.tag_lookup.is_none()) {
        return vec![None; stack.services.len()];
    }
    let own_images =
        Vec::from_iter(stack.services.iter().map(|file| own_image(view, &stack.name, &file.spec)));
    // All images of the stack, in the order of preference.
    let mut stack_images = Vec::from_iter(own_images.iter().flatten().copied());
    for service in services_of(view, &stack.name).into_values() {
        stack_images.extend(released_spec(view, service).map(Held::Spec));
    }
    // The revision still has the image of a service that a user has removed or updated by hand.
    let deployments = view.deployments_of(&stack.name);
    let completed = deployments.filter(|it| it.status.state == DeploymentState::Completed);
    if let Some(revision) = completed.last() {
        let specs = revision.services.iter().filter_map(|entry| entry.spec.as_ref());
        stack_images.extend(specs.map(Held::Spec));
    }
    let mut held = Vec::new();
    for (file, own) in stack.services.iter().zip(own_images) {
        held.push(
            own.or_else(|| stack_images.iter().copied().find(|image| image.fits(&file.spec))),
        );
    }
    held
}

/// The service's own image, or else the last one that ran on its data, as before `swarm down`.
fn own_image<'v>(view: &'v Snapshot, stack: &str, spec: &ServiceSpec) -> Option<Held<'v>> {
    let service = service_of(view, stack, &spec.annotations.name);
    if let Some(released) = service.and_then(|service| released_spec(view, service))
        && Held::Spec(released).fits(spec)
    {
        return Some(Held::Spec(released));
    }
    // A new service has no id yet.
    let id = service.map_or(ServiceId::MIN, |service| service.id);
    image_on_volumes(view, id, spec).or_else(|| image_on_folders(view, stack, spec))
}

/// The last image with the spec's tag that ran on one of its volumes. Prefers that of the same service.
fn image_on_volumes<'v>(view: &'v Snapshot, id: ServiceId, spec: &ServiceSpec) -> Option<Held<'v>> {
    let mut fitting = Vec::new();
    for name in planned_volumes(view, id, spec) {
        let Some(volume) = view.volume_by_name(&name) else { continue };
        for record in &volume.images {
            let held = Held::Volume(volume, &record.image);
            if held.fits(spec) {
                fitting.push((record, held));
            }
        }
    }
    let (_, best) = fitting
        .into_iter()
        .max_by_key(|(record, _)| (record.service == spec.annotations.name, record.order))?;
    Some(best)
}

/// An image with the spec's tag that last ran on its host folders. Prefers that of the same service, and then
/// one of the same stack.
fn image_on_folders<'v>(view: &'v Snapshot, stack: &str, spec: &ServiceSpec) -> Option<Held<'v>> {
    let name = &spec.annotations.name;
    let user = FolderUse::of_spec(spec)?;
    if user.folders.iter().all(|folder| folder.is_device) {
        return None;
    }
    // The tie is for the same data if it has the service's name, even though the project folder has moved. It
    // also is if it shares a folder, as after a rename; a read-only folder only counts within the stack.
    let has_same_data = |tie: &FolderTie| {
        let shared = user.shared(&tie.folders);
        tie.service == *name
            || shared.is_some_and(|folder| folder.is_writable || tie.stack == stack)
    };
    let best = view
        .all_folder_ties()
        .iter()
        .filter(|tie| has_same_data(tie) && Held::Folder(&tie.image).fits(spec))
        .max_by_key(|tie| (tie.service == *name, tie.stack == stack))?;
    Some(Held::Folder(&best.image))
}

/// Whether the tag has the same manifests as the `held` image for the nodes of the service.
fn runs_same_manifests(
    view: &Snapshot,
    spec: &ServiceSpec,
    lookup: &TagLookup,
    held: &str,
) -> bool {
    // The registry no longer has the held image, so nobody could compare the manifests.
    let Some(earlier) = in_registry(lookup, held) else { return false };
    let gets_other_manifest =
        |node: &Node| earlier.changed_platforms.iter().any(|platform| is_for(platform, node));
    !nodes_of(view, spec).into_iter().any(gets_other_manifest)
}

/// The nodes of the service's tasks. If a task has yet to get a node, all nodes that the constraints allow.
fn nodes_of<'v>(view: &'v Snapshot, spec: &ServiceSpec) -> Vec<&'v Node> {
    let is_allowed = |node: &Node| constraint::met(&spec.task.placement.constraints, node);
    let all_allowed = || -> Vec<&'v Node> {
        view.nodes().map(AsRef::as_ref).filter(|node: &&Node| is_allowed(node)).collect()
    };
    if spec.mode.is_global() {
        return all_allowed();
    }
    let Some(service) = view.service_by_name(&spec.annotations.name) else { return all_allowed() };
    let mut assigned: Vec<&Node> = Vec::new();
    for task in view.tasks_of_service(&service.id).filter(|task| task.wanted()) {
        match task.node.and_then(|id| view.node(&id)) {
            Some(node) if is_allowed(node) => assigned.push(node),
            // The task has no node, or the new constraints send it to another one.
            _ => return all_allowed(),
        }
    }
    if assigned.is_empty() { all_allowed() } else { assigned }
}

/// Whether a node may pull the manifest of this platform. A manifest without one may run anywhere.
fn is_for(platform: &Platform, node: &Node) -> bool {
    let own = &node.description.platform;
    // Nodes report names like `x86_64` and `armv7l`, where registries say `amd64` and `arm`.
    let architecture = match go_architecture(&own.architecture) {
        name if name.starts_with("armv") => "arm",
        name => name,
    };
    if platform.os.is_empty() {
        return true;
    }
    platform.os == own.os && go_architecture(&platform.architecture) == architecture
}

/// What the registry has said about an earlier `image` of the tag; `None` if it doesn't have that digest.
fn in_registry<'l>(lookup: &'l TagLookup, image: &str) -> Option<&'l EarlierImage> {
    lookup.earlier.iter().find(|it| is_same_image(&it.digest, image))
}

/// Why the `held` image may have been planted by a deployer or a worker, so that the service must not get it
/// unless the user names it. `None` if it can be trusted.
fn doubt(
    view: &Snapshot,
    stack: &StackSpec,
    spec: &ServiceSpec,
    lookup: &TagLookup,
    held: Held<'_>,
) -> Option<&'static str> {
    let gains_host_access = match held {
        Held::Spec(source) => !may_take(view, stack, spec, source),
        Held::Volume(volume, image) => {
            let node = view.volume_node(volume).and_then(|id| view.node(&id));
            let is_on_manager = node.is_some_and(|it| it.is_manager());
            // The volume's node has reported this image, and a compromised worker could report any. It is
            // trusted if the registry has that digest too.
            if !is_on_manager && in_registry(lookup, image).is_none() {
                return Some("only a worker vouches for the image that last ran on its volume");
            }
            gets_host_access(view, stack, spec)
        }
        // Only admins choose the image of a service with host folders.
        Held::Folder(_) => false,
    };
    // A deployer exists now, or has changed one of the stack's services in the past.
    let has_deployers = || {
        view.users().any(|it| it.rights.role == Role::Deployer)
            || services_of(view, &stack.name).values().any(|it| !it.deployer.is_empty())
    };
    (gains_host_access && has_deployers())
        .then_some("it gets host access, and a deployer may have chosen its image")
}

fn untrusted(spec: &ServiceSpec, held: Held<'_>, doubt: &str) -> DeployError {
    let reason =
        DeployConflict::UntrustedImage { doubt: doubt.to_owned(), image: held.image().to_owned() };
    DeployError::conflict(format!("service {}", spec.annotations.name), reason)
}
