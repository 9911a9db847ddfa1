//! Converts a snapshot or a backup as a whole, since its first record has the hash of all others.

use prost::Message;
use prost::encoding::encode_varint;
use swarm_types::Record;

use super::fields::{Field, Fields};
use super::messages::{History, side_records, take_history};
use super::{LAST_LEVEL, MAX_DEPTH, migrated, objects};
use crate::canonical::Bytes;
use crate::records::{RecordDecoder, RecordEncoder, cut};
use crate::{DecodeError, v1};

/// Numbers in `Record`.
const REQUEST: u32 = 4;
const CLUSTER: u32 = 5;
const SERVICE: u32 = 7;

/// Whether the snapshot that begins with these bytes may have an old format.
pub(crate) fn is_old(mut bytes: &[u8]) -> bool {
    let first = cut(&mut bytes, "header").ok().and_then(|it| v1::FirstRecord::decode(it).ok());
    first.and_then(|it| it.header).is_some_and(|header| (1..=LAST_LEVEL).contains(&header.level))
}

/// The records of a whole snapshot. It loses its hash unless this version would write the very same bytes.
pub(crate) fn convert(stored: &[u8]) -> Result<Vec<Record>, DecodeError> {
    let converted = converted(stored);
    let mut bytes = converted.as_deref().map_or(stored, Vec::as_slice);
    let mut decoder = RecordDecoder::new();
    let mut encoder = RecordEncoder::new();
    let mut records = Vec::new();
    let mut encoded = Bytes::default();
    while let Some(record) = decoder.next(&mut bytes)? {
        encoder.push(&record, &mut encoded);
        records.push(record);
    }
    // The headers differ in their levels.
    if after_header(stored)? != after_header(&encoded)?
        && let Some(Record::Header(header)) = records.first_mut()
    {
        header.hash = None;
        objects::complete(&mut records);
    }
    Ok(records)
}

fn after_header(mut bytes: &[u8]) -> Result<&[u8], DecodeError> {
    cut(&mut bytes, "header")?;
    Ok(bytes)
}

/// `None` for damaged bytes, which the decoder then refuses.
fn converted(mut bytes: &[u8]) -> Option<Bytes> {
    let mut all = Bytes::default();
    while !bytes.is_empty() {
        for part in split(cut(&mut bytes, "record").ok()?)? {
            let part = Fields(vec![part]).encode();
            let record = migrated("Record", &part, MAX_DEPTH).unwrap_or(part);
            encode_varint(record.len() as u64, &mut *all);
            all.extend_from_slice(&record);
        }
    }
    Some(all)
}

/// The records that today's snapshots have in place of this one, as fields of `Record`. `None` for damaged bytes.
fn split(record: &[u8]) -> Option<Vec<Field<'_>>> {
    let [field] = <[Field<'_>; 1]>::try_from(Fields::of(record)?.0).ok()?;
    let mut fields = Fields::of(&field.value)?;
    let mut records = Fields::default();
    match field.number {
        // A refusal was remembered for repeated requests. Today they are judged again.
        REQUEST if fields.get(4).is_some_and(is_refusal) => {}
        CLUSTER => {
            let side = Fields(side_records(&mut fields)).into_owned();
            records.add(CLUSTER, fields.encode().to_vec());
            records.0.extend(side.0);
        }
        SERVICE => {
            add_revisions(&mut fields)?;
            records.add(SERVICE, fields.encode().to_vec());
        }
        _ => return Some(vec![field.clone()]),
    }
    Some(records.0)
}

fn is_refusal(outcome: &Field<'_>) -> bool {
    outcome.parse::<v1::AbortReason>().is_none_or(|it| it.status_code == 0)
}

/// Gives a stored service without revisions one for its spec, and one for its previous spec as the rollback target.
fn add_revisions(service: &mut Fields<'_>) -> Option<()> {
    use v1::UpdateState::{Completed, RollbackCompleted, RollbackStarted};
    let History { previous, update_status, ordered_images } = take_history(service);
    if service.get(4).is_some() {
        return Some(());
    }
    let meta: v1::Meta = service.get(2)?.parse()?;
    let revision = |number, spec: &Field<'_>, spec_version| v1::Revision {
        number,
        kind: v1::RevisionKind::Release.into(),
        spec_version,
        index: spec_version,
        created_at_ns: meta.updated_at_ns,
        image_order: Some(image_order(spec, &ordered_images).unwrap_or_default()),
        rollback_target: (number > 1).then(|| number - 1),
        rollout: number,
        service_kind: v1::ServiceKind::Undecided.into(),
        ..Default::default()
    };
    // The spec and the status are appended as they are, for the rules of their own messages.
    let with = |revision: v1::Revision, number, value: Option<&Field<'_>>| {
        let rest = Fields(Vec::from_iter(value.map(|it| Field { number, ..it.clone() })));
        [&revision.encode_to_vec()[..], &rest.encode()].concat()
    };
    let mut current =
        revision(1 + u64::from(previous.is_some()), service.get(3)?, meta.spec_version);
    if let Some(previous) = previous {
        let previous = Fields::of(&previous.value)?;
        let spec = previous.get(1)?;
        service.add(4, with(revision(1, spec, previous.varint(2)), 3, Some(spec)));
    }
    let status = update_status.as_ref().and_then(|it| Fields::of(&it.value));
    let state = status.map_or(0, |it| it.varint(1));
    current.has_completed = [Completed as u64, RollbackCompleted as u64].contains(&state);
    if state >= RollbackStarted as u64 {
        current.kind = v1::RevisionKind::Rollback.into();
    }
    service.add(4, with(current, 13, update_status.as_ref()));
    Some(())
}

/// When a user last chose the image of that spec.
fn image_order(spec: &Field<'_>, ordered_images: &[Field<'_>]) -> Option<v1::ImageOrder> {
    let runtime = v1::ServiceSpec::decode(&*spec.value).ok()?.task?.runtime?.runtime?;
    let v1::task_runtime::Runtime::Container(container) = runtime else { return None };
    let mut orders = ordered_images.iter().filter_map(|it| Fields::of(&it.value));
    let order =
        orders.find(|it| it.get(1).is_some_and(|it| *it.value == *container.image.as_bytes()))?;
    order.get(2)?.parse()
}
