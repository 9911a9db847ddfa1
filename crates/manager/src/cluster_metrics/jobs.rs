//! Metrics of the runs of jobs.

use prometheus::proto::{MetricFamily, MetricType};
use swarm_types::object::job::JobStatus;
use swarm_types::{Service, Timestamp};

use super::{metric_family, number};

type Value<'a> = &'a dyn Fn(&Service, &JobStatus) -> Option<f64>;

/// Leaves out the jobs of `swarm run --like`, whose result goes to the user's terminal.
pub(super) fn families<'s>(
    services: impl Iterator<Item = &'s Service>,
    wall: Timestamp,
) -> Vec<MetricFamily> {
    let services = services.filter(|it| !it.is_attached());
    let jobs: Vec<_> = services.filter_map(|service| Some((service, service.job?))).collect();
    let family = |kind, name: &str, help: &str, value: Value<'_>| {
        let samples = jobs.iter().filter_map(|(service, job)| {
            let annotations = &service.spec.annotations;
            Some(([annotations.stack().to_owned(), annotations.name.clone()], value(service, job)?))
        });
        metric_family(kind, name, help, ["stack", "service"], samples)
    };
    let gauge = |name, help, value| family(MetricType::GAUGE, name, help, value);
    let seconds = |at: Timestamp| at.since(Timestamp(0)).as_secs_f64();
    let failures =
        |_: &Service, job: &JobStatus| Some(number(job.last_run.map_or(0, |run| run.failures)));
    let ended = |_: &Service, job: &JobStatus| Some(seconds(job.last_run?.ended_at));
    let succeeded = |_: &Service, job: &JobStatus| Some(seconds(job.last_run?.succeeded_at));
    let next = |service: &Service, job: &JobStatus| {
        let schedule = service.active_schedule()?;
        schedule.next_run(job, wall).map(seconds)
    };
    let mut families = vec![
        gauge(
            "swarm_job_failed_runs",
            "Runs in a row that did not succeed.",
            &failures as Value<'_>,
        ),
        gauge("swarm_job_last_run_timestamp_seconds", "End of the last run.", &ended),
        gauge(
            "swarm_job_last_success_timestamp_seconds",
            "End of the last successful run; 0 if no run has succeeded.",
            &succeeded,
        ),
        gauge("swarm_job_next_run_timestamp_seconds", "When the next run is due.", &next),
        family(
            MetricType::COUNTER,
            "swarm_job_skipped_runs_total",
            "Runs that did not start because the previous run had not finished.",
            &|service, job| service.spec.is_scheduled().then(|| number(job.skipped)),
        ),
    ];
    families.retain(|family| !family.get_metric().is_empty());
    families
}
