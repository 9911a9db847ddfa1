//! The fields that have changed their type, have gone, or must now be present.

use prost::Message;
use swarm_types::ClusterId;
use swarm_types::image_metadata::ImageMetadata;

use super::fields::{Field, Fields};
use crate::canonical::Bytes;
use crate::{field, v1};

/// Converts the fields of one message, but not those of the messages in it.
pub(super) fn convert(name: &str, fields: &mut Fields<'_>) {
    // Today's code works out what these removed fields said.
    let gone: &[u32] = match name {
        "PhaseResult" => &[2],
        "ServiceSpec" => &[12],
        "ServiceStatus" => &[3],
        _ => &[],
    };
    fields.0.retain(|field| !gone.contains(&field.number));
    match name {
        "Cluster" => cluster(fields),
        "ContainerStatus" => container_status(fields),
        "DeployedService" => declared_tasks(fields),
        "DeploymentFailure" => failure_reason(fields),
        "SentProblem" => drop(fields.take_if(4, |cause| cause.value.is_empty())),
        "Service" => service(fields),
        "ServiceStatus" => drop(fields.take_if(2, |failed_tasks| !failed_tasks.is_varint())),
        "SetVolumeLabels" => volume_labels(fields),
        "StandbyCopy" => standby_copy(fields),
        "UpdateStatus" => update_status(fields),
        "VolumeActivity" => standby_round(fields),
        _ => {}
    }
}

/// Each field that now has a fault once had a sentence.
pub(super) fn fault_of_text(field: &Field<'_>) -> Option<Bytes> {
    field.parse::<v1::Fault>().is_none().then(|| note(&field.value).into())
}

fn note(text: &[u8]) -> Vec<u8> {
    v1::Fault { text: String::from_utf8_lossy(text).into(), ..Default::default() }.encode_to_vec()
}

/// Takes the backup status, the page sessions and the alerts out of a cluster. Returns them as fields of `Record`.
pub(super) fn side_records<'a>(cluster: &mut Fields<'a>) -> Vec<Field<'a>> {
    let alerts = cluster.take(21);
    let sessions = cluster.take_if(20, |it| it.parse::<v1::RestorePoint>().is_none());
    let backup_status = cluster.take(16);
    let moved = [(alerts, 19), (sessions, 20), (backup_status, 21)];
    let renumbered = |(fields, number): (Vec<Field<'a>>, u32)| {
        fields.into_iter().map(move |field| Field { number, ..field })
    };
    moved.into_iter().flat_map(renumbered).collect()
}

/// A backup repository once had no owner. The cluster's own id as the owner lets its leader claim the repository,
/// although that has backups.
fn cluster(fields: &mut Fields<'_>) {
    const SPEC_BACKUP: u32 = 11;
    const OWNER: u32 = 32;
    const REPOSITORY: u32 = 33;
    side_records(fields);
    let spec = fields.get(3).and_then(|spec| Fields::of(&spec.value));
    let has_repository = spec.is_some_and(|spec| spec.get(SPEC_BACKUP).is_some());
    let id = fields.get(1).and_then(|id| field::id::<ClusterId>(&id.value, "id").ok());
    if let Some(id) = id.filter(|_| has_repository && fields.get(OWNER).is_none()) {
        let state = v1::RepositoryState::Unclaimed.into();
        fields.add(OWNER, id.to_string().into_bytes());
        fields.add(REPOSITORY, v1::RepositoryStatus { state, fault: None }.encode_to_vec());
    }
}

/// A route without a port needs the image's ports. The image's `VOLUME` paths were not recorded, so an image
/// that may have some stays unknown.
fn container_status(fields: &mut Fields<'_>) {
    let mut ports = Vec::new();
    if let Some(mut packed) = fields.get(6).map(|it| &*it.value) {
        while let Ok(port) = prost::encoding::decode_varint(&mut packed) {
            ports.extend(u16::try_from(port));
        }
    }
    let image =
        ImageMetadata { ports, has_health_check: fields.varint(8) != 0, ..Default::default() };
    if image != ImageMetadata::default() && !image.is_database() && fields.varint(7) == 0 {
        fields.add(10, v1::ImageMetadata::from(&image).encode_to_vec());
    }
    fields.0.retain(|field| !(6..=9).contains(&field.number));
}

/// Before rounds were snapshots, the field `snapshot` named a spare copy.
fn standby_copy(fields: &mut Fields<'_>) {
    if fields.get(6).is_none() && !fields.take(4).is_empty() {
        fields.add_varint(6, fields.varint(3));
    }
}

/// A standby round was once the volume's only operation.
fn standby_round(fields: &mut Fields<'_>) {
    let is_round = |operation: &Field<'_>| {
        Fields::of(&operation.value)
            .is_some_and(|it| it.varint(2) == v1::OperationKind::Standby as u64)
    };
    if let Some(round) = fields.take_if(1, is_round).pop() {
        fields.0.push(Field { number: 7, ..round });
    }
}

/// `is_declared` was a number of tasks.
fn declared_tasks(fields: &mut Fields<'_>) {
    if fields.varint(9) > 1 {
        fields.take(9);
        fields.add_varint(9, 1);
    }
}

/// A reason and a message became one fault.
fn failure_reason(fields: &mut Fields<'_>) {
    if !fields.take_if(1, |reason| reason.is_varint()).is_empty() {
        let message = fields.take(3).pop();
        fields.add(1, note(message.as_ref().map_or(b"failed", |it| &it.value)));
    }
}

/// A map of labels became annotations, which always have a name.
fn volume_labels(fields: &mut Fields<'_>) {
    let labels = Vec::from_iter(fields.0.iter().filter(|field| field.number == 2));
    if !matches!(labels[..], [one] if one.parse::<v1::Annotations>().is_some()) {
        let annotations = Fields(fields.take(2)).encode();
        fields.add(2, annotations.to_vec());
    }
}

/// The message repeated the state, and only that of a failure said more.
fn update_status(fields: &mut Fields<'_>) {
    use v1::UpdateState::{Completed, Updating};
    fields.take_if(5, |unplaced_tasks| unplaced_tasks.is_varint());
    if [Updating as u64, Completed as u64].contains(&fields.varint(1)) {
        fields.take_if(4, |message| message.parse::<v1::Fault>().is_none());
    }
}

/// Only the state writes revisions, so a service in a change or in the changelog gets none.
fn service(fields: &mut Fields<'_>) {
    take_history(fields);
    for (number, default) in
        [(20, v1::ServiceKind::Undecided as u64), (25, v1::RunState::Started as u64)]
    {
        if fields.get(number).is_none() {
            fields.add_varint(number, default);
        }
    }
}

/// What a service had in place of its revisions.
pub(super) struct History<'a> {
    pub(super) previous: Option<Field<'a>>,
    pub(super) update_status: Option<Field<'a>>,
    pub(super) ordered_images: Vec<Field<'a>>,
}

pub(super) fn take_history<'a>(service: &mut Fields<'a>) -> History<'a> {
    // A revision begins with its number, and the previous spec began with the spec.
    let is_spec = |it: &Field<'_>| {
        Fields::of(&it.value).is_some_and(|it| it.get(1).is_some_and(|first| !first.is_varint()))
    };
    History {
        previous: service.take_if(4, is_spec).pop(),
        update_status: service.take(6).pop(),
        ordered_images: service.take(9),
    }
}
