//! Reasons for the decisions of managers. A task stores the reason for its desired state.

use std::fmt;

/// A reason for a decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    /// The task should be removed, and has no process.
    Removable,
    /// The slot keeps more ended tasks than the history limit allows.
    History,
    /// The task's node has been down for too long.
    Orphaned,
    /// The task should end, and never had a node.
    NeverAssigned,
    /// The task has its addresses.
    Allocated,
    /// The cluster has no free address or port for the task.
    NotAllocated,
    /// The task's service was removed.
    ServiceRemoved,
    /// The service has more slots than replicas.
    ScaledDown,
    /// A user has stopped the stack.
    StackStopped,
    /// A user has started the stack, and the service's dependencies are ready.
    StackStarted,
    /// All tasks in the slot have orders to stop, and the slot is not needed.
    SlotUnused,
    /// The service has fewer slots than replicas.
    SlotEmpty,
    /// The task ended and is replaced.
    TaskEnded,
    /// The task ended while a service that it depends on was away. The attempts of its slot start anew.
    DependencyAway,
    /// The task is replaced because its node is down, drained or removed.
    NodeInvalid,
    /// The monitor period or the progress deadline of a task is over.
    VerdictDue,
    /// A drain stops the task of a member. The control API gives the order.
    Drained,
    /// The task's node no longer satisfies the requirements of the service.
    NodeUnfit,
    /// An update replaces the task.
    Updated,
    /// A run of a job is due.
    RunDue,
    /// The task belongs to an earlier run of a job.
    RunAgain,
    /// A run of a job has ended.
    RunEnded,
    /// The task's run has exceeded the timeout of the job.
    RunTimedOut,
    /// The job was for a client that is gone.
    ClientGone,
    /// The slot has another task, which stays.
    Superseded,
    /// The update is paused, and the previous task still serves.
    Paused,
    /// The state of the update changes.
    Update,
    /// The task has ended, and its restart policy allows no new one.
    NotReplaced,
    /// The restart delay is over, and the previous task of the slot has ended or took too long.
    MayStart,
    /// A node was found for the task.
    Placed,
    /// A task mounts a volume that the managers do not track yet.
    VolumeMounted,
    /// No node fits the task.
    NoNode,
    /// Another node has fewer tasks.
    Uneven,
    /// A user restarts the task. The control API stops it with this reason.
    Restarted,
    /// A container waited too long for its attachment to a network.
    AttachTimeout,
    /// An operation on a volume starts, goes on, or ends. A task that stops for it is replaced under
    /// every restart policy.
    VolumeOperation,
    /// The task of a sidecar is replaced, because the task whose namespaces it shares ends.
    PrimaryEnded,
    /// The proxy is created, follows its settings, or is removed.
    Proxy,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Removable => "to be removed, and nothing of it runs",
            Self::History => "older than the task history limit keeps",
            Self::Orphaned => "node down for a day",
            Self::NeverAssigned => "to stop, and no node has it",
            Self::Allocated => "has what it needs from the allocator",
            Self::NotAllocated => "lacks an address or a port",
            Self::ServiceRemoved => "service removed",
            Self::ScaledDown => "service scaled down",
            Self::StackStopped => "stack stopped",
            Self::StackStarted => "stack started",
            Self::SlotUnused => "slot not needed",
            Self::SlotEmpty => "slot empty",
            Self::TaskEnded => "task stopped",
            Self::DependencyAway => "task stopped while a dependency was away",
            Self::NodeInvalid => "node down, drained or gone",
            Self::VerdictDue => "a verdict is due",
            Self::Drained => "node drained",
            Self::NodeUnfit => "node no longer suits the service",
            Self::Updated => "service updated",
            Self::RunDue => "a run of the job is due",
            Self::RunAgain => "the job runs again",
            Self::RunEnded => "a run of the job has finished",
            Self::RunTimedOut => "job timed out",
            Self::ClientGone => "the client of the job is gone",
            Self::Superseded => "replaced by another task",
            Self::Paused => "update paused",
            Self::Update => "update in progress",
            Self::NotReplaced => "restart policy allows no replacement",
            Self::MayStart => "may start now",
            Self::Placed => "node found",
            Self::VolumeMounted => "a task mounts the volume",
            Self::NoNode => "no suitable node",
            Self::Uneven => "another node has fewer tasks",
            Self::Restarted => "a user restarts the task",
            Self::AttachTimeout => "its container does not wait any longer",
            Self::VolumeOperation => "an operation on a volume needs it",
            Self::PrimaryEnded => "the task whose namespaces it shares stops",
            Self::Proxy => "routes or settings of the proxy changed",
        })
    }
}
