//! Why a service cannot be a sidecar of another.

/// Why a service cannot join the namespaces of another.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SidecarRefusal {
    /// The sidecar would have more tasks than its primary.
    #[error(
        "too many replicas: each task joins one task of service {primary}, which has {limit}; \
         scale {primary} to {wanted} first"
    )]
    TooManyReplicas {
        /// The name of the service that it joins.
        primary: String,
        /// The primary's replicas.
        limit: u64,
        /// The sidecar's replicas.
        wanted: u64,
    },
    /// The primary doesn't exist.
    #[error("cannot join service {primary}: there is no such service")]
    NoPrimary {
        /// The name of the service that it joins.
        primary: String,
    },
    /// The primary is a sidecar of this service.
    #[error("cannot join service {primary}: the services would join each other")]
    Cycle {
        /// The name of the service that it joins.
        primary: String,
    },
    /// The chain of sidecars is too long.
    #[error("cannot join service {primary}: a chain has at most {limit} services")]
    LongChain {
        /// The name of the service that it joins.
        primary: String,
        /// The limit.
        limit: usize,
    },
    /// The primary is a job.
    #[error("service {sidecar} cannot join service {primary}: {primary} is a job")]
    PrimaryIsJob {
        /// The sidecar's name.
        sidecar: String,
        /// The name of the service that it joins.
        primary: String,
    },
    /// Only one of the two is global.
    #[error(
        "service {sidecar} cannot join service {primary}: only one of them is global; give both \
         the same mode"
    )]
    DifferentModes {
        /// The sidecar's name.
        sidecar: String,
        /// The name of the service that it joins.
        primary: String,
    },
    /// The primary doesn't share its IPC namespace.
    #[error(
        "service {sidecar} cannot join service {primary}: the IPC namespace of {primary} is \
         private; give it `--ipc shareable`"
    )]
    PrivateIpc {
        /// The sidecar's name.
        sidecar: String,
        /// The name of the service that it joins.
        primary: String,
    },
    /// The primary depends on its sidecar.
    #[error(
        "service {sidecar} cannot join service {primary}: {primary} waits for {sidecar} to \
         start; remove that from its depends_on"
    )]
    PrimaryWaits {
        /// The sidecar's name.
        sidecar: String,
        /// The name of the service that it joins.
        primary: String,
    },
}
