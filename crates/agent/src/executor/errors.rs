//! Converts containerd errors and disk errors into executor errors.

use swarm_runtime::Error;
use swarm_types::fault::TaskFault;

use super::ExecError;

pub(crate) fn read(verb: &'static str, error: Error) -> ExecError {
    match error {
        Error::Unavailable { .. } | Error::TimedOut { .. } => ExecError::Away(Box::new(error)),
        Error::NotFound { .. } | Error::NoProcess { .. } => ExecError::Gone,
        Error::BindSourceMissing(path) => {
            ExecError::Refused(TaskFault::BindSourceMissing { path: path.display().to_string() })
        }
        Error::StorageInUse { container, storage } => {
            ExecError::Waits(TaskFault::AwaitsWriter { container, data: storage })
        }
        Error::SecondServer { id, container, storage } => {
            let first = id.parse().ok();
            ExecError::Refused(TaskFault::SecondServer { container, first, data: storage })
        }
        error => ExecError::Failed { verb, source: Box::new(error) },
    }
}

/// Treats a local I/O error as temporary, because the disk may have space again later.
pub(crate) fn local(verb: &'static str) -> impl FnOnce(std::io::Error) -> ExecError {
    move |source| ExecError::Later { verb, source: Box::new(source) }
}
