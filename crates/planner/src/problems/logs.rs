//! Problems of the logs that `swarm.volume.log` keeps outside the pool.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::advice::Advice;
use swarm_types::fault::{CopyFault, Fault};
use swarm_types::object::node::NodeState;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::volume_policy::LOG_LABEL;
use swarm_types::{ClusterTime, Volume};

use super::nodes;
use super::volumes::{key, of_volume, removal};
use crate::VolumeStatus;
use crate::data::copies::pool::{log_awaits_stop, reported};

/// How long a task is healthy before its log counts as missing. A task without a check is healthy at once.
const APPEARANCE_TIME: Duration = Duration::from_secs(30);

/// The problem that the log of the current copy is damaged, missing or misplaced, or else the suggestion of a label.
pub(super) fn problem(view: &Snapshot, status: &VolumeStatus, now: ClusterTime) -> Option<Problem> {
    let volume = &*status.volume;
    let name = volume.name();
    let copy = reported(view, volume)?;
    if let Some(reason) = copy.log_damage.clone() {
        let fault = CopyFault::LogDamaged { volume: name.to_owned(), reason };
        let key = format!("{}/log_damaged", key(volume));
        let damaged =
            of_volume(volume, key, ProblemKind::VolumeUnavailable, &fault.to_string(), "");
        return Some(damaged.with_fault(Fault::from(&fault)));
    }
    if status.services.is_empty() || !copy.is_pooled || log_awaits_stop(view, volume) {
        return None;
    }
    let restart = "to move it now, run `swarm service update --force SERVICE`, which stops it for a short \
                   time; no other container may use the volume, and the node's disk must have room";
    let Some(path) = &volume.policy().log else {
        if copy.log.is_some() {
            let text = format!("the log of volume {name} returns to the pool at the next start");
            return Some(warning(volume, "log", &text, restart));
        }
        // The label is refused for such a volume, such as a fork's, although it may be in the pool.
        if !volume.policy().needs_pool() {
            return None;
        }
        let busy = copy.busy_log.as_ref()?;
        let text =
            format!("volume {name} has the busy log {busy} in the pool, which slows its commits");
        let advice =
            format!("add the label {LOG_LABEL} with that path; this hint ends after a day");
        return Some(warning(volume, "busy_log", &text, &advice));
    };
    if copy.log.as_ref() == Some(path) || !has_been_healthy(view, name, now) {
        return None;
    }
    if copy.missing_log.as_ref() == Some(path) {
        let text = format!("the log {path} has not appeared in volume {name}");
        let advice = format!(
            "set {LOG_LABEL} to a folder with files, relative to the top of the volume and without links"
        );
        return Some(warning(volume, "missing_log", &text, &advice));
    }
    let text = format!("the log {path} of volume {name} leaves the pool at the next start");
    Some(warning(volume, "log", &text, restart))
}

/// A warning for each old copy that its node keeps because its log is damaged.
pub(super) fn damaged_old_copies(view: &Snapshot) -> Vec<Problem> {
    let mut all = Vec::new();
    for node in view.nodes().filter(|node| node.status.state == NodeState::Ready) {
        for copy in node.volumes.iter().filter(|copy| copy.log_damage.is_some()) {
            let name = &copy.name;
            let Some(volume) = copy.mark.and_then(|mark| view.volume(&mark.volume)) else {
                continue;
            };
            // Any other copy is the current one, or is listed as stale.
            if volume.spare_copy(node.id, name, copy.mark).is_none_or(|it| it.is_moved()) {
                continue;
            }
            let host = node.reference(view.namesakes(node));
            let key = format!("{}/damaged_copy/{name}", nodes::key(node.id));
            let text = format!("the old copy {name} on {host} stays, because its log is damaged");
            let advice = Advice::of([removal(&host, name)]);
            let old = of_volume(volume, key, ProblemKind::StaleCopy, &text, "");
            all.push(Problem { severity: Severity::Warning, advice, ..old });
        }
    }
    all
}

fn has_been_healthy(view: &Snapshot, volume: &str, now: ClusterTime) -> bool {
    view.tasks_mounting(volume).any(|task| {
        task.status.is_healthy() && now.since(task.status.applied_at) >= APPEARANCE_TIME
    })
}

fn warning(volume: &Volume, suffix: &str, text: &str, advice: &str) -> Problem {
    let key = format!("{}/{suffix}", key(volume));
    let problem = of_volume(volume, key, ProblemKind::Conversion, text, advice);
    Problem { severity: Severity::Warning, ..problem }
}
