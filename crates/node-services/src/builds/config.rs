//! The container of a builder, and the files through which it gets the node's settings.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use swarm_runtime::{
    BindOptions, BuilderRegistries, CgroupSettings, ContainerConfig, File, Log, Mount, Resources,
    apparmor,
};
use tonic::Status;

use super::cache::Cache;
use super::{BuildHost, failed, network, registry};

/// The folder of the sockets in the builder.
pub(super) const RUN: &str = "/run/buildkit";
/// The folder of the unpacked contexts in the builder.
pub(super) const CONTEXTS: &str = "/contexts";
/// Selects the copies of contexts in a cache.
pub(super) const CONTEXT_FILTER: &str = "type==source.local";
/// A FIFO that only the daemon holds open for writing.
pub(super) const LIFELINE: &str = "lifeline";
/// The read returns when the daemon dies. When the first process exits, the kernel kills all build steps.
const COMMAND: &str = "(read -r _ </run/buildkit/lifeline; kill 1) & exec buildkitd";
/// BuildKit and runc apply an `AppArmor` profile only if they find this file system.
const SECURITYFS: &str = "/sys/kernel/security";
const PROXY_VARIABLES: [&str; 4] = ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY"];
const CA_BUNDLES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];
/// Processes and threads of the builder of a stack.
const MAX_STACK_PIDS: u64 = 8192;
/// Steps that the builder of a stack runs at the same time.
const MAX_STACK_STEPS: u32 = 8;

/// The settings that a builder reads only at startup.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Config {
    /// Digest of its image.
    pub(super) image: String,
    /// Whether `buildkitd` has a network of its own. `ADD URL` would otherwise reach the host's loopback.
    pub(super) is_confined: bool,
    pub(super) gateway: Ipv4Addr,
    apparmor_profile: &'static str,
    pub(super) registries: BuilderRegistries,
    /// Text by path in the builder.
    name_files: BTreeMap<&'static str, String>,
}

impl Config {
    /// Reads the present settings of the host.
    pub(super) async fn read(host: &BuildHost, stack: &str, image: String) -> Result<Self, Status> {
        let net = host.net.get().await.map_err(failed("connect the builder"))?;
        let is_confined = !stack.is_empty() || host.net.is_isolated().await;
        let of_host = |path| (path, fs::read_to_string(path).unwrap_or_default());
        let mut name_files = BTreeMap::from(["/etc/hosts", "/etc/resolv.conf"].map(of_host));
        // If the host has only the stub of systemd-resolved, BuildKit gives steps the second file.
        let path =
            if is_confined { "/etc/resolv.conf" } else { "/run/systemd/resolve/resolv.conf" };
        name_files.insert(path, swarm_agent::bridge_resolv_conf());
        let mut registries = host.runtime.builder_registries();
        if is_confined {
            for mirror in &registries.loopback_mirrors {
                let text =
                    format!("this builder cannot reach the mirror {mirror} on the host's loopback");
                registries.warnings.insert(text);
            }
        }
        Ok(Self {
            image,
            is_confined,
            gateway: net.gateway(),
            apparmor_profile: apparmor::default_profile().await.unwrap_or_default(),
            registries,
            name_files,
        })
    }

    /// Writes the files of the builder beside its cache, and returns its container without id and network.
    /// `mirror` serves the node's images.
    pub(super) fn container(
        &self,
        cache: &Cache,
        run_dir: &Path,
        mirror: &str,
    ) -> io::Result<ContainerConfig> {
        let bind = |source: PathBuf, target: &str, read_only| {
            fs::create_dir_all(&source)?;
            let options = BindOptions::default();
            io::Result::Ok(Mount::Bind { source, target: target.into(), read_only, options })
        };
        let mut mounts = vec![
            bind(cache.dir.join("buildkit"), "/var/lib/buildkit", false)?,
            bind(cache.contexts.clone(), CONTEXTS, true)?,
            bind(run_dir.to_owned(), RUN, false)?,
        ];
        if !self.apparmor_profile.is_empty() {
            mounts.push(bind(SECURITYFS.into(), SECURITYFS, true)?);
        }
        let names = PROXY_VARIABLES.into_iter().flat_map(|it| [it.to_owned(), it.to_lowercase()]);
        let proxy = names.filter_map(|name| Some(format!("{name}={}", std::env::var(&name).ok()?)));
        let pids = if cache.is_of_stack() { MAX_STACK_PIDS } else { 0 };
        Ok(ContainerConfig {
            name: "builder".into(),
            image: self.image.clone(),
            command: ["sh", "-c", COMMAND].map(String::from).into(),
            env: proxy.chain(["BUILDKIT_SETUP_CGROUPV2_ROOT=1".into()]).collect(),
            hostname: Some("builder".into()),
            // Services come first when memory or CPU time is short.
            resources: Resources { oom_score_adj: 1000, pids, ..Resources::default() },
            cgroup: CgroupSettings { cpu_shares: 512, ..CgroupSettings::default() },
            privileged: true,
            // `buildkitd` opens files of contexts and images, and such a file could be the device of a disk.
            without_host_devices: true,
            stack: cache.stack.clone(),
            mounts,
            files: self.write_files(&cache.dir, mirror)?,
            log: Log::Files { max_bytes: 1 << 20, max_files: 1 },
            ..ContainerConfig::default()
        })
    }

    fn write_files(&self, dir: &Path, mirror: &str) -> io::Result<Vec<File>> {
        let own = [
            ("/etc/buildkit/buildkitd.toml", self.buildkitd_toml(mirror)),
            ("/etc/buildkit/cni.json", network::CONFIG.into()),
            ("/opt/cni/bin/node", network::PLUGIN.into()),
            ("/opt/cni/bin/loopback", network::PLUGIN.into()),
            // BuildKit requires this file for a profile, but never runs it. The official image lacks it.
            ("/sbin/apparmor_parser", String::new()),
        ];
        let mut files = Vec::new();
        for (target, text) in self.name_files.clone().into_iter().chain(own) {
            let source = dir.join(target[1..].replace('/', "-"));
            fs::write(&source, text)?;
            fs::set_permissions(&source, Permissions::from_mode(0o700))?;
            files.push(File { source, target: target.into() });
        }
        let named = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
        let bundle = named.into_iter().chain(CA_BUNDLES.map(PathBuf::from)).find(|it| it.is_file());
        files.extend(bundle.map(|source| File { source, target: CA_BUNDLES[0].into() }));
        // A missing certificate fails only the builds that use its registry.
        for (at, source) in self.registries.files.iter().enumerate().filter(|it| it.1.is_file()) {
            files.push(File { source: source.clone(), target: BuilderRegistries::path(at) });
        }
        Ok(files)
    }

    /// The node limits the size of all caches together, so BuildKit only removes old copies of contexts.
    fn buildkitd_toml(&self, mirror: &str) -> String {
        let Self { gateway, apparmor_profile, .. } = self;
        let (entitlements, max_steps) =
            if self.is_confined { ("", MAX_STACK_STEPS) } else { ("'network.host'", 0) };
        let mut registries = self.registries.table.clone();
        registries.insert(registry::HOST.into(), toml::toml! { mirrors = [mirror] }.into());
        let registries = toml::toml! { registry = registries };
        format!(
            "insecure-entitlements = [{entitlements}]\n\
             [worker.containerd]\n\
             enabled = false\n\
             [worker.oci]\n\
             enabled = true\n\
             networkMode = 'cni'\n\
             apparmor-profile = '{apparmor_profile}'\n\
             max-parallelism = {max_steps}\n\
             [worker.oci.labels]\n\
             \"org.mobyproject.buildkit.worker.moby.host-gateway-ip\" = '{gateway}'\n\
             [[worker.oci.gcpolicy]]\n\
             filters = ['{CONTEXT_FILTER}']\n\
             keepDuration = '48h'\n\
             {registries}"
        )
    }
}
