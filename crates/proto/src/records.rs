//! Encodes and decodes log entries and the records of snapshots.
//!
//! Decoding is strict. It checks the level first. Then it compares the length with that of the
//! re-encoded record. The generated code silently skips unknown fields, so this finds fields of a
//! newer version even if the level was not raised.
//!
//! Callers encrypt the bytes, add checksums and store them.

use std::sync::Arc;

use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, key_len, message, skip_field};
use swarm_types::{Entry, Group, HashCheck, LEVEL, Object, Record, SnapshotHeader, known_level};

use crate::canonical::Bytes;
use crate::codec::{hash, maybe, mirror, need, offset, span, time};
use crate::error::Why;
use crate::levels::is_known;
use crate::shared::{TemplateReader, TemplateWriter};
use crate::v1::record::Record as Wire;
use crate::{DecodeError, migration, v1};

/// Number of `groups` in `Entry`.
const GROUPS: u32 = 3;

mirror!(Group { request: id, expect: list, changes: list });
mirror!(HashCheck { index: same, hash: hash });

/// Writes an entry.
#[must_use]
pub fn encode_entry(entry: &Entry) -> Vec<u8> {
    let head = v1::Entry {
        level: entry.level,
        at_ns: time::enc(&entry.at),
        clock_ahead_ns: span::enc(&entry.clock_ahead.lead()),
        clock_behind_ns: span::enc(&entry.clock_ahead.lag()),
        groups: Vec::new(),
        check: maybe::enc(&entry.check),
    };
    let mut out = head.encode_to_vec();
    // One group at a time: the messages of a whole entry would be several times its bytes.
    for group in &entry.groups {
        message::encode(GROUPS, &v1::Group::from(group.as_ref()), &mut out);
    }
    out
}

/// How many bytes the group adds to an entry.
#[must_use]
pub fn group_len(group: &Group) -> usize {
    message::encoded_len(GROUPS, &v1::Group::from(group))
}

/// How many bytes the spec has in an entry.
#[must_use]
pub fn spec_len(spec: &swarm_types::spec::service::ServiceSpec) -> usize {
    v1::ServiceSpec::from(spec).encoded_len()
}

/// Reads an entry.
///
/// # Errors
///
/// [`Why::UnknownLevel`] and [`Why::UnknownFields`] when a newer version wrote it: this replica
/// must stop. Anything else means that the bytes are not what [`encode_entry`] wrote.
pub fn decode_entry(bytes: &[u8]) -> Result<Entry, DecodeError> {
    check_level(read::<v1::Level>(bytes, "entry")?.level, "level")?;
    let (head, groups) = read_entry(bytes)?;
    Ok(Entry {
        level: head.level,
        at: time::dec(head.at_ns, "at_ns")?,
        clock_ahead: offset::join(head.clock_ahead_ns, head.clock_behind_ns)?,
        groups,
        check: maybe::dec(head.check, "check")?,
    })
}

/// Decodes an entry, and returns its groups separately.
///
/// One group at a time, as they are written: the messages of a whole entry would be several
/// times its bytes.
fn read_entry(bytes: &[u8]) -> Result<(v1::Entry, Vec<Arc<Group>>), DecodeError> {
    let damaged = |error| DecodeError::new("entry", Why::Damaged(error));
    let mut head = v1::Entry::default();
    let mut groups = Vec::new();
    let mut len = 0;
    let mut rest = bytes;
    while !rest.is_empty() {
        let field = rest;
        let (number, form) = decode_key(&mut rest).map_err(damaged)?;
        if (number, form) == (GROUPS, WireType::LengthDelimited) {
            let part = cut(&mut rest, "entry")?;
            let group: v1::Group = read_strictly(part, "entry")?;
            if !is_known("Group", part) {
                return Err(DecodeError::new("entry", Why::UnknownFields));
            }
            let group = Group::try_from(group);
            let group = group.map_err(|error| error.within_list("groups", groups.len()))?;
            groups.push(Arc::new(group));
            len += key_len(GROUPS) + prost::length_delimiter_len(part.len()) + part.len();
        } else {
            skip_field(form, number, &mut rest, DecodeContext::default()).map_err(damaged)?;
            head.merge(&field[..field.len() - rest.len()]).map_err(damaged)?;
        }
    }
    if head.encoded_len() + len == bytes.len() {
        return Ok((head, groups));
    }
    Err(DecodeError::new("entry", Why::UnknownFields))
}

/// Encodes the records of one snapshot, starting with the header.
///
/// The length of each record precedes it. So readers find its end, and the output of several calls
/// can be joined or kept apart.
#[derive(Debug, Default)]
pub struct RecordEncoder {
    templates: TemplateWriter,
    level: Option<u32>,
}

impl RecordEncoder {
    /// An encoder for one snapshot.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// An encoder for a snapshot of a cluster of that level: older versions that know the level can
    /// read it.
    #[must_use]
    pub fn at_level(level: u32) -> Self {
        Self { level: Some(level), ..Self::default() }
    }

    /// Appends the record. A task is preceded by its template, unless that was already written.
    pub fn push(&mut self, record: &Record, out: &mut Vec<u8>) {
        let record = match record {
            Record::Header(header) => Wire::Header(v1::SnapshotHeader {
                level: self.level.unwrap_or(LEVEL),
                applied: header.applied,
                at_ns: time::enc(&header.at),
                clock_ahead_ns: offset::enc(&header.clock_ahead),
                hash: header.hash.as_ref().map(hash::enc).unwrap_or_default(),
            }),
            Record::Object(Object::Task(task)) => {
                let (task, template) = self.templates.place(task);
                if let Some(template) = template {
                    append(Wire::Template(template.into()), out);
                }
                Wire::Task(task)
            }
            Record::Object(object) => write_object(object),
            Record::Alert(it) => Wire::Alert(it.as_ref().into()),
            Record::PageSession(it) => Wire::PageSession(it.as_ref().into()),
            Record::BackupStatus(it) => Wire::BackupStatus(it.as_ref().into()),
            Record::FolderTie(it) => Wire::FolderTie(it.as_ref().into()),
            Record::Rehearsal(it) => Wire::Rehearsal(it.as_ref().into()),
            Record::Request(request) => Wire::Request(request.into()),
            Record::PastChange(change) => Wire::PastChange(change.into()),
        };
        append(record, out);
    }
}

fn append(record: Wire, out: &mut Vec<u8>) {
    out.extend(v1::Record { record: Some(record) }.encode_length_delimited_to_vec());
}

pub(crate) fn write_object(object: &Object) -> Wire {
    match object {
        Object::Cluster(it) => Wire::Cluster(it.as_ref().into()),
        Object::Node(it) => Wire::Node(it.as_ref().into()),
        Object::Service(it) => Wire::Service(it.as_ref().into()),
        Object::Task(it) => Wire::Task(it.as_ref().into()),
        Object::Network(it) => Wire::Network(it.as_ref().into()),
        Object::Secret(it) => Wire::Secret(it.as_ref().into()),
        Object::Config(it) => Wire::Config(it.as_ref().into()),
        Object::Volume(it) => Wire::Volume(it.as_ref().into()),
        Object::Deployment(it) => Wire::Deployment(it.as_ref().into()),
        Object::User(it) => Wire::User(it.as_ref().into()),
        Object::Certificate(it) => Wire::Certificate(it.as_ref().into()),
    }
}

/// An object as the changelog keeps it.
#[must_use]
pub fn encode_object(object: &Object) -> Vec<u8> {
    v1::Record { record: Some(write_object(object)) }.encode_to_vec()
}

/// Reads an object from [`encode_object`]. Fields of a newer version are skipped.
///
/// # Errors
///
/// When the bytes do not encode an object.
pub fn decode_object(bytes: &[u8]) -> Result<Object, DecodeError> {
    let record = read::<v1::Record>(bytes, "object")?.record;
    let record = record.ok_or_else(|| DecodeError::missing("object"))?;
    match RecordDecoder::new().record(record)? {
        Some(Record::Object(object)) => Ok(object),
        _ => Err(DecodeError::new("object", Why::Not("an object"))),
    }
}

/// Reads the records of one snapshot, in the order they were written.
#[derive(Debug, Default)]
pub struct RecordDecoder {
    templates: TemplateReader,
    begun: bool,
}

impl RecordDecoder {
    /// A decoder for one snapshot.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Reads the next record and moves `bytes` behind it; `None` when there is none left.
    ///
    /// `bytes` may be any part of the snapshot that ends between two records.
    ///
    /// # Errors
    ///
    /// As [`decode_entry`]; also when the snapshot does not begin with its header. The decoder
    /// is of no use after an error.
    pub fn next(&mut self, bytes: &mut &[u8]) -> Result<Option<Record>, DecodeError> {
        while !bytes.is_empty() {
            let part = cut(bytes, "record")?;
            if !self.begun {
                let first: v1::FirstRecord = read(part, "header")?;
                let header = first.header.ok_or_else(|| DecodeError::missing("header"))?;
                check_level(header.level, "header.level")?;
            }
            let record = read_strictly::<v1::Record>(part, "record")?.record;
            if !is_known("Record", part) {
                return Err(DecodeError::new("record", Why::UnknownFields));
            }
            let record = record.ok_or_else(|| DecodeError::missing("record"))?;
            if let Some(record) = self.record(record)? {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    fn record(&mut self, record: Wire) -> Result<Option<Record>, DecodeError> {
        let object = match record {
            Wire::Header(header) => {
                if std::mem::replace(&mut self.begun, true) {
                    return Err(DecodeError::new("header", Why::Not("alone")));
                }
                let header = read_header(header).map_err(|error| error.within("header"))?;
                return Ok(Some(Record::Header(header)));
            }
            Wire::Template(template) => {
                self.templates.add(template).map_err(|error| error.within("template"))?;
                return Ok(None);
            }
            Wire::Alert(it) => return Ok(Some(Record::Alert(boxed(it, "alert")?))),
            Wire::PageSession(it) => {
                return Ok(Some(Record::PageSession(boxed(it, "page_session")?)));
            }
            Wire::FolderTie(it) => return Ok(Some(Record::FolderTie(boxed(it, "folder_tie")?))),
            Wire::Rehearsal(it) => return Ok(Some(Record::Rehearsal(boxed(it, "rehearsal")?))),
            Wire::BackupStatus(it) => {
                return Ok(Some(Record::BackupStatus(boxed(it, "backup_status")?)));
            }
            Wire::Request(request) => {
                return Ok(Some(Record::Request(need::dec(Some(request), "request")?)));
            }
            Wire::PastChange(change) => {
                let change = need::dec(Some(change), "past_change")?;
                return Ok(Some(Record::PastChange(change)));
            }
            Wire::Task(task) => {
                let task = self.templates.task(task).map_err(|error| error.within("task"))?;
                Object::Task(task.into())
            }
            Wire::Cluster(it) => Object::Cluster(shared(it, "cluster")?),
            Wire::Node(it) => Object::Node(shared(it, "node")?),
            Wire::Service(it) => Object::Service(shared(it, "service")?),
            Wire::Network(it) => Object::Network(shared(it, "network")?),
            Wire::Secret(it) => Object::Secret(shared(it, "secret")?),
            Wire::Config(it) => Object::Config(shared(it, "config")?),
            Wire::Volume(it) => Object::Volume(shared(it, "volume")?),
            Wire::Deployment(it) => Object::Deployment(shared(it, "deployment")?),
            Wire::User(it) => Object::User(shared(it, "user")?),
            Wire::Certificate(it) => Object::Certificate(shared(it, "certificate")?),
        };
        Ok(Some(Record::Object(object)))
    }
}

/// The records of one snapshot. `next_chunk` gives its chunks in order, each of whole records; `None`
/// ends them. A snapshot that may need a [`migration`] is read whole. Of no use after an error.
pub fn records<C: AsRef<[u8]>, E: From<DecodeError>>(
    mut next_chunk: impl FnMut() -> Result<Option<C>, E>,
) -> impl Iterator<Item = Result<Record, E>> {
    let mut decoder = RecordDecoder::new();
    let mut is_done = false;
    let mut read_chunk = move || -> Result<Option<Vec<Record>>, E> {
        let Some(chunk) = (if is_done { None } else { next_chunk()? }) else { return Ok(None) };
        let mut bytes = chunk.as_ref();
        if !decoder.begun && migration::is_old(bytes) {
            let mut all = Bytes::new(bytes.to_vec());
            while let Some(chunk) = next_chunk()? {
                all.extend_from_slice(chunk.as_ref());
            }
            is_done = true;
            return Ok(Some(migration::convert(&all)?));
        }
        let records = std::iter::from_fn(|| decoder.next(&mut bytes).transpose());
        Ok(Some(records.collect::<Result<_, _>>()?))
    };
    std::iter::from_fn(move || read_chunk().transpose()).flat_map(|chunk| {
        let (records, error) =
            chunk.map_or_else(|error| (Vec::new(), Some(error)), |it| (it, None));
        records.into_iter().map(Ok).chain(error.map(Err))
    })
}

fn shared<W, T: TryFrom<W, Error = DecodeError>>(it: W, name: &str) -> Result<Arc<T>, DecodeError> {
    need::dec(Some(it), name).map(Arc::new)
}

fn boxed<W, T: TryFrom<W, Error = DecodeError>>(it: W, name: &str) -> Result<Box<T>, DecodeError> {
    need::dec(Some(it), name).map(Box::new)
}

fn read_header(header: v1::SnapshotHeader) -> Result<SnapshotHeader, DecodeError> {
    Ok(SnapshotHeader {
        applied: header.applied,
        at: time::dec(header.at_ns, "at_ns")?,
        clock_ahead: offset::dec(header.clock_ahead_ns, "clock_ahead_ns")?,
        hash: Some(hash::dec(header.hash, "hash")?),
    })
}

/// Removes the next record, with its length, from the front of `bytes`.
pub(crate) fn cut<'a>(bytes: &mut &'a [u8], name: &str) -> Result<&'a [u8], DecodeError> {
    let damaged = |error| DecodeError::new(name, Why::Damaged(error));
    let len = prost::decode_length_delimiter(&mut *bytes).map_err(damaged)?;
    let (part, rest) =
        bytes.split_at_checked(len).ok_or_else(|| DecodeError::new(name, Why::Not("whole")))?;
    *bytes = rest;
    Ok(part)
}

fn check_level(found: u32, name: &str) -> Result<(), DecodeError> {
    let known = known_level();
    if (1..=known).contains(&found) {
        return Ok(());
    }
    Err(DecodeError::new(name, Why::UnknownLevel { found, known }))
}

fn read<M: Message + Default>(bytes: &[u8], name: &str) -> Result<M, DecodeError> {
    M::decode(bytes).map_err(|error| DecodeError::new(name, Why::Damaged(error)))
}

fn read_strictly<M: Message + Default>(bytes: &[u8], name: &str) -> Result<M, DecodeError> {
    let message: M = read(bytes, name)?;
    if message.encoded_len() == bytes.len() {
        return Ok(message);
    }
    Err(DecodeError::new(name, Why::UnknownFields))
}
