//! What the managers say about the images of this node.

use std::time::Duration;

use swarm_proto::v1;
use swarm_types::image::ImageRef;

/// Why the cluster needs an image.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ImageNeed {
    /// A service needs it, now or for its rollback.
    Required,
    /// Only revisions before a stack's rollback target name it.
    OldRevision {
        /// Lower for an older revision.
        rank: usize,
        /// Time since that stack was last deployed.
        since_deploy: Duration,
    },
    /// No spec names it.
    None,
}

impl ImageNeed {
    /// The strongest need of an image with these `names`.
    pub(crate) fn of(names: &[String], answer: &v1::UsedImagesResponse) -> Self {
        if names.iter().any(|it| answer.used.contains(it)) {
            return Self::Required;
        }
        let newest = answer.old.iter().enumerate().rfind(|(_, it)| names.contains(&it.name));
        newest.map_or(Self::None, |(rank, it)| Self::OldRevision {
            rank,
            since_deploy: Duration::from_millis(it.since_deploy_ms),
        })
    }
}

/// The names by which a spec can refer to the image that this node stores as `name`: that name, the digest
/// of its manifest, and its digest in its registry.
#[must_use]
pub fn image_names(name: &str, digest: &str, repo_digest: Option<&str>) -> Vec<String> {
    let pinned = name.parse::<ImageRef>().ok().map(|it| format!("{}@{digest}", it.repository()));
    [Some(name.to_owned()), pinned, repo_digest.map(str::to_owned)].into_iter().flatten().collect()
}
