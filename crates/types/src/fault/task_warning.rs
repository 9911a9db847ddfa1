//! What is wrong with a task that still runs.

use super::Output;
use super::table::faults;

faults! {
    /// A problem that doesn't stop a task.
    TaskWarning {
        /// The image has changed its files at a path where a volume is mounted. Only an empty volume gets an
        /// image's files, so the task sees the old ones. Only the update that changes them warns.
        ImageFilesHidden "image_files_hidden" { volume: String, path: String }
            => format!("the image's files in {path} have changed, but volume {volume} still has the old ones"),
            format!(
                "if the service needs the new files, copy them into the volume from another path when the \
                 container starts; remove the mount at {path} only if it holds no uploads or other data"
            );
        /// The image declares a `VOLUME` at which the service mounts nothing.
        EphemeralData "ephemeral_data" { paths: Vec<String> }
            => format!(
                "the data in {} is lost whenever a task is replaced, because the image declares a VOLUME \
                 there: mount a named volume to keep the data",
                paths.join(", ")
            );
        /// The node cannot ask the registry for the current build of a tag. The output is the registry's
        /// answer, or the connection error.
        ImageNotRefreshed "image_not_refreshed" { image: String, output: Output }
            => format!("the task uses the local image, which may be an old build of {image}");
        /// The node has the image only for another platform, and cannot pull its own.
        ForeignPlatform "foreign_platform" { image: String, platform: String }
            => format!("this node has {image} for {platform}, which is not its platform"),
            format!("remove it with `swarm image rm --force {image}`, or load the right one");
        /// A bind mount names a file or folder of the host's system, such as `/etc/timezone`, that this node lacks.
        /// Docker would create a folder there.
        SystemPathMissing "system_path_missing" { path: String }
            => format!("{path} is not mounted, because this node doesn't have it"),
            "remove that mount, or create the path on the node";
        /// The proxy should accept IPv6 clients, but its node cannot.
        NoProxyIpv6 "no_proxy_ipv6"
            => "--proxy-ipv6 has no effect on this node: it needs IPv6 on the host, and an MTU of at least 1280";
    }
}

impl TaskWarning {
    /// The warning for the paths of an image's `VOLUME` at which a service mounts nothing; `None` without any.
    #[must_use]
    pub fn of_unmounted(paths: Vec<String>) -> Option<Self> {
        (!paths.is_empty()).then_some(Self::EphemeralData { paths })
    }
}
