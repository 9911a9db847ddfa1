//! Asks the nodes and the registries whether services would get their images after a failover.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;
use swarm_planner::{ImageUse, image_uses};
use swarm_proto::v1;
use swarm_state::Snapshot;
use swarm_types::image::ImageRef;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{NodeId, ServiceId};
use tokio::time::Instant;

use super::lost::REGISTRY_TIMEOUT;
use super::{Freshness, ImageLookup, MAX_CONCURRENT_READS};
use crate::Core;
use crate::image_sources::{self, Supply};

impl ImageLookup {
    /// The images of services that too few nodes have.
    pub(crate) async fn shortages(&self, core: &Core) -> Vec<v1::ImageCopies> {
        let snapshot = core.raft.snapshot();
        let uses = image_uses(&snapshot);
        let images = Vec::from_iter(uses.keys().cloned());
        let survey = image_sources::survey(core, &self.credentials, &images, None).await;
        let deadline = Instant::now() + REGISTRY_TIMEOUT;
        let mut checks = Vec::new();
        for ((image, uses), holders) in uses.into_iter().zip(&survey.holders) {
            let is_loaded = holders.iter().any(|it| it.image.is_loaded);
            for (owner, uses) in by_owner(uses) {
                let supply = Supply {
                    snapshot: &snapshot,
                    image: &image,
                    owner: &owner,
                    holders,
                    survey: &survey,
                };
                let (Some(copies), Some(first)) = (supply.shortage(&uses), uses.first()) else {
                    continue;
                };
                let pulled = (!is_loaded).then_some(first.spec);
                checks.push(self.with_registry(copies, pulled, deadline));
            }
        }
        let checks = futures::stream::iter(checks).buffered(MAX_CONCURRENT_READS);
        checks.collect::<Vec<_>>().await.into_iter().flatten().collect()
    }

    /// Adds the registry's answer for a spec with a `pulled` image. `None` if the image may rely on its registry.
    async fn with_registry(
        &self,
        mut copies: v1::ImageCopies,
        pulled: Option<&ServiceSpec>,
        deadline: Instant,
    ) -> Option<v1::ImageCopies> {
        let refusal = match pulled {
            Some(spec) => {
                self.unless_served(spec, Freshness::Now, deadline).await.map(|(_, why)| why)
            }
            None => Some("it is in no registry".to_owned()),
        };
        let awaits_spare =
            copies.is_kept && (!copies.nodes.is_empty() || !copies.failures.is_empty());
        let is_reported = awaits_spare || refusal.is_some();
        copies.registry_refusal = refusal.unwrap_or_default();
        is_reported.then_some(copies)
    }

    /// For each service on the `lost` node, the nodes that may not get its image. The registry counts only
    /// while no spare copy has failed, because its login or its rate limit can end at any time. Empty if no other
    /// node answers, because nothing is known then.
    pub(crate) async fn unsupplied(
        &self,
        core: &Core,
        snapshot: &Snapshot,
        lost: NodeId,
    ) -> BTreeMap<ServiceId, BTreeSet<NodeId>> {
        let tasks = snapshot.tasks_on_node(&lost).filter(|it| it.wanted() && !it.template.global);
        let ids = BTreeSet::from_iter(tasks.filter_map(|it| it.service()));
        let mut services = Vec::new();
        let mut images = Vec::new();
        for service in ids.iter().filter_map(|id| snapshot.service(id)) {
            let Ok(image) = service.spec.image().parse::<ImageRef>() else { continue };
            services.push(service);
            images.push(image.lookup_name());
        }
        let survey = image_sources::survey(core, &self.credentials, &images, None).await;
        if survey.responsive.iter().all(|it| *it == lost) {
            return BTreeMap::new();
        }
        let deadline = Instant::now() + REGISTRY_TIMEOUT;
        let mut checks = Vec::new();
        for ((service, image), holders) in services.into_iter().zip(&images).zip(&survey.holders) {
            let owner = service.spec.annotations.image_owner();
            let supply = Supply { snapshot, image, owner: &owner, holders, survey: &survey };
            let nodes = supply.unsupplied(lost);
            let is_certain =
                supply.has_failure(&nodes) || holders.iter().any(|it| it.image.is_loaded);
            if !nodes.is_empty() {
                checks.push(async move {
                    let check = self.unless_served(&service.spec, Freshness::LastMinute, deadline);
                    (is_certain || check.await.is_some()).then_some((service.id, nodes))
                });
            }
        }
        let checks = futures::stream::iter(checks).buffer_unordered(MAX_CONCURRENT_READS);
        checks.collect::<Vec<_>>().await.into_iter().flatten().collect()
    }
}

fn by_owner(uses: Vec<ImageUse<'_>>) -> BTreeMap<String, Vec<ImageUse<'_>>> {
    let mut owners = BTreeMap::<String, Vec<ImageUse<'_>>>::new();
    for user in uses {
        owners.entry(user.owner.clone()).or_default().push(user);
    }
    owners
}
