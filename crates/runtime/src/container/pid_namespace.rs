//! Lets a container share the process ids of another one.

use containerd_client::services::v1::Container;
use oci_spec::runtime::LinuxNamespaceType;

use super::{Status, list};
use crate::{Error, Runtime};

impl Runtime {
    /// Points the container's next process at the namespace of `other`, which is new after each start of `other`.
    pub(super) async fn join_pid_namespace(
        &self,
        record: &Container,
        other: &str,
    ) -> Result<(), Error> {
        let pid = match self.status(other).await {
            Ok(Status::Running { pid } | Status::Paused { pid }) => pid,
            Ok(_) | Err(Error::NotFound { .. }) => {
                let why = "the container whose PID namespace it shares is not running: start that one first";
                return Err(Error::BadConfig { field: "pid", why: why.to_owned() });
            }
            Err(failure) => return Err(failure),
        };
        let mut spec = list::spec(record)?;
        let all = spec.linux_mut().as_mut().and_then(|linux| linux.namespaces_mut().as_mut());
        for namespace in all.into_iter().flatten().filter(|it| it.typ() == LinuxNamespaceType::Pid)
        {
            namespace.set_path(Some(format!("/proc/{pid}/ns/pid").into()));
        }
        self.store_spec(record, &spec).await
    }
}
