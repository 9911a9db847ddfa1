//! The body of `POST /containers/{id}/update`.

use serde_json::Value;
use swarm_proto::v1::change_container_request::Update;

use super::plain::{REFUSED, resources, restart};
use super::{Object, ReadError};

/// Limits that can be changed. A zero keeps the container's current value.
const CHANGED: [&str; 7] =
    ["CpuPeriod", "CpuQuota", "Memory", "MemoryReservation", "MemorySwap", "NanoCpus", "PidsLimit"];

/// The change of a container that was made with the request `made`, in JSON.
pub(crate) fn update(body: &Value, made: &[u8]) -> Result<Update, ReadError> {
    let change = Object::root(body)?;
    for key in REFUSED.into_iter().chain(["CgroupParent", "Devices", "MemorySwappiness", "Ulimits"])
    {
        change.refuse(key, " (make the container anew)")?;
    }
    let mut docker: Value = serde_json::from_slice(made).unwrap_or_default();
    let mut set = |key: &str, value: Value| docker["HostConfig"][key] = value;
    for key in CHANGED {
        let Some(value) = change.some_integer::<i64>(key)?.filter(|value| *value != 0) else {
            continue;
        };
        // `NanoCpus` and the pair of period and quota are alternative forms of the same CPU limit.
        let others: &[&str] = match key {
            "NanoCpus" => &["CpuPeriod", "CpuQuota"],
            "CpuPeriod" | "CpuQuota" => &["NanoCpus"],
            _ => &[],
        };
        others.iter().for_each(|other| set(other, Value::Null));
        set(key, value.into());
    }
    let policy = change.object("RestartPolicy")?;
    if !policy.text("Name")?.is_empty() {
        set("RestartPolicy", body["RestartPolicy"].clone());
    }
    let whole = Object::root(&docker)?;
    let host = whole.object("HostConfig")?;
    let (restart, most_restarts) = restart(&host)?;
    Ok(Update {
        resources: Some((&resources(&host)?).into()),
        restart: restart.into(),
        most_restarts,
        docker: docker.to_string().into_bytes(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_proto::v1::RestartMode;

    use super::*;

    #[test]
    fn only_what_is_given_changes() {
        let made = json!({
            "Image": "db",
            "HostConfig": { "Memory": 100, "CpuQuota": 50_000, "RestartPolicy": { "Name": "always" } },
        });
        // As the command line sends it.
        let body = json!({
            "CpuShares": 0, "Memory": 0, "NanoCpus": 2_000_000_000_i64, "PidsLimit": 7, "Devices": null,
            "RestartPolicy": { "Name": "", "MaximumRetryCount": 0 },
        });

        let update = update(&body, &serde_json::to_vec(&made).unwrap()).unwrap();

        let limits = update.resources.clone().unwrap().limits.unwrap();
        assert_eq!((limits.memory_bytes, limits.nano_cpus, limits.pids), (100, 2_000_000_000, 7));
        assert_eq!(update.restart(), RestartMode::Always);
        let docker: Value = serde_json::from_slice(&update.docker).unwrap();
        assert_eq!(
            (&docker["Image"], &docker["HostConfig"]["PidsLimit"]),
            (&json!("db"), &json!(7))
        );
    }

    #[test]
    fn other_limits_are_refused_by_name() {
        let refused = update(&json!({ "CpusetCpus": "0" }), b"{}").unwrap_err().to_string();
        assert!(refused.contains("CpusetCpus"), "{refused}");
    }
}
