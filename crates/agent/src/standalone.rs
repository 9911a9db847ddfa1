//! What tasks need to know of the plain containers, which share their containerd and their volumes.

use std::collections::BTreeSet;
use std::fmt::Debug;

use swarm_types::TaskId;
use swarm_types::object::host_facts::CrashingContainer;

/// The containers of this node that are not tasks. They run on the executor, so the executor and the volumes
/// can only ask them these questions, and cannot change them.
pub(crate) trait Standalone: Debug + Send + Sync {
    /// Whether a container is one of these, from before it is made until it is removed.
    fn has(&self, id: TaskId) -> bool;
    /// Names of the volumes to which running containers may write.
    fn written_volumes(&self) -> BTreeSet<String>;
    /// The containers in a crash loop.
    fn crashing(&self) -> Vec<CrashingContainer>;
}
