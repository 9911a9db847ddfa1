//! The parts of a container's JSON that depend on the request: its sizes, and the version of the API.

use std::collections::BTreeMap;

use swarm_types::TaskId;

use super::super::Api;
use crate::http::path::Version;
use crate::schema::{Container, EndpointSettings};

/// Measures the container's own files, and all of them. As in Docker, a size of -1 means that this failed.
pub(super) async fn sizes(api: &Api, id: TaskId) -> (Option<i64>, Option<i64>) {
    let Ok(size) = api.client.container_size(id).await else { return (Some(-1), Some(-1)) };
    let total = size.written_bytes.saturating_add(size.image_bytes);
    (size.written_bytes.try_into().ok(), total.try_into().ok())
}

/// Removes the fields of `docker inspect` that a version does not have.
pub(super) fn fit_to_version(container: &mut Container, version: Version) {
    fit_endpoints(&mut container.network_settings.networks, version);
    if version.0 >= 52 {
        container.network_settings.default_network = None;
        container.config.mac_address.clear();
    }
}

pub(super) fn fit_endpoints(endpoints: &mut BTreeMap<String, EndpointSettings>, version: Version) {
    if version.0 < 48 {
        for endpoint in endpoints.values_mut() {
            endpoint.gw_priority = None;
        }
    }
}
