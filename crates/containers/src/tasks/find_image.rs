//! `FindImage`: finds an image that its registry does not have on the nodes.

use std::cmp::Reverse;
use std::time::Duration;

use futures::StreamExt;
use swarm_proto::v1;
use swarm_runtime::{Error, Origin, Runtime};
use swarm_types::NodeId;
use swarm_types::image::ImageRef;
use swarm_types::object::node::NodeState;
use tokio::time::sleep;
use tonic::Status;

use super::remote::Remote;
use crate::LocalNode;

/// Nodes asked at a time.
const AT_ONCE: usize = 64;
/// How long all nodes together may take.
const DEADLINE: Duration = Duration::from_secs(3);
/// Most names in a request.
const MAX_NAMES: usize = 50;

/// Asks all nodes of the cluster for an image. `None` if none of them answers in time that it has it.
pub(crate) async fn on_any_node(local: &LocalNode, reference: &str) -> Option<v1::ResolveResponse> {
    let manager = local.manager().await.ok()??;
    let image: ImageRef = reference.parse().ok()?;
    let (request, nodes) = {
        let snapshot = manager.raft().snapshot();
        let previous = snapshot.services().filter_map(|service| service.previous.as_ref());
        let previous = previous.map(|it| (it.spec_version, &it.spec.task));
        let present = snapshot.services().map(|it| (it.meta.spec_version, &it.spec.task));
        let ran = snapshot.tasks().map(|task| (task.spec_version(), task.spec()));
        let specs = previous.chain(present).chain(ran);
        let used = specs.filter_map(|(version, spec)| Some((version, &*spec.container()?.image)));
        let up = snapshot.nodes().filter(|node| node.status.state != NodeState::Down);
        let nodes: Vec<NodeId> = up.map(|node| node.id).collect();
        (v1::FindImageRequest { references: names(&image, used) }, nodes)
    };
    let requests = nodes.into_iter().map(|node| ask(local.clone(), node, request.clone()));
    let answers =
        futures::stream::iter(requests).buffer_unordered(AT_ONCE).take_until(sleep(DEADLINE));
    let answers: Vec<_> = answers.collect().await;
    let found = answers.into_iter().flatten().filter(|answer| answer.found.is_some());
    let first = found.min_by_key(|answer| answer.found)?;
    Some(v1::ResolveResponse { digest: first.digest, ..v1::ResolveResponse::default() })
}

async fn ask(
    local: LocalNode,
    node: NodeId,
    request: v1::FindImageRequest,
) -> Result<v1::FindImageResponse, Status> {
    let remote = Remote::find(&local, node).await?;
    let mut client = remote.client();
    Ok(client.find_image(remote.request(request)?).await?.into_inner())
}

/// The names that nodes may have for an image: its own, then the builds that services `used` under its
/// tag, the newest version first. A node that pulled an image for a service only has its digest.
fn names<'a>(image: &ImageRef, used: impl Iterator<Item = (u64, &'a str)>) -> Vec<String> {
    let repository = |it: &ImageRef| [it.domain(), it.path()].map(str::to_owned);
    let build = |(version, used): (u64, &str)| {
        let used: ImageRef = used.parse().ok()?;
        let is_same = repository(&used) == repository(image) && used.tag() == image.tag();
        (is_same && used.digest().is_some()).then(|| (Reverse(version), used.canonical()))
    };
    let mut builds: Vec<_> = used.filter_map(build).collect();
    builds.sort();
    let mut names = vec![image.canonical()];
    for (_, name) in builds {
        if !names.contains(&name) && names.len() < MAX_NAMES {
            names.push(name);
        }
    }
    names
}

/// The first of these images that this node has.
pub(super) async fn here(
    runtime: &Runtime,
    references: &[String],
) -> Result<v1::FindImageResponse, Error> {
    for (index, reference) in (0..).zip(references) {
        let digest = match runtime.image_origin(reference).await? {
            Some(Origin::Registry(digest)) => digest,
            Some(Origin::Archive) => String::new(),
            None => continue,
        };
        return Ok(v1::FindImageResponse { found: Some(index), digest });
    }
    Ok(v1::FindImageResponse::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookup_includes_tag_and_digests_of_services() {
        let [old, new, other] = ["1", "2", "3"].map(|it| format!("sha256:{}", it.repeat(64)));
        let used = [
            (3, format!("web:1@{old}")),
            (7, format!("web:1@{new}")),
            (5, format!("web:1@{new}")),
            (8, format!("web:2@{other}")),
            (8, format!("api:1@{other}")),
            (9, "web:1".to_owned()),
        ];

        let names = names(&"web:1".parse().unwrap(), used.iter().map(|(at, it)| (*at, &**it)));

        let web = "docker.io/library/web:1";
        assert_eq!(names, [web.to_owned(), format!("{web}@{new}"), format!("{web}@{old}")]);
    }
}
