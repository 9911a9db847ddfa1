//! All checks of a changed spec against the state and the hosts.
//!
//! A fault that the old spec also has is not a conflict, and a scale-down gets only warnings.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::notice::{Notice, Notices};
use swarm_types::object::deployment::DataEffect;
use swarm_types::route::HostName;
use swarm_types::spec::service::{PortConfig, Protocol, PublishMode, ServiceSpec, UpdateOrder};
use swarm_types::spec_warnings::{changed_volumes, spec_warnings};
use swarm_types::{Change, Refusal, Service};

use super::effect::{Effect, is_scaled_down};
use super::refusal::SpecConflict;
use super::scheduled_jobs::check_scheduled_job;
use super::{fixed_addresses, hosts, left_behind, route_auth, second_writer};
use crate::data::images::downgrade::Downgrade;
use crate::data::placement::{folders, other_stacks};
use crate::data::refusal::VolumeRefusal;
use crate::data::{VolumeReview, review_declared, review_kept};
use crate::facts::exposure::open_database_ports;
use crate::facts::sidecars::review_sidecars;

/// Minimum number of heartbeat periods in `stop_after_disconnect`.
const MIN_PERIODS: u32 = 3;
/// Maximum number of volumes and paths that the status of a rollback names.
const MAX_LEFT_DATA: usize = 5;

/// Which conflicts refuse a request.
#[derive(Clone, Debug, Default)]
pub struct ConflictPolicy {
    /// The ports on which managers listen. No service may have them.
    pub manager_ports: Vec<u16>,
    /// The user allows ports on which other processes listen.
    pub allow_port_conflict: bool,
    /// A second writer gets only a warning, as Docker's clients expect.
    pub allow_second_writer: bool,
    /// The user named the image in the update. That counts as an explicit choice, even if the image is
    /// unchanged.
    pub allow_older_image: bool,
    /// An older image of a database may start on files that a newer one has changed.
    pub allow_downgrade: bool,
}

impl ConflictPolicy {
    /// Why a database must not get the `wanted` spec; `None` if it may.
    pub(crate) fn downgrade<'a>(
        &self,
        view: &'a Snapshot,
        wanted: &'a ServiceSpec,
    ) -> Option<Downgrade<'a>> {
        if self.allow_downgrade { None } else { Downgrade::of(view, wanted, &BTreeSet::new()) }
    }
}

/// A reason to refuse a user's request.
#[derive(Debug)]
pub(crate) struct Conflict {
    /// Kind and name of the object.
    pub(crate) object: String,
    pub(crate) reason: SpecConflict,
}

/// The result of [`review`].
pub(crate) struct Review {
    pub(crate) conflicts: Vec<Conflict>,
    /// An undeclared writer that the changes add, or a route that they open. It stops an automatic
    /// rollback, whose warnings no user reads in time.
    pub(crate) hazard: Option<Conflict>,
    pub(crate) warnings: Notices,
    /// The warnings about data that a service no longer mounts. The volume of a failed image is left
    /// out, because an automatic rollback is expected to drop it.
    left_data: Vec<String>,
    /// All data that stays behind, also that of removed services, and the paths that it leaves empty.
    pub(crate) left_behind: Vec<DataEffect>,
    /// Changes of volumes, to write together with the specs.
    pub(crate) changes: Vec<Change>,
    /// The state with these changes.
    pub(crate) after: Snapshot,
}

/// Reviews the new networks and the changed services, then the routes that close, the data that stays
/// behind and the added writers.
pub(crate) fn review(effect: &Effect<'_>, policy: &ConflictPolicy) -> Result<Review, Refusal> {
    let unmounted = left_behind::of_changed_services(effect);
    let by_mounts = unmounted.iter().filter(|left| !left.is_of_image);
    let mut review = Review {
        conflicts: Vec::new(),
        left_data: by_mounts.map(|left| left.warning.clone()).collect(),
        left_behind: Vec::new(),
        hazard: None,
        warnings: Notices::default(),
        changes: Vec::new(),
        after: effect.after.clone(),
    };
    for spec in effect.networks() {
        review.record("network", &spec.annotations.name, hosts::check_network(effect.before, spec));
    }
    for (old, new) in effect.services() {
        let earlier_conflicts = review.conflicts.len();
        let annotations = &new.spec.annotations;
        if let Some(removal) = crate::stack_removal::in_progress(effect.before, annotations.stack())
        {
            let refusal = SpecConflict::StackRemoved(removal);
            review.record("service", &annotations.name, Err::<Notices, _>(refusal));
        }
        review.service(effect, old, new, policy)?;
        review.note_opened_routes(effect, new);
        // A scale-down is never refused, so this service's conflicts become warnings.
        if old.is_some_and(|old| is_scaled_down(old, &new.spec)) {
            let own_conflicts = review.conflicts.drain(earlier_conflicts..);
            review.warnings.extend(own_conflicts.map(|conflict| conflict.reason.to_string()));
        }
    }
    review.kept_services(effect)?;
    for (name, checked) in route_auth::closed_routes(effect.before, &effect.after) {
        review.record("service", name, checked.map(|warning| vec![warning]));
    }
    let undefined = left_behind::of_undefined_services(effect);
    let recreated = left_behind::of_recreated_services(effect);
    for left in unmounted.into_iter().chain(undefined).chain(recreated) {
        review.warnings.push(left.warning);
        review.left_behind.extend(left.effects);
    }
    review.added_writers(effect, policy);
    Ok(review)
}

impl Review {
    /// Refuses a second instance of a program on the same data, and warns of any other added writer.
    fn added_writers(&mut self, effect: &Effect<'_>, policy: &ConflictPolicy) {
        for writer in second_writer::added(effect, &self.after, &self.changes) {
            let is_refused = writer.is_same_program && !policy.allow_second_writer;
            let checked =
                if is_refused { Err(writer.refusal()) } else { Ok(vec![writer.warning()]) };
            self.record("service", &writer.service, checked);
            let object = format!("service {}", writer.service);
            self.hazard = Some(Conflict { object, reason: writer.fact().into() });
        }
    }

    /// Records a warning and a hazard if the service's routes admit more clients than before.
    fn note_opened_routes(&mut self, effect: &Effect<'_>, new: &Service) {
        let Some(old) = effect.before.service(&new.id) else { return };
        if !route_auth::opens_routes(&old.spec, &new.spec) {
            return;
        }
        self.warnings.push(Notice::about(&new.spec.annotations.name, |name| {
            format!(
                "the routes of service {name} admit more clients: they require fewer logins, or \
                 allow more addresses"
            )
        }));
        self.hazard = Some(Conflict {
            object: format!("service {}", new.spec.annotations.name),
            reason: SpecConflict::OpensRoutes,
        });
    }

    /// Runs the checks of one changed spec, and declares its volumes. `old` is `None` for a new service.
    fn service(
        &mut self,
        effect: &Effect<'_>,
        old: Option<&ServiceSpec>,
        new: &Service,
        policy: &ConflictPolicy,
    ) -> Result<(), Refusal> {
        let view = &self.after.clone();
        let spec = &new.spec;
        let name = &new.spec.annotations.name;
        let period = view.cluster().map_or(Duration::ZERO, |it| it.spec.heartbeat_period);
        for checked in [
            crate::data::fork::check_service(view, spec).map_err(SpecConflict::from),
            check_cluster_ports(view, old, spec, &policy.manager_ports),
            if policy.allow_port_conflict { Ok(()) } else { hosts::check_ports(view, spec, old) },
            check_heartbeat(spec, period),
            check_issuer(view, old, spec),
            check_route_port(old, spec),
            fixed_addresses::check(view, old, new),
            old.map_or(Ok(()), |old| check_scheduled_job(view, old, spec)),
            super::checks::review(view, old, spec),
        ] {
            self.record("service", name, checked.map(|()| Notices::default()));
        }
        self.warnings.extend(warnings(view, old, spec));
        self.record("service", name, review_sidecars(view, old, spec));
        self.record("service", name, folders::review(view, old, new));
        self.warnings.extend(other_stacks::warning(view, old, new));
        self.volumes(name, review_declared(view, new.id, old, spec, effect.declarer))
    }

    /// Reviews the volumes of the requested services whose specs don't change. The request may still change those
    /// volumes, for example their labels.
    fn kept_services(&mut self, effect: &Effect<'_>) -> Result<(), Refusal> {
        // A rollback or a restore declares no volumes.
        let Some(declarer) = effect.declarer else { return Ok(()) };
        let Some(files) = declarer.files else {
            // The request is about one service. `docker stack deploy` sends an unchanged spec again, and a
            // rollback or an import may have left its volumes different from what it declares.
            for (old, new) in effect.touched_services() {
                if old.is_some_and(|old| old.spec == new.spec) {
                    let spec = &new.spec;
                    let volumes =
                        review_declared(&self.after, new.id, Some(spec), spec, Some(declarer));
                    self.volumes(&spec.annotations.name, volumes)?;
                }
            }
            return Ok(());
        };
        for file in &files.services {
            let name = &file.spec.annotations.name;
            let Some(service) = effect.after.service_by_name(name) else { continue };
            if effect.before.service(&service.id).is_some_and(|it| it.spec == service.spec) {
                let volumes = review_kept(&self.after, service, declarer);
                self.volumes(name, volumes)?;
            }
        }
        Ok(())
    }

    /// Records the review of one service's volumes, and applies its changes to `after`.
    fn volumes(
        &mut self,
        name: &str,
        volumes: Result<VolumeReview, VolumeRefusal>,
    ) -> Result<(), Refusal> {
        // The scope and the node of a volume depend on all services that mount it, so the review of the next
        // service must see these changes.
        if let Ok(volumes) = &volumes
            && !volumes.changes.is_empty()
        {
            self.after = self.after.after(&volumes.changes)?;
            self.changes.extend_from_slice(&volumes.changes);
        }
        self.record("service", name, volumes.map(|it| it.warnings));
        Ok(())
    }

    /// Records the result of one check of an object: its warnings, or its conflict.
    fn record(
        &mut self,
        kind: &str,
        name: &str,
        checked: Result<impl IntoIterator<Item: Into<Notice>>, impl Into<SpecConflict>>,
    ) {
        match checked {
            Ok(warnings) => self.warnings.extend(warnings),
            Err(reason) => {
                let object = format!("{kind} {name}");
                self.conflicts.push(Conflict { object, reason: reason.into() });
            }
        }
    }

    /// The conflicts and the data left behind, for the status of an automatic rollback. They are only
    /// warnings, because no user is there to fix them and retry.
    pub(crate) fn conflicts_as_warnings(&self) -> Vec<String> {
        let conflicts = self.conflicts.iter().map(|it| format!("{}: {}", it.object, it.reason));
        conflicts.chain(self.left_data.iter().take(MAX_LEFT_DATA).cloned()).collect()
    }
}

/// Refuses ports that nodes use among each other, because the service would receive their packets.
fn check_cluster_ports(
    view: &Snapshot,
    old: Option<&ServiceSpec>,
    spec: &ServiceSpec,
    manager_ports: &[u16],
) -> Result<(), SpecConflict> {
    // The UDP ports of the overlay networks, plain and encrypted.
    let data_path = view.cluster().map(|it| {
        [it.data_path_port, it.encrypted_data_path_port(), swarm_types::defaults::ESP_PORT]
    });
    for port in &spec.endpoint.ports {
        let number = port.published;
        let conflict = match port.protocol {
            Protocol::Tcp if manager_ports.contains(&number) => {
                SpecConflict::ManagerPort { number }
            }
            Protocol::Udp if data_path.is_some_and(|it| it.contains(&number)) => {
                SpecConflict::DataPathPort { number }
            }
            _ => continue,
        };
        let was_published = old.is_some_and(|old| old.endpoint.ports.contains(port));
        if !was_published {
            return Err(conflict);
        }
    }
    Ok(())
}

/// Checks that one late heartbeat does not stop the tasks of the service.
///
/// # Errors
///
/// Refuses if `stop_after_disconnect` is too short for the heartbeat period.
pub fn check_heartbeat(spec: &ServiceSpec, period: Duration) -> Result<(), SpecConflict> {
    let limit = spec.task.container().map_or(Duration::ZERO, |it| it.stop_after_disconnect);
    let min = period.saturating_mul(MIN_PERIODS);
    // Zero means that the tasks keep running without contact to the managers.
    if limit.is_zero() || limit >= min {
        return Ok(());
    }
    Err(SpecConflict::ShortLease {
        service: spec.annotations.name.to_owned(),
        limit,
        min,
        periods: MIN_PERIODS,
    })
}

/// Refuses a new public host name that would get no certificate.
fn check_issuer(
    view: &Snapshot,
    old: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Result<(), SpecConflict> {
    if !spec.is_routed() {
        return Ok(());
    }
    let Some(cluster) = view.cluster() else { return Ok(()) };
    let uses_acme = !cluster.spec.https.acme_email.is_empty();
    if uses_acme {
        return Ok(());
    }
    // Without ACME, a public name has a certificate only if some route brings its own for that name.
    let with_certificate = view.routes().filter(|(_, route)| route.certificate.is_some());
    let certified_hosts: Vec<HostName> = with_certificate.map(|(_, route)| route.host).collect();
    let old_routes = old.map(ServiceSpec::routes).unwrap_or_default();
    for route in spec.routes() {
        let gets_certificate = route.host.is_internal() || certified_hosts.contains(&route.host);
        if !gets_certificate && !old_routes.contains(&route) {
            return Err(SpecConflict::NoIssuer { host: route.host });
        }
    }
    Ok(())
}

/// The warnings about a spec. Those that follow from the spec alone are left out if `old` had them too.
pub(crate) fn warnings(view: &Snapshot, old: Option<&ServiceSpec>, spec: &ServiceSpec) -> Notices {
    let known = old.map(spec_warnings).unwrap_or_default();
    let mut warnings = Notices::default();
    if old.is_none() {
        warnings.extend(hosts::firewalls(view, spec));
    }
    warnings.extend(shared_ports(spec));
    warnings.extend(open_database_ports(old, spec));
    warnings.extend(crate::facts::isolation::skipped_in_drill(view, spec));
    warnings.extend(hosts::proxy_ports(view, spec));
    warnings.extend(spec_warnings(spec).without(&known));
    warnings.extend(old.into_iter().flat_map(|old| changed_volumes(old, spec)));
    warnings
}

/// Warns if tasks need the same port on a node, because then only one of them can run there.
fn shared_ports(spec: &ServiceSpec) -> Vec<String> {
    let starts_first = spec.update.as_ref().is_some_and(|it| it.order == UpdateOrder::StartFirst);
    if !starts_first {
        return Vec::new();
    }
    // With the published port 0, each task gets a free port.
    let is_fixed = |port: &&PortConfig| port.mode == PublishMode::Host && port.published != 0;
    let Some(port) = spec.endpoint.ports.iter().find(is_fixed) else { return Vec::new() };
    vec![format!(
        "port {}/{} can have one task per node: where no other node takes the new task, the old one \
         stops first, despite the order start-first",
        port.published,
        port.protocol.as_str()
    )]
}

/// Refuses a route for which the proxy would have no port. If the image is unknown, the node checks
/// this when it prepares the task, while the old task still runs.
fn check_route_port(old: Option<&ServiceSpec>, spec: &ServiceSpec) -> Result<(), SpecConflict> {
    // The update changes neither the image nor the port of the first route, so it adds no fault.
    let port = |spec: &ServiceSpec| Some(spec.annotations.fields.routes.first()?.port);
    if old.is_some_and(|old| old.image() == spec.image() && port(old) == port(spec)) {
        return Ok(());
    }
    let Some(route) = spec.annotations.fields.routes.first() else { return Ok(()) };
    let Some(image) = spec.image_metadata() else { return Ok(()) };
    match route.port_among(&image.ports) {
        Ok(_) => Ok(()),
        Err(fault) => {
            Err(SpecConflict::RoutePort { address: route.address(), fault: Box::new(fault) })
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::service::UpdateConfig;

    use super::*;

    #[test]
    fn start_first_warns_of_a_port_that_one_task_per_node_can_have() {
        let mut spec = ServiceSpec::default();
        spec.endpoint.ports = vec![PortConfig {
            name: String::new(),
            protocol: Protocol::Tcp,
            target: 80,
            published: 8080,
            mode: PublishMode::Host,
            host_ip: None,
        }];
        for (order, warnings) in [(UpdateOrder::StopFirst, 0), (UpdateOrder::StartFirst, 1)] {
            spec.update = Some(UpdateConfig { order, ..UpdateConfig::default() });
            assert_eq!(shared_ports(&spec).len(), warnings);
        }
    }
}
