//! The connection to containerd: one channel, headers for every request, and a deadline for every
//! call.
//!
//! The channel connects on first use and again after a restart of containerd. A [`Link`] can have a
//! lease, which protects everything written through it from containerd's garbage collector.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Duration;

use containerd_client::services::v1::PluginsRequest;
use containerd_client::services::v1::containers_client::ContainersClient;
use containerd_client::services::v1::content_client::ContentClient;
use containerd_client::services::v1::diff_client::DiffClient;
use containerd_client::services::v1::images_client::ImagesClient;
use containerd_client::services::v1::introspection_client::IntrospectionClient;
use containerd_client::services::v1::leases_client::LeasesClient;
use containerd_client::services::v1::namespaces_client::NamespacesClient;
use containerd_client::services::v1::snapshots::snapshots_client::SnapshotsClient;
use containerd_client::services::v1::snapshots::{PrepareSnapshotRequest, PrepareSnapshotResponse};
use containerd_client::services::v1::tasks_client::TasksClient;
use containerd_client::services::v1::version_client::VersionClient;
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

use crate::Error;

/// Reads and small writes.
pub(crate) const RPC_TIMEOUT: Duration = Duration::from_secs(10);
/// Calls that start or end processes.
pub(crate) const PROCESS_TIMEOUT: Duration = Duration::from_secs(60);
/// Unpacking one layer: 100 GiB at 30 MiB/s.
pub(crate) const UNPACK_TIMEOUT: Duration = Duration::from_secs(3600);

/// Largest answer read, and the largest that containerd sends.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

pub(crate) type Wire = InterceptedService<Channel, Headers>;

/// Headers that containerd needs in every request.
#[derive(Clone, Debug)]
pub(crate) struct Headers {
    namespace: MetadataValue<Ascii>,
    lease: Option<MetadataValue<Ascii>>,
}

impl Interceptor for Headers {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let headers = request.metadata_mut();
        headers.insert("containerd-namespace", self.namespace.clone());
        if let Some(lease) = &self.lease {
            headers.insert("containerd-lease", lease.clone());
        }
        Ok(request)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Link {
    channel: Channel,
    headers: Headers,
}

macro_rules! clients {
    ($($name:ident: $client:ident),* $(,)?) => {
        impl Link {
            $(pub(crate) fn $name(&self) -> $client<Wire> {
                $client::with_interceptor(self.channel.clone(), self.headers.clone())
                    .max_decoding_message_size(MAX_RESPONSE_BYTES)
            })*
        }
    };
}

clients! {
    containers: ContainersClient,
    diff: DiffClient,
    images: ImagesClient,
    introspection: IntrospectionClient,
    leases: LeasesClient,
    namespaces: NamespacesClient,
    snapshots: SnapshotsClient,
    tasks: TasksClient,
    version: VersionClient,
    content: ContentClient,
}

impl Link {
    /// Must be called within a tokio runtime. Does not connect yet.
    pub(crate) fn new(socket: &Path, namespace: &str) -> Result<Self, Error> {
        let bad = |why: String| Error::BadConfig { field: "namespace", why };
        let namespace = namespace.parse().map_err(|_| bad("not a header value".into()))?;
        let socket = socket.to_owned();
        let connector = tower::service_fn(move |_| {
            let socket = socket.clone();
            async move { UnixStream::connect(socket).await.map(TokioIo::new) }
        });
        // The address is required and never looked at.
        let channel = Endpoint::from_static("http://containerd")
            .connect_timeout(RPC_TIMEOUT)
            .connect_with_connector_lazy(connector);
        Ok(Self { channel, headers: Headers { namespace, lease: None } })
    }

    /// Returns the same connection with a lease, which protects everything that is written through
    /// it.
    pub(crate) fn leased(&self, lease: &str) -> Self {
        let headers = Headers { lease: lease.parse().ok(), ..self.headers.clone() };
        Self { channel: self.channel.clone(), headers }
    }

    /// The connection for calls that are encoded already.
    pub(crate) fn wire(&self) -> Wire {
        InterceptedService::new(self.channel.clone(), self.headers.clone())
    }

    /// The folder of one of containerd's plugins; `None` if the plugin has none.
    pub(crate) async fn plugin_root(&self, kind: &str, id: &str) -> Result<Option<PathBuf>, Error> {
        let request = PluginsRequest { filters: vec![format!(r#"type=="{kind}",id=="{id}""#)] };
        let found = rpc("list plugins", RPC_TIMEOUT, self.introspection().plugins(request)).await?;
        let mut plugins = found.plugins.into_iter();
        Ok(plugins.find_map(|mut plugin| plugin.exports.remove("root")).map(PathBuf::from))
    }

    /// Creates a writable snapshot.
    ///
    /// A containerd that is killed during this call can leave the directory of the snapshot without a
    /// record. The next snapshot gets the same directory. containerd then fails once and removes it.
    pub(crate) async fn prepare_snapshot(
        &self,
        request: PrepareSnapshotRequest,
    ) -> Result<PrepareSnapshotResponse, Error> {
        let call = "prepare snapshot";
        match rpc(call, RPC_TIMEOUT, self.snapshots().prepare(request.clone())).await {
            Err(Error::Containerd { status, .. })
                if status.message().contains("failed to rename") =>
            {
                rpc(call, RPC_TIMEOUT, self.snapshots().prepare(request)).await
            }
            prepared => prepared,
        }
    }
}

/// Waits for an answer, at most for `deadline`.
pub(crate) async fn rpc<T: Send>(
    call: &'static str,
    deadline: Duration,
    answer: impl Future<Output = Result<Response<T>, Status>> + Send,
) -> Result<T, Error> {
    let mut output = None;
    run_for(deadline, Box::pin(async { output = Some(answer.await) })).await;
    match output {
        Some(Ok(response)) => Ok(response.into_inner()),
        Some(Err(status)) => Err(refusal(call, status)),
        None => Err(Error::TimedOut { call, waited: deadline }),
    }
}

/// Runs `work` until it ends or `deadline` has passed. This function is not generic, so all calls
/// share one copy of the timer's code.
async fn run_for(deadline: Duration, work: BoxFuture<'_, ()>) {
    let _ = tokio::time::timeout(deadline, work).await;
}

/// Distinguishes a refusal from a broken connection. Only the latter has an error source on this
/// side.
pub(crate) fn refusal(call: &'static str, status: Status) -> Error {
    let local = std::error::Error::source(&status).is_some();
    // containerd answers so when a shim exits during the call; a moment later it knows the exit
    // status.
    let shim_ended =
        status.code() == tonic::Code::Unknown && status.message().starts_with("ttrpc: closed");
    if local || shim_ended || status.code() == tonic::Code::Unavailable {
        tracing::debug!(call, %status, "containerd cannot be reached");
        return Error::Unavailable { call };
    }
    Error::Containerd { call, status: Box::new(status) }
}
