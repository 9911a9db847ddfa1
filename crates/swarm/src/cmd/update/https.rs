//! Flags of `swarm update` for routes and their certificates.

use std::time::Duration;

use anyhow::Context;
use ipnetwork::IpNetwork;
use swarm_types::spec::cluster::HttpsConfig;
use swarm_types::text::parse_duration;

/// A missing flag leaves its setting unchanged, and an empty value restores the default.
#[derive(clap::Args, Debug, Default, PartialEq)]
pub(super) struct HttpsFlags {
    /// Order certificates for public host names with this contact address. This accepts the terms of
    /// the certificate authority
    #[arg(long, value_name = "ADDRESS")]
    acme_email: Option<String>,
    /// URL of the ACME directory; "" means Let's Encrypt
    #[arg(long, value_name = "URL")]
    acme_server: Option<String>,
    /// PEM file with the root certificate of a private ACME server; "" means the roots of the host
    #[arg(long, value_name = "FILE")]
    acme_ca: Option<String>,
    /// Order certificates without checking first that the host name leads to this cluster
    #[arg(
        long,
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    acme_skip_check: Option<bool>,
    /// Image of Traefik that serves the routes; "" means the default, which upgrades of Swarm keep current
    #[arg(long, value_name = "IMAGE")]
    proxy_image: Option<String>,
    /// Replace the constraints that select the nodes of the proxy; may be repeated; "" means all nodes
    #[arg(long, value_name = "CONSTRAINT")]
    proxy_constraint: Vec<String>,
    /// Replace the addresses whose X-Forwarded-* headers the proxy accepts; may be repeated; "" means none
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    trusted_proxy: Vec<String>,
    /// Replace the addresses that may use the PROXY protocol; may be repeated; "" means none
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    proxy_protocol_from: Vec<String>,
    /// Path at which each proxy answers 200, and 503 before it stops; "" means none
    #[arg(long, value_name = "PATH")]
    proxy_health_path: Option<String>,
    /// How long a stopping proxy still serves while its health path fails; "" means 10s
    #[arg(long, value_name = "DURATION")]
    proxy_drain_delay: Option<String>,
    /// How long a client of the proxy may stay silent, or take to send a request; "" means 10m
    #[arg(long, value_name = "DURATION")]
    proxy_read_timeout: Option<String>,
    /// Let the proxy take clients with IPv6. Its hosts then forward IPv6
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    proxy_ipv6: Option<bool>,
    /// Host name of the web page, which gets a certificate; "" means none
    #[arg(long, value_name = "NAME")]
    ui_host: Option<String>,
}

impl HttpsFlags {
    /// Whether no flag was given.
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The settings with the flags applied.
    ///
    /// # Errors
    ///
    /// When the file of `--acme-ca` cannot be read, or an address or a duration is invalid.
    pub(super) fn apply(self, old: HttpsConfig) -> anyhow::Result<HttpsConfig> {
        let acme_ca = match self.acme_ca.as_deref() {
            None => old.acme_ca,
            Some("") => String::new(),
            Some(file) => std::fs::read_to_string(file)
                .with_context(|| format!("cannot read --acme-ca {file}"))?,
        };
        let proxy_constraints = if self.proxy_constraint.is_empty() {
            old.proxy_constraints
        } else {
            self.proxy_constraint.into_iter().filter(|it| !it.is_empty()).collect()
        };
        Ok(HttpsConfig {
            acme_email: self.acme_email.unwrap_or(old.acme_email),
            acme_server: self.acme_server.unwrap_or(old.acme_server),
            acme_ca,
            acme_skip_check: self.acme_skip_check.unwrap_or(old.acme_skip_check),
            proxy_image: self.proxy_image.unwrap_or(old.proxy_image),
            proxy_constraints,
            trusted_proxies: ranges(&self.trusted_proxy, old.trusted_proxies)
                .context("invalid --trusted-proxy")?,
            proxy_protocol_from: ranges(&self.proxy_protocol_from, old.proxy_protocol_from)
                .context("invalid --proxy-protocol-from")?,
            proxy_health_path: self.proxy_health_path.unwrap_or(old.proxy_health_path),
            proxy_drain_delay: duration(self.proxy_drain_delay.as_deref(), old.proxy_drain_delay)
                .context("invalid --proxy-drain-delay")?,
            proxy_read_timeout: duration(
                self.proxy_read_timeout.as_deref(),
                old.proxy_read_timeout,
            )
            .context("invalid --proxy-read-timeout")?,
            proxy_ipv6: self.proxy_ipv6.unwrap_or(old.proxy_ipv6),
            ui_host: self.ui_host.unwrap_or(old.ui_host),
        })
    }
}

fn ranges(values: &[String], old: Vec<IpNetwork>) -> anyhow::Result<Vec<IpNetwork>> {
    if values.is_empty() {
        return Ok(old);
    }
    values.iter().flat_map(|it| it.split_whitespace()).map(|it| Ok(it.parse()?)).collect()
}

fn duration(value: Option<&str>, old: Option<Duration>) -> anyhow::Result<Option<Duration>> {
    Ok(match value {
        None => old,
        Some("") => None,
        Some(text) => Some(parse_duration(text)?),
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: HttpsFlags,
    }

    #[test]
    fn each_flag_resets_its_setting_and_no_other() {
        let old = HttpsConfig {
            acme_email: "ops@example.com".into(),
            acme_server: "https://ca.example".into(),
            acme_ca: "pem".into(),
            acme_skip_check: true,
            proxy_image: "traefik".into(),
            proxy_constraints: vec!["node.role==worker".into()],
            trusted_proxies: vec!["192.0.2.1".parse().unwrap()],
            proxy_protocol_from: vec!["192.0.2.2".parse().unwrap()],
            proxy_health_path: "/health".into(),
            proxy_drain_delay: Some(Duration::from_secs(1)),
            proxy_read_timeout: Some(Duration::from_secs(2)),
            proxy_ipv6: true,
            ui_host: "ui.internal".into(),
        };
        let edited = |edit: fn(&mut HttpsConfig)| {
            let mut config = old.clone();
            edit(&mut config);
            config
        };
        for (flag, expected) in [
            ("--acme-email=", edited(|it| it.acme_email.clear())),
            ("--acme-server=", edited(|it| it.acme_server.clear())),
            ("--acme-ca=", edited(|it| it.acme_ca.clear())),
            ("--acme-skip-check=false", edited(|it| it.acme_skip_check = false)),
            ("--proxy-image=", edited(|it| it.proxy_image.clear())),
            ("--proxy-constraint=", edited(|it| it.proxy_constraints.clear())),
            ("--trusted-proxy=", edited(|it| it.trusted_proxies.clear())),
            ("--proxy-protocol-from=", edited(|it| it.proxy_protocol_from.clear())),
            ("--proxy-health-path=", edited(|it| it.proxy_health_path.clear())),
            ("--proxy-drain-delay=", edited(|it| it.proxy_drain_delay = None)),
            ("--proxy-read-timeout=", edited(|it| it.proxy_read_timeout = None)),
            ("--proxy-ipv6=false", edited(|it| it.proxy_ipv6 = false)),
            ("--ui-host=", edited(|it| it.ui_host.clear())),
        ] {
            let flags = Line::try_parse_from(["swarm", flag]).unwrap().flags;

            assert!(!flags.is_empty(), "{flag}");
            assert_eq!(flags.apply(old.clone()).unwrap(), expected, "{flag}");
        }
    }
}
