//! Objects as a viewer gets them. Specs are taken apart field by field, so a new field
//! does not compile without a decision here.

use std::collections::BTreeMap;

use swarm_proto::v1;
use swarm_types::fault::Fault;
use swarm_types::readiness;

/// Removes the values of a task's environment, its registry login, and the values of drivers' options,
/// which hold the passwords of servers. Names stay.
pub(crate) fn task_spec(spec: &mut v1::TaskSpec) {
    let v1::TaskSpec {
        runtime,
        log_driver,
        resources: _,
        restart: _,
        placement: _,
        networks: _,
        force_update: _,
        references: _,
    } = spec;
    log_driver.iter_mut().for_each(|it| option_values(&mut it.options));
    match runtime.as_mut().and_then(|it| it.runtime.as_mut()) {
        Some(v1::task_runtime::Runtime::Container(it)) => container(it),
        Some(v1::task_runtime::Runtime::Generic(it)) => it.payload.clear(),
        Some(v1::task_runtime::Runtime::Attachment(_)) | None => {}
    }
}

fn container(spec: &mut v1::ContainerSpec) {
    #[rustfmt::skip]
    let v1::ContainerSpec {
        env, mounts, pull,
        device_requests: _,
        image: _, labels: _, command: _, args: _, hostname: _, dir: _, user: _, groups: _,
        privileges: _, init: _, stop_signal: _, tty: _, open_stdin: _, read_only: _,
        stop_grace_period_ns: _, healthcheck: _, hosts: _, dns: _, secrets: _, configs: _,
        isolation: _, sysctls: _, capability_add: _, capability_drop: _, ulimits: _, oom_score_adj: _,
        shutdown_delay_ns: _, privileged: _, devices: _, ipc: _, pid: _, userns_mode: _,
        network_mode: _, container_name: _, literal_env: _, target_task: _, inspected: _,
        shm_size_bytes: _, api_role: _, attached: _, stop_after_disconnect_ns: _, domain_name: _,
    } = spec;
    env.iter_mut().for_each(env_value);
    let drivers = mounts.iter_mut().filter_map(|it| it.volume.as_mut()?.driver.as_mut());
    drivers.for_each(|it| option_values(&mut it.options));
    pull.iter_mut().for_each(|it| it.registry_auth = Some(v1::Sensitive::default()));
}

/// Leaves `KEY=` of `KEY=VALUE`: clients expect the sign.
fn env_value(pair: &mut String) {
    if let Some(sign) = pair.find('=') {
        pair.truncate(sign + 1);
    }
}

pub(crate) fn option_values(options: &mut BTreeMap<String, String>) {
    options.values_mut().for_each(String::clear);
}

pub(crate) fn service(service: &mut v1::Service) {
    let v1::Service {
        spec,
        revisions,
        id: _,
        meta: _,
        endpoint: _,
        job: _,
        deployer: _,
        predecessors: _,
        removal: _,
        run_state: _,
        started_at_ns: _,
        kind: _,
        is_awaited: _,
    } = service;
    revisions.iter_mut().filter_map(|it| it.update.as_mut()).for_each(update);
    let earlier = revisions.iter_mut().filter_map(|it| it.spec.as_mut());
    for spec in spec.iter_mut().chain(earlier) {
        spec.task.iter_mut().for_each(task_spec);
        spec.annotations.iter_mut().for_each(readiness_command);
    }
}

/// The command often has the password of a database.
fn readiness_command(service: &mut v1::Annotations) {
    service.labels.get_mut(readiness::COMMAND_LABEL).into_iter().for_each(String::clear);
    if let Some(check) = service.fields.as_mut().and_then(|it| it.readiness.as_mut()) {
        check.command.clear();
    }
}

pub(crate) fn template(template: &mut v1::Template) {
    template.spec.iter_mut().for_each(task_spec);
    template.service_annotations.iter_mut().for_each(readiness_command);
}

/// For a task that has its own template, and for one that shares it.
pub(crate) fn task(task: &mut v1::Task) {
    if let Some(v1::task::Template::Own(own)) = &mut task.template {
        template(own);
    }
    task.status.iter_mut().for_each(|it| fault(it.fault.iter_mut().chain(&mut it.warnings)));
}

/// Removes what other programs printed. A health check, for example, may repeat a password.
pub(crate) fn fault<'a>(faults: impl IntoIterator<Item = &'a mut v1::Fault>) {
    for fault in faults {
        fault.output.clear();
        self::fault(fault.cause.as_deref_mut());
    }
}

/// The command before a backup, like a health check, may print a password.
pub(crate) fn volume(listed: &mut v1::ListedVolume) {
    fault(listed.faults.iter_mut().chain(&mut listed.problem).chain(&mut listed.standby_problem));
    let activity = listed.volume.as_mut().and_then(|it| it.activity.as_mut());
    for outcome in activity.into_iter().flat_map(|it| &mut it.outcomes) {
        fault(outcome.fault.iter_mut().chain(&mut outcome.warnings));
    }
}

pub(crate) fn health(health: &mut v1::ContainerHealth) {
    health.log.iter_mut().for_each(|probe| probe.output.clear());
}

pub(crate) fn deployment(view: &mut v1::DeploymentView) {
    view.failures.iter_mut().for_each(|it| fault(&mut it.fault));
    view.services.iter_mut().for_each(|it| fault(&mut it.waits_for));
}

/// Removes the output from a problem's fault, and from the text that quotes that fault.
pub(crate) fn problem(problem: &mut v1::Problem) {
    let Some(whole) = problem.fault.clone().map(Fault::from) else { return };
    fault(&mut problem.fault);
    for output in whole.chain().map(|it| &it.output).filter(|it| !it.is_empty()) {
        let quote = format!(": {output}");
        let without = problem.text.replace(&quote, "");
        if without == problem.text {
            // The text has a shortened form of the output, so none of it is safe.
            problem.text = format!("{}: {}", problem.object, whole.without_output());
            return;
        }
        problem.text = without;
    }
}

pub(crate) fn progress(answer: &mut v1::GetServiceResponse) {
    let Some(progress) = &mut answer.progress else { return };
    fault(&mut progress.failure);
    fault(progress.slots.iter_mut().flat_map(|slot| &mut slot.fault));
    progress.failed_update.iter_mut().chain(&mut progress.rolling_back).for_each(update);
}

fn update(status: &mut v1::UpdateStatus) {
    fault(status.cause.iter_mut().chain(&mut status.obstacle));
}

pub(crate) fn plain_container(container: &mut v1::LocalContainer) {
    container.task.iter_mut().for_each(task);
    container.health.iter_mut().for_each(health);
    if let Some(request) = &mut container.settings {
        request.spec.iter_mut().for_each(task_spec);
        request.options.iter_mut().for_each(|it| option_values(&mut it.annotations));
    }
}

/// The configuration document of an image, without the values of its environment and without its build
/// steps, which repeat them.
pub(crate) fn image_document(document: &mut Vec<u8>) {
    use serde_json::{Map, Value};
    const FIELDS: [&str; 7] =
        ["architecture", "os", "variant", "created", "author", "config", "rootfs"];
    let mut fields: Map<String, Value> = serde_json::from_slice(document).unwrap_or_default();
    fields.retain(|key, _| FIELDS.contains(&key.as_str()));
    let env = fields.get_mut("config").and_then(|it| it.get_mut("Env")?.as_array_mut());
    for pair in env.into_iter().flatten() {
        if let Value::String(pair) = pair {
            env_value(pair);
        }
    }
    *document = Value::Object(fields).to_string().into_bytes();
}

/// The settings of the cluster, without the addresses and options of its servers.
pub(crate) fn cluster(cluster: &mut v1::ClusterView) {
    cluster.backup = None;
    cluster.restored = None;
    let Some(spec) = &mut cluster.spec else { return };
    let v1::ClusterSpec {
        ca,
        default_log_driver,
        backup,
        https,
        annotations: _,
        task_history_limit: _,
        raft: _,
        heartbeat_period_ns: _,
        autolock: _,
        node_stop_grace_ns: _,
        network_key_period_ns: _,
        rebalance: _,
        no_rebalance_on_return: _,
        encrypt_networks: _,
        stack_quota: _,
    } = spec;
    *backup = None;
    // Every user may log in to the web page, so its name stays.
    *https = https.take().map(|it| v1::HttpsConfig { ui_host: it.ui_host, ..Default::default() });
    default_log_driver.iter_mut().for_each(|it| option_values(&mut it.options));
    ca.iter_mut().for_each(|it| it.external_cas.clear());
}
