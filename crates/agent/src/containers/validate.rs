//! Checks the settings of a container. Pure. The texts are those of the Docker Engine: tools match them.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_proto::v1::{CgroupSettings, ContainerNetwork, ContainerSettings, RestartMode};
use swarm_runtime::{CgroupSupport, Signal};
use swarm_types::spec::container::{ContainerSpec, HealthConfig};
use swarm_types::spec::mount::clean_target;
use swarm_types::spec::service::{PortConfig, ServiceSpec};
use swarm_types::spec::task::{Resources, TaskSpec};
use swarm_types::{IdSource, validate};

use crate::executor::config::HOST;
use crate::executor::host_options::RUNC;

/// The reason for the user.
type Checked = Result<(), String>;

const MIN_MEMORY_BYTES: i64 = 6 << 20;
/// The highest number in a list of CPUs, as in Docker.
const MAX_CPU: u32 = 8192;

/// Fails with the reason if the condition holds.
fn refuse(condition: bool, why: impl Into<String>) -> Checked {
    if condition { Err(why.into()) } else { Ok(()) }
}

/// Checks a request that has the defaults of its image.
pub(super) fn container(
    task: &TaskSpec,
    request: &ContainerSettings,
    host: &CgroupSupport,
) -> Checked {
    let Some(spec) = task.container() else { return Ok(()) };
    process(spec)?;
    let fault = spec.device_requests.iter().find_map(swarm_types::cdi::DeviceRequest::fault);
    refuse(fault.is_some(), fault.unwrap_or_default())?;
    spec.healthcheck.iter().try_for_each(health_check)?;
    namespaces(spec, request)?;
    gateway(&request.networks)?;
    let mut targets = BTreeSet::new();
    for target in spec.mounts.iter().filter_map(|mount| clean_target(&mount.target)) {
        refuse(!targets.insert(target.clone()), format!("Duplicate mount point: {target}"))?;
    }
    let ports = request.ports.iter().filter_map(|port| PortConfig::try_from(port.clone()).ok());
    for address in ports.filter_map(|port| port.host_ip) {
        refuse(
            address.is_ipv6() && address.is_loopback(),
            format!("not supported yet: a port on {address}: use 127.0.0.1"),
        )?;
    }
    let restarts = request.restart() != RestartMode::Unspecified;
    refuse(
        request.auto_remove && restarts,
        "can't create 'AutoRemove' container with restart policy",
    )?;
    limits(&task.resources, request, host)?;
    swarm_labels(task)
}

/// Whether a container may have this name.
pub(super) fn is_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
    let begins = name.bytes().next().is_some_and(|byte| byte.is_ascii_alphanumeric());
    begins && name.len() >= 2 && name.bytes().all(is_plain)
}

/// A gateway priority is accepted on a single network. The node does not use it to choose among several
/// networks.
pub(super) fn gateway(networks: &[ContainerNetwork]) -> Checked {
    refuse(
        networks.len() > 1 && networks.iter().any(|it| it.gateway_priority != 0),
        "not supported yet: GwPriority on a container with several networks: leave out gw-priority",
    )
}

fn process(spec: &ContainerSpec) -> Checked {
    let ContainerSpec { dir, stop_signal, oom_score_adj: score, .. } = spec;
    refuse(spec.command.is_empty() && spec.args.is_empty(), "no command specified")?;
    refuse(
        !dir.is_empty() && !dir.starts_with('/'),
        format!("the working directory '{dir}' is invalid, it needs to be an absolute path"),
    )?;
    let is_signal = stop_signal.is_empty() || stop_signal.parse::<Signal>().is_ok();
    refuse(!is_signal, format!("invalid signal: {stop_signal}"))?;
    for variable in &spec.env {
        let is_nameless = variable.is_empty() || variable.starts_with('=');
        refuse(is_nameless, format!("invalid environment variable: {variable}"))?;
    }
    refuse(spec.shm_size_bytes < 0, "SHM size can not be less than 0")?;
    refuse(
        !(-1000..=1000).contains(score),
        format!("Invalid value {score}, range for oom score adj is [-1000, 1000]"),
    )
}

fn health_check(check: &HealthConfig) -> Checked {
    for (name, time) in [
        ("Interval", check.interval),
        ("Timeout", check.timeout),
        ("StartPeriod", check.start_period),
        ("StartInterval", check.start_interval),
    ] {
        let is_short = !time.is_zero() && time < Duration::from_millis(1);
        refuse(is_short, format!("{name} in Healthcheck cannot be less than 1ms"))?;
    }
    Ok(())
}

fn namespaces(spec: &ContainerSpec, request: &ContainerSettings) -> Checked {
    let options = request.options.clone().unwrap_or_default();
    refuse(!spec.network_mode.is_empty(), "only a service can join the network of a service")?;
    refuse(spec.ipc == "none", "not supported yet: --ipc none: use private")?;
    for (name, mode, known) in [
        ("IPC", &spec.ipc, &["", HOST, "private", "shareable"][..]),
        ("PID", &spec.pid, &["", HOST]),
        ("user namespace", &spec.userns_mode, &["", HOST]),
        ("UTS", &options.uts, &["", HOST]),
        ("cgroup namespace", &options.cgroupns, &["", HOST, "private"]),
    ] {
        refuse(!known.contains(&mode.as_str()), format!("invalid {name} mode: {mode}"))?;
    }
    refuse(
        options.uts == HOST && !spec.hostname.is_empty(),
        "conflicting options: hostname and the UTS mode",
    )?;
    refuse(
        !request.network_of.is_empty() && (request.publish_all || !request.ports.is_empty()),
        "conflicting options: port publishing and the container type network mode",
    )?;
    // containerd would run any program that a path names.
    let runtime = options.runtime.as_str();
    let is_shim = runtime.contains('.') && !runtime.contains('/');
    refuse(
        !RUNC.contains(&runtime) && !is_shim,
        format!("unknown or invalid runtime name: {runtime}"),
    )
}

/// Checks the settings that `docker update` can change.
pub(super) fn limits(
    resources: &Resources,
    request: &ContainerSettings,
    host: &CgroupSupport,
) -> Checked {
    refuse(
        request.most_restarts != 0 && request.restart() != RestartMode::OnFailure,
        "invalid restart policy: maximum retry count can only be used with 'on-failure'",
    )?;
    let cgroup = request.options.as_ref().and_then(|it| it.cgroup.clone()).unwrap_or_default();
    memory(resources)?;
    cpu(resources.limits.nano_cpus, &cgroup, host)?;
    let weights =
        cgroup.device_io_weights.iter().map(|it| it.value).chain([cgroup.io_weight.into()]);
    let mut weights = weights.filter(|weight| *weight != 0);
    refuse(weights.any(|it| !(10..=1000).contains(&it)), "Range of blkio weight is from 10 to 1000")
}

fn memory(resources: &Resources) -> Checked {
    let limit = resources.limits.memory_bytes;
    let reserved = resources.reservations.memory_bytes;
    refuse(limit != 0 && limit < MIN_MEMORY_BYTES, "Minimum memory limit allowed is 6MB")?;
    refuse(
        limit > 0 && resources.swap_bytes.is_some_and(|swap| swap < -1),
        "Minimum memoryswap limit should be larger than memory limit, see usage",
    )?;
    refuse(
        limit == 0 && resources.swap_bytes.is_some(),
        "You should always set the Memory limit when using Memoryswap limit, see usage",
    )?;
    refuse(
        reserved != 0 && reserved < MIN_MEMORY_BYTES,
        "Minimum memory reservation allowed is 6MB",
    )?;
    refuse(
        limit > 0 && limit < reserved,
        "Minimum memory limit can not be less than memory reservation limit, see usage",
    )
}

fn cpu(nano_cpus: i64, cgroup: &CgroupSettings, host: &CgroupSupport) -> Checked {
    let CgroupSettings { cpu_quota_us: quota, cpu_period_us: period, cpu_shares: shares, .. } =
        *cgroup;
    refuse(
        nano_cpus > 0 && period > 0,
        "Conflicting options: Nano CPUs and CPU Period cannot both be set",
    )?;
    refuse(
        nano_cpus > 0 && quota > 0,
        "Conflicting options: Nano CPUs and CPU Quota cannot both be set",
    )?;
    let count = numbers(&host.cpus).map_or(0, |all| all.len());
    refuse(
        usize::try_from(nano_cpus)
            .ok()
            .is_none_or(|nanos| count > 0 && nanos > count * 1_000_000_000),
        format!(
            "Range of CPUs is from 0.01 to {count}.00, as there are only {count} CPUs available"
        ),
    )?;
    refuse(shares < 0, format!("invalid CPU shares ({shares}): value must be a positive integer"))?;
    refuse(
        period != 0 && !(1000..=1_000_000).contains(&period),
        "CPU cfs period can not be less than 1ms (i.e. 1000) or larger than 1s (i.e. 1000000)",
    )?;
    refuse((1..1000).contains(&quota), "CPU cfs quota can not be less than 1ms (i.e. 1000)")?;
    cpuset("cpus", "CPUs", &cgroup.cpuset_cpus, &host.cpus)?;
    cpuset("mems", "memory nodes", &cgroup.cpuset_mems, &host.memory_nodes)
}

fn cpuset(option: &str, noun: &str, wanted: &str, online: &str) -> Checked {
    let invalid =
        || format!("Invalid value {wanted} for cpuset {option}: invalid format: {wanted}");
    let is_available =
        numbers(wanted).ok_or_else(invalid)?.is_subset(&numbers(online).unwrap_or_default());
    refuse(
        !is_available,
        format!("Requested {noun} are not available - requested {wanted}, available: {online}"),
    )
}

/// Reads a list such as `0-3,7`.
fn numbers(list: &str) -> Option<BTreeSet<u32>> {
    let number = |text: &str| text.parse::<u32>().ok().filter(|number| *number <= MAX_CPU);
    let mut all = BTreeSet::new();
    for range in list.split_terminator(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        all.extend(Some(number(first)?..=number(last)?).filter(|it| !it.is_empty())?);
    }
    Some(all)
}

/// Removes the settings that this kernel lacks, as Docker does, and returns a warning for each.
pub(super) fn discard_unsupported(
    request: &mut ContainerSettings,
    host: &CgroupSupport,
) -> Vec<String> {
    let cgroup = request.options.get_or_insert_default().cgroup.get_or_insert_default();
    let mut lacking = Vec::new();
    if !host.oom_kill_disable && std::mem::take(&mut cgroup.oom_kill_disable) {
        lacking.push("OomKillDisable. OomKillDisable");
    }
    if !host.io_weight && std::mem::take(&mut cgroup.io_weight) != 0 {
        lacking.push("Block I/O weight or the cgroup is not mounted. Weight");
    }
    if !host.io_weight && !std::mem::take(&mut cgroup.device_io_weights).is_empty() {
        lacking.push("Block I/O weight_device or the cgroup is not mounted. Weight-device");
    }
    lacking.into_iter().map(|it| format!("Your kernel does not support {it} discarded.")).collect()
}

/// Validates only the label `swarm.api`, by the rules for services.
fn swarm_labels(spec: &TaskSpec) -> Checked {
    let service = ServiceSpec { task: spec.clone(), ..ServiceSpec::default() };
    let Err(invalid) = validate(service, &mut IdSource::system()) else { return Ok(()) };
    let mut broken = invalid.violations.into_iter();
    broken.find(|it| it.rule.0.starts_with("api-")).map_or(Ok(()), |it| Err(it.message))
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::mount::Mount;
    use swarm_types::spec::task::TaskRuntime;

    use super::*;

    fn host() -> CgroupSupport {
        CgroupSupport {
            cpus: "0-1".into(),
            memory_nodes: "0".into(),
            io_weight: true,
            oom_kill_disable: false,
        }
    }

    /// Checks a valid container after a change.
    fn check(change: impl FnOnce(&mut ContainerSpec, &mut ContainerSettings)) -> Checked {
        let mut spec = ContainerSpec { args: vec!["sh".into()], ..ContainerSpec::default() };
        let mut request = ContainerSettings::default();
        change(&mut spec, &mut request);
        let task =
            TaskSpec { runtime: TaskRuntime::Container(Box::new(spec)), ..TaskSpec::default() };
        container(&task, &request, &host())
    }

    #[track_caller]
    fn assert_refused(checked: Checked, words: &str) {
        let why = checked.unwrap_err();
        assert!(why.contains(words), "{why}");
    }

    #[test]
    fn name_has_two_plain_characters_or_more() {
        for name in ["db", "0a", "My_app.web-1"] {
            assert!(is_name(name), "{name}");
        }
        for name in ["", "a", "-a", "..", "a/b", "a b", "aé"] {
            assert!(!is_name(name), "{name}");
        }
    }

    #[test]
    fn process_that_cannot_start_is_refused() {
        assert_eq!(check(|spec, _| spec.oom_score_adj = 1000), Ok(()));
        assert_refused(check(|spec, _| spec.oom_score_adj = 1001), "oom score");
        assert_refused(check(|spec, _| spec.args.clear()), "no command");
        assert_refused(check(|spec, _| spec.dir = "app".into()), "absolute path");
        assert_refused(check(|spec, _| spec.stop_signal = "SIGNONE".into()), "invalid signal");
        assert_refused(check(|spec, _| spec.env.push("=1".into())), "environment variable");
        assert_refused(check(|spec, _| spec.pid = "private".into()), "invalid PID mode");
    }

    #[test]
    fn mount_points_are_compared_as_clean_paths() {
        let mount = |target: &str| Mount { target: target.into(), ..Mount::default() };
        let with = |target| check(|spec, _| spec.mounts = vec![mount("/data"), mount(target)]);

        assert_eq!(with("/data/sub"), Ok(()));
        assert_refused(with("/tmp/../data/"), "Duplicate mount point: /data");
    }

    #[test]
    fn runtime_is_never_a_path() {
        let with =
            |name: &str| check(|_, it| it.options.get_or_insert_default().runtime = name.into());

        assert_eq!(with("io.containerd.runsc.v1"), Ok(()));
        for name in ["/tmp/shim.v1", "./shim", "sh"] {
            assert_refused(with(name), "invalid runtime name");
        }
    }

    #[test]
    fn restart_policy_must_fit_the_other_settings() {
        let with = |mode: RestartMode, auto_remove| {
            check(|_, it| {
                it.restart = mode.into();
                it.most_restarts = 3;
                it.auto_remove = auto_remove;
            })
        };

        assert_eq!(with(RestartMode::OnFailure, false), Ok(()));
        assert_refused(with(RestartMode::OnFailure, true), "AutoRemove");
        assert_refused(with(RestartMode::Unspecified, false), "maximum retry count");
    }

    #[test]
    fn memory_limit_covers_reservation_and_swap() {
        let with = |limit: i64, reserved: i64, swap_bytes| {
            let mut resources = Resources { swap_bytes, ..Resources::default() };
            resources.limits.memory_bytes = limit << 20;
            resources.reservations.memory_bytes = reserved << 20;
            memory(&resources)
        };

        assert_eq!(with(6, 6, Some(-1)), Ok(()));
        assert_eq!(with(0, 7, None), Ok(()));
        assert_refused(with(5, 0, None), "limit allowed is 6MB");
        assert_refused(with(6, 7, None), "less than memory reservation");
        assert_refused(with(6, 0, Some(-2)), "larger than memory limit");
        assert_refused(with(0, 0, Some(1)), "always set the Memory limit");
    }

    #[test]
    fn cpus_must_exist_on_the_host() {
        let with = |nanos, set: &str| {
            let cgroup = CgroupSettings { cpuset_cpus: set.into(), ..CgroupSettings::default() };
            cpu(nanos, &cgroup, &host())
        };

        assert_eq!(with(2_000_000_000, "0,1"), Ok(()));
        assert_refused(with(2_000_000_001, ""), "only 2 CPUs");
        assert_refused(with(-1, ""), "Range of CPUs");
        assert_refused(with(0, "1-2"), "not available");
        for set in ["1-0", "0-", "a", "0-4000000000"] {
            assert_refused(with(0, set), "invalid format");
        }
    }

    #[test]
    fn only_settings_that_the_kernel_lacks_are_discarded() {
        let kept = CgroupSettings { io_weight: 100, ..CgroupSettings::default() };
        let mut request = ContainerSettings::default();
        request.options.get_or_insert_default().cgroup =
            Some(CgroupSettings { oom_kill_disable: true, ..kept.clone() });

        let warnings = discard_unsupported(&mut request, &host());

        assert_eq!(
            warnings,
            ["Your kernel does not support OomKillDisable. OomKillDisable discarded."]
        );
        assert_eq!(request.options.unwrap().cgroup, Some(kept));
    }
}
