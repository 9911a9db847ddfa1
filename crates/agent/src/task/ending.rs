//! Describes how a task ended. Users read the text in `service ps`.

use swarm_types::object::host_facts::OomCause;
use swarm_types::object::task::UNHEALTHY;
use swarm_types::text::{binary_size, ellipsis};

use crate::executor::Exit;

/// Characters of a health check's output in the status. The status is replicated to all managers.
const MAX_OUTPUT_CHARS: usize = 200;
/// Exit codes above this are this number plus the number of a signal.
const SIGNALED: i32 = 128;

/// Why a process failed that ended by itself; empty for exit code 0. `memory_limit` is in bytes, 0
/// for none.
pub(super) fn describe(exit: Exit, memory_limit: u64) -> String {
    let code = exit.code;
    match cause(exit, memory_limit) {
        _ if code == 0 => String::new(),
        Some(cause) => format!("task: non-zero exit ({code}): {cause}"),
        None => format!("task: non-zero exit ({code})"),
    }
}

/// The error of a task whose health check fails. `code` is the exit code of the task, 0 while it
/// runs. `why` is the message of the health check.
pub(super) fn describe_unhealthy(code: i32, why: &str) -> String {
    let mut text = match code {
        0 => UNHEALTHY.to_owned(),
        code => format!("task: non-zero exit ({code}): {UNHEALTHY}"),
    };
    let why = why.trim_end();
    if !why.is_empty() {
        text.push_str(": ");
        text.push_str(&ellipsis(why, MAX_OUTPUT_CHARS));
    }
    text
}

fn cause(exit: Exit, memory_limit: u64) -> Option<String> {
    if let Some(cause) = exit.out_of_memory {
        return Some(match cause {
            OomCause::Host => "out of memory: the host had none left".to_owned(),
            OomCause::Limit => format!("out of memory: limit {}", binary_size(memory_limit)),
        });
    }
    let signal = nix::sys::signal::Signal::try_from(exit.code.checked_sub(SIGNALED)?).ok()?;
    Some(signal.as_str().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exit_names_its_cause() {
        let exit = |code, out_of_memory| Exit { code, at: None, out_of_memory };
        for (exit, limit, expected) in [
            (exit(0, None), 0, ""),
            (exit(0, Some(OomCause::Limit)), 20 << 20, ""),
            (exit(3, None), 0, "task: non-zero exit (3)"),
            (exit(139, None), 0, "task: non-zero exit (139): SIGSEGV"),
            (exit(255, None), 0, "task: non-zero exit (255)"),
            (
                exit(137, Some(OomCause::Limit)),
                20 << 20,
                "task: non-zero exit (137): out of memory: limit 20MiB",
            ),
            (
                exit(137, Some(OomCause::Host)),
                20 << 20,
                "task: non-zero exit (137): out of memory: the host had none left",
            ),
        ] {
            assert_eq!(describe(exit, limit), expected);
        }
    }

    #[test]
    fn unhealthy_task_status_has_check_output() {
        let long = "é".repeat(2 * MAX_OUTPUT_CHARS);

        assert_eq!(describe_unhealthy(0, ""), UNHEALTHY);
        assert_eq!(
            describe_unhealthy(143, "exit 1: refused\n"),
            format!("task: non-zero exit (143): {UNHEALTHY}: exit 1: refused")
        );
        assert_eq!(
            describe_unhealthy(0, &long).chars().count(),
            UNHEALTHY.len() + 2 + MAX_OUTPUT_CHARS
        );
    }
}
