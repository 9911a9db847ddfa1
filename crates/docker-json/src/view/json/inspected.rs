//! A container as `GET /containers/{id}/json` shows it.

use swarm_client::LocalTask;
use swarm_proto::v1::container_health;
use swarm_types::Timestamp;
use swarm_types::defaults::NO_STOP_TIMEOUT;

use super::instance::{container_state, exit_code, health};
use super::{Instance, Surroundings};
use crate::schema::{Config, Container, Empty, GraphDriver, Health, Probe, State, Time, Words};

/// Docker's name for containerd's snapshotter.
const STORAGE_DRIVER: &str = "overlayfs";

pub fn container(it: &Instance<'_>, around: &Surroundings) -> Container {
    let task = &it.local.task;
    let own = it.local.container.as_deref();
    let mut program = it.program().into_iter();
    let dir = own.map(|own| own.files_dir.as_str()).filter(|dir| !dir.is_empty());
    let file = |name| dir.map(|dir| format!("{dir}/{name}")).unwrap_or_default();
    let mac_address =
        it.settings.networks.first().map(|it| it.mac_address.clone()).unwrap_or_default();
    Container {
        id: task.id.to_hex(),
        created: task.meta.wall_created_at().into(),
        path: program.next().unwrap_or_default(),
        args: program.collect(),
        app_armor_profile: it.spec.privileges.apparmor_profile.clone(),
        state: state(it.local),
        image: it.image_id(around),
        resolv_conf_path: file("resolv.conf"),
        hostname_path: file("hostname"),
        hosts_path: file("hosts"),
        name: format!("/{}", task.docker_name()),
        restart_count: own.map_or(task.status.restarts, |own| own.restarts),
        driver: STORAGE_DRIVER,
        platform: "linux",
        host_config: it.host_config(around.cgroupns_mode),
        graph_driver: GraphDriver { name: STORAGE_DRIVER, ..GraphDriver::default() },
        mounts: it.mount_points(&around.volumes),
        config: Config { mac_address, ..it.config(&around.host_name) },
        network_settings: it.network_settings(&around.networks),
        ..Container::default()
    }
}

impl Instance<'_> {
    /// A container in the host's network has `host_name` by default.
    pub fn config(&self, host_name: &str) -> Config {
        let spec = self.spec.clone();
        let notation = &self.notation;
        let seconds = if spec.stop_grace_period < NO_STOP_TIMEOUT {
            i64::try_from(spec.stop_grace_period.as_secs()).unwrap_or(-1)
        } else {
            -1
        };
        Config {
            hostname: match spec.hostname.as_str() {
                "" if self.network_mode() == "host" => host_name.to_owned(),
                "" => self.local.task.default_hostname(),
                _ => spec.hostname,
            },
            domainname: spec.domain_name,
            user: spec.user,
            attach_stdin: notation.attach_stdin,
            attach_stdout: notation.attach_stdout,
            attach_stderr: notation.attach_stderr,
            exposed_ports: self.exposed_ports().map(|port| (port, Empty {})).collect(),
            tty: spec.tty,
            open_stdin: spec.open_stdin,
            stdin_once: self.settings.input_once,
            env: spec.env,
            cmd: Words::of(&spec.args),
            healthcheck: spec.healthcheck.as_ref().map(super::container::health),
            image: spec.image,
            volumes: self.settings.volumes.iter().map(|path| (path.clone(), Empty {})).collect(),
            working_dir: spec.dir,
            entrypoint: Words::of(&spec.command)
                .or(self.settings.no_entrypoint.then_some(Words::Many(Vec::new()))),
            network_disabled: notation.network_disabled,
            labels: spec.labels,
            stop_signal: spec.stop_signal,
            stop_timeout: notation.has_stop_timeout.then_some(seconds),
            ..Config::default()
        }
    }
}

fn state(local: &LocalTask) -> State {
    let task = &local.task;
    let status = container_state(local);
    let process = task.status.container.clone().unwrap_or_default();
    let (started_at, finished_at) = match &local.container {
        Some(own) => (Timestamp(own.started_at_ns), Timestamp(own.finished_at_ns)),
        None if status == "running" => (task.status.at, Timestamp(0)),
        None => (
            task.ran_at.latest_wall(),
            if status == "exited" { task.status.at } else { Timestamp(0) },
        ),
    };
    let or_never = |at: Timestamp| Time((at.0 != 0).then_some(at));
    let probe = |it: container_health::Probe| Probe {
        start: Timestamp(it.started_at_ns).into(),
        end: Timestamp(it.ended_at_ns).into(),
        exit_code: it.exit_code,
        output: it.output,
    };
    let known = local.health.clone().unwrap_or_default();
    let failing_streak = known.failing_streak;
    let log = known.log.into_iter().map(probe).collect();
    State {
        status,
        running: matches!(status, "running" | "paused" | "restarting"),
        paused: status == "paused",
        restarting: status == "restarting",
        oom_killed: process.out_of_memory,
        dead: false,
        pid: process.pid,
        exit_code: exit_code(task),
        error: task.status.docker_error(),
        started_at: or_never(started_at),
        finished_at: or_never(finished_at),
        health: health(local).map(|status| Health { status, failing_streak, log }),
    }
}
