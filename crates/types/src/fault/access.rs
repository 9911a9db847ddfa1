//! Mounts that the user of a failed task may not use.
//!
//! The node checks owners and modes when a task fails. It cannot know whether the program needed the path,
//! so these faults only accompany the task's own.

use super::table::faults;
use super::{Detail, Fault};

faults! {
    /// A mount that the user of a failed task may not use. It is the cause of `non_zero_exit` or `unhealthy`.
    AccessFault {
        /// The task's user may not use a volume. `folder` is its place on the node.
        Volume "volume_denied" { denial: Box<Denial>, volume: String, node: String, folder: String }
            => denial.text(&format!("volume {volume} at ")),
            format!("run `chown -R {} {}` on node {node}", denial.user(), quoted(folder));
        /// The task's user may not use a volume that is still empty, or belongs to the task. Such a volume gets
        /// its owner from the image.
        NewVolume "new_volume_denied" { denial: Box<Denial> } => denial.text("the new volume at "),
            format!(
                "it gets its owner from the image: run the service as user {2}, or build an image with `RUN mkdir \
                 -p {0} && chown -R {1} {0}`",
                quoted(&denial.path),
                denial.user(),
                denial.owner
            );
        /// The task's user may not use the source of a bind mount. Swarm creates a missing folder as root.
        HostPath "host_path_denied" { denial: Box<Denial>, node: String, source: String }
            => denial.text("the bind mount at "), denial.host_advice(source, node);
        /// The task's user may not read a secret or a config. Without `uid` and `gid`, it belongs to root.
        Payload "payload_denied" { denial: Box<Denial>, kind: String, name: String }
            => denial.text(&format!("{kind} {name} at ")),
            format!("set `uid: \"{}\"` for it in the service's `{kind}s`", denial.uid);
        /// The task's user may not read a path that `swarm up` has bundled with its owner and mode.
        Bundle "bundle_denied" { denial: Box<Denial> } => denial.text(""),
            "run `chmod -R a+rX` on its source in the project, then `swarm up`";
    }
}

/// The owner and mode of a path, and a user whom they exclude.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Denial {
    /// The path in the container.
    pub path: String,
    /// Whether the user may read it, and only lacks the permission to write.
    pub may_read: bool,
    /// The user of the container's first process.
    pub uid: u32,
    /// Its primary group.
    pub gid: u32,
    /// The path's owner.
    pub owner: u32,
    /// The path's group.
    pub group: u32,
    /// The path's permission bits.
    pub mode: u32,
}

impl Denial {
    fn user(&self) -> String {
        format!("{}:{}", self.uid, self.gid)
    }

    fn text(&self, what: &str) -> String {
        let Self { path, uid, owner, group, mode, .. } = self;
        let verb = if self.may_read { "write to" } else { "read" };
        format!("user {uid} cannot {verb} {what}{path} (owner {owner}:{group}, mode {mode:04o})")
    }

    /// A path with content may belong to the host, which a new owner could break.
    fn host_advice(&self, source: &str, node: &str) -> String {
        if self.may_read {
            format!("run `chown {} {}` on node {node}", self.user(), quoted(source))
        } else {
            format!(
                "let user {} read {source} on node {node}, or change the service's `user`",
                self.uid
            )
        }
    }
}

/// A path as one word of a shell command.
fn quoted(path: &str) -> String {
    let is_plain = path.chars().all(|it| it.is_ascii_alphanumeric() || "/._-".contains(it));
    if is_plain { path.to_owned() } else { format!("'{}'", path.replace('\'', r"'\''")) }
}

impl Detail for Box<Denial> {
    fn write(&self, name: &str, fault: &mut Fault) {
        self.path.write(&format!("{name}.path"), fault);
        self.may_read.write(&format!("{name}.may_read"), fault);
        self.uid.write(&format!("{name}.uid"), fault);
        self.gid.write(&format!("{name}.gid"), fault);
        self.owner.write(&format!("{name}.owner"), fault);
        self.group.write(&format!("{name}.group"), fault);
        self.mode.write(&format!("{name}.mode"), fault);
    }

    fn read(name: &str, fault: &Fault) -> Option<Self> {
        let number = |part: &str| u32::read(&format!("{name}.{part}"), fault);
        Some(Self::new(Denial {
            path: String::read(&format!("{name}.path"), fault)?,
            may_read: bool::read(&format!("{name}.may_read"), fault)?,
            uid: number("uid")?,
            gid: number("gid")?,
            owner: number("owner")?,
            group: number("group")?,
            mode: number("mode")?,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::TaskFault;

    #[test]
    fn failure_names_owner_and_fix_except_for_docker_clients() {
        let path = "/run/secrets/key".to_owned();
        let denial = Box::new(Denial { path, uid: 1000, mode: 0o440, ..Denial::default() });
        let access = AccessFault::Payload { denial, kind: "secret".into(), name: "key".into() };

        let fault = TaskFault::NonZeroExit { exit_code: 1, access: Some(Box::new(access)) };

        assert_eq!(
            fault.message(),
            "task: non-zero exit (1): user 1000 cannot read secret key at /run/secrets/key (owner 0:0, \
             mode 0440); set `uid: \"1000\"` for it in the service's `secrets`"
        );
        assert_eq!(fault.docker_message(), "task: non-zero exit (1)");
        assert_eq!(TaskFault::from(fault.to_fault()), fault);
    }
}
