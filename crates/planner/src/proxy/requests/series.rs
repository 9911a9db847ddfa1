//! The requests of the last minutes, by route.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use swarm_types::fault::RouteFault;
use swarm_types::proxy::RESPONSE_TIMEOUT;
use swarm_types::route::requests::{ErrorLimit, RequestCounts, Tally};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{ClusterTime, Service, ServiceId};

/// Counts that arrive within this time share one sample.
const STEP: Duration = Duration::from_secs(2);
/// How long a sample is retained.
const RETENTION: Duration = Duration::from_secs(300);
/// This many samples stay for the longest watch, so that a quiet route can gather enough requests.
const QUIET_SAMPLES: usize = 150;
const MINUTE: Duration = Duration::from_secs(60);
/// Window that decides whether a route is failing. It is extended to cover at least [`MIN_FAILING`] requests.
const FAILING_WINDOW: Duration = Duration::from_secs(30);
/// Minimum number of requests to decide that a route is failing or has recovered.
const MIN_FAILING: u64 = 10;

/// The counts that the proxies have reported to a manager. They are timestamped on arrival.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RequestSeries {
    /// When the manager began to collect.
    pub(crate) started_at: ClusterTime,
    /// By service and address.
    routes: BTreeMap<(ServiceId, String), Series>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Series {
    total: RequestCounts,
    /// Newest first.
    samples: VecDeque<(ClusterTime, RequestCounts)>,
}

impl RequestSeries {
    /// An empty series that is complete from that time on.
    #[must_use]
    pub const fn new(started_at: ClusterTime) -> Self {
        Self { started_at, routes: BTreeMap::new() }
    }

    /// Adds new requests of the route with that service and address.
    pub fn record(&mut self, route: (ServiceId, String), counts: &RequestCounts, now: ClusterTime) {
        let series = self.routes.entry(route).or_default();
        series.total.merge(counts);
        match series.samples.front_mut() {
            Some((at, newest)) if now.since(*at) < STEP => newest.merge(counts),
            _ => series.samples.push_front((now, *counts)),
        }
    }

    /// Drops old samples, and then each route without recent samples that no longer `exists`.
    pub fn expire(&mut self, now: ClusterTime, exists: impl Fn(ServiceId, &str) -> bool) {
        self.routes.retain(|(service, address), Series { samples, .. }| {
            let count_within =
                |age: Duration| samples.partition_point(|(at, _)| now.since(*at) <= age);
            let recent = count_within(RETENTION);
            // A quiet route also keeps some older samples, so that a long watch can gather enough requests.
            let kept_for_watch = count_within(ErrorLimit::MAX_WATCH).min(QUIET_SAMPLES);
            samples.truncate(recent.max(kept_for_watch));
            recent > 0 || exists(*service, address)
        });
    }

    /// All requests of a route since the series began.
    #[must_use]
    pub fn total(&self, route: &(ServiceId, String)) -> RequestCounts {
        self.routes.get(route).map(|it| it.total).unwrap_or_default()
    }

    /// The requests of a route in the last minute.
    pub(crate) fn last_minute(
        &self,
        route: &(ServiceId, String),
        now: ClusterTime,
    ) -> RequestCounts {
        self.routes.get(route).map(|it| it.since(now.before(MINUTE))).unwrap_or_default()
    }

    /// The last requests of a route, if most of them have failed and the newest still have errors. Requests
    /// before `from` don't count.
    fn failing(
        &self,
        route: &(ServiceId, String),
        from: ClusterTime,
        now: ClusterTime,
    ) -> Option<RequestCounts> {
        let series = self.routes.get(route)?;
        // The newest samples come first. Those that only stay for a long watch don't count.
        let samples =
            series.samples.iter().take_while(|(at, _)| *at >= from && now.since(*at) <= RETENTION);
        let last_few = first_requests(samples, MIN_FAILING);
        // The route has recovered, or has never failed.
        if last_few.tally.errors == 0 {
            return None;
        }
        let in_window = series.since(now.before(FAILING_WINDOW).max(from));
        // A quiet route has too few requests in the window, so older ones count too.
        let judged = if in_window.tally.requests < MIN_FAILING { last_few } else { in_window };
        if judged.tally.requests < MIN_FAILING {
            return None;
        }
        (judged.tally.error_rate() > 0.5).then_some(judged)
    }

    /// Why the service's route with that address is [failing](Self::failing); `None` if it isn't.
    pub(crate) fn fault(
        &self,
        service: &Service,
        address: &str,
        now: ClusterTime,
    ) -> Option<RouteFault> {
        let route = (service.id, address.to_owned());
        // The default time is the earliest one, so all samples count.
        let mut counts = self.failing(&route, ClusterTime::default(), now)?;
        // Requests that timed out under another limit say nothing about the current one.
        if counts.timeouts > 0
            && let Some(changed_at) = timeout_changed_at(service)
        {
            counts = self.failing(&route, changed_at, now)?;
        }
        let Tally { requests, errors } = counts.tally;
        let timeouts = counts.timeouts.min(errors);
        let limit = response_timeout(&service.spec);
        // Without a limit, a 504 comes from the service, or means that its node doesn't answer.
        if timeouts > errors / 2 && !limit.is_zero() {
            return Some(RouteFault::RequestsTimeOut { timeouts, requests, limit });
        }
        Some(RouteFault::RequestsFail { errors, requests })
    }

    /// The requests to all routes of a service from that time on.
    pub(crate) fn since(&self, service: &Service, from: ClusterTime) -> Tally {
        self.of(service).map(|it| it.since(from).tally).fold(Tally::default(), Tally::plus)
    }

    /// About the last `wanted` requests to a service until `end`, or all retained ones if there are fewer. Samples
    /// are not split, and those of the last seconds always count, so there may be more.
    pub(crate) fn before(&self, service: &Service, end: ClusterTime, wanted: u64) -> Tally {
        let all_samples = self.of(service).flat_map(|series| &series.samples);
        let mut samples = Vec::from_iter(all_samples.filter(|(at, _)| *at <= end));
        samples.sort_by_key(|(at, _)| Reverse(*at));
        // Always include a few steps, so that every route and proxy is represented.
        let last_steps = samples.iter().take_while(|(at, _)| end.since(*at) <= 3 * STEP);
        let minimum = last_steps.fold(Tally::default(), |sum, (_, counts)| sum.plus(counts.tally));
        first_requests(samples.into_iter(), wanted.max(minimum.requests)).tally
    }

    /// The series of a service's routes. Leaves out redirected names, whose requests reach no task.
    fn of(&self, service: &Service) -> impl Iterator<Item = &Series> {
        let redirects = service.spec.routes().into_iter().filter(|it| it.redirect_to.is_some());
        let redirected_addresses = Vec::from_iter(redirects.map(|route| route.address()));
        let service_id = service.id;
        // The map is sorted by service, and the empty address sorts first.
        self.routes
            .range((service_id, String::new())..)
            .take_while(move |((id, _), _)| *id == service_id)
            .filter(move |((_, address), _)| !redirected_addresses.contains(address))
            .map(|(_, series)| series)
    }
}

impl Series {
    /// The sum of the samples from that time on.
    fn since(&self, from: ClusterTime) -> RequestCounts {
        let mut sum = RequestCounts::default();
        // The newest samples come first.
        for (_, counts) in self.samples.iter().take_while(|(at, _)| *at >= from) {
            sum.merge(counts);
        }
        sum
    }
}

fn response_timeout(spec: &ServiceSpec) -> Duration {
    spec.annotations.fields.route_options.response_timeout.unwrap_or(RESPONSE_TIMEOUT)
}

/// When the service got its current response timeout; `None` if none of its revisions has another one.
fn timeout_changed_at(service: &Service) -> Option<ClusterTime> {
    let limit = response_timeout(&service.spec);
    // The time of the oldest revision so far that has the current timeout.
    let mut in_force_since = None;
    for revision in service.revisions.iter().rev() {
        if response_timeout(&revision.spec) != limit {
            return in_force_since;
        }
        in_force_since = Some(revision.created_at);
    }
    None
}

/// Adds whole samples until the sum has `wanted` requests.
fn first_requests<'s>(
    mut samples: impl Iterator<Item = &'s (ClusterTime, RequestCounts)>,
    wanted: u64,
) -> RequestCounts {
    let mut sum = RequestCounts::default();
    while sum.tally.requests < wanted
        && let Some((_, counts)) = samples.next()
    {
        sum.merge(counts);
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> ClusterTime {
        ClusterTime(0).after(Duration::from_secs(second))
    }

    #[test]
    fn quiet_route_keeps_its_samples_for_a_long_watch() {
        let route = (ServiceId::MIN, String::new());
        let mut series = RequestSeries::default();
        for minute in 0..30 {
            series.record(route.clone(), &RequestCounts::default(), at(60 * minute));
        }

        series.expire(at(1800), |_, _| true);

        assert_eq!(series.routes[&route].samples.len(), 30);
    }

    #[test]
    fn route_is_failing_while_most_of_its_last_requests_fail() {
        let route = (ServiceId::MIN, "a.example".to_owned());
        for (case, samples, expected) in [
            ("all fail", &[(398, 247, 247)][..], true),
            ("too few", &[(398, 9, 9)], false),
            ("a minority", &[(398, 100, 40)], false),
            ("a short gap", &[(380, 900, 0), (398, 100, 100)], false),
            ("recovered", &[(380, 900, 900), (398, 10, 0)], false),
            ("a quiet site", &[(150, 500, 0), (200, 5, 5), (300, 5, 5)], true),
            ("long ago", &[(50, 247, 247)], false),
        ] {
            let mut series = RequestSeries::default();
            for &(second, requests, errors) in samples {
                let counts =
                    RequestCounts { tally: Tally { requests, errors }, ..Default::default() };
                series.record(route.clone(), &counts, at(second));
            }

            series.expire(at(400), |_, _| true);

            assert_eq!(series.failing(&route, at(0), at(400)).is_some(), expected, "{case}");
            series.expire(at(800), |_, _| false);
            assert_eq!(series, RequestSeries::default(), "{case}");
        }
    }
}
