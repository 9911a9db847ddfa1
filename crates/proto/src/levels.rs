//! Keeps replicated messages readable by older managers during a rolling upgrade.
//!
//! A manager stops at an unknown change or field, so the leader writes only what the oldest manager
//! supports. The cluster's level is that schema version. `/proto/levels` lists the field numbers of
//! each level; the file for [`LEVEL`] is added at its first release.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use prost::Message;
use prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field,
};
use swarm_types::{Change, Group, LEVEL, known_level};

use crate::v1;

/// The levels before the present one, from 1.
const OLDER: [&str; LEVEL as usize - 1] = [include_str!("../../../proto/levels/1.txt")];

static SCHEMAS: LazyLock<Vec<Schema>> =
    LazyLock::new(|| OLDER.into_iter().map(Schema::parse).collect());

/// The fields of each message by number, with the message in the field; empty for other types.
struct Schema(HashMap<&'static str, HashMap<u32, &'static str>>);

/// A group as managers of that level read it.
///
/// Reports of nodes lose the fields that the level does not know, and a group loses its origin. `None` if
/// any other change has such fields: without them it would mean something else.
#[must_use]
pub fn group_at(group: Arc<Group>, level: u32) -> Option<Arc<Group>> {
    let Some(schema) = older(level) else { return Some(group) };
    let (mut changes, mut is_same) = (Vec::with_capacity(group.changes.len()), true);
    for change in &group.changes {
        let (bytes, mut known) = (v1::Change::from(change).encode_to_vec(), Vec::new());
        if schema.reduce("Change", &bytes, &mut known)? {
            changes.push(change.clone());
            continue;
        }
        is_same = false;
        if matches!(change, Change::Origin(_)) {
            continue;
        }
        if !is_report(change) {
            return None;
        }
        changes.push(v1::Change::decode(known.as_slice()).ok()?.try_into().ok()?);
    }
    if is_same {
        return Some(group);
    }
    Some(Arc::new(Group { request: group.request, expect: group.expect.clone(), changes }))
}

/// Whether the change reports the state of a node or of its tasks.
const fn is_report(change: &Change) -> bool {
    matches!(change, Change::CreateNode(_) | Change::OpenSession(_) | Change::ObserveTask(_))
}

/// Whether this process knows all fields of an encoded message. The generated code checks this for
/// the present version. This function is for a process that simulates an older version.
pub(crate) fn is_known(message: &str, bytes: &[u8]) -> bool {
    older(known_level())
        .is_none_or(|schema| schema.reduce(message, bytes, &mut Vec::new()) == Some(true))
}

/// `None` for the present level.
fn older(level: u32) -> Option<&'static Schema> {
    SCHEMAS.get(usize::try_from(level).ok()?.checked_sub(1)?)
}

impl Schema {
    fn parse(text: &'static str) -> Self {
        let messages = text.lines().filter_map(|line| {
            let mut words = line.split(' ');
            let message = words.next()?;
            let fields: HashMap<u32, &str> = words
                .filter_map(|word| {
                    let (number, inner) = word.split_once('=').unwrap_or((word, ""));
                    Some((number.parse().ok()?, inner))
                })
                .collect();
            Some((message, fields))
        });
        Self(messages.collect())
    }

    /// Appends the part of an encoded message that this level knows. Returns whether that is all of it,
    /// and `None` for bytes that are no message.
    fn reduce(&self, message: &str, mut bytes: &[u8], known: &mut Vec<u8>) -> Option<bool> {
        let (fields, mut is_all) = (self.0.get(message), true);
        while !bytes.is_empty() {
            let field = bytes;
            let (number, form) = decode_key(&mut bytes).ok()?;
            match fields.and_then(|fields| fields.get(&number)) {
                Some(inner) if !inner.is_empty() && form == WireType::LengthDelimited => {
                    let len = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
                    let (part, rest) = bytes.split_at_checked(len)?;
                    let mut reduced = Vec::with_capacity(len);
                    is_all &= self.reduce(inner, part, &mut reduced)?;
                    encode_key(number, form, known);
                    encode_varint(reduced.len() as u64, known);
                    known.extend(reduced);
                    bytes = rest;
                }
                found => {
                    skip_field(form, number, &mut bytes, DecodeContext::default()).ok()?;
                    match found {
                        Some(_) => known.extend(field.get(..field.len() - bytes.len())?),
                        None => is_all = false,
                    }
                }
            }
        }
        Some(is_all)
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::object::node::NodeDescription;
    use swarm_types::{IdSource, NodeId, OpenSession, StopNotice};

    use super::*;

    fn group(change: Change) -> Arc<Group> {
        let request = IdSource::seeded(1).draw();
        Arc::new(Group { request, expect: Vec::new(), changes: vec![change] })
    }

    fn opened(description: NodeDescription) -> Arc<Group> {
        let mut ids = IdSource::seeded(2);
        let (node, manager, session) = (ids.draw(), ids.draw(), ids.draw());
        group(Change::OpenSession(Box::new(OpenSession {
            node,
            session,
            manager,
            boot_id: "boot".to_owned(),
            description: Box::new(description),
            addr: "192.0.2.1".to_owned(),
        })))
    }

    #[test]
    fn older_managers_get_reports_without_newer_fields() {
        let old = NodeDescription { hostname: "host".to_owned(), ..NodeDescription::default() };
        let mut new = old.clone();
        new.host.tcp_ports = vec![22];

        assert_eq!(group_at(opened(new.clone()), 1), Some(opened(old.clone())));
        assert_eq!(group_at(opened(new.clone()), LEVEL), Some(opened(new)));
        assert_eq!(group_at(opened(old.clone()), 1), Some(opened(old)));
    }

    #[test]
    fn other_changes_wait_until_all_managers_know_them() {
        let (node, session) = (NodeId::MIN, IdSource::seeded(3).draw());
        let stop = group(Change::StopNode { node, session, notice: StopNotice::Daemon });
        let down = Change::NodeDown { node, session: None, message: "silent".to_owned() };
        let down = group(down);

        let from = Change::Origin(Box::default());
        let both = Group { changes: vec![from, down.changes[0].clone()], ..(*down).clone() };
        assert_eq!(group_at(both.into(), 1), Some(down.clone()), "its origin is left out");
        assert_eq!(group_at(stop.clone(), 1), None);
        assert_eq!(group_at(stop.clone(), LEVEL), Some(stop));
        assert_eq!(group_at(down.clone(), 1), Some(down));
    }
}
