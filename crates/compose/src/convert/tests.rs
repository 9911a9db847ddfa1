use swarm_types::spec::container::{ContainerSpec, CredentialSpec};
use swarm_types::spec::mount::{MountKind, VolumeOptions};
use swarm_types::spec::service::{DependencyCondition, ServiceMode, UpdateOrder};
use swarm_types::spec::task::{RestartCondition, RestartPolicy};

use super::*;
use crate::tests::{client, read};

fn stack(text: &str) -> Stack {
    read(text)
        .and_then(|project| project.stack("shop", &client()))
        .unwrap_or_else(|e| panic!("{e}"))
}

fn refusal(text: &str) -> String {
    let project = read(text).unwrap_or_else(|error| panic!("{error}"));
    project.stack("shop", &client()).unwrap_err().to_string()
}

fn container(service: &StackService) -> &ContainerSpec {
    service.spec.task.container().unwrap()
}

#[test]
fn objects_get_dockers_names_and_labels() {
    let stack = stack(
        "
services:
  web:
    image: nginx:1
    labels: {a: b}
    deploy: {labels: {c: d}}
    networks: {front: {aliases: [www]}, shared: , default: }
    volumes: ['data:/data', 'logs:/logs', /cache]
    secrets: [{source: key, mode: 0400}]
    configs: [site]
networks: {front: {driver_opts: {x: y}}, unused: , shared: {external: true, name: corp}}
volumes: {data: {driver: local, labels: {e: f}}, logs: {external: true}}
secrets: {key: {environment: WORD}}
configs: {site: {content: 'hello', name: site_v2}}
",
    );

    let web = &stack.services[0];
    let labels = |labels: &[(&str, &str)]| -> Labels {
        let own = labels.iter().chain([&(NAMESPACE_LABEL, "shop")]);
        own.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    };
    assert_eq!(web.spec.annotations.name, "shop_web");
    assert_eq!(web.spec.annotations.labels, labels(&[("c", "d"), (crate::IMAGE_LABEL, "nginx:1")]));
    assert_eq!(container(web).labels, labels(&[("a", "b")]));
    let attached = web.networks.iter().map(|it| (it.network.as_str(), it.aliases.join(" ")));
    let expected = [
        ("corp", "web".to_owned()),
        ("shop_default", "web".into()),
        ("shop_front", "www web".into()),
    ];
    assert_eq!(attached.collect::<Vec<_>>(), expected);
    let mounts = &container(web).mounts;
    let sources: Vec<&str> = mounts.iter().map(|it| it.source.as_str()).collect();
    assert_eq!(sources, ["shop_data", "logs", ""]);
    assert_eq!(mounts[0].volume.as_ref().unwrap().labels, labels(&[("e", "f")]));
    assert_eq!(mounts[1].volume, Some(VolumeOptions::default()));
    assert!(mounts[2].volume.is_none() && mounts[2].kind == MountKind::Volume);
    assert_eq!((web.secrets[0].0.as_str(), web.secrets[0].1.mode), ("shop_key", 0o400));
    assert_eq!(web.configs[0].0, "site_v2");

    let networks: Vec<&str> = stack.networks.iter().map(name).collect();
    assert_eq!(networks, ["shop_front", "corp", "shop_default"]);
    let Object::Own(key) = &stack.secrets[0] else { panic!("it is the stack's own") };
    assert_eq!(key.data.expose(), b"word");
}

fn name(network: &Object<NetworkSpec>) -> &str {
    match network {
        Object::Own(spec) => &spec.annotations.name,
        Object::External(name) => name,
    }
}

#[test]
fn restart_becomes_a_policy() {
    let policy = |text: &str| {
        stack(&format!("services: {{a: {{image: a, {text}}}}}")).services[0]
            .spec
            .task
            .restart
            .clone()
    };
    let on_failure = RestartPolicy {
        condition: RestartCondition::OnFailure,
        max_attempts: 3,
        ..RestartPolicy::default()
    };
    assert_eq!(policy("restart: 'on-failure:3'"), on_failure);
    assert_eq!(policy("restart: always"), RestartPolicy::default());
    let none = policy("restart: always, deploy: {restart_policy: {condition: none}}");
    assert_eq!(none.condition, RestartCondition::None);
}

#[test]
fn deploy_becomes_mode_and_rollout() {
    let stack = stack(
        "services: {a: {image: a, deploy: {mode: replicated-job, replicas: 3}}, b: {image: b,
         deploy: {mode: global, update_config: {order: start-first, max_failure_ratio: 0.25}}}}",
    );
    let jobs = ServiceMode::ReplicatedJob { max_concurrent: 3, total_completions: 3 };
    assert_eq!(stack.services[0].spec.mode, jobs);
    let update = stack.services[1].spec.update.as_ref().unwrap();
    assert_eq!((update.order, update.max_failure_millionths), (UpdateOrder::StartFirst, 250_000));
    assert!(stack.services[1].spec.rollback.is_none());
}

#[test]
fn a_job_without_replicas_is_refused() {
    let text = refusal("services: {a: {image: a, deploy: {mode: replicated-job, replicas: 0}}}");
    assert!(text.contains("a job needs at least one task"), "{text}");
}

#[test]
fn keys_without_an_effect_are_named() {
    let stack = stack(
        "services: {a: {image: a, pid: x, security_opt: ['no-new-privileges:true'],
         container_name: x}, b: {image: b, build: ., restart: always}}",
    );
    assert_eq!(stack.warnings[0], "Ignoring unsupported options: build, pid");
    assert!(stack.warnings[1].contains("container_name: Setting"), "{:?}", stack.warnings);
    assert!(container(&stack.services[0]).privileges.no_new_privileges);
}

#[test]
fn each_key_that_docker_ignores_is_named() {
    for (key, value) in [
        ("build", "."),
        ("cgroupns_mode", "private"),
        ("cgroup_parent", "x"),
        ("domainname", "x"),
        ("external_links", "[x]"),
        ("ipc", "x"),
        ("links", "[b]"),
        ("mac_address", "'02:42:ac:11:00:02'"),
        ("network_mode", "host, ports: [80]"),
        ("pid", "x"),
        ("security_opt", "['seccomp:profile.json']"),
        ("userns_mode", "x"),
    ] {
        let stack =
            stack(&format!("services: {{a: {{image: a, {key}: {value}}}, b: {{image: b}}}}"));
        assert_eq!(stack.warnings, [format!("Ignoring unsupported options: {key}")]);
    }
}

#[test]
fn settings_of_the_node_are_carried_out() {
    let stack = stack(
        "services: {a: {image: a, privileged: true, pid: host, shm_size: 1gb, network_mode: host,
         devices: ['/dev/fuse', '/dev/a:/dev/b:r', '/dev/c:rw']}}",
    );
    let a = container(&stack.services[0]);
    assert_eq!((a.privileged, &*a.pid, &*a.ipc, a.shm_size_bytes), (true, "host", "", 1 << 30));
    let devices = a.devices.iter();
    let devices = devices.map(|it| [&*it.source, &*it.target, &*it.permissions].join(" "));
    let expected = ["/dev/fuse /dev/fuse rwm", "/dev/a /dev/b r", "/dev/c /dev/c rw"];
    assert_eq!(devices.collect::<Vec<_>>(), expected);
    assert_eq!(stack.services[0].networks[0].network, "host");
    assert!(stack.networks.is_empty() && stack.warnings.is_empty(), "{:?}", stack.warnings);
}

#[test]
fn credentials_have_a_single_source() {
    for (text, expected) in [
        ("config: x", CredentialSpec::Config("x".to_owned())),
        ("file: x", CredentialSpec::File("x".to_owned())),
        ("registry: x", CredentialSpec::Registry("x".to_owned())),
    ] {
        let stack = stack(&format!("services: {{a: {{image: a, credential_spec: {{{text}}}}}}}"));
        let privileges = &container(&stack.services[0]).privileges;
        assert_eq!(privileges.credential_spec, Some(expected));
    }
    let both = "services: {a: {image: a, credential_spec: {config: x, file: y}}}";
    assert!(refusal(both).contains("takes only one of config, file and registry"));
}

#[test]
fn a_named_pipe_needs_a_source() {
    let text = "services: {a: {image: a, volumes: [{type: npipe, source: x, target: /x}]}}";
    assert_eq!(container(&stack(text).services[0]).mounts[0].kind, MountKind::NamedPipe);
    assert!(refusal(&text.replace("source: x, ", "")).contains("a source is missing"));
}

#[test]
fn conditions_order_the_first_start() {
    let stack = stack(
        "services: {api: {image: a, depends_on: {db: {condition: service_healthy}, migrate:
         {condition: service_completed_successfully}}}, db: {image: b}, migrate: {image: c},
         web: {image: d, depends_on: [api]}}",
    );
    let [api, db, migrate, web] = &stack.services[..] else { panic!("{:?}", stack.services) };
    let names = api.spec.depends_on.iter().map(|it| (it.service.as_str(), it.condition));
    let expected = [
        ("shop_db", DependencyCondition::Healthy),
        ("shop_migrate", DependencyCondition::Completed),
    ];
    assert_eq!(names.collect::<Vec<_>>(), expected);
    let restarts = [db, migrate].map(|it| it.spec.task.restart.condition);
    assert_eq!(restarts, [RestartCondition::Any, RestartCondition::OnFailure]);
    assert!(web.spec.depends_on.is_empty());
    let circle = "services: {a: {image: a, depends_on: {b: {condition: service_started}}},
        b: {image: b, depends_on: {a: {condition: service_started}}}}";
    assert!(refusal(circle).contains("circular dependency: the services wait for each other"));
}

#[test]
fn invalid_values_are_rejected_with_their_path() {
    for (service, expected) in [
        ("build: .", "services.a: needs an image: nothing is built here"),
        ("image: 'A b'", "services.a.image: invalid image reference"),
        ("image: a, networks: [x]", "services.a.networks: undefined network \"x\""),
        ("image: a, volumes: ['x:/x']", "services.a.volumes.0: undefined volume \"x\""),
        ("image: a, secrets: [x]", "services.a.secrets: undefined secret \"x\""),
        (
            "image: a, deploy: {mode: global, replicas: 1}",
            "services.a.deploy.replicas: replicas can",
        ),
        (
            "image: a, deploy: {update_config: {order: x}}",
            "services.a.deploy.update_config.order: must",
        ),
        ("image: a, restart: sometimes", "services.a.restart: must be no, always"),
        ("image: a, devices: ['/dev/a:b']", "services.a.devices.0: \"/dev/a:b\" is not SOURCE"),
        ("image: a, tmpfs: x", "services.a.tmpfs.0: \"x\" is not an absolute path"),
        (
            "image: a, volumes: [{type: tmpfs, source: x, target: /x}]",
            "services.a.volumes.0: a tmpfs cannot have a source",
        ),
        (
            "image: a, volumes: [{type: bind, source: /x, target: /x, volume: {nocopy: true}}]",
            "services.a.volumes.0: volume options are incompatible with type bind",
        ),
        (
            "image: a, depends_on: {b: {condition: service_healthy}}",
            "services.a.depends_on.b: there is",
        ),
    ] {
        let error = refusal(&format!("services: {{a: {{{service}}}}}"));
        assert!(error.starts_with("compose.yaml:1:") && error.contains(expected), "{error}");
    }
    let missing = refusal("services: {a: {image: a}}\nconfigs: {c: {file: nowhere}}");
    assert!(missing.contains("configs.c.file: cannot read /project/nowhere"), "{missing}");
}

#[test]
fn unsupported_keys_can_be_ignored() {
    let text = "services:
  gpu:
    image: a
    volumes: ['data:/data']
    networks: [lan]
    logging: {driver: fluentd}
volumes: {data: {driver: rexray, driver_opts: {size: 10}}}
networks: {lan: {driver: ipvlan, ipam: {config: [{subnet: 192.0.2.0/24}]}}}";
    let mut project = read(text).unwrap();
    let refused = project.stack("shop", &client()).unwrap();
    project.ignore_unsupported();

    let stack = project.stack("shop", &client()).unwrap();

    assert!(refused.warnings.is_empty());
    let parts = ["driver ipvlan", "LogDriver", "DriverConfig"];
    assert_eq!(stack.warnings.len(), parts.len(), "{:?}", stack.warnings);
    for (warning, part) in stack.warnings.iter().zip(parts) {
        assert!(warning.contains(part), "{warning}");
    }
    let Object::Own(lan) = &stack.networks[0] else { panic!("it is the stack's own") };
    assert!(lan.driver.name.is_empty() && lan.ipam.is_none());
    let volume = container(&stack.services[0]).mounts[0].volume.clone().unwrap();
    assert!(volume.driver.is_none() && volume.labels.contains_key(NAMESPACE_LABEL));
}

#[test]
fn request_says_which_settings_the_file_names() {
    let text =
        "services: {a: {image: a, deploy: {update_config: {delay: 1s}}}, b: {image: b, deploy:
        {replicas: 2, update_config: {failure_action: pause}}}}";

    let spec = stack(text).into_spec(&mut IdSource::seeded(1));

    let named = spec.services.iter().map(|it| (it.keeps_scale, it.names_failure_action));
    assert_eq!(named.collect::<Vec<_>>(), [(true, false), (false, true)]);
    let network = NetworkTarget::Network(spec.networks[0].id);
    assert!(spec.services.iter().all(|it| it.spec.task.networks[0].target == network));
}

#[test]
fn route_labels_go_to_the_service_and_name_the_secrets_of_the_file() {
    let file = |deploy: &str| {
        format!(
            "services: {{web: {{image: a, labels: {{swarm.https: a.example}}, deploy: {{labels: \
             {{{deploy}}}}}}}}}\nsecrets: {{pem: {{environment: WORD}}}}"
        )
    };

    let stack = stack(&file("swarm.https.certificate: pem, swarm.https.key: of_cluster"));

    let web = &stack.services[0];
    assert_eq!(web.spec.routes()[0].address(), "a.example");
    assert_eq!(Vec::from_iter(web.spec.route_secrets()), ["shop_pem", "of_cluster"]);
    assert!(!container(web).labels.contains_key("swarm.https"));
    assert!(refusal(&file("swarm.https: b.example")).contains("another value of swarm.https"));
}

#[test]
fn forward_auth_names_a_service_of_the_file_by_its_key() {
    for (value, expected) in [("web/verify", "shop_web"), ("sso_login", "sso_login")] {
        let labels = format!("{{swarm.https: a.example, swarm.https.forward-auth: {value}}}");

        let stack = stack(&format!("services: {{web: {{image: a, labels: {labels}}}}}"));

        let options = &stack.services[0].spec.annotations.fields.route_options;
        assert_eq!(options.forward_auth.as_ref().unwrap().service, expected);
    }
}
