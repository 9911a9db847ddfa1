//! Problems of the certificates of routes and of the page.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{CertificateFault, RouteFault};
use swarm_types::object::certificate::{Certificate, CertificateSource};
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::{Timestamp, proxy};

use super::wording::{fault, service_key};
use crate::proxy::route_status::was_checked_too_early;

/// How long the first order may take without an error.
const ORDER_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the first order may fail: its check can precede the start of the proxy.
const FIRST_RETRY: Duration = Duration::from_secs(15);
/// How long before expiry a certificate is reported. A short-lived one is reported only once its renewal is
/// late.
const NOTICE: Duration = Duration::from_secs(14 * 24 * 3600);

/// The problems of the certificates that a route or the page needs. `now` is the wall clock.
pub(super) fn problems(view: &Snapshot, now: Timestamp) -> Vec<Problem> {
    let routes =
        view.routes().map(|(service, route)| (route.host, service.spec.annotations.stack()));
    // The page belongs to no stack.
    let page = view.cluster().and_then(|it| it.spec.https.ui_host()).map(|host| (host, ""));
    let stacks_by_host: BTreeMap<_, &str> = routes.chain(page).collect();
    let mut all = Vec::new();
    let mut first_with_error = BTreeMap::new();
    for (host, stack) in stacks_by_host {
        let Some(certificate) = view.certificate_by_name(host.as_str()) else { continue };
        let is_new = now.since(certificate.meta.wall_created_at()) < ORDER_TIMEOUT;
        // A check that ran while a proxy was starting says nothing about DNS or firewalls.
        if is_new && was_checked_too_early(view, certificate) {
            continue;
        }
        let Some(problem) = problem(certificate, now) else { continue };
        let root = match certificate.fault().map(without_host) {
            // Equal errors have one cause, such as an authority that is down.
            Some(error) => first_with_error.entry(error).or_insert(problem.key.clone()).clone(),
            // An order waits for the proxy.
            None => service_key(proxy::NAME),
        };
        // The first problem with an error is the root itself.
        let cause = if root == problem.key { None } else { Some(root) };
        all.push(Problem { stack: stack.to_owned(), cause, ..problem });
    }
    all
}

/// The code and the details, which are equal for host names that fail in the same way.
fn without_host(fault: &CertificateFault) -> (String, BTreeMap<String, String>) {
    let mut fault = fault.to_fault();
    fault.details.remove("host");
    (fault.code, fault.details)
}

/// A fault if the certificate is missing or has expired, or a warning if its renewal fails or is late.
fn problem(certificate: &Certificate, now: Timestamp) -> Option<Problem> {
    let name = certificate.host();
    let host = name.to_owned();
    let cause = certificate.fault().cloned().map(Box::new);
    let (severity, since, why) = match &certificate.issued {
        None => {
            let since = certificate.meta.wall_created_at();
            // The first order is still under way. After an error, it only gets time for one quick retry.
            let timeout = if cause.is_some() { FIRST_RETRY } else { ORDER_TIMEOUT };
            if now.since(since) < timeout {
                return None;
            }
            (Severity::Fault, Some(since), RouteFault::NoCertificate { host, cause })
        }
        Some(issued) if issued.not_after < now => {
            (Severity::Fault, Some(issued.not_after), RouteFault::Expired { host, cause })
        }
        Some(issued) => {
            let left = issued.not_after.since(now);
            let renewal_window = issued.not_after.since(issued.renew_at());
            // A short-lived certificate is always close to expiry, so wait until half of its time for renewal has
            // passed.
            let notice = NOTICE.min(renewal_window / 2);
            // No renewal has failed, and there is still time for one.
            if cause.is_none() && left > notice {
                return None;
            }
            (Severity::Warning, None, RouteFault::NotRenewed { host, left, cause })
        }
    };

    let advice = match certificate.issued.as_ref().map(|it| it.source) {
        Some(CertificateSource::Secret) => {
            "give its secrets a new certificate: `swarm secret rotate`"
        }
        _ => "see `swarm route ls`",
    };
    let fault = fault(format!("host/{name}"), ProblemKind::Certificate, name, &why.to_string());
    Some(Problem { severity, since, advice: advice.into(), ..fault }.with_fault(&why))
}

#[cfg(test)]
mod tests {
    use swarm_types::object::certificate::{Attempts, Issued, KeyPair};
    use swarm_types::spec::Annotations;
    use swarm_types::{CertificateId, Meta};

    use super::*;

    #[test]
    fn missing_expired_and_unrenewed_certificates_are_problems() {
        use Severity::{Fault, Warning};
        let day = |number: u64| Timestamp(0).after(Duration::from_secs(number * 24 * 3600));
        let unresolved =
            Some(CertificateFault::Unresolved { host: "a.example".into(), proxies: Vec::new() });
        for (is_issued, fault, today, expected) in [
            (false, None, 0, None),
            (false, None, 1, Some((Fault, "a.example has no certificate"))),
            (false, unresolved.clone(), 0, None),
            (
                false,
                unresolved.clone(),
                1,
                Some((Fault, "has no certificate: a.example does not resolve")),
            ),
            (true, None, 61, None),
            (
                true,
                Some(CertificateFault::NoEmail),
                60,
                Some((Warning, "expires in 4 weeks: no email address for ACME is set")),
            ),
            (true, None, 80, Some((Warning, "expires in 10 days"))),
            (true, None, 91, Some((Fault, "has expired"))),
        ] {
            let issued = Issued {
                pair: KeyPair::default(),
                names: Vec::new(),
                not_before: day(0),
                not_after: day(90),
                source: CertificateSource::Acme,
                source_id: String::new(),
            };
            let certificate = Certificate {
                id: CertificateId::MIN,
                meta: Meta::default(),
                annotations: Annotations { name: "a.example".into(), ..Annotations::default() },
                issued: is_issued.then_some(issued),
                attempts: Some(Attempts { fault, ..Attempts::default() }),
                unused_since: None,
            };

            let found = problem(&certificate, day(today));

            assert_eq!(found.as_ref().map(|it| it.severity), expected.map(|it| it.0), "{found:?}");
            assert!(found.zip(expected).is_none_or(|(it, (_, end))| it.text.ends_with(end)));
        }
    }
}
