//! Reads the counters of routers from Traefik's metrics, in the text format of Prometheus. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_types::proxy::OUTCOME_LABEL;
use swarm_types::route::requests::{LATENCY_BOUNDS_MS, RequestCounts, Tally};

use super::outcome;
use super::traefik::route_name;

/// This histogram also has the number of requests for each status.
const HISTOGRAM: &str = "traefik_router_request_duration_seconds_";
/// Only this counter has the outcome of requests.
const COUNTER: &str = "traefik_router_requests_total";
/// Traefik's status for a request that the client gave up before its answer began.
const ABANDONED: u16 = 499;
const GATEWAY_TIMEOUT: u16 = 504;
/// The bucket within which a client may give up without blaming the service, in seconds.
const ABANDON_BUCKET: &str = "2.5";

/// How the requests of a route count.
#[derive(Clone, Copy, Default)]
pub(super) struct Rules {
    /// It has a login or an IP allowlist. Its denials are left out: they would hide the errors of its tasks.
    pub(super) is_protected: bool,
    /// Its requests count by their [`outcome`], and not only by their status.
    pub(super) has_outcomes: bool,
}

/// Router, service, and whether access was denied. Traefik drops a counter when its router or its service
/// goes.
type Key = (String, String, bool);

/// One reading.
#[derive(Debug, Default)]
pub(super) struct Counters {
    /// From the histogram.
    by_status: BTreeMap<Key, RequestCounts>,
    /// From the counter, so without latency.
    by_outcome: BTreeMap<Key, RequestCounts>,
    /// Requests of the present series that were abandoned early. Its buckets precede its count.
    impatient: u64,
}

impl Counters {
    /// Adds a line. Returns `None` for a line about something else.
    pub(super) fn read(&mut self, line: &str) -> Option<()> {
        let (name, rest) = line.split_once('{')?;
        let (labels, value) = rest.rsplit_once("} ")?;
        // No value has a comma or a quote: Traefik replaces unknown methods.
        let label = |name: &str| {
            labels
                .split(',')
                .find_map(|it| it.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"'))
        };
        let code = match label("code")?.parse().ok()? {
            // Traefik writes no status if the client gives up while the proxy still tries to connect.
            0 if label("protocol")? == "http" => ABANDONED,
            code => code,
        };
        let key = || {
            Some((
                label("router")?.to_owned(),
                label("service")?.to_owned(),
                matches!(code, 401 | 403),
            ))
        };
        if name == COUNTER {
            let tally = outcome::tally(label(OUTCOME_LABEL)?, code, count(value)?);
            let counts = RequestCounts { tally, ..RequestCounts::default() };
            self.by_outcome.entry(key()?).or_default().merge(&counts);
            return Some(());
        }
        let part = name.strip_prefix(HISTOGRAM)?;
        let is_timed = !matches!(label("protocol")?, "websocket" | "sse");
        let mut counts = RequestCounts::default();
        match part {
            "bucket" if code == ABANDONED && label("le")? == ABANDON_BUCKET => {
                self.impatient = count(value)?
            }
            "count" if code == ABANDONED && is_timed => {
                let errors = count(value)?.saturating_sub(self.impatient);
                counts.tally = Tally { requests: errors, errors };
            }
            _ if code == ABANDONED => return None,
            "count" => {
                let is_error = matches!(code, 500..=599);
                let requests = count(value)?;
                counts.tally = Tally { requests, errors: if is_error { requests } else { 0 } };
                counts.timeouts = if code == GATEWAY_TIMEOUT { requests } else { 0 };
            }
            "bucket" if is_timed => counts.latency[bucket(label("le")?)?] = count(value)?,
            "sum" if is_timed => {
                counts.latency_sum_us = seconds(value)?.as_micros().try_into().ok()?
            }
            _ => return None,
        }
        self.by_status.entry(key()?).or_default().merge(&counts);
        Some(())
    }

    /// The new requests since an earlier reading, by the name of their route.
    pub(super) fn since(
        &self,
        earlier: &Self,
        rules: impl Fn(&str) -> Rules,
    ) -> BTreeMap<&str, RequestCounts> {
        let mut routes = BTreeMap::<&str, RequestCounts>::new();
        for (route, mut new) in increase(&self.by_status, &earlier.by_status, &rules) {
            if rules(route).has_outcomes {
                new.tally = Tally::default();
            }
            routes.entry(route).or_default().merge(&new);
        }
        for (route, new) in increase(&self.by_outcome, &earlier.by_outcome, &rules) {
            if rules(route).has_outcomes {
                routes.entry(route).or_default().merge(&new);
            }
        }
        routes.retain(|_, new| new.tally.requests > 0);
        routes
    }
}

/// The increase of each counter, with the name of its route.
fn increase<'c>(
    now: &'c BTreeMap<Key, RequestCounts>,
    earlier: &BTreeMap<Key, RequestCounts>,
    rules: &impl Fn(&str) -> Rules,
) -> Vec<(&'c str, RequestCounts)> {
    let mut increases = Vec::new();
    for (key @ (router, _, is_denied), counts) in now {
        let route = route_name(router);
        if !(*is_denied && rules(route).is_protected) {
            increases.push((route, earlier.get(key).map_or(*counts, |it| counts.since(it))));
        }
    }
    increases
}

/// Counts from a million on have an exponent.
#[expect(clippy::cast_possible_truncation, reason = "a count is a whole number")]
fn count(text: &str) -> Option<u64> {
    text.parse::<f64>().ok().map(|it| it as u64)
}

fn seconds(text: &str) -> Option<Duration> {
    Duration::try_from_secs_f64(text.parse().ok()?).ok()
}

/// The position of the bucket with that upper bound.
fn bucket(bound: &str) -> Option<usize> {
    if bound == "+Inf" {
        return Some(LATENCY_BOUNDS_MS.len());
    }
    let bound = seconds(bound)?;
    LATENCY_BOUNDS_MS.iter().position(|ms| Duration::from_millis((*ms).into()) == bound)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(series: &[(&str, &str, u16, &str)]) -> Counters {
        let mut counters = Counters::default();
        for (router, protocol, code, count) in series {
            let labels = format!(
                r#"code="{code}",method="GET",protocol="{protocol}",router="{router}@file",service="s@file""#
            );
            for bound in ["0.025", "+Inf"] {
                counters.read(&format!(r#"{HISTOGRAM}bucket{{{labels},le="{bound}"}} {count}"#));
            }
            counters.read(&format!("{HISTOGRAM}count{{{labels}}} {count}"));
            counters.read(&format!("traefik_router_requests_total{{{labels}}} {count}"));
        }
        counters
    }

    #[test]
    fn long_waits_are_errors_and_denials_do_not_dilute_them() {
        let mut now = reading(&[("a-http", "http", 401, "50"), ("b-http", "http", 401, "3")]);
        let labels = r#"code="499",protocol="http",router="a-http@file",service="s@file""#;
        now.read(&format!(r#"{HISTOGRAM}bucket{{{labels},le="2.5"}} 2"#));
        now.read(&format!("{HISTOGRAM}count{{{labels}}} 9"));

        let new = now.since(&Counters::default(), |route| Rules {
            is_protected: route == "a",
            ..Rules::default()
        });

        assert_eq!(new["a"].tally, Tally { requests: 7, errors: 7 });
        assert_eq!(new["b"].tally, Tally { requests: 3, errors: 0 });
    }

    #[test]
    fn outcomes_replace_statuses_but_not_latency() {
        let mut now = reading(&[("a-http", "http", 500, "9"), ("b-http", "http", 500, "9")]);
        for (outcome, code, count) in [
            ("", 200, 100),
            ("excused", 207, 10),
            ("", 500, 1),
            ("failed", 499, 2),
            ("failed", 2, 4),
            ("excused", 500, 1000),
            ("excused", 2, 1000),
            ("", 499, 1000),
            ("", 501, 1000),
        ] {
            for router in ["a-http", "b-http"] {
                now.read(&format!(
                    r#"{COUNTER}{{code="{code}",outcome="{outcome}",protocol="http",router="{router}@file",service="s@file"}} {count}"#
                ));
            }
        }

        let rules = |route: &str| Rules { has_outcomes: route == "a", ..Rules::default() };
        let new = now.since(&Counters::default(), rules);

        assert_eq!(new["a"].tally, Tally { requests: 117, errors: 7 });
        assert_eq!(new["a"].timed(), 9);
        assert_eq!(new["b"].tally, Tally { requests: 9, errors: 9 });
    }

    #[test]
    fn request_without_a_status_is_not_a_success() {
        let mut now = Counters::default();
        let labels = r#"code="0",protocol="http",router="a-http@file",service="s@file""#;
        now.read(&format!(r#"{HISTOGRAM}bucket{{{labels},le="2.5"}} 2"#));
        now.read(&format!("{HISTOGRAM}count{{{labels}}} 5"));

        let new = now.since(&Counters::default(), |_| Rules::default());

        assert_eq!(new["a"].tally, Tally { requests: 3, errors: 3 });
    }

    #[test]
    fn increase_is_summed_by_route_and_survives_a_reset() {
        let idle = ("c-http", "http", 200, "4");
        let earlier =
            reading(&[("a-http", "http", 404, "999999"), ("b-http", "http", 200, "9"), idle]);
        let later = reading(&[
            ("a-http", "http", 404, "1.000004e+06"),
            ("a-http", "websocket", 0, "1"),
            ("a-h2c", "http", 502, "2"),
            ("b-http", "http", 200, "3"),
            idle,
        ]);

        let new = later.since(&earlier, |_| Rules::default());

        assert_eq!(new["a"].tally, Tally { requests: 8, errors: 2 });
        assert_eq!((new["a"].timed(), new["a"].percentile(95).as_str()), (7, "<25ms"));
        assert_eq!((new["b"].tally.requests, new.len()), (3, 2));
    }
}
