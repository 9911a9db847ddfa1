use swarm_types::fork::Fork;
use swarm_types::spec::Driver;
use swarm_types::spec::mount::{self, MountKind, VolumeOptions};
use swarm_types::spec::task::{NetworkAttachmentConfig, Placement, TaskRuntime};

use super::*;
use crate::task::samples::task;

fn with_container(change: impl FnOnce(&mut ContainerSpec)) -> Task {
    task(7, |task| {
        if let TaskRuntime::Container(container) = &mut task.runtime {
            change(container);
        }
    })
}

fn on(target: Option<NetworkTarget>, change: impl FnOnce(&mut Task)) -> Task {
    let mut task = task(7, |task| {
        let attached = |target| NetworkAttachmentConfig { target, ..Default::default() };
        task.networks = target.map(attached).into_iter().collect();
    });
    change(&mut task);
    task
}

fn translated(task: &Task) -> ContainerConfig {
    translate(task, &NodeFacts { hostname: "n1".to_owned(), ..NodeFacts::default() }).unwrap()
}

#[test]
fn a_container_is_named_and_labelled_after_its_task() {
    let task = with_container(|container| {
        container.labels.insert("tier".to_owned(), "front".to_owned());
        container.labels.insert("com.docker.swarm.task.id".to_owned(), "forged".to_owned());
        container.stop_grace_period = Duration::from_millis(1500);
    });

    let config = container(&task, &NodeFacts::default()).unwrap();

    assert_eq!(config.id, task.id.to_string());
    assert_eq!(config.name, format!("web.7.{}", task.id));
    assert_eq!(config.labels["com.docker.swarm.task.id"], task.id.to_string());
    assert_eq!(config.labels["com.docker.swarm.service.name"], "web");
    assert_eq!(config.labels["tier"], "front");
    assert_eq!(grace(&config.labels), Duration::from_millis(1500));
    assert_eq!(grace(&BTreeMap::new()), Duration::from_secs(10));
}

#[test]
fn log_of_a_fork_records_its_source() {
    let ordinary = with_container(|_| {});
    let mut forked = ordinary.clone();
    let service = &mut std::sync::Arc::make_mut(&mut forked.template).service_annotations;
    service.fields.fork = Some(Fork { source: "shop".to_owned(), allows_outbound: false });
    let origin = |task: &Task| log_origin(task, task.spec().container().unwrap());

    assert_eq!(origin(&ordinary).unwrap().owner.fork_source, "");
    assert_eq!(origin(&forked).unwrap().owner.fork_source, "shop");
}

#[test]
fn placeholders_are_filled_in() {
    let task = with_container(|container| {
        container.env = vec!["SLOT={{.Task.Slot}}".to_owned(), "{{no}}".to_owned()];
        container.hostname = "{{.Service.Name}}-{{.Node.Hostname}}".to_owned();
        let labels = [("of".to_owned(), "{{.Task.Slot}}".to_owned())].into();
        container.mounts = vec![mount::Mount {
            source: "data-{{.Task.Slot}}".to_owned(),
            target: "/data".to_owned(),
            volume: Some(VolumeOptions { labels, ..VolumeOptions::default() }),
            ..mount::Mount::default()
        }];
    });

    let config = translated(&task);

    assert_eq!(config.env, ["SLOT=7", "{{no}}"]);
    assert_eq!(config.hostname.as_deref(), Some("web-n1"));
    let [swarm_runtime::Mount::Volume { name, labels, .. }] = &config.mounts[..] else {
        panic!("{:?}", config.mounts)
    };
    assert_eq!((name.as_str(), labels["of"].as_str()), ("data-7", "7"));
}

#[test]
fn malformed_or_unsupported_option_is_refused_by_name() {
    let refusal = |task: &Task| translate(task, &NodeFacts::default()).unwrap_err().in_full();

    let odd = with_container(|container| container.stop_signal = "SIGSEND".to_owned());
    assert!(refusal(&odd).contains("SIGSEND"));
    let unknown = with_container(|container| container.hostname = "{{.Node.Nme}}".to_owned());
    assert!(refusal(&unknown).contains("Hostname"));
    let pipe = with_container(|container| {
        container.mounts = vec![mount::Mount { kind: MountKind::NamedPipe, ..Default::default() }];
    });
    assert!(refusal(&pipe).contains("Mounts.Type"));
    let fluentd = task(1, |task| {
        task.log_driver = Some(Driver { name: "fluentd".to_owned(), ..Driver::default() });
    });
    assert!(refusal(&fluentd).contains("LogDriver"));
}

#[test]
fn manager_only_fields_are_ignored() {
    let constraints = vec!["node.role==worker".to_owned()];
    let placed = task(1, |task| {
        task.placement = Placement { constraints, ..Placement::default() };
        task.force_update = 3;
    });

    assert!(container(&placed, &NodeFacts::default()).is_ok());
}

#[test]
fn a_task_has_a_network_of_its_own_unless_it_names_the_hosts() {
    let port =
        |published, mode| PortConfig { target: 80, published, mode, ..PortConfig::default() };
    let publish = |task: &mut Task| {
        let template = std::sync::Arc::make_mut(&mut task.template);
        template.endpoint.ports =
            vec![port(8080, PublishMode::Host), port(1, PublishMode::Ingress)];
    };
    let choose = |task: &mut Task| {
        let template = std::sync::Arc::make_mut(&mut task.template);
        template.endpoint.ports = [8080, 0].map(|number| port(number, PublishMode::Host)).into();
    };

    let own = on(None, publish);
    let published = HostPort { target: 80, published: 8080, ..HostPort::default() };
    let request = AttachRequest {
        mode: Mode::Gateway,
        ports: vec![published],
        networks: Vec::new(),
        avoids_mesh: false,
    };
    assert_eq!(place(&own).unwrap(), NetworkMode::Own(request));
    assert_eq!(translated(&own).hostname, Some(own.id.short_hex()));

    let chosen = Attached {
        netns: "/n".into(),
        address: None,
        gateway: Some("192.0.2.1".parse().unwrap()),
        has_ipv6: false,
        ports: vec![HostPort { published: 30_000, ..published }],
    };
    let all = Attached {
        ports: [published].iter().chain(&chosen.ports).copied().collect(),
        ..chosen.clone()
    };
    for attached in [chosen, all] {
        let numbers = bound(&on(None, choose), Some(&attached));
        let numbers: Vec<u16> = numbers.iter().map(|port| port.published).collect();
        assert_eq!(numbers, [8080, 30_000], "a fixed port may still be that of another task");
    }

    let host = on(Some(NetworkTarget::Host), publish);
    assert_eq!(place(&host).unwrap(), NetworkMode::Host);
    assert_eq!((translated(&host).hostname, bound(&host, None).len()), (None, 1));

    let none = on(Some(NetworkTarget::None), publish);
    let request = AttachRequest {
        mode: Mode::None,
        ports: Vec::new(),
        networks: Vec::new(),
        avoids_mesh: false,
    };
    assert_eq!(place(&none).unwrap(), NetworkMode::Own(request));
}

#[test]
fn a_task_is_connected_with_the_addresses_that_managers_gave_it() {
    let network = swarm_types::IdSource::seeded(1).draw();
    let attachment = swarm_types::object::task::NetworkAttachment {
        network,
        addresses: vec!["10.0.1.5/24".parse().unwrap()],
        aliases: Vec::new(),
    };
    let on_network =
        on(Some(NetworkTarget::Network(network)), |task| task.networks = vec![attachment]);

    let NetworkMode::Own(request) = place(&on_network).unwrap() else {
        panic!("on the host's network")
    };

    let expected =
        NetworkAttachment { network: network.to_string(), address: [10, 0, 1, 5].into() };
    assert_eq!((request.mode, request.networks), (Mode::Gateway, vec![expected]));
}

#[test]
fn rehearsal_yields_memory_and_cpu_whatever_its_spec_says() {
    for (stack, source, expected) in [
        ("shop-rehearsal", Some("shop"), (1000, 128)),
        ("shop-pr-41", Some("shop"), (1, 0)),
        ("shop-rehearsal", None, (1, 0)),
    ] {
        let mut task = with_container(|container| container.oom_score_adj = 1);
        let service = &mut std::sync::Arc::make_mut(&mut task.template).service_annotations;
        let labels = [(swarm_types::spec::NAMESPACE_LABEL.to_owned(), stack.to_owned())].into();
        let kind = swarm_types::labels::Kind::Service;
        *service = swarm_types::spec::Annotations::of(kind, "db".to_owned(), labels);
        service.fields.fork =
            source.map(|source| Fork { source: source.to_owned(), allows_outbound: false });

        let config = translated(&task);

        assert_eq!((config.resources.oom_score_adj, config.cgroup.cpu_shares), expected, "{stack}");
    }
}

#[test]
fn every_option_of_a_task_reaches_its_container() {
    let text = |text: &str| text.to_owned();
    let mut task = with_container(|it| {
        it.init = Some(true);
        it.tty = true;
        it.open_stdin = true;
        it.read_only = true;
        it.groups = vec![text("video")];
        it.capability_add = vec![text("CAP_NET_ADMIN")];
        it.capability_drop = vec![text("CAP_CHOWN")];
        it.sysctls = [(text("net.core.somaxconn"), text("5"))].into();
        it.ulimits = vec![container::Ulimit { name: text("nofile"), soft: 1, hard: 2 }];
        it.oom_score_adj = -5;
        it.privileges.no_new_privileges = true;
        it.privileges.seccomp = Some(container::Seccomp::Unconfined);
        it.privileges.apparmor_profile = "mine".to_owned();
    });
    let template = std::sync::Arc::make_mut(&mut task.template);
    template.spec.resources.swap_bytes = Some(-1);
    template.spec.resources.memory_swappiness = Some(-1);
    template.spec.log_driver = Some(Driver { name: text("local"), ..Driver::default() });

    let config = translated(&task);

    assert!(config.init && config.tty && config.open_stdin && config.read_only);
    assert_eq!((config.groups.len(), config.sysctls.len(), config.ulimits.len()), (1, 1, 1));
    assert_eq!(config.capability_add, ["CAP_NET_ADMIN"]);
    assert_eq!(config.capability_drop, ["CAP_CHOWN"]);
    assert_eq!((config.resources.oom_score_adj, config.resources.swap_bytes), (-5, Some(-1)));
    assert_eq!(config.resources.swappiness, None);
    let resources = &mut std::sync::Arc::make_mut(&mut task.template).spec.resources;
    resources.limits.memory_bytes = 64 << 20;
    resources.swap_bytes = Some(16 << 20);
    assert_eq!(translated(&task).resources.swap_bytes, Some(80 << 20));
    assert_eq!((config.privileges, config.seccomp), (Privileges::NoNew, Seccomp::Unconfined));
    assert_eq!(config.apparmor_profile, "mine");
    assert_eq!(config.log, Log::Files { max_bytes: 20_000_000, max_files: 5 });
    assert_eq!(config.log_server, None);
    let syslog = Driver { name: text("syslog"), ..Driver::default() };
    std::sync::Arc::make_mut(&mut task.template).spec.log_driver = Some(syslog.clone());
    let config = translated(&task);
    assert_eq!(config.log, Log::Files { max_bytes: 20_000_000, max_files: 5 });
    assert_eq!(config.log_server, Some(syslog));
}

#[test]
fn grace_period_of_nanoseconds_becomes_the_default_on_every_path() {
    let default = Duration::from_secs(10);
    let millis = Duration::from_millis;
    for (written, expected) in [
        (Duration::from_nanos(30), default),
        (Duration::from_nanos(999_999), default),
        (Duration::ZERO, Duration::ZERO),
        (millis(1), millis(1)),
        (millis(500), millis(500)),
    ] {
        let task = with_container(|container| container.stop_grace_period = written);

        let config = container(&task, &NodeFacts::default()).unwrap();

        assert_eq!(crate::task::target::grace(&task), expected, "the agent's stop");
        assert_eq!(task.spec().stop_time(), expected, "the managers' deadlines");
        assert_eq!(grace(&config.labels), expected.max(millis(1)), "the host's shutdown");
    }
    let of_older_version = BTreeMap::from([(GRACE.to_owned(), "0".to_owned())]);
    assert_eq!(grace(&of_older_version), default);
}
