//! Converts a service to its spec.

use std::collections::{BTreeMap, BTreeSet};

use swarm_types::image::ImageRef;
use swarm_types::route::{
    self, BASIC_AUTH_LABEL, CERTIFICATE_LABEL, FORWARD_AUTH_LABEL, KEY_LABEL,
};
use swarm_types::spec::container::{
    ContainerSpec, DnsConfig, HealthConfig, Isolation, Ulimit as Limit,
};
use swarm_types::spec::secret::FileTarget;
use swarm_types::spec::service::{
    Dependency, DependencyCondition, EndpointMode, EndpointSpec, PortConfig, Protocol, PublishMode,
    ServiceSpec,
};
use swarm_types::spec::task::{Resources, TaskRuntime, TaskSpec};
use swarm_types::spec::{Annotations, Driver};
use swarm_types::text::grammar::{caps, word};

use super::objects::DEFAULT_NETWORK;
use super::{Attachment, Namespace, StackService, host, is_predefined, mounts, rollout};
use crate::IMAGE_LABEL;
use crate::error::Path;
use crate::fields::Read;
use crate::model::{Config, FileObject, FileReference, HealthCheck, Port, Service, Ulimit};
use crate::sharing::names_other;

const COMPLETED: &str = "service_completed_successfully";
/// Names of the publish modes; the empty name is the default.
pub(crate) const PUBLISH_MODES: [(&str, PublishMode); 3] =
    [("", PublishMode::Ingress), ("ingress", PublishMode::Ingress), ("host", PublishMode::Host)];
/// Words for Windows' isolation technologies.
pub(crate) const ISOLATIONS: [(&str, Isolation); 3] = [
    ("default", Isolation::Default),
    ("process", Isolation::Process),
    ("hyperv", Isolation::HyperV),
];

pub(super) fn service(
    key: &str,
    service: &Service,
    config: &Config,
    namespace: &Namespace<'_>,
) -> Read<StackService> {
    let path = Path::of(&["services", key]);
    check_image(service, &path)?;
    let deploy = path.child("deploy");
    let resources = rollout::resources(&service.deploy.resources, &deploy.child("resources"))?;
    // Compose's `memswap_limit` includes the memory limit.
    let swap_bytes = service.memswap_limit.filter(|bytes| *bytes != 0).map(|both| match both {
        -1 => -1,
        both => both.saturating_sub(resources.limits.memory_bytes),
    });
    let mut labels = namespace.labels(&service.deploy.labels);
    labels.insert(IMAGE_LABEL.to_owned(), service.image.clone());
    add_route_labels(&mut labels, service, config, namespace, &path)?;
    let logging = service.logging.as_ref();
    let mut spec = ServiceSpec {
        annotations: Annotations { name: namespace.name("", key), labels, fields: Box::default() },
        task: TaskSpec {
            runtime: TaskRuntime::Container(Box::new(container(
                service, config, namespace, &path,
            )?)),
            resources: Resources { swap_bytes, ..resources },
            restart: rollout::restart(service, runs_once(key, config), &path)?,
            placement: rollout::placement(&service.deploy.placement),
            log_driver: logging
                .map(|it| Driver { name: it.driver.clone(), options: it.options.clone() }),
            ..TaskSpec::default()
        },
        mode: rollout::mode(&service.deploy, &deploy)?,
        update: rollout::rollout(
            service.deploy.update_config.as_ref(),
            &deploy.child("update_config"),
        )?,
        rollback: rollout::rollout(
            service.deploy.rollback_config.as_ref(),
            &deploy.child("rollback_config"),
        )?,
        endpoint: endpoint(service, &path)?,
        depends_on: depends_on(service, config, namespace, &path)?,
    };
    swarm_types::labels::derive(&mut spec);
    rollout::default_order(&service.deploy, &mut spec);
    check_shared_network(service, &spec, &path)?;
    Ok(StackService {
        keeps_image: false,
        always_pulls: service.pull_policy == "always",
        never_pulls: service.pull_policy == "never",
        tag_lookup: None,
        spec,
        networks: networks(key, service, config, namespace, &path)?,
        secrets: references(&service.secrets, &config.secrets, "secret", namespace, &path)?,
        configs: references(&service.configs, &config.configs, "config", namespace, &path)?,
        keeps_scale: service.deploy.replicas.is_none(),
        names_failure_action: service
            .deploy
            .update_config
            .as_ref()
            .is_some_and(|it| !it.failure_action.is_empty()),
    })
}

fn check_shared_network(service: &Service, spec: &ServiceSpec, path: &Path) -> Read<()> {
    let networks =
        (spec.task.shares_network() && !service.networks.is_empty()).then_some("networks");
    let Some(key) = networks.or_else(|| spec.own_network_setting()) else { return Ok(()) };
    let mode = &service.network_mode;
    Err(path
        .child(key)
        .fault(format!("conflicts with network_mode {mode}; move it to that service")))
}

fn check_image(service: &Service, path: &Path) -> Read<()> {
    if service.image.is_empty() {
        let reason = if service.build.is_some() {
            "needs an image: nothing is built here; use `swarm up --build`, or push the image to a \
             registry that all nodes reach, and name it as image"
        } else {
            "needs an image"
        };
        return Err(path.fault(reason));
    }
    let parsed = service.image.parse::<ImageRef>();
    parsed.map(|_| ()).map_err(|error| {
        path.child("image").fault(format!("invalid image reference {:?}: {error}", service.image))
    })
}

fn container(
    service: &Service,
    config: &Config,
    namespace: &Namespace<'_>,
    path: &Path,
) -> Read<ContainerSpec> {
    let defaults = ContainerSpec::default();
    let environment = service.environment.iter().map(|(name, value)| match value {
        Some(value) => format!("{name}={value}"),
        None => name.clone(),
    });
    let mut env: Vec<String> = environment.collect();
    // Sort whole entries, as Docker does. A different order would restart tasks.
    env.sort();
    let hosts = service.extra_hosts.iter().filter_map(|host| host.split_once(':'));
    let isolation = match service.isolation.as_str() {
        "" => Isolation::Default,
        text => word(text, &ISOLATIONS)
            .map_err(|error| path.child("isolation").fault(error.to_string()))?,
    };
    let mut labels = namespace.labels(&service.labels);
    labels.retain(|key, _| !route::is_label(key));
    Ok(ContainerSpec {
        image: service.image.clone(),
        labels,
        command: service.entrypoint.clone(),
        args: service.command.clone(),
        hostname: service.hostname.clone(),
        env,
        dir: service.working_dir.clone(),
        user: service.user.clone(),
        groups: service.group_add.clone(),
        privileges: host::privileges(service, path)?,
        privileged: service.privileged,
        devices: host::devices(service, path)?,
        device_requests: super::gpus::device_requests(service, path)?,
        network_mode: host::joined(&service.network_mode, namespace).unwrap_or_default(),
        ipc: host::ipc(&service.ipc, namespace),
        pid: host::joined(&service.pid, namespace).unwrap_or_else(|| host::shared(&service.pid)),
        userns_mode: host::shared(&service.userns_mode),
        shm_size_bytes: host::shm_size(service, path)?,
        init: service.init,
        stop_signal: service.stop_signal.clone(),
        tty: service.tty,
        open_stdin: service.stdin_open,
        read_only: service.read_only,
        mounts: mounts::mounts(service, config, namespace, path)?,
        stop_grace_period: service
            .stop_grace_period
            .map_or(defaults.stop_grace_period, |period| period.0),
        healthcheck: service.healthcheck.as_ref().map(health),
        hosts: hosts.map(|(host, address)| format!("{address} {host}")).collect(),
        dns: DnsConfig {
            nameservers: service.dns.clone(),
            search: service.dns_search.clone(),
            options: service.dns_opt.clone(),
        },
        isolation,
        sysctls: service.sysctls.clone(),
        capability_add: caps(&service.cap_add).into_iter().collect(),
        capability_drop: caps(&service.cap_drop).into_iter().collect(),
        ulimits: ulimits(&service.ulimits),
        oom_score_adj: service.oom_score_adj,
        ..defaults
    })
}

fn health(check: &HealthCheck) -> HealthConfig {
    if check.disable {
        return HealthConfig { test: vec!["NONE".to_owned()], ..HealthConfig::default() };
    }
    let time = |period: Option<crate::model::Period>| period.unwrap_or_default().0;
    HealthConfig {
        test: check.test.clone(),
        interval: time(check.interval),
        timeout: time(check.timeout),
        retries: check.retries.unwrap_or_default(),
        start_period: time(check.start_period),
        start_interval: time(check.start_interval),
    }
}

fn ulimits(limits: &BTreeMap<String, Ulimit>) -> Vec<Limit> {
    let limit = |(name, limit): (&String, &Ulimit)| {
        let (soft, hard) = match *limit {
            Ulimit::Single(both) => (both, both),
            Ulimit::Both { soft, hard } => (soft, hard),
        };
        Limit { name: name.clone(), soft, hard }
    };
    limits.iter().map(limit).collect()
}

fn endpoint(service: &Service, path: &Path) -> Read<EndpointSpec> {
    let mode = service.deploy.endpoint_mode.to_lowercase();
    let modes =
        [("", EndpointMode::Vip), ("vip", EndpointMode::Vip), ("dnsrr", EndpointMode::DnsRr)];
    let mode = word(&mode, &modes)
        .map_err(|_| path.child("deploy").child("endpoint_mode").fault("must be vip or dnsrr"))?;
    let ports = service.ports.iter().enumerate();
    let mut ports: Vec<PortConfig> = ports
        .map(|(index, it)| port(it, &path.child("ports").child(&index.to_string())))
        .collect::<Read<_>>()?;
    // As Docker: the file's order counts among equal ports.
    ports.sort_by_key(|it| it.published);
    Ok(EndpointSpec { mode, ports })
}

fn port(port: &Port, path: &Path) -> Read<PortConfig> {
    let protocols = [
        ("", Protocol::Tcp),
        ("tcp", Protocol::Tcp),
        ("udp", Protocol::Udp),
        ("sctp", Protocol::Sctp),
    ];
    Ok(PortConfig {
        name: String::new(),
        protocol: word(&port.protocol, &protocols)
            .map_err(|_| path.child("protocol").fault("must be tcp, udp or sctp"))?,
        target: port.target,
        published: port.published,
        mode: word(&port.mode, &PUBLISH_MODES)
            .map_err(|_| path.child("mode").fault("must be ingress or host"))?,
        host_ip: port.host_ip.parse().ok(),
    })
}

/// Whether another service waits for this one to complete.
fn runs_once(key: &str, config: &Config) -> bool {
    let dependencies = config.services.values().filter_map(|it| it.depends_on.get(key));
    dependencies.into_iter().any(|it| it.condition == COMPLETED)
}

/// Converts dependencies that have a condition. As in Docker, a dependency without a condition does
/// not delay the service.
fn depends_on(
    service: &Service,
    config: &Config,
    namespace: &Namespace<'_>,
    path: &Path,
) -> Read<Vec<Dependency>> {
    let mut dependencies = Vec::new();
    for (name, dependency) in &service.depends_on {
        let path = path.child("depends_on").child(name);
        let condition = match dependency.condition.as_str() {
            "" => continue,
            "service_started" => DependencyCondition::Started,
            "service_healthy" => DependencyCondition::Healthy,
            COMPLETED => DependencyCondition::Completed,
            other => return Err(path.fault(format!("unknown condition {other:?}"))),
        };
        if !config.services.contains_key(name) {
            return Err(path.fault("there is no such service, or its profile is not enabled"));
        }
        if waits_for_itself(name, config) {
            return Err(path.fault("circular dependency: the services wait for each other"));
        }
        let restart = dependency.restart == Some(true);
        dependencies.push(Dependency { service: namespace.name("", name), condition, restart });
    }
    Ok(dependencies)
}

/// Whether a service waits for itself through a chain of conditions.
fn waits_for_itself(name: &str, config: &Config) -> bool {
    let conditions = |name: &str| {
        let service = config.services.get(name);
        let all = service.into_iter().flat_map(|it| &it.depends_on);
        all.filter(|(_, it)| !it.condition.is_empty()).map(|(name, _)| name.as_str())
    };
    let mut open = Vec::from_iter(conditions(name));
    let mut seen = BTreeSet::new();
    while let Some(next) = open.pop() {
        if next == name {
            return true;
        }
        if seen.insert(next) {
            open.extend(conditions(next));
        }
    }
    false
}

/// Each service answers to its short name; without networks it joins the default one.
fn networks(
    key: &str,
    service: &Service,
    config: &Config,
    namespace: &Namespace<'_>,
    path: &Path,
) -> Read<Vec<Attachment>> {
    if names_other(&service.network_mode) {
        return Ok(Vec::new());
    }
    if let Some(network) = host::network(service) {
        let network = network.to_owned();
        return Ok(vec![Attachment { network, ..Attachment::default() }]);
    }
    let implied = BTreeMap::from([(DEFAULT_NETWORK.to_owned(), None)]);
    let wanted = if service.networks.is_empty() { &implied } else { &service.networks };
    let mut networks = Vec::new();
    for (name, options) in wanted {
        let declared = config.networks.get(name);
        if declared.is_none() && name != DEFAULT_NETWORK {
            let reason =
                format!("undefined network {name:?}; declare it below the top-level networks");
            return Err(path.child("networks").fault(reason));
        }
        let given = declared.map_or("", |network| &network.name);
        let network = namespace.name(given, name);
        let options = options.clone().unwrap_or_default();
        let mut aliases = options.aliases;
        if !is_predefined(&network) {
            aliases.push(key.to_owned());
        }
        let driver_options = options.driver_opts;
        let mut addresses = vec![options.ipv4_address, options.ipv6_address];
        addresses.retain(|address| !address.is_empty());
        networks.push(Attachment { network, aliases, driver_options, addresses });
    }
    networks.sort_by(|a, b| a.network.cmp(&b.network));
    Ok(networks)
}

fn references(
    references: &[FileReference],
    declared: &BTreeMap<String, FileObject>,
    kind: &str,
    namespace: &Namespace<'_>,
    path: &Path,
) -> Read<Vec<(String, FileTarget)>> {
    let plural = format!("{kind}s");
    let mut targets = Vec::new();
    for reference in references {
        let source = &reference.source;
        let Some(object) = declared.get(source) else {
            let reason =
                format!("undefined {kind} {source:?}; declare it below the top-level {plural}");
            return Err(path.child(&plural).fault(reason));
        };
        let or = |text: &str, other: &str| if text.is_empty() { other } else { text }.to_owned();
        let target = FileTarget {
            name: or(&reference.target, source),
            uid: or(&reference.uid, "0"),
            gid: or(&reference.gid, "0"),
            mode: reference.mode.unwrap_or(0o444),
        };
        targets.push((namespace.name(&object.name, source), target));
    }
    targets.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(targets)
}

/// Adds the labels of routes that the file has under `labels`, where users of Compose expect them.
/// Replaces the key of a secret or service of the file by its name.
fn add_route_labels(
    labels: &mut BTreeMap<String, String>,
    service: &Service,
    config: &Config,
    namespace: &Namespace<'_>,
    path: &Path,
) -> Read<()> {
    for (key, value) in service.labels.iter().filter(|(key, _)| route::is_label(key)) {
        if labels.insert(key.clone(), value.clone()).is_some_and(|other| other != *value) {
            let reason = format!("deploy.labels has another value of {key}; remove one of them");
            return Err(path.child("labels").fault(reason));
        }
    }
    if let Some(value) = labels.get_mut(FORWARD_AUTH_LABEL) {
        let (key, url_path) = value.split_at(value.find('/').unwrap_or(value.len()));
        if config.services.contains_key(key) {
            *value = namespace.name("", key) + url_path;
        }
    }
    for label in [CERTIFICATE_LABEL, KEY_LABEL, BASIC_AUTH_LABEL] {
        if let Some(value) = labels.get_mut(label)
            && let Some(secret) = config.secrets.get(value.as_str())
        {
            *value = namespace.name(&secret.name, value);
        }
    }
    Ok(())
}
