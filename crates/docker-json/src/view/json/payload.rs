//! Secrets and configs as `GET /secrets/{id}` and `GET /configs/{id}` show them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use swarm_types::spec::Annotations;
use swarm_types::spec::secret::{ConfigReference, FileTarget, SecretReference};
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

pub(super) fn secret_reference(reference: &SecretReference) -> Fields {
    Fields::default()
        .with("File", file(&reference.target))
        .with("SecretID", reference.id.as_str())
        .with("SecretName", reference.name.as_str())
}

pub(super) fn config_reference(reference: &ConfigReference) -> Fields {
    let fields = match &reference.target {
        Some(target) => Fields::default().with("File", file(target)).without(&["Runtime"]),
        None => Fields::default().with("Runtime", json!({})).without(&["File"]),
    };
    fields.with("ConfigID", reference.id.as_str()).with("ConfigName", reference.name.as_str())
}

fn file(target: &FileTarget) -> Fields {
    Fields::default()
        .with("Name", target.name.as_str())
        .with("UID", target.uid.as_str())
        .with("GID", target.gid.as_str())
        .with("Mode", target.mode)
}
