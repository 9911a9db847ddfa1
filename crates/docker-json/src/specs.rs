//! Converts between Docker's JSON and specs, for callers that have a whole document.

use serde_json::Value;
use swarm_template::VisibleJson;
use swarm_types::NetworkId;
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::secret::{ConfigSpec, SecretSpec};
use swarm_types::spec::service::ServiceSpec;

use crate::read::{self, Networks};
use crate::schema::{decode, encode};
use crate::view::json::service_spec;
use crate::view::with_defaults;

pub use crate::read::ReadError;

/// Reads the spec of a secret.
pub fn secret(spec: &Value) -> Result<SecretSpec, ReadError> {
    read::secret(decode(spec)?)
}

/// Reads the spec of a config.
pub fn config(spec: &Value) -> Result<ConfigSpec, ReadError> {
    read::config(decode(spec)?)
}

/// Reads the spec of a network.
pub fn network(spec: &Value) -> Result<NetworkSpec, ReadError> {
    read::network(decode(spec)?)
}

/// Reads the spec of a service. `networks` has the id and name of each network that it may use.
pub fn service(spec: &Value, networks: &[(NetworkId, String)]) -> Result<ServiceSpec, ReadError> {
    let mut spec = read::service(decode(spec)?, &Networks(networks.to_vec()))?;
    spec.annotations.labels.remove(read::SPEC_NETWORKS_LABEL);
    swarm_types::labels::derive(&mut spec);
    Ok(spec)
}

/// The spec of a service as the API returns it, with its defaults.
#[must_use]
pub fn service_json(spec: &ServiceSpec) -> Value {
    serde_json::to_value(VisibleJson(&encode(&service_spec(&with_defaults(spec)))))
        .unwrap_or_default()
}
