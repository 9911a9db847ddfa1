//! Secrets and configs as `GET /secrets/{id}` and `GET /configs/{id}` show them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use swarm_types::spec::Annotations;
use swarm_types::{Config, Secret};

use super::{Fields, driver};

/// A config with its data.
pub fn config(config: &Config) -> Value {
    let spec = annotated(&config.spec.annotations)
        .with_some("Data", STANDARD.encode(&config.spec.data))
        .with_some("Templating", config.spec.templating.as_ref().map(driver));
    Fields::default()
        .with("ID", config.id.as_str())
        .with_meta(&config.meta)
        .with("Spec", spec)
        .into()
}

/// A secret without its data.
pub fn secret(secret: &Secret) -> Value {
    let spec = annotated(&secret.spec.annotations)
        .with_some("Driver", secret.spec.driver.as_ref().map(driver))
        .with_some("Templating", secret.spec.templating.as_ref().map(driver))
        .without(&["Data"]);
    Fields::default()
        .with("ID", secret.id.as_str())
        .with_meta(&secret.meta)
        .with("Spec", spec)
        .into()
}

fn annotated(annotations: &Annotations) -> Fields {
    Fields::default()
        .with("Name", annotations.name.as_str())
        .with("Labels", json!(annotations.labels))
}
