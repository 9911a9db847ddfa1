//! Properties of this host that affect specifications. Read once per container.

use std::fs::read_to_string;
use std::path::Path;

const CGROUPS: &str = "/sys/fs/cgroup";

/// Features of the host.
#[derive(Clone, Debug, Default)]
pub(in crate::container) struct HostFeatures {
    pub(super) name: String,
    /// Major and minor version of the kernel.
    pub(super) kernel: (u32, u32),
    /// Number of the highest capability the kernel knows.
    pub(super) last_capability: usize,
    /// Capabilities that this daemon lacks, for example because it runs in a container. It cannot
    /// give them to containers.
    pub(super) missing_capabilities: u64,
    /// Version 2 alone, neither version 1 nor both.
    pub(super) unified_cgroups: bool,
    /// Swap can be limited.
    pub(super) counts_swap: bool,
    /// Swappiness can be set per cgroup.
    pub(super) has_swappiness: bool,
    /// The kernel's list of `AppArmor` profiles; `None` without `AppArmor`.
    pub(super) apparmor_profiles: Option<String>,
    pub(super) selinux: bool,
    /// `/proc/self/mountinfo`. Read only for mount propagation, because it grows with every container.
    pub(super) mountinfo: String,
    /// Directories that count how often each processor was throttled.
    pub(super) throttling: Vec<String>,
    /// Host files that a container on the host's network also gets.
    pub(super) shared_files: Vec<&'static str>,
    /// Network sysctls that Docker relaxes by default.
    pub(super) open_sysctls: Vec<(&'static str, &'static str)>,
}

impl HostFeatures {
    /// Reads the table of mounts only for a container whose mounts propagate.
    pub(in crate::container) fn read(propagates: bool) -> Self {
        let text = |path: &str| read_to_string(path).unwrap_or_default();
        let there = |path: &&str| Path::new(path).exists();
        let name = rustix::system::uname().nodename().to_owned();
        let opened = [
            ("net.ipv4.ping_group_range", "0 2147483647"),
            ("net.ipv4.ip_unprivileged_port_start", "0"),
        ];
        let is_there =
            |(name, _): &(&str, &str)| Path::new("/proc/sys").join(name.replace('.', "/")).exists();
        Self {
            name: name.to_string_lossy().into_owned(),
            throttling: throttling(Path::new("/sys/devices/system/cpu")),
            kernel: kernel(&text("/proc/sys/kernel/osrelease")),
            last_capability: text("/proc/sys/kernel/cap_last_cap").trim().parse().unwrap_or(0),
            missing_capabilities: missing_capabilities(&text("/proc/self/status")),
            unified_cgroups: there(&"/sys/fs/cgroup/cgroup.controllers"),
            counts_swap: counts_swap(&text("/proc/self/cgroup")),
            has_swappiness: there(&"/sys/fs/cgroup/memory/memory.swappiness"),
            apparmor_profiles: crate::apparmor::loaded_profiles(),
            selinux: there(&"/sys/fs/selinux/enforce"),
            mountinfo: if propagates { text("/proc/self/mountinfo") } else { String::new() },
            shared_files: ["/etc/hosts", "/etc/resolv.conf"].into_iter().filter(there).collect(),
            open_sysctls: opened.into_iter().filter(is_there).collect(),
        }
    }
}

/// Directories `cpuN/thermal_throttle`, in the order of their names.
fn throttling(processors: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(processors).into_iter().flatten().flatten();
    let directories = entries.map(|entry| entry.path().join("thermal_throttle"));
    let mut found: Vec<String> =
        directories.filter(|it| it.is_dir()).map(|it| it.display().to_string()).collect();
    found.sort();
    found
}

/// Reads `6.1.0-18-amd64`.
fn kernel(release: &str) -> (u32, u32) {
    let mut numbers = release.trim().split(|c: char| !c.is_ascii_digit());
    let mut next = || numbers.next().and_then(|digits| digits.parse().ok()).unwrap_or(0);
    (next(), next())
}

fn missing_capabilities(status: &str) -> u64 {
    let bounding = status.lines().find_map(|line| line.strip_prefix("CapBnd:"));
    let bounding = bounding.and_then(|text| u64::from_str_radix(text.trim(), 16).ok());
    bounding.map_or(0, |bits| !bits)
}

/// runc refuses a bound on swap that it cannot set.
fn counts_swap(own: &str) -> bool {
    let own = own.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
    let unified = Path::new(CGROUPS).join(own).join("memory.swap.max");
    unified.exists() || Path::new(CGROUPS).join("memory/memory.memsw.limit_in_bytes").exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_read_up_to_the_minor_number() {
        assert_eq!(kernel("6.1.0-18-amd64\n"), (6, 1));
        assert_eq!(kernel("5.10"), (5, 10));
        assert_eq!(kernel(""), (0, 0));
    }

    #[test]
    fn every_processor_that_counts_its_throttling_is_found() {
        let processors = tempfile::tempdir().unwrap();
        for directory in ["cpu0/thermal_throttle", "cpu1/thermal_throttle", "cpu2", "cpufreq"] {
            std::fs::create_dir_all(processors.path().join(directory)).unwrap();
        }

        let found = throttling(processors.path());

        let expected =
            ["cpu0", "cpu1"].map(|it| processors.path().join(it).join("thermal_throttle"));
        assert_eq!(found, expected.map(|it| it.display().to_string()));
    }

    #[test]
    fn a_capability_is_missing_when_the_daemon_cannot_have_it() {
        assert_eq!(missing_capabilities("CapEff:\t0\nCapBnd:\tfffffffffffffffd\n"), 2);
        assert_eq!(missing_capabilities(""), 0);
    }
}
