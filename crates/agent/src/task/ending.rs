//! The faults of a task whose process has run.

use swarm_types::fault::{Output, TaskFault};
use swarm_types::object::host_facts::OomCause;
use swarm_types::text::ellipsis;

use crate::executor::Exit;

/// Characters of a health check's output in the status. The status is replicated to all managers.
const MAX_OUTPUT_CHARS: usize = 200;

/// The fault of a process that exited by itself; `None` for exit code 0. A `limit_bytes` of 0 means that its
/// memory has no limit.
pub(super) const fn exited(exit: Exit, limit_bytes: u64) -> Option<TaskFault> {
    let exit_code = exit.code;
    match exit.out_of_memory {
        _ if exit_code == 0 => None,
        Some(OomCause::Host) => Some(TaskFault::HostOutOfMemory { exit_code }),
        Some(OomCause::Limit) => Some(TaskFault::OutOfMemory { exit_code, limit_bytes }),
        None => Some(TaskFault::NonZeroExit { exit_code, access: None }),
    }
}

/// The fault of a task whose health check fails with `output`. `exit` is `None` while the task runs.
pub(super) fn unhealthy(exit: Option<Exit>, output: &str) -> TaskFault {
    TaskFault::Unhealthy {
        exit_code: exit.map(|it| it.code).filter(|code| *code != 0),
        output: Output(ellipsis(output.trim_end(), MAX_OUTPUT_CHARS)),
        access: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn exit(code: i32, out_of_memory: Option<OomCause>) -> Exit {
        Exit { code, at: None, out_of_memory }
    }

    #[test]
    fn an_exit_names_its_cause() {
        let limit_bytes = 20 << 20;
        for (exit, expected) in [
            (exit(0, None), None),
            (exit(0, Some(OomCause::Limit)), None),
            (exit(3, None), Some(TaskFault::NonZeroExit { exit_code: 3, access: None })),
            (
                exit(137, Some(OomCause::Limit)),
                Some(TaskFault::OutOfMemory { exit_code: 137, limit_bytes }),
            ),
            (exit(137, Some(OomCause::Host)), Some(TaskFault::HostOutOfMemory { exit_code: 137 })),
        ] {
            assert_eq!(exited(exit, limit_bytes), expected);
        }
    }

    #[test]
    fn unhealthy_task_status_has_check_output() {
        let long = "é".repeat(2 * MAX_OUTPUT_CHARS);

        assert_eq!(unhealthy(Some(exit(0, None)), "").message(), "dockerexec: unhealthy container");
        assert_eq!(
            unhealthy(Some(exit(143, None)), "exit 1: refused\n").message(),
            "task: non-zero exit (143): dockerexec: unhealthy container: exit 1: refused"
        );
        assert_eq!(unhealthy(None, &long).to_fault().output.chars().count(), MAX_OUTPUT_CHARS);
    }
}
