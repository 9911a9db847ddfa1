//! The key `build` of a service, as `swarm-compose` has brought it into its long form.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use serde::Deserialize;
use serde_json::Value;
use swarm_compose::ClientHost;
use swarm_proto::v1;
use swarm_types::image::is_registry_cache;
use swarm_types::provenance::BUILDER_LABEL;

use super::build::Inputs;
use crate::flags::grammar;

#[derive(Default, PartialEq, Deserialize)]
#[serde(default)]
pub(super) struct Definition {
    /// An absolute path or a URL; empty means the folder of the project.
    pub(super) context: String,
    pub(super) additional_contexts: BTreeMap<String, String>,
    pub(super) dockerfile: Option<String>,
    pub(super) dockerfile_inline: Option<String>,
    pub(super) no_cache: bool,
    pub(super) pull: bool,
    pub(super) platforms: Vec<String>,
    args: BTreeMap<String, Option<String>>,
    labels: BTreeMap<String, String>,
    pub(super) target: String,
    network: String,
    extra_hosts: Vec<String>,
    pub(super) tags: Vec<String>,
    no_cache_filter: Vec<String>,
    pub(super) cache_from: Vec<String>,
    pub(super) cache_to: Vec<String>,
    secrets: Vec<Secret>,
    shm_size: Option<String>,
    ulimits: BTreeMap<String, Ulimit>,
    entitlements: Vec<String>,
    privileged: bool,
    /// Each as `ID` or `ID=PATH`.
    ssh: Vec<String>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

#[derive(PartialEq, Deserialize)]
struct Secret {
    source: String,
    target: Option<String>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

#[derive(PartialEq, Deserialize)]
#[serde(untagged)]
enum Ulimit {
    Single(i64),
    Both { soft: i64, hard: i64 },
}

impl Definition {
    /// Whether the image may be built for a node of this platform.
    pub(super) fn allows(&self, platform: &str) -> bool {
        // Every machine of an architecture runs its basic variant.
        let is_own = |it: &String| matches!(it.strip_prefix(platform), Some("" | "/v1" | "/v8"));
        self.platforms.is_empty() || self.platforms.iter().any(is_own)
    }

    /// The first key that the node cannot serve.
    pub(super) fn unsupported(&self) -> Option<&str> {
        let needs_client =
            |it: &String| ["git@", "ssh://", "oci-layout://"].iter().any(|p| it.starts_with(p));
        let is_other_cache = |it: &String| !is_registry_cache(it);
        let is_implied = |it: &String| it == "network.host" && self.network == "host";
        let known = [
            ("context", needs_client(&self.context)),
            ("additional_contexts", self.additional_contexts.values().any(needs_client)),
            ("cache_from", self.cache_from.iter().any(is_other_cache)),
            ("cache_to", self.cache_to.iter().any(is_other_cache)),
            ("entitlements", !self.entitlements.iter().all(is_implied)),
            ("privileged", self.privileged),
        ];
        let others = self.others.iter().map(|(key, value)| {
            (key.as_str(), !key.starts_with("x-") && value != false && value != "default")
        });
        known.into_iter().chain(others).find(|it| it.1).map(|it| it.0)
    }

    /// BuildKit's entitlements, including those that other keys imply.
    pub(super) fn entitlements(&self) -> BTreeSet<&str> {
        let mut all = BTreeSet::from_iter(self.entitlements.iter().map(String::as_str));
        all.extend((self.network == "host").then_some("network.host"));
        all.extend(self.privileged.then_some("security.insecure"));
        all
    }

    /// The path of each SSH socket or key, by id. `None` means the user's agent.
    pub(super) fn ssh(&self) -> BTreeMap<&str, Option<&str>> {
        let entries = self.ssh.iter().map(|it| match it.split_once('=') {
            Some((id, path)) => (id, Some(path)),
            None => (it.as_str(), None),
        });
        entries.collect()
    }

    /// The keys of its secrets in the compose file.
    pub(super) fn secret_keys(&self) -> impl Iterator<Item = &str> {
        self.secrets.iter().map(|it| it.source.as_str())
    }

    /// An argument without a value is a variable of this machine, if there is one.
    pub(super) fn arguments(&self, host: &impl ClientHost) -> BTreeMap<String, String> {
        let argument = |(name, value): (&String, &Option<String>)| {
            Some((name.clone(), value.clone().or_else(|| host.variable(name))?))
        };
        self.args.iter().filter_map(argument).collect()
    }

    /// The options without the tags, the Dockerfile and the contexts. Reads the secrets.
    pub(super) fn options(&self, inputs: &Inputs<'_>) -> anyhow::Result<v1::BuildOptions> {
        let ulimit = |(name, limit): (&String, &Ulimit)| match limit {
            Ulimit::Single(both) => format!("{name}={both}:{both}"),
            Ulimit::Both { soft, hard } => format!("{name}={soft}:{hard}"),
        };
        let secret = |Secret { source, target, others }: &Secret| {
            if let Some(key) = others.keys().next() {
                anyhow::bail!(
                    "not supported: {key} of the build secret {source}; set it in `RUN --mount`"
                );
            }
            let value = inputs.project.build_secret(source, inputs.host)?;
            Ok((target.as_ref().unwrap_or(source).clone(), (&value).into()))
        };
        let shm_size =
            self.shm_size.as_deref().map(grammar::bytes).transpose().context("shm_size")?;
        let builder = (BUILDER_LABEL.0.to_owned(), BUILDER_LABEL.1.to_owned());
        Ok(v1::BuildOptions {
            args: self.arguments(inputs.host),
            labels: self.labels.clone().into_iter().chain([builder]).collect(),
            target: self.target.clone(),
            no_cache: self.no_cache,
            no_cache_stages: self.no_cache_filter.clone(),
            pull: self.pull,
            network: self.network.clone(),
            extra_hosts: self.extra_hosts.clone(),
            ulimits: self.ulimits.iter().map(ulimit).collect(),
            shm_size_bytes: shm_size.unwrap_or_default().try_into()?,
            secrets: self.secrets.iter().map(secret).collect::<anyhow::Result<_>>()?,
            cache_from: self.cache_from.clone(),
            cache_to: self.cache_to.clone(),
            ..v1::BuildOptions::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn node_builds_if_its_platform_is_among_the_platforms() {
        for (platforms, expected) in [
            (vec![], true),
            (vec!["linux/amd64", "linux/arm64/v8"], true),
            (vec!["linux/amd64"], false),
        ] {
            let definition: Definition = from_value(json!({ "platforms": platforms })).unwrap();

            assert_eq!(definition.allows("linux/arm64"), expected, "{platforms:?}");
        }
    }

    #[test]
    fn keys_that_the_node_cannot_serve_are_named() {
        for (keys, expected) in [
            (
                json!({ "x-a": 1, "sbom": false, "cache_from": ["a:1", "type=registry,ref=a"] }),
                None,
            ),
            (json!({ "network": "host", "entitlements": ["network.host"] }), None),
            (json!({ "entitlements": ["security.insecure"] }), Some("entitlements")),
            (json!({ "ssh": ["default"] }), None),
            (json!({ "privileged": true }), Some("privileged")),
            (json!({ "cache_to": ["type=gha"] }), Some("cache_to")),
            (json!({ "context": "git@example.com:a.git" }), Some("context")),
        ] {
            assert_eq!(from_value::<Definition>(keys).unwrap().unsupported(), expected);
        }
    }
}
