//! The spec of a container.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use swarm_types::apparmor;
use swarm_types::spec::container::{
    ContainerSpec, CredentialSpec, DnsConfig, HealthConfig, Isolation, Privileges, SeLinuxContext,
    Seccomp, Ulimit,
};
use swarm_types::spec::secret::{ConfigReference, FileTarget, SecretReference};

use super::ReadError;
use super::mount::mount;
use super::service::{invalid, word};
use crate::schema::container_spec as docker;
use crate::view::json::words;

const PATH: &str = "TaskTemplate.ContainerSpec";

pub(super) fn container(spec: docker::ContainerSpec) -> Result<ContainerSpec, ReadError> {
    let default = ContainerSpec::default();
    let isolations = [Isolation::Default, Isolation::Process, Isolation::HyperV];
    let docker::DnsConfig { nameservers, search, options } = spec.dns_config;
    let mounts = spec.mounts.iter().map(|it| mount(it, "TaskTemplate.ContainerSpec.Mounts"));
    let ulimits =
        spec.ulimits.into_iter().map(|it| Ulimit { name: it.name, soft: it.soft, hard: it.hard });
    Ok(ContainerSpec {
        image: spec.image,
        labels: spec.labels,
        command: spec.command,
        args: spec.args,
        hostname: spec.hostname,
        env: spec.env,
        dir: spec.dir,
        user: spec.user,
        groups: spec.groups,
        privileges: privileges(spec.privileges.unwrap_or_default())?,
        init: spec.init,
        stop_signal: spec.stop_signal,
        tty: spec.tty,
        open_stdin: spec.open_stdin,
        read_only: spec.read_only,
        mounts: mounts.collect::<Result<_, _>>()?,
        stop_grace_period: spec.stop_grace_period.map_or(default.stop_grace_period, |it| it.0),
        healthcheck: spec.healthcheck.as_ref().map(health),
        hosts: spec.hosts,
        dns: DnsConfig { nameservers, search, options },
        secrets: spec.secrets.into_iter().map(secret).collect::<Result<_, _>>()?,
        configs: spec.configs.into_iter().map(config).collect::<Result<_, _>>()?,
        isolation: word(PATH, "Isolation", &spec.isolation, &isolations, words::isolation)?,
        sysctls: spec.sysctls,
        capability_add: spec.capability_add,
        capability_drop: spec.capability_drop,
        ulimits: ulimits.collect(),
        oom_score_adj: spec.oom_score_adj,
        ..default
    })
}

pub(super) fn health(spec: &docker::HealthConfig) -> HealthConfig {
    HealthConfig {
        test: spec.test.clone(),
        interval: spec.interval.0,
        timeout: spec.timeout.0,
        retries: spec.retries,
        start_period: spec.start_period.0,
        start_interval: spec.start_interval.0,
    }
}

fn secret(spec: docker::SecretReference) -> Result<SecretReference, ReadError> {
    let id = spec
        .secret_id
        .parse()
        .map_err(|_| invalid(PATH, "Secrets.SecretID", "the id of a secret"))?;
    Ok(SecretReference { id, name: spec.secret_name, target: file(spec.file) })
}

fn config(spec: docker::ConfigReference) -> Result<ConfigReference, ReadError> {
    let id = spec
        .config_id
        .parse()
        .map_err(|_| invalid(PATH, "Configs.ConfigID", "the id of a config"))?;
    Ok(ConfigReference { id, name: spec.config_name, target: spec.file.map(file) })
}

fn file(spec: docker::FileTarget) -> FileTarget {
    FileTarget { name: spec.name, uid: spec.uid, gid: spec.gid, mode: spec.mode }
}

fn privileges(spec: docker::Privileges) -> Result<Privileges, ReadError> {
    let selinux = |docker::SeLinuxContext { disable, user, role, kind, level }| SeLinuxContext {
        disable,
        user,
        role,
        kind,
        level,
    };
    Ok(Privileges {
        credential_spec: credential(spec.credential_spec.unwrap_or_default())?,
        selinux: spec.selinux_context.map(selinux),
        seccomp: seccomp(&spec.seccomp.unwrap_or_default())?,
        apparmor_profile: apparmor_profile(&spec.app_armor.unwrap_or_default())?,
        no_new_privileges: spec.no_new_privileges,
    })
}

fn credential(spec: docker::CredentialSpec) -> Result<Option<CredentialSpec>, ReadError> {
    let kinds: [fn(String) -> CredentialSpec; 3] =
        [CredentialSpec::Config, CredentialSpec::File, CredentialSpec::Registry];
    let given = [spec.config, spec.file, spec.registry];
    let mut given = given.into_iter().zip(kinds).filter(|(value, _)| !value.is_empty());
    match (given.next(), given.next()) {
        (first, None) => Ok(first.map(|(value, kind)| kind(value))),
        _ => Err(invalid(
            PATH,
            "Privileges.CredentialSpec.Config",
            "one of Config, File and Registry",
        )),
    }
}

fn seccomp(spec: &docker::Seccomp) -> Result<Option<Seccomp>, ReadError> {
    match spec.mode.as_str() {
        "" => Ok(None),
        "default" => Ok(Some(Seccomp::Default)),
        "unconfined" => Ok(Some(Seccomp::Unconfined)),
        "custom" => match STANDARD.decode(&spec.profile) {
            Ok(profile) => Ok(Some(Seccomp::Custom(profile))),
            Err(_) => Err(invalid(PATH, "Privileges.Seccomp.Profile", "base64")),
        },
        _ => Err(invalid(PATH, "Privileges.Seccomp.Mode", "one of default, unconfined, custom")),
    }
}

fn apparmor_profile(spec: &docker::AppArmor) -> Result<String, ReadError> {
    let mode = |profile| if profile == apparmor::DEFAULT { "default" } else { "disabled" };
    let profiles = [apparmor::DEFAULT, apparmor::UNCONFINED];
    Ok(word(PATH, "Privileges.AppArmor.Mode", &spec.mode, &profiles, mode)?.to_owned())
}
