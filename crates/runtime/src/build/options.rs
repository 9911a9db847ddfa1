//! The options of a build, and buildah's arguments for them.

use std::collections::BTreeMap;
use std::fmt;

use super::BuildError;
use crate::{Auth, Platform, reference};

/// Options that `docker build` and buildah have in common.
const LIMITS: [&str; 9] = [
    "cpu-period",
    "cpu-quota",
    "cpu-shares",
    "cpuset-cpus",
    "cpuset-mems",
    "memory",
    "memory-swap",
    "shm-size",
    "ulimit",
];
/// The OCI format has no `HEALTHCHECK`, `SHELL` or `ONBUILD`.
const FIXED: [&str; 7] = [
    "--format=docker",
    "--layers",
    "--force-rm",
    "--pull=never",
    "--identity-label=false",
    "--http-proxy=false",
    "--runtime=runc",
];

/// What to build. `Debug` shows only the tags, because arguments may be secret.
#[derive(Clone, Default)]
pub struct BuildOptions {
    /// Names of the image.
    pub tags: Vec<String>,
    /// Path in the context; empty means `Dockerfile`.
    pub dockerfile: String,
    /// Replaces `dockerfile`. The `.dockerignore` of the context is not applied then.
    pub dockerfile_text: Option<String>,
    /// Values for `ARG`.
    pub args: BTreeMap<String, String>,
    /// Labels of the image.
    pub labels: BTreeMap<String, String>,
    /// Name of a stage; empty means the last one.
    pub target: String,
    /// Runs every step again.
    pub no_cache: bool,
    /// Also pulls the base images that the node has.
    pub pull: bool,
    /// Of `RUN`: `bridge`, which is the default, `host` or `none`. The caller provides that network.
    pub network: String,
    /// `HOST:ADDRESS`
    pub extra_hosts: Vec<String>,
    /// That of the node, or empty.
    pub platform: String,
    /// Limits of `RUN`, each as an option of `docker build` without dashes, such as `memory=1000000`.
    pub limits: Vec<String>,
    /// Credentials by `HOST[:PORT]`, or `docker.io`.
    pub logins: BTreeMap<String, Auth>,
}

impl fmt::Debug for BuildOptions {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("BuildOptions").field("tags", &self.tags).finish_non_exhaustive()
    }
}

impl BuildOptions {
    pub(super) fn check(&self) -> Result<(), BuildError> {
        let invalid = |text| Err(BuildError::Invalid(text));
        for tag in &self.tags {
            if reference::parse(tag)?.digest().is_some() {
                return invalid(format!("build tag cannot contain a digest: {tag}"));
            }
        }
        if !matches!(self.network.as_str(), "" | "default" | "bridge" | "host" | "none") {
            let network = &self.network;
            return invalid(format!(
                "not supported yet: network {network} in a build; use bridge, host or none"
            ));
        }
        let is_known = |it: &str| it.split_once('=').is_some_and(|it| LIMITS.contains(&it.0));
        if let Some(limit) = self.limits.iter().find(|it| !is_known(it)) {
            return invalid(format!("not supported yet: {limit} in a build"));
        }
        check_platform(&self.platform)
    }

    /// The arguments of `buildah build` that name no path.
    pub(super) fn arguments(&self) -> Vec<String> {
        let mut all = FIXED.map(str::to_owned).to_vec();
        all.extend(self.no_cache.then(|| "--no-cache".to_owned()));
        if !self.target.is_empty() {
            all.push(format!("--target={}", self.target.to_ascii_lowercase()));
        }
        all.extend(self.args.iter().map(|(name, value)| format!("--build-arg={name}={value}")));
        all.extend(self.labels.iter().map(|(name, value)| format!("--label={name}={value}")));
        all.extend(self.extra_hosts.iter().map(|host| format!("--add-host={host}")));
        all.extend(self.limits.iter().map(|limit| format!("--{limit}")));
        all
    }
}

/// The node neither runs nor loads images of another architecture.
pub(super) fn check_platform(text: &str) -> Result<(), BuildError> {
    let (wanted, here) = (text.parse::<Platform>().map_err(BuildError::Invalid)?, Platform::here());
    if wanted.architecture == here.architecture {
        return Ok(());
    }
    Err(BuildError::Invalid(format!(
        "not supported yet: platform {text} in a build on a node with {here}; build on a node of that platform"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_options_are_refused_by_name() {
        let none = BuildOptions::default;
        let digest = format!("a@sha256:{}", "0".repeat(64));
        for (options, name) in [
            (BuildOptions { network: "backend".into(), ..none() }, "network backend"),
            (BuildOptions { platform: "linux/mips".into(), ..none() }, "linux/mips"),
            (BuildOptions { limits: vec!["volume=/:/host".into()], ..none() }, "volume"),
            (BuildOptions { tags: vec![digest], ..none() }, "digest"),
            (BuildOptions { tags: vec!["Upper".into()], ..none() }, "Upper"),
        ] {
            let refusal = options.check().unwrap_err().to_string();

            assert!(refusal.contains(name), "{refusal}");
        }
    }
}
