//! Metrics of the requests to routes, over all proxies.

use prometheus::proto::{Bucket, Histogram, Metric, MetricFamily, MetricType};
use swarm_planner::RequestSeries;
use swarm_state::Snapshot;
use swarm_types::route::requests::{LATENCY_BOUNDS_MS, RequestCounts};

use super::{metric_family, number};

pub(super) fn families(snapshot: &Snapshot, series: &RequestSeries) -> [MetricFamily; 3] {
    let routes = Vec::from_iter(snapshot.routes().map(|(service, route)| {
        let names = &service.spec.annotations;
        let labels = [names.stack().to_owned(), names.name.clone(), route.address()];
        (labels, series.total(&(service.id, route.address())))
    }));
    let family = |kind, name: &str, help: &str, value: fn(&RequestCounts) -> u64| {
        let samples = routes.iter().map(|(labels, it)| (labels.clone(), number(value(it))));
        metric_family(kind, name, help, ["stack", "service", "route"], samples)
    };
    let mut durations = family(
        MetricType::HISTOGRAM,
        "swarm_route_request_duration_seconds",
        "Time until the end of the answer, without WebSockets and event streams.",
        RequestCounts::timed,
    );
    for (metric, (_, counts)) in durations.mut_metric().iter_mut().zip(&routes) {
        *metric = Metric::from_label(metric.take_label());
        metric.set_histogram(histogram(counts));
    }
    let counter = MetricType::COUNTER;
    [
        family(counter, "swarm_route_requests_total", "Answered requests.", |it| it.tally.requests),
        family(counter, "swarm_route_errors_total", "Answers with 5xx.", |it| it.tally.errors),
        durations,
    ]
}

fn histogram(counts: &RequestCounts) -> Histogram {
    let buckets = LATENCY_BOUNDS_MS.into_iter().zip(counts.latency).map(|(bound, count)| {
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(f64::from(bound) / 1e3);
        bucket.set_cumulative_count(count);
        bucket
    });
    let mut histogram = Histogram::default();
    histogram.set_bucket(buckets.collect());
    histogram.set_sample_count(counts.timed());
    histogram.set_sample_sum(number(counts.latency_sum_us) / 1e6);
    histogram
}
