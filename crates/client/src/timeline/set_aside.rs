//! Says how long the writes stay that a restore sets aside.

use std::time::Duration;

use swarm_types::Node;
use swarm_types::history::MIN_SET_ASIDE;
use swarm_types::object::node::NodeState;
use swarm_types::text::human_duration;

use crate::ClusterVolume;

/// The period of the history that the volume's current copy joins when a restore replaces it; `None` if it
/// stays as an old copy.
#[must_use]
pub fn set_aside_period(nodes: &[Node], volume: &ClusterVolume) -> Option<Duration> {
    let node = nodes.iter().find(|it| Some(it.id) == volume.node)?;
    let is_pooled = node.volume(volume.volume.name()).is_some_and(|it| it.is_pooled);
    if is_pooled && node.status.state == NodeState::Ready { volume.history } else { None }
}

/// The names of those `volumes` whose current copy a restore leaves as an old copy, which never expires.
#[must_use]
pub fn leaving_old_copies(nodes: &[Node], volumes: &[&ClusterVolume]) -> Vec<String> {
    let mut names = Vec::new();
    for volume in volumes {
        if volume.node.is_some() && set_aside_period(nodes, volume).is_none() {
            names.push(volume.volume.name().to_owned());
        }
    }
    names
}

/// What follows `sets aside` in a plan. `period` is the shortest [`set_aside_period`] of its volumes, and
/// `lasting` has those that are [`leaving_old_copies`].
#[must_use]
pub fn set_aside_text(period: Option<Duration>, lasting: &[String]) -> String {
    let mut kept = match period {
        Some(period) => format!("for {}", human_duration(period.max(MIN_SET_ASIDE)).to_lowercase()),
        None => "until you remove the old copies".to_owned(),
    };
    // Only some of the volumes have a history that takes the replaced data.
    if period.is_some() && !lasting.is_empty() {
        let names = lasting.join(", ");
        kept = format!("{kept}, but those to volume {names} until you remove the old copies");
    }
    format!("all later writes to the restored volumes, and keeps them {kept}")
}
