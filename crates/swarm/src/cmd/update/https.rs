//! Flags of `swarm update` for routes and their certificates.

use anyhow::Context;
use swarm_types::spec::cluster::HttpsConfig;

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
    /// Order certificates without checking first that the host name leads to this swarm
    #[arg(
        long,
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    acme_skip_check: Option<bool>,
    /// Image of Traefik 3 that serves the routes; "" means the default
    #[arg(long, value_name = "IMAGE")]
    proxy_image: Option<String>,
    /// Replace the constraints that select the nodes of the proxy; may be repeated; "" means all nodes
    #[arg(long, value_name = "CONSTRAINT")]
    proxy_constraint: Vec<String>,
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
    /// When the file of `--acme-ca` cannot be read.
    pub(super) fn apply(self, old: HttpsConfig) -> anyhow::Result<HttpsConfig> {
        let acme_ca = match self.acme_ca.as_deref() {
            None => old.acme_ca,
            Some("") => String::new(),
            Some(file) => std::fs::read_to_string(file)
                .with_context(|| format!("cannot read --acme-ca {file}"))?,
        };
        let proxy_constraints = match self.proxy_constraint.is_empty() {
            true => old.proxy_constraints,
            false => self.proxy_constraint.into_iter().filter(|it| !it.is_empty()).collect(),
        };
        Ok(HttpsConfig {
            acme_email: self.acme_email.unwrap_or(old.acme_email),
            acme_server: self.acme_server.unwrap_or(old.acme_server),
            acme_ca,
            acme_skip_check: self.acme_skip_check.unwrap_or(old.acme_skip_check),
            proxy_image: self.proxy_image.unwrap_or(old.proxy_image),
            proxy_constraints,
            ui_host: self.ui_host.unwrap_or(old.ui_host),
        })
    }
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
            ("--ui-host=", edited(|it| it.ui_host.clear())),
        ] {
            let flags = Line::try_parse_from(["swarm", flag]).unwrap().flags;

            assert!(!flags.is_empty(), "{flag}");
            assert_eq!(flags.apply(old.clone()).unwrap(), expected, "{flag}");
        }
    }
}
