//! `swarm ca [--rotate [--ca-cert FILE --ca-key FILE] [--cert-expiry DURATION]]`, `swarm ca --https`
//!
//! Prints the root certificate that every node trusts, in PEM. With `--rotate` the managers replace
//! it first, and the command waits until every node has a certificate of the new root.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use swarm_client::{Client, ClusterSettings};
use swarm_crypto::ca::Fingerprint;
use swarm_types::object::node::{NodeState, TlsInfo};
use swarm_types::spec::cluster::CaConfig;
use swarm_types::{Node, Sensitive};
use tokio::time::sleep;

use crate::cmd::waiting::Timeout;
use crate::flags::grammar;
use crate::output::Printer;

/// Interval at which the command checks the nodes.
const POLL: Duration = Duration::from_millis(500);
/// Maximum number of pending nodes that are listed by name.
const MAX_NAMES: usize = 10;

#[derive(clap::Args, Debug)]
pub(crate) struct Ca {
    /// Print the root that HTTPS clients need for names under .internal and .localhost, not that of the nodes
    #[arg(long, conflicts_with = "rotate")]
    https: bool,
    /// Replace the root certificate; a stolen key of the old root is worthless afterwards
    #[arg(long)]
    rotate: bool,
    /// Root certificate to use instead of a generated one
    #[arg(long, value_name = "PEM-FILE")]
    ca_cert: Option<PathBuf>,
    /// Key of that root certificate: P-256 in PKCS#8
    #[arg(long, value_name = "PEM-FILE")]
    ca_key: Option<PathBuf>,
    /// Lifetime of the nodes' certificates
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration)]
    cert_expiry: Option<Duration>,
    /// External certificate authority (not supported yet)
    #[arg(long, value_name = "EXTERNAL-CA")]
    external_ca: Vec<String>,
    /// Return at once, without waiting for the nodes' new certificates
    #[arg(long, short)]
    detach: bool,
    #[command(flatten)]
    timeout: Timeout,
    /// Show no progress
    #[arg(long, short)]
    quiet: bool,
}

impl Ca {
    fn check(&self) -> anyhow::Result<()> {
        if self.external_ca.iter().any(|it| !it.is_empty()) {
            anyhow::bail!("not supported yet: --external-ca");
        }
        let requested = [
            (self.ca_cert.is_some(), "--ca-cert"),
            (self.ca_key.is_some(), "--ca-key"),
            (self.cert_expiry.is_some(), "--cert-expiry"),
        ];
        if let Some((_, flag)) = requested.iter().find(|(requested, _)| *requested && !self.rotate)
        {
            anyhow::bail!("{flag} needs --rotate, which replaces the root certificate");
        }
        anyhow::ensure!(
            self.ca_cert.is_some() == self.ca_key.is_some(),
            "--ca-cert and --ca-key must be used together"
        );
        Ok(())
    }

    /// Applies the flags to the settings. Managers generate a root when the counter increases, as
    /// in Docker.
    fn apply(&self, ca: &mut CaConfig) -> anyhow::Result<()> {
        ca.node_cert_expiry = self.cert_expiry.unwrap_or(ca.node_cert_expiry);
        (ca.signing_cert, ca.signing_key) = match (&self.ca_cert, &self.ca_key) {
            (Some(cert), Some(key)) => {
                let cert = String::from_utf8(read(cert)?).context("--ca-cert: not PEM")?;
                (cert, Sensitive::new(read(key)?))
            }
            _ => {
                ca.force_rotate += 1;
                (String::new(), Sensitive::default())
            }
        };
        Ok(())
    }
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("read {}", path.display()))
}

pub(crate) async fn run(args: Ca, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    out.set_quiet(args.quiet);
    args.check()?;
    args.timeout.check(args.detach || !args.rotate, "pass --rotate without --detach")?;
    if args.https {
        let root = client.internal_root().await?;
        anyhow::ensure!(
            !root.is_empty(),
            "the leader has not created the root certificate yet: try again"
        );
        return Ok(out.line(root.trim_end())?);
    }
    let mut cluster = client.cluster().await?;
    if args.rotate {
        let mut spec = cluster.spec.clone();
        args.apply(&mut spec.ca)?;
        client.update_cluster(&cluster, &spec).await?;
        if args.detach {
            return Ok(());
        }
        tokio::select! {
            rotated = rotated(client, args.quiet, out) => cluster = rotated?,
            after = args.timeout.over() => anyhow::bail!(
                "not all nodes have a certificate from the new root CA after {after}; the \
                 rotation continues: see \
                 `swarm node ls --format '{{{{.Hostname}}}} {{{{.TLSStatus}}}}'`"
            ),
            _ = tokio::signal::ctrl_c() => {
                out.note("Operation continuing in background.");
                out.note("Use `swarm node ls --format '{{.Hostname}} {{.TLSStatus}}'` to check progress.");
                return Ok(());
            }
        }
    }
    anyhow::ensure!(!cluster.root_cert.is_empty(), "no CA information available");
    Ok(out.line(cluster.root_cert.trim_end())?)
}

/// Waits until every node trusts the new root. Returns the cluster as it is then.
async fn rotated(
    client: &Client,
    quiet: bool,
    out: &mut Printer,
) -> anyhow::Result<ClusterSettings> {
    let mut printed = Vec::new();
    loop {
        let cluster = client.cluster().await?;
        let nodes = client.nodes(swarm_client::Consistency::Linearizable).await?.value;
        let progress = Progress::of(&cluster.tls, cluster.root_rotation_in_progress, &nodes);
        let lines = progress.lines(&cluster.tls);
        for line in lines.iter().filter(|line| !quiet && !printed.contains(*line)) {
            out.note(line);
        }
        printed = lines;
        if progress.waits_for.is_empty() && !cluster.root_rotation_in_progress {
            return Ok(cluster);
        }
        sleep(POLL).await;
    }
}

/// How many nodes have followed a rotation.
#[derive(Debug, PartialEq)]
struct Progress {
    /// Nodes that have a certificate of the new root.
    certificates: usize,
    /// Nodes that trust the new root. They start to trust it once all nodes have a certificate of
    /// it.
    roots: usize,
    nodes: usize,
    /// Names of the remaining nodes. A node that is not ready has its state behind its name.
    waits_for: Vec<String>,
}

impl Progress {
    fn of(wanted: &TlsInfo, is_rotating: bool, nodes: &[Node]) -> Self {
        let has_certificate = |node: &&Node| {
            let tls = &node.description.tls;
            tls.issuer_public_key == wanted.issuer_public_key
                && tls.issuer_subject == wanted.issuer_subject
        };
        let has_root =
            |node: &&Node| !is_rotating && node.description.tls.trust_root == wanted.trust_root;
        let has_all = |node: &&Node| has_certificate(node) && (is_rotating || has_root(node));
        let late = nodes.iter().filter(|node| !has_all(node)).map(|node| {
            let name = &node.description.hostname;
            match node.status.state {
                NodeState::Ready => name.clone(),
                state => format!("{name} ({})", state.as_str()),
            }
        });
        Self {
            certificates: nodes.iter().filter(has_certificate).count(),
            roots: nodes.iter().filter(has_root).count(),
            nodes: nodes.len(),
            waits_for: late.collect(),
        }
    }

    fn lines(&self, wanted: &TlsInfo) -> Vec<String> {
        let Self { certificates, roots, nodes, waits_for } = self;
        let mut lines = vec![
            format!("desired root key: sha256:{}", Fingerprint::of(&wanted.issuer_public_key)),
            format!("  rotated TLS certificates:  {certificates}/{nodes} nodes"),
            format!("  rotated CA certificates:   {roots}/{nodes} nodes"),
        ];
        if !waits_for.is_empty() {
            let names = waits_for.iter().take(MAX_NAMES).map(String::as_str);
            let names = names.collect::<Vec<_>>().join(", ");
            let more = waits_for.len().saturating_sub(MAX_NAMES);
            let more = if more > 0 { format!(" and {more} more") } else { String::new() };
            lines.push(format!("  waiting for {names}{more}"));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::view::fixture;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        ca: Ca,
    }

    fn line(args: &[&str]) -> Ca {
        Line::try_parse_from(std::iter::once("swarm").chain(args.iter().copied())).unwrap().ca
    }

    #[test]
    fn rotation_flags_require_rotate_and_root_requires_key() {
        for args in [
            &["--ca-cert", "f", "--ca-key", "k"][..],
            &["--ca-key", "f"],
            &["--cert-expiry", "2h"],
            &["--external-ca", "protocol=cfssl,url=https://ca"],
            &["--rotate", "--ca-cert", "f"],
            &["--rotate", "--ca-key", "f"],
        ] {
            assert!(line(args).check().is_err(), "{args:?}");
        }
        for args in [&["--quiet"][..], &["--rotate", "--detach", "--cert-expiry", "2h"]] {
            line(args).check().unwrap();
        }
    }

    #[test]
    fn rotation_without_root_generates_root() {
        let mut ca = CaConfig { signing_cert: "the one before".into(), ..CaConfig::default() };

        line(&["--rotate", "--cert-expiry", "2h"]).apply(&mut ca).unwrap();

        assert_eq!((ca.force_rotate, ca.signing_cert.as_str()), (1, ""));
        assert_eq!(ca.node_cert_expiry, Duration::from_secs(7200));
    }

    #[test]
    fn nodes_that_a_rotation_waits_for_are_named() {
        let tls = |root: &str, issuer: &str| TlsInfo {
            trust_root: root.into(),
            issuer_subject: Vec::new(),
            issuer_public_key: issuer.into(),
        };
        let node = |name, tls| {
            let mut node = fixture::node(name, 1);
            node.description.tls = tls;
            node.status.state = NodeState::Ready;
            node
        };
        let mut down = node("w3", tls("old", "old"));
        down.status.state = NodeState::Down;
        let nodes = [node("m1", tls("old", "new")), node("w2", tls("new", "new")), down.clone()];

        let first = Progress::of(&tls("old", "new"), true, &nodes);
        let second = Progress::of(&tls("new", "new"), false, &nodes[..2]);

        assert_eq!((first.certificates, first.roots, first.nodes), (2, 0, 3));
        assert_eq!(first.waits_for, ["w3 (down)"]);
        assert_eq!((second.certificates, second.roots), (2, 1));
        assert_eq!(second.waits_for, ["m1"]);
        assert_eq!(second.lines(&tls("new", "new"))[3], "  waiting for m1");
    }
}
