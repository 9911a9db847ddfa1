//! Settings below `/proc/sys`. Network settings are those of the calling thread's namespace.

use std::fs;
use std::io;

/// The value of a setting; `None` if the kernel does not have it.
pub(crate) fn read(name: &str) -> Option<String> {
    Some(fs::read_to_string(format!("/proc/sys/{name}")).ok()?.trim().to_owned())
}

/// Changes a setting. `Ok` if the kernel does not have it, for example a setting of IPv6 without
/// IPv6.
pub(crate) fn write(name: &str, value: &str) -> io::Result<()> {
    match fs::write(format!("/proc/sys/{name}"), value) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Sysctls of a task's namespace that apply to its new links.
pub(crate) const LINK_DEFAULTS: [(&str, &str); 3] = [
    ("net/ipv4/conf/all/rp_filter", "0"),
    ("net/ipv4/conf/default/rp_filter", "0"),
    ("net/ipv6/conf/default/disable_ipv6", "1"),
];
