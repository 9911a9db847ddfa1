//! Findings about the runs of jobs, and about the cluster's clock.

use std::time::Duration;

use swarm_types::text::format_duration;
use swarm_types::{Service, Timestamp};

use super::Finding;
use crate::view::{ago, schedule};

/// Largest lead of the cluster's clock without a finding.
const MAX_CLOCK_AHEAD: Duration = Duration::from_secs(60);

/// What is known about jobs and clocks.
#[derive(Default)]
pub(super) struct Facts {
    pub(super) services: Vec<Service>,
    /// How far the cluster's clock is ahead of the wall clock.
    pub(super) clock_ahead: Duration,
    pub(super) now: Timestamp,
}

pub(super) fn findings(facts: &Facts) -> impl Iterator<Item = Finding> {
    // The user of `swarm run --like` has seen the result.
    let is_attached = |it: &&Service| it.spec.task.container().is_some_and(|it| it.attached);
    let jobs = facts.services.iter().filter(move |service| !is_attached(service));
    let of_jobs =
        jobs.flat_map(|job| [failed(job, facts.now), hanging(job, facts.now), paused(job)]);
    of_jobs.chain([clock(facts.clock_ahead)]).flatten()
}

fn finding(is_fault: bool, problem: String, fix: String) -> Finding {
    Finding { is_fault, nodes: vec!["cluster".to_owned()], problem, fix }
}

/// A failed run is a fault if the job has a schedule, because no command has reported it.
fn failed(service: &Service, now: Timestamp) -> Option<Finding> {
    let run = service.job?.last_run.filter(|run| run.failures > 0)?;
    let (name, last) = (&service.spec.annotations.name, schedule::last_run(service, now)?);
    let mut problem = format!("the last run of job {name} {last}");
    if run.succeeded_at != Timestamp::default() {
        problem += &format!("; the last success was {}", ago(run.succeeded_at, now));
    }
    problem.extend(schedule::next_run(service, now).map(|next| format!("; next run: {next}")));
    let fix = format!(
        "see `swarm service ps {name}` and `swarm service logs {name}`, then run `swarm service run {name}`"
    );
    Some(finding(service.spec.is_scheduled(), problem, fix))
}

/// A warning while a run lasts so long that later runs are skipped.
fn hanging(service: &Service, now: Timestamp) -> Option<Finding> {
    let job = service.job.filter(|job| job.outcome().is_none() && job.skipped > 0)?;
    let started = job.started_at().filter(|started| *started < job.last_missed)?;
    let (name, started) = (&service.spec.annotations.name, ago(started, now));
    let problem = format!("job {name} skips runs: the run that started {started} has not ended");
    let fix = format!("limit its runs, for example `swarm service update --job-timeout 1h {name}`");
    Some(finding(false, problem, fix))
}

/// A job starts no run while its update is paused. No run fails, so no other finding shows that.
fn paused(service: &Service) -> Option<Finding> {
    let update = service.update_status.as_ref();
    let update = update.filter(|_| service.job.is_some() && service.is_paused())?;
    let name = &service.spec.annotations.name;
    let problem = format!("job {name} starts no run: {}", update.message);
    let fix = format!("correct its placement, or run `swarm service rollback {name}`");
    Some(finding(service.spec.is_scheduled(), problem, fix))
}

fn clock(ahead: Duration) -> Option<Finding> {
    let whole = |time: Duration| format_duration(Duration::from_secs(time.as_secs()));
    (ahead > MAX_CLOCK_AHEAD).then(|| {
        let problem = format!(
            "the cluster's clock is {} ahead, because a leader's clock was; for the next {}, delays \
             take 10 % longer",
            whole(ahead),
            whole(ahead.saturating_mul(10))
        );
        let fix = "`timedatectl set-ntp true` on all managers; the cluster's clock corrects itself";
        finding(false, problem, fix.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use swarm_types::object::job::{JobStatus, RunOutcome, RunResult};
    use swarm_types::object::service::{UpdateState, UpdateStatus};
    use swarm_types::schedule::SCHEDULE_LABEL;
    use swarm_types::spec::service::ServiceMode;

    use super::*;
    use crate::view::fixture::{at, service};

    const HOUR: i64 = 3600;

    fn found(job: JobStatus, is_scheduled: bool, clock_ahead: Duration) -> Vec<(bool, String)> {
        let mut backup = service("backup", 1);
        (backup.spec.mode, backup.job) = (ServiceMode::GlobalJob, Some(job));
        let label = is_scheduled.then(|| (SCHEDULE_LABEL.to_owned(), "0 9 * * *".to_owned()));
        backup.spec.annotations.labels.extend(label);
        let facts = Facts { services: vec![backup], clock_ahead, now: at(5 * HOUR) };
        findings(&facts).map(|it| (it.is_fault, it.problem)).collect()
    }

    #[test]
    fn failed_runs_hanging_runs_and_a_clock_that_is_ahead_are_reported() {
        let running = JobStatus { last_execution: at(HOUR), ..JobStatus::default() };
        let ended = |outcome, failures| {
            let (ended_at, succeeded_at) = (at(3 * HOUR), at(HOUR));
            let run = RunResult { iteration: 0, outcome, ended_at, failures, succeeded_at };
            JobStatus { last_run: Some(run), skipped: 1, last_missed: at(2 * HOUR), ..running }
        };
        let failed = "the last run of job backup failed 2 hours ago (3 in a row); the last success \
                      was 4 hours ago";
        let next = format!("{failed}; next run: 1970-01-01 09:00 UTC");
        let hangs = "job backup skips runs: the run that started 4 hours ago has not ended";
        let hanging = JobStatus { last_run: None, ..ended(RunOutcome::Failed, 0) };
        for (job, is_scheduled, expected) in [
            (running, true, None),
            (ended(RunOutcome::Succeeded, 0), true, None),
            (ended(RunOutcome::Failed, 3), true, Some((true, next))),
            (ended(RunOutcome::Failed, 3), false, Some((false, failed.to_owned()))),
            (hanging, true, Some((false, hangs.to_owned()))),
        ] {
            assert_eq!(found(job, is_scheduled, MAX_CLOCK_AHEAD), Vec::from_iter(expected));
        }

        let ahead = found(running, true, Duration::from_secs(5 * 3600));
        assert!(ahead[0].1.starts_with("the cluster's clock is 5h"), "{ahead:?}");
    }

    #[test]
    fn paused_update_is_reported_only_for_a_job() {
        let (state, message) = (UpdateState::Paused, "update paused".to_owned());
        let mut backup = service("backup", 1);
        backup.update_status = Some(UpdateStatus { state, message, ..UpdateStatus::swapped() });
        assert!(paused(&backup).is_none());

        backup.job = Some(JobStatus::default());

        let facts = Facts { services: vec![backup], ..Facts::default() };
        let problems = Vec::from_iter(findings(&facts).map(|it| it.problem));
        assert_eq!(problems, ["job backup starts no run: update paused"]);
    }
}
