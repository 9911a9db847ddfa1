//! Why work on a volume has failed.

use swarm_runtime::Runtime;
use swarm_storage::volumes;
use swarm_types::fault::{CopyFault, JobFault, OperationFault, Output};
use swarm_types::text::with_causes;

use crate::executor::ExecError;

/// The fault of a failed copy, which the errors of this node's libraries convert to. The current copy is
/// unchanged.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}", .0.with_advice())]
pub struct CopyFailure(pub(super) OperationFault);

impl CopyFailure {
    /// A failure to begin a consistent copy of plain directories.
    pub(super) fn of_snapshot(error: swarm_storage::transfer::Error) -> Self {
        match CopyFault::from(error) {
            cause @ (CopyFault::NoSpace { .. } | CopyFault::NoInodes { .. }) => {
                JobFault::NoRoomForSnapshot { cause: Box::new(cause) }.into()
            }
            other => other.into(),
        }
    }

    /// Lets history make way for the next attempt, if this node has lacked space.
    pub(super) async fn want_space(&self, runtime: &Runtime) {
        let fault: &CopyFault = match &self.0 {
            OperationFault::Copy(fault) => fault,
            OperationFault::Job(JobFault::NoRoomForSnapshot { cause }) => cause,
            _ => return,
        };
        runtime.storage().want_space(fault).await;
    }

    /// A state that no input should lead to.
    pub(super) fn bug(what: &str) -> Self {
        JobFault::Bug { output: Output(what.to_owned()) }.into()
    }
}

impl From<JobFault> for CopyFailure {
    fn from(fault: JobFault) -> Self {
        Self(fault.into())
    }
}

impl From<CopyFault> for CopyFailure {
    fn from(fault: CopyFault) -> Self {
        Self(fault.into())
    }
}

impl From<swarm_storage::transfer::Error> for CopyFailure {
    fn from(error: swarm_storage::transfer::Error) -> Self {
        CopyFault::from(error).into()
    }
}

/// A job uses the executor only to fetch images.
impl From<ExecError> for CopyFailure {
    fn from(error: ExecError) -> Self {
        JobFault::ImageUnavailable { cause: Box::new(error.fault()) }.into()
    }
}

impl From<volumes::Error> for CopyFailure {
    fn from(error: volumes::Error) -> Self {
        swarm_runtime::Error::from(error).into()
    }
}

impl From<swarm_runtime::Error> for CopyFailure {
    fn from(error: swarm_runtime::Error) -> Self {
        match error {
            swarm_runtime::Error::Volume(volumes::Error::Pool(fault)) => (*fault).into(),
            error => JobFault::Runtime { output: Output(with_causes(&error)) }.into(),
        }
    }
}
