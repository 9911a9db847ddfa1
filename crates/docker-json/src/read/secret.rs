//! Secrets, configs, and how a container refers to them.

use swarm_types::Sensitive;
use swarm_types::spec::secret::{ConfigSpec, SecretSpec};

use super::{Object, ReadError, annotations, driver};

/// `SecretSpec`.
pub fn secret(spec: &Object<'_>) -> Result<SecretSpec, ReadError> {
    Ok(SecretSpec {
        annotations: annotations(spec)?,
        data: Sensitive::new(spec.bytes("Data")?),
        templating: driver(spec, "Templating")?,
        driver: driver(spec, "Driver")?,
    })
}

/// `ConfigSpec`.
pub fn config(spec: &Object<'_>) -> Result<ConfigSpec, ReadError> {
    Ok(ConfigSpec {
        annotations: annotations(spec)?,
        data: spec.bytes("Data")?,
        templating: driver(spec, "Templating")?,
    })
}
