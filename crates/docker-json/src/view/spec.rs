//! The spec of an object as JSON, for the history.

use serde_json::Value;
use swarm_client::Managers;
use swarm_template::VisibleJson;
use swarm_types::{Object, readiness};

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

/// Removes the values that often hold passwords from a result of [`spec`]. A variable keeps its `NAME=`.
pub fn remove_secret_values(spec: &mut Value) {
    for variable in items(spec.pointer_mut("/TaskTemplate/ContainerSpec/Env")) {
        if let Value::String(pair) = variable
            && let Some(sign) = pair.find('=')
        {
            pair.truncate(sign + 1);
        }
    }
    for mount in items(spec.pointer_mut("/TaskTemplate/ContainerSpec/Mounts")) {
        clear_options(mount.pointer_mut("/VolumeOptions/DriverConfig/Options"));
    }
    clear_options(spec.pointer_mut("/TaskTemplate/LogDriver/Options"));
    clear_options(spec.pointer_mut("/TaskDefaults/LogDriver/Options"));
    if let Some(command) = spec.pointer_mut(&format!("/Labels/{}", readiness::COMMAND_LABEL)) {
        *command = "".into();
    }
}

fn items(list: Option<&mut Value>) -> impl Iterator<Item = &mut Value> {
    list.and_then(Value::as_array_mut).into_iter().flatten()
}

fn clear_options(options: Option<&mut Value>) {
    for (_, value) in options.and_then(Value::as_object_mut).into_iter().flatten() {
        *value = "".into();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secret_values_are_removed_and_their_names_stay() {
        let spec = |secret: &str| {
            let options = json!({"Options": {"o": secret}});
            let mounts = json!([{"VolumeOptions": {"DriverConfig": options}}]);
            json!({
                "Labels": {readiness::COMMAND_LABEL: secret, "a": "b"},
                "TaskTemplate": {
                    "ContainerSpec": {"Env": [format!("KEY={secret}")], "Mounts": mounts},
                    "LogDriver": options,
                },
            })
        };
        let mut shown = spec("hunter=2");

        remove_secret_values(&mut shown);

        assert_eq!(shown, spec(""));
    }
}
