//! Finds the differences between two answers, and reports them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use serde_json::Value;

use crate::session::Answer;

/// Calls and fields whose lists Docker fills from a map or sorts by random ids: they have no order.
const SETS: [&str; 21] = [
    "GET /networks",
    "GET /images/json",
    "GET /containers/ID/changes",
    "GET /services",
    "GET /tasks",
    "GET /secrets",
    "GET /configs",
    "Volumes",
    "Images",
    "Containers",
    "Mounts",
    "Ports",
    "Names",
    "Links",
    "RepoTags",
    "ExecIDs",
    "ContainersDeleted",
    "NetworksDeleted",
    "VolumesDeleted",
    "ImagesDeleted",
    "io_service_bytes_recursive",
];
/// Fields that tell the objects of a list apart.
const LABELS: [&str; 9] = [
    "/Action",
    "/Destination",
    "/Name",
    "/Names/0",
    "/RepoTags",
    "/Spec/Name",
    "/Path",
    "/Slot",
    "/status",
];

#[derive(Clone, Debug)]
pub(crate) struct Difference {
    pub(crate) case: String,
    /// `CALL PATH: SWARM != DOCKER`. The lists match this text.
    pub(crate) text: String,
}

impl Difference {
    /// `CALL PATH`
    pub(crate) fn place(&self) -> &str {
        self.text.split(": ").next().unwrap_or_default()
    }
}

fn label(item: &Value) -> Value {
    LABELS.iter().find_map(|pointer| item.pointer(pointer)).unwrap_or(item).clone()
}

/// Sorts the lists that have no order. `name` is the call, or the field that has the value.
pub(crate) fn sort_sets(name: &str, value: &mut Value) {
    match value {
        Value::Array(items) => {
            items.iter_mut().for_each(|item| sort_sets("", item));
            if SETS.contains(&name) {
                items.sort_by_cached_key(|item| (label(item).to_string(), item.to_string()));
            }
        }
        Value::Object(fields) => {
            fields.sort_keys();
            fields.iter_mut().for_each(|(key, value)| sort_sets(key, value));
        }
        // Docker takes the containers in this message from a map too.
        Value::String(text) if text.contains("volume is in use") => {
            if let Some((start, ids)) = text.strip_suffix(']').and_then(|it| it.rsplit_once('[')) {
                let mut ids = Vec::from_iter(ids.split(", "));
                ids.sort_unstable();
                *text = format!("{start}[{}]", ids.join(", "));
            }
        }
        _ => {}
    }
}

pub(crate) fn of_case(case: &str, swarm: &[Answer], docker: &[Answer]) -> Vec<Difference> {
    let mut differences = Vec::new();
    for (swarm, docker) in swarm.iter().zip(docker) {
        let mut add = |(path, ours, theirs): (String, String, String)| {
            let text = format!("{} {path}: {ours} != {theirs}", docker.call);
            differences.push(Difference { case: case.to_owned(), text });
        };
        // A script that fails on both daemons would compare nothing.
        if docker.headers.is_null() && docker.status != 0 {
            add(("fails on Docker".to_owned(), outcome(swarm), outcome(docker)));
        } else if swarm.status == docker.status {
            let headers = of_values("header", Some(&swarm.headers), Some(&docker.headers));
            let body = of_values("", Some(&swarm.body), Some(&docker.body));
            headers.into_iter().chain(body).for_each(&mut add);
        } else {
            add(("status".to_owned(), outcome(swarm), outcome(docker)));
        }
        // Only one daemon made the change, so the later steps would repeat this difference.
        if (swarm.status < 400) != (docker.status < 400) && !docker.call.starts_with("GET") {
            break;
        }
    }
    differences
}

fn outcome(answer: &Answer) -> String {
    match answer.status {
        200..300 if !answer.call.starts_with("shell") => answer.status.to_string(),
        status => format!("{status} {}", answer.body.get("message").unwrap_or(&answer.body)),
    }
}

/// Path and both values of each difference. `#` stands for any index, so that equal differences are grouped.
pub(crate) fn of_values(
    path: &str,
    one: Option<&Value>,
    other: Option<&Value>,
) -> Vec<(String, String, String)> {
    let show = |value: Option<&Value>| value.map_or("absent".to_owned(), Value::to_string);
    let here = if path.is_empty() { "." } else { path }.to_owned();
    match (one, other) {
        _ if one == other => Vec::new(),
        (Some(Value::Object(one)), Some(Value::Object(other))) => {
            let keys: BTreeSet<&String> = one.keys().chain(other.keys()).collect();
            let below =
                |key: &String| of_values(&format!("{path}.{key}"), one.get(key), other.get(key));
            keys.into_iter().flat_map(below).collect()
        }
        (Some(Value::Array(one)), Some(Value::Array(other))) => {
            let labels = |items: &[Value]| items.iter().map(label).collect::<Value>().to_string();
            if one.len() != other.len() || !one.iter().all(|it| it.is_object() || it.is_array()) {
                return vec![(here, labels(one), labels(other))];
            }
            let below = |(one, other)| of_values(&format!("{path}.#"), Some(one), Some(other));
            one.iter().zip(other).flat_map(below).collect()
        }
        (Some(Value::String(one)), Some(Value::String(other)))
            if path == ".message" && one.starts_with(other.trim_end()) =>
        {
            vec![(
                format!("{path} adds"),
                format!("{:?}", &one[other.trim_end().len()..]),
                "nothing".into(),
            )]
        }
        _ => vec![(here, show(one), show(other))],
    }
}

/// Each difference once, followed by the cases that have it.
pub(crate) fn report(differences: &[&Difference]) -> String {
    let mut groups = BTreeMap::<&str, BTreeSet<&str>>::new();
    for difference in differences {
        groups.entry(&difference.text).or_default().insert(&difference.case);
    }
    let mut report = String::new();
    for (text, cases) in groups {
        let named: Vec<&str> = cases.iter().copied().take(3).collect();
        let more =
            if cases.len() > 3 { format!(" and {} more", cases.len() - 3) } else { String::new() };
        writeln!(report, "{text}\n        in {}{more}", named.join(", ")).unwrap();
    }
    report
}

#[test]
fn differences_name_their_path_and_both_values() {
    let swarm =
        serde_json::json!({ "A": [{ "B": 1, "C": null }], "D": [1, 2], "E": [{ "Name": "x" }] });
    let docker = serde_json::json!({ "A": [{ "B": 1 }], "D": [2, 1], "E": [] });

    let found = of_values("", Some(&swarm), Some(&docker));

    let found: Vec<String> = found.iter().map(|(path, a, b)| format!("{path} {a} {b}")).collect();
    assert_eq!(found, [".A.#.C null absent", ".D [1,2] [2,1]", r#".E ["x"] []"#]);
}
