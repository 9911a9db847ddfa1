//! Snapshots, their tags, and the rules that select one.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use serde::Deserialize;
use swarm_types::Timestamp;
use swarm_types::history::StackRevision;
use swarm_types::object::volume_image::{ImageOrder, ImageRecord};
use swarm_types::timeline::MIN_ID_PREFIX;

use super::{DATA, Snapshot};
use crate::transfer::Error;

pub(super) const BACKUP_TAG: &str = "swarm.backup=";
pub(super) const BYTES_TAG: &str = "swarm.bytes=";
/// The number of files that a snapshot of a whole volume must have. If restic cannot read a file, it
/// saves the snapshot without that file, and with no sign of the failure.
pub(super) const FILES_TAG: &str = "swarm.files=";
/// A snapshot of a part of a volume has this tag until restic has exited without a failure.
pub(super) const UNCONFIRMED_TAG: &str = "swarm.unconfirmed";
const CLUSTER_TAG: &str = "swarm.cluster=";
const STACK_TAG: &str = "swarm.stack=";
const FORK_SOURCE_TAG: &str = "swarm.fork-source=";
const VOLUME_TAG: &str = "swarm.volume=";
const GENERATION_TAG: &str = "swarm.generation=";
const LINEAGE_TAG: &str = "swarm.lineage=";
const SERIES_TAG: &str = "swarm.series=";
const IMAGE_TAG: &str = "swarm.image=";
/// Its value is `SERVICE WRITER EPOCH INDEX IMAGE KNOWN_AS`.
const RECORD_TAG: &str = "swarm.record=";
/// Its value is `NUMBER DEPLOYMENT`.
const REVISION_TAG: &str = "swarm.revision=";
/// Its value is `FROM UNTIL`, in nanoseconds since the Unix epoch.
const TAKEN_TAG: &str = "swarm.taken=";

/// The tags that a backup gives its snapshot.
#[derive(Clone, Copy, Default, Debug)]
pub struct Tags<'a> {
    /// See [`Snapshot::stack`].
    pub stack: &'a str,
    /// See [`Snapshot::fork_source`].
    pub fork_source: &'a str,
    /// See [`Snapshot::volume`].
    pub volume: &'a str,
    /// See [`Snapshot::generation`].
    pub generation: u64,
    /// See [`Snapshot::lineage`].
    pub lineage: u64,
    /// See [`Snapshot::series`].
    pub series: &'a str,
    /// See [`Snapshot::images`].
    pub images: &'a [String],
    /// See [`Snapshot::records`].
    pub records: &'a [ImageRecord],
    /// See [`Snapshot::revision`].
    pub revision: Option<StackRevision>,
    /// See [`Snapshot::taken`].
    pub taken: Option<&'a RangeInclusive<Timestamp>>,
}

impl Tags<'_> {
    pub(super) fn arguments(&self, cluster: &str) -> Vec<String> {
        let generation = self.generation.to_string();
        let lineage = self.lineage.to_string();
        let tags = [
            (CLUSTER_TAG, cluster),
            (STACK_TAG, self.stack),
            (FORK_SOURCE_TAG, self.fork_source),
            (VOLUME_TAG, self.volume),
            (GENERATION_TAG, generation.as_str()),
            (LINEAGE_TAG, lineage.as_str()),
            (SERIES_TAG, self.series),
        ];
        let tags = tags.into_iter().chain(self.images.iter().map(|it| (IMAGE_TAG, it.as_str())));
        let records: Vec<String> = self.records.iter().map(format_record).collect();
        let tags = tags.chain(records.iter().map(|it| (RECORD_TAG, it.as_str())));
        let revision = self.revision.map(|it| format!("{} {}", it.number, it.deployment.as_str()));
        let tags = tags.chain(revision.as_deref().map(|it| (REVISION_TAG, it)));
        let taken = self.taken.map(|it| format!("{} {}", it.start().0, it.end().0));
        let tags = tags.chain(taken.as_deref().map(|it| (TAKEN_TAG, it)));
        // restic begins another tag at each comma.
        tags.map(|(tag, value)| format!("--tag={tag}{}", value.replace(',', ";"))).collect()
    }
}

fn format_record(record: &ImageRecord) -> String {
    let ImageRecord { service, writer, image, order, known_as, .. } = record;
    format!("{service} {writer} {} {} {image} {known_as}", order.epoch, order.index)
}

fn parse_record(tag: &str) -> Option<ImageRecord> {
    let words: Vec<&str> = tag.split(' ').collect();
    // restic trims the space before an empty last word.
    let [service, writer, epoch, index, image, ref rest @ ..] = words[..] else { return None };
    let known_as = rest.concat();
    let order = ImageOrder { epoch: epoch.parse().ok()?, index: index.parse().ok()? };
    let [service, writer, image] = [service, writer, image].map(str::to_owned);
    Some(ImageRecord { service, writer, image, order, known_as, ..ImageRecord::default() })
}

fn parse_revision(tag: &str) -> Option<StackRevision> {
    let (number, deployment) = tag.split_once(' ')?;
    Some(StackRevision { deployment: deployment.parse().ok()?, number: number.parse().ok()? })
}

fn parse_taken(tag: &str) -> Option<RangeInclusive<Timestamp>> {
    let (from, until) = tag.split_once(' ')?;
    Some(Timestamp(from.parse().ok()?)..=Timestamp(until.parse().ok()?))
}

#[derive(Deserialize)]
struct Listed {
    id: String,
    time: String,
    paths: Option<Vec<String>>,
    tags: Option<Vec<String>>,
    /// The id of the snapshot that `restic tag` has made this one from.
    original: Option<String>,
}

/// Reads the output of `restic snapshots --json`, and sorts it oldest first.
pub(super) fn parse_list(json: &str) -> Option<Vec<Snapshot>> {
    let listed: Option<Vec<Listed>> = serde_json::from_str(json).ok()?;
    let mut listed = listed.unwrap_or_default();
    // An append-only server keeps the unconfirmed snapshot beside its confirmed copy.
    let copied: BTreeSet<String> = listed.iter().filter_map(|copy| copy.original.clone()).collect();
    listed.retain(|snapshot| {
        let is_unconfirmed = snapshot.tags.iter().flatten().any(|tag| tag == UNCONFIRMED_TAG);
        !(is_unconfirmed && copied.contains(&snapshot.id))
    });
    let snapshots = listed.into_iter().map(|listed| {
        let tag = |prefix| listed.tags.iter().flatten().find_map(|tag| tag.strip_prefix(prefix));
        let path = listed.paths.iter().flatten().find(|path| *path != DATA);
        let text = |prefix| tag(prefix).unwrap_or_default().to_owned();
        let number = |prefix| tag(prefix).and_then(|it| it.parse::<u64>().ok()).unwrap_or(0);
        let images = listed.tags.iter().flatten().filter_map(|tag| tag.strip_prefix(IMAGE_TAG));
        let records = listed.tags.iter().flatten().filter_map(|tag| tag.strip_prefix(RECORD_TAG));
        Some(Snapshot {
            time: listed.time.parse::<jiff::Timestamp>().ok()?.try_into().ok()?,
            backup: text(BACKUP_TAG),
            taken: tag(TAKEN_TAG).and_then(parse_taken),
            revision: tag(REVISION_TAG).and_then(parse_revision),
            path: path.map(|path| path.strip_prefix("/data/").unwrap_or(path).to_owned()),
            bytes: number(BYTES_TAG),
            cluster: text(CLUSTER_TAG),
            stack: text(STACK_TAG),
            fork_source: text(FORK_SOURCE_TAG),
            volume: text(VOLUME_TAG),
            generation: number(GENERATION_TAG),
            lineage: number(LINEAGE_TAG),
            series: text(SERIES_TAG),
            images: images.map(str::to_owned).collect(),
            records: records.filter_map(parse_record).collect(),
            id: listed.id,
        })
    });
    let mut snapshots = snapshots.collect::<Option<Vec<_>>>()?;
    Snapshot::sort(&mut snapshots);
    Some(snapshots)
}

/// Finds the snapshot that a user names: `latest` or `None`, a backup id, or a prefix of an id. `snapshots` is
/// oldest first.
///
/// A backup that was retried may have several snapshots. Its id selects the newest.
///
/// # Errors
///
/// [`Error::NoSnapshot`] if no snapshot matches, or several ids have the prefix.
pub fn select<'s>(snapshots: &'s [Snapshot], wanted: Option<&str>) -> Result<&'s Snapshot, Error> {
    let Some(wanted) = wanted.filter(|wanted| *wanted != "latest") else {
        return snapshots
            .last()
            .ok_or_else(|| Error::no_snapshot("there is no backup", "check the name and address"));
    };
    let no_match =
        || Error::no_snapshot(format!("no id matches {wanted:?}"), "see `swarm volume snapshots`");
    // An empty prefix would match every id.
    if wanted.is_empty() {
        return Err(no_match());
    }
    // `swarm stack snapshots` prints the start of the id that all volumes of a backup share.
    let of_backup = snapshots.iter().filter(|snapshot| {
        snapshot.backup == wanted
            || wanted.len() >= MIN_ID_PREFIX && snapshot.backup.starts_with(wanted)
    });
    if let Some(snapshot) = of_backup.clone().max_by_key(|snapshot| snapshot.time)
        && of_backup.into_iter().all(|other| other.backup == snapshot.backup)
    {
        return Ok(snapshot);
    }
    let mut matches = snapshots.iter().filter(|snapshot| snapshot.id.starts_with(wanted));
    match (matches.next(), matches.next()) {
        (Some(snapshot), None) => Ok(snapshot),
        (Some(_), Some(_)) => Err(Error::no_snapshot(
            format!("several ids begin with {wanted:?}"),
            "give more digits",
        )),
        (None, _) => Err(no_match()),
    }
}

/// As [`select`], for a restore by `cluster` into a volume of `stack`, which is empty for none.
///
/// # Errors
///
/// Also [`Error::NoSnapshot`] if `latest` is ambiguous.
pub fn select_for<'s>(
    snapshots: &'s [Snapshot],
    wanted: Option<&str>,
    cluster: &str,
    stack: &str,
) -> Result<&'s Snapshot, Error> {
    let found = select(snapshots, wanted)?;
    let doubt = if wanted.is_some_and(|wanted| wanted != "latest") {
        return Ok(found);
    } else if !stack.is_empty() && found.has_origin() && found.stack != stack {
        "the newest snapshot belongs to another stack, so only an admin can restore it"
    } else if snapshots.iter().any(|it| it.has_other_origin_than(found)) {
        "the snapshots have several origins, because the volume was reset, replaced or created again"
    } else if found.cluster != cluster && snapshots.iter().any(|it| it.cluster == cluster) {
        "another cluster has saved the newest snapshot"
    } else {
        return Ok(found);
    };
    let advice = "choose one of `swarm volume snapshots VOLUME`, and add --snapshot ID";
    Err(Error::no_snapshot(format!("\"latest\" is in doubt: {doubt}"), advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = r#"[
        {"id":"ab2","time":"2026-01-01T11:00:00.5Z","paths":["/data/dump"],
         "tags":["swarm.backup=x"]},
        {"id":"ab1","time":"2026-01-01T12:00:00+02:00","paths":["/data"]}
    ]"#;

    #[test]
    fn select_by_latest_prefix_or_backup_finds_one() {
        let snapshots = parse_list(LIST).unwrap();

        let id = |wanted| select(&snapshots, wanted).unwrap().id.as_str();

        assert_eq!([id(None), id(Some("latest")), id(Some("x"))], ["ab2"; 3]);
        assert_eq!(select(&snapshots, Some("ab1")).unwrap(), &snapshots[0]);
    }

    #[test]
    fn list_hides_an_unconfirmed_snapshot_only_beside_its_copy() {
        let time = "2026-01-01T11:00:00Z";
        let list = serde_json::json!([
            {"id": "copy", "time": time, "original": "confirmed"},
            {"id": "confirmed", "time": time, "tags": [UNCONFIRMED_TAG]},
            {"id": "killed", "time": time, "tags": [UNCONFIRMED_TAG]},
        ]);

        let snapshots = parse_list(&list.to_string()).unwrap();

        assert_eq!(Vec::from_iter(snapshots.iter().map(|it| it.id.as_str())), ["copy", "killed"]);
    }

    #[test]
    fn image_records_return_from_the_tags_without_checkpoints() {
        let service = "db".into();
        let writer = "pg".into();
        let image = "pg:17@sha256:ab".into();
        let order = ImageOrder { epoch: 2, index: 7 };
        let known_as = "old#2".into();
        let record =
            ImageRecord { service, writer, image, order, known_as, ..ImageRecord::default() };
        let records = [ImageRecord { checkpoint: 5, ..record.clone() }];
        let arguments = Tags { records: &records, ..Tags::default() }.arguments("a");
        let tags = arguments.iter().filter_map(|it| it.strip_prefix("--tag="));
        let tags = Vec::from_iter(tags.chain(["swarm.record=db db x 1 pg:16"]));
        let list = serde_json::json!([{"id": "1", "time": "2026-01-01T11:00:00Z", "tags": tags}]);

        assert_eq!(parse_list(&list.to_string()).unwrap()[0].records, [record]);
    }

    #[test]
    fn revision_and_moment_return_from_the_tags() {
        let deployment = swarm_types::IdSource::seeded(1).draw();
        let revision = Some(StackRevision { deployment, number: 7 });
        let taken = Timestamp(5)..=Timestamp(9);
        let arguments = Tags { revision, taken: Some(&taken), ..Tags::default() }.arguments("a");
        let tags = Vec::from_iter(arguments.iter().filter_map(|it| it.strip_prefix("--tag=")));
        let list = serde_json::json!([{"id": "1", "time": "2026-01-01T11:00:00Z", "tags": tags}]);

        let snapshot = parse_list(&list.to_string()).unwrap().remove(0);

        assert_eq!((snapshot.revision, snapshot.taken), (revision, Some(taken)));
    }

    #[test]
    fn select_accepts_the_backup_id_that_a_stack_lists() {
        let of = |backup: &str| Snapshot { backup: backup.into(), ..Snapshot::default() };
        let snapshots = [of("k3f09xq2m1abcdef"), of("k3f09xzzzzzzzzzz")];

        assert_eq!(select(&snapshots, Some("k3f09xq2m1ab")).unwrap(), &snapshots[0]);
        assert!(select(&snapshots, Some("k3f09x")).is_err());
    }

    #[test]
    fn select_none_or_several_fails() {
        let snapshots = parse_list(LIST).unwrap();

        let error = |wanted| select(&snapshots, Some(wanted)).unwrap_err().to_string();

        assert!(error("ab").contains("several"));
        assert!(error("c").contains("no id") && error("").contains("no id"));
        assert!(select(&[], None).is_err());
    }

    #[test]
    fn latest_needs_an_id_if_it_may_be_other_data() {
        let id = "1".into();
        let cluster = "a".into();
        let stack = "shop".into();
        let volume = "v".into();
        let old = Snapshot { id, cluster, stack, volume, ..Snapshot::default() };
        let new = || Snapshot { id: "2".into(), ..old.clone() };
        for (new, cluster, doubt) in [
            (Snapshot { generation: 2, ..new() }, "a", None),
            (new(), "restored", None),
            (Snapshot { cluster: "b".into(), ..new() }, "b", None),
            (Snapshot { cluster: "b".into(), ..new() }, "a", Some("another cluster")),
            (Snapshot { lineage: 2, ..new() }, "a", Some("several origins")),
            (Snapshot { volume: "w".into(), ..new() }, "a", Some("several origins")),
            (Snapshot { stack: "blog".into(), ..new() }, "a", Some("another stack")),
        ] {
            let all = [old.clone(), new];
            let select = |wanted| select_for(&all, wanted, cluster, "shop");

            assert_eq!(select(Some("2")).unwrap().id, "2");
            match doubt {
                Some(doubt) => assert!(select(None).unwrap_err().to_string().contains(doubt)),
                None => assert_eq!(select(None).unwrap().id, "2"),
            }
        }
    }
}
