//! Why the proxy doesn't serve a route, and why a host name has no certificate.

use std::time::Duration;

use super::table::faults;
use super::words::{in_words, unless_advised};
use super::{Fault, Output};
use crate::proxy;
use crate::route::requests::Tally;
use crate::route::{LABEL, PORT_LABEL, RESPONSE_TIMEOUT_LABEL};

const SKIP_CHECK: &str =
    "If the name works only from outside, as behind NAT, run `swarm update --acme-skip-check`";

faults! {
    /// What is wrong with a route.
    RouteFault includes Certificate(CertificateFault) {
        /// The route names no port, and the image doesn't expose exactly one.
        UnknownPort "route_port_unknown" { exposed: Vec<u16> }
            => if exposed.is_empty() {
                "the image exposes no port".to_owned()
            } else {
                format!("the image exposes several ports {exposed:?}")
            },
            format!("set the label {PORT_LABEL}");
        /// The secret for the route's basic auth has no valid users, so the proxy answers 503.
        InvalidUsers "route_users_invalid" { secret: String, reason: String }
            => format!("invalid users in secret {secret}: {reason}");
        /// The route's auth service doesn't exist, so the proxy answers 503.
        AuthMissing "auth_service_missing" { service: String }
            => format!("auth service not found: {service}"),
            "deploy it, or use the name that `swarm service ls` shows";
        /// The route's auth service belongs to another stack, and shares no network with the service.
        AuthForeign "auth_service_foreign" { service: String }
            => format!("auth service {service} belongs to another stack"),
            "attach both services to one network";
        /// The route's auth service is not on the proxy's network.
        AuthNotRouted "auth_service_not_routed" { service: String }
            => format!("auth service {service} has no route, so the proxy cannot reach it"),
            format!("give it the label {LABEL}");
        /// The route's auth service doesn't run, so nobody can log in.
        AuthDown "auth_service_down" { service: String }
            => format!("auth service {service} has no healthy task");
        /// The route's auth service is scaled to zero.
        AuthStopped "auth_service_stopped" { service: String }
            => format!("auth service {service} has no replicas"),
            format!("run `swarm service scale {service}=1`");
        /// A user has stopped the stack of the route's service or auth service, so the proxy answers 503.
        StackStopped "route_stack_stopped" { service: String, stack: String }
            => format!("service {service} is stopped"), format!("run `swarm stack start {stack}`");
        /// The service has no healthy task, and a node rejected its last one.
        TaskRejected "route_task_rejected" { cause: Box<Fault> } => "the last task was rejected";
        /// The proxy has no task, usually because no node meets its constraint.
        ProxyWithoutTask "proxy_without_task"
            => "the proxy does not run: it has no task yet, or no node meets --proxy-constraint",
            see_proxy();
        /// The proxy's tasks fail or cannot start.
        ProxyFails "proxy_fails" { cause: Box<Fault> }
            => "the proxy does not run", unless_advised(Some(&**cause), &see_proxy());
        /// Most recent requests to the route failed.
        RequestsFail "route_requests_fail" { errors: u64, requests: u64 }
            => format!("{} got a 5xx or no answer", Tally { requests: *requests, errors: *errors });
        /// Most recent requests to the route failed, mainly with 504. The proxy gives that answer if a task
        /// doesn't begin its response within `limit`, as in a long poll.
        RequestsTimeOut "route_requests_time_out" { timeouts: u64, requests: u64, limit: Duration }
            => format!(
                "{} got 504, the proxy's answer if a response doesn't begin within {limit:?}",
                Tally { requests: *requests, errors: *timeouts }
            ),
            format!("for long polls or slow pages, raise the label {RESPONSE_TIMEOUT_LABEL}");
        /// The host name has never had a certificate.
        NoCertificate "certificate_missing" { host: String, cause: Option<Box<CertificateFault>> }
            => format!("{host} has no certificate");
        /// The host name's certificate has expired.
        Expired "certificate_expired" { host: String, cause: Option<Box<CertificateFault>> }
            => format!("the certificate of {host} has expired");
        /// The host name's certificate is still valid for `left`, but its renewal is late or failing.
        NotRenewed "certificate_not_renewed"
            { host: String, left: Duration, cause: Option<Box<CertificateFault>> }
            => format!("the certificate of {host} is not renewed, and expires in {}", in_words(*left));
    }
}

faults! {
    /// Why the leader's last attempt to get a certificate failed.
    CertificateFault {
        /// Certificates for public names need an ACME account, and the account needs an email address.
        NoEmail "acme_email_missing"
            => "no email address for ACME is set", "run `swarm update --acme-email ADDRESS`";
        /// The host name has no address in DNS. `proxies` are the known public addresses of proxy nodes.
        Unresolved "host_unresolved" { host: String, proxies: Vec<String> }
            => format!("{host} does not resolve"),
            format!("add an A record for each proxy node{}", listed(proxies));
        /// Nothing answers on port 80 at an address of the host name.
        NoAnswer "host_silent" { host: String, address: String, error: String, proxies: Vec<String> }
            => format!("{host} does not lead to this cluster: {address} does not answer ({error})"),
            format!("check its DNS record, and open port 80 of the proxy nodes{}. {SKIP_CHECK}", listed(proxies));
        /// A server other than this cluster's proxy answers at an address of the host name.
        OtherServer "host_leads_elsewhere" { host: String, address: String, status: u16, proxies: Vec<String> }
            => format!(
                "{host} does not lead to this cluster: another server answers at {address} with HTTP \
                 status {status}"
            ),
            format!("point all its A and AAAA records to proxy nodes{}. {SKIP_CHECK}", listed(proxies));
        /// The leader could not set up its HTTP client, or generate a key.
        Preparation "acme_preparation_failed" { output: Output } => "cannot prepare the order";
        /// The ACME server refused. `kind` is an error type of RFC 8555, section 6.7.
        AcmeRefused "acme_refused" { kind: String, output: Output }
            => format!("the ACME server refused ({kind})"), acme_advice(kind);
        /// The ACME server didn't finish the order in time.
        AcmeTimedOut "acme_timed_out"
            => "the ACME server did not finish the order in time", "the leader tries again";
        /// The leader cannot talk to the ACME server.
        AcmeUnreachable "acme_unreachable" { output: Output }
            => "the request to the ACME server failed",
            "managers must reach it, and --acme-server and --acme-ca of `swarm update` must be right";
        /// The ACME server's certificate doesn't match the order.
        AcmeUnusable "acme_certificate_unusable" { output: Output }
            => "the ACME server sent an unusable certificate", "check --acme-server";
        /// A certificate that was just issued is already old by the leader's clock.
        AlreadyDue "certificate_already_due"
            => "the new certificate is already due for renewal", "check the leader's clock";
        /// The root for names under `.internal` could not sign.
        InternalRoot "internal_root_failed" { output: Output }
            => "the internal root cannot sign", "check the clock";
        /// A secret that should hold the route's own certificate or key doesn't exist.
        SecretMissing "certificate_secret_missing" { secret: String }
            => format!("secret {secret} not found"), "run `swarm secret create`";
        /// The route's own certificate is malformed, is for another name, or doesn't match its key.
        OwnInvalid "own_certificate_invalid" { secrets: Vec<String>, reason: String }
            => unusable(secrets, reason), REPLACE_OWN;
        /// The route's own certificate has expired.
        OwnExpired "own_certificate_expired" { secrets: Vec<String> }
            => unusable(secrets, "it has expired"), REPLACE_OWN;
        /// The route's own certificate is not valid yet.
        OwnNotYetValid "own_certificate_not_yet_valid" { secrets: Vec<String> }
            => unusable(secrets, "it is not valid yet"), REPLACE_OWN;
        /// The proxy would also serve the route's own certificate for a host name of another stack.
        ForeignName "own_certificate_foreign_name" { name: String }
            => format!("the certificate also names {name}, a host name of another stack"),
            "use a certificate without that name, or the same files in both stacks";
    }
}

const REPLACE_OWN: &str = "deploy the stack with correct files, or run `swarm secret rotate`";

fn unusable(secrets: &[String], reason: &str) -> String {
    format!("the certificate in secret {} cannot be used: {reason}", secrets.join(" and "))
}

fn listed(addresses: &[String]) -> String {
    if addresses.is_empty() { String::new() } else { format!(" ({})", addresses.join(", ")) }
}

fn see_proxy() -> String {
    format!("see `swarm service ps {}`", proxy::NAME)
}

fn acme_advice(kind: &str) -> &'static str {
    match kind {
        "rateLimited" => "the leader tries again when the limit allows it",
        "connection" => "open port 80 of the proxy nodes to the internet",
        "dns" | "unauthorized" | "incorrectResponse" => {
            "point all public A and AAAA records of the name to proxy nodes; AAAA records need `swarm update --proxy-ipv6`"
        }
        "caa" => "allow this authority in the CAA record of the domain",
        "rejectedIdentifier" => {
            "use a public name, a name under .internal, or your own certificate"
        }
        "invalidContact" | "unsupportedContact" => "run `swarm update --acme-email ADDRESS`",
        "externalAccountRequired" => {
            "Swarm has no external account binding, so choose another --acme-server"
        }
        _ => "the leader tries again",
    }
}
