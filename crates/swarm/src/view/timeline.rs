//! The snapshots of a volume or a stack as lists, and a restore's plan as JSON.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use swarm_client::timeline::{RestorePlan, SavedState, Subject, Timeline};
use swarm_types::Timestamp;
use swarm_types::text::{decimal_size, short_id};

use super::{ago, moment};
use crate::output::{List, ListKind, Printer, Row};

/// For the help of both lists.
pub(crate) const KINDS: &str = "Kinds:
  periodic  History, taken every minute and thinned later; needs the label swarm.volume.history
  release   History, taken before a release
  replaced  History, set aside by a restore
  removed   History, taken when the volume was removed
  old copy  Left on a node by a restore, a failover, a reset or a move
  backup    In the backup repository. Only this kind survives the loss of the cluster's disks";

const OF_VOLUME: ListKind = ListKind {
    table: "{{.ID}}\t{{.Kind}}\t{{.Time}}\t{{.Created}}",
    headers: &[
        ("ID", "ID"),
        ("Kind", "KIND"),
        ("Time", "TIME"),
        ("From", "FROM"),
        ("Until", "UNTIL"),
        ("Created", "CREATED"),
        ("Revision", "REVISION"),
        ("Nodes", "NODES"),
        ("Size", "SIZE"),
        ("Origin", "ORIGIN"),
        ("Cluster", "CLUSTER"),
        ("Images", "IMAGES"),
        ("Path", "PATH"),
        ("Backup", "BACKUP"),
    ],
    raw: &[
        ("id", "{{.ID}}"),
        ("kind", "{{.Kind}}"),
        ("time", "{{.Time}}"),
        ("size", "{{.Size}}"),
        ("path", "{{.Path}}"),
    ],
    quiet: "{{.ID}}",
    config_key: "snapshotsFormat",
};

const OF_STACK: ListKind = ListKind {
    table: "{{.ID}}\t{{.Kind}}\t{{.Time}}\t{{.Created}}\t{{.Revision}}\t{{.Volumes}}",
    headers: &[
        ("ID", "ID"),
        ("Kind", "KIND"),
        ("Time", "TIME"),
        ("From", "FROM"),
        ("Until", "UNTIL"),
        ("Created", "CREATED"),
        ("Revision", "REVISION"),
        ("Volumes", "VOLUMES"),
    ],
    raw: &[
        ("id", "{{.ID}}"),
        ("kind", "{{.Kind}}"),
        ("time", "{{.Time}}"),
        ("volumes", "{{.Volumes}}"),
    ],
    quiet: "{{.ID}}",
    config_key: "stackSnapshotsFormat",
};

/// Warns of what could not be read. Fails if that leaves nothing, which a script would take for no snapshots.
pub(crate) fn report_gaps(timeline: &Timeline, out: &mut Printer) -> anyhow::Result<()> {
    let gaps = Vec::from_iter(timeline.gaps.iter().map(ToString::to_string));
    if timeline.states.is_empty() {
        anyhow::ensure!(gaps.is_empty(), gaps.join("\n"));
        let subject = &timeline.subject;
        let why = match subject {
            Subject::Stack(_) if timeline.volumes.is_empty() => {
                "it has no volumes; `swarm volume snapshots VOLUME` lists a removed volume's backups"
            }
            _ => "none was taken, or they were deleted",
        };
        out.warn(format_args!("found no snapshots of {subject}: {why}"));
    }
    out.warn_once(&gaps);
    Ok(())
}

/// One row for each state of a volume, with all nodes that have it.
pub(crate) fn of_volume(states: &[SavedState], now: Timestamp) -> List {
    let mut by_id: BTreeMap<&str, (&SavedState, Vec<&str>)> = BTreeMap::new();
    for state in states {
        by_id.entry(&state.id).or_insert((state, Vec::new())).1.push(&state.host);
    }
    let mut unique = Vec::from_iter(by_id.into_values());
    unique.sort_by_key(|(state, _)| state.from);
    let rows = unique.into_iter().map(|(state, mut hosts)| {
        hosts.sort_unstable();
        let size = state.backup.as_ref().map(|it| decimal_size(it.bytes));
        let backup = state.backup.clone().unwrap_or_default();
        times(state.from, state.until, now)
            .with("ID", short_id(&state.id))
            .with("Kind", state.kind.as_str())
            .with("Revision", state.revision.map(|it| it.number.to_string()).unwrap_or_default())
            .with("Nodes", hosts.join(", "))
            .with("Size", size.unwrap_or_default())
            .with("Origin", backup.origin)
            .with("Cluster", format!("{:.8}", backup.cluster))
            .with("Images", backup.images.join(","))
            .with("Path", backup.path)
            .with("Backup", backup.backup)
    });
    let optional = ["Revision", "Nodes", "Size", "Origin", "Cluster", "Path"];
    List::new(&OF_VOLUME, rows.collect()).with_optional_columns(&optional, "")
}

/// One row for the states that were saved together.
pub(crate) fn of_stack(timeline: &Timeline, now: Timestamp) -> List {
    let rows = timeline.moments().into_iter().map(|it| {
        times(it.from, it.until, now)
            .with("ID", short_id(&it.id))
            .with("Kind", it.kind.as_str())
            .with("Revision", it.revision.map(|it| it.to_string()).unwrap_or_default())
            .with("Volumes", it.volumes.join(", "))
    });
    List::new(&OF_STACK, rows.collect())
}

/// Tables have the local time, because `--at` reads a time without a zone as local.
fn times(from: Timestamp, until: Timestamp, now: Timestamp) -> Row {
    let second = jiff::Timestamp::from_second(from.0 / 1_000_000_000).unwrap_or_default();
    Row::new([
        ("Time", second.to_string()),
        ("From", moment::nine_digits(from)),
        ("Until", moment::nine_digits(until)),
        ("Created", ago(from, now)),
    ])
    .in_tables("Time", moment::with_zone(from))
}

/// The fields of the event `restore-plan`.
pub(crate) fn plan_json(plan: &RestorePlan) -> Value {
    let volumes = plan.choice.states.iter().map(|it| {
        json!({
            "Name": it.volume,
            "Snapshot": short_id(&it.id),
            "Kind": it.kind.as_str(),
            "Node": Some(&it.host).filter(|host| !host.is_empty()),
            "From": moment::nine_digits(it.from),
            "Until": moment::nine_digits(it.until),
        })
    });
    let unchanged = plan.choice.unchanged.iter();
    let unchanged =
        unchanged.map(|it| json!({ "Name": it.volume, "Reason": it.reason.to_string() }));
    json!({
        "Stack": plan.request.stack,
        "Revision": plan.outcome.revision,
        "Undo": plan.undo_id(),
        "Volumes": Vec::from_iter(volumes),
        "Unchanged": Vec::from_iter(unchanged),
    })
}

#[cfg(test)]
mod tests {
    use swarm_client::VolumeSnapshot;
    use swarm_client::timeline::StateKind;
    use swarm_types::history::SnapshotReason;

    use super::*;
    use crate::output::tests::render_list;

    #[test]
    fn volume_list_has_each_state_once_and_the_oldest_first() {
        let id = "f123456789abcdef".to_owned();
        let time = Timestamp(1_500_000_000);
        let saved = VolumeSnapshot { id, time, bytes: 2000, ..VolumeSnapshot::default() };
        let backup = SavedState::of_backup("pg", saved);
        let on = |host: &str| SavedState {
            id: "abc".to_owned(),
            kind: StateKind::History(SnapshotReason::Release),
            from: Timestamp(2_500_000_000),
            host: host.to_owned(),
            backup: None,
            ..backup.clone()
        };

        let list = of_volume(&[on("w2"), on("w1"), backup.clone()], Timestamp(11_500_000_000));

        assert_eq!(
            render_list(&list, "{{.ID}} {{.Kind}} {{.Time}} {{.Created}} {{.Size}}{{.Nodes}}"),
            "f123456789ab backup 1970-01-01T00:00:01Z 10 seconds ago 2kB\n\
             abc release 1970-01-01T00:00:02Z 9 seconds ago w1, w2\n"
        );
    }
}
