//! Metrics of the verification of backups. Its failures are among the problems.

use prometheus::proto::MetricFamily;
use swarm_types::Timestamp;
use swarm_types::rehearsal::{Success, Verdict};

use super::{flag, gauge};

/// `stacks` are those whose backups are verified, each with its last success.
pub(super) fn families(stacks: &[(&str, Option<&Success>)]) -> Vec<MetricFamily> {
    let family = |name: &str, help: &str, value: fn(Option<&Success>) -> Option<f64>| {
        let samples = stacks
            .iter()
            .filter_map(|&(stack, success)| Some(([stack.to_owned()], value(success)?)));
        gauge(name, help, ["stack"], samples)
    };
    let mut families = vec![
        family(
            "swarm_backup_verify_last_success_timestamp_seconds",
            "When the stack last started on its backups; 0 if it never has.",
            |success| {
                Some(success.map_or(0.0, |last| last.ended_at.since(Timestamp(0)).as_secs_f64()))
            },
        ),
        family(
            "swarm_backup_verify_duration_seconds",
            "How long the last successful verification took.",
            |success| Some(success?.took.as_secs_f64()),
        ),
        family(
            "swarm_backup_verify_checked",
            "1 if checks passed in the last successful verification, 0 if the stack only started.",
            |success| Some(flag(success?.verdict == Verdict::Verified)),
        ),
    ];
    families.retain(|family| !family.get_metric().is_empty());
    families
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use prometheus::TextEncoder;

    use super::*;

    #[test]
    fn stack_that_only_started_is_told_from_one_that_was_checked_or_never_passed() {
        let started = Success {
            verdict: Verdict::Started,
            ended_at: Timestamp(9_000_000_000),
            took: Duration::from_secs(240),
            data_at: Timestamp(1),
            empty_volumes: Vec::new(),
        };
        let verified = Success { verdict: Verdict::Verified, ..started.clone() };

        let found = families(&[("a", Some(&started)), ("b", Some(&verified)), ("c", None)]);

        let page = TextEncoder::new().encode_to_string(&found).unwrap();
        for line in [
            "last_success_timestamp_seconds{stack=\"a\"} 9\n",
            "last_success_timestamp_seconds{stack=\"c\"} 0\n",
            "duration_seconds{stack=\"a\"} 240\n",
            "checked{stack=\"a\"} 0\n",
            "checked{stack=\"b\"} 1\n",
        ] {
            assert!(page.contains(line), "{line} is not in {page}");
        }
        assert_eq!(page.matches("stack=\"c\"").count(), 1, "{page}");
    }
}
