//! Compares the versions of Traefik and BuildKit on this node with their minimums, for `swarm doctor`.
//!
//! The programs report their versions themselves. A tag proves nothing: any image can be loaded under any name.

use std::time::Duration;

use swarm_proto::v1::check_node_response::HostFinding;
use swarm_runtime::{ContainerState, ExecConfig, ProbeEnd, Runtime, Status};
use swarm_types::component::{Component, TRAEFIK, Version};
use swarm_types::image::familiar;
use swarm_types::proxy;
use swarm_types::text::with_causes;
use tokio::time::{Instant, timeout_at};

use crate::LocalNode;

/// Managers wait 6 s for the whole check of a node.
const TIMEOUT: Duration = Duration::from_secs(4);
const SERVICE_NAME_LABEL: &str = "com.docker.swarm.service.name";

/// The warnings about this node's proxy and builder.
pub(crate) async fn check(node: &LocalNode) -> Vec<HostFinding> {
    let deadline = Instant::now() + TIMEOUT;
    let (proxy, builder) = tokio::join!(
        check_proxy(&node.runtime, deadline),
        timeout_at(deadline, node.builders.check_version()),
    );
    // The check of the host reports a containerd that doesn't answer.
    proxy.into_iter().chain(builder.ok().flatten()).collect()
}

/// What is wrong with the version of a program; `None` if it is new enough. The error of `version` says why
/// it is unknown.
pub(crate) fn objection(
    component: &Component,
    image: &str,
    version: Result<Version, String>,
) -> Option<String> {
    let Component { name, minimum, .. } = component;
    let image = familiar(image);
    match version {
        Ok(version) if version >= *minimum => None,
        Ok(version) => Some(format!(
            "{name} {version} (image {image}) is older than {minimum}, and may lack security fixes"
        )),
        Err(why) => Some(format!(
            "{name} (image {image}) must be {minimum} or later, but its version is unknown: {why}"
        )),
    }
}

/// Reads the version that a program has reported.
pub(crate) fn parse(reported: &str) -> Result<Version, String> {
    let shown: String = reported.chars().take(40).collect();
    Version::parse(reported).ok_or_else(|| format!("it reports {shown:?}"))
}

async fn check_proxy(runtime: &Runtime, deadline: Instant) -> Option<HostFinding> {
    let containers = timeout_at(deadline, runtime.containers()).await.ok()?.ok()?;
    // A plain container can have the proxy's labels, and must not hide the real one.
    for proxy in containers.iter().filter(|it| is_running_proxy(it)) {
        let late = |_| Err(format!("no answer within {} s", TIMEOUT.as_secs()));
        let version = timeout_at(deadline, traefik_version(runtime, &proxy.id)).await;
        if let Some(what) = objection(&TRAEFIK, &proxy.image, version.unwrap_or_else(late)) {
            return Some(HostFinding { what, fix: proxy_advice(&proxy.image) });
        }
    }
    None
}

fn proxy_advice(image: &str) -> String {
    let default = TRAEFIK.default_image();
    if familiar(image) == default {
        format!(
            "pull or load the official image {default}, then run `swarm service update --force {}`",
            proxy::NAME
        )
    } else {
        format!(
            "if you chose this image, run `swarm update --proxy-image` with a newer one, or with \"\" for \
             {default}. Otherwise the proxy's update to that image has not finished"
        )
    }
}

fn is_running_proxy(container: &ContainerState) -> bool {
    matches!(container.status, Status::Running { .. })
        && container.labels.get(SERVICE_NAME_LABEL).is_some_and(|it| proxy::is_name(it))
}

async fn traefik_version(runtime: &Runtime, id: &str) -> Result<Version, String> {
    let args = vec!["traefik".to_owned(), "version".to_owned()];
    let command = ExecConfig { args, ..ExecConfig::default() };
    let probe = runtime.probe(id, &command, TIMEOUT).await.map_err(|it| with_causes(&it))?;
    let output = String::from_utf8_lossy(&probe.output);
    let reported = output.lines().find_map(|line| line.strip_prefix("Version:"));
    match (probe.end, reported) {
        (ProbeEnd::Exited(0), Some(reported)) => parse(reported.trim()),
        _ => Err("`traefik version` prints none".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_version_from_the_minimum_on_passes() {
        let component = Component { minimum: Version::new(3, 7, 13), ..TRAEFIK };
        for (reported, expected) in [
            ("3.7.13", None),
            ("3.10.0", None),
            ("3.7.2", Some("Traefik 3.7.2 (image traefik:v9) is older than 3.7.13")),
            ("3.7.13-rc1", Some("is older than 3.7.13")),
            ("dev", Some("its version is unknown: it reports \"dev\"")),
        ] {
            let found = objection(&component, "docker.io/library/traefik:v9", parse(reported));

            assert_eq!(found.is_some(), expected.is_some(), "{reported}");
            assert!(found.unwrap_or_default().contains(expected.unwrap_or_default()), "{reported}");
        }
    }
}
