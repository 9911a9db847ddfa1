//! The names and values of differences.

use swarm_types::IdSource;
use swarm_types::spec::Driver;
use swarm_types::spec::cluster::{ClusterSpec, ExternalCa};
use swarm_types::spec::container::{ContainerSpec, CredentialSpec, HealthConfig};
use swarm_types::spec::mount::{Mount, MountKind, VolumeOptions};
use swarm_types::spec::secret::{ConfigReference, FileTarget};
use swarm_types::spec::service::{Dependency, DependencyCondition, PortConfig};
use swarm_types::spec::stack::IMAGE_LABEL;
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget, TaskRuntime};

use super::*;

type Change = fn(&mut ServiceSpec);

fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    let TaskRuntime::Container(container) = &mut spec.task.runtime else { panic!("no container") };
    container
}

fn volume(spec: &mut ServiceSpec) -> &mut VolumeOptions {
    container(spec).mounts[0].volume.get_or_insert_default()
}

fn label(spec: &mut ServiceSpec, key: &str, value: &str) {
    spec.annotations.labels.insert(key.to_owned(), value.to_owned());
}

fn gitea() -> ServiceSpec {
    let data = Mount {
        kind: MountKind::Volume,
        source: "git".into(),
        target: "/data".into(),
        ..Mount::default()
    };
    let file = FileTarget { name: "/ini".into(), uid: "0".into(), gid: "0".into(), mode: 0o444 };
    let id = IdSource::seeded(1).draw();
    let mut spec = ServiceSpec::default();
    spec.task.runtime = TaskRuntime::Container(Box::new(ContainerSpec {
        image: "gitea:1".into(),
        env: vec!["KEY=old".into()],
        mounts: vec![data],
        configs: vec![ConfigReference { id, name: "ini".into(), target: Some(file) }],
        ..ContainerSpec::default()
    }));
    spec.task.networks.push(NetworkAttachmentConfig {
        target: NetworkTarget::Network(IdSource::seeded(1).draw()),
        aliases: Vec::new(),
        addresses: Vec::new(),
        driver_options: Default::default(),
    });
    spec
}

fn after(change: Change) -> Vec<Difference> {
    let mut new = gitea();
    change(&mut new);
    service_differences(&gitea(), &new)
}

#[test]
fn differences_have_the_users_terms() {
    let cases: [(Change, &[&str]); 15] = [
        (|it| it.task.force_update += 1, &["restart: forced"]),
        (|it| label(it, IMAGE_LABEL, "gitea:2"), &[]),
        (|it| it.update = Some(Default::default()), &[]),
        (|it| container(it).image = "gitea:2".into(), &["image: gitea:1 -> gitea:2"]),
        (|it| label(it, "swarm.https", "a.example"), &["label swarm.https: none -> a.example"]),
        (
            |it| _ = volume(it).labels.insert("swarm.volume.max-pause".into(), "1m".into()),
            &["label swarm.volume.max-pause of volume /data: none -> 1m"],
        ),
        (|it| container(it).mounts[0].read_only = true, &["volume /data: git -> git (read-only)"]),
        (
            |it| container(it).mounts[0].target = "/git".into(),
            &["volume /data: git -> none", "volume /git: none -> git"],
        ),
        (|it| it.task.resources.limits.memory_bytes = 512 << 20, &["memory limit: none -> 512MiB"]),
        (
            |it| it.task.resources.limits.memory_bytes = (512 << 20) + 1,
            &["memory limit: none -> 536870913"],
        ),
        (
            |it| {
                it.endpoint.ports =
                    vec![PortConfig { target: 80, published: 81, ..Default::default() }]
            },
            &["ports: + 81:80/tcp"],
        ),
        (
            |it| container(it).configs[0].id = IdSource::seeded(2).draw(),
            &["data of config ini: changed"],
        ),
        (|it| container(it).configs.clear(), &["config ini: - /ini (owner 0:0, mode 0444)"]),
        // Docker's API has no fields for these.
        (|it| container(it).privileged = true, &["privileged: false -> true"]),
        (
            |it| {
                let condition = DependencyCondition::Healthy;
                it.depends_on =
                    vec![Dependency { service: "db".into(), condition, restart: false }];
            },
            &["depends_on: + db (healthy)"],
        ),
    ];
    for (change, expected) in cases {
        assert_eq!(Vec::from_iter(after(change).iter().map(ToString::to_string)), expected);
    }
}

#[test]
fn secret_values_appear_only_on_request() {
    fn driver() -> Option<Driver> {
        Some(Driver { name: String::new(), options: [("o".into(), "hunter2".into())].into() })
    }
    let cases: [(Change, &str); 15] = [
        (|it| container(it).args = vec!["--pass=hunter2".into()], "command: added"),
        (|it| container(it).command = vec!["hunter2".into()], "entrypoint: added"),
        (
            |it| {
                let test = vec!["CMD-SHELL".into(), "ping -a hunter2".into()];
                container(it).healthcheck = Some(HealthConfig { test, ..Default::default() });
            },
            "healthcheck.test: added",
        ),
        (|it| label(it, "auth", "hunter2"), "label auth: added"),
        (|it| label(it, "swarm.https.headers", "A: hunter2"), "label swarm.https.headers: added"),
        (
            |it| _ = container(it).labels.insert("auth".into(), "hunter2".into()),
            "container label auth: added",
        ),
        (
            |it| _ = volume(it).labels.insert("swarm.backup.before".into(), "hunter2".into()),
            "label swarm.backup.before of volume /data: added",
        ),
        (
            |it| {
                let file = CredentialSpec::File("hunter2".into());
                container(it).privileges.credential_spec = Some(file);
            },
            "credential_spec: added",
        ),
        (|it| container(it).env.push("TOKEN: hunter2==".into()), "environment: added"),
        (
            |it| {
                it.task.networks[0].driver_options.insert("token".into(), "hunter2".into());
            },
            "network options: added",
        ),
        (|it| container(it).env = vec!["KEY=hunter2".into()], "environment KEY: changed"),
        (|it| container(it).env.push("NEW=hunter2".into()), "environment NEW: added"),
        (|it| volume(it).driver = driver(), "driver option o of volume /data: added"),
        (|it| it.task.log_driver = driver(), "log driver option o: added"),
        (
            |it| label(it, "swarm.readiness.command", "hunter2"),
            "label swarm.readiness.command: added",
        ),
    ];
    for (change, expected) in cases {
        let [found] = &after(change)[..] else { panic!("{expected}") };

        assert_eq!(found.to_string(), expected);
        assert!(!found.summary(false).contains("hunter2"));
        assert!(format!("{found:#}").contains("hunter2"));
        let is_list_entry = matches!(found.edit, Edit::Added(_));
        assert!(is_list_entry || found.summary(true).contains("hunter2"));

        let mut with_secret = gitea();
        change(&mut with_secret);
        let [back] = &service_differences(&with_secret, &gitea())[..] else { panic!("{expected}") };
        assert_eq!(back.to_string(), expected.replace("added", "removed"));
    }
}

#[test]
fn settings_of_an_external_ca_differ_without_their_values() {
    let settings = |token: Option<&str>| {
        let mut spec = ClusterSpec::default();
        spec.ca.external_cas.extend(token.map(|it| ExternalCa {
            protocol: "cfssl".to_owned(),
            url: "https://ca".to_owned(),
            options: [("token".to_owned(), it.to_owned())].into(),
            ca_cert: String::new(),
        }));
        let mut all = Settings::default();
        cluster::add(&mut all, &spec);
        all
    };
    for (old, expected) in
        [(Some("old"), "settings of external-ca: changed"), (None, "external-ca: + https://ca")]
    {
        let found = compare(&settings(old), &settings(Some("new")));

        assert_eq!(Vec::from_iter(found.iter().map(|it| format!("{it:#}"))), [expected]);
    }
}
