//! Secrets and configs.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use swarm_types::Sensitive;
use swarm_types::spec::Annotations;
use swarm_types::spec::secret::{ConfigSpec, SecretSpec};

use super::ReadError;
use crate::schema::payload::Spec;

/// `SecretSpec`.
pub fn secret(spec: Spec) -> Result<SecretSpec, ReadError> {
    Ok(SecretSpec {
        annotations: Annotations { name: spec.name, labels: spec.labels },
        data: Sensitive::new(data(&spec.data)?),
        templating: spec.templating.map(Into::into),
        driver: spec.driver.map(Into::into),
    })
}

/// `ConfigSpec`.
pub fn config(spec: Spec) -> Result<ConfigSpec, ReadError> {
    Ok(ConfigSpec {
        annotations: Annotations { name: spec.name, labels: spec.labels },
        data: data(&spec.data)?,
        templating: spec.templating.map(Into::into),
    })
}

fn data(text: &str) -> Result<Vec<u8>, ReadError> {
    let invalid =
        |_| ReadError::Invalid { field: "Data".to_owned(), expected: "base64".to_owned() };
    STANDARD.decode(text).map_err(invalid)
}
