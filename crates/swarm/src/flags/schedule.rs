//! Flags for a job's schedule and timeout. The service's labels store them.

use std::time::Duration;

use swarm_types::labels::{Kind, check, derive};
use swarm_types::schedule::{
    LABELS, OVERLAP_LABEL, SCHEDULE_LABEL, TIME_ZONE_LABEL, TIMEOUT_LABEL,
};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::text::{format_duration, parse_duration};

#[derive(clap::Args, Clone, PartialEq, Debug, Default)]
pub(crate) struct ScheduleFlags {
    /// Run the job at these times: a cron expression such as "0 3 * * *"; "" removes the schedule
    #[arg(long, value_name = "CRON")]
    schedule: Option<String>,
    /// Time zone of the schedule, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    schedule_timezone: Option<String>,
    /// What to do if a run is due before the previous one has finished: skip, queue, replace
    /// [default: skip]
    #[arg(long, value_name = "ACTION")]
    schedule_overlap: Option<String>,
    /// Stop a run of the job after this time, including all attempts; 0 removes the limit
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    job_timeout: Option<Duration>,
}

impl ScheduleFlags {
    /// Whether the flags set a schedule.
    pub(crate) fn is_given(&self) -> bool {
        self.schedule.as_ref().is_some_and(|line| !line.is_empty())
    }

    /// Applies the given flags.
    pub(crate) fn apply(self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        let labels = &mut spec.annotations.labels;
        match self.job_timeout {
            Some(Duration::ZERO) => _ = labels.remove(TIMEOUT_LABEL),
            Some(timeout) => {
                anyhow::ensure!(
                    spec.mode.is_job(),
                    "--job-timeout is only for jobs: use --mode replicated-job or global-job"
                );
                labels.insert(TIMEOUT_LABEL.to_owned(), format_duration(timeout));
            }
            None => {}
        }
        let ends = self.schedule.as_ref().is_some_and(String::is_empty);
        anyhow::ensure!(
            !ends || labels.contains_key(SCHEDULE_LABEL),
            "--schedule is empty, and the service has no schedule to remove: pass the times of its runs, \
             such as \"0 3 * * *\""
        );
        let given = [
            (SCHEDULE_LABEL, self.schedule),
            (TIME_ZONE_LABEL, self.schedule_timezone),
            (OVERLAP_LABEL, self.schedule_overlap),
        ];
        let given = given.into_iter().filter_map(|(label, value)| Some((label.to_owned(), value?)));
        let given: Vec<_> = given.collect();
        if ends {
            labels.retain(|label, _| !LABELS.contains(&label.as_str()));
        } else if !given.is_empty() {
            labels.extend(given);
            check(Kind::Service, labels).map_err(anyhow::Error::msg)?;
        }
        derive(spec);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        schedule: ScheduleFlags,
    }

    #[test]
    fn timeout_is_set_and_removed_only_for_jobs() {
        use swarm_types::spec::service::ServiceMode;
        let apply = |spec: &mut ServiceSpec, timeout| {
            let line = Line::try_parse_from(["x", "--job-timeout", timeout]).unwrap();
            line.schedule.apply(spec).map(|()| spec.job_timeout()).map_err(|it| it.to_string())
        };
        let mut job = ServiceSpec { mode: ServiceMode::GlobalJob, ..ServiceSpec::default() };

        assert_eq!(apply(&mut job, "90m"), Ok(Some(Duration::from_secs(5400))));
        assert_eq!(apply(&mut job, "0"), Ok(None));
        assert!(apply(&mut ServiceSpec::default(), "1m").unwrap_err().contains("only for jobs"));
    }

    #[test]
    fn a_schedule_is_set_changed_and_ended() {
        let mut spec = ServiceSpec::default();
        spec.annotations.labels.insert("a".to_owned(), "b".to_owned());
        let mut apply = |flags: &[&str]| {
            let line = Line::try_parse_from([&["x"], flags].concat()).unwrap();
            let applied = line.schedule.apply(&mut spec).map_err(|error| error.to_string());
            applied.map(|()| spec.annotations.labels.values().cloned().collect::<Vec<_>>())
        };

        let refused = apply(&["--schedule", ""]).unwrap_err();
        assert!(refused.contains("no schedule to remove"), "{refused}");
        let refused = apply(&["--schedule", "0 3"]).unwrap_err();
        assert!(refused.contains("schedule \"0 3\": "), "{refused}");
        let set = apply(&["--schedule", "0 3 * * *", "--schedule-timezone", "Europe/Berlin"]);
        assert_eq!(set.unwrap(), ["b", "0 3 * * *", "Europe/Berlin"]);
        let changed = apply(&["--schedule-overlap", "queue"]).unwrap();
        assert_eq!(changed, ["b", "0 3 * * *", "queue", "Europe/Berlin"]);
        assert_eq!(apply(&["--schedule", ""]).unwrap(), ["b"]);
    }
}
