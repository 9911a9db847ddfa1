//! Compose's rule for a tag that has moved in its registry: a service keeps its image until the user pulls.
//!
//! Compose finds that image under the tag on its host. Nodes store images by digest, so here it comes from
//! the service, from the data that the service mounts, or from the rest of its stack. Otherwise any
//! deploy could take `image: postgres` to the next major version.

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
use crate::facts::constraint;
use crate::facts::stack::services_of;
use crate::volumes::members::planned_volumes;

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
        self.image().contains('@')
            && tag(self.image()).is_some_and(|it| Some(it) == tag(spec.image()))
    }

    fn give_to(self, spec: &mut ServiceSpec) {
        if let Self::Spec(source) = self {
            spec.take_image(source);
        } else if let TaskRuntime::Container(container) = &mut spec.task.runtime {
            self.image().clone_into(&mut container.image);
            spec.task.placement.platforms.clear();
        }
    }
}

/// Gives each service with a [`TagLookup`] the image that it keeps. Returns a warning for each tag that
/// has a newer image.
///
/// # Errors
///
/// A deployer or a worker may have planted the image that a service would keep.
pub(super) fn resolve(view: &Snapshot, stack: &mut StackSpec) -> Result<Vec<String>, DeployError> {
    let mut kept = Vec::new();
    let mut outdated = BTreeMap::<String, Vec<&str>>::new();
    let mut unpinned = Vec::new();
    for (file, held) in stack.services.iter().zip(held_images(view, stack)) {
        let spec = &file.spec;
        if file.tag_lookup.as_ref().is_some_and(|it| !it.pulls)
            && let Some(running) = without_digest(view, &stack.name, spec)
        {
            unpinned.push(format!(
                "service {} keeps image {} without a digest, so another node may pull a newer build: \
                 `swarm up --pull` pins it, and replaces the tasks",
                spec.annotations.name,
                familiar(running.image())
            ));
            kept.push(Some(Held::Spec(running)));
            continue;
        }
        let held = held.filter(|it| !is_same_image(it.image(), spec.image()));
        let Some((lookup, held)) = file.tag_lookup.as_ref().zip(held) else {
            kept.push(None);
            continue;
        };
        let doubt = doubt(view, stack, spec, lookup, held);
        // The tag has only moved for other platforms, so a new digest would restart the tasks for nothing.
        if runs_same_manifests(view, spec, lookup, held.image()) {
            kept.push(doubt.is_none().then_some(held));
            continue;
        }
        // The user has asked for the newer image.
        if lookup.pulls {
            kept.push(None);
            continue;
        }
        if let Some(doubt) = doubt {
            return Err(untrusted(spec, held, doubt));
        }
        // Without a digest the lookup has failed, and the client says so.
        if spec.image().contains('@') {
            outdated.entry(familiar(spec.image())).or_default().push(&spec.annotations.name);
        }
        kept.push(Some(held));
    }
    let warnings = outdated.into_iter().map(|(image, services)| {
        format!(
            "a newer image {image} exists, and was not deployed to {}: `swarm up --pull` takes it",
            services.join(", ")
        )
    });
    let warnings = warnings.chain(unpinned).collect();
    for (file, held) in stack.services.iter_mut().zip(kept) {
        if let Some(held) = held {
            held.give_to(&mut file.spec);
        }
    }
    Ok(warnings)
}

/// The service's spec, if it runs the requested tag without a digest, as after a registry was too slow for the
/// first lookup. Adding the digest would restart a service whose file is unchanged.
fn without_digest<'v>(
    view: &'v Snapshot,
    stack: &str,
    spec: &ServiceSpec,
) -> Option<&'v ServiceSpec> {
    let service = service_of(view, stack, &spec.annotations.name)?;
    let (tag, _) = spec.image().split_once('@')?;
    let runs = view.tasks_of_service(&service.id).any(|it| it.wanted() && it.may_have_started());
    (service.spec.image() == tag && runs).then_some(&service.spec)
}

/// The image that the stack has for each requested service.
fn held_images<'v>(view: &'v Snapshot, stack: &StackSpec) -> Vec<Option<Held<'v>>> {
    if stack.services.iter().all(|it| it.tag_lookup.is_none()) {
        return vec![None; stack.services.len()];
    }
    let own = stack.services.iter().map(|it| own_image(view, &stack.name, &it.spec));
    let own = Vec::from_iter(own);
    let services = services_of(view, &stack.name).into_values();
    let released = services.filter_map(|it| released_spec(view, it));
    // The revision still has the image of a service that a user has removed or updated by hand.
    let completed = view.deployments_of(&stack.name);
    let completed = completed.filter(|it| it.status.state == DeploymentState::Completed).last();
    let recorded =
        completed.into_iter().flat_map(|it| &it.services).filter_map(|it| it.spec.as_ref());
    let specs = released.chain(recorded).map(Held::Spec);
    let all = Vec::from_iter(own.iter().flatten().copied().chain(specs));
    let any = |spec: &ServiceSpec| all.iter().copied().find(|it| it.fits(spec));
    stack.services.iter().zip(own).map(|(file, own)| own.or_else(|| any(&file.spec))).collect()
}

/// The service's own image, or else the last one that ran on its data, as before `swarm down`.
fn own_image<'v>(view: &'v Snapshot, stack: &str, spec: &ServiceSpec) -> Option<Held<'v>> {
    let name = &spec.annotations.name;
    let service = service_of(view, stack, name);
    let released = service.and_then(|it| released_spec(view, it)).map(Held::Spec);
    let on_volume = || {
        let id = service.map_or(ServiceId::MIN, |it| it.id);
        let names = planned_volumes(view, id, spec);
        let volumes = names.iter().filter_map(|it| view.volume_by_name(it));
        let records = volumes.flat_map(|volume| {
            volume.images.iter().map(move |record| (record, Held::Volume(volume, &record.image)))
        });
        let fitting = records.filter(|(_, held)| held.fits(spec));
        fitting.max_by_key(|(it, _)| (it.service == *name, it.order)).map(|(_, held)| held)
    };
    let on_folder = || {
        let user =
            FolderUse::of_spec(spec).filter(|it| it.folders.iter().any(|it| !it.is_device))?;
        // A project keeps its data when it gets another name, and when its folder is moved.
        let is_own = |tie: &&FolderTie| {
            let shared = user.shared(&tie.folders);
            tie.service == *name || shared.is_some_and(|it| it.is_writable || tie.stack == stack)
        };
        let ties = view.all_folder_ties().iter().filter(is_own);
        let fitting = ties.filter(|it| Held::Folder(&it.image).fits(spec));
        fitting
            .max_by_key(|it| (it.service == *name, it.stack == stack))
            .map(|it| Held::Folder(&it.image))
    };
    released.filter(|it| it.fits(spec)).or_else(on_volume).or_else(on_folder)
}

/// Whether the tag has the same manifests as the `held` image for the nodes of the service.
fn runs_same_manifests(
    view: &Snapshot,
    spec: &ServiceSpec,
    lookup: &TagLookup,
    held: &str,
) -> bool {
    in_registry(lookup, held).is_some_and(|earlier| {
        let is_changed = |node: &&Node| earlier.changed_platforms.iter().any(|it| is_for(it, node));
        !nodes_of(view, spec).iter().any(is_changed)
    })
}

/// The nodes of the service's tasks. If a task has yet to get a node, all nodes that the constraints allow.
fn nodes_of<'v>(view: &'v Snapshot, spec: &ServiceSpec) -> Vec<&'v Node> {
    let is_allowed = |node: &&Node| constraint::met(&spec.task.placement.constraints, node);
    let allowed = || view.nodes().map(AsRef::as_ref).filter(is_allowed).collect::<Vec<&Node>>();
    if spec.mode.is_global() {
        return allowed();
    }
    let service = view.service_by_name(&spec.annotations.name);
    let tasks = service.into_iter().flat_map(|it| view.tasks_of_service(&it.id));
    let assigned: Option<Vec<&Node>> = tasks
        .filter(|it| it.wanted())
        .map(|task| view.node(&task.node?).map(AsRef::as_ref).filter(is_allowed))
        .collect();
    assigned.filter(|it| !it.is_empty()).unwrap_or_else(allowed)
}

/// Whether a node may pull the manifest of this platform. A manifest without one may run anywhere.
fn is_for(platform: &Platform, node: &Node) -> bool {
    let own = &node.description.platform;
    let architecture = match go_architecture(&own.architecture) {
        name if name.starts_with("armv") => "arm",
        name => name,
    };
    platform.os.is_empty()
        || platform.os == own.os && go_architecture(&platform.architecture) == architecture
}

fn in_registry<'l>(lookup: &'l TagLookup, image: &str) -> Option<&'l EarlierImage> {
    lookup.earlier.iter().find(|it| is_same_image(&it.digest, image))
}

/// Why the service must not get the `held` image unless the user names it.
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
            if !is_on_manager && in_registry(lookup, image).is_none() {
                return Some("only a worker vouches for the image that last ran on its volume");
            }
            gets_host_access(view, stack, spec)
        }
        Held::Folder(_) => false,
    };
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
