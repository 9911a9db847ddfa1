//! Decides what is due for each host name, and how long to wait after a failure.
//!
//! All times follow from the state, so a new leader keeps to the back-off of the last one.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::CertificateFault;
use swarm_types::object::certificate::{Attempts, CertificateSource, Issued};
use swarm_types::route::{HostName, OwnCertificate};
use swarm_types::spec::cluster::HttpsConfig;
use swarm_types::{Certificate, TaskState, Timestamp};

use super::dns_check::Required;
use super::local::foreign_name;
use crate::dispatcher::reported_text::clean_fault;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// How long the certificate of a removed route is kept. Let's Encrypt issues only 5 certificates a
/// week for one name, so `swarm down` and `swarm up` must not order again.
const KEEP_UNUSED: Duration = Duration::from_secs(30 * 24 * 3600);
/// Longest wait that a server can demand. No limit of Let's Encrypt has a longer window.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(7 * 24 * 3600);

/// The certificate that a host name should have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Wanted {
    pub(super) source: CertificateSource,
    /// As [`Issued::source_id`].
    pub(super) source_id: String,
    /// As [`Attempts::inputs_hash`]. A build with another hash function merely causes one early attempt.
    pub(super) inputs_hash: u64,
    /// The secrets, if they are the source.
    pub(super) own: Option<OwnCertificate>,
}

/// What to do for one host name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Nothing until that time, or until the state changes.
    Wait(Option<Timestamp>),
    /// Get a new certificate.
    Obtain(Wanted),
    /// Remove attempts with other inputs: the user has returned to those of the present certificate.
    ForgetAttempts,
    /// Stop serving a user's certificate, because another stack now has one of its names.
    Withdraw,
    /// Write [`Certificate::unused_since`].
    SetUnused(Option<Timestamp>),
    /// Remove the certificate.
    Remove,
}

impl Step {
    pub(super) fn is_order(&self) -> bool {
        matches!(self, Self::Obtain(wanted) if wanted.source == CertificateSource::Acme)
    }
}

/// Why an attempt gave no certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Failure {
    pub(super) stage: Stage,
    pub(super) fault: CertificateFault,
    /// Minimum wait before the next attempt.
    pub(super) retry_after: Duration,
}

/// Where an attempt failed. This selects the back-off.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    /// A user must change a setting or a secret.
    Setup,
    /// Before an order. Servers do not count this, so retries can be quick.
    Check,
    /// During an order.
    Order,
}

impl Stage {
    pub(super) fn failure(self, fault: CertificateFault) -> Failure {
        Failure { stage: self, fault, retry_after: Duration::ZERO }
    }
}

/// The next step of each host name that is wanted or has a certificate. Names with few failures come
/// first, so that many failing names do not delay a new one.
pub(super) fn steps(snapshot: &Snapshot, now: Timestamp) -> Vec<(String, Step)> {
    let Some(cluster) = snapshot.cluster() else { return Vec::new() };
    let config = &cluster.spec.https;
    let mut hosts = BTreeMap::<String, Option<Wanted>>::new();
    for host in snapshot.routes().map(|(_, route)| route.host).chain(config.ui_host()) {
        let entry = hosts.entry(host.as_str().to_owned());
        entry.or_insert_with(|| Some(wanted(snapshot, config, &host)));
    }
    for certificate in snapshot.certificates() {
        hosts.entry(certificate.host().to_owned()).or_insert(None);
    }
    // Without an email address the attempt fails at once, and tells the user so.
    let may_order = !cluster.is_drill && (config.acme_email.is_empty() || proxy_runs(snapshot));
    let steps = hosts.into_iter().map(|(host, wanted)| {
        let stored = snapshot.certificate_by_name(&host).map(|it| &**it);
        let own = stored.and_then(|it| it.issued.as_ref());
        let own = own.filter(|it| it.source == CertificateSource::Secret);
        let step = match own.and_then(|it| foreign_name(snapshot, &host, it)) {
            Some(_) => Step::Withdraw,
            None => step(wanted, stored, now),
        };
        (host, if step.is_order() && !may_order { Step::Wait(None) } else { step })
    });
    let mut steps: Vec<_> = steps.collect();
    steps.sort_by_cached_key(|(host, _)| {
        let attempts = snapshot.certificate_by_name(host).and_then(|it| it.attempts.as_ref());
        attempts.map(|it| (it.orders, it.checks))
    });
    steps
}

fn proxy_runs(snapshot: &Snapshot) -> bool {
    snapshot.proxy().is_some_and(|proxy| {
        snapshot.tasks_of_service(&proxy.id).any(|task| task.status.state == TaskState::Running)
    })
}

fn wanted(snapshot: &Snapshot, config: &HttpsConfig, host: &HostName) -> Wanted {
    let own = snapshot.own_certificate(host);
    let mut hasher = DefaultHasher::new();
    let (source, source_id) = match &own {
        Some(own) => {
            let ids = [&own.chain, &own.key].map(|name| {
                snapshot.secret_by_name(name).map_or_else(|| name.clone(), |it| it.id.to_string())
            });
            (CertificateSource::Secret, ids.join(" "))
        }
        None if host.is_internal() => (CertificateSource::Internal, String::new()),
        None => {
            (&config.acme_email, &config.acme_ca, config.acme_skip_check).hash(&mut hasher);
            (CertificateSource::Acme, config.acme_server().to_owned())
        }
    };
    source_id.hash(&mut hasher);
    Wanted { source, source_id, inputs_hash: hasher.finish(), own }
}

fn step(wanted: Option<Wanted>, stored: Option<&Certificate>, now: Timestamp) -> Step {
    let Some(stored) = stored else { return wanted.map_or(Step::Wait(None), Step::Obtain) };
    let Some(wanted) = wanted else { return unused_step(stored, now) };
    if stored.unused_since.is_some() {
        return Step::SetUnused(None);
    }
    let issued = stored.issued.as_ref();
    let attempts = attempts_with(stored, &wanted);
    let current =
        issued.filter(|it| (it.source, &it.source_id) == (wanted.source, &wanted.source_id));
    let due_at = match (current, attempts) {
        // The wall clock has gone back, so the stored time of the retry may be years ahead.
        (_, Some(attempts)) if now < attempts.last_at => Some(now),
        (_, Some(attempts)) => attempts.retry_at,
        (Some(issued), None) => renewal_time(issued, now),
        (None, None) => Some(now),
    };
    match due_at {
        Some(at) if at <= now => Step::Obtain(wanted),
        _ if attempts.is_none() && stored.attempts.is_some() => Step::ForgetAttempts,
        later => Step::Wait(later),
    }
}

/// `None` for a user's certificate: only the user can renew it.
fn renewal_time(issued: &Issued, now: Timestamp) -> Option<Timestamp> {
    match issued.source {
        CertificateSource::Secret => None,
        // The leader that signed it had a clock that was ahead.
        CertificateSource::Internal if now < issued.not_before => Some(now),
        CertificateSource::Internal | CertificateSource::Acme => Some(issued.renew_at()),
    }
}

/// Only the results of orders are worth keeping: a certificate, or a back-off.
fn unused_step(stored: &Certificate, now: Timestamp) -> Step {
    let has_ordered = match &stored.issued {
        Some(issued) => issued.source == CertificateSource::Acme,
        None => stored.attempts.as_ref().is_some_and(|it| it.orders > 0),
    };
    match stored.unused_since.map(|since| since.after(KEEP_UNUSED)) {
        None if has_ordered => Step::SetUnused(Some(now)),
        Some(end) if now < end => Step::Wait(Some(end)),
        _ => Step::Remove,
    }
}

/// The stored attempts, unless they had other inputs.
fn attempts_with<'c>(certificate: &'c Certificate, wanted: &Wanted) -> Option<&'c Attempts> {
    certificate.attempts.as_ref().filter(|it| it.inputs_hash == wanted.inputs_hash)
}

fn next_attempts(certificate: &Certificate, wanted: &Wanted, now: Timestamp) -> Attempts {
    let earlier = attempts_with(certificate, wanted).cloned().unwrap_or_default();
    Attempts { inputs_hash: wanted.inputs_hash, last_at: now, ..earlier }
}

/// The certificate with one more order, and the back-off that holds if this order never ends.
pub(super) fn with_order(certificate: Certificate, wanted: &Wanted, now: Timestamp) -> Certificate {
    let mut attempts = next_attempts(&certificate, wanted, now);
    if attempts.orders == 0 {
        // The error was that of a check, and the check has now passed.
        attempts.fault = None;
    }
    attempts.checks = 0;
    attempts.orders = attempts.orders.saturating_add(1);
    attempts.retry_at = Some(now.after(order_delay(attempts.orders)));
    Certificate { attempts: Some(attempts), ..certificate }
}

/// The certificate after an attempt. A failure keeps the old key pair.
pub(super) fn with_result(
    mut certificate: Certificate,
    wanted: &Wanted,
    result: Result<Issued, Failure>,
    now: Timestamp,
) -> Certificate {
    let failure = match result {
        // Without a back-off, this certificate would be renewed in a loop.
        Ok(issued) if issued.source != CertificateSource::Secret && issued.renew_at() <= now => {
            certificate.issued = Some(issued);
            Failure { retry_after: DAY, ..Stage::Order.failure(CertificateFault::AlreadyDue) }
        }
        Ok(issued) => return Certificate { issued: Some(issued), attempts: None, ..certificate },
        Err(failure) => failure,
    };
    let mut attempts = next_attempts(&certificate, wanted, now);
    let delay = match failure.stage {
        Stage::Setup => None,
        Stage::Check => {
            attempts.checks = attempts.checks.saturating_add(1);
            Some(check_delay(attempts.checks))
        }
        Stage::Order => Some(order_delay(attempts.orders)),
    };
    let demanded = failure.retry_after.min(MAX_RETRY_AFTER);
    attempts.retry_at = delay.map(|delay| now.after(delay.max(demanded)));
    // Parts of it come from other servers.
    attempts.fault = Some(clean_fault(&failure.fault));
    Certificate { attempts: Some(attempts), ..certificate }
}

/// The server may validate at any address, so a new name waits about a minute for proxies that start
/// later than the first.
pub(super) fn required_addresses(certificate: &Certificate) -> Required {
    let checks = certificate.attempts.as_ref().map_or(0, |it| it.checks);
    if certificate.issued.is_none() && checks < 20 { Required::All } else { Required::One }
}

/// The wait after that many failed checks. At first the proxy may be starting, and then a user may
/// be adding the DNS record.
fn check_delay(checks: u32) -> Duration {
    Duration::from_secs(match checks {
        0..=10 => 1,
        11..=20 => 5,
        21..=50 => 20,
        51..=100 => 60,
        _ => 300,
    })
}

/// The wait after that many failed orders.
///
/// Let's Encrypt allows 5 failed validations of a name in an hour, and pauses the name after 1,152
/// in a row: <https://letsencrypt.org/docs/rate-limits/>.
fn order_delay(orders: u32) -> Duration {
    Duration::from_secs(match orders {
        0 | 1 => 15,
        2 => 2 * 60,
        3 => 10 * 60,
        4 => 30 * 60,
        5..=24 => 3600,
        _ => 12 * 3600,
    })
}

#[cfg(test)]
mod tests {
    use swarm_types::object::certificate::KeyPair;
    use swarm_types::{Change, Cluster};

    use super::super::new_certificate;
    use super::*;
    use crate::testing::World;

    const START: Timestamp = Timestamp(1 << 60);
    const HOUR: Duration = Duration::from_secs(3600);
    const SECOND: Duration = Duration::from_secs(1);

    fn from(source: CertificateSource, source_id: &str, inputs_hash: u64) -> Wanted {
        Wanted { source, source_id: source_id.to_owned(), inputs_hash, own: None }
    }

    fn acme() -> Wanted {
        from(CertificateSource::Acme, "first", 1)
    }

    /// Valid for 90 days from [`START`].
    fn issued(wanted: &Wanted) -> Issued {
        Issued {
            pair: KeyPair::default(),
            names: Vec::new(),
            not_before: START,
            not_after: START.after(90 * DAY),
            source: wanted.source,
            source_id: wanted.source_id.clone(),
        }
    }

    fn stored(wanted: &Wanted) -> Certificate {
        with_result(new_certificate("a.example"), wanted, Ok(issued(wanted)), START)
    }

    fn failed_order(certificate: Certificate, wanted: &Wanted, now: Timestamp) -> Certificate {
        let failure = Stage::Order.failure(CertificateFault::AcmeTimedOut);
        with_result(with_order(certificate, wanted, now), wanted, Err(failure), now)
    }

    fn retry_at(certificate: &Certificate) -> Timestamp {
        certificate.attempts.as_ref().unwrap().retry_at.unwrap()
    }

    #[test]
    fn step_follows_lifetime_source_and_back_off() {
        let day = |number: u32| START.after(number * DAY);
        let wait = |at| Step::Wait(Some(at));
        let email = Wanted { inputs_hash: 2, ..acme() };
        let server = from(acme().source, "next", 3);
        let own = from(CertificateSource::Secret, "ids", 4);
        let rotated = from(own.source, "new", 5);
        let internal = from(CertificateSource::Internal, "", 6);
        let failed = failed_order(stored(&acme()), &acme(), day(60));
        let interrupted = with_order(new_certificate("a.example"), &acme(), day(1));
        let other_failed = failed_order(stored(&acme()), &server, day(1));
        let bad_secret = with_result(
            stored(&own),
            &rotated,
            Err(Stage::Setup.failure(CertificateFault::NoEmail)),
            day(1),
        );

        for (case, wanted, certificate, now, expected) in [
            ("young", &acme(), &stored(&acme()), day(59), wait(day(60))),
            ("two thirds", &acme(), &stored(&acme()), day(60), Step::Obtain(acme())),
            ("new email", &email, &stored(&acme()), day(1), wait(day(60))),
            ("new server", &server, &stored(&acme()), day(1), Step::Obtain(server.clone())),
            ("new source", &own, &stored(&acme()), day(1), Step::Obtain(own.clone())),
            ("back-off", &acme(), &failed, day(60), wait(day(60).after(15 * SECOND))),
            ("retry", &acme(), &failed, day(61), Step::Obtain(acme())),
            ("new email ends back-off", &email, &failed, day(60), Step::Obtain(email.clone())),
            ("new leader", &acme(), &interrupted, day(1), wait(day(1).after(15 * SECOND))),
            ("clock went back", &acme(), &interrupted, day(0), Step::Obtain(acme())),
            ("old server again", &acme(), &other_failed, day(1), Step::ForgetAttempts),
            ("own is not renewed", &own, &stored(&own), day(99), Step::Wait(None)),
            ("own rotated", &rotated, &stored(&own), day(1), Step::Obtain(rotated.clone())),
            ("own is invalid", &rotated, &bad_secret, day(9), Step::Wait(None)),
            ("internal", &internal, &stored(&internal), day(60), Step::Obtain(internal.clone())),
            ("future", &internal, &stored(&internal), Timestamp(0), Step::Obtain(internal.clone())),
        ] {
            assert_eq!(step(Some(wanted.clone()), Some(certificate), now), expected, "{case}");
        }
        assert_eq!(step(Some(acme()), None, START), Step::Obtain(acme()));
    }

    #[tokio::test]
    async fn drill_orders_no_certificate() {
        let mut world = World::new().await;
        let stored = |world: &World| Cluster::clone(world.core.raft.snapshot().cluster().unwrap());
        let next = |world: &World| steps(&world.core.raft.snapshot(), START).remove(0).1;
        let mut spec = stored(&world).spec;
        spec.https.ui_host = "swarm.example.com".into();
        world.change(Change::UpdateCluster(Box::new(spec))).await;
        assert!(next(&world).is_order());

        let drill = Cluster { is_drill: true, ..stored(&world) };
        world.change(Change::SetCluster(Box::new(drill))).await;

        assert_eq!(next(&world), Step::Wait(None));
    }

    #[test]
    fn removed_route_keeps_only_results_of_orders() {
        let unused = Certificate { unused_since: Some(START), ..stored(&acme()) };
        let end = START.after(KEEP_UNUSED);
        let fresh = || new_certificate("a.example");
        let checked = with_result(
            fresh(),
            &acme(),
            Err(Stage::Check.failure(CertificateFault::AcmeTimedOut)),
            START,
        );

        for (certificate, now, expected) in [
            (&stored(&acme()), START, Step::SetUnused(Some(START))),
            (&failed_order(fresh(), &acme(), START), START, Step::SetUnused(Some(START))),
            (&unused, START, Step::Wait(Some(end))),
            (&unused, end, Step::Remove),
            (&checked, START, Step::Remove),
            (&stored(&from(CertificateSource::Secret, "ids", 2)), START, Step::Remove),
        ] {
            assert_eq!(step(None, Some(certificate), now), expected, "{certificate:?}");
        }
        assert_eq!(step(Some(acme()), Some(&unused), START), Step::SetUnused(None));
    }

    #[test]
    fn failing_orders_stay_within_the_limits_of_lets_encrypt() {
        let mut certificate = stored(&acme());
        let mut times = vec![START];

        while let Some(&now) = times.last().filter(|now| now.since(START) < 365 * DAY) {
            certificate = failed_order(certificate, &acme(), now);
            times.push(retry_at(&certificate));
        }

        assert!(times.windows(6).all(|six| six[5].since(six[0]) > HOUR));
        assert!(times.len() < 1152, "{}", times.len());
        assert_eq!(certificate.issued, Some(issued(&acme())), "the old certificate stays");
    }

    #[test]
    fn wait_is_the_longer_of_back_off_and_retry_after() {
        for (stage, retry_after, expected) in [
            (Stage::Check, Duration::ZERO, SECOND),
            (Stage::Check, HOUR, HOUR),
            (Stage::Order, SECOND, 15 * SECOND),
            (Stage::Order, DAY, DAY),
            (Stage::Order, Duration::MAX, MAX_RETRY_AFTER),
        ] {
            let fault = |host: &str| CertificateFault::Unresolved {
                host: host.to_owned(),
                proxies: Vec::new(),
            };
            let failure = Failure { retry_after, ..stage.failure(fault("a\u{1b}\nb")) };

            let failed = with_result(new_certificate("a.example"), &acme(), Err(failure), START);

            assert_eq!(retry_at(&failed), START.after(expected), "{stage:?} {retry_after:?}");
            assert_eq!(failed.fault(), Some(&fault("a\\u{1b} b")));
        }
    }

    #[test]
    fn certificate_that_is_due_at_once_is_served_and_not_ordered_again() {
        let now = START.after(70 * DAY);

        let got = with_result(new_certificate("a.example"), &acme(), Ok(issued(&acme())), now);

        assert!(got.valid(now).is_some() && got.fault() == Some(&CertificateFault::AlreadyDue));
        assert_eq!(step(Some(acme()), Some(&got), now), Step::Wait(Some(now.after(DAY))));
    }
}
