//! A rehearsal as text, and as the event of `--format json`.

use std::time::Duration;

use serde_json::{Value, json};
use swarm_types::Timestamp;
use swarm_types::rehearsal::{CHECK_LABEL, JobRun, Outcome, Phase, Rehearsal, Trigger, Verdict};
use swarm_types::text::format_duration;

use crate::view::moment;

/// What a rehearsal does now; `None` once it has its verdict.
pub(super) fn activity(rehearsal: &Rehearsal) -> Option<String> {
    let fork = rehearsal.fork();
    match (rehearsal.phase, rehearsal.trigger) {
        (Phase::Starting, Trigger::Release) => {
            Some(format!("  starting the current revision on the fork {fork}"))
        }
        (Phase::Starting, Trigger::Backup) => {
            Some(format!("  restoring the backup and starting the fork {fork}"))
        }
        (Phase::Ready | Phase::Releasing, _) => {
            Some(format!("  deploying the release on the fork {fork}"))
        }
        (Phase::Checking, _) => Some("  running the checks".to_owned()),
        (Phase::Cleaning | Phase::Ended, _) => None,
    }
}

/// A line for data that is not current, each volume that began empty, each migration and each check.
pub(super) fn findings(rehearsal: &Rehearsal) -> Vec<String> {
    let line = |kind: &str, success: &str, run: &JobRun| {
        let result = if run.has_succeeded { success } else { "failed after" };
        format!("  {kind} {} {result} {}", run.name, duration(run.took))
    };
    let mut lines = Vec::new();
    let is_earlier = has_data(rehearsal) && rehearsal.data_at < rehearsal.started_at;
    if rehearsal.trigger == Trigger::Release && is_earlier {
        let age = duration(rehearsal.started_at.since(rehearsal.data_at));
        lines.push(format!("  the data is the standby copy, from {age} earlier"));
    }
    lines.extend(rehearsal.empty_volumes.iter().map(|name| format!("  volume {name} began empty")));
    lines.extend(rehearsal.migrations.iter().map(|run| line("migration", "completed in", run)));
    lines.extend(rehearsal.checks.iter().map(|run| line("check", "passed in", run)));
    lines
}

/// The verdict in one line, which claims no more than the rehearsal has checked.
pub(super) fn verdict(rehearsal: &Rehearsal, outcome: &Outcome) -> String {
    let took = duration(outcome.ended_at.since(rehearsal.started_at));
    match outcome.verdict {
        Verdict::Verified => {
            format!("Rehearsal verified in {took}: the fork became healthy, and its checks passed.")
        }
        Verdict::Started => format!(
            "Rehearsal started in {took}, but nothing checked the data: add a job with the label \
             {CHECK_LABEL}=true."
        ),
        Verdict::Failed => format!("Rehearsal failed: {}", outcome.cause),
        Verdict::CannotRehearse => cannot_rehearse(&outcome.cause),
    }
}

pub(super) fn cannot_rehearse(cause: &str) -> String {
    format!("Cannot rehearse: {cause}")
}

/// Where to learn more about a rehearsal that didn't pass.
pub(super) fn next_steps(rehearsal: &Rehearsal) -> Vec<String> {
    if !had_fork(rehearsal) {
        return Vec::new();
    }
    let fork = rehearsal.fork();
    let mut steps = Vec::new();
    // Logs explain only a service's failure. After a failed restore or copy, there may be none.
    if rehearsal.outcome.as_ref().is_some_and(|outcome| !outcome.service.is_empty()) {
        // Earlier rehearsals have left their logs under the same name.
        let second = rehearsal.started_at.0 / 1_000_000_000;
        let since = jiff::Timestamp::from_second(second).unwrap_or_default();
        steps.push(format!("Read its logs with `swarm stack logs --since {since} {fork}`."));
    }
    if rehearsal.keeps_fork {
        steps.push(format!(
            "The fork stays, with a copy of the data. Remove it before the next rehearsal: \
             `swarm down --volumes --project-name {fork}`."
        ));
    }
    steps
}

fn had_fork(rehearsal: &Rehearsal) -> bool {
    let Some(outcome) = &rehearsal.outcome else { return true };
    // The fork of a stack without volumes has no data, but its services still show in the outcome.
    has_data(rehearsal) || outcome.verdict.has_passed() || !outcome.service.is_empty()
}

fn has_data(rehearsal: &Rehearsal) -> bool {
    rehearsal.data_at != Timestamp::default()
}

/// Tenths of a second, or whole seconds from a minute on.
fn duration(took: Duration) -> String {
    if took.as_secs() < 60 {
        return format!("{:.1}s", took.as_secs_f64());
    }
    format_duration(Duration::from_secs(took.as_secs()))
}

/// The fields of the event `rehearsal`.
pub(super) fn json(rehearsal: &Rehearsal) -> Value {
    let runs = |runs: &[JobRun]| Vec::from_iter(runs.iter().map(run_json));
    let outcome = rehearsal.outcome.as_ref();
    let failure = outcome.filter(|outcome| !outcome.verdict.has_passed());
    let service = failure.map(|failure| &failure.service).filter(|name| !name.is_empty());
    let had_fork = had_fork(rehearsal);
    json!({
        "Stack": rehearsal.stack,
        "Fork": had_fork.then(|| rehearsal.fork()),
        "Phase": phase(rehearsal.phase),
        "DataTime": has_data(rehearsal).then(|| moment::nine_digits(rehearsal.data_at)),
        "EmptyVolumes": rehearsal.empty_volumes,
        "Migrations": runs(&rehearsal.migrations),
        "Checks": runs(&rehearsal.checks),
        "Verdict": outcome.map(|outcome| outcome.verdict.to_string()),
        "Cause": failure.map(|failure| &failure.cause),
        "Service": service,
        "KeepsFork": had_fork && failure.is_some() && rehearsal.keeps_fork,
    })
}

/// As [`json`], for a rehearsal that the command doesn't even request.
pub(super) fn unstarted_json(stack: &str, cause: &str) -> Value {
    json!({
        "Stack": stack,
        "Fork": null,
        "Phase": phase(Phase::Ended),
        "DataTime": null,
        "EmptyVolumes": [],
        "Migrations": [],
        "Checks": [],
        "Verdict": Verdict::CannotRehearse.to_string(),
        "Cause": cause,
        "Service": null,
        "KeepsFork": false,
    })
}

fn run_json(run: &JobRun) -> Value {
    json!({ "Name": run.name, "Seconds": run.took.as_secs_f64(), "Succeeded": run.has_succeeded })
}

/// The command doesn't wait for the fork's removal, so the verdict ends a rehearsal.
const fn phase(phase: Phase) -> &'static str {
    match phase {
        Phase::Starting => "starting",
        Phase::Ready | Phase::Releasing => "releasing",
        Phase::Checking => "checking",
        Phase::Cleaning | Phase::Ended => "ended",
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::{ClusterTime, IdSource};

    use super::*;

    fn run(name: &str, millis: u64, has_succeeded: bool) -> JobRun {
        JobRun { name: name.to_owned(), took: Duration::from_millis(millis), has_succeeded }
    }

    fn ended(verdict: Verdict, cause: &str) -> Rehearsal {
        let started_at = Timestamp(1_000_000_000);
        let outcome = Outcome {
            verdict,
            cause: cause.to_owned(),
            service: String::new(),
            task: None,
            ended_at: started_at.after(Duration::from_millis(90_400)),
        };
        Rehearsal {
            id: IdSource::seeded(1).draw(),
            stack: "shop".to_owned(),
            trigger: Trigger::Release,
            version: 1,
            phase: Phase::Cleaning,
            deadline: ClusterTime::default(),
            progress_deadline: Duration::from_secs(600),
            keeps_fork: false,
            started_at,
            data_at: started_at,
            empty_volumes: Vec::new(),
            migrations: Vec::new(),
            checks: Vec::new(),
            outcome: Some(outcome),
            last_success: None,
            earlier_failure: None,
        }
    }

    #[test]
    fn findings_name_empty_volumes_and_the_time_of_each_job() {
        let rehearsal = Rehearsal {
            empty_volumes: vec!["shop_cache".to_owned()],
            migrations: vec![run("migrate", 125_300, true)],
            checks: vec![run("orders", 400, true), run("users", 3_100, false)],
            ..ended(Verdict::Failed, "")
        };

        let expected = [
            "  volume shop_cache began empty",
            "  migration migrate completed in 2m5s",
            "  check orders passed in 0.4s",
            "  check users failed after 3.1s",
        ];
        assert_eq!(findings(&rehearsal), expected);
    }

    #[test]
    fn only_a_passed_check_is_reported_as_verified() {
        for (result, beginning) in [
            (Verdict::Verified, "Rehearsal verified in 1m30s"),
            (Verdict::Started, "Rehearsal started in 1m30s, but nothing checked the data"),
            (Verdict::Failed, "Rehearsal failed: why"),
            (Verdict::CannotRehearse, "Cannot rehearse: why"),
        ] {
            let rehearsal = ended(result, "why");

            let line = verdict(&rehearsal, rehearsal.outcome.as_ref().unwrap());

            assert!(line.starts_with(beginning), "{line}");
            assert_eq!(line.contains("verified"), result == Verdict::Verified, "{line}");
        }
    }

    #[test]
    fn logs_and_the_kept_fork_are_mentioned_only_if_they_exist() {
        let mut removed = ended(Verdict::Failed, "why");
        removed.outcome.as_mut().unwrap().service = "shop-rehearsal_db".to_owned();
        let kept = Rehearsal { keeps_fork: true, ..removed.clone() };
        let unrestored = Rehearsal { keeps_fork: true, ..ended(Verdict::Failed, "why") };
        let unmade = Rehearsal { data_at: Timestamp::default(), ..unrestored.clone() };
        let passed = Rehearsal { keeps_fork: true, ..ended(Verdict::Verified, "") };

        let since = "1970-01-01T00:00:01Z";
        let logs = format!("Read its logs with `swarm stack logs --since {since} shop-rehearsal`.");
        assert_eq!(next_steps(&removed), [logs]);
        assert_eq!(moment::parse(since), Ok(moment::Moment::At(removed.started_at)));
        assert!(next_steps(&kept)[1].starts_with("The fork stays"));
        assert_eq!(next_steps(&unrestored), &next_steps(&kept)[1..]);
        assert!(next_steps(&unmade).is_empty());
        let is_kept = [&removed, &kept, &unmade, &passed].map(|it| json(it)["KeepsFork"] == true);
        assert_eq!(is_kept, [false, true, false, false]);
    }

    #[test]
    fn event_is_the_same_whoever_finds_the_obstacle() {
        let refused = ended(Verdict::CannotRehearse, "why");
        let refused = Rehearsal { data_at: Timestamp::default(), ..refused };

        assert_eq!(json(&refused), unstarted_json("shop", "why"));
    }
}
