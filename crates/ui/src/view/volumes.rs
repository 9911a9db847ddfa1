//! The volumes with their backups, and the page of one.

use maud::{Html, html};
use swarm_client::{ClusterVolume, VolumeSnapshot, VolumeState, pool_use, volume_state};
use swarm_types::object::volume::VolumeScope;
use swarm_types::object::volume_operation::OperationOutcome;
use swarm_types::problem::Subject;
use swarm_types::text::{decimal_size, short_id};
use swarm_types::volume_policy::{BACKUP_KEEP_LABEL, BACKUP_SCHEDULE_LABEL};
use swarm_types::{Role, Timestamp, Volume};

use super::layout::Page;
use super::parts::{self, Tone, badge, card, empty, fact, message, node_link, service_link, time};
use super::{Scene, problems};
use crate::actions::{self, Target};
use crate::address::Address;
use crate::cluster::Cluster;

/// Maximum number of listed backups.
const MAX_SNAPSHOTS: usize = 100;

pub(super) fn list(scene: &Scene<'_>) -> Page {
    let cluster = scene.cluster;
    let volumes: Vec<&ClusterVolume> = cluster.volumes.iter().collect();
    let body = html! {
        (problems::list(cluster, &cluster.problems_where(|it| it.kind.subject() == Subject::Volume)))
        div.card id="volumes" {
            @if volumes.is_empty() {
                (empty("No volumes", html! { "A volume appears here when a service mounts it." }))
            } @else {
                (table(scene, &volumes))
            }
        }
    };
    Page::list("Volumes", body)
}

pub(super) fn table(scene: &Scene<'_>, volumes: &[&ClusterVolume]) -> Html {
    let rows = html! {
        @for listed in volumes {
            @let volume = &listed.volume;
            tr data-name=(volume.name()) {
                td.text {
                    a href=(Address::Volume(volume.name().to_owned())) { (parts::short_digests(volume.name())) }
                    (parts::fork_badge(volume.annotations.fork_source()))
                }
                td { (state(scene.cluster, listed)) }
                td data-label="on" { (place(scene.cluster, listed)) }
                td.text data-label="used by" { (services(listed)) }
                td data-label="history" { (history(listed)) }
                td data-label="standby" {
                    (standby(scene.cluster, volume).unwrap_or_else(|| html! { span.dim { "none" } }))
                }
                td data-label="last backup" { (last_backup(volume)) }
                td data-label="next backup" { (next_backup(listed, scene.now)) }
                td.end { (actions::buttons(scene.visitor, Target::Volume(listed))) }
            }
        }
    };
    let columns = [
        "Volume",
        "State",
        "Node",
        "Services",
        "History",
        "Standby",
        "Last backup",
        "Next backup",
        "",
    ];
    parts::table(&columns, rows)
}

fn state(cluster: &Cluster, listed: &ClusterVolume) -> Html {
    if let Some(operation) = listed.notable_operation() {
        return badge(Tone::Busy, &format!("{} runs", operation.kind.as_str()));
    }
    let tone = if listed.state == VolumeState::Ready { Tone::Good } else { Tone::Neutral };
    problems::worst(&cluster.problems_of(Subject::Volume, listed.volume.name()))
        .unwrap_or_else(|| badge(tone, volume_state(listed.state)))
}

fn place(cluster: &Cluster, listed: &ClusterVolume) -> Html {
    match listed.node {
        _ if listed.volume.scope == VolumeScope::PerNode => html! { "each node" },
        Some(id) if cluster.node(id).is_some() => node_link(cluster, Some(id)),
        _ => html! { (listed.hostname) },
    }
}

fn services(listed: &ClusterVolume) -> Html {
    html! { @for name in &listed.services { (service_link(name)) " " } }
}

fn history(listed: &ClusterVolume) -> Html {
    match listed.history_summary() {
        Some(summary) => html! { (summary) },
        None => html! { span.dim { "none" } },
    }
}

/// Node and age of the standby copy; `None` if the volume neither has nor needs one.
fn standby(cluster: &Cluster, volume: &Volume) -> Option<Html> {
    let Some(copy) = &volume.activity.standby else {
        return volume.policy().standby.map(|_| html! { span.dim { "none yet" } });
    };
    Some(html! { (node_link(cluster, Some(copy.node))) ", " (time(copy.wall_taken_at())) })
}

fn last_backup(volume: &Volume) -> Html {
    match &volume.activity.last_backup {
        Some(backup) => time(backup.taken_at),
        None => html! { span.dim { "never" } },
    }
}

fn next_backup(listed: &ClusterVolume, now: Timestamp) -> Html {
    let schedule = listed.backup_schedule.as_ref().and_then(|it| it.times());
    schedule
        .and_then(|it| it.next(now))
        .map_or_else(|| html! { span.dim { "not scheduled" } }, time)
}

/// When the stack of these volumes last started on its backups; `None` if nobody has asked for that.
pub(super) fn verification(cluster: &Cluster, volumes: &[&ClusterVolume]) -> Option<Html> {
    let mut rehearsals = cluster.rehearsals.iter();
    let last = rehearsals.find(|last| volumes.iter().any(|listed| last.verifies(&listed.volume)));
    if let Some(success) = last.and_then(|last| last.last_success.as_ref()) {
        let verdict = success.verdict.to_string();
        return Some(html! { (verdict) " " (time(success.ended_at)) ", " (success.details()) });
    }
    let is_scheduled = volumes.iter().any(|listed| listed.volume.policy().verify.is_some());
    (is_scheduled || last.is_some()).then(|| html! { span.dim { "never passed" } })
}

pub(super) fn page(scene: &Scene<'_>, name: &str) -> Option<Page> {
    let cluster = scene.cluster;
    let listed = cluster.volume(name)?;
    let volume = &listed.volume;
    let activity = &listed.volume.activity;
    let label = |key: &str| volume.annotations.labels.get(key).cloned().unwrap_or_default();
    let body = html! {
        (problems::list(cluster, &cluster.problems_of(Subject::Volume, name)))
        (progress(listed))
        dl.card.facts id="facts" {
            (fact("Node", place(cluster, listed)))
            (fact("Scope", volume.scope.as_str()))
            (fact("Services", services(listed)))
            (fact("History", history(listed)))
            (fact("Last backup", last_backup(volume)))
            (fact("Next backup", next_backup(listed, scene.now)))
            (fact("Verification", verification(cluster, &[listed]).unwrap_or_default()))
            (fact("Schedule", listed.backup_schedule.as_ref().map_or_else(|| label(BACKUP_SCHEDULE_LABEL), |it| it.line.clone())))
            (fact("Retention", label(BACKUP_KEEP_LABEL)))
            (fact("Pool", listed.pool(&cluster.nodes).map(pool_use).unwrap_or_default()))
            (fact("Standby copy", standby(cluster, volume).unwrap_or_default()))
            (fact("Standby's pool", listed.standby_pool(&cluster.nodes).map(pool_use).unwrap_or_default()))
        }
        (card("backups", "Backups", backups(scene, listed)))
        (old_copies(cluster, listed))
        @if !activity.outcomes.is_empty() {
            (card("operations", "Last operations", outcomes(volume, &activity.outcomes)))
        }
    };
    Some(Page {
        parents: vec![("Volumes".to_owned(), Address::Volumes)],
        badge: state(cluster, listed),
        controls: actions::buttons(scene.visitor, Target::Volume(listed)),
        ..Page::new(name, body)
    })
}

/// How far the running operation is; nothing without one.
fn progress(listed: &ClusterVolume) -> Html {
    html! {
        @if let Some(operation) = listed.notable_operation() {
            @let done = operation.progress.bytes;
            @let all = operation.progress.total_bytes;
            label.note id="progress" {
                b { "The " (operation.kind.as_str()) " runs" }
                @if all > 0 { ": " (decimal_size(done)) " of " (decimal_size(all)) }
                progress value=(done) max=(all.max(1)) {}
            }
        }
    }
}

fn backups(scene: &Scene<'_>, listed: &ClusterVolume) -> Html {
    match &scene.readings.snapshots {
        _ if listed.volume.activity.last_backup.is_none() => {
            let advice = html! { "They are nightly once the cluster has a repository. The label " code { (BACKUP_SCHEDULE_LABEL) } " changes that." };
            empty("No backups yet", advice)
        }
        _ if scene.visitor.rights.role == Role::Viewer => {
            empty("Not listed", html! { "A viewer may not read the repository." })
        }
        None if listed.node.is_none() => empty("Not listed", html! { "The volume has no node." }),
        None => empty("Reading the repository…", Html::default()),
        Some(Err(error)) => empty("The repository cannot be read", message(error)),
        Some(Ok(found)) => snapshots(found),
    }
}

fn snapshots(snapshots: &[VolumeSnapshot]) -> Html {
    let rows = html! {
        @for it in snapshots.iter().rev().take(MAX_SNAPSHOTS) {
            tr {
                td.mono { (short_id(&it.id)) }
                td { (time(it.time)) }
                td { (decimal_size(it.bytes)) @if !it.path.is_empty() { ", only " (it.path) } }
                td.mono { (it.origin) }
            }
        }
    };
    html! {
        (parts::table(&["Snapshot", "Taken", "Size", "Origin"], rows))
        (parts::more(snapshots.len(), MAX_SNAPSHOTS, None))
    }
}

fn old_copies(cluster: &Cluster, listed: &ClusterVolume) -> Html {
    let copies = listed.old_copies(&cluster.nodes);
    if copies.is_empty() {
        return Html::default();
    }
    let rows = html! {
        @for (node, copy) in copies {
            tr {
                td.text { (copy.name) }
                td data-label="on" { (node_link(cluster, Some(node))) }
                td.text { (listed.volume.why_left(&copy.name, copy.mark)) }
            }
        }
    };
    card("old-copies", "Old copies", parts::table(&["Copy", "Node", "Left"], rows))
}

fn outcomes(volume: &Volume, outcomes: &[OperationOutcome]) -> Html {
    let rows = html! {
        @for it in outcomes {
            tr {
                td { (it.kind.as_str()) }
                td.text {
                    @if it.fault.is_none() { (badge(Tone::Good, "succeeded")) }
                    @else { (badge(Tone::Bad, "failed")) }
                    @if let Some(fault) = &it.fault { p.dim { (message(&fault.with_advice())) } }
                    @for warning in &it.warnings { p.dim { (message(&warning.with_advice())) } }
                }
                td { (time(volume.meta.wall_time(it.ended_at))) }
            }
        }
    };
    parts::table(&["Operation", "Result", "Ended"], rows)
}
