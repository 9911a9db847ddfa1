//! Forecasts the effect of losing a host. The real planner decides where tasks go, on a copy of the state.

mod simulation;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::FailoverFault;
use swarm_types::forecast::{Forecast, LossEffect, ServiceForecast};
use swarm_types::text::human_duration;
use swarm_types::{Node, NodeId, Service, ServiceId, Task, Volume};

use crate::Observations;
use crate::facts::mounts::{Mounter, is_shared_by_slots};
use crate::facts::node_names::node_name;
use crate::facts::required_services::{needed_by, needed_by_routes};
use crate::fit::node_info::NodeSet;
use crate::fit::services::group_refusal;
use crate::plan::disruption::broken_slots;
use crate::volumes::failover::{blocker, expected_loss};
use crate::volumes::group::VolumeGroup;
use crate::volumes::members::members_by_node;
use crate::volumes::recovery::Recovery;

/// The effects if `node` died now, in addition to the nodes that are down. Takes time in proportion to
/// the number of all tasks.
#[must_use]
pub fn forecast(view: &Snapshot, observed: &Observations, node: &Node) -> Forecast {
    let has_vote = node.is_manager() && !observed.unreachable.contains_key(&node.id);
    let left = observed.voters.saturating_sub(observed.unreachable.len() + usize::from(has_vote));
    let mut forecast =
        Forecast { voters: observed.voters as u64, voters_left: left as u64, services: Vec::new() };
    let after = forecast.keeps_quorum().then(|| simulation::without(view, node, observed.now));
    let mut volumes = BTreeMap::<_, Vec<&Volume>>::new();
    for volume in
        view.volumes_concerning(node.id).filter(|it| it.node == Some(node.id) && it.copy.has_data())
    {
        for (service, _) in VolumeGroup::of(view, volume).services {
            volumes.entry(service.id).or_default().push(volume);
        }
    }
    let failovers =
        after.as_ref().map(|it| failovers(view, it, node.id, observed)).unwrap_or_default();
    let loss = Loss { before: view, after, observed, node: node.id, volumes, failovers };
    forecast.services.extend(view.services().filter_map(|it| loss.of_service(it)));
    note_dependencies(view, &mut forecast.services);
    forecast.services.sort_by(|a, b| (a.effect, &a.name).cmp(&(b.effect, &b.name)));
    forecast
}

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

/// A standby node may lack room, also because of an earlier failover.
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
        let standby = expected_loss(before, volume, now).and(volume.activity.standby.as_ref());
        let Some(target) = standby.and_then(|it| after.node(&it.node)) else { continue };
        let services = VolumeGroup::of(before, volume).services;
        let host = node_name(after, target.id);
        if services.iter().all(|(service, _)| all.contains_key(&service.id)) {
            continue;
        }
        let outcome = match group_refusal(after, &mut nodes, &services, target) {
            Some((_, filter)) => {
                (LossEffect::Stops, format!("its standby copy is on {host}: {}", filter.explain(1)))
            }
            None => (LossEffect::FailsOver, format!("to its standby copy on {host}")),
        };
        for (service, _) in &services {
            let outcome = match outcome.0 {
                LossEffect::FailsOver if lacks_image(observed, service, target.id) => {
                    (LossEffect::Stops, no_image(after, target.id))
                }
                _ => outcome.clone(),
            };
            all.insert(service.id, outcome);
        }
    }
    all
}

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

    /// The task of each slot that serves on a node that is up. Simulated tasks, successors of healthy tasks
    /// and members that only restart are assumed to get healthy.
    fn serving<'v>(&self, view: &'v Snapshot, service: &'v Service) -> Vec<&'v Task> {
        let broken = self.broken_members(service);
        let slot = |task: &Task| (task.slot, if task.template.global { task.node } else { None });
        let healthy = self.before.tasks_of_service(&service.id).filter(|it| it.status.is_healthy());
        let healthy: BTreeSet<_> = healthy.map(AsRef::as_ref).map(slot).collect();
        let is_healthy = |task: &Task| match &broken {
            Some(broken) => !broken.contains(&task.slot),
            None if self.before.task(&task.id).is_none() => true,
            None => task.status.is_healthy() && healthy.contains(&slot(task)),
        };
        let tasks = view.tasks_of_service(&service.id).map(AsRef::as_ref);
        let tasks = tasks.filter(|it: &&Task| {
            it.wanted() && it.may_run() && !view.is_lost(it) && is_healthy(it)
        });
        let slots = tasks.map(|it| (slot(it), it));
        BTreeMap::from_iter(slots).into_values().collect()
    }

    fn of_service(&self, service: &Service) -> Option<ServiceForecast> {
        let volumes = self.volumes.get(&service.id).map_or(&[][..], Vec::as_slice);
        let tasks = self.serving(self.before, service);
        // A job, or a service that doesn't serve, has only its data to lose.
        if volumes.is_empty() && (tasks.is_empty() || service.job.is_some()) {
            return None;
        }
        let (effect, detail) = self.effect(service, &tasks, volumes);
        let data_loss = match effect {
            LossEffect::Degraded if service.spec.has_members() => "a member's copy".to_owned(),
            LossEffect::Stops if self.members_keep_data(service, volumes) => {
                "a member's copy".to_owned()
            }
            _ if volumes.is_empty() => self.ephemeral_loss(&tasks),
            _ => self.data_loss(volumes),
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
        if service.job.is_none() && !self.before.tasks_of_service(&service.id).any(|it| it.wanted())
        {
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
        !lost.is_empty()
            && !lost.iter().any(is_shared)
            && members_by_node(view, service)
                .into_keys()
                .any(|it| it != self.node && !view.is_down(it))
    }

    /// Why the first of the volumes with automatic failover would stay on the node.
    fn failover_blocker(&self, volumes: &[&Volume]) -> Option<FailoverFault> {
        let mut labeled = volumes.iter().filter(|it| it.policy().auto_failover.is_some());
        labeled.find_map(|it| blocker(self.before, it, self.observed.now))
    }

    fn without_quorum(&self, service: &Service, tasks: &[&Task]) -> (LossEffect, String) {
        let stops = |why: &str| (LossEffect::Stops, why.to_owned());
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

    fn replacement(
        &self,
        after: &Snapshot,
        service: &Service,
        count: usize,
    ) -> (LossEffect, String) {
        // A member that restarts may be between two tasks.
        let count = self.broken_members(service).map_or(count as u64, |broken| {
            service.spec.member_count().saturating_sub(broken.len() as u64)
        });
        let (stuck, tasks): (Vec<&Task>, Vec<&Task>) = self
            .serving(after, service)
            .into_iter()
            .partition(|it| self.waits_for_image(service, it));
        if tasks.len() as u64 >= count.max(1) {
            let new = tasks
                .iter()
                .filter(|it| self.before.task(&it.id).is_none_or(|real| !real.status.is_healthy()));
            let hosts: BTreeSet<_> =
                new.filter_map(|it| Some(node_name(after, it.node?))).collect();
            return if hosts.is_empty() {
                (LossEffect::Unaffected, String::new())
            } else {
                (LossEffect::Moves, format!("to {}", Vec::from_iter(hosts).join(", ")))
            };
        }
        let why = match stuck.iter().find_map(|it| it.node) {
            Some(node) => no_image(after, node),
            None => self.why_unreplaced(after, service),
        };
        match tasks.len() {
            0 => (LossEffect::Stops, why),
            left if service.spec.min_serving_tasks() > left as u64 => (
                LossEffect::Stops,
                format!("only {left} of {} members stay", service.spec.member_count()),
            ),
            left => (LossEffect::Degraded, format!("{left} of {count} tasks stay: {why}")),
        }
    }

    /// Whether it is a simulated task whose node may not get the image.
    fn waits_for_image(&self, service: &Service, task: &Task) -> bool {
        self.before.task(&task.id).is_none()
            && task.node.is_some_and(|node| lacks_image(self.observed, service, node))
    }

    fn why_unreplaced(&self, after: &Snapshot, service: &Service) -> String {
        if service.spec.mode.is_global() {
            return "it is global".to_owned();
        }
        if let Some(volume) = self.volumes.get(&service.id).and_then(|it| it.first()) {
            return format!("volume {} is there", volume.name());
        }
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

    /// The largest loss among the volumes.
    fn data_loss(&self, volumes: &[&Volume]) -> String {
        let ages: Option<Vec<_>> = volumes.iter().map(|it| self.age_of_newest_copy(it)).collect();
        match ages.map(|it| it.into_iter().max()) {
            None => "all".to_owned(),
            Some(None) => String::new(),
            Some(Some((age, copy))) => format!("{} ({copy})", human_duration(age).to_lowercase()),
        }
    }

    fn age_of_newest_copy(&self, volume: &Volume) -> Option<(Duration, &'static str)> {
        let activity = &volume.activity;
        let now = self.observed.now;
        if let Some(loss) = expected_loss(self.before, volume, now) {
            return Some((loss, "at most"));
        }
        if Recovery::of(self.before, volume)? == Recovery::Standby {
            return Some((now.since(activity.standby.as_ref()?.taken_at), "standby copy"));
        }
        Some((
            now.wall(self.observed.clock_ahead).since(activity.last_backup.as_ref()?.taken_at),
            "backup",
        ))
    }
}

/// A service keeps running when its database stops, but it is of no use.
fn note_dependencies(view: &Snapshot, all: &mut [ServiceForecast]) {
    let effects: BTreeMap<String, LossEffect> =
        all.iter().map(|it| (it.name.clone(), it.effect)).collect();
    for forecast in all.iter_mut().filter(|it| it.effect != LossEffect::Stops) {
        let Some(service) = view.service_by_name(&forecast.name) else { continue };
        if !view.tasks_of_service(&service.id).any(|it| it.wanted()) {
            continue;
        }
        let own = needed_by(view, service).into_iter().map(|it| ("it depends on", it));
        let of_routes =
            needed_by_routes(view, service).into_iter().map(|it| ("its routes need", it));
        let needed = own.chain(of_routes).filter_map(|(link, it)| {
            let (name, effect) = effects.get_key_value(&it.spec.annotations.name)?;
            Some((*effect, link, name))
        });
        let (link, name, fate) = match needed.min_by_key(|(effect, ..)| *effect) {
            Some((LossEffect::Stops, link, name)) => (link, name, "stops"),
            Some((LossEffect::FailsOver, link, name)) => (link, name, "fails over"),
            _ => continue,
        };
        forecast.effect = forecast.effect.min(LossEffect::Impaired);
        let separator = if forecast.detail.is_empty() { "" } else { "; " };
        forecast.detail += &format!("{separator}{link} {name}, which {fate}");
    }
}
