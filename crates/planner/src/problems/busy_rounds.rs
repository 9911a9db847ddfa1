//! Standby rounds that keep a node busy for most of the time, as their sender or as their receiver.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::text::format_duration;
use swarm_types::volume_policy::{AUTO_FAILOVER_LABEL, STANDBY_LABEL};
use swarm_types::{NodeId, Volume};

use super::volumes;
use crate::data::copies::standby::usual_round_time;
use crate::data::placement::group::VolumeGroup;
use crate::facts::node_names::node_name;

/// Share of a node's time above which its rounds are reported, in percent.
const BUSY_PERCENT: u128 = 50;
/// At the suggested intervals, rounds take one part in this many of the time. That leaves a margin, because a
/// longer interval also makes each round larger.
const SUGGESTED_PARTS: u32 = 5;
/// The intervals that are suggested, before whole hours.
const INTERVALS: [(&str, u64); 9] = [
    ("5s", 5),
    ("10s", 10),
    ("30s", 30),
    ("1m", 60),
    ("2m", 120),
    ("5m", 300),
    ("15m", 900),
    ("30m", 1800),
    ("1h", 3600),
];

/// The rounds of one group.
#[derive(Clone, Copy)]
struct Rounds<'v> {
    /// The volume whose label sets the interval.
    volume: &'v Volume,
    interval: Duration,
    /// How long a round usually takes.
    time: Duration,
}

impl Rounds<'_> {
    /// The share of the time in which a round runs.
    fn percent(&self) -> u128 {
        (self.time.as_millis() * 100 / self.interval.as_millis().max(1)).min(100)
    }
}

/// A warning for the busiest group of each such node.
pub(super) fn problems(view: &Snapshot) -> Vec<Problem> {
    let mut nodes = Vec::from_iter(rounds_by_node(view));
    // If both ends are busy, the warning names the node on which the application runs. So senders come first.
    nodes.sort_by_key(|(node, rounds)| {
        let sends = rounds.iter().any(|group| group.volume.node == Some(*node));
        if sends { 0 } else { 1 }
    });
    let mut all = Vec::<Problem>::new();
    for problem in nodes.iter().filter_map(|(node, rounds)| problem(view, *node, rounds)) {
        // Both ends of a group's rounds yield a problem with the same key.
        let is_listed = all.iter().any(|listed| listed.key == problem.key);
        if !is_listed {
            all.push(problem);
        }
    }
    all
}

/// The rounds that each node sends or receives, one entry for each group.
fn rounds_by_node(view: &Snapshot) -> BTreeMap<NodeId, Vec<Rounds<'_>>> {
    let mut labeled =
        Vec::from_iter(view.volumes().filter_map(|it| Some((it.policy().standby?, &**it))));
    // A round copies a whole group of volumes, so each group is counted once: under its volume with the shortest
    // interval.
    labeled.sort_by_key(|(interval, _)| *interval);
    let mut covered = BTreeSet::new();
    let mut by_node = BTreeMap::<_, Vec<_>>::new();
    for (interval, volume) in labeled {
        // Skip a volume that has had too few rounds to time, or has no standby copy.
        let Some(time) = usual_round_time(volume) else { continue };
        let Some(standby) = &volume.activity.standby else { continue };
        if covered.contains(&volume.id) {
            continue;
        }
        let group = VolumeGroup::of(view, volume);
        covered.extend(group.volumes.iter().map(|it| it.id));
        let nodes = Vec::from_iter(volume.node.into_iter().chain([standby.node]));
        // Rounds pause without a service, and while one of their nodes is down.
        if group.services.is_empty() || nodes.iter().any(|it| view.is_down(*it)) {
            continue;
        }
        for node in nodes {
            by_node.entry(node).or_default().push(Rounds { volume, interval, time });
        }
    }
    by_node
}

/// A warning about the node's busiest group, if `all` its rounds take more than [`BUSY_PERCENT`] of its time.
fn problem(view: &Snapshot, node: NodeId, all: &[Rounds<'_>]) -> Option<Problem> {
    let percent = all.iter().map(Rounds::percent).sum::<u128>().min(100);
    if percent <= BUSY_PERCENT {
        return None;
    }
    let Rounds { volume, interval, time } = *all.iter().max_by_key(|it| it.percent())?;
    let name = volume.name();
    // The text shows the time rounded up to tenths of a second.
    let tenths = u32::try_from(time.as_millis().div_ceil(100)).unwrap_or(u32::MAX);
    let text = format!(
        "standby rounds keep {} busy for {percent}% of the time: a round of volume {name} takes {}, and \
         is due every {}",
        node_name(view, node),
        format_duration(Duration::from_millis(100) * tenths),
        format_duration(interval)
    );
    // Suggest an interval at which all of the node's groups together take one part in `SUGGESTED_PARTS` of its
    // time, assuming that each is as slow as this one.
    let groups = u32::try_from(all.len()).unwrap_or(u32::MAX);
    let needed = time.saturating_mul(SUGGESTED_PARTS).saturating_mul(groups).max(interval);
    let longer = interval_above(needed);
    let mut advice = format!(
        "if a failover may lose more writes, set a longer interval: `swarm volume update --label-add \
         {STANDBY_LABEL}={longer} {name}`"
    );
    if volume.policy().auto_failover.is_some() {
        advice += &format!("; {AUTO_FAILOVER_LABEL} must stay well above it");
    }
    let key = format!("{}/busy_rounds", volumes::key(volume));
    let busy = volumes::of_volume(volume, key, ProblemKind::Standby, &text, &advice);
    Some(Problem { severity: Severity::Warning, ..busy })
}

/// The shortest of the usual intervals that is longer than `time`, as a label's value.
fn interval_above(time: Duration) -> String {
    for (text, seconds) in INTERVALS {
        if Duration::from_secs(seconds) > time {
            return text.to_owned();
        }
    }
    format!("{}h", time.as_secs() / 3600 + 1)
}
