//! Stops the Docker services that cannot run in both swarms. Starts them again if the stop or the copy
//! of a volume fails.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context;
use hyper::Method;
use serde_json::{Value, json};
use swarm_types::text::decimal_size;
use tokio::time::{Instant, sleep};

use crate::docker::{Body, Docker, filter};
use crate::read::STOPPED_LABEL;
use crate::volumes::Copy;

/// Maximum time until the tasks of the services have ended.
const STOP_TIMEOUT: Duration = Duration::from_secs(300);
/// Time between two looks at the tasks.
const PAUSE: Duration = Duration::from_millis(500);
/// Assumed speed of a copy, in bytes per second.
const SPEED: u64 = 100_000_000;
/// A constraint that no node satisfies.
const NOWHERE: &str = "node.id==nowhere";

/// When and where the services start in this cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Deploy {
    /// Not by this command.
    Later,
    /// Now, on hosts that are not in the Docker swarm.
    OnOtherHosts,
    /// Now, and a host is in both swarms.
    OnSharedHosts,
}

/// The services to stop, and the volumes to copy while they are stopped.
pub struct Downtime {
    copies: Vec<Copy>,
    /// Names of the services by id.
    services: BTreeMap<String, String>,
}

impl Downtime {
    /// Selects the services to stop in the Docker swarm:
    ///
    /// - Services that use a copied volume.
    /// - Before a deploy, services with a writable mount. Two databases would corrupt a shared folder.
    /// - Before a deploy on shared hosts, services with published ports. Only one swarm can bind a port.
    pub fn new(services: &Value, copies: Vec<Copy>, deploy: Deploy) -> Self {
        let users: BTreeSet<&str> =
            copies.iter().flat_map(|copy| &copy.volume.services).map(String::as_str).collect();
        let services = services.as_array().into_iter().flatten().filter_map(|service| {
            let (id, spec) = (service["ID"].as_str()?, &service["Spec"]);
            let ports = spec["EndpointSpec"]["Ports"].as_array();
            let is_published = ports.is_some_and(|ports| !ports.is_empty());
            let stops = users.contains(id)
                || (deploy != Deploy::Later && writes_to_mounts(spec))
                || (deploy == Deploy::OnSharedHosts && is_published);
            let name = spec["Name"].as_str().unwrap_or(id);
            (stops && without_tasks(spec).is_some()).then(|| (id.to_owned(), name.to_owned()))
        });
        let services = services.collect();
        Self { copies, services }
    }

    /// Whether there is nothing to stop or to copy.
    pub fn is_empty(&self) -> bool {
        self.copies.is_empty() && self.services.is_empty()
    }

    /// What stops, and for how long.
    pub fn announcement(&self) -> String {
        let bytes: u64 = self.copies.iter().map(|copy| copy.bytes).sum();
        let minutes = (bytes / SPEED).div_ceil(60).max(1);
        let copy = match bytes {
            0 => String::new(),
            _ => format!(" The copy of {} takes about {minutes} min.", decimal_size(bytes)),
        };
        format!(
            "DOWNTIME: these services stop there until they run here: {}.{copy}\n\
             To start one there again: docker service rollback NAME\n",
            self.names()
        )
    }

    /// Stops the services and copies all data. If that fails, the services start again.
    /// `note` gets the progress.
    ///
    /// # Errors
    ///
    /// The first step that failed.
    pub async fn carry_out(
        &self,
        docker: &mut Docker,
        note: &mut dyn FnMut(String),
    ) -> anyhow::Result<()> {
        let copied = tokio::select! {
            copied = self.stop_and_copy(docker, note) => copied,
            _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
        };
        let Err(why) = copied else { return self.commit().await };
        self.start_again(docker, note).await.with_context(|| {
            format!(
                "{why:#}; then services could not start there again: run `docker service rollback` there \
                 for those of {}",
                self.names()
            )
        })?;
        Err(why)
    }

    async fn start_again(
        &self,
        docker: &mut Docker,
        note: &mut dyn FnMut(String),
    ) -> anyhow::Result<()> {
        // The old connection may be broken, or in the middle of an answer.
        *docker = Docker::connect(&docker.address().clone()).await?;
        for (id, name) in &self.services {
            let service = docker.get(&format!("/services/{id}")).await?;
            if service["Spec"]["Labels"].get(STOPPED_LABEL).is_some() {
                update(docker, id, &service, &service["Spec"], "&rollback=previous").await?;
                note(format!("service {name} starts there again"));
            }
        }
        Ok(())
    }

    fn names(&self) -> String {
        self.services.values().map(String::as_str).collect::<Vec<_>>().join(", ")
    }

    async fn stop_and_copy(
        &self,
        docker: &mut Docker,
        note: &mut dyn FnMut(String),
    ) -> anyhow::Result<()> {
        for copy in &self.copies {
            let (volume, node) = (&copy.volume.name, &copy.volume.node.hostname);
            copy.prepare().await.with_context(|| format!("create volume {volume} on {node}"))?;
        }
        for id in self.services.keys() {
            let service = docker.get(&format!("/services/{id}")).await?;
            if let Some(spec) = without_tasks(&service["Spec"]) {
                update(docker, id, &service, &spec, "").await?;
            }
        }
        for (id, name) in &self.services {
            until_stopped(docker, id).await.with_context(|| format!("stop service {name}"))?;
        }
        for copy in &self.copies {
            let (volume, node) = (&copy.volume.name, &copy.volume.node.hostname);
            copy.carry_out().await.with_context(|| format!("copy volume {volume} of {node}"))?;
            note(format!("volume {volume} of {node}: {}", decimal_size(copy.bytes)));
        }
        Ok(())
    }

    /// Renames the partial copies to their volumes. After an error the services stay stopped, because
    /// their writes would be missing from the copies that are already renamed.
    async fn commit(&self) -> anyhow::Result<()> {
        for copy in &self.copies {
            let (volume, node) = (&copy.volume.name, &copy.volume.node.hostname);
            copy.commit().await.with_context(|| {
                format!(
                    "rename the copy of {volume} on {node}; to try again, remove the copied volumes here, \
                     run `docker service rollback` there for {}, and import again",
                    self.names()
                )
            })?;
        }
        Ok(())
    }
}

/// Whether tasks can write to a folder of the host or to a named volume.
fn writes_to_mounts(spec: &Value) -> bool {
    let mounts = spec["TaskTemplate"]["ContainerSpec"]["Mounts"].as_array();
    let has_source = |mount: &Value| mount["Source"].as_str().is_some_and(|it| !it.is_empty());
    mounts.into_iter().flatten().any(|mount| has_source(mount) && mount["ReadOnly"] != true)
}

/// The spec of a service without tasks. `None` for a job, which ends by itself, and for a service that is
/// stopped: another update would replace the spec to which it can be rolled back.
fn without_tasks(present: &Value) -> Option<Value> {
    let stopped = if present["Mode"].get("Replicated").is_some() {
        with(present, "Mode", json!({ "Replicated": { "Replicas": 0 } }))
    } else if present["Mode"].get("Global").is_some() {
        let template = &present["TaskTemplate"];
        let placement = with(&template["Placement"], "Constraints", json!([NOWHERE]));
        with(present, "TaskTemplate", with(template, "Placement", placement))
    } else {
        return None;
    };
    let labels = with(&present["Labels"], STOPPED_LABEL, json!(""));
    (stopped != *present).then(|| with(&stopped, "Labels", labels))
}

/// A copy of an object with another value for a field.
fn with(object: &Value, field: &str, value: Value) -> Value {
    let mut fields = object.as_object().cloned().unwrap_or_default();
    fields.insert(field.to_owned(), value);
    fields.into()
}

async fn update(
    docker: &mut Docker,
    id: &str,
    service: &Value,
    spec: &Value,
    how: &str,
) -> anyhow::Result<()> {
    let path = format!("/services/{id}/update?version={}{how}", service["Version"]["Index"]);
    docker.json(Method::POST, &path, Body::Json(spec)).await.map(drop)
}

async fn until_stopped(docker: &mut Docker, id: &str) -> anyhow::Result<()> {
    let ended = ["complete", "shutdown", "failed", "rejected", "remove", "orphaned"];
    let deadline = Instant::now() + STOP_TIMEOUT;
    loop {
        let tasks = docker.get(&format!("/tasks{}", filter("service", id))).await?;
        let mut tasks = tasks.as_array().into_iter().flatten();
        if tasks.all(|it| ended.iter().any(|state| it["Status"]["State"] == *state)) {
            return Ok(());
        }
        anyhow::ensure!(
            Instant::now() < deadline,
            "tasks still run after {} s: see `docker service ps {id}`",
            STOP_TIMEOUT.as_secs()
        );
        sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_stop_is_reversible_by_rollback() {
        let replicated = json!({ "Name": "db", "Mode": { "Replicated": { "Replicas": 3 } } });
        let expected = json!({
            "Name": "db", "Mode": { "Replicated": { "Replicas": 0 } }, "Labels": { STOPPED_LABEL: "" }
        });
        assert_eq!(without_tasks(&replicated), Some(expected.clone()));
        assert_eq!(without_tasks(&expected), None);
        let global = json!({
            "TaskTemplate": { "Placement": { "MaxReplicas": 1 } }, "Mode": { "Global": {} }
        });
        let placement = json!({ "MaxReplicas": 1, "Constraints": [NOWHERE] });
        let stopped = without_tasks(&global).unwrap();
        assert_eq!(stopped["TaskTemplate"]["Placement"], placement);
        assert_eq!(without_tasks(&stopped), None);
        assert_eq!(without_tasks(&json!({ "Mode": { "GlobalJob": {} } })), None);
    }

    #[test]
    fn services_with_published_ports_stop_on_shared_hosts() {
        let service = |name: &str, mode: &str, ports: Value| {
            let endpoint = json!({ "Ports": ports });
            let spec = json!({ "Name": name, "Mode": { mode: {} }, "EndpointSpec": endpoint });
            json!({ "ID": name, "Spec": spec })
        };
        let services = json!([
            service("web", "Replicated", json!([{ "TargetPort": 80 }])),
            service("job", "ReplicatedJob", json!([{ "TargetPort": 80 }])),
            service("db", "Replicated", Value::Null),
        ]);

        let downtime = Downtime::new(&services, Vec::new(), Deploy::OnSharedHosts);

        assert!(downtime.announcement().contains("run here: web.\nTo start"));
        assert!(Downtime::new(&services, Vec::new(), Deploy::OnOtherHosts).is_empty());
    }

    #[test]
    fn services_that_write_to_mounts_stop_before_a_deploy() {
        let service = |name: &str, mount: Value| {
            let template = json!({ "ContainerSpec": { "Mounts": [mount] } });
            let mode = json!({ "Replicated": {} });
            json!({ "ID": name, "Spec": { "Name": name, "Mode": mode, "TaskTemplate": template } })
        };
        let services = json!([
            service("bind", json!({ "Type": "bind", "Source": "/srv/pg" })),
            service("nfs", json!({ "Type": "volume", "Source": "share" })),
            service("reader", json!({ "Type": "bind", "Source": "/srv", "ReadOnly": true })),
            service("tmpfs", json!({ "Type": "tmpfs" })),
        ]);

        for deploy in [Deploy::OnOtherHosts, Deploy::OnSharedHosts] {
            assert_eq!(Downtime::new(&services, Vec::new(), deploy).names(), "bind, nfs");
        }
        assert!(Downtime::new(&services, Vec::new(), Deploy::Later).is_empty());
    }
}
