//! Stops the Docker services that cannot run in both swarms. Starts them again if the stop or the copy
//! of a volume fails.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context;
use hyper::Method;
use serde_json::{Value, json};
use swarm_types::text::decimal_size;
use tokio::time::{Instant, sleep};

use crate::deployed::Deployed;
use crate::docker::{Body, Docker, filter};
use crate::listed::{self, Object, STOPPED_LABEL, Service, Spec, Task};
use crate::volumes::Copy;

/// Maximum time until the tasks of the services have ended.
const STOP_TIMEOUT: Duration = Duration::from_secs(300);
/// Interval at which the tasks are polled.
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
    /// The same for jobs, which must end by themselves. Each update of a job starts a run, so undoing the
    /// stop would repeat a migration.
    jobs: BTreeMap<String, String>,
}

impl Downtime {
    /// Selects the services to stop in the Docker swarm, and the jobs to wait for:
    ///
    /// - Users of a copied volume.
    /// - Before a deploy: writers of a mount, if the import deploys them or another user of the mount.
    ///   Two databases would corrupt a shared folder.
    /// - Before a deploy on shared hosts: deployed services with published ports. Only one swarm can
    ///   bind a port.
    pub fn new(services: &Value, copies: Vec<Copy>, deployed: &Deployed, deploy: Deploy) -> Self {
        let users: BTreeSet<&str> =
            copies.iter().flat_map(|copy| &copy.volume.services).map(String::as_str).collect();
        let mut stopped = BTreeMap::new();
        let mut jobs = BTreeMap::new();
        for service in services.as_array().into_iter().flatten() {
            let Service { id, spec, .. } = listed::one(service);
            let moves = deployed.ids.contains(&id);
            let is_published = !spec.endpoint_spec.ports.is_empty();
            let shares_data = written(&spec).any(|it| moves || deployed.sources.contains(it));
            let conflicts = users.contains(id.as_str())
                || (deploy != Deploy::Later && shares_data)
                || (deploy == Deploy::OnSharedHosts && moves && is_published);
            let is_job = spec.mode.replicated_job.is_some() || spec.mode.global_job.is_some();
            if conflicts && is_job {
                jobs.insert(id, spec.name);
            } else if conflicts && without_tasks(&service["Spec"]).is_some() {
                stopped.insert(id, spec.name);
            }
        }
        Self { copies, services: stopped, jobs }
    }

    /// Returns true if the import stops no service, waits for no job and copies no volume.
    pub fn is_empty(&self) -> bool {
        self.copies.is_empty() && self.services.is_empty() && self.jobs.is_empty()
    }

    /// What stops, and for how long.
    pub fn announcement(&self) -> String {
        let bytes: u64 = self.copies.iter().map(|copy| copy.bytes).sum();
        let minutes = (bytes / SPEED).div_ceil(60).max(1);
        let copy = match bytes {
            0 => String::new(),
            _ => format!(" The copy of {} takes about {minutes} min.", decimal_size(bytes)),
        };
        let jobs =
            self.jobs.values().map(|name| format!("Job {name} must have finished there first.\n"));
        let jobs: String = jobs.collect();
        if self.services.is_empty() {
            return format!("{jobs}No service stops there.{copy}\n");
        }
        format!(
            "{jobs}DOWNTIME: these services stop there until they run here: {}.{copy}\n\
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
            if listed::try_one::<Service>("service", &service)?.is_stopped() {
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
            let volume = &copy.volume.name;
            let node = &copy.volume.node.hostname;
            copy.prepare().await.with_context(|| format!("create volume {volume} on {node}"))?;
        }
        // A job may need the services to finish.
        self.await_jobs(docker).await?;
        for id in self.services.keys() {
            let service = docker.get(&format!("/services/{id}")).await?;
            if let Some(spec) = without_tasks(&service["Spec"]) {
                update(docker, id, &service, &spec, "").await?;
            }
        }
        for (id, name) in &self.services {
            until_stopped(docker, id).await.with_context(|| format!("stop service {name}"))?;
        }
        // A scheduler such as swarm-cronjob may have started another run.
        self.await_jobs(docker).await?;
        for copy in &self.copies {
            let volume = &copy.volume.name;
            let node = &copy.volume.node.hostname;
            copy.carry_out().await.with_context(|| format!("copy volume {volume} of {node}"))?;
            note(format!("volume {volume} of {node}: {}", decimal_size(copy.bytes)));
        }
        Ok(())
    }

    async fn await_jobs(&self, docker: &mut Docker) -> anyhow::Result<()> {
        for (id, name) in &self.jobs {
            until_stopped(docker, id).await.with_context(|| format!("wait for job {name}"))?;
        }
        Ok(())
    }

    /// Renames the partial copies to their volumes. After an error the services stay stopped, because
    /// their writes would be missing from the copies that are already renamed.
    async fn commit(&self) -> anyhow::Result<()> {
        for copy in &self.copies {
            let volume = &copy.volume.name;
            let node = &copy.volume.node.hostname;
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

/// The folders of the host and the named volumes to which tasks can write. A socket has no data.
fn written(spec: &Spec) -> impl Iterator<Item = &str> {
    let writable = spec.task_template.container_spec.mounts.iter().filter(|it| !it.read_only);
    let is_socket = |source: &str| source.starts_with('/') && source.ends_with(".sock");
    let sources = writable.map(|mount| mount.source.as_str());
    sources.filter(move |source| !source.is_empty() && !is_socket(source))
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
    let version = listed::try_one::<Object>("service", service)?.version.index;
    let path = format!("/services/{id}/update?version={version}{how}");
    docker.json(Method::POST, &path, Body::Json(spec)).await.map(drop)
}

async fn until_stopped(docker: &mut Docker, id: &str) -> anyhow::Result<()> {
    let deadline = Instant::now() + STOP_TIMEOUT;
    loop {
        let tasks = docker.get(&format!("/tasks{}", filter("service", id))).await?;
        if listed::try_all::<Task>("task", &tasks)?.iter().all(|it| it.status.has_ended()) {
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

    /// The downtime without copies, if the files deploy these services and mount `/srv/pg`.
    fn downtime(services: &Value, ids: &[&str], deploy: Deploy) -> Downtime {
        let ids = ids.iter().map(|id| (*id).to_owned()).collect();
        let deployed = Deployed { ids, sources: ["/srv/pg".to_owned()].into(), ports: Vec::new() };
        Downtime::new(services, Vec::new(), &deployed, deploy)
    }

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
            service("edge", "Global", json!([{ "TargetPort": 80, "PublishMode": "host" }])),
            service("left-out", "Replicated", json!([{ "TargetPort": 80 }])),
        ]);
        let ids = ["web", "job", "db", "edge"];

        let announcement = downtime(&services, &ids, Deploy::OnSharedHosts).announcement();

        assert!(announcement.starts_with("Job job must have finished"), "{announcement}");
        assert!(announcement.contains("run here: edge, web.\nTo start"), "{announcement}");
        assert!(downtime(&services, &ids, Deploy::OnOtherHosts).is_empty());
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
            service("socket", json!({ "Type": "bind", "Source": "/var/run/docker.sock" })),
            service("left-out", json!({ "Type": "bind", "Source": "/srv/other" })),
            service("renamed", json!({ "Type": "bind", "Source": "/srv/pg" })),
        ]);
        let ids = ["bind", "nfs", "reader", "tmpfs", "socket"];

        for deploy in [Deploy::OnOtherHosts, Deploy::OnSharedHosts] {
            assert_eq!(downtime(&services, &ids, deploy).names(), "bind, nfs, renamed");
        }
        assert!(downtime(&services, &ids, Deploy::Later).is_empty());
    }
}
