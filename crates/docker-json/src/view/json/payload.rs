//! Secrets and configs as `GET /secrets/{id}` and `GET /configs/{id}` show them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use swarm_types::spec::Annotations;
use swarm_types::{Config, Meta, Secret};

use crate::schema::payload::{Payload, Spec};
use crate::schema::{Driver, ObjectVersion, encode};

/// A config with its data.
pub fn config(config: &Config) -> Value {
    let spec = Spec {
        data: STANDARD.encode(&config.spec.data),
        templating: config.spec.templating.as_ref().map(Driver::from),
        ..annotated(&config.spec.annotations)
    };
    payload(config.id.as_str(), &config.meta, spec)
}

/// A secret without its data.
pub fn secret(secret: &Secret) -> Value {
    let spec = Spec {
        driver: secret.spec.driver.as_ref().map(Driver::from),
        templating: secret.spec.templating.as_ref().map(Driver::from),
        ..annotated(&secret.spec.annotations)
    };
    payload(secret.id.as_str(), &secret.meta, spec)
}

fn annotated(annotations: &Annotations) -> Spec {
    Spec { name: annotations.name.clone(), labels: annotations.labels.clone(), ..Spec::default() }
}

fn payload(id: &str, meta: &Meta, spec: Spec) -> Value {
    encode(&Payload {
        id: id.to_owned(),
        version: ObjectVersion { index: meta.spec_version },
        created_at: meta.wall_created_at().into(),
        updated_at: meta.wall_updated_at().into(),
        spec,
    })
}
