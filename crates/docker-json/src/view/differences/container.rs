//! The settings of a service's container.

use swarm_access::is_variable_name;
use swarm_types::cdi::DeviceRequest;
use swarm_types::provenance::BUILD_LABEL;
use swarm_types::spec::container::{
    ContainerSpec, CredentialSpec, Device, DnsConfig, HealthConfig, Privileges, SeLinuxContext,
    Seccomp, Ulimit,
};
use swarm_types::spec::mount::{BindOptions, Mount, MountKind, TmpfsOptions, VolumeOptions};
use swarm_types::spec::secret::{ConfigReference, FileTarget, SecretReference};

use super::Topic;
use super::settings::Settings;
use crate::view::json::words;

pub(super) fn add(all: &mut Settings, spec: &ContainerSpec) {
    #[rustfmt::skip]
    let ContainerSpec {
        image, labels, command, args, hostname, domain_name, env, dir, user, groups, privileges, init,
        stop_signal, tty, open_stdin, read_only, mounts, stop_grace_period, healthcheck, hosts, dns,
        secrets, configs, isolation, sysctls, capability_add, capability_drop, ulimits, oom_score_adj,
        privileged, devices, device_requests, network_mode, ipc, pid, userns_mode, shm_size_bytes,
        // Managers derive these from labels.
        shutdown_delay: _, stop_after_disconnect: _, api_role: _, container_name: _, literal_env: _,
        // It follows from the image.
        inspected: _,
        // Managers never return the login, and only commands such as `swarm debug` set the others.
        pull: _, attached: _, target_task: _,
    } = spec;
    all.text("image", image);
    all.map("container label", labels);
    all.summarize(&format!("container label {BUILD_LABEL}"), Topic::Named("image"));
    all.list("entrypoint", command);
    all.list("command", args);
    all.text("hostname", hostname);
    all.text("domainname", domain_name);
    for variable in env {
        let (name, value) = variable.split_once('=').unwrap_or((variable, "(unset)"));
        if is_variable_name(name) {
            all.value(&format!("environment {name}"), value);
        } else {
            all.set("environment", [variable]);
        }
    }
    all.text("working_dir", dir);
    all.text("user", user);
    all.set("group_add", groups);
    all.optional("init", *init);
    all.text("stop_signal", stop_signal);
    all.duration("stop_grace_period", *stop_grace_period);
    all.flag("tty", *tty);
    all.flag("stdin_open", *open_stdin);
    all.flag("read_only", *read_only);
    all.flag("privileged", *privileged);
    all.set("cap_add", capability_add);
    all.set("cap_drop", capability_drop);
    all.set("extra_hosts", hosts);
    all.text("isolation", words::isolation(*isolation));
    all.map("sysctl", sysctls);
    all.number("oom_score_adj", *oom_score_adj);
    all.text("network_mode", network_mode);
    all.text("ipc", ipc);
    all.text("pid", pid);
    all.text("userns_mode", userns_mode);
    all.size("shm_size", *shm_size_bytes);
    for Ulimit { name, soft, hard } in ulimits {
        all.value(&format!("ulimit {name}"), format!("{soft}:{hard}"));
    }
    add_dns(all, dns);
    add_privileges(all, privileges);
    add_devices(all, devices, device_requests);
    add_files(all, secrets, configs);
    healthcheck.iter().for_each(|it| add_health_check(all, it));
    mounts.iter().for_each(|it| add_mount(all, it));
}

fn add_dns(all: &mut Settings, dns: &DnsConfig) {
    let DnsConfig { nameservers, search, options } = dns;
    all.list("dns", nameservers);
    all.list("dns_search", search);
    all.set("dns_opt", options);
}

fn add_health_check(all: &mut Settings, check: &HealthConfig) {
    let HealthConfig { test, interval, timeout, retries, start_period, start_interval } = check;
    all.list("healthcheck.test", test);
    all.duration("healthcheck.interval", *interval);
    all.duration("healthcheck.timeout", *timeout);
    all.number("healthcheck.retries", *retries);
    all.duration("healthcheck.start_period", *start_period);
    all.duration("healthcheck.start_interval", *start_interval);
}

fn add_privileges(all: &mut Settings, privileges: &Privileges) {
    let Privileges { credential_spec, selinux, seccomp, apparmor_profile, no_new_privileges } =
        privileges;
    let credentials = credential_spec.as_ref().map(|it| match it {
        CredentialSpec::Config(name) => format!("config://{name}"),
        CredentialSpec::File(name) => format!("file://{name}"),
        CredentialSpec::Registry(name) => format!("registry://{name}"),
    });
    all.optional("credential_spec", credentials);
    if let Some(SeLinuxContext { disable, user, role, kind, level }) = selinux {
        let label =
            if *disable { "disable".to_owned() } else { format!("{user}:{role}:{kind}:{level}") };
        all.text("security_opt label", &label);
    }
    match seccomp {
        None => {}
        Some(Seccomp::Default) => all.text("security_opt seccomp", "default"),
        Some(Seccomp::Unconfined) => all.text("security_opt seccomp", "unconfined"),
        Some(Seccomp::Custom(profile)) => all.opaque("seccomp profile", profile),
    }
    all.text("security_opt apparmor", apparmor_profile);
    all.flag("security_opt no-new-privileges", *no_new_privileges);
}

fn add_devices(all: &mut Settings, devices: &[Device], requests: &[DeviceRequest]) {
    for Device { source, target, permissions } in devices {
        let parts = [source, target, permissions].map(String::as_str).join(":");
        all.set("devices", [parts.trim_end_matches(':')]);
    }
    for DeviceRequest { driver, count, ids, capabilities } in requests {
        let amount = match count {
            _ if !ids.is_empty() => ids.join(","),
            ..0 => "all".to_owned(),
            count => count.to_string(),
        };
        let text = format!("{amount} {} {driver}", capabilities.join(","));
        all.set("device reservations", [text.trim_end()]);
    }
}

fn add_files(all: &mut Settings, secrets: &[SecretReference], configs: &[ConfigReference]) {
    let mut add = |name: String, id: &str, target: Option<&FileTarget>| {
        let file = target.map(|FileTarget { name, uid, gid, mode }| {
            format!("{name} (owner {uid}:{gid}, mode {mode:04o})")
        });
        all.set(&name, [file.unwrap_or_else(|| "no file".to_owned())]);
        // A new version has the same name and another id.
        let mut parts = Settings::default();
        parts.opaque("data", id);
        all.parts(&name, parts);
    };
    for SecretReference { id, name, target } in secrets {
        add(format!("secret {name}"), id.as_str(), Some(target));
    }
    for ConfigReference { id, name, target } in configs {
        add(format!("config {name}"), id.as_str(), target.as_ref());
    }
}

fn add_mount(all: &mut Settings, mount: &Mount) {
    let Mount { kind, source, target, read_only, consistency, bind, volume, image_subpath, tmpfs } =
        mount;
    let name = format!("volume {target}");
    let mut text = match kind {
        MountKind::Volume if source.is_empty() => "anonymous".to_owned(),
        MountKind::Volume | MountKind::Bind => source.clone(),
        kind => format!("{} {source}", words::mount_kind(*kind)).trim_end().to_owned(),
    };
    text.extend(read_only.then_some(" (read-only)"));
    all.text(&name, &text);

    let mut parts = Settings::default();
    parts.text("consistency", words::consistency(*consistency));
    parts.text("image subpath", image_subpath);
    let BindOptions {
        propagation,
        non_recursive,
        create_mountpoint,
        read_only_non_recursive,
        read_only_force_recursive,
    } = bind.clone().unwrap_or_default();
    parts.text("propagation", propagation.name());
    parts.flag("non-recursive", non_recursive);
    parts.flag("create_host_path", create_mountpoint);
    parts.flag("writable submounts", read_only_non_recursive);
    parts.flag("read-only submounts", read_only_force_recursive);
    // Managers derive the fields from the labels.
    let VolumeOptions { no_copy, labels, subpath, driver, fields: _ } =
        volume.clone().unwrap_or_default();
    parts.flag("nocopy", no_copy);
    parts.map("label", &labels);
    parts.text("subpath", &subpath);
    parts.driver("driver", driver.as_ref());
    let TmpfsOptions { size_bytes, mode, options } = tmpfs.clone().unwrap_or_default();
    parts.size("size", size_bytes);
    parts.optional("mode", (mode != 0).then(|| format!("{mode:04o}")));
    parts.set("options", options.iter().map(|it| it.join("=")));
    all.parts(&name, parts);
}
