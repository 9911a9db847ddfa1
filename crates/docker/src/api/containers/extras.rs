//! The parts of a container's JSON that depend on the request: its sizes, and the version of the API.

use serde_json::Value;
use swarm_types::TaskId;

use super::super::Api;
use crate::http::path::Version;

/// Fields of `NetworkSettings` that version 1.52 has dropped.
const DROPPED: &str = "Bridge EndpointID Gateway GlobalIPv6Address GlobalIPv6PrefixLen HairpinMode IPAddress \
    IPPrefixLen IPv6Gateway LinkLocalIPv6Address LinkLocalIPv6PrefixLen MacAddress SecondaryIPAddresses \
    SecondaryIPv6Addresses";

/// Measures a container. As in Docker, a size of -1 means that this failed.
pub(super) async fn add_sizes(api: &Api, id: TaskId, view: &mut Value) {
    let (written, total) = match api.client.container_size(id).await {
        Ok(size) => {
            (size.written_bytes.into(), size.written_bytes.saturating_add(size.image_bytes).into())
        }
        Err(_) => (Value::from(-1), Value::from(-1)),
    };
    (view["SizeRw"], view["SizeRootFs"]) = (written, total);
}

/// Removes the fields of `docker inspect` that a version does not have.
pub(super) fn drop_old_fields(view: &mut Value, version: Version) {
    if let Some(settings) = view["NetworkSettings"].as_object_mut().filter(|_| version.0 >= 52) {
        settings.retain(|key, _| !DROPPED.split_whitespace().any(|it| it == key));
    }
}
