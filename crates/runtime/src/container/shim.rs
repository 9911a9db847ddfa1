//! Ends shims that containerd has forgotten or that hang.
//!
//! If containerd 1.6 is killed while it starts a shim, it may not know the shim after its restart:
//! its clean-up fails if the shim's directory is still empty. The shim then waits forever for a
//! first call. Containerd removes the directory at its next start, when it finds no container for
//! it.

use std::fs;
use std::path::Path;

use rustix::process::{Pid, Signal, kill_process};

/// Command line options of a shim; each is followed by its value.
#[derive(Clone, Debug)]
pub(super) struct Shim {
    pub(super) namespace: String,
    pub(super) id: String,
    /// containerd's socket.
    pub(super) address: String,
}

impl Shim {
    /// Ends the shims of this container.
    pub(super) fn end(&self) {
        let Ok(processes) = fs::read_dir("/proc") else { return };
        for entry in processes.flatten() {
            let pid = entry.file_name().to_str().and_then(|name| name.parse().ok());
            let line = fs::read(entry.path().join("cmdline")).unwrap_or_default();
            if let Some(pid) = pid
                && self.is(&line)
            {
                tracing::info!(id = self.id, pid, "stopping an unusable shim");
                // An error means that the shim has ended in the meantime.
                if let Some(pid) = Pid::from_raw(pid) {
                    let _ = kill_process(pid, Signal::KILL);
                }
            }
        }
    }

    /// Whether a command line belongs to one of these shims. A zero byte ends each argument.
    fn is(&self, line: &[u8]) -> bool {
        let mut words = line.split(|byte| *byte == 0).filter_map(|it| str::from_utf8(it).ok());
        let program = words.next().and_then(|path| Path::new(path).file_name()?.to_str());
        let words: Vec<&str> = words.collect();
        let has = |option, value: &str| words.windows(2).any(|pair| pair == [option, value]);
        program.is_some_and(|name| name.starts_with("containerd-shim"))
            && has("-namespace", &self.namespace)
            && has("-id", &self.id)
            && has("-address", &self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_shims_of_this_container_are_meant() {
        let namespace = "swarm".into();
        let id = "one".into();
        let address = "/run/c.sock".into();
        let shim = Shim { namespace, id, address };
        let is = |line: &str| shim.is(line.replace(' ', "\0").as_bytes());

        assert!(is(
            "/usr/bin/containerd-shim-runc-v2 -namespace swarm -id one -address /run/c.sock"
        ));
        assert!(is("containerd-shim-runc-v2 -namespace swarm -address /run/c.sock -id one start"));
        assert!(!is("containerd-shim-runc-v2 -namespace swarm -id one2 -address /run/c.sock"));
        assert!(!is("containerd-shim-runc-v2 -namespace k8s.io -id one -address /run/c.sock"));
        assert!(!is("containerd-shim-runc-v2 -namespace swarm -id one -address /run/d.sock"));
        assert!(!is("vi -namespace swarm -id one -address /run/c.sock"));
        assert!(!is(""));
    }
}
