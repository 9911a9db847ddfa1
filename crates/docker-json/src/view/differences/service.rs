//! The settings of a service, apart from its container.

use swarm_types::spec::service::{
    Dependency, DependencyCondition, EndpointSpec, PortConfig, PublishMode, ServiceMode,
    ServiceSpec, UpdateConfig,
};
use swarm_types::spec::task::{
    GenericResource, Limits, NetworkAttachmentConfig, Placement, PlacementPreference, Platform,
    Reservations, Resources, RestartPolicy, TaskRuntime, TaskSpec,
};

use super::settings::Settings;
use super::{Topic, container};
use crate::read::SPEC_NETWORKS_LABEL;
use crate::view::json::words;
use crate::view::with_defaults;

pub(super) fn settings(spec: &ServiceSpec) -> Settings {
    let ServiceSpec { mut annotations, task, mode, update, rollback, endpoint, depends_on } =
        with_defaults(spec);
    let mut all = Settings::default();
    annotations.labels.remove(SPEC_NETWORKS_LABEL);
    all.annotations(&annotations);
    add_task(&mut all, &task);
    add_mode(&mut all, mode);
    add_update(&mut all, "update_config", update);
    add_update(&mut all, "rollback_config", rollback);
    let EndpointSpec { mode, ports } = endpoint;
    all.text("endpoint_mode", words::endpoint_mode(mode));
    all.set("ports", ports.iter().map(port));
    all.set("depends_on", depends_on.iter().map(dependency));
    all
}

fn add_mode(all: &mut Settings, mode: ServiceMode) {
    match mode {
        ServiceMode::Replicated { replicas } => all.value("replicas", replicas),
        ServiceMode::Global => all.text("mode", "global"),
        ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
            all.text("mode", "replicated-job");
            all.value("replicas", total_completions);
            all.value("max-concurrent", max_concurrent);
        }
        ServiceMode::GlobalJob => all.text("mode", "global-job"),
    }
    all.summarize("replicas", Topic::WithValues);
}

fn add_update(all: &mut Settings, key: &str, config: Option<UpdateConfig>) {
    let Some(config) = config else { return };
    let UpdateConfig {
        parallelism,
        delay,
        failure_action,
        monitor,
        names_default_monitor,
        max_failure_millionths,
        order,
    } = config;
    all.value(&format!("{key}.parallelism"), parallelism);
    all.duration(&format!("{key}.delay"), delay);
    all.text(&format!("{key}.failure_action"), words::failure_action(failure_action));
    let explicit = if names_default_monitor { " (explicit)" } else { "" };
    let monitor = swarm_types::text::format_duration(monitor);
    all.value(&format!("{key}.monitor"), format!("{monitor}{explicit}"));
    all.value(&format!("{key}.max_failure_ratio"), f64::from(max_failure_millionths) / 1e6);
    all.text(&format!("{key}.order"), words::update_order(order));
}

/// As in a compose file: `127.0.0.1:8080:80/tcp`.
fn port(port: &PortConfig) -> String {
    let PortConfig { name, protocol, target, published, mode, host_ip } = port;
    let mut text = host_ip.map(|ip| format!("{ip}:")).unwrap_or_default();
    text.extend((*published > 0).then(|| format!("{published}:")));
    text += &format!("{target}/{}", protocol.as_str());
    text.extend((*mode == PublishMode::Host).then_some(" (mode host)"));
    text.extend((!name.is_empty()).then(|| format!(" (name {name})")));
    text
}

fn dependency(dependency: &Dependency) -> String {
    let Dependency { service, condition, restart } = dependency;
    let text = match condition {
        DependencyCondition::Started => service.clone(),
        DependencyCondition::Healthy => format!("{service} (healthy)"),
        DependencyCondition::Completed => format!("{service} (completed)"),
    };
    if *restart { format!("{text} (restart)") } else { text }
}

fn add_task(all: &mut Settings, task: &TaskSpec) {
    // Only the tasks of other runtimes have references.
    let TaskSpec {
        runtime,
        resources,
        restart,
        placement,
        networks,
        log_driver,
        force_update,
        references: _,
    } = task;
    if let TaskRuntime::Container(spec) = runtime {
        container::add(all, spec);
    }
    add_resources(all, resources);
    let RestartPolicy { condition, delay, max_attempts, window, replace_lost } = restart;
    all.text("restart_policy.condition", words::restart_condition(*condition));
    all.duration("restart_policy.delay", *delay);
    all.number("restart_policy.max_attempts", *max_attempts);
    all.duration("restart_policy.window", *window);
    all.flag("replacement of lost tasks", *replace_lost);
    add_placement(all, placement);
    for NetworkAttachmentConfig { target, aliases, addresses, driver_options } in networks {
        let network = words::network(*target);
        all.set("networks", [&network]);
        let aliases = aliases.iter().map(|it| format!("{it} on {network}"));
        all.set("network aliases", aliases);
        all.set("network addresses", addresses);
        let options =
            driver_options.iter().map(|(key, value)| format!("{key}={value} on {network}"));
        all.set("network options", options);
    }
    all.driver("log driver", log_driver.as_ref());
    all.trigger("restart", *force_update);
    all.summarize("restart", Topic::Named("new tasks"));
}

fn add_resources(all: &mut Settings, resources: &Resources) {
    let Resources { limits, reservations, swap_bytes, memory_swappiness } = resources;
    let cpus = |nanos: i64| nanos as f64 / 1e9;
    let Limits { nano_cpus, memory_bytes, pids } = limits;
    all.number("CPU limit", cpus(*nano_cpus));
    all.size("memory limit", *memory_bytes);
    all.number("process limit", *pids);
    let Reservations { nano_cpus, memory_bytes, generic } = reservations;
    all.number("CPU reservation", cpus(*nano_cpus));
    all.size("memory reservation", *memory_bytes);
    let generic = generic.iter().map(|it| match it {
        GenericResource::Named { kind, value } => format!("{kind}={value}"),
        GenericResource::Discrete { kind, value } => format!("{kind}={value}"),
    });
    all.set("generic_resources", generic);
    all.optional("swap limit", *swap_bytes);
    all.optional("swappiness", *memory_swappiness);
}

fn add_placement(all: &mut Settings, placement: &Placement) {
    let Placement { constraints, preferences, max_replicas, platforms } = placement;
    all.set("constraints", constraints);
    let spread = preferences.iter().map(|PlacementPreference::Spread { descriptor }| descriptor);
    all.list("placement preferences", &Vec::from_iter(spread.cloned()));
    all.number("max_replicas_per_node", *max_replicas);
    let platforms =
        platforms.iter().map(|Platform { architecture, os }| format!("{os}/{architecture}"));
    all.set("platforms", platforms);
    all.summarize("platforms", Topic::Named("image"));
}
