//! The spec of an object as JSON, for the history.

use serde_json::Value;
use swarm_client::Managers;
use swarm_template::VisibleJson;
use swarm_types::Object;

use super::json;

/// The spec of an object as `inspect` shows it; null if Docker's format has none.
#[must_use]
pub fn spec(object: &Object) -> Value {
    let rendered = match object {
        Object::Service(it) => json::service(it),
        Object::Secret(it) => json::secret(it),
        Object::Config(it) => json::config(it),
        Object::Node(it) => json::node(it, &Managers::default()),
        Object::Network(it) => Value::from_iter([("Spec", json::network(it))]),
        Object::Cluster(it) => Value::from_iter([("Spec", json::cluster_spec(&it.spec))]),
        _ => return Value::Null,
    };
    // Only templates need the fields that `inspect` does not show.
    let mut spec = serde_json::to_value(VisibleJson(&rendered["Spec"])).unwrap_or_default();
    // Docker's format has no field for these settings.
    if let Object::Cluster(it) = object
        && let Some(backup) = &it.spec.backup
    {
        spec["Backup"] =
            serde_json::json!({ "Repository": backup.repository, "Secret": backup.secret });
    }
    if let Object::Cluster(it) = object
        && let Some(https) = json::https_settings(&it.spec)
    {
        spec["HTTPS"] = serde_json::to_value(https).unwrap_or_default();
    }
    spec
}

/// As [`spec`], without the values that a viewer doesn't see.
#[must_use]
pub fn visible_spec(object: &Object) -> Value {
    swarm_access::object_for_viewer(object).as_ref().map_or(Value::Null, spec)
}
