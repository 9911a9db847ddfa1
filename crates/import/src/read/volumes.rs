//! Volumes that the tasks of a swarm use on its nodes.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use swarm_docker_json::schema::mount::Mount as DockerMount;
use swarm_template::Placeholders;
use swarm_types::object::volume::SCOPE_LABEL;
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::spec::mount::Mount;
use swarm_types::spec::service::ServiceSpec;

use super::nodes::{ImportedNode, nodes};
use super::{Answers, Import, rows};
use crate::listed::{self, Service, Spec, Task, TaskSpec};

/// Prefix of the label on nodes that have the data of a service. The service's name follows.
const DATA_LABEL_PREFIX: &str = "imported.";
/// Maximum number of slots of a service whose volumes are listed.
const MAX_SLOTS: u64 = 1000;

/// A volume with data on a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ImportedVolume {
    /// Its name.
    pub name: String,
    /// The node that has the data.
    pub node: ImportedNode,
    /// Ids of the services that use it in the Docker swarm.
    pub services: BTreeSet<String>,
    /// Name of its stack; empty without one.
    pub stack: String,
}

/// The volumes of running tasks and of the last run of each job, by node and name. Leaves out those
/// whose data is on a server.
#[must_use]
pub fn volumes(answers: &Answers) -> Vec<ImportedVolume> {
    let nodes = nodes(answers);
    let mut volumes = BTreeMap::<(&str, String), ImportedVolume>::new();
    let services = listed::all::<Service>(&answers.services);
    let unknown = Spec::default();
    let is_current = |task: &Task| matches!(task.desired_state.as_str(), "running" | "complete");
    for task in listed::all::<Task>(&answers.tasks).into_iter().filter(is_current) {
        let Some(node) = nodes.iter().find(|node| node.id == task.node_id) else { continue };
        let spec =
            services.iter().find(|it| it.id == task.service_id).map_or(&unknown, |it| &it.spec);
        for mount in local_mounts(&task.spec) {
            let Some(name) = filled(&mount.source, spec, task.slot) else { continue };
            let stack = mount.volume_options.as_ref().and_then(|it| it.labels.get(NAMESPACE_LABEL));
            let key = (node.id.as_str(), name.clone());
            let volume = volumes.entry(key).or_insert_with(|| ImportedVolume {
                name,
                node: node.clone(),
                services: BTreeSet::new(),
                stack: stack.cloned().unwrap_or_default(),
            });
            volume.services.insert(task.service_id.clone());
        }
    }
    volumes.into_values().collect()
}

impl Import {
    /// The names that the local volumes of a stack have here. A name that depends on a node or on the
    /// id of a service keeps its placeholders. Leaves out names that change with each task.
    #[must_use]
    pub fn volume_names(&self, stack: &str) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for service in self.objects.services.iter().filter(|it| it.annotations.stack() == stack) {
            let name = &service.annotations.name;
            let Some(spec) = self.answered.get(name) else { continue };
            let spec = &Spec { name: name.clone(), ..listed::one(spec) };
            let slots: Vec<Option<u64>> = match replicas(spec) {
                Some(replicas) => (1..=replicas.clamp(1, MAX_SLOTS)).map(Some).collect(),
                None => vec![None],
            };
            for mount in local_mounts(&spec.task_template) {
                let source = mount.source.as_str();
                if !source.contains(".Task.ID") && !source.contains(".Task.Name") {
                    let each = slots.iter().map(|slot| filled(source, spec, *slot));
                    names.extend(each.map(|it| it.unwrap_or_else(|| source.to_owned())));
                }
            }
        }
        names
    }

    /// The keys of the labels on the nodes that have the data of services.
    pub(crate) fn data_labels(&self) -> BTreeSet<&String> {
        let labels = self.nodes.iter().flat_map(|node| &node.labels);
        let keys = labels.filter(|(_, value)| *value == "true").map(|(key, _)| key);
        keys.filter(|key| key.starts_with(DATA_LABEL_PREFIX)).collect()
    }

    /// The constraint without which a service of a stack file could start on an empty volume; `None`
    /// if the service has it. A file may be from an earlier import. A user who has chosen the scope of
    /// each volume needs no constraint.
    #[must_use]
    pub fn missing_constraint(&self, spec: &ServiceSpec) -> Option<&str> {
        let name = &spec.annotations.name;
        let found = self.objects.services.iter().find(|it| it.annotations.name == *name)?;
        let prefix = format!("node.labels.{DATA_LABEL_PREFIX}");
        let needed = found.task.placement.constraints.iter().find(|it| it.starts_with(&prefix))?;
        let is_present =
            spec.task.placement.constraints.iter().any(|it| it.replace(' ', "") == *needed);
        // Only volumes have these options.
        let lacks_scope = |mount: &Mount| {
            let Some(options) = &mount.volume else { return false };
            !mount.source.is_empty() && !options.labels.contains_key(SCOPE_LABEL)
        };
        (!is_present && spec.task.container()?.mounts.iter().any(lacks_scope))
            .then_some(needed.as_str())
    }

    /// The Docker names of a stack's services that may need a constraint, but cannot get it: an earlier
    /// import has stopped them, so no task shows their nodes. A volume of only one task is `single`, and
    /// needs no constraint.
    #[must_use]
    pub fn unpinnable(&self, answers: &Answers, stack: &str) -> Vec<&str> {
        let all: Vec<String> =
            self.answered.values().flat_map(|it| mounted(&listed::one(it))).collect();
        let is_shared = |name: String| all.iter().filter(|it| **it == name).count() > 1;
        let there = listed::all::<Service>(&answers.services);
        let is_unpinnable = |spec: Spec| {
            there.iter().any(|it| it.spec.name == spec.name && it.is_stopped())
                && replicas(&spec).is_some()
                && mounted(&spec).into_iter().any(is_shared)
        };
        let services = self.objects.services.iter().filter(|it| it.annotations.stack() == stack);
        services
            .map(|it| it.annotations.name.as_str())
            .filter(|name| {
                self.answered.get(*name).is_some_and(|it| is_unpinnable(listed::one(it)))
            })
            .filter_map(|name| self.name_there(name))
            .collect()
    }

    /// Warns of each volume of a service with 0 replicas that no task of another service mounts.
    pub(super) fn warn_of_unlocated_volumes(&mut self, answers: &Answers) {
        let located = volumes(answers);
        for service in &listed::all::<Service>(&answers.services) {
            let service_name = &service.spec.name;
            let mut names = idle_volumes(service);
            names.retain(|name| located.iter().all(|it| it.name != *name));
            for name in names {
                self.warnings.push(format!(
                    "service {service_name} has 0 replicas, so no task shows the node of volume \
                     {name}: copy the volume by hand, and constrain the service to the nodes with \
                     the data; otherwise a scale-up can start on an empty volume"
                ));
            }
        }
    }

    /// Keeps the replicas of a service on the nodes with its data, by a node label and a constraint.
    /// The managers do that by themselves only for `single` volumes.
    pub(super) fn pin(&mut self, spec: &mut Value, holders: &BTreeSet<String>) {
        // Assigning to a key panics unless the JSON value is an object or null.
        let placement = &spec["TaskTemplate"]["Placement"];
        let is_editable = placement.is_object() || placement.is_null();
        let read: Spec = listed::one(spec);
        if concurrency(&read).is_none() || !spec["TaskTemplate"].is_object() || !is_editable {
            return;
        }
        let name = read.name;
        let label = format!("{DATA_LABEL_PREFIX}{name}");
        let mut constraints: Vec<Value> = rows(&placement["Constraints"]).cloned().collect();
        constraints.push(json!(format!("node.labels.{label}==true")));
        spec["TaskTemplate"]["Placement"]["Constraints"] = Value::Array(constraints);
        for node in self.nodes.iter_mut().filter(|node| holders.contains(&node.id)) {
            node.labels.insert(label.clone(), "true".to_owned());
        }
        self.warnings.push(format!(
            "service {name} gets the constraint node.labels.{label}==true, because its volumes would \
             be empty on other nodes: if they are caches, remove it from the file and give them the \
             label {SCOPE_LABEL}=per-node"
        ));
    }
}

/// The ids of the services that will have a `per-node` volume, each with the ids of its nodes. A service
/// with 0 replicas gets the nodes on which other services have all of its `per-node` volumes.
pub(super) fn per_node_holders(answers: &Answers) -> BTreeMap<String, BTreeSet<String>> {
    let all = volumes(answers);
    let services = listed::all::<Service>(&answers.services);
    let mut holders = BTreeMap::<String, BTreeSet<String>>::new();
    let mut nodes_of_volume = BTreeMap::<&str, BTreeSet<String>>::new();
    for volume in &all {
        let is_shared_by_tasks = |service: &Service| {
            let spec = &service.spec;
            let mut mounts = local_mounts(&spec.task_template);
            volume.services.contains(&service.id)
                && concurrency(spec).is_none_or(|tasks| tasks > 1)
                && mounts.any(|mount| !mount.source.contains(".Task.Slot"))
        };
        let nodes = all.iter().filter(|it| it.name == volume.name).count();
        if nodes > 1 || services.iter().any(is_shared_by_tasks) {
            nodes_of_volume.entry(&volume.name).or_default().insert(volume.node.id.clone());
            for service in &volume.services {
                holders.entry(service.clone()).or_default().insert(volume.node.id.clone());
            }
        }
    }
    for service in &services {
        let names = idle_volumes(service);
        let each = names.iter().filter_map(|name| nodes_of_volume.get(name.as_str())).cloned();
        if let Some(nodes) = each.reduce(|left, right| &left & &right) {
            holders.insert(service.id.clone(), nodes);
        }
    }
    holders
}

/// The local volumes that the first task would mount, if the user has scaled the service to 0.
fn idle_volumes(service: &Service) -> BTreeSet<String> {
    let spec = service.spec_before_stop().unwrap_or(&service.spec);
    if replicas(spec) == Some(0) { in_slot(spec, 1) } else { BTreeSet::new() }
}

/// The local volumes of the first two tasks of a service. A volume that both mount is listed twice.
fn mounted(spec: &Spec) -> Vec<String> {
    let slots = 1..=concurrency(spec).map_or(2, |tasks| tasks.min(2));
    slots.flat_map(|slot| in_slot(spec, slot)).collect()
}

fn in_slot(spec: &Spec, slot: u64) -> BTreeSet<String> {
    local_mounts(&spec.task_template)
        .filter_map(|it| filled(&it.source, spec, Some(slot)))
        .collect()
}

/// `None` for global services and jobs.
fn replicas(spec: &Spec) -> Option<u64> {
    spec.mode.replicated.as_ref().map(|mode| mode.replicas.unwrap_or(1))
}

/// Number of tasks that run at the same time; `None` for global services and global jobs.
fn concurrency(spec: &Spec) -> Option<u64> {
    replicas(spec).or(spec.mode.replicated_job.as_ref().map(|it| it.max_concurrent.unwrap_or(1)))
}

/// The name of a volume in a slot of a service. `None` if it depends on ids or on the node.
fn filled(source: &str, spec: &Spec, slot: Option<u64>) -> Option<String> {
    let fill = |sample: &str| {
        let values = Placeholders {
            service_id: sample.to_owned(),
            service_name: spec.name.clone(),
            service_labels: spec.labels.clone(),
            node_id: sample.to_owned(),
            node_hostname: sample.to_owned(),
            node_os: sample.to_owned(),
            node_architecture: sample.to_owned(),
            task_id: sample.to_owned(),
            task_name: sample.to_owned(),
            task_slot: slot.map_or_else(|| sample.to_owned(), |slot| slot.to_string()),
        };
        values.fill(source).ok()
    };
    fill("a").filter(|name| Some(name) == fill("b").as_ref())
}

/// The mounts of a task's spec whose data is in a named directory of the node.
fn local_mounts(task: &TaskSpec) -> impl Iterator<Item = &DockerMount> {
    task.container_spec.mounts.iter().filter(|mount| {
        let driver = mount.volume_options.as_ref().and_then(|it| it.driver_config.as_ref());
        mount.kind == "volume"
            && !mount.source.is_empty()
            && driver.is_none_or(|it| matches!(&*it.name, "" | "local") && it.options.is_empty())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::listed::STOPPED_LABEL;

    /// A swarm whose service `shop_db` mounts `source`. It has a replica on each of these nodes.
    fn swarm(source: &str, hosts: &[&str]) -> Answers {
        let mounts = json!([{ "Type": "volume", "Source": source, "Target": "/data" }]);
        let template = json!({ "ContainerSpec": { "Image": "pg:1", "Mounts": mounts } });
        let task = |(host, slot): (&&str, u64)| {
            json!({
                "ServiceID": "db", "NodeID": host, "Slot": slot, "DesiredState": "running",
                "Spec": template
            })
        };
        let node = |host: &str| json!({ "ID": host, "Description": { "Hostname": host } });
        let spec = json!({
            "Name": "shop_db", "Labels": { NAMESPACE_LABEL: "shop" }, "TaskTemplate": template,
            "Mode": { "Replicated": { "Replicas": hosts.len() } }
        });
        Answers {
            nodes: json!([node("vm1"), node("vm2"), node("vm3")]),
            services: json!([{ "ID": "db", "Spec": spec }]),
            tasks: Value::Array(hosts.iter().zip(1_u64..).map(task).collect()),
            ..Answers::default()
        }
    }

    #[test]
    fn stack_needs_its_volumes_also_if_they_cannot_be_copied() {
        let check = |source: &str, hosts: &[&str], copied: &[&str], needed: &[&str]| {
            let answers = swarm(source, hosts);
            let place = |it: &ImportedVolume| format!("{} on {}", it.name, it.node.hostname);
            let found: Vec<String> = volumes(&answers).iter().map(place).collect();
            assert_eq!(found, copied, "{source}");
            let names = Vec::from_iter(Import::read(&answers).volume_names("shop"));
            assert_eq!(names, needed, "{source}");
        };

        check("pg", &["vm2"], &["pg on vm2"], &["pg"]);
        check("pg", &[], &[], &["pg"]);
        let slots = ["pg-2 on vm1", "pg-1 on vm3"];
        check("pg-{{.Task.Slot}}", &["vm3", "vm1"], &slots, &["pg-1", "pg-2"]);
        check("{{.Service.Name}}", &["vm1"], &["shop_db on vm1"], &["shop_db"]);
        check("pg-{{.Node.ID}}", &["vm1"], &[], &["pg-{{.Node.ID}}"]);
        check("pg-{{.Task.ID}}", &["vm1"], &[], &[]);
    }

    #[test]
    fn job_with_per_node_volumes_stays_on_the_nodes_of_its_last_run() {
        for (hosts, at_once, is_pinned) in [
            (&["vm1", "vm3"][..], 1, true),
            (&["vm3", "vm3"][..], 2, true),
            (&["vm3"][..], 1, false),
        ] {
            let mut answers = swarm("pg", hosts);
            let job = json!({ "MaxConcurrent": at_once, "TotalCompletions": hosts.len() });
            answers.services[0]["Spec"]["Mode"] = json!({ "ReplicatedJob": job });
            for task in answers.tasks.as_array_mut().unwrap() {
                task["DesiredState"] = json!("complete");
            }

            let file = Import::read(&answers).files().remove(0).text;

            assert_eq!(volumes(&answers).last().unwrap().node.hostname, "vm3");
            assert_eq!(file.contains("node.labels.imported.shop_db==true"), is_pinned, "{file}");
        }
    }

    #[test]
    fn service_with_0_replicas_is_pinned_or_named_in_a_warning() {
        let check = |hosts: &[&str], expected: &[&str], is_unlocated: bool| {
            let mut answers = swarm("pg", hosts);
            let mut idle = swarm("pg", &[]).services[0].clone();
            idle["ID"] = json!("idle");
            idle["Spec"]["Name"] = json!("shop_idle");
            answers.services.as_array_mut().unwrap().push(idle);

            let import = Import::read(&answers);

            let nodes =
                import.nodes.iter().filter(|it| it.labels.contains_key("imported.shop_idle"));
            assert_eq!(nodes.map(|it| it.hostname.as_str()).collect::<Vec<_>>(), expected);
            let file = import.files().remove(0).text;
            assert_eq!(file.contains("imported.shop_idle==true"), !expected.is_empty(), "{file}");
            let warning = "service shop_idle has 0 replicas";
            assert_eq!(import.warnings.iter().any(|it| it.starts_with(warning)), is_unlocated);
        };

        check(&["vm1", "vm3"], &["vm1", "vm3"], false);
        // The volume is `single`.
        check(&["vm3"], &[], false);
        check(&[], &[], true);
    }

    #[test]
    fn file_from_before_a_scale_up_lacks_the_constraint() {
        let import = Import::read(&swarm("pg", &["vm1", "vm3"]));
        let earlier = |labels: Value| {
            let mut answers = swarm("pg", &["vm1"]);
            let container = &mut answers.services[0]["Spec"]["TaskTemplate"]["ContainerSpec"];
            container["Mounts"][0]["VolumeOptions"] = json!({ "Labels": labels });
            Import::read(&answers).objects.services.remove(0)
        };

        let missing = import.missing_constraint(&earlier(json!({ NAMESPACE_LABEL: "shop" })));

        assert_eq!(missing, Some("node.labels.imported.shop_db==true"));
        assert_eq!(import.missing_constraint(&earlier(json!({ SCOPE_LABEL: "per-node" }))), None);
        assert_eq!(import.missing_constraint(&import.objects.services[0]), None);
    }

    #[test]
    fn stopped_replicas_that_share_a_volume_are_unpinnable() {
        let check = |answers: &Answers, expected: &[&str]| {
            let import = Import::read(answers);
            assert_eq!(import.unpinnable(answers, "shop"), expected, "{}", answers.services);
        };
        let stopped = |source: &str, hosts: &[&str]| {
            let mut answers = swarm(source, &[]);
            answers.services[0]["PreviousSpec"] = swarm(source, hosts).services[0]["Spec"].clone();
            answers.services[0]["Spec"]["Labels"][STOPPED_LABEL] = json!("");
            answers
        };

        check(&stopped("pg", &["vm1", "vm3"]), &["shop_db"]);
        check(&stopped("pg", &["vm1"]), &[]);
        check(&stopped("pg-{{.Task.Slot}}", &["vm1", "vm3"]), &[]);
        // No named volume.
        check(&stopped("", &["vm1", "vm3"]), &[]);
        // No import has stopped these.
        check(&swarm("pg", &["vm1", "vm3"]), &[]);
        check(&swarm("pg", &[]), &[]);
    }

    #[test]
    fn only_nodes_with_the_data_keep_its_label() {
        let import = Import::read(&swarm("pg", &["vm1", "vm3"]));
        let labels = |keys: &[&str]| -> BTreeMap<String, String> {
            keys.iter().map(|key| ((*key).to_owned(), "true".to_owned())).collect()
        };
        let bare = labels(&["ssd"]);
        let holder = labels(&["ssd", "imported.shop_db"]);

        for (host, before, after) in [("vm1", &bare, &holder), ("vm2", &holder, &bare)] {
            let mut labels = before.clone();
            import.relabel(host, &mut labels);
            assert_eq!(labels, *after, "{host}");
        }
    }

    #[test]
    fn replicas_with_per_node_volumes_stay_on_their_nodes() {
        let check = |source: &str, hosts: &[&str], expected: &[&str]| {
            let import = Import::read(&swarm(source, hosts));
            let files = import.files();
            let labelled = import.nodes.iter().filter(|it| !it.labels.is_empty());
            let labelled: Vec<&str> = labelled.map(|it| it.hostname.as_str()).collect();
            assert_eq!(labelled, expected, "{source} {hosts:?}");
            let is_pinned = files[0].text.contains("node.labels.imported.shop_db==true");
            assert_eq!(is_pinned, !expected.is_empty(), "{}", files[0].text);
            // A script from before a task moved to vm2.
            let script = crate::script::script(&import, &files);
            assert!(crate::script::labels_data_nodes(&import, &script));
            let moved = Import::read(&swarm("pg", &["vm1", "vm2"]));
            assert!(!crate::script::labels_data_nodes(&moved, &script));
            let gathered = Import::read(&swarm("pg", &["vm1", "vm1"]));
            assert!(!crate::script::labels_data_nodes(&gathered, &script));
        };

        check("pg", &["vm1", "vm3"], &["vm1", "vm3"]);
        check("pg", &["vm3", "vm3"], &["vm3"]);
        // These are `single`.
        check("pg", &["vm3"], &[]);
        check("pg-{{.Task.Slot}}", &["vm1", "vm3"], &[]);
    }
}
