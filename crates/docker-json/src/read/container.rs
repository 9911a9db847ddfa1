//! The spec of a container.

use swarm_types::apparmor;
use swarm_types::spec::container::{
    ContainerSpec, CredentialSpec, DnsConfig, HealthConfig, Isolation, Privileges, SeLinuxContext,
    Seccomp, Ulimit,
};

use super::mount::mount;
use super::secret::{configs, secrets};
use super::{Object, ReadError};
use crate::view::json::words;

pub(super) fn container(spec: &Object<'_>) -> Result<ContainerSpec, ReadError> {
    let default = ContainerSpec::default();
    let isolations = [Isolation::Default, Isolation::Process, Isolation::HyperV];
    let grace = spec.some_duration("StopGracePeriod")?;
    Ok(ContainerSpec {
        image: spec.text("Image")?,
        labels: spec.map("Labels")?,
        command: spec.texts("Command")?,
        args: spec.texts("Args")?,
        hostname: spec.text("Hostname")?,
        env: spec.texts("Env")?,
        dir: spec.text("Dir")?,
        user: spec.text("User")?,
        groups: spec.texts("Groups")?,
        privileges: privileges(&spec.object("Privileges")?)?,
        init: spec.some_flag("Init")?,
        stop_signal: spec.text("StopSignal")?,
        tty: spec.flag("TTY")?,
        open_stdin: spec.flag("OpenStdin")?,
        read_only: spec.flag("ReadOnly")?,
        mounts: spec.objects("Mounts")?.iter().map(mount).collect::<Result<_, _>>()?,
        stop_grace_period: grace.unwrap_or(default.stop_grace_period),
        healthcheck: spec.some_object("Healthcheck")?.as_ref().map(health).transpose()?,
        hosts: spec.texts("Hosts")?,
        dns: dns(&spec.object("DNSConfig")?)?,
        secrets: secrets(spec)?,
        configs: configs(spec)?,
        isolation: spec.word("Isolation", &isolations, words::isolation)?.unwrap_or_default(),
        sysctls: spec.map("Sysctls")?,
        capability_add: spec.texts("CapabilityAdd")?,
        capability_drop: spec.texts("CapabilityDrop")?,
        ulimits: spec.objects("Ulimits")?.iter().map(ulimit).collect::<Result<_, _>>()?,
        oom_score_adj: spec.integer("OomScoreAdj")?,
        ..default
    })
}

fn dns(spec: &Object<'_>) -> Result<DnsConfig, ReadError> {
    Ok(DnsConfig {
        nameservers: spec.texts("Nameservers")?,
        search: spec.texts("Search")?,
        options: spec.texts("Options")?,
    })
}

fn ulimit(spec: &Object<'_>) -> Result<Ulimit, ReadError> {
    Ok(Ulimit {
        name: spec.text("Name")?,
        soft: spec.integer("Soft")?,
        hard: spec.integer("Hard")?,
    })
}

pub(super) fn health(spec: &Object<'_>) -> Result<HealthConfig, ReadError> {
    Ok(HealthConfig {
        test: spec.texts("Test")?,
        interval: spec.duration("Interval")?,
        timeout: spec.duration("Timeout")?,
        retries: spec.integer("Retries")?,
        start_period: spec.duration("StartPeriod")?,
        start_interval: spec.duration("StartInterval")?,
    })
}

fn privileges(spec: &Object<'_>) -> Result<Privileges, ReadError> {
    Ok(Privileges {
        credential_spec: credential(&spec.object("CredentialSpec")?)?,
        selinux: spec.some_object("SELinuxContext")?.as_ref().map(selinux).transpose()?,
        seccomp: spec.some_object("Seccomp")?.as_ref().map(seccomp).transpose()?.flatten(),
        apparmor_profile: apparmor_profile(&spec.object("AppArmor")?)?,
        no_new_privileges: spec.flag("NoNewPrivileges")?,
    })
}

fn credential(spec: &Object<'_>) -> Result<Option<CredentialSpec>, ReadError> {
    let kinds: [fn(String) -> CredentialSpec; 3] =
        [CredentialSpec::Config, CredentialSpec::File, CredentialSpec::Registry];
    let given = [spec.text("Config")?, spec.text("File")?, spec.text("Registry")?];
    let mut given = given.into_iter().zip(kinds).filter(|(value, _)| !value.is_empty());
    match (given.next(), given.next()) {
        (first, None) => Ok(first.map(|(value, kind)| kind(value))),
        _ => Err(spec.invalid("Config", "one of Config, File and Registry")),
    }
}

fn selinux(spec: &Object<'_>) -> Result<SeLinuxContext, ReadError> {
    Ok(SeLinuxContext {
        disable: spec.flag("Disable")?,
        user: spec.text("User")?,
        role: spec.text("Role")?,
        kind: spec.text("Type")?,
        level: spec.text("Level")?,
    })
}

fn seccomp(spec: &Object<'_>) -> Result<Option<Seccomp>, ReadError> {
    match spec.text("Mode")?.as_str() {
        "" => Ok(None),
        "default" => Ok(Some(Seccomp::Default)),
        "unconfined" => Ok(Some(Seccomp::Unconfined)),
        "custom" => Ok(Some(Seccomp::Custom(spec.bytes("Profile")?))),
        _ => Err(spec.invalid("Mode", "one of default, unconfined, custom")),
    }
}

fn apparmor_profile(spec: &Object<'_>) -> Result<String, ReadError> {
    let mode = |profile| if profile == apparmor::DEFAULT { "default" } else { "disabled" };
    let profile = spec.word("Mode", &[apparmor::DEFAULT, apparmor::UNCONFINED], mode)?;
    Ok(profile.unwrap_or_default().to_owned())
}
