//! The errors of this crate.

use std::path::PathBuf;
use std::time::Duration;

use swarm_storage::volumes;

use crate::archive::error::BadArchive;
use crate::registry::error::RegistryError;

/// Something does not fit on the disk. The part that was written is removed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "not enough disk space: {what} would leave less than {limit} free in {}; {}",
    .dir.display(),
    space_advice(.holders.as_deref())
)]
pub struct DiskFull {
    /// The thing that was written, such as `layer sha256:...`.
    pub what: String,
    /// The room that stays free, such as `512 MiB`.
    pub limit: String,
    /// Directory on the full file system.
    pub dir: PathBuf,
    /// What holds that file system's space, as a list of kinds and sizes; `None` if that is not known.
    pub holders: Option<String>,
}

fn space_advice(holders: Option<&str>) -> String {
    let remedy =
        "remove unused images (`swarm image prune --all`) or volumes, or use a larger disk";
    match holders {
        Some(holders) => format!("the disk holds {holders}: see `swarm doctor`, {remedy}"),
        None => remedy.to_owned(),
    }
}

/// Errors of the runtime, with one variant for each case that callers handle differently.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no such container.
    #[error("no container {id}")]
    NotFound {
        /// The container.
        id: String,
    },
    /// There is no such file in the container. Clients know the first words from Docker.
    #[error("Could not find the file {path} in the container")]
    FileMissing {
        /// The path that was asked for.
        path: String,
    },
    /// The container has no process. It never started, or the exit status was lost with its shim.
    /// [`crate::Runtime::containers`] shows which of the two.
    #[error("container {id} has no process")]
    NoProcess {
        /// The container.
        id: String,
    },
    /// Copies of the container's volumes kept it frozen for longer than a call waits.
    #[error(
        "container {id} is still frozen for a copy of its volumes after {} s: try again",
        .waited.as_secs()
    )]
    Frozen {
        /// The container.
        id: String,
        /// How long the call waited for the thaw.
        waited: Duration,
    },
    /// The container ran before; a container runs once. Remove it and make another.
    #[error("container {id} ran already")]
    AlreadyRan {
        /// The container.
        id: String,
    },
    /// The process could not be started, and trying again will not help.
    #[error("start container {id}: {why}")]
    NotStarted {
        /// The container.
        id: String,
        /// Message of the OCI runtime, such as a command that is not in the image.
        why: String,
    },
    /// A command could not be run in the container.
    #[error("run a command in container {id}: {why}")]
    NotExecuted {
        /// The container.
        id: String,
        /// 127 when there is no such command, 126 when it cannot be run.
        code: u32,
        /// Message of the OCI runtime.
        why: String,
    },
    /// The image is missing or not unpacked. Load or pull it first.
    #[error("no image {reference}")]
    ImageMissing {
        /// The full name that was looked up.
        reference: String,
    },
    /// The image cannot be removed now.
    #[error("conflict: {why}")]
    ImageUsed {
        /// The container that uses it, or the images that match. Scripts search for Docker's words in it.
        why: String,
    },
    /// A registry request failed.
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// The disk is full. Free some space, or use another node.
    #[error(transparent)]
    DiskFull(#[from] DiskFull),
    /// Not an image reference.
    #[error("{why}: the image name is {reference:?}")]
    BadReference {
        /// The reference as given.
        reference: String,
        /// The syntax error.
        why: String,
    },
    /// This node keeps no output of the container.
    #[error("the output of container {id} is not kept on this node")]
    NoLogs {
        /// The container.
        id: String,
    },
    /// The configuration cannot be met with this image.
    #[error("{field}: {why}")]
    BadConfig {
        /// Field of [`crate::ContainerConfig`].
        field: &'static str,
        /// Why the image or this host cannot satisfy it.
        why: String,
    },
    /// The source of a bind mount does not exist on this host.
    #[error("bind source path does not exist: {}", .0.display())]
    BindSourceMissing(std::path::PathBuf),
    /// A volume is missing, in use or invalid, or its pool cannot be used.
    #[error(transparent)]
    Volume(volumes::Error),
    /// A container that is giving up a volume or host path still writes to it. Start again later.
    #[error("container {container} still writes to {storage}")]
    StorageInUse {
        /// The human-readable name of that container.
        container: String,
        /// Such as `volume shop_pg` or `/srv/pg`.
        storage: String,
    },
    /// Another database server has the volume or host path.
    #[error("{storage} belongs to the database server {container}")]
    SecondServer {
        /// The id of that server's container.
        id: String,
        /// Its human-readable name.
        container: String,
        /// As in [`Self::StorageInUse`].
        storage: String,
    },
    /// The archive was refused, and nothing of it was stored.
    #[error("bad image archive")]
    BadArchive(#[from] BadArchive),
    /// containerd cannot be reached now. It may come back: try again later.
    #[error("containerd does not answer ({call})")]
    Unavailable {
        /// The call.
        call: &'static str,
    },
    /// No answer in time; the outcome is unknown. Every call may be made again.
    #[error("no answer to {call} within {} s", .waited.as_secs())]
    TimedOut {
        /// The call.
        call: &'static str,
        /// How long this side waited.
        waited: Duration,
    },
    /// containerd refused.
    #[error("{call}: {}", .status.message())]
    Containerd {
        /// The call.
        call: &'static str,
        /// containerd's answer.
        status: Box<tonic::Status>,
    },
    /// An operation on this host failed.
    #[error("{doing}")]
    Io {
        /// The failed action.
        doing: &'static str,
        /// The kernel's error.
        #[source]
        source: std::io::Error,
    },
}

impl From<volumes::Error> for Error {
    fn from(error: volumes::Error) -> Self {
        match error {
            volumes::Error::TimedOut { call, waited } => Self::TimedOut { call, waited },
            volumes::Error::Io { doing, source } => Self::Io { doing, source },
            volumes::Error::Host(error) => match error.downcast() {
                Ok(own) => *own,
                Err(other) => Self::Volume(volumes::Error::Host(other)),
            },
            error => Self::Volume(error),
        }
    }
}

impl From<Error> for volumes::Error {
    fn from(error: Error) -> Self {
        Self::Host(Box::new(error))
    }
}

impl Error {
    pub(crate) fn io(doing: &'static str) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::Io { doing, source }
    }

    /// As [`Self::io`], for a write that may have stopped at the reserve of the disk.
    pub(crate) fn of_write(doing: &'static str) -> impl FnOnce(std::io::Error) -> Self {
        move |source| source.downcast::<DiskFull>().map_or_else(Self::io(doing), Self::from)
    }

    pub(crate) fn is(&self, code: tonic::Code) -> bool {
        matches!(self, Self::Containerd { status, .. } if status.code() == code)
    }
}

/// Shortens the OCI runtime's message about a command that it cannot execute to the command and the
/// cause. The cause keeps its words, because Docker's clients choose exit code 126 or 127 by them.
pub(crate) fn plain_cause(message: &str) -> String {
    let Some((_, cause)) = message.split_once("exec: \"") else { return message.to_owned() };
    let cause = cause.trim_end_matches(": unknown").trim_end();
    // In `["redis-server --requirepass x"]`, the name of the program includes its arguments. They may hold a
    // password, and the runtime may repeat them before its last words.
    if let Some((command, _)) = cause.split_once("\": ")
        && let Some((program, _)) = command.split_once(' ')
        && let Some((_, why)) = cause.rsplit_once(": ")
    {
        return format!("cannot execute \"{program} ...\": {why}");
    }
    format!("cannot execute \"{cause}")
}

/// Treats the errors "not found" and "already exists" as success.
pub(crate) trait Tolerate<T>: Sized {
    /// `None` when the object is not there.
    fn or_absent(self) -> Result<Option<T>, Error>;
    /// `None` when the object is there already.
    fn or_present(self) -> Result<Option<T>, Error>;
}

impl<T> Tolerate<T> for Result<T, Error> {
    fn or_absent(self) -> Result<Option<T>, Error> {
        match self {
            Err(refusal) if refusal.is(tonic::Code::NotFound) => Ok(None),
            other => other.map(Some),
        }
    }

    fn or_present(self) -> Result<Option<T>, Error> {
        match self {
            Err(refusal) if refusal.is(tonic::Code::AlreadyExists) => Ok(None),
            other => other.map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_names_the_program_without_its_arguments() {
        for (cause, expected) in [
            (r#""/a": stat /a: no such file"#, r#""/a": stat /a: no such file"#),
            (r#""/a -p secret": stat /a -p secret: no such file"#, r#""/a ...": no such file"#),
            (r#""a -p secret": not found in $PATH"#, r#""a ...": not found in $PATH"#),
        ] {
            let message = format!("runc create failed: exec: {cause}: unknown");

            assert_eq!(plain_cause(&message), format!("cannot execute {expected}"));
        }
    }
}
