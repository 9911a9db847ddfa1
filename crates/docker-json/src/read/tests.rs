//! A spec that is shown to a client and sent back stays the same.

use std::time::Duration;

use swarm_template::VisibleJson;
use swarm_types::spec::Driver;
use swarm_types::spec::container::{
    ContainerSpec, HealthConfig, Privileges, SeLinuxContext, Seccomp, Ulimit,
};
use swarm_types::spec::mount::{
    BindOptions, Mount, MountKind, Propagation, TmpfsOptions, VolumeOptions,
};
use swarm_types::spec::secret::{ConfigReference, FileTarget, SecretReference};
use swarm_types::spec::service::{
    FailureAction, PortConfig, Protocol, PublishMode, ServiceMode, ServiceSpec, UpdateConfig,
    UpdateOrder,
};
use swarm_types::spec::task::{
    GenericResource, NetworkAttachmentConfig, NetworkTarget, PlacementPreference, Platform,
    RestartCondition, TaskRuntime,
};
use swarm_types::{IdSource, Service};

use super::*;
use crate::schema::decode;
use crate::view::json;

fn text(text: &str) -> String {
    text.to_owned()
}

fn pairs(pairs: &[(&str, &str)]) -> std::collections::BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| (text(key), text(value))).collect()
}

fn mounts() -> Vec<Mount> {
    let bind =
        BindOptions { propagation: Propagation::Shared, non_recursive: true, ..Default::default() };
    let driver = Driver { name: text("local"), options: pairs(&[("o", "ro")]) };
    let volume =
        VolumeOptions { labels: pairs(&[("a", "b")]), driver: Some(driver), ..Default::default() };
    let tmpfs =
        TmpfsOptions { size_bytes: 1 << 20, mode: 0o700, options: vec![vec![text("noexec")]] };
    let mount = |target: &str| Mount { target: text(target), ..Mount::default() };
    vec![
        Mount { kind: MountKind::Bind, source: text("/srv"), bind: Some(bind), ..mount("/b") },
        Mount { source: text("data"), volume: Some(volume), read_only: true, ..mount("/v") },
        Mount { volume: Some(VolumeOptions::default()), ..mount("/w") },
        Mount { kind: MountKind::Tmpfs, tmpfs: Some(tmpfs), ..mount("/t") },
        Mount { kind: MountKind::Image, image_subpath: text("a"), ..mount("/i") },
    ]
}

fn container(ids: &mut IdSource) -> ContainerSpec {
    let target = FileTarget { name: text("key"), uid: text("1"), gid: text("2"), mode: 0o440 };
    let config =
        |target, ids: &mut IdSource| ConfigReference { id: ids.draw(), name: text("c"), target };
    ContainerSpec {
        image: text("web:1"),
        labels: pairs(&[("Case", "kept")]),
        command: vec![text("sh")],
        args: vec![text("-c"), text("true")],
        env: vec![text("A=1"), text("B")],
        groups: vec![text("10")],
        privileges: Privileges {
            selinux: Some(SeLinuxContext { user: text("u"), ..Default::default() }),
            seccomp: Some(Seccomp::Custom(b"{}".to_vec())),
            apparmor_profile: "unconfined".to_owned(),
            no_new_privileges: true,
            ..Privileges::default()
        },
        init: Some(false),
        mounts: mounts(),
        stop_grace_period: Duration::ZERO,
        healthcheck: Some(HealthConfig {
            test: vec![text("CMD"), text("true")],
            interval: Duration::from_secs(3),
            retries: 2,
            ..HealthConfig::default()
        }),
        secrets: vec![SecretReference { id: ids.draw(), name: text("s"), target: target.clone() }],
        configs: vec![config(Some(target), ids), config(None, ids)],
        sysctls: pairs(&[("net.core.somaxconn", "1")]),
        capability_add: vec![text("CAP_NET_ADMIN")],
        ulimits: vec![Ulimit { name: text("nofile"), soft: 1, hard: -1 }],
        oom_score_adj: -5,
        ..ContainerSpec::default()
    }
}

fn full() -> (ServiceSpec, Networks) {
    let ids = &mut IdSource::seeded(3);
    let network = ids.draw();
    let mut spec =
        ServiceSpec { mode: ServiceMode::Replicated { replicas: 0 }, ..ServiceSpec::default() };
    spec.annotations.name = text("web");
    spec.task.runtime = TaskRuntime::Container(Box::new(container(ids)));
    spec.task.resources.limits.nano_cpus = 500_000_000;
    spec.task.resources.swap_bytes = Some(-1);
    spec.task.resources.memory_swappiness = Some(0);
    spec.task.resources.reservations.generic = vec![
        GenericResource::Discrete { kind: text("gpu"), value: 2 },
        GenericResource::Named { kind: text("ssd"), value: text("a") },
    ];
    spec.task.restart.condition = RestartCondition::OnFailure;
    spec.task.restart.delay = Duration::ZERO;
    spec.task.placement.constraints = vec![text("node.role==worker")];
    spec.task.placement.preferences =
        vec![PlacementPreference::Spread { descriptor: text("node.labels.rack") }];
    spec.task.placement.platforms =
        vec![Platform { architecture: text("amd64"), os: text("linux") }];
    spec.task.networks = vec![NetworkAttachmentConfig {
        target: NetworkTarget::Network(network),
        aliases: vec![text("db")],
        driver_options: pairs(&[("k", "v")]),
        ..NetworkAttachmentConfig::default()
    }];
    spec.task.log_driver = Some(Driver { name: text("none"), ..Driver::default() });
    spec.task.force_update = 7;
    spec.update = Some(UpdateConfig {
        parallelism: 0,
        failure_action: FailureAction::Rollback,
        max_failure_millionths: 333_333,
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    });
    spec.rollback = Some(UpdateConfig::default());
    spec.endpoint.ports = vec![PortConfig {
        protocol: Protocol::Udp,
        target: 53,
        published: 53,
        mode: PublishMode::Host,
        ..PortConfig::default()
    }];
    (spec, Networks(vec![(network, text("back"))]))
}

fn there_and_back(spec: &ServiceSpec, networks: &Networks) -> ServiceSpec {
    let inspected = json::service(&Service::new(IdSource::seeded(1).draw(), spec.clone()));
    let inspected = serde_json::to_value(VisibleJson(&inspected)).unwrap();
    service(decode(&inspected["Spec"]).unwrap(), networks).unwrap()
}

/// Clients send back all that they were shown: a difference would replace every task.
#[test]
fn inspected_spec_reads_back_unchanged() {
    let (full, networks) = full();
    assert_eq!(there_and_back(&full, &networks), full);
    let mut deprecated = full;
    deprecated.annotations.labels.insert(super::SPEC_NETWORKS_LABEL.to_owned(), String::new());
    assert_eq!(there_and_back(&deprecated, &networks), deprecated);

    let mut least = ServiceSpec { update: Some(UpdateConfig::default()), ..ServiceSpec::default() };
    least.rollback.clone_from(&least.update);
    assert_eq!(there_and_back(&least, &networks), least);
    let mut job = ServiceSpec { update: None, rollback: None, ..least };
    job.mode = ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions: 5 };
    assert_eq!(there_and_back(&job, &networks), job);
}

#[test]
fn what_the_stock_client_sends_is_read() {
    let sent = serde_json::json!({
        "Name": "web", "Labels": {},
        "TaskTemplate": {
            "ContainerSpec": { "Image": "nginx:latest", "Init": false, "DNSConfig": {} },
            "Resources": { "Limits": {}, "Reservations": {} }, "Placement": {}, "ForceUpdate": 0
        },
        "Mode": { "Replicated": { "Replicas": 2 } },
        "EndpointSpec": { "Mode": "vip", "Ports": [{
            "Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress"
        }] }
    });

    let spec = service(decode(&sent).unwrap(), &Networks::default()).unwrap();

    assert_eq!(spec.mode, ServiceMode::Replicated { replicas: 2 });
    assert_eq!(spec.endpoint.ports[0].published, 8080);
    assert_eq!(spec.task.container().unwrap().init, Some(false));
    assert_eq!((spec.update, spec.task.restart), (None, Default::default()));
}

#[test]
fn job_with_a_count_of_zero_is_refused() {
    for key in ["TotalCompletions", "MaxConcurrent"] {
        let read = |count: u64| {
            let sent = serde_json::json!({ "Mode": { "ReplicatedJob": { key: count } } });
            service(decode(&sent).unwrap(), &Networks::default())
        };

        let refusal = read(0).unwrap_err().to_string();

        assert!(refusal.contains(&format!("{key}: expected at least 1")), "{refusal}");
        assert!(read(1).is_ok(), "{key}");
    }
}

#[test]
fn networks_are_meant_by_id_or_name() {
    let id = IdSource::seeded(1).draw();
    let known = Networks(vec![(id, text("back"))]);
    let read = |target: &str| {
        let sent = serde_json::json!({ "TaskTemplate": { "Networks": [{ "Target": target }] } });
        let spec = service(decode(&sent).unwrap(), &known);
        spec.map(|spec| spec.task.networks.first().map(|it| it.target)).ok()
    };

    for name in ["back", &id.as_str()[..5], id.as_str()] {
        assert_eq!(read(name), Some(Some(NetworkTarget::Network(id))), "{name}");
    }
    assert_eq!(read("host"), Some(Some(NetworkTarget::Host)));
    assert_eq!(read("bridge"), Some(None));
    assert_eq!(read("nope"), None);
}

#[test]
fn refusal_names_the_field_with_those_around_it() {
    use serde_json::json;

    let container = |spec| json!({ "TaskTemplate": { "ContainerSpec": spec } });
    for (sent, named) in [
        (container(json!({ "Mounts": [{ "Type": "odd" }] })), "ContainerSpec.Mounts.Type: "),
        (container(json!({ "healthcheck": { "interval": -1 } })), "healthcheck.interval: "),
        (container(json!({ "Secrets": [{ "SecretID": "?" }] })), "Secrets.SecretID: "),
        (json!({ "RollbackConfig": { "MaxFailureRatio": 2 } }), "RollbackConfig.MaxFailureRatio: "),
        (json!({ "Networks": [{ "Target": "nope" }] }), ": Networks.Target: "),
        (json!({ "Mode": { "Global": {}, "GlobalJob": {} } }), "one mode, not several"),
        (json!({ "TaskTemplate": { "PluginSpec": { "Name": "a" } } }), "TaskTemplate.PluginSpec"),
    ] {
        let refusal = crate::specs::service(&sent, &[]).unwrap_err().to_string();
        assert!(refusal.contains(named), "{refusal}");
    }
}
