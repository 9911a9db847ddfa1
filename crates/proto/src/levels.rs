//! Says which parts of a replicated message an older manager, node or client does not know.
//!
//! A manager stops at an unknown change or field, so the leader writes only what the oldest manager
//! supports. The cluster's level is that schema version. `/proto/levels` lists the field numbers of
//! each level; the file for [`LEVEL`] is added at its first release.

use std::sync::{Arc, LazyLock};

use prost::Message;
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::node::NodeSpec;
use swarm_types::spec::secret::{ConfigSpec, SecretSpec};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::TaskSpec;
use swarm_types::{Change, Group, LEVEL, Template, User, known_level};

use crate::canonical::Bytes;
use crate::schema::Schema;
use crate::v1;

/// The levels before the present one, from 1.
const OLDER: [&str; LEVEL as usize - 1] =
    [include_str!("../../../proto/levels/1.txt"), include_str!("../../../proto/levels/2.txt")];

static SCHEMAS: LazyLock<Vec<Schema>> =
    LazyLock::new(|| OLDER.into_iter().map(Schema::parse).collect());

/// A value whose fields `/proto/levels` lists.
pub trait Leveled {
    /// The name of its message.
    const MESSAGE: &str;
    /// The encoded message.
    fn encoded(&self) -> Bytes;
}

macro_rules! leveled {
    ($($kind:ident)*) => {$(
        impl Leveled for $kind {
            const MESSAGE: &str = stringify!($kind);
            fn encoded(&self) -> Bytes {
                v1::$kind::from(self).encode_to_vec().into()
            }
        }
    )*};
}

leveled!(ClusterSpec ConfigSpec NetworkSpec NodeSpec SecretSpec ServiceSpec TaskSpec Template User);

/// The lowest level that knows all fields and enum values that are set in `value`.
#[must_use]
pub fn level_of<T: Leveled>(value: &T) -> u32 {
    let bytes = value.encoded();
    let knows = |schema: &Schema| schema.first_unknown(T::MESSAGE, &bytes).is_none();
    (1..LEVEL).find(|level| older(*level).is_some_and(knows)).unwrap_or(LEVEL)
}

/// Names a part of `old` that `level` does not know, and that `new` lacks or has with another value.
#[must_use]
pub fn erased<T: Leveled>(level: u32, old: &T, new: &T) -> Option<String> {
    let schema = older(level)?;
    let old = old.encoded();
    let new = new.encoded();
    let [mut old, mut new] = [&old, &new].map(|it| schema.all_unknown(T::MESSAGE, it));
    old.sort_unstable();
    new.sort_unstable();
    let mut new = new.into_iter();
    old.into_iter().find(|part| !new.any(|it| it == *part)).map(|part| part.to_string())
}

/// A group as managers of that level read it.
///
/// Reports of nodes and the group's origin lose the fields that the level does not know. `None` if
/// any other change or a precondition has such fields: without them it would mean something else.
#[must_use]
pub fn group_at(group: Arc<Group>, level: u32) -> Option<Arc<Group>> {
    let Some(schema) = older(level) else { return Some(group) };
    for expect in &group.expect {
        let bytes = v1::Expect::from(expect).encode_to_vec();
        if schema.first_unknown("Expect", &bytes).is_some() {
            return None;
        }
    }
    let mut changes = Vec::with_capacity(group.changes.len());
    let mut is_same = true;
    for change in &group.changes {
        let bytes = v1::Change::from(change).encode_to_vec();
        if schema.first_unknown("Change", &bytes).is_none() {
            changes.push(change.clone());
            continue;
        }
        is_same = false;
        let known = schema.reduce("Change", &bytes)?;
        let known = Change::try_from(v1::Change::decode(known.as_slice()).ok()?).ok();
        match change {
            Change::Origin(_) => changes.extend(known),
            _ if is_report(change) => changes.push(known?),
            _ => return None,
        }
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
    older(known_level()).is_none_or(|schema| schema.first_unknown(message, bytes).is_none())
}

/// `None` for the present level.
fn older(level: u32) -> Option<&'static Schema> {
    SCHEMAS.get(usize::try_from(level).ok()?.checked_sub(1)?)
}

#[cfg(test)]
mod tests {
    use swarm_types::fault::NodeFault;
    use swarm_types::object::node::NodeDescription;
    use swarm_types::{Expect, Expected, IdSource, NodeId, ObjectId, OpenSession, StopNotice};

    use super::*;

    fn group(change: Change) -> Arc<Group> {
        let request = IdSource::seeded(1).draw();
        Arc::new(Group { request, expect: Vec::new(), changes: vec![change] })
    }

    fn opened(description: NodeDescription) -> Arc<Group> {
        let mut ids = IdSource::seeded(2);
        let node = ids.draw();
        let manager = ids.draw();
        let session = ids.draw();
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
    fn newer_field_raises_the_level_and_counts_as_erased_unless_it_is_equal() {
        let [unset, one, two] = [0, 1, 2].map(|seconds| {
            let mut spec = ClusterSpec::default();
            spec.raft.election_timeout = std::time::Duration::from_secs(seconds);
            spec
        });
        let edited = ClusterSpec { autolock: true, ..one.clone() };

        assert_eq!([&unset, &one].map(level_of), [1, 2]);
        assert_eq!(erased(1, &one, &unset).as_deref(), Some("field 6 of RaftConfig"));
        assert!(erased(1, &one, &two).is_some());
        assert_eq!(erased(1, &one, &edited), None);
        assert_eq!(erased(2, &one, &unset), None);
    }

    #[test]
    fn newer_preconditions_wait_until_all_managers_know_them() {
        let mut ids = IdSource::seeded(4);
        let service = ObjectId::Service(ids.draw());
        let volume = ObjectId::Volume(ids.draw());

        for (object, what, is_known) in [
            (service, Expected::Absent, true),
            (service, Expected::Version(1), true),
            (service, Expected::Idle, false),
            (service, Expected::NoNewWriter(0), false),
            (volume, Expected::Version(1), false),
        ] {
            let expect = vec![Expect { object, what }];
            let guarded = Arc::new(Group { request: ids.draw(), expect, changes: Vec::new() });

            assert_eq!(group_at(guarded.clone(), 1).is_some(), is_known, "{guarded:?}");
            assert_eq!(group_at(guarded.clone(), LEVEL), Some(guarded));
        }
    }

    #[test]
    fn other_changes_wait_until_all_managers_know_them() {
        let node = NodeId::MIN;
        let session = IdSource::seeded(3).draw();
        let stop = group(Change::StopNode { node, session, notice: StopNotice::Daemon });
        let down = Change::NodeDown { node, session: None, fault: NodeFault::HeartbeatFailure };
        let down = group(down);

        let from = Change::Origin(Box::default());
        let both = Group { changes: vec![from, down.changes[0].clone()], ..(*down).clone() };
        assert_eq!(group_at(both.into(), 1), Some(down.clone()), "its origin is left out");
        assert_eq!(group_at(stop.clone(), 1), None);
        assert_eq!(group_at(stop.clone(), LEVEL), Some(stop));
        assert_eq!(group_at(down.clone(), 1), Some(down));
    }
}
