//! Forecasts the effect of losing a host. The real planner decides where tasks go, on a copy of the state.
//!
//! A member is a replica with its own volumes, as in a replicated database.

mod simulation;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::FailoverFault;
use swarm_types::forecast::{Forecast, LossEffect, ServiceForecast};
use swarm_types::text::human_duration;
use swarm_types::{Node, NodeId, Service, ServiceId, Task, Volume};

use crate::Observations;
use crate::data::copies::recovery::Recovery;
use crate::data::operations::failover::conditions::{blocker, expected_loss};
use crate::data::placement::group::VolumeGroup;
use crate::data::placement::members::members_by_node;
use crate::facts::mounts::{Mounter, is_shared_by_slots};
use crate::facts::node_names::node_name;
use crate::facts::required_services::{needed_by, needed_by_routes};
use crate::fit::node_info::NodeSet;
use crate::fit::services::group_refusal;
use crate::plan::disruption::broken_slots;

/// The effects if `node` died now, in addition to the nodes that are down. Takes time in proportion to
/// the number of all tasks.
#[must_use]
pub fn forecast(view: &Snapshot, observed: &Observations, node: &Node) -> Forecast {
    // A manager that is already unreachable must not be counted twice.
    let loses_vote = node.is_manager() && !observed.unreachable.contains_key(&node.id);
    let missing = observed.unreachable.len() + usize::from(loses_vote);
    let left = observed.voters.saturating_sub(missing);
    let mut forecast =
        Forecast { voters: observed.voters as u64, voters_left: left as u64, services: Vec::new() };
    // Without a quorum the planner cannot react, so there is nothing to simulate.
    let after = forecast.keeps_quorum().then(|| simulation::without(view, node, observed.now));
    let volumes = volumes_by_service(view, node.id);
    let failovers = match &after {
        Some(after) => failovers(view, after, node.id, observed),
        // No volume fails over without a quorum.
        None => BTreeMap::new(),
    };
    let loss = Loss { before: view, after, observed, node: node.id, volumes, failovers };
    forecast.services.extend(view.services().filter_map(|it| loss.of_service(it)));
    note_dependencies(view, &mut forecast.services);
    forecast.services.sort_by(|a, b| (a.effect, &a.name).cmp(&(b.effect, &b.name)));
    forecast
}

/// The volumes with data on the node, by the services that must run on the same node.
fn volumes_by_service(view: &Snapshot, node: NodeId) -> BTreeMap<ServiceId, Vec<&Volume>> {
    let mut volumes = BTreeMap::<_, Vec<&Volume>>::new();
    for volume in
        view.volumes_concerning(node).filter(|it| it.node == Some(node) && it.copy.has_data())
    {
        for (service, _) in VolumeGroup::of(view, volume).services {
            volumes.entry(service.id).or_default().push(volume);
        }
    }
    volumes
}

/// The cluster before and after the loss of one node.
struct Loss<'v> {
    before: &'v Snapshot,
    /// `None` without a quorum.
    after: Option<Snapshot>,
    observed: &'v Observations,
    node: NodeId,
    /// The volumes with data on the node, by the services that must run on the same node.
    volumes: BTreeMap<ServiceId, Vec<&'v Volume>>,
    /// The services whose volumes fail over by themselves.
    failovers: BTreeMap<ServiceId, (LossEffect, String)>,
}

/// The effect on each service whose volumes would fail over by themselves, and its explanation. A standby node
/// may lack room, also because of an earlier failover.
fn failovers(
    before: &Snapshot,
    after: &Snapshot,
    node: NodeId,
    observed: &Observations,
) -> BTreeMap<ServiceId, (LossEffect, String)> {
    let now = observed.now;
    let mut all = BTreeMap::new();
    let mut nodes = NodeSet::of(after);
    for volume in before.volumes_concerning(node).filter(|it| it.node == Some(node)) {
        // The volume does not fail over automatically.
        if expected_loss(before, volume, now).is_none() {
            continue;
        }
        let Some(standby) = &volume.activity.standby else { continue };
        let Some(target) = after.node(&standby.node) else { continue };
        let services = VolumeGroup::of(before, volume).services;
        // Another volume of the same group has been handled.
        if services.iter().all(|(service, _)| all.contains_key(&service.id)) {
            continue;
        }
        let host = node_name(after, target.id);
        let refusal = group_refusal(after, &mut nodes, &services, target);
        let no_room = refusal
            .map(|(_, filter)| format!("its standby copy is on {host}: {}", filter.explain(1)));
        for (service, _) in &services {
            let outcome = if let Some(why) = &no_room {
                (LossEffect::Stops, why.clone())
            } else if lacks_image(observed, service, target.id) {
                (LossEffect::Stops, no_image(after, target.id))
            } else {
                (LossEffect::FailsOver, format!("to its standby copy on {host}"))
            };
            all.insert(service.id, outcome);
        }
    }
    all
}

/// Whether `node` may be unable to get the service's image once the lost node is gone.
fn lacks_image(observed: &Observations, service: &Service, node: NodeId) -> bool {
    observed.without_image.get(&service.id).is_some_and(|it| it.contains(&node))
}

fn no_image(view: &Snapshot, node: NodeId) -> String {
    let host = node_name(view, node);
    format!("no copy of its image is left, so {host} could only try a registry; see `swarm doctor`")
}

impl Loss<'_> {
    /// The slots of the members with a fault; `None` for a service without members.
    fn broken_members(&self, service: &Service) -> Option<BTreeSet<u64>> {
        service.spec.has_members().then(|| broken_slots(self.before, service, self.observed.now))
    }

    /// The task of each slot that serves on a node that is up. `view` is the state before or after the loss.
    fn serving<'v>(&self, view: &'v Snapshot, service: &'v Service) -> Vec<&'v Task> {
        let broken_members = self.broken_members(service);
        // The tasks of a global service differ by their node.
        let slot_of =
            |task: &Task| (task.slot, if task.template.global { task.node } else { None });
        let mut healthy_slots = BTreeSet::new();
        for task in self.before.tasks_of_service(&service.id) {
            if task.status.is_healthy() {
                healthy_slots.insert(slot_of(task));
            }
        }
        let counts_as_healthy = |task: &Task| {
            // A member that only restarts is assumed to get healthy.
            if let Some(broken) = &broken_members {
                return !broken.contains(&task.slot);
            }
            // A replacement that exists only in the simulation is assumed to get healthy too.
            if self.before.task(&task.id).is_none() {
                return true;
            }
            // The simulation also reports real tasks as running, even one that fails in reality. So a real task
            // counts only if its slot had a healthy task before the loss.
            task.status.is_healthy() && healthy_slots.contains(&slot_of(task))
        };
        let mut by_slot = BTreeMap::<_, &Task>::new();
        for task in view.tasks_of_service(&service.id) {
            if task.wanted() && task.may_run() && !view.is_lost(task) && counts_as_healthy(task) {
                by_slot.insert(slot_of(task), task);
            }
        }
        by_slot.into_values().collect()
    }

    /// The forecast for one service; `None` if it has nothing to lose.
    fn of_service(&self, service: &Service) -> Option<ServiceForecast> {
        let volumes = self.volumes.get(&service.id).map_or(&[][..], Vec::as_slice);
        let tasks = self.serving(self.before, service);
        // A job, or a service that doesn't serve, has only its data to lose.
        if volumes.is_empty() && (tasks.is_empty() || service.job.is_some()) {
            return None;
        }
        let (effect, detail) = self.effect(service, &tasks, volumes);
        // If the other members still have the data, the volume on this node is only one copy of it.
        let loses_only_member = match effect {
            LossEffect::Degraded => service.spec.has_members(),
            LossEffect::Stops => self.members_keep_data(service, volumes),
            _ => false,
        };
        let data_loss = if loses_only_member {
            "a member's copy".to_owned()
        } else if volumes.is_empty() {
            self.ephemeral_loss(&tasks)
        } else {
            self.data_loss(volumes)
        };
        let annotations = &service.spec.annotations;
        let name = annotations.name.clone();
        let stack = annotations.stack().to_owned();
        Some(ServiceForecast { name, stack, effect, detail, data_loss })
    }

    /// What happens to the service, and why. `tasks` serve now, and `volumes` have their data on the node.
    fn effect(
        &self,
        service: &Service,
        tasks: &[&Task],
        volumes: &[&Volume],
    ) -> (LossEffect, String) {
        let wants_tasks = self.before.tasks_of_service(&service.id).any(|task| task.wanted());
        // The service wants no task, as when it is stopped or scaled to 0.
        if service.job.is_none() && !wants_tasks {
            return (LossEffect::Unaffected, "it runs no task".to_owned());
        }
        let Some(after) = &self.after else { return self.without_quorum(service, tasks) };
        if let Some(failover) = self.failovers.get(&service.id) {
            return failover.clone();
        }
        // The node has neither data nor a task of the service.
        if volumes.is_empty() && tasks.iter().all(|task| task.node != Some(self.node)) {
            return (LossEffect::Unaffected, String::new());
        }
        let (effect, mut detail) = self.replacement(after, service, tasks.len());
        // The detail is empty if there is nothing to explain, as for an unaffected service.
        if !detail.is_empty()
            && let Some(why) = self.failover_blocker(volumes)
        {
            detail += &format!("; no automatic failover: {}", why.to_fault().without_output());
        }
        (effect, detail)
    }

    /// True if each lost volume belongs to one member, and another member has its data on a node that is up.
    fn members_keep_data(&self, service: &Service, lost: &[&Volume]) -> bool {
        let view = self.before;
        let mounter = Mounter::of_service(service);
        let is_shared = |it: &&Volume| is_shared_by_slots(&mounter, it.name());
        if lost.is_empty() || lost.iter().any(is_shared) {
            return false;
        }
        let mut homes = members_by_node(view, service).into_keys();
        homes.any(|home| home != self.node && !view.is_down(home))
    }

    /// Why automatic failover would not work, for the first of the `volumes` that asks for it and has an obstacle.
    fn failover_blocker(&self, volumes: &[&Volume]) -> Option<FailoverFault> {
        let mut labeled = volumes.iter().filter(|it| it.policy().auto_failover.is_some());
        labeled.find_map(|it| blocker(self.before, it, self.observed.now))
    }

    /// What happens to the service if the managers lose their quorum with the node. `tasks` serve now.
    fn without_quorum(&self, service: &Service, tasks: &[&Task]) -> (LossEffect, String) {
        let stops = |why: &str| (LossEffect::Stops, why.to_owned());
        // A task with a lease, as for automatic failover, is stopped when no leader renews that, even on a healthy
        // node.
        if tasks.iter().any(|task| task.lease().is_some()) {
            return stops("its lease ends without a quorum");
        }
        // Only tasks on the lost node take connections, as the primary of a database does.
        let mut ready = tasks.iter().filter(|it| it.passes_readiness()).peekable();
        if ready.peek().is_some() && ready.all(|task| task.node == Some(self.node)) {
            return stops("its address does not move without a quorum");
        }
        let left = tasks.iter().filter(|it| it.node != Some(self.node)).count();
        if service.spec.min_serving_tasks() > left as u64 {
            return stops("no task is replaced without a quorum");
        }
        if left == tasks.len() {
            return (LossEffect::Unaffected, String::new());
        }
        let why = "without a quorum, the lost tasks still get their share of the requests";
        (LossEffect::Degraded, why.to_owned())
    }

    /// What happens to the service once the planner has replaced what it can. `serving_now` counts its tasks
    /// before the loss.
    fn replacement(
        &self,
        after: &Snapshot,
        service: &Service,
        serving_now: usize,
    ) -> (LossEffect, String) {
        let count_before = match self.broken_members(service) {
            // A member that restarts may be between two tasks, so count the members instead.
            Some(broken) => service.spec.member_count().saturating_sub(broken.len() as u64),
            None => serving_now as u64,
        };
        let (without_image, working): (Vec<&Task>, Vec<&Task>) = self
            .serving(after, service)
            .into_iter()
            .partition(|task| self.waits_for_image(service, task));
        let left = working.len() as u64;
        // Each lost task has a replacement.
        if left > 0 && left >= count_before {
            return self.moves(after, &working);
        }
        let why = match without_image.iter().find_map(|task| task.node) {
            Some(node) => no_image(after, node),
            None => self.why_unreplaced(after, service),
        };
        if left == 0 {
            return (LossEffect::Stops, why);
        }
        if left < service.spec.min_serving_tasks() {
            let members = service.spec.member_count();
            return (LossEffect::Stops, format!("only {left} of {members} members stay"));
        }
        (LossEffect::Degraded, format!("{left} of {count_before} tasks stay: {why}"))
    }

    /// Names the hosts of those `tasks` that only serve after the loss. Without any, the service is unaffected.
    fn moves(&self, after: &Snapshot, tasks: &[&Task]) -> (LossEffect, String) {
        let mut hosts = BTreeSet::new();
        for task in tasks {
            let served_before =
                self.before.task(&task.id).is_some_and(|real| real.status.is_healthy());
            if !served_before && let Some(node) = task.node {
                hosts.insert(node_name(after, node));
            }
        }
        if hosts.is_empty() {
            return (LossEffect::Unaffected, String::new());
        }
        (LossEffect::Moves, format!("to {}", Vec::from_iter(hosts).join(", ")))
    }

    /// Whether it is a simulated task whose node may not get the image.
    fn waits_for_image(&self, service: &Service, task: &Task) -> bool {
        self.before.task(&task.id).is_none()
            && task.node.is_some_and(|node| lacks_image(self.observed, service, node))
    }

    /// Why no other node takes over a lost task; empty if a new task waits without a reason.
    fn why_unreplaced(&self, after: &Snapshot, service: &Service) -> String {
        if service.spec.mode.is_global() {
            return "it is global".to_owned();
        }
        if let Some(volume) = self.volumes.get(&service.id).and_then(|it| it.first()) {
            return format!("volume {} is there", volume.name());
        }
        // Look for a replacement that the planner has created, but could not place.
        let waiting = after.tasks_of_service(&service.id).find(|it| it.wanted() && !it.may_run());
        let Some(task) = waiting else {
            return "its restart policy starts no other task".to_owned();
        };
        let Some(fault) = &task.status.fault else { return String::new() };
        fault.to_fault().without_output().with_advice()
    }

    /// The data in an image's `VOLUME` that no volume keeps. The next task starts without it.
    fn ephemeral_loss(&self, tasks: &[&Task]) -> String {
        let lost = tasks.iter().filter(|it| it.node == Some(self.node));
        let paths = lost.map(|it| it.ephemeral_paths()).find(|paths| !paths.is_empty());
        paths.map(|paths| format!("all in {}", paths.join(", "))).unwrap_or_default()
    }

    /// The largest loss among the volumes, in words; empty without volumes.
    fn data_loss(&self, volumes: &[&Volume]) -> String {
        let mut largest = None;
        for volume in volumes {
            // The volume has neither a standby copy nor a backup.
            let Some(loss) = self.age_of_newest_copy(volume) else { return "all".to_owned() };
            largest = largest.max(Some(loss));
        }
        let Some((age, source)) = largest else { return String::new() };
        format!("{} ({source})", human_duration(age).to_lowercase())
    }

    /// The period of writes that the volume would lose, and the words that say where that figure comes from; `None`
    /// if no copy is left.
    fn age_of_newest_copy(&self, volume: &Volume) -> Option<(Duration, &'static str)> {
        let activity = &volume.activity;
        let now = self.observed.now;
        if let Some(loss) = expected_loss(self.before, volume, now) {
            return Some((loss, "at most"));
        }
        if Recovery::of(self.before, volume)? == Recovery::Standby {
            return Some((now.since(activity.standby.as_ref()?.taken_at), "standby copy"));
        }
        let backup = activity.last_backup.as_ref()?;
        let wall_now = now.wall(self.observed.clock_ahead);
        Some((wall_now.since(backup.taken_at), "backup"))
    }
}

/// Marks each service as impaired that needs one which stops or fails over. A service keeps running when its
/// database stops, but it is of no use.
fn note_dependencies(view: &Snapshot, all: &mut [ServiceForecast]) {
    let effects: BTreeMap<String, LossEffect> =
        all.iter().map(|it| (it.name.clone(), it.effect)).collect();
    for forecast in all.iter_mut().filter(|it| it.effect != LossEffect::Stops) {
        let Some(service) = view.service_by_name(&forecast.name) else { continue };
        // The service wants no task, as when it is stopped or scaled to 0.
        if !view.tasks_of_service(&service.id).any(|it| it.wanted()) {
            continue;
        }
        let Some(clause) = worst_dependency(view, service, &effects) else { continue };
        // The worse effect is the smaller one.
        forecast.effect = forecast.effect.min(LossEffect::Impaired);
        if !forecast.detail.is_empty() {
            forecast.detail += "; ";
        }
        forecast.detail += &clause;
    }
}

/// A clause such as `it depends on db, which stops`; `None` unless a needed service stops or fails over.
/// `effects` are by service name.
fn worst_dependency(
    view: &Snapshot,
    service: &Service,
    effects: &BTreeMap<String, LossEffect>,
) -> Option<String> {
    let links = [
        ("it depends on", needed_by(view, service)),
        ("its routes need", needed_by_routes(view, service)),
    ];
    for (effect, fate) in [(LossEffect::Stops, "stops"), (LossEffect::FailsOver, "fails over")] {
        for (link, services) in &links {
            let mut names = services.iter().map(|needed| &needed.spec.annotations.name);
            if let Some(name) = names.find(|name| effects.get(*name) == Some(&effect)) {
                return Some(format!("{link} {name}, which {fate}"));
            }
        }
    }
    None
}
