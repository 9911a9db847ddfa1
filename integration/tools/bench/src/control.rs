//! A user of the managers' port, as another manager would be: mutual TLS to 2377.

use std::error::Error;
use std::path::Path;

use node_test::Ran;
use prost::Message;
use swarm_crypto::ca::CertificateFiles;
use swarm_crypto::{Credentials, tls};
use swarm_proto::v1;
use swarm_proto::v1::control_client::ControlClient;
use swarm_types::spec::Annotations;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::spec::task::{NetworkAttachmentConfig, TaskRuntime, TaskSpec};
use swarm_types::{IdSource, RequestId};
use tonic::transport::Channel;

/// Where every node of the figures listens, in its own network.
pub(crate) const ADDRESS: &str = "127.0.0.1:2377";

/// One connection.
pub(crate) struct Control {
    pub(crate) client: ControlClient<Channel>,
    pub(crate) ids: IdSource,
}

impl Control {
    /// A connection with the certificate of the node whose state directory this is.
    pub(crate) fn of(state: &Path) -> Result<Self, Box<dyn Error>> {
        Self::at(ADDRESS, state)
    }

    /// The same to a manager that listens elsewhere.
    pub(crate) fn at(address: &str, state: &Path) -> Result<Self, Box<dyn Error>> {
        let files = CertificateFiles::open(&state.join("certificates"))?;
        let root = files.root()?.ok_or("the node has no root certificate")?;
        let node = files.load()?.ok_or("the node has no certificate")?;
        let channel = tls::channel(address, &Credentials::node(&node, &root)?)?;
        Ok(Self { client: ControlClient::new(channel), ids: IdSource::system() })
    }

    /// Creates a service without tasks, as a user with a usual spec would. `image` is from [`pinned_image`].
    pub(crate) async fn create(&mut self, image: &str) -> Result<(), tonic::Status> {
        let id = self.ids.draw();
        self.client.create_service(request(&id, &spec_with(&id, image))).await.map(drop)
    }

    /// Creates a service of one task on every worker.
    pub(crate) async fn create_everywhere(&mut self) -> Result<(), tonic::Status> {
        let id: RequestId = self.ids.draw();
        let mut spec = spec(&id);
        spec.mode = ServiceMode::Global;
        spec.task.placement.constraints = vec!["node.role==worker".to_owned()];
        self.client.create_service(request(&id, &spec)).await.map(drop)
    }

    /// Asks for the smallest thing that needs neither log nor quorum. Returns the index of the last
    /// entry that the manager has applied.
    pub(crate) async fn round_trip(&mut self) -> Result<u64, tonic::Status> {
        let answer = self.client.get_cluster(v1::GetClusterRequest { stale: true }).await?;
        Ok(answer.into_inner().applied_index)
    }
}

/// The test image with its digest, as the CLI sends an image. `swarm` runs a command on a node that has it.
///
/// A manager reads such an image once. It would ask the registry about a tag for each service.
pub(crate) fn pinned_image(swarm: impl Fn(&[&str]) -> Ran) -> String {
    let digest = swarm(&["image", "ls", "--no-trunc", "--format", "{{.ID}}", "busybox:test"]);
    format!("busybox:test@{}", digest.ok().trim())
}

fn request(id: &RequestId, spec: &ServiceSpec) -> v1::CreateServiceRequest {
    let spec = Some(v1::ServiceSpec::from(spec));
    v1::CreateServiceRequest { request_id: id.as_str().into(), spec, ..Default::default() }
}

/// Bytes of what [`Control::create`] sends.
pub(crate) fn request_size(image: &str) -> usize {
    let id = IdSource::system().draw();
    request(&id, &spec_with(&id, image)).encoded_len()
}

/// A spec on the host's network, for simulated nodes, which pull no image.
pub(crate) fn spec(id: &RequestId) -> ServiceSpec {
    let mut spec = spec_with(id, "registry.example.com/team/web:1.2.3");
    spec.task.networks = vec![NetworkAttachmentConfig::default()];
    spec
}

fn spec_with(id: &RequestId, image: &str) -> ServiceSpec {
    let container = ContainerSpec {
        image: image.to_owned(),
        env: (0..4).map(|at| format!("VARIABLE_{at}=a value of usual length")).collect(),
        ..ContainerSpec::default()
    };
    ServiceSpec {
        annotations: Annotations { name: format!("s{id}"), ..Annotations::default() },
        mode: ServiceMode::Replicated { replicas: 0 },
        task: TaskSpec {
            runtime: TaskRuntime::Container(Box::new(container)),
            ..TaskSpec::default()
        },
        ..ServiceSpec::default()
    }
}
