//! How two specs of an object differ, value by value.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;
use swarm_client::Managers;
use swarm_template::VisibleJson;
use swarm_types::Object;
use swarm_types::spec::stack::IMAGE_LABEL;
use swarm_types::text::ellipsis;

use super::json;

/// Lists whose order and repetitions matter, so that they are one value.
pub const ORDERED: [&str; 3] = ["Args", "Command", "Test"];
/// Begins the path of a variable.
const VARIABLES: &str = "ContainerSpec.Env.";
/// Stands for a missing value.
const NONE: &str = "none";
/// Longest value that is shown whole.
const MAX_VALUE_LEN: usize = 100;

/// A value that differs between two specs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Difference {
    /// Its place in the spec, such as `ContainerSpec.Env.LEVEL`.
    pub path: String,
    /// What happened to it.
    pub edit: Edit,
}

/// What happened to a value. Long values are cut.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Edit {
    /// The old and the new value. A missing one is `none`.
    Changed(String, String),
    /// A list has a new entry.
    Added(String),
    /// A list has lost an entry.
    Removed(String),
    /// The secret or config of this name has other data.
    NewVersion(String),
}

impl Difference {
    /// The name of the environment variable that differs; `None` for any other setting.
    #[must_use]
    pub fn variable(&self) -> Option<&str> {
        self.path.strip_prefix(VARIABLES)
    }
}

/// As in `ContainerSpec.Hostname: a -> b`. Variables often hold passwords, and the logs of a CI system may
/// be public. So a variable is only `added`, `removed` or `changed`, unless the format is `{:#}`.
impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = &self.path;
        let hides_values = self.variable().is_some() && !f.alternate();
        match &self.edit {
            Edit::Changed(old, _) if hides_values && old == NONE => write!(f, "{path}: added"),
            Edit::Changed(_, new) if hides_values && new == NONE => write!(f, "{path}: removed"),
            _ if hides_values => write!(f, "{path}: changed"),
            Edit::Changed(old, new) => write!(f, "{path}: {old} -> {new}"),
            Edit::Added(entry) => write!(f, "{path}: + {entry}"),
            Edit::Removed(entry) => write!(f, "{path}: - {entry}"),
            Edit::NewVersion(name) => write!(f, "{path}: {name} has changed"),
        }
    }
}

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

/// Leaves only `NAME=` of each variable in a result of [`spec`].
pub fn remove_variable_values(spec: &mut Value) {
    let variables =
        spec.pointer_mut("/TaskTemplate/ContainerSpec/Env").and_then(Value::as_array_mut);
    for variable in variables.into_iter().flatten() {
        if let Value::String(pair) = variable
            && let Some(sign) = pair.find('=')
        {
            pair.truncate(sign + 1);
        }
    }
}

/// The values that differ between two results of [`spec`].
#[must_use]
pub fn differences(old: &Value, new: &Value) -> Vec<Difference> {
    let mut found = Vec::new();
    collect(&mut Vec::new(), old, new, &mut found);
    found
}

fn collect(path: &mut Vec<String>, old: &Value, new: &Value, found: &mut Vec<Difference>) {
    let is_ordered = path.last().is_some_and(|key| ORDERED.contains(&key.as_str()));
    // The label repeats the image.
    if old == new || path.last().is_some_and(|key| key == IMAGE_LABEL) {
        return;
    }
    let is_env = path.last().is_some_and(|key| key == "Env");
    let both = |value: &Value| match value {
        Value::Null => Some(BTreeMap::new()),
        // Only variables have keys. A constraint also contains `=`.
        Value::Array(items) if !is_env => {
            Some(items.iter().map(|item| (item.to_string(), item.clone())).collect())
        }
        _ => parts(value),
    };
    let (Some(before), Some(after), false) = (both(old), both(new), is_ordered) else {
        found.push(difference(path, Edit::Changed(rendered(old), rendered(new))));
        return;
    };
    let keys: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let is_set = !is_env && (old.is_array() || new.is_array());
    for key in keys {
        let old = before.get(key);
        let new = after.get(key);
        // Entries of a list that have no key of their own.
        if is_set {
            collect_entry(path, old, new, &before, &after, found);
            continue;
        }
        path.push(key.clone());
        collect(path, old.unwrap_or(&Value::Null), new.unwrap_or(&Value::Null), found);
        path.pop();
    }
}

/// An entry that only one of two lists has. A secret, config or mount may have changed instead.
fn collect_entry(
    path: &mut Vec<String>,
    old: Option<&Value>,
    new: Option<&Value>,
    before: &BTreeMap<String, Value>,
    after: &BTreeMap<String, Value>,
    found: &mut Vec<Difference>,
) {
    let is_same = |one: &Value, other: &Value| {
        payload(one).is_some_and(|name| payload(other) == Some(name))
            || one["Target"].is_string() && one["Target"] == other["Target"]
    };
    match (old, new) {
        (Some(old), None) => match (after.values().find(|it| is_same(old, it)), payload(old)) {
            (None, _) => found.push(difference(path, Edit::Removed(rendered_entry(old)))),
            (Some(_), Some(name)) => {
                found.push(difference(path, Edit::NewVersion(name.to_owned())))
            }
            (Some(new), None) => {
                path.push(rendered(&old["Target"]));
                collect(path, old, new, found);
                path.pop();
            }
        },
        (None, Some(new)) if !before.values().any(|it| is_same(new, it)) => {
            found.push(difference(path, Edit::Added(rendered_entry(new))));
        }
        _ => {}
    }
}

/// Name of the secret or config that an entry refers to.
fn payload(entry: &Value) -> Option<&str> {
    entry["SecretName"].as_str().or(entry["ConfigName"].as_str())
}

fn difference(path: &[String], edit: Edit) -> Difference {
    let path = path.join(".");
    Difference { path: path.strip_prefix("TaskTemplate.").unwrap_or(&path).to_owned(), edit }
}

/// A secret or config is shown by its name and its file.
fn rendered_entry(entry: &Value) -> String {
    match (payload(entry), entry["File"]["Name"].as_str()) {
        (Some(name), Some(file)) => format!("{name} as {file}"),
        _ => rendered(entry),
    }
}

fn rendered(value: &Value) -> String {
    let text = match value {
        Value::Null => NONE.to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    ellipsis(&text, MAX_VALUE_LEN)
}

/// The values of an object, or the entries of a list: those of the form KEY=VALUE by key. `None` for any other
/// value.
#[must_use]
pub fn parts(value: &Value) -> Option<BTreeMap<String, Value>> {
    let entry = |item: &Value| match item.as_str() {
        Some(text) => {
            let (key, value) = text.split_once('=').unwrap_or((text, text));
            (key.to_owned(), value.into())
        }
        None => (item.to_string(), item.clone()),
    };
    match value {
        Value::Object(fields) => {
            Some(fields.iter().map(|(key, value)| (key.clone(), value.clone())).collect())
        }
        Value::Array(items) => Some(items.iter().map(entry).collect()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_types::spec::service::{PortConfig, ServiceSpec};
    use swarm_types::{IdSource, Service};

    use super::*;

    fn differences(old: &Value, new: &Value) -> Vec<String> {
        super::differences(old, new).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn port_format_matches_inspect() {
        let mut service = Service::new(IdSource::seeded(1).draw(), ServiceSpec::default());
        let before = spec(&Object::Service(service.clone().into()));
        let port = PortConfig { target: 80, published: 8080, ..PortConfig::default() };
        service.spec.endpoint.ports = vec![port];

        let rendered =
            r#"{"Protocol":"tcp","PublishMode":"ingress","PublishedPort":8080,"TargetPort":80}"#;
        let expected = format!("EndpointSpec.Ports: + {rendered}");
        assert_eq!(differences(&before, &spec(&Object::Service(service.into()))), [expected]);
    }

    #[test]
    fn changed_mount_shows_only_the_value_that_differs() {
        let spec = |keep: &str| json!({"Mounts": [{"Target": "/data", "Labels": {"keep": keep}}]});

        assert_eq!(differences(&spec("1"), &spec("2")), ["Mounts./data.Labels.keep: 1 -> 2"]);
    }

    #[test]
    fn another_config_is_shown_by_name() {
        let spec = |name: &str| json!({"Configs": [{"ConfigName": name, "File": {"Name": "/x"}}]});

        assert_eq!(
            differences(&spec("a"), &spec("b")),
            ["Configs: - a as /x", "Configs: + b as /x"]
        );
    }

    #[test]
    fn values_of_variables_appear_only_on_request() {
        let spec = |env: &[&str]| json!({"TaskTemplate": {"ContainerSpec": {"Env": env}}});
        let old = spec(&["A=1", "B=2"]);
        let mut new = spec(&["B=3", "C=4=5"]);

        let found = super::differences(&old, &new);
        remove_variable_values(&mut new);

        let lines = found.iter().map(|it| format!("{it} / {it:#}").replace(VARIABLES, ""));
        let expected =
            ["A: removed / A: 1 -> none", "B: changed / B: 2 -> 3", "C: added / C: none -> 4=5"];
        assert_eq!(Vec::from_iter(lines), expected);
        assert_eq!(new, spec(&["B=", "C="]));
    }

    #[test]
    fn each_value_that_differs_has_a_line() {
        let config =
            |id: &str| json!({"ConfigID": id, "ConfigName": "page", "File": {"Name": "a"}});
        let port = |port: u16| json!({"TargetPort": port});
        let old = json!({
            "Labels": {"a": "1", IMAGE_LABEL: "web:1"},
            "TaskTemplate": {"ContainerSpec": {
                "Image": "web:1", "Env": ["A=1", "B=2"], "Args": ["a", "b"], "Configs": [config("1")],
            }, "Placement": {"Constraints": ["node.role==worker"]}},
            "EndpointSpec": {"Ports": [port(80)]},
        });
        let new = json!({
            "Labels": {"a": "1", IMAGE_LABEL: "web:2"},
            "TaskTemplate": {"ContainerSpec": {
                "Image": "web:2", "Env": ["A=1", "B=3"], "Args": ["b", "a"], "Configs": [config("2")],
                "Hostname": "h",
            }, "Placement": {"Constraints": ["node.labels.x==y"]}},
            "EndpointSpec": {"Ports": [port(80), port(81)]},
        });

        let expected = [
            "EndpointSpec.Ports: + {\"TargetPort\":81}",
            "ContainerSpec.Args: [\"a\",\"b\"] -> [\"b\",\"a\"]",
            "ContainerSpec.Configs: page has changed",
            "ContainerSpec.Env.B: changed",
            "ContainerSpec.Hostname: none -> h",
            "ContainerSpec.Image: web:1 -> web:2",
            "Placement.Constraints: + node.labels.x==y",
            "Placement.Constraints: - node.role==worker",
        ];
        assert_eq!(differences(&old, &new), expected);
        assert!(differences(&old, &old).is_empty());
    }
}
