//! Builds the OCI specification of a container: Docker's defaults, then the image's settings, then
//! those of the container.
//!
//! There is one file per part of the specification. The result depends only on the configuration,
//! the image and the facts in [`host`], and nothing is changed on the host. If the host cannot
//! provide a setting, the error names its field.

mod capabilities;
mod cgroup;
mod confine;
mod devices;
mod host;
mod limits;
mod mounts;
mod process;
mod seccomp;
mod sysctls;

use std::path::{Path, PathBuf};

use oci_spec::OciSpecError;
use oci_spec::runtime::{
    LinuxBuilder, LinuxNamespace, LinuxNamespaceBuilder, LinuxNamespaceType, RootBuilder, Spec,
    SpecBuilder,
};
use swarm_types::defaults::{MASKED_PATHS, READ_ONLY_PATHS};

use super::user::Identity;
use super::{ContainerConfig, Network, Seccomp};
use crate::Error;
use crate::image::ImageConfig;
pub(crate) use capabilities::ALL as CAPABILITIES;
pub use cgroup::CgroupSupport;
pub(super) use host::HostFeatures;
pub(super) use limits::resources;
pub(super) use mounts::{Planned, Source, root_propagation};
pub(crate) use process::{merge_env, without_init};
pub(super) use sysctls::has_ipc_sysctl;

/// Input of a specification.
#[derive(Debug)]
pub(super) struct Parts<'a> {
    pub(super) config: &'a ContainerConfig,
    pub(super) image: &'a ImageConfig,
    pub(super) identity: &'a Identity,
    /// The container's cgroup path, absolute within each hierarchy.
    pub(super) cgroup: &'a Path,
    /// Program for containers that ask for an init.
    pub(super) init: &'a Path,
    /// The configured mounts, with their resolved sources.
    pub(super) mounts: &'a [Planned],
    pub(super) host: &'a HostFeatures,
}

pub(super) fn build(parts: &Parts<'_>) -> Result<Spec, Error> {
    let Parts { config, host, .. } = *parts;
    let bounding = capabilities::bounding(config, host)?;
    let devices = devices::devices(config)?;
    let paths = |own: &Option<Vec<String>>, default| {
        if config.privileged { Vec::new() } else { own.clone().unwrap_or(default) }
    };
    let mut linux = LinuxBuilder::default()
        .cgroups_path(parts.cgroup)
        .resources(limits::resources(config.resources, &config.cgroup, devices.rules, host)?)
        .devices(devices.nodes)
        .namespaces(namespaces(config, host).map_err(built)?)
        .sysctl(sysctls::sysctls(config, host)?)
        .masked_paths(paths(&config.masked_paths, masked(host)))
        .readonly_paths(paths(&config.read_only_paths, READ_ONLY_PATHS.map(String::from).to_vec()));
    let is_free = config.privileged && config.seccomp == Seccomp::Default;
    let wanted = if is_free { &Seccomp::Unconfined } else { &config.seccomp };
    if let Some(seccomp) = seccomp::filter(wanted, &bounding, host)? {
        linux = linux.seccomp(seccomp);
    }
    if let Some(propagation) = root_propagation(parts.mounts) {
        linux = linux.rootfs_propagation(propagation);
    }
    if let Some(label) = confine::mount_label(config, host)? {
        linux = linux.mount_label(label);
    }
    let root = RootBuilder::default().path("rootfs").readonly(config.read_only);
    let spec = SpecBuilder::default()
        .version("1.0.2")
        .process(process::process(parts, &bounding)?)
        .root(root.build().map_err(built)?)
        .mounts(mounts::mounts(parts)?)
        .linux(linux.build().map_err(built)?);
    let mut spec = spec.build().map_err(built)?;
    // The builder sets a host name by default, which would need a UTS namespace.
    spec.set_hostname(config.hostname.clone()).set_domainname(None);
    spec.set_annotations(Some(config.annotations.clone().into_iter().collect()));
    Ok(spec)
}

/// Paths that a container must not read. Counters of interrupts or throttling reveal what other
/// containers do.
fn masked(host: &HostFeatures) -> Vec<String> {
    MASKED_PATHS.iter().copied().map(String::from).chain(host.throttling.iter().cloned()).collect()
}

/// The builders of the specification fail only if a required field is missing.
fn built(why: OciSpecError) -> Error {
    bad("spec", why.to_string())
}

fn bad(field: &'static str, why: impl Into<String>) -> Error {
    Error::BadConfig { field, why: why.into() }
}

fn namespaces(
    config: &ContainerConfig,
    host: &HostFeatures,
) -> Result<Vec<LinuxNamespace>, OciSpecError> {
    let mut kinds = vec![LinuxNamespaceType::Mount];
    if !config.host_pid {
        kinds.push(LinuxNamespaceType::Pid);
    }
    if !config.host_ipc {
        kinds.push(LinuxNamespaceType::Ipc);
    }
    if config.hostname.is_some() {
        kinds.push(LinuxNamespaceType::Uts);
    }
    // As in Docker: with cgroup v1 the container sees the hierarchy, with v2 only its own part.
    if config.own_cgroup_namespace.unwrap_or(host.unified_cgroups) {
        kinds.push(LinuxNamespaceType::Cgroup);
    }
    let own = kinds.into_iter().map(|kind| LinuxNamespaceBuilder::default().typ(kind).build());
    let joined = |path: &PathBuf| {
        let namespace = LinuxNamespaceBuilder::default().typ(LinuxNamespaceType::Network);
        namespace.path(path.clone()).build()
    };
    match &config.network {
        Network::Host => own.collect(),
        Network::Netns(path) => own.chain([joined(path)]).collect(),
    }
}

#[cfg(test)]
mod tests;
