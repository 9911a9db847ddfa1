//! Keeps the service and the network of the proxy while the cluster needs them.
//!
//! Both are ordinary objects, so the other stages allocate, schedule and update them. The planner is
//! their only writer: [`check_proxy`] refuses the changes of users. See `docs/decisions/0024-traefik.md`.

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::component::{TRAEFIK, Version};
use swarm_types::proxy::{DIAL_TIMEOUT, FOLDER, NAME, PLUGIN, RELAY, TARGET_PORTS, is_name};
use swarm_types::route::{LABEL, PROXY_PORTS};
use swarm_types::spec::Annotations;
use swarm_types::spec::cluster::HttpsConfig;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::network::{ENCRYPTED, NetworkSpec};
use swarm_types::spec::service::{
    EndpointMode, LoginScope, PortConfig, PublishMode, ServiceMode, ServiceSpec, UpdateConfig,
};
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget, TaskRuntime};
use swarm_types::{
    Change, Expect, Expected, Network, NetworkId, ObjectId, Reason, Service, ServiceId, defaults,
};

use super::retry::FailedUpdate;
use crate::plan::builder::PlanBuilder;

/// The label with the version of the default image. The proxy lacks it while it has an admin's image.
const VERSION_LABEL: &str = "org.opencontainers.image.version";
/// Longest head of a request, in bytes. It bounds a line of the access log, which all stacks share.
const MAX_HEAD: usize = 32 << 10;
/// User and group of Traefik: `nobody`.
const USER: &str = "65534:65534";
/// The port of a node is closed while its proxy does not run, so the usual 5 s are too long.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// How long open requests may take after the proxy has closed its ports.
const STOP_GRACE: Duration = Duration::from_secs(10);
/// Linux closes a connection after about 25 s without an acknowledgment. Traefik reuses connections to tasks,
/// so with the default of 15, a request to a node that has vanished would hang for 15 minutes.
const TCP_RETRIES: u8 = 6;
/// Linux gives up a new connection after 3 s. Traefik 3.7 ignores its dial timeout for gRPC.
const SYN_RETRIES: u8 = 1;

/// Creates, updates or removes the proxy. Every round calls this: it reads only a few objects.
pub(crate) fn plan(builder: &mut PlanBuilder<'_>) {
    let view = builder.view;
    let Some(https) = view.cluster().map(|cluster| &cluster.spec.https) else { return };
    let network = view.proxy_network().map(|network| network.id);
    let (about, change) = match (view.needs_proxy(), network, view.proxy()) {
        // The cluster now needs a proxy. The network comes first, and the service in a later round.
        (true, None, _) => {
            let network = Network::new(builder.ids().draw(), network_spec(view));
            (ObjectId::Network(network.id), Change::CreateNetwork(Box::new(network)))
        }
        (true, Some(network), None) => {
            let service = Service::new(builder.ids().draw(), service_spec(https, network, None));
            (ObjectId::Service(service.id), Change::CreateService(Box::new(service)))
        }
        // The proxy exists, but the settings or this release may ask for another spec.
        (true, Some(network), Some(service)) => {
            let spec = with_restart_of(&service.spec, service_spec(https, network, Some(service)));
            let change = match failed_update(view) {
                // An update to this spec has failed, so it is rolled back or retried after a back-off.
                Some(failed) => failed.next_step(builder),
                None if spec == service.spec => None,
                None => Some(Change::UpdateService(service.id, Box::new(spec))),
            };
            let Some(change) = change else { return };
            (ObjectId::Service(service.id), change)
        }
        // Nothing needs the proxy any more. Its service is removed first, and the network in a later round.
        (false, _, Some(service)) => {
            (ObjectId::Service(service.id), Change::RemoveService(service.id))
        }
        (false, Some(network), None) => {
            (ObjectId::Network(network), Change::RemoveNetwork(network))
        }
        (false, None, None) => return,
    };
    let changes = vec![change];
    // The state would refuse the change for now. For example, the network stays until its last task has
    // stopped. That event starts a round.
    if view.after(&changes).is_err() {
        return;
    }
    // If the proxy exists, the change is about its service. It must not overwrite a restart that a user has forced
    // meanwhile.
    let mut expect = Vec::new();
    if let Some(service) = view.proxy() {
        expect
            .push(Expect { object: about, what: Expected::SpecVersion(service.meta.spec_version) });
    }
    builder.decide(Reason::Proxy, about, expect, changes);
}

/// The failed attempts to bring the proxy in line with the settings and with this release.
pub(crate) fn failed_update(view: &Snapshot) -> Option<FailedUpdate<'_>> {
    let service = view.proxy()?;
    let wanted = service_spec(&view.cluster()?.spec.https, view.proxy_network()?.id, Some(service));
    FailedUpdate::of(service, |spec| with_restart_of(spec, wanted.clone()) == *spec)
}

/// The version of the default image; `None` if an admin has chosen an image.
///
/// It never decreases: during an upgrade, a manager with the previous release can become the leader again.
fn default_version(https: &HttpsConfig, current: Option<&Service>) -> Option<Version> {
    if !https.proxy_image.is_empty() {
        return None;
    }
    let label = current.and_then(|service| service.spec.annotations.labels.get(VERSION_LABEL));
    let recorded = label.and_then(|text| Version::parse(text));
    // `None` is less than any version, so a new proxy gets the version of this release.
    recorded.max(Some(TRAEFIK.minimum))
}

/// The spec of the proxy's network. Like the ingress network, it carries client requests between nodes, so it is
/// encrypted if that network is.
fn network_spec(view: &Snapshot) -> NetworkSpec {
    let mut spec = NetworkSpec { annotations: annotations(), ..NetworkSpec::default() };
    defaults::NETWORK_DRIVER.clone_into(&mut spec.driver.name);
    if view.ingress().is_some_and(|ingress| ingress.spec.asks_for_encryption()) {
        spec.driver.options.insert(ENCRYPTED.to_owned(), String::new());
    }
    spec
}

/// The spec that the proxy should have with these settings. Its `current` service keeps the default image
/// from being downgraded.
fn service_spec(https: &HttpsConfig, network: NetworkId, current: Option<&Service>) -> ServiceSpec {
    let version = default_version(https, current);
    let mut container = ContainerSpec {
        image: version.map_or_else(|| https.proxy_image.clone(), |it| TRAEFIK.image(it)),
        // The shell of an image's entry point would drop variables with `-` in their names.
        command: vec!["traefik".to_owned()],
        env: [
            static_configuration(),
            entry_points(https),
            crate::proxy::requests::proxy_variables(),
        ]
        .concat(),
        stop_grace_period: https.proxy_drain_delay() + STOP_GRACE,
        // Traefik looks for plugins below its working directory.
        dir: "/".to_owned(),
        user: USER.to_owned(),
        read_only: true,
        capability_drop: vec!["ALL".to_owned()],
        sysctls: [
            ("net.ipv4.tcp_retries2".to_owned(), TCP_RETRIES.to_string()),
            ("net.ipv4.tcp_syn_retries".to_owned(), SYN_RETRIES.to_string()),
            // Traefik closes idle connections early, and bursts must not use up its ports.
            ("net.ipv4.tcp_tw_reuse".to_owned(), "1".to_owned()),
        ]
        .into(),
        ..ContainerSpec::default()
    };
    container.privileges.no_new_privileges = true;
    let target = NetworkTarget::Network(network);
    let mut spec = ServiceSpec {
        annotations: annotations(),
        mode: ServiceMode::Global,
        // A load balancer needs about this long to notice that a node is back, so wait before updating the
        // next node.
        update: Some(UpdateConfig { delay: https.proxy_drain_delay(), ..UpdateConfig::default() }),
        ..ServiceSpec::default()
    };
    spec.annotations.labels.extend(version.map(|it| (VERSION_LABEL.to_owned(), it.to_string())));
    spec.endpoint.mode = EndpointMode::DnsRr;
    // A spec has each port once. The agent publishes a port of the proxy at `::` for IPv4 too.
    spec.endpoint.ports = ports(https.proxy_ipv6.then_some(Ipv6Addr::UNSPECIFIED.into()));
    spec.task.runtime = TaskRuntime::Container(Box::new(container));
    spec.task.networks = vec![NetworkAttachmentConfig { target, ..Default::default() }];
    spec.task.placement.constraints.clone_from(&https.proxy_constraints);
    spec.task.restart.delay = RESTART_DELAY;
    spec
}

/// The proxy's ports, in host mode. The host translates only the destination of such a port, so Traefik sees
/// the client's address.
fn ports(host_ip: Option<IpAddr>) -> Vec<PortConfig> {
    let port = |(published, target)| PortConfig {
        published,
        target,
        host_ip,
        mode: PublishMode::Host,
        ..PortConfig::default()
    };
    PROXY_PORTS.into_iter().zip(TARGET_PORTS).map(port).collect()
}

/// The variables that define Traefik's listeners.
fn entry_points(https: &HttpsConfig) -> Vec<String> {
    const READ_TIMEOUT: &str = "TRANSPORT_RESPONDINGTIMEOUTS_READTIMEOUT";
    let millis = |duration: Duration| format!("{}ms", duration.as_millis());
    let mut variables = Vec::new();
    let mut set = |name: &str, key: &str, value: &str| {
        variables.push(format!("TRAEFIK_ENTRYPOINTS_{name}_{key}={value}"));
    };
    for (name, port) in ["HTTP", "HTTPS"].into_iter().zip(TARGET_PORTS) {
        set(name, "ADDRESS", &format!(":{port}"));
        set(name, "HTTP_MAXHEADERBYTES", &MAX_HEAD.to_string());
        // Only a trusted proxy sends uploads to port 80. Without one, Traefik's 60 s are enough there.
        if name == "HTTPS" || !https.trusted_proxies.is_empty() {
            set(name, READ_TIMEOUT, &millis(https.proxy_read_timeout()));
        }
        for (key, senders) in [
            ("FORWARDEDHEADERS_TRUSTEDIPS", &https.trusted_proxies),
            ("PROXYPROTOCOL_TRUSTEDIPS", &https.proxy_protocol_from),
        ] {
            if !senders.is_empty() {
                set(name, key, &Vec::from_iter(senders.iter().map(ToString::to_string)).join(","));
            }
        }
    }
    // Another entry point has already checked, timed and counted each request of the relay.
    set("RELAY", "ADDRESS", RELAY);
    set("RELAY", READ_TIMEOUT, "0");
    set("RELAY", "FORWARDEDHEADERS_TRUSTEDIPS", "127.0.0.1");
    set("RELAY", "FORWARDEDHEADERS_NOTAPPENDXFORWARDEDFOR", "true");
    set("RELAY", "OBSERVABILITY_METRICS", "false");
    set("RELAY", "OBSERVABILITY_ACCESSLOGS", "false");
    for name in ["HTTP", "HTTPS", "RELAY"] {
        // Traefik never passes `;` in a query. By default it sends `&`, which splits a value in two.
        set(name, "HTTP_ENCODEQUERYSEMICOLONS", "true");
        // The agent's configuration refuses dot segments, and merges slashes where routes need it.
        set(name, "HTTP_SANITIZEPATH", "false");
        // The stop signal lets the health path fail at once. The ports stay open for this time.
        set(
            name,
            "TRANSPORT_LIFECYCLE_REQUESTACCEPTGRACETIMEOUT",
            &millis(https.proxy_drain_delay()),
        );
    }
    variables
}

/// Traefik's settings that do not depend on routes. As variables, they work with any image that has
/// `traefik` on its `PATH`.
fn static_configuration() -> Vec<String> {
    let dial_timeout = format!("{}ms", DIAL_TIMEOUT.as_millis());
    let plugin = format!("EXPERIMENTAL_LOCALPLUGINS_{}_MODULENAME", PLUGIN.to_uppercase());
    let settings = [
        (plugin.as_str(), PLUGIN),
        // Every route needs the plugin. A proxy that exits is noticed, and its update is rolled back.
        ("EXPERIMENTAL_ABORTONPLUGINFAILURE", "true"),
        // Only the router of the health path leads to this handler.
        ("PING_MANUALROUTING", "true"),
        ("PROVIDERS_FILE_DIRECTORY", FOLDER),
        // With the default of 2 s, a stopping task would get requests for that long.
        ("PROVIDERS_PROVIDERSTHROTTLEDURATION", "100ms"),
        // A request for a task on a dead node goes to another task after this time.
        ("SERVERSTRANSPORT_FORWARDINGTIMEOUTS_DIALTIMEOUT", &dial_timeout),
        ("GLOBAL_CHECKNEWVERSION", "false"),
        // From 3.7.22, each reload warns that TLS accepts clients without a post-quantum key exchange.
        ("LOG_LEVEL", "ERROR"),
        ("LOG_NOCOLOR", "true"),
    ];
    settings.map(|(key, value)| format!("TRAEFIK_{key}={value}")).into()
}

fn annotations() -> Annotations {
    Annotations { name: NAME.to_owned(), ..Annotations::default() }
}

/// `spec` with the parts of `other` that users may write: the forced restarts, and the login for the
/// registry.
fn with_restart_of(other: &ServiceSpec, mut spec: ServiceSpec) -> ServiceSpec {
    spec.task.force_update = other.task.force_update;
    if let TaskRuntime::Container(container) = &mut spec.task.runtime {
        // `keep_credentials` only fills in a missing login, so clear this spec's own first.
        container.pull = Default::default();
    }
    spec.keep_credentials(other, LoginScope::Registry);
    spec
}

/// Why a user may not make a change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProxyRefusal {
    /// It would create an object with the proxy's name.
    #[error("the name {NAME} is reserved for the proxy of the cluster: choose another name")]
    Name,
    /// It would change the proxy's service.
    #[error(
        "service {NAME} is managed by the cluster: change it with `swarm update --proxy-image` or \
         `--proxy-constraint`, and restart it with `swarm service update --force {NAME}`"
    )]
    Update,
    /// It would remove the proxy's service or network.
    #[error(
        "{NAME} is managed by the cluster: it is removed with the last route, see `swarm route ls`"
    )]
    Removal,
    /// It would attach a service to the proxy's network.
    #[error("network {NAME} is managed by the cluster: give the service the label {LABEL} instead")]
    Network,
}

/// Checks that the changes of a user leave the proxy alone. A forced restart passes.
///
/// # Errors
///
/// The first change that only the planner may make.
pub fn check_proxy(view: &Snapshot, changes: &[Change]) -> Result<(), ProxyRefusal> {
    changes.iter().try_for_each(|change| check_change(view, change))
}

/// Refuses a change that only the planner may make.
fn check_change(view: &Snapshot, change: &Change) -> Result<(), ProxyRefusal> {
    let as_proxy = |id: &ServiceId| view.proxy().filter(|service| service.id == *id);
    let proxy_network = view.proxy_network().map(|network| network.id);
    match change {
        Change::CreateService(service) => check_user_service(&service.spec, proxy_network),
        Change::UpdateService(id, spec) | Change::ReviseService(id, spec, _) => {
            let Some(proxy) = as_proxy(id) else { return check_user_service(spec, proxy_network) };
            let only_restarts = with_restart_of(spec, proxy.spec.clone()) == **spec;
            if only_restarts { Ok(()) } else { Err(ProxyRefusal::Update) }
        }
        Change::RollbackService(id, _) if as_proxy(id).is_some() => Err(ProxyRefusal::Update),
        Change::RemoveService(id) if as_proxy(id).is_some() => Err(ProxyRefusal::Removal),
        Change::CreateNetwork(new) if is_name(&new.spec.annotations.name) => {
            Err(ProxyRefusal::Name)
        }
        Change::RemoveNetwork(id) if proxy_network == Some(*id) => Err(ProxyRefusal::Removal),
        _ => Ok(()),
    }
}

/// Refuses a user's service that takes the proxy's name or joins its network.
fn check_user_service(
    spec: &ServiceSpec,
    proxy_network: Option<NetworkId>,
) -> Result<(), ProxyRefusal> {
    if is_name(&spec.annotations.name) {
        return Err(ProxyRefusal::Name);
    }
    if let Some(id) = proxy_network
        && spec.task.networks.iter().any(|network| network.target == NetworkTarget::Network(id))
    {
        return Err(ProxyRefusal::Network);
    }
    Ok(())
}
