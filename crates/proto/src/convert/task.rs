//! Tasks.
//!
//! A task on its own carries its template. In a message with many tasks, each refers to its template by
//! position instead; [`crate::shared`] keeps the positions.

use std::sync::Arc;

use swarm_types::object::task::{ContainerStatus, Interruption, NetworkAttachment};
use swarm_types::readiness::ReadinessStatus;
use swarm_types::verdict::{PastFailure, TaskVerdict};
use swarm_types::{Reason, Task, TaskState, TaskStatus, Template};

use crate::codec::{id, list, maybe_id, maybe_word, mirror, need, same, time, times, word, words};
use crate::error::Why;
use crate::v1::task::Template as WireTemplate;
use crate::{DecodeError, v1};

words! {
    TaskState {
        New, Pending, Assigned, Accepted, Preparing, Ready, Starting, Running, Complete,
        Shutdown, Failed, Rejected, Remove, Orphaned
    }
    Reason {
        Removable, History, Orphaned, NeverAssigned, Allocated, NotAllocated, ServiceRemoved,
        ScaledDown, SlotUnused, SlotEmpty, TaskEnded, NodeInvalid, NodeUnfit, Updated, RunDue,
        RunAgain, ClientGone, Superseded, Paused, Update, NotReplaced, MayStart, Placed,
        VolumeMounted, NoNode, Uneven, Restarted, AttachTimeout, VolumeOperation,
        RunEnded, RunTimedOut, PrimaryEnded, Proxy, DependencyAway, Drained, VerdictDue,
        StackStopped, StackStarted
    }
    Interruption { Shutdown, Lease, Lost }
}

mirror!(Template {
    service: maybe_id,
    spec_version: same,
    service_annotations: need,
    endpoint: need,
    global: same,
    spec: need,
});
mirror!(TaskStatus {
    state: word,
    message: same,
    fault: maybe_fault,
    container: maybe,
    ports: list,
    stopping: same,
    unhealthy: same,
    readiness: filled,
    revision: same,
    warnings: faults,
    interruption: maybe_word,
    lease_index: same,
    has_exited: same,
    restarts: same,
} as { at_ns = at: time, applied_at_ns = applied_at: time });
mirror!(ReadinessStatus { passes: same, is_stale: same, transitions: same } as { changed_at_ns = changed_at: time });
mirror!(ContainerStatus {
    id: same,
    pid: same,
    exit_code: same,
    out_of_memory: same,
    image_id: same,
    image: maybe,
});
mirror!(NetworkAttachment { network: id, addresses: addrs, aliases: same });
mirror!(PastFailure { is_crash: same } as {
    created_at_ns = created_at: time,
    ended_at_ns = ended_at: time,
    run_ns = run: span,
});

fn encode_verdict(it: &TaskVerdict) -> Option<v1::TaskVerdict> {
    Some(v1::TaskVerdict { at_ns: time::enc(&it.at()?), is_failed: it.is_failed() })
}

fn decode_verdict(it: Option<v1::TaskVerdict>) -> Result<TaskVerdict, DecodeError> {
    let Some(it) = it else { return Ok(TaskVerdict::Pending) };
    let at = time::dec(it.at_ns, "verdict.at_ns")?;
    Ok(if it.is_failed { TaskVerdict::Failed { at } } else { TaskVerdict::Healthy { at } })
}

/// With a template of its own.
impl From<&Task> for v1::Task {
    fn from(it: &Task) -> Self {
        let template = v1::Template::from(it.template.as_ref());
        with_template(it, WireTemplate::Own(Box::new(template)))
    }
}

impl TryFrom<v1::Task> for Task {
    type Error = DecodeError;
    fn try_from(it: v1::Task) -> Result<Self, DecodeError> {
        resolve(it, |_| None)
    }
}

pub(crate) fn with_template(it: &Task, template: WireTemplate) -> v1::Task {
    v1::Task {
        id: id::enc(&it.id),
        meta: need::enc(&it.meta),
        template: Some(template),
        slot: it.slot,
        node: maybe_id::enc(&it.node),
        desired: word::enc(&it.desired),
        desired_reason: maybe_word::enc(&it.desired_reason),
        status: need::enc(&it.status),
        replaces: maybe_id::enc(&it.replaces),
        primary: maybe_id::enc(&it.primary),
        outlives_primary: it.outlives_primary,
        start_after_ns: time::enc(&it.start_after),
        ran_at_ns: time::enc(&it.ran_at),
        networks: list::enc(&it.networks),
        generic: list::enc(&it.generic),
        volumes: list::enc(&it.volumes),
        job_iteration: same::enc(&it.job_iteration),
        earlier_attempts: it.earlier_attempts,
        earlier_starts_ns: times::enc(&it.earlier_starts),
        is_move: it.is_move,
        needs_folders: it.needs_folders,
        data_hostname: it.data_hostname.clone(),
        has_deployer: it.has_deployer,
        desired_since_ns: time::enc(&it.desired_since),
        verdict: encode_verdict(&it.verdict),
        earlier_failures: list::enc(&it.earlier_failures),
    }
}

/// Decodes a task. `at` looks up shared templates by position.
pub(crate) fn resolve(
    it: v1::Task,
    at: impl FnOnce(u32) -> Option<Arc<Template>>,
) -> Result<Task, DecodeError> {
    let template = match it.template.ok_or_else(|| DecodeError::missing("template"))? {
        WireTemplate::Own(template) => Arc::new(need::dec(Some(*template), "own")?),
        WireTemplate::Shared(position) => at(position)
            .ok_or_else(|| DecodeError::new("shared", Why::Not("the position of a template")))?,
    };
    Ok(Task {
        id: id::dec(it.id, "id")?,
        meta: need::dec(it.meta, "meta")?,
        template,
        slot: it.slot,
        node: maybe_id::dec(it.node, "node")?,
        desired: word::dec(it.desired, "desired")?,
        desired_reason: maybe_word::dec(it.desired_reason, "desired_reason")?,
        status: need::dec(it.status, "status")?,
        replaces: maybe_id::dec(it.replaces, "replaces")?,
        primary: maybe_id::dec(it.primary, "primary")?,
        outlives_primary: it.outlives_primary,
        start_after: time::dec(it.start_after_ns, "start_after_ns")?,
        ran_at: time::dec(it.ran_at_ns, "ran_at_ns")?,
        networks: list::dec(it.networks, "networks")?,
        generic: list::dec(it.generic, "generic")?,
        volumes: list::dec(it.volumes, "volumes")?,
        job_iteration: it.job_iteration,
        earlier_attempts: it.earlier_attempts,
        earlier_starts: times::dec(it.earlier_starts_ns, "earlier_starts_ns")?,
        is_move: it.is_move,
        needs_folders: it.needs_folders,
        data_hostname: it.data_hostname,
        has_deployer: it.has_deployer,
        desired_since: time::dec(it.desired_since_ns, "desired_since_ns")?,
        verdict: decode_verdict(it.verdict)?,
        earlier_failures: list::dec(it.earlier_failures, "earlier_failures")?,
    })
}
