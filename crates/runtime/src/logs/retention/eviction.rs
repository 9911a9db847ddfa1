//! Decides which retained logs to evict. Pure.
//!
//! Bytes are taken from the largest service of the largest stack, so a service loses logs only while it has
//! more than its equal share. A large log first loses its older half: its end shows why the task ended.

use std::collections::{BTreeMap, BTreeSet};

/// Each log counts as at least this fraction of the limit, which bounds records and inodes.
const MAX_LOGS: u64 = 16_384;
/// A log is deleted instead of being cut to fewer bytes.
const MIN_TAIL: u64 = 128 << 10;

/// The log of a removed container.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate<'a> {
    pub(super) id: &'a str,
    pub(super) stack: &'a str,
    pub(super) service: &'a str,
    pub(super) bytes: u64,
    pub(super) ended_ns: i64,
    pub(super) is_first_crash: bool,
}

/// The fields are in the order of eviction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Queued<'a> {
    is_first_crash: bool,
    /// The logs of all first crashes are trimmed to their tails before any of them is deleted.
    is_end_of_first_crash: bool,
    ended_ns: i64,
    id: &'a str,
    bytes: u64,
}

#[derive(Default)]
struct Share<T> {
    bytes: u64,
    parts: T,
}

type Stack<'a> = Share<BTreeMap<&'a str, Share<BTreeSet<Queued<'a>>>>>;

/// The bytes to which logs must shrink, so that all fit into `limit` and give back `shortage` bytes.
pub(super) fn plan<'a>(
    logs: impl Iterator<Item = Candidate<'a>> + Clone,
    limit: u64,
    shortage: u64,
) -> BTreeMap<String, u64> {
    let floor = (limit / MAX_LOGS).max(1);
    let total = logs.clone().map(|log| log.bytes.max(floor)).fold(0, u64::saturating_add);
    let mut excess = total.saturating_sub(limit).max(shortage);
    let mut targets = BTreeMap::new();
    if excess == 0 {
        return targets;
    }
    let halved = |bytes: u64| Some(bytes / 2).filter(|half| *half >= MIN_TAIL.max(floor));
    let queued = |id, is_first_crash, ended_ns, bytes| {
        let is_end_of_first_crash = is_first_crash && halved(bytes).is_none();
        Queued { is_first_crash, is_end_of_first_crash, ended_ns, id, bytes }
    };
    let mut stacks = BTreeMap::<_, Stack<'a>>::new();
    for log in logs {
        // A service without a stack counts as a stack of its own.
        let key = (log.stack, log.stack.is_empty().then_some(log.service));
        let stack = stacks.entry(key).or_default();
        let bytes = log.bytes.max(floor);
        let service = stack.parts.entry(log.service).or_default();
        stack.bytes += bytes;
        service.bytes += bytes;
        service.parts.insert(queued(log.id, log.is_first_crash, log.ended_ns, bytes));
    }
    while excess > 0
        && let Some(stack) = stacks.values_mut().max_by_key(|it| it.bytes)
        && let Some(service) = stack.parts.values_mut().max_by_key(|it| it.bytes)
        && let Some(log) = service.parts.pop_first()
    {
        let rest = halved(log.bytes);
        service.parts.extend(rest.map(|it| queued(log.id, log.is_first_crash, log.ended_ns, it)));
        let freed = log.bytes - rest.unwrap_or(0);
        stack.bytes -= freed;
        service.bytes -= freed;
        excess = excess.saturating_sub(freed);
        targets.insert(log.id.to_owned(), rest.unwrap_or(0));
    }
    targets
}
