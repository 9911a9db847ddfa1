//! Findings about the images that too few nodes have.

use swarm_proto::v1::{ImageCopies, SpareFailure};
use swarm_types::defaults::PEER_PORT;

use super::Finding;
use crate::view::short_name;

const NEW_LOGIN: &str =
    "if the login has expired, run `swarm login`, and deploy again with `--with-registry-auth`";

/// A fault if a service cannot get its image now, and a warning if it would lack it after a failover.
pub(super) fn finding(copies: &ImageCopies) -> Finding {
    let name = short_name(&copies.image);
    let name = name.split('@').next().unwrap_or_default();
    let purpose = if copies.is_for_rollback { "rollback of" } else { "services:" };
    let image = format!("{name} ({purpose} {})", copies.services.join(", "));
    let mut problem = if copies.nodes.is_empty() {
        format!("no reachable node has image {image}")
    } else {
        format!("no other node has image {image}")
    };
    if !copies.registry_refusal.is_empty() {
        problem += &format!(", and {}", copies.registry_refusal);
    }
    for (host, failure) in &copies.failures {
        problem += &format!("; {}", describe(host, failure));
    }
    let is_lost = copies.nodes.is_empty() && !copies.registry_refusal.is_empty();
    Finding {
        is_fault: is_lost && !copies.is_for_rollback,
        nodes: if copies.nodes.is_empty() {
            vec!["cluster".to_owned()]
        } else {
            copies.nodes.clone()
        },
        problem,
        fix: fix(copies, is_lost).into(),
    }
}

fn describe(host: &str, failure: &SpareFailure) -> String {
    if failure.lacks_room {
        format!("{host} has no disk space for a spare copy")
    } else {
        format!("{host} cannot get a spare copy: {}", failure.error)
    }
}

fn fix(copies: &ImageCopies, is_lost: bool) -> String {
    let full = copies.failures.iter().filter(|(_, it)| it.lacks_room).map(|(host, _)| host).min();
    let is_refused = !copies.registry_refusal.is_empty() && !copies.is_loaded;
    match full {
        _ if is_lost && copies.is_loaded => {
            "start a node that had it, or build or load it again".to_owned()
        }
        _ if is_lost => format!("start a node that had it; {NEW_LOGIN}"),
        Some(host) => {
            format!("free disk space on {host}; `swarm image prune --all` there may help")
        }
        None if !copies.image.contains('@') => {
            "deploy again without `--no-resolve-image`: only images with a digest get a spare copy"
                .to_owned()
        }
        None if is_refused
            && (!copies.is_kept || copies.failures.values().any(|it| it.needs_registry)) =>
        {
            NEW_LOGIN.to_owned()
        }
        None => format!(
            "a second node copies it within a minute, if it has the same platform and reaches \
             {PEER_PORT}/tcp of this node"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REFUSED: &str = "its registry does not serve it (unauthorized)";

    fn copies(nodes: &[&str], failure: Option<SpareFailure>) -> ImageCopies {
        ImageCopies {
            image: format!("r.io/web@sha256:{}", "a".repeat(64)),
            services: vec!["shop_web".to_owned()],
            nodes: nodes.iter().map(|it| (*it).to_owned()).collect(),
            registry_refusal: REFUSED.to_owned(),
            is_kept: true,
            failures: failure.into_iter().map(|it| ("w1".to_owned(), it)).collect(),
            ..ImageCopies::default()
        }
    }

    #[test]
    fn finding_names_the_cause_and_its_fix() {
        let full = SpareFailure { lacks_room: true, ..SpareFailure::default() };
        let blocked = SpareFailure { error: "timed out".to_owned(), ..SpareFailure::default() };
        let denied = SpareFailure { needs_registry: true, ..blocked.clone() };
        let tag = ImageCopies { image: "r.io/web:1".to_owned(), ..copies(&["m1"], None) };
        for (copies, is_fault, problem, fix) in [
            (copies(&[], None), true, REFUSED, "swarm login"),
            (ImageCopies { is_loaded: true, ..copies(&[], None) }, true, "no reachable", "load it"),
            (
                ImageCopies { is_for_rollback: true, ..copies(&[], None) },
                false,
                "rollback of",
                "start",
            ),
            (copies(&["m1"], Some(full)), false, "w1 has no disk space", "disk space on w1"),
            (copies(&["m1"], Some(blocked)), false, "timed out", "2377/tcp"),
            (copies(&["m1"], Some(denied)), false, REFUSED, "swarm login"),
            (tag, false, REFUSED, "--no-resolve-image"),
        ] {
            let found = finding(&copies);

            assert_eq!(found.is_fault, is_fault, "{copies:?}");
            assert!(found.problem.contains(problem), "{}", found.problem);
            assert!(found.fix.contains(fix), "{}", found.fix);
        }
    }
}
