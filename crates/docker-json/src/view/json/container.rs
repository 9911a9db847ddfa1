//! A container's spec as Docker's API shows it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use swarm_types::apparmor;
use swarm_types::spec::container::{
    ContainerSpec, CredentialSpec, DnsConfig, HealthConfig, Privileges, SeLinuxContext, Seccomp,
};
use swarm_types::spec::mount::Mount;
use swarm_types::spec::secret::{ConfigReference, FileTarget, SecretReference};

use super::words;
use crate::schema::nanos::Nanos;
use crate::schema::{self, Empty, Ulimit, container_spec as docker};

pub(super) fn container(spec: &ContainerSpec) -> docker::ContainerSpec {
    let spec = spec.clone();
    let DnsConfig { nameservers, search, options } = spec.dns;
    let ulimits =
        spec.ulimits.into_iter().map(|it| Ulimit { name: it.name, soft: it.soft, hard: it.hard });
    docker::ContainerSpec {
        image: spec.image,
        labels: spec.labels,
        command: spec.command,
        args: spec.args,
        hostname: spec.hostname,
        env: spec.env,
        dir: spec.dir,
        user: spec.user,
        groups: spec.groups,
        privileges: Some(spec.privileges).filter(|it| *it != Privileges::default()).map(privileges),
        init: spec.init,
        stop_signal: spec.stop_signal,
        tty: spec.tty,
        open_stdin: spec.open_stdin,
        read_only: spec.read_only,
        mounts: spec.mounts.iter().map(mount).collect(),
        stop_grace_period: Some(Nanos(spec.stop_grace_period)),
        healthcheck: spec.healthcheck.as_ref().map(health),
        hosts: spec.hosts,
        dns_config: docker::DnsConfig { nameservers, search, options },
        secrets: spec.secrets.into_iter().map(secret).collect(),
        configs: spec.configs.into_iter().map(config).collect(),
        isolation: words::isolation(spec.isolation).to_owned(),
        sysctls: spec.sysctls,
        capability_add: spec.capability_add,
        capability_drop: spec.capability_drop,
        ulimits: ulimits.collect(),
        oom_score_adj: spec.oom_score_adj,
    }
}

fn secret(reference: SecretReference) -> docker::SecretReference {
    docker::SecretReference {
        file: file(reference.target),
        secret_id: reference.id.to_string(),
        secret_name: reference.name,
    }
}

fn config(reference: ConfigReference) -> docker::ConfigReference {
    docker::ConfigReference {
        runtime: reference.target.is_none().then_some(Empty {}),
        file: reference.target.map(file),
        config_id: reference.id.to_string(),
        config_name: reference.name,
    }
}

fn file(target: FileTarget) -> docker::FileTarget {
    docker::FileTarget { name: target.name, uid: target.uid, gid: target.gid, mode: target.mode }
}

fn privileges(privileges: Privileges) -> docker::Privileges {
    let none = docker::CredentialSpec::default();
    let credential_spec = privileges.credential_spec.map(|spec| match spec {
        CredentialSpec::Config(config) => docker::CredentialSpec { config, ..none },
        CredentialSpec::File(file) => docker::CredentialSpec { file, ..none },
        CredentialSpec::Registry(registry) => docker::CredentialSpec { registry, ..none },
    });
    let selinux = |SeLinuxContext { disable, user, role, kind, level }| docker::SeLinuxContext {
        disable,
        user,
        role,
        kind,
        level,
    };
    let seccomp = privileges.seccomp.map(|it| {
        let (mode, profile) = match it {
            Seccomp::Default => ("default", String::new()),
            Seccomp::Unconfined => ("unconfined", String::new()),
            Seccomp::Custom(profile) => ("custom", STANDARD.encode(profile)),
        };
        docker::Seccomp { mode: mode.to_owned(), profile }
    });
    // Docker's services have no form for another profile.
    let apparmor = match privileges.apparmor_profile.as_str() {
        apparmor::DEFAULT => Some("default"),
        apparmor::UNCONFINED => Some("disabled"),
        _ => None,
    };
    docker::Privileges {
        credential_spec,
        selinux_context: privileges.selinux.map(selinux),
        seccomp,
        app_armor: apparmor.map(|mode| docker::AppArmor { mode: mode.to_owned() }),
        no_new_privileges: privileges.no_new_privileges,
    }
}

pub(super) fn health(check: &HealthConfig) -> docker::HealthConfig {
    docker::HealthConfig {
        test: check.test.clone(),
        interval: Nanos(check.interval),
        timeout: Nanos(check.timeout),
        start_period: Nanos(check.start_period),
        start_interval: Nanos(check.start_interval),
        retries: check.retries,
    }
}

pub(super) fn mount(mount: &Mount) -> schema::mount::Mount {
    let mount = mount.clone();
    let subpath = Some(mount.image_subpath).filter(|it| !it.is_empty());
    schema::mount::Mount {
        kind: words::mount_kind(mount.kind).to_owned(),
        source: mount.source,
        target: mount.target,
        read_only: mount.read_only,
        consistency: words::consistency(mount.consistency).to_owned(),
        bind_options: mount.bind.map(|it| schema::mount::BindOptions {
            propagation: it.propagation.name().to_owned(),
            non_recursive: it.non_recursive,
            create_mountpoint: it.create_mountpoint,
            read_only_non_recursive: it.read_only_non_recursive,
            read_only_force_recursive: it.read_only_force_recursive,
        }),
        volume_options: mount.volume.map(|it| schema::mount::VolumeOptions {
            no_copy: it.no_copy,
            labels: it.labels,
            subpath: it.subpath,
            driver_config: it.driver.as_ref().map(Into::into),
        }),
        image_options: subpath.map(|subpath| schema::mount::ImageOptions { subpath }),
        tmpfs_options: mount.tmpfs.map(|it| schema::mount::TmpfsOptions {
            size_bytes: it.size_bytes,
            mode: it.mode,
            options: it.options,
        }),
        cluster_options: None,
    }
}
