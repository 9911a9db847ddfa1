//! The earlier states of volumes, and the choice among them.

use swarm_types::timeline::{
    Choice, Gap, Position, SavedState, StateKind, Subject, Target, Unchanged, UnchangedReason,
    VolumeSnapshot,
};
use swarm_types::{Timestamp, VolumeId};

use crate::codec::{maybe, maybe_id, maybe_word, mirror, words};
use crate::v1::{timeline_subject, timeline_target};
use crate::{DecodeError, v1};

words! {
    UnchangedReason { Missing, Unprotected, NoHistory, NotReplaced, Absent, PerNode, External }
}

mirror!(VolumeSnapshot {
    id: same,
    stack: same,
    fork_source: same,
    revision: maybe,
    backup: same,
    path: same,
    bytes: same,
    origin: same,
    cluster: same,
    images: same,
    position: maybe,
} as { time_ns = time: time, completed_at_ns = completed_at: time });
mirror!(Position { volume: id, generation: same } as { time_ns = time: time });
mirror!(Choice { states: list, unchanged: list, without_data: same, gaps: list, warnings: same });
mirror!(Unchanged { volume: same, reason: word });

impl From<&SavedState> for v1::SavedState {
    fn from(it: &SavedState) -> Self {
        let reason = match it.kind {
            StateKind::History(reason) => Some(reason),
            StateKind::OldCopy | StateKind::Backup => None,
        };
        let (volume_id, generation) = it.generation.unzip();
        Self {
            volume: it.volume.clone(),
            stack: it.stack.clone(),
            id: it.id.clone(),
            reason: maybe_word::enc(&reason),
            from_ns: it.from.0,
            until_ns: it.until.0,
            node: maybe_id::enc(&it.node),
            host: it.host.clone(),
            revision: maybe::enc(&it.revision),
            volume_id: maybe_id::enc(&volume_id),
            generation: generation.unwrap_or_default(),
            copy: it.copy.clone(),
            backup: maybe::enc(&it.backup),
        }
    }
}

impl TryFrom<v1::SavedState> for SavedState {
    type Error = DecodeError;
    fn try_from(it: v1::SavedState) -> Result<Self, DecodeError> {
        let kind = match maybe_word::dec(it.reason, "reason")? {
            Some(reason) => StateKind::History(reason),
            None if it.backup.is_some() => StateKind::Backup,
            None => StateKind::OldCopy,
        };
        let volume_id: Option<VolumeId> = maybe_id::dec(it.volume_id, "volume_id")?;
        Ok(Self {
            volume: it.volume,
            stack: it.stack,
            id: it.id,
            kind,
            from: Timestamp(it.from_ns),
            until: Timestamp(it.until_ns),
            node: maybe_id::dec(it.node, "node")?,
            host: it.host,
            revision: maybe::dec(it.revision, "revision")?,
            generation: volume_id.map(|id| (id, it.generation)),
            copy: it.copy,
            backup: maybe::dec(it.backup, "backup")?,
        })
    }
}

impl From<&Gap> for v1::TimelineGap {
    fn from(it: &Gap) -> Self {
        let (node, name, why) = match it {
            Gap::Node { id, host, why } => (Some(*id), host, why),
            Gap::Repository { volume, why } => (None, volume, why),
        };
        Self { node: maybe_id::enc(&node), name: name.clone(), why: why.clone() }
    }
}

impl TryFrom<v1::TimelineGap> for Gap {
    type Error = DecodeError;
    fn try_from(it: v1::TimelineGap) -> Result<Self, DecodeError> {
        Ok(match maybe_id::dec(it.node, "node")? {
            Some(id) => Self::Node { id, host: it.name, why: it.why },
            None => Self::Repository { volume: it.name, why: it.why },
        })
    }
}

impl From<&Subject> for v1::TimelineSubject {
    fn from(it: &Subject) -> Self {
        let subject = match it {
            Subject::Stack(name) => timeline_subject::Subject::Stack(name.clone()),
            Subject::Volume(name) => timeline_subject::Subject::Volume(name.clone()),
        };
        Self { subject: Some(subject) }
    }
}

impl TryFrom<v1::TimelineSubject> for Subject {
    type Error = DecodeError;
    fn try_from(it: v1::TimelineSubject) -> Result<Self, DecodeError> {
        Ok(match it.subject.ok_or_else(|| DecodeError::missing("subject"))? {
            timeline_subject::Subject::Stack(name) => Self::Stack(name),
            timeline_subject::Subject::Volume(name) => Self::Volume(name),
        })
    }
}

impl From<&Target> for v1::TimelineTarget {
    fn from(it: &Target) -> Self {
        let target = match it {
            Target::At(time) => timeline_target::Target::AtNs(time.0),
            Target::Newest => timeline_target::Target::AtNs(i64::MAX),
            Target::Id(id) => timeline_target::Target::Id(id.clone()),
            Target::BeforeRelease(revision) => {
                timeline_target::Target::PointOfRevision(revision.unwrap_or_default())
            }
        };
        Self { target: Some(target) }
    }
}

impl TryFrom<v1::TimelineTarget> for Target {
    type Error = DecodeError;
    fn try_from(it: v1::TimelineTarget) -> Result<Self, DecodeError> {
        Ok(match it.target.ok_or_else(|| DecodeError::missing("target"))? {
            timeline_target::Target::AtNs(i64::MAX) => Self::Newest,
            timeline_target::Target::AtNs(time) => Self::At(Timestamp(time)),
            timeline_target::Target::Id(id) => Self::Id(id),
            timeline_target::Target::PointOfRevision(0) => Self::BeforeRelease(None),
            timeline_target::Target::PointOfRevision(number) => Self::BeforeRelease(Some(number)),
        })
    }
}
