//! Turns the options of `swarm run` into the request for the node.

use std::time::Duration;

use swarm_docker_json::view::json::words::BRIDGE;
use swarm_proto::v1::mount_notation::Form;
use swarm_proto::v1::{ContainerNetwork, ContainerSettings, MountNotation, Notation};
use swarm_types::cdi::DeviceRequest;
use swarm_types::defaults::STOP_GRACE_PERIOD;
use swarm_types::spec::Driver;
use swarm_types::spec::container::{ContainerSpec, DnsConfig, HealthConfig};
use swarm_types::spec::mount::Mount;
use swarm_types::spec::task::{
    Limits, NetworkAttachmentConfig, NetworkTarget, Resources, TaskRuntime, TaskSpec,
};
use swarm_types::text::grammar::{ShortVolume, security_options, tmpfs};

use super::options::{Attach, ContainerOptions, DeviceFlag, ProcessOptions};
use crate::flags::grammar;

/// The request for the node, without the containers whose namespaces the new one shares.
pub(super) fn request(
    process: &ProcessOptions,
    it: &ContainerOptions,
    attach: Attach,
    image: &str,
    command: &[String],
) -> anyhow::Result<ContainerSettings> {
    let mut notation = it.notation(attach);
    let container = ContainerSpec {
        image: image.to_owned(),
        command: process.entrypoint.iter().cloned().collect(),
        args: command.to_vec(),
        env: process.environment()?,
        dir: process.workdir.clone().unwrap_or_default(),
        user: process.user.clone().unwrap_or_default(),
        tty: attach.tty,
        open_stdin: attach.input,
        mounts: it.mounts(&mut notation)?,
        ..it.container()?
    };
    let (others, networks) = it.networks()?;
    let log = Driver {
        name: it.log_driver.clone().unwrap_or_default(),
        options: it.log_opt.iter().cloned().collect(),
    };
    let spec = TaskSpec {
        runtime: TaskRuntime::Container(Box::new(container)),
        resources: it.resources(),
        networks: others,
        log_driver: Some(log).filter(|log| *log != Driver::default()),
        ..TaskSpec::default()
    };
    let bindings = || it.publish.iter().flat_map(|ports| &ports.0);
    let ranges = bindings().filter(|it| it.last > it.port.published);
    let (restart, most_restarts) = it.restart.unwrap_or_default();
    Ok(ContainerSettings {
        name: it.name.trim_start_matches('/').to_owned(),
        spec: Some((&spec).into()),
        ports: bindings().map(|it| (&it.port).into()).collect(),
        port_ranges: ranges.map(|it| (it.port.published.into(), it.last.into())).collect(),
        exposed_ports: bindings()
            .map(|it| format!("{}/{}", it.port.target, it.port.protocol.as_str()))
            .collect(),
        publish_all: it.publish_all,
        restart: restart.into(),
        most_restarts,
        auto_remove: attach.remove,
        input_once: attach.input && !it.detach,
        networks,
        volumes: it.volume.iter().filter(|it| !it.contains(':')).cloned().collect(),
        notation: Some(notation),
        ..ContainerSettings::default()
    })
}

impl ContainerOptions {
    /// The sources of all mounts that may be paths of the host.
    pub(super) fn bind_sources(&self) -> impl Iterator<Item = &str> {
        let short = self.volume.iter().filter_map(|it| Some(it.split_once(':')?.0));
        short.chain(crate::remote::binds::sources(&self.mount))
    }

    fn container(&self) -> anyhow::Result<ContainerSpec> {
        let seconds =
            |seconds| Duration::from_secs(u32::try_from(seconds).unwrap_or(u32::MAX).into());
        let none = || HealthConfig { test: vec!["NONE".to_owned()], ..HealthConfig::default() };
        let mut devices = Vec::new();
        let mut device_requests = self.gpus.clone();
        for flag in self.device.iter().cloned() {
            match flag {
                DeviceFlag::Path(device) => devices.push(device),
                DeviceFlag::Cdi(name) => device_requests.push(DeviceRequest::named(vec![name])),
            }
        }
        Ok(ContainerSpec {
            labels: self.label.iter().cloned().collect(),
            hostname: self.hostname.clone().unwrap_or_default(),
            groups: self.group_add.clone(),
            privileges: security_options(&self.security_opt)?,
            init: self.init.then_some(true),
            stop_signal: self.stop_signal.clone().unwrap_or_default(),
            read_only: self.read_only,
            stop_grace_period: self.stop_timeout.map_or(STOP_GRACE_PERIOD, seconds),
            healthcheck: self.no_healthcheck.then(none),
            hosts: self.add_host.clone(),
            dns: DnsConfig {
                nameservers: self.dns.clone(),
                search: self.dns_search.clone(),
                options: self.dns_option.clone(),
            },
            sysctls: self.sysctl.iter().cloned().collect(),
            capability_add: self.cap_add.clone(),
            capability_drop: self.cap_drop.clone(),
            ulimits: self.ulimit.clone(),
            privileged: self.privileged,
            devices,
            device_requests,
            ipc: self.ipc.clone().filter(|it| !it.starts_with("container:")).unwrap_or_default(),
            pid: self.pid.clone().filter(|it| !it.starts_with("container:")).unwrap_or_default(),
            shm_size_bytes: self.shm_size.unwrap_or_default(),
            ..ContainerSpec::default()
        })
    }

    fn resources(&self) -> Resources {
        let limits = Limits {
            nano_cpus: self.cpus.unwrap_or_default(),
            memory_bytes: self.memory.unwrap_or_default(),
            pids: self.pids_limit.unwrap_or_default().max(0),
        };
        let mut resources = Resources { limits, ..Resources::default() };
        resources.set_memory_and_swap(self.memory_swap.unwrap_or_default());
        resources
    }

    fn notation(&self, attach: Attach) -> Notation {
        Notation {
            security_options: self.security_opt.clone(),
            network_mode: self.network.clone().unwrap_or_default(),
            has_stop_timeout: self.stop_timeout.is_some(),
            attach_stdin: attach.input && !self.detach,
            attach_stdout: !self.detach,
            attach_stderr: !self.detach,
            ..Notation::default()
        }
    }

    /// All mounts but anonymous volumes. Notes the form of each.
    fn mounts(&self, notation: &mut Notation) -> anyhow::Result<Vec<Mount>> {
        let mut mounts = self.mount.clone();
        let mut add = |mount: Mount, form: Form, mode: &str| {
            notation.mounts.insert(
                mount.target.clone(),
                MountNotation { form: form.into(), mode: mode.to_owned() },
            );
            mounts.push(mount);
        };
        for text in self.volume.iter().filter(|it| it.contains(':')) {
            let short = ShortVolume::split(text)?;
            let mut mount = short.mount()?;
            if mount.source.starts_with('.') {
                mount.source = grammar::absolute(&mount.source)?;
            }
            add(mount, Form::Short, short.options);
        }
        for text in &self.tmpfs {
            let (target, options) = text.split_once(':').unwrap_or((text, ""));
            add(tmpfs(target, options), Form::Tmpfs, "");
        }
        Ok(mounts)
    }

    /// The host's network or none, and the networks that the container joins.
    fn networks(&self) -> anyhow::Result<(Vec<NetworkAttachmentConfig>, Vec<ContainerNetwork>)> {
        let only =
            |target| vec![NetworkAttachmentConfig { target, ..NetworkAttachmentConfig::default() }];
        let others = match self.network.as_deref().unwrap_or(BRIDGE) {
            "host" => only(NetworkTarget::Host),
            "none" => only(NetworkTarget::None),
            BRIDGE | "default" => Vec::new(),
            mode if mode.starts_with("container:") => Vec::new(),
            name => {
                let network = name.to_owned();
                let aliases = self.network_alias.clone();
                return Ok((
                    Vec::new(),
                    vec![ContainerNetwork { network, aliases, ..ContainerNetwork::default() }],
                ));
            }
        };
        anyhow::ensure!(
            self.network_alias.is_empty(),
            "--network-alias needs a user-defined network: create one, and name it with --network"
        );
        Ok((others, Vec::new()))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        process: ProcessOptions,
        #[command(flatten)]
        container: ContainerOptions,
    }

    #[test]
    fn options_become_a_spec() {
        let line = "run -e A=1 --entrypoint /run --restart on-failure:3 -v data:/d -v /own -v ./x:/x:ro \
                    --network back --network-alias db -p 127.0.0.1:8000-8009:80 -p 53/udp";
        let line = Line::try_parse_from(line.split_whitespace()).unwrap();

        let request =
            request(&line.process, &line.container, Attach::default(), "web:1", &[]).unwrap();

        let spec = TaskSpec::try_from(request.spec.unwrap()).unwrap();
        let container = spec.container().unwrap();
        assert_eq!(
            (container.env.join(" "), container.command.join(" ")),
            ("A=1".into(), "/run".into())
        );
        let [data, relative] = &container.mounts[..] else { panic!("{:?}", container.mounts) };
        assert_eq!((data.source.as_str(), relative.read_only), ("data", true));
        assert!(relative.source.starts_with('/') && relative.source.ends_with("/x"));
        assert_eq!((request.volumes, request.most_restarts), (vec!["/own".to_owned()], 3));
        assert_eq!(request.networks[0].aliases, ["db"]);
        assert_eq!(request.exposed_ports, ["80/tcp", "53/udp"]);
        assert_eq!(request.port_ranges, [(8000, 8009)].into());
    }
}
