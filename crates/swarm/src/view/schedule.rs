//! Formats a job's schedule and the results of its runs.

use swarm_types::text::format_duration;
use swarm_types::{Service, Timestamp};

use super::ago;

/// Returns the job's next run in its time zone, or `None` without a schedule and while it is stopped.
pub(crate) fn next_run(service: &Service, now: Timestamp) -> Option<String> {
    let schedule = service.active_schedule()?;
    Some(schedule.local(schedule.next_run(&service.job?, now)?))
}

/// Returns the result and time of the last run that has ended, such as `failed 2 hours ago (3 in a row)`.
pub(crate) fn last_run(service: &Service, now: Timestamp) -> Option<String> {
    let run = service.job?.last_run?;
    let streak = (run.failures > 1).then(|| format!(" ({} in a row)", run.failures));
    Some(format!(
        "{} {}{}",
        run.outcome.as_str(),
        ago(run.ended_at, now),
        streak.unwrap_or_default()
    ))
}

/// Returns the lines for `service inspect --pretty`. Empty unless the service is a job.
pub(crate) fn lines(service: &Service, now: Timestamp) -> Vec<String> {
    let Some(job) = service.job else { return Vec::new() };
    let mut lines = Vec::new();
    let timeout = service.spec.job_timeout().map(format_duration);
    lines.extend(timeout.map(|timeout| format!("Job Timeout:\t{timeout}")));
    lines.extend(last_run(service, now).map(|last| format!("Last Run:\t{last}")));
    if job.outcome().is_none()
        && let Some(at) = job.started_at()
    {
        lines.push(format!("Current Run:\tstarted {}", ago(at, now)));
    }
    let Some(schedule) = service.spec.schedule() else { return lines };
    let line = service.spec.annotations.fields.schedule.as_ref().map_or("", |it| &it.line);
    lines.push(format!("Schedule:\t{line}"));
    lines.extend(next_run(service, now).map(|next| format!(" Next Run:\t{next}")));
    if job.queued {
        lines.push(" Waiting:\ta run, until the last one has finished".to_owned());
    }
    if job.skipped + job.missed > 0 {
        let last = Some(job.last_missed).filter(|at| *at != Timestamp::default());
        lines.push(format!(
            " Missed Runs:\t{} while the last one was running, {} without a leader{}",
            job.skipped,
            job.missed,
            last.map(|at| format!("; the last at {}", schedule.local(at))).unwrap_or_default()
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use swarm_types::object::job::JobStatus;
    use swarm_types::object::job::{RunOutcome, RunResult};

    use super::*;
    use crate::view::fixture;

    #[test]
    fn schedule_reports_next_and_missed_runs() {
        let mut service = fixture::service("backup", 1);
        assert_eq!(lines(&service, fixture::at(0)), [""; 0]);
        let labels = &mut service.spec.annotations.labels;
        labels.insert("swarm.schedule".to_owned(), "0 3 * * *".to_owned());
        swarm_types::labels::derive(&mut service.spec);
        service.job = Some(JobStatus {
            iteration: 1,
            last_execution: fixture::cluster_time(3600),
            scheduled_until: fixture::at(3600),
            skipped: 2,
            last_run: Some(RunResult {
                iteration: 0,
                outcome: RunOutcome::TimedOut,
                ended_at: fixture::at(0),
                failures: 2,
                succeeded_at: Timestamp::default(),
            }),
            last_missed: fixture::at(1800),
            ..JobStatus::default()
        });

        let expected = [
            "Last Run:\ttimed out 3 hours ago (2 in a row)",
            "Current Run:\tstarted 2 hours ago",
            "Schedule:\t0 3 * * *",
            " Next Run:\t1970-01-01 03:00 UTC",
            " Missed Runs:\t2 while the last one was running, 0 without a leader; the last at \
             1970-01-01 00:30 UTC",
        ];
        assert_eq!(lines(&service, fixture::at(3 * 3600)), expected);
    }
}
