//! Reads the changelog: each change with the object before and after it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_types::{
    Cluster, Config, Network, Node, Object, ObjectId, PastChange, Secret, Service, User,
};

use super::encoded;
use crate::index::{Stored, Tables};

/// A past change with both objects as [`swarm_proto::records::decode_object`] reads them; empty where there
/// was none.
#[derive(Clone, Debug)]
pub struct ChangelogEntry<'a> {
    /// The change, with the object before it.
    pub change: &'a PastChange,
    /// The object after it.
    pub after: Cow<'a, [u8]>,
}

/// All past changes, the newest first.
pub(crate) fn entries(tables: &Tables) -> Vec<ChangelogEntry<'_>> {
    let mut later = BTreeMap::<ObjectId, &[u8]>::new();
    let changes: Vec<&Arc<PastChange>> = tables.changelog.iter().collect();
    let mut entries = Vec::with_capacity(changes.len());
    for change in changes.into_iter().rev() {
        let after = match later.insert(change.object, &change.before) {
            Some(after) => Cow::Borrowed(after),
            None => Cow::Owned(present(tables, change.object).unwrap_or_default()),
        };
        entries.push(ChangelogEntry { change, after });
    }
    entries
}

fn present(tables: &Tables, object: ObjectId) -> Option<Vec<u8>> {
    fn find<T: Stored>(tables: &Tables, id: T::Id) -> Option<Object> {
        T::find(tables, id).cloned().map(T::object)
    }
    encoded(&match object {
        ObjectId::Cluster(id) => find::<Cluster>(tables, id),
        ObjectId::Node(id) => find::<Node>(tables, id),
        ObjectId::Service(id) => find::<Service>(tables, id),
        ObjectId::Network(id) => find::<Network>(tables, id),
        ObjectId::Secret(id) => find::<Secret>(tables, id),
        ObjectId::Config(id) => find::<Config>(tables, id),
        ObjectId::User(id) => find::<User>(tables, id),
        ObjectId::Task(_)
        | ObjectId::Volume(_)
        | ObjectId::Deployment(_)
        | ObjectId::Certificate(_) => None,
    }?)
}
