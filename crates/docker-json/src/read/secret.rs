//! Secrets and configs.

use base64::engine::general_purpose::STANDARD;
use base64::{DecodeError, Engine};
use swarm_types::Sensitive;
use swarm_types::labels::Kind;
use swarm_types::spec::Annotations;
use swarm_types::spec::secret::{ConfigSpec, SecretSpec};

use super::ReadError;
use crate::schema::payload::Spec;

/// `SecretSpec`.
pub fn secret(spec: Spec) -> Result<SecretSpec, ReadError> {
    Ok(SecretSpec {
        annotations: Annotations::of(Kind::Payload, spec.name, spec.labels),
        data: Sensitive::new(data(&spec.data)?),
        templating: spec.templating.map(Into::into),
        driver: spec.driver.map(Into::into),
    })
}

/// `ConfigSpec`.
pub fn config(spec: Spec) -> Result<ConfigSpec, ReadError> {
    Ok(ConfigSpec {
        annotations: Annotations::of(Kind::Payload, spec.name, spec.labels),
        data: data(&spec.data)?,
        templating: spec.templating.map(Into::into),
    })
}

fn data(text: &str) -> Result<Vec<u8>, ReadError> {
    STANDARD.decode(text).map_err(|error| {
        let is_foreign = |it: u8| !it.is_ascii_alphanumeric() && !b"+/=".contains(&it);
        let offset = text.bytes().position(is_foreign).unwrap_or(match error {
            DecodeError::InvalidByte(offset, _) => offset,
            _ => text.len() - text.len() % 4,
        });
        ReadError::Refused(
            format!("invalid JSON: illegal base64 data at input byte {offset}").into(),
        )
    })
}
