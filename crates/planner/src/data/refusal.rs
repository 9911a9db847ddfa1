//! Why a volume's labels, mounts or writers are refused.

use swarm_types::Refusal;
use swarm_types::fault::TaskFault;
use swarm_types::object::volume::SCOPE_LABEL;
use swarm_types::volume_policy::BACKUP_VERIFY_LABEL;

use crate::facts::size_error::SizeError;

/// Why a volume cannot get its labels or scope, or a service cannot mount it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum VolumeRefusal {
    /// A label that needs the pool, or that only a service can give a host folder.
    #[error(
        "volume {volume} is a host folder: history and standby copies need a named volume, and the service \
         label swarm.shared-folders declares it shared"
    )]
    FolderLabel {
        /// The volume's name.
        volume: String,
    },
    /// The volume would leave a stack that is being restored.
    #[error("volume {volume} cannot leave its stack now: {why}")]
    StackIsRestored {
        /// The volume's name.
        volume: String,
        /// The cause, as a text for the user.
        why: String,
    },
    /// A label in the files is invalid.
    #[error("volume {volume}: {why}")]
    InvalidDeclaration {
        /// The volume's name.
        volume: String,
        /// The cause, as a text for the user.
        why: String,
    },
    /// A label in the request is invalid.
    #[error("{why}")]
    InvalidLabel {
        /// The cause, as a text for the user.
        why: String,
    },
    /// The request changes the scope as a label.
    #[error("label {SCOPE_LABEL} cannot be changed here: use --scope")]
    ScopeLabel,
    /// The label to remove isn't set.
    #[error("volume {volume} has no label {key}")]
    NoSuchLabel {
        /// The volume's name.
        volume: String,
        /// The label's key.
        key: String,
    },
    /// The request changes a fork's record.
    #[error("the labels swarm.fork.* cannot be changed: only --data-from sets them")]
    ForkLabels,
    /// A fork's volume would get backups or a standby copy.
    #[error(
        "label {key} is not allowed in a fork: to keep its data, run `swarm volume export \
         {volume}`"
    )]
    CopyInFork {
        /// The label's key.
        key: String,
        /// The volume's name.
        volume: String,
    },
    /// A per-node volume would get backups or a standby copy.
    #[error(
        "label {key} needs the scope single, but volume {volume} has a copy on each node: \
         remove the label, or give the volume the label {SCOPE_LABEL}=single"
    )]
    CopyOfPerNode {
        /// The label's key.
        key: String,
        /// The volume's name.
        volume: String,
    },
    /// A volume without a stack asks for the verification of its backups.
    #[error(
        "label {BACKUP_VERIFY_LABEL} starts a fork of a stack, but volume {volume} belongs to \
         none: declare the volume in a stack's compose file, or remove the label"
    )]
    VerifyWithoutStack {
        /// The volume's name.
        volume: String,
    },
    /// A label is on a mount whose volume isn't tracked.
    #[error(
        "label {key} has no effect on the volume at {path}: each task or node gets another \
         volume; give the volume a fixed name, or remove the label"
    )]
    LabelWithoutName {
        /// The label's key.
        key: String,
        /// Its path.
        path: String,
    },
    /// A label is on a volume whose data Swarm doesn't manage.
    #[error(
        "label {key} has no effect on volume {volume}: Swarm cannot save a volume whose options \
         name a folder, a device or a server; copy its files into a new volume without \
         driver_opts, or remove the label"
    )]
    NotOwned {
        /// The label's key.
        key: String,
        /// The volume's name.
        volume: String,
    },
    /// A member's volume would be per-node.
    #[error(
        "volume {volume} needs the scope single, or its member would start empty on each new \
         node: for a cache, use a name without {{{{.Task.Slot}}}}"
    )]
    MemberNeedsOneCopy {
        /// The volume's name.
        volume: String,
    },
    /// No node has all of the service's data.
    #[error("{}", .0.message())]
    Placement(Box<TaskFault>),
    /// Two volumes are on different nodes, and one isn't tracked yet, so it cannot move.
    #[error(
        "{problem}; before that, run a service that mounts only volume {volume}",
        problem = .fault.message()
    )]
    UntrackedApart {
        /// What is wrong.
        fault: Box<TaskFault>,
        /// The volume's name.
        volume: String,
    },
    /// Another stack has a better claim to the name.
    #[error(
        "volume {volume} belongs to stack {stack}: choose another name for the volume or the \
         stack"
    )]
    OfOtherStack {
        /// The volume's name.
        volume: String,
        /// The stack's name.
        stack: String,
    },
    /// A volume with data would get a driver or options.
    #[error(
        "volume {volume} has data, and cannot get a driver or options: choose another name; or \
         save its files, remove the services that mount it, run `swarm volume rm {volume}`, and \
         deploy again"
    )]
    OptionsOnData {
        /// The volume's name.
        volume: String,
    },
    /// A global service mounts a volume with one copy.
    #[error(
        "a global service cannot mount volume {volume}, which has one copy in the cluster: use \
         another volume, or give the volume the label {SCOPE_LABEL}=per-node"
    )]
    SingleInGlobal {
        /// The volume's name.
        volume: String,
    },
    /// The constraints exclude the node with the data.
    #[error(
        "the constraints exclude {host}, which has the data of volume {volume}: allow both \
         nodes, run `swarm volume move {volume} NODE`, and then set these constraints; to start \
         empty, {empty}",
        empty = way_to_start_empty(.volume, *.is_tracked)
    )]
    DataExcluded {
        /// The node's hostname.
        host: String,
        /// The volume's name.
        volume: String,
        /// Whether the volume can be reset.
        is_tracked: bool,
    },
    /// The replicas share a volume, and don't fit on one node.
    #[error(
        "all {tasks} replicas run on one node, because they share volume {volume}, but {limit}: \
         scale down, or give the volume the label {SCOPE_LABEL}=per-node"
    )]
    ReplicasOnOneNode {
        /// The number of replicas.
        tasks: u64,
        /// The volume's name.
        volume: String,
        /// What limits the tasks on a node.
        limit: String,
    },
    /// The service shares a folder with one on another node.
    #[error("{home}, but it shares a folder with service {other} on {host}: {advice}")]
    FolderApart {
        /// The folder and the node that it ties the service to.
        home: String,
        /// The name of the other one.
        other: String,
        /// The node's hostname.
        host: String,
        /// What the user can do.
        advice: String,
    },
    /// The labels are too large.
    #[error(transparent)]
    Size(#[from] SizeError),
    /// The volume would get a second writer.
    #[error(transparent)]
    Writers(#[from] WriterRefusal),
    /// The state would refuse the change.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// Why data cannot get another writer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum WriterRefusal {
    /// Tasks that already run would share the data.
    #[error("{data} would have two writers: {writers}; stop all but one of them first")]
    Running {
        /// The volume or folder.
        data: String,
        /// The writers, as a list for the user.
        writers: String,
    },
    /// An automatic rollback would add the writer.
    #[error("{data} would have two writers: {writers}")]
    Unattended {
        /// The volume or folder.
        data: String,
        /// The writers, as a list for the user.
        writers: String,
    },
    /// A user's request would add the writer.
    #[error("{data} would have two writers: {writers}; {advice}")]
    Requested {
        /// The volume or folder.
        data: String,
        /// The writers, as a list for the user.
        writers: String,
        /// What the user can do.
        advice: String,
    },
}

fn way_to_start_empty(volume: &str, is_tracked: bool) -> String {
    if is_tracked {
        format!("run `swarm volume reset {volume}`")
    } else {
        "give the volume another name".to_owned()
    }
}
