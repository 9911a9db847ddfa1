//! Outages: the stacks with a service that is not serving, and the action that fixes it.

use std::time::Duration;

use maud::{Html, html};
use swarm_client::{ClusterVolume, ServiceRow};
use swarm_types::fault::Fault;
use swarm_types::problem::{Problem, ProblemKind, Severity, Subject};

use super::parts::{message, more, service_link, time};
use super::{Scene, problems};
use crate::actions::{self, Target};
use crate::address::Address;
use crate::cluster::{Cluster, name, name_in_stack, stack};

/// Maximum number of cards. The list of problems has the rest.
const MAX_OUTAGES: usize = 6;
/// How long the managers may need to notice a lost node, including an election.
const DETECTION_TIME: Duration = Duration::from_secs(15);

/// A service that does not serve.
struct Outage<'a> {
    row: &'a ServiceRow,
    problem: &'a Problem,
    /// The root cause, which may be `problem` itself.
    root: &'a Problem,
    /// A volume that its tasks, or those of a service that it needs, cannot use.
    volume: Option<&'a ClusterVolume>,
}

impl<'a> Outage<'a> {
    fn of(cluster: &'a Cluster, row: &'a ServiceRow) -> Option<Self> {
        let stops_serving = |it: &&Problem| match it.kind {
            ProblemKind::ShortOfTasks | ProblemKind::Unhealthy => {
                row.running < row.service.spec.min_serving_tasks()
            }
            // In a crash loop, a single task runs only briefly.
            ProblemKind::CrashLoop => row.running == 0 || row.desired == 1,
            ProblemKind::Route | ProblemKind::RouteFailing | ProblemKind::NotReady => true,
            _ => false,
        };
        let problems = cluster.problems_of(Subject::Service, name(row)).into_iter();
        let problem = problems.filter(|it| it.severity == Severity::Fault).find(stops_serving)?;
        let root = cluster.problems.iter().find(|it| Some(&it.key) == problem.cause.as_ref());
        let root = root.unwrap_or(problem);
        let incident =
            cluster.problems_where(|it| it.key == root.key || it.cause.as_ref() == Some(&root.key));
        let unusable = incident.into_iter().filter(|it| it.kind == ProblemKind::VolumeUnavailable);
        let volumes = unusable.filter_map(|it| cluster.volume(&it.object));
        let volume = volumes
            .filter(|it| it.volume.stack == stack(row) || is_mounted(it, row))
            .min_by_key(|it| !is_mounted(it, row));
        Some(Self { row, problem, root, volume })
    }

    /// Whether the stack is of no use without the service.
    fn is_vital(&self, cluster: &Cluster, stack: &[ServiceRow]) -> bool {
        let spec = &self.row.service.spec;
        let mut dependencies = stack.iter().flat_map(|it| &it.service.spec.depends_on);
        let mut routes = cluster.routes.iter().filter(|it| it.stack == spec.annotations.stack());
        self.volume.is_some()
            || spec.is_routed() && !routes.any(|it| it.is_served())
            || !spec.endpoint.ports.is_empty()
            || stack.len() == 1
            || dependencies.any(|it| it.service == name(self.row))
    }

    /// Whether the root is only a symptom, and so new that a node may have died without the managers knowing.
    fn may_have_unknown_cause(&self, scene: &Scene<'_>) -> bool {
        use ProblemKind::{CrashLoop, NotReady, ShortOfTasks, Unhealthy};
        let is_new = self.root.since.is_some_and(|at| scene.now.since(at) < DETECTION_TIME);
        is_new
            && scene.cluster.nodes.len() > 1
            && matches!(self.root.kind, CrashLoop | NotReady | ShortOfTasks | Unhealthy)
    }

    /// The service that has the root cause.
    fn culprit(&self, cluster: &'a Cluster) -> Option<&'a ServiceRow> {
        if self.root.kind.subject() != Subject::Service {
            return None;
        }
        cluster.service(&self.root.object)
    }

    fn cause(&self, cluster: &'a Cluster) -> String {
        if let Some(volume) = self.volume {
            let user = if is_mounted(volume, self.row) {
                self.row
            } else {
                cluster.services.iter().find(|it| is_mounted(volume, it)).unwrap_or(self.row)
            };
            return match volume.hostname.as_str() {
                "" => format!("{} cannot use its data", name_in_stack(user)),
                host => format!("the data of {} is on {host}", name_in_stack(user)),
            };
        }
        if self.root.kind == ProblemKind::DeploymentFailed {
            return format!("the release of {} has failed", name_in_stack(self.row));
        }
        let Some(service) = self.culprit(cluster).map(name_in_stack) else {
            return self.root.text.clone();
        };
        match self.root.kind {
            ProblemKind::CrashLoop => format!("{service} crashes"),
            ProblemKind::Unhealthy => format!("{service} is unhealthy"),
            ProblemKind::NotReady => format!("{service} has no ready task"),
            ProblemKind::ShortOfTasks => format!("{service} does not run"),
            ProblemKind::UpdatePaused => format!("the update of {service} has failed"),
            _ => format!("requests to {service} fail"),
        }
    }
}

fn is_mounted(volume: &ClusterVolume, row: &ServiceRow) -> bool {
    volume.services.iter().any(|it| it == name(row))
}

/// A card for each stack with an outage, or `only` for that stack. A service without a stack has its own.
pub(super) fn list(scene: &Scene<'_>, only: Option<&str>) -> Html {
    let stacks = scene.cluster.stacks().filter(|(name, _)| only.is_none_or(|it| it == *name));
    let groups = stacks.flat_map(|(name, rows)| rows.chunk_by(move |_, _| !name.is_empty()));
    let cards: Vec<Html> = groups.filter_map(|rows| card(scene, rows)).collect();
    html! {
        @for card in cards.iter().take(MAX_OUTAGES) { (card) }
        (more(cards.len(), MAX_OUTAGES, Some(&Address::Stacks)))
    }
}

fn card(scene: &Scene<'_>, rows: &[ServiceRow]) -> Option<Html> {
    let mut outages: Vec<_> = rows.iter().filter_map(|it| Outage::of(scene.cluster, it)).collect();
    // Causes come before their effects.
    outages.sort_by_key(|it| {
        (!it.volume.is_some_and(|volume| is_mounted(volume, it.row)), it.problem.cause.is_some())
    });
    let (first, others) = outages.split_first()?;
    let subject = Some(stack(first.row)).filter(|it| !it.is_empty()).unwrap_or(name(first.row));
    let state = if outages.iter().any(|it| it.is_vital(scene.cluster, rows)) {
        "down"
    } else {
        "partly down"
    };
    let is_explained = !first.may_have_unknown_cause(scene);
    Some(html! {
        section.outage.bad id={ "outage-" (name(first.row)) } {
            header {
                h2 { (subject) " is " (state) @if is_explained { ": " (first.cause(scene.cluster)) } }
                @if let Some(since) = first.problem.since { (time(since)) }
            }
            @if is_explained {
                (cure(scene, first))
            } @else {
                p.clamp { (message(&first.root.text)) }
                p.dim { "This has just begun. The managers need a few seconds to rule out a lost node." }
            }
            @if !others.is_empty() {
                p.dim { "Also affected:" @for it in others { " " (service_link(name(it.row))) } }
            }
        }
    })
}

/// The action for the root cause. An effect gets no buttons: a restart or a rollback would not help it.
fn cure<'a>(scene: &Scene<'a>, outage: &Outage<'a>) -> Html {
    let Some(listed) = outage.volume else {
        let culprit = outage.culprit(scene.cluster);
        let root = outage.root;
        let is_release = root.kind == ProblemKind::DeploymentFailed;
        let mut deployments = scene.cluster.deployments.iter();
        let has_earlier = deployments.any(|it| it.stack == root.stack && it.revision > 1);
        // The heading has the text of any other root cause.
        let described = if is_release || culprit.is_some() { root } else { outage.problem };
        return html! {
            p.clamp { (message(&described.text)) }
            (problems::remedies(&outage.root.advice))
            @if let Some(row) = culprit { (actions::buttons(scene.visitor, Target::Service(row))) }
            @if is_release && has_earlier { (actions::buttons(scene.visitor, Target::Stack(&root.stack))) }
        };
    };
    let advice = listed.problem.as_ref().map(|fault| fault.to_fault().advice).unwrap_or_default();
    let activity = &listed.volume.activity;
    let standby = listed.failover_node.and(activity.standby.as_ref());
    let backup = listed.restore_node.and(activity.last_backup.as_ref());
    html! {
        @if standby.is_none() && backup.is_none() {
            @if let Some(fault) = listed.problem.as_ref().map(Fault::from) {
                p { (message(&fault.to_string())) }
                @if let Some(advice) = fault.first_advice() { (problems::remedies(advice)) }
            }
            @if actions::offers_reset(listed) { (actions::buttons(scene.visitor, Target::Volume(listed))) }
        } @else {
            p {
                "No task can reach that data. To fix that, "
                @if let Some(first) = advice.remedies().first() { (message(&first.to_string())) ", or " }
                "continue with an older copy:"
            }
            ul {
                @if let Some(it) = standby { li { "the standby copy, taken " (time(it.wall_taken_at())) } }
                @if let Some(it) = backup { li { "the last backup, taken " (time(it.taken_at)) } }
            }
            (actions::buttons(scene.visitor, Target::Volume(listed)))
        }
    }
}
