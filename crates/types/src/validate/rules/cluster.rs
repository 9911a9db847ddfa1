//! Rules about the settings of the cluster.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::Rule;
use super::form::{bad_label, first_bad, quote_value, too_long};
use crate::constraint::Constraint;
use crate::defaults::CLUSTER_NAME;
use crate::image::ImageRef;
use crate::route::options::MAX_RANGES;
use crate::route::{HostName, is_path};
use crate::spec::cluster::{ClusterSpec, ExternalCa};
use crate::text;

const MIN_NODE_CERT_EXPIRY: Duration = Duration::from_secs(3600);
/// A key has to reach all nodes before one of them sends with it.
const NETWORK_KEY_PERIOD_MIN: Duration = Duration::from_secs(60);
/// A shorter timeout causes needless elections. A longer one leaves the cluster without a leader
/// for minutes.
const ELECTION_TIMEOUTS: RangeInclusive<Duration> =
    Duration::from_millis(1500)..=Duration::from_secs(60);
/// Size of the roots of an ACME server, in bytes. Each write of the cluster object includes them.
const MAX_ACME_CA: usize = 64 << 10;

pub(super) const RULES: &[Rule<ClusterSpec>] = &[
    Rule {
        id: "cluster-name",
        field: "Name",
        says: "the name of the cluster must be default",
        found: |spec| {
            let name = &spec.annotations.name;
            (name != CLUSTER_NAME).then(|| quote_value(name))
        },
        breaks: |spec| spec.annotations.name = "other".to_owned(),
    },
    Rule {
        id: "cluster-label",
        field: "Labels",
        says: "a label needs a key without leading or trailing whitespace",
        found: |spec| bad_label(&spec.annotations.labels),
        breaks: |spec| drop(spec.annotations.labels.insert(String::new(), String::new())),
    },
    Rule {
        id: "cert-expiry",
        field: "CAConfig.NodeCertExpiry",
        says: "the minimum certificate expiry time is 1h0m0s",
        found: |spec| {
            let expiry = spec.ca.node_cert_expiry;
            let short = (expiry < MIN_NODE_CERT_EXPIRY).then(|| text::format_duration(expiry));
            short.or_else(|| too_long(&[expiry]))
        },
        breaks: |spec| spec.ca.node_cert_expiry = MIN_NODE_CERT_EXPIRY - Duration::from_secs(1),
    },
    Rule {
        id: "heartbeat",
        field: "Dispatcher.HeartbeatPeriod",
        says: "the heartbeat period must not be negative or longer than 292 years",
        found: |spec| too_long(&[spec.heartbeat_period]),
        breaks: |spec| spec.heartbeat_period = Duration::MAX,
    },
    Rule {
        id: "election-timeout",
        field: "Raft.ElectionTimeout",
        says: "the election timeout must be between 1.5s and 1m, or 0 to leave it to the managers",
        found: |spec| {
            let timeout = spec.raft.election_timeout;
            let fits = timeout.is_zero() || ELECTION_TIMEOUTS.contains(&timeout);
            (!fits).then(|| text::format_duration(timeout))
        },
        breaks: |spec| spec.raft.election_timeout = Duration::from_secs(61),
    },
    Rule {
        id: "node-stop-grace",
        field: "NodeStopGrace",
        says: "the time that a stopped node keeps its tasks must not exceed 292 years",
        found: |spec| too_long(&[spec.node_stop_grace]),
        breaks: |spec| spec.node_stop_grace = Duration::MAX,
    },
    Rule {
        id: "network-key-period",
        field: "NetworkKeyPeriod",
        says: "the key rotation interval of encrypted networks must be at least 1m, or 0 for 12h",
        found: |spec| {
            let period = spec.network_key_period;
            let short = !period.is_zero() && period < NETWORK_KEY_PERIOD_MIN;
            let short = short.then(|| text::format_duration(period));
            short.or_else(|| too_long(&[period]))
        },
        breaks: |spec| spec.network_key_period = Duration::from_secs(59),
    },
    Rule {
        id: "external-ca",
        field: "CAConfig.ExternalCAs",
        says: "an external CA must have protocol cfssl and an https URL",
        found: |spec| {
            let good = |it: &ExternalCa| it.protocol == "cfssl" && it.url.starts_with("https://");
            spec.ca.external_cas.iter().find(|it| !good(it)).map(|it| quote_value(&it.url))
        },
        breaks: |spec| spec.ca.external_cas = vec![ExternalCa::default()],
    },
    Rule {
        id: "signing-key",
        field: "CAConfig.SigningCACert",
        says: "a signing key must be given together with its certificate",
        found: |spec| {
            let alone = spec.ca.signing_cert.is_empty() && !spec.ca.signing_key.expose().is_empty();
            alone.then(|| "a key alone".to_owned())
        },
        breaks: |spec| spec.ca.signing_key = crate::Sensitive::new(vec![0]),
    },
    Rule {
        id: "acme-email",
        field: "--acme-email",
        says: "the contact must be one address, such as ops@example.com",
        found: |spec| {
            let email = &spec.https.acme_email;
            let is_address = email.split_once('@').is_some_and(|(user, domain)| {
                let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"._+-".contains(&it);
                !user.is_empty()
                    && user.bytes().all(is_plain)
                    && domain.parse::<HostName>().is_ok_and(|it| !it.is_wildcard())
            });
            (!email.is_empty() && !is_address).then(|| quote_value(email))
        },
        breaks: |spec| spec.https.acme_email = "ops".to_owned(),
    },
    Rule {
        id: "acme-server",
        field: "--acme-server",
        says: "the directory must be a URL that begins with https://",
        found: |spec| {
            let url = spec.https.acme_server();
            let rest = url.strip_prefix("https://").filter(|it| !it.is_empty());
            rest.is_none_or(|it| !it.bytes().all(|it| it.is_ascii_graphic()))
                .then(|| quote_value(url))
        },
        breaks: |spec| spec.https.acme_server = "http://ca.example".to_owned(),
    },
    Rule {
        id: "acme-ca",
        field: "--acme-ca",
        says: "the file must have certificates in PEM, no key, and at most 64 KiB",
        found: |spec| {
            let pem = &spec.https.acme_ca;
            let fits = pem.contains("-----BEGIN CERTIFICATE-----")
                && !pem.contains("PRIVATE KEY")
                && pem.len() <= MAX_ACME_CA;
            (!pem.is_empty() && !fits).then(|| format!("{} other bytes", pem.len()))
        },
        breaks: |spec| spec.https.acme_ca = "no certificate".to_owned(),
    },
    Rule {
        id: "proxy-image",
        field: "--proxy-image",
        says: "the image reference must be parsable",
        found: |spec| {
            let image = Some(spec.https.proxy_image.as_str()).filter(|it| !it.is_empty())?;
            let why = image.parse::<ImageRef>().err()?;
            Some(format!("{}: {why}", quote_value(image)))
        },
        breaks: |spec| spec.https.proxy_image = "Traefik".to_owned(),
    },
    Rule {
        id: "proxy-constraint",
        field: "--proxy-constraint",
        says: "a constraint must be KEY==VALUE or KEY!=VALUE",
        found: |spec| {
            first_bad(&spec.https.proxy_constraints, |it| it.parse::<Constraint>().is_ok())
        },
        breaks: |spec| spec.https.proxy_constraints = vec!["node.id=a".to_owned()],
    },
    Rule {
        id: "proxy-senders",
        field: "--trusted-proxy, --proxy-protocol-from",
        says: "list up to 200 address ranges of load balancers; with /0, every client could forge \
               its address",
        found: |spec| {
            [&spec.https.trusted_proxies, &spec.https.proxy_protocol_from].iter().find_map(|list| {
                let all = list.iter().find(|it| it.prefix() == 0).map(ToString::to_string);
                all.or_else(|| (list.len() > MAX_RANGES).then(|| format!("{} ranges", list.len())))
            })
        },
        breaks: |spec| spec.https.trusted_proxies = Vec::from_iter("::/0".parse().ok()),
    },
    Rule {
        id: "proxy-health-path",
        field: "--proxy-health-path",
        says: "a path must begin with a slash, and have only letters, digits and -._~ between \
               single slashes",
        found: |spec| {
            let path = &spec.https.proxy_health_path;
            (!is_path(path)).then(|| quote_value(path))
        },
        breaks: |spec| spec.https.proxy_health_path = "health".to_owned(),
    },
    Rule {
        id: "proxy-drain-delay",
        field: "--proxy-drain-delay",
        says: "the delay needs --proxy-health-path, and must be at most 5m",
        found: |spec| {
            let delay = spec.https.proxy_drain_delay?;
            (spec.https.proxy_health_path.is_empty() || delay > Duration::from_secs(300))
                .then(|| format!("{delay:?}"))
        },
        breaks: |spec| spec.https.proxy_drain_delay = Some(Duration::from_secs(1)),
    },
    Rule {
        id: "proxy-read-timeout",
        field: "--proxy-read-timeout",
        says: "the timeout must be from 1s to 8760h",
        found: |spec| {
            let timeout = spec.https.proxy_read_timeout?;
            (!(1..=8760 * 3600).contains(&timeout.as_secs())).then(|| format!("{timeout:?}"))
        },
        breaks: |spec| spec.https.proxy_read_timeout = Some(Duration::ZERO),
    },
    Rule {
        id: "ui-host",
        field: "--ui-host",
        says: "the web page needs a host name under .internal, or a public one and --acme-email",
        found: |spec| match spec.https.ui_host.parse::<HostName>() {
            _ if spec.https.ui_host.is_empty() => None,
            Ok(host) if host.is_wildcard() => Some(format!("the wildcard {host}")),
            Ok(host) if host.is_internal() || !spec.https.acme_email.is_empty() => None,
            Ok(host) => Some(quote_value(host.as_str())),
            Err(error) => Some(error.to_string()),
        },
        breaks: |spec| spec.https.ui_host = "swarm.example.com".to_owned(),
    },
];
