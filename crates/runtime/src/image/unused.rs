//! Images that take up room on this node and that no container needs.

use std::collections::BTreeSet;

use containerd_client::services::v1::Image as Record;
use futures::future::BoxFuture;
use swarm_disk::Space;
use swarm_types::Timestamp;

use super::remove::{digest, is_stopped_task};
use super::{DIGEST, Ownership};
use crate::reference::repository;
use crate::{ContainerState, Error, Runtime};

/// A name of an image that no container needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnusedImage {
    /// Full name.
    pub name: String,
    /// Digest of its manifest.
    pub digest: String,
    /// Name that always means this image in a registry. `None` if it was loaded or built.
    pub repo_digest: Option<String>,
    /// As [`Ownership::is_spare`].
    pub is_spare: bool,
    /// When this node got the image under its name.
    pub since: Timestamp,
}

impl Runtime {
    /// The images that no container uses, except for stopped tasks. The oldest on this node comes first.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] and the like.
    pub fn unused_images(&self) -> BoxFuture<'_, Result<Vec<UnusedImage>, Error>> {
        Box::pin(async move {
            // Reads the images before the containers. So a container that is created in between keeps
            // its image.
            let records = self.records().await?;
            Ok(unused(&records, &self.containers().await?))
        })
    }

    /// The space of the disk for images. `None` if the snapshotter does not report it.
    #[must_use]
    pub fn image_disk(&self) -> Option<Space> {
        self.images.disk.space()
    }
}

/// An image that a container uses under another name takes up no room of its own.
fn unused(records: &[Record], containers: &[ContainerState]) -> Vec<UnusedImage> {
    let users = containers.iter().filter(|it| !is_stopped_task(it));
    let used: BTreeSet<&str> = users.map(|it| it.image_id.as_str()).collect();
    let since = |it: &Record| {
        let at = it.updated_at.or(it.created_at).unwrap_or_default();
        Timestamp(at.seconds.saturating_mul(1_000_000_000).saturating_add(at.nanos.into()))
    };
    let mut unused: Vec<UnusedImage> = records
        .iter()
        .filter(|record| !used.contains(digest(record)))
        .map(|record| UnusedImage {
            name: record.name.clone(),
            digest: digest(record).to_owned(),
            repo_digest: record
                .labels
                .get(DIGEST)
                .map(|digest| format!("{}@{digest}", repository(&record.name))),
            is_spare: Ownership::of(record).is_spare,
            since: since(record),
        })
        .collect();
    unused.sort_by(|one, other| (one.since, &one.name).cmp(&(other.since, &other.name)));
    unused
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashMap};

    use containerd_client::types::Descriptor;

    use super::*;
    use crate::Status;

    fn record(name: &str, digest: &str, second: i64, origin: Option<&str>) -> Record {
        let target = Descriptor { digest: digest.to_owned(), ..Descriptor::default() };
        let label = |origin: &str| (DIGEST.to_owned(), origin.to_owned());
        Record {
            name: name.to_owned(),
            target: Some(target),
            labels: HashMap::from_iter(origin.map(label)),
            updated_at: Some(prost_types::Timestamp { seconds: second, nanos: 0 }),
            ..Record::default()
        }
    }

    #[test]
    fn images_without_a_container_come_oldest_first() {
        let records = [
            record("r.io/web:3", "sha256:3", 30, Some("sha256:c")),
            record("r.io/web:1", "sha256:1", 10, Some("sha256:a")),
            record("r.io/built:1", "sha256:4", 20, None),
            record("r.io/web:2", "sha256:2", 5, Some("sha256:b")),
            record("r.io/same:2", "sha256:2", 6, None),
        ];
        let container = ContainerState {
            id: "c".to_owned(),
            name: String::new(),
            image: "r.io/web:2".to_owned(),
            image_id: "sha256:2".to_owned(),
            labels: BTreeMap::new(),
            status: Status::Created,
        };

        let found = unused(&records, &[container]);

        let found: Vec<_> = found.iter().map(|it| (&*it.name, it.repo_digest.as_deref())).collect();
        let expected = [
            ("r.io/web:1", Some("r.io/web@sha256:a")),
            ("r.io/built:1", None),
            ("r.io/web:3", Some("r.io/web@sha256:c")),
        ];
        assert_eq!(found, expected);
    }
}
