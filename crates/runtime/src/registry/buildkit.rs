//! The node's settings of registries, in the form of `buildkitd.toml`.
//!
//! Source: `docs/buildkitd.toml.md` and `util/resolver/resolver.go` of BuildKit.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use swarm_types::text::with_causes;
use toml::{Table, Value};

use super::hosts::{DEFAULT_DIR, Endpoint, Settings, Tls, endpoints, is_loopback, servers};
use crate::Runtime;

/// BuildKit has no entry for all registries. `_default` applies to these, and to those with a folder.
const WELL_KNOWN: [&str; 7] = [
    "docker.io",
    "gcr.io",
    "ghcr.io",
    "mcr.microsoft.com",
    "public.ecr.aws",
    "quay.io",
    "registry.k8s.io",
];

/// Mirrors and certificates for a builder.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct BuilderRegistries {
    /// The table `registry`.
    pub table: Table,
    /// Certificates and keys on this host. The builder needs each at [`Self::path`] of its position.
    pub files: Vec<PathBuf>,
    /// Mirrors that a builder reaches only in the host's network.
    pub loopback_mirrors: BTreeSet<String>,
    /// The settings that BuildKit cannot follow, one sentence each.
    pub warnings: BTreeSet<String>,
}

impl Runtime {
    /// Reads the settings of all registries.
    #[must_use]
    pub fn builder_registries(&self) -> BuilderRegistries {
        BuilderRegistries::read(self.options.registries())
    }
}

impl BuilderRegistries {
    /// The path of a file in the builder.
    #[must_use]
    pub fn path(position: usize) -> String {
        format!("/etc/registries/{position}")
    }

    fn read(settings: Settings<'_>) -> Self {
        let folders = [settings.own, settings.docker].into_iter().flat_map(std::fs::read_dir);
        let folders = folders.flatten().flatten().filter(|it| it.path().is_dir());
        let mut domains = BTreeSet::from_iter(folders.flat_map(|it| it.file_name().into_string()));
        if domains.remove(DEFAULT_DIR) {
            domains.extend(WELL_KNOWN.map(str::to_owned));
        }
        let mut all = Self::default();
        for domain in domains {
            match endpoints(&domain, settings) {
                Ok(hosts) => hosts.iter().for_each(|host| all.add(&domain, host)),
                Err(error) => all.warnings.extend([with_causes(&error)]),
            }
        }
        all
    }

    fn add(&mut self, domain: &str, host: &Endpoint) {
        let (scheme, address) = host.url.split_once("://").unwrap_or_default();
        let prefix = match path_prefix(host) {
            Ok(prefix) => prefix,
            Err(setting) => {
                let text = format!("builds skip {address}: BuildKit does not support {setting}");
                return self.warnings.extend([text]);
            }
        };
        let is_own =
            prefix.is_empty() && (address == domain || servers(domain).contains(&host.url));
        let mut keys = self.tls(&host.tls);
        keys.insert("http".into(), (scheme == "http").into());
        self.set(if is_own { domain } else { address }, keys);
        if !is_own && !host.is_mirror {
            self.warnings
                .insert(format!("builds also ask {domain} itself if its server {address} fails"));
        }
        if !is_own && is_loopback(address) {
            self.loopback_mirrors.insert(address.to_owned());
        }
        if !is_own {
            let earlier = self.table.get(domain).and_then(|it| it.get("mirrors")?.as_array());
            let mut mirrors = earlier.cloned().unwrap_or_default();
            mirrors.push(format!("{address}{prefix}").into());
            self.set(domain, Table::from_iter([("mirrors".into(), mirrors.into())]));
        }
    }

    fn set(&mut self, host: &str, keys: Table) {
        if let Value::Table(table) = self.table.entry(host).or_insert_with(|| Table::new().into()) {
            table.extend(keys);
        }
    }

    fn tls(&mut self, tls: &Tls) -> Table {
        let mut keys = Table::new();
        if tls.skip_verify {
            keys.insert("insecure".into(), true.into());
        }
        if !tls.roots.is_empty() {
            keys.insert(
                "ca".into(),
                Vec::from_iter(tls.roots.iter().map(|it| self.file(it))).into(),
            );
        }
        if let Some((cert, key)) = &tls.client {
            let pair = [("cert".into(), self.file(cert)), ("key".into(), self.file(key))];
            keys.insert("keypair".into(), vec![Table::from_iter(pair)].into());
        }
        keys
    }

    fn file(&mut self, path: &Path) -> Value {
        self.files.push(path.to_owned());
        Self::path(self.files.len() - 1).into()
    }
}

/// The part of the path after `/v2`, or the setting that BuildKit lacks.
fn path_prefix(host: &Endpoint) -> Result<&str, &'static str> {
    if !host.headers.is_empty() {
        return Err("a header or a login in hosts.toml");
    }
    if !host.resolves {
        return Err("a mirror without the capability `resolve`");
    }
    let prefix =
        host.api_path.strip_prefix("/v2").filter(|it| it.is_empty() || it.starts_with('/'));
    prefix.ok_or("a path before /v2")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_keep_their_order_and_unsupported_ones_are_named() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join(DEFAULT_DIR)).unwrap();
        let text = r#"
            host."https://z.example/v2/hub" = { override_path = true, ca = "/ca.pem" }
            host."https://ann:secret@login.example" = {}
            host."http://a.example:5000" = {}"#;
        std::fs::write(dir.path().join("_default/hosts.toml"), text).unwrap();

        let all = BuilderRegistries::read(Settings { own: dir.path(), docker: "/none".as_ref() });

        assert_eq!(
            all.table["docker.io"]["mirrors"],
            vec!["z.example/hub", "a.example:5000"].into()
        );
        assert_eq!(all.table["a.example:5000"]["http"], true.into());
        let ca = BuilderRegistries::path(all.files.len() - 1);
        assert_eq!(all.table["z.example"]["ca"], vec![ca].into());
        let warnings = Vec::from_iter(all.warnings).concat();
        assert!(warnings.contains("login.example") && !warnings.contains("secret"), "{warnings}");
    }
}
