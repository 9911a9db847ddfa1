//! Containers of other programs that use networks of the cluster, on the node behind the socket.

use futures::future::BoxFuture;
use swarm_proto::v1;
use swarm_proto::v1::attachments_client::AttachmentsClient;
use swarm_types::spec::service::PortConfig;

use crate::retry::{call, read};
use crate::transport::Transport;
use crate::{Client, ClientError};

/// A container that should join a network.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NewAttachment {
    /// Its id in the program that started it.
    pub container: String,
    /// Name of the new link in the container.
    pub interface: String,
    /// File of its network namespace.
    pub netns: String,
    /// Name or id of the network.
    pub network: String,
    /// Additional names of the container on the network.
    pub aliases: Vec<String>,
    /// Its IPv4 address; if empty, the managers choose one.
    pub address: String,
    /// Published ports of the container.
    pub ports: Vec<PortConfig>,
}

/// A container on a network.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Attachment {
    /// Its id in the program that started it.
    pub container: String,
    /// Name of its link on the network.
    pub interface: String,
    /// Name of the network.
    pub network: String,
    /// Id of the network; empty until a manager has assigned an address.
    pub network_id: String,
    /// Its links, starting with the one to the network. Empty until the container is connected.
    pub links: Vec<AttachedLink>,
    /// Address of the name server for the network, as seen from the container.
    pub nameserver: String,
}

/// A link of an attached container.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AttachedLink {
    /// Its name in the container.
    pub name: String,
    /// Its hardware address.
    pub mac: String,
    /// Its address, with the prefix length of the subnet.
    pub address: String,
    /// Gateway of the default route; empty if the route does not use this link.
    pub gateway: String,
}

impl From<v1::Attachment> for Attachment {
    fn from(attachment: v1::Attachment) -> Self {
        let link = |link: v1::AttachedLink| AttachedLink {
            name: link.name,
            mac: link.mac,
            address: link.address,
            gateway: link.gateway,
        };
        Self {
            container: attachment.container,
            interface: attachment.interface,
            network: attachment.network,
            network_id: String::from_utf8(attachment.network_id).unwrap_or_default(),
            links: attachment.links.into_iter().map(link).collect(),
            nameserver: attachment.nameserver,
        }
    }
}

impl Client {
    fn attachment_service(&self) -> AttachmentsClient<Transport> {
        AttachmentsClient::new(self.channel.clone())
    }

    /// Connects a container to a network. Returns once its links and names work.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the network is not attachable, or if no manager answers.
    pub fn attach_container<'a>(
        &'a self,
        wanted: &'a NewAttachment,
    ) -> BoxFuture<'a, Result<Attachment, ClientError>> {
        Box::pin(async move {
            let wanted = wanted.clone();
            let settings = v1::AttachmentSettings {
                container: wanted.container,
                interface: wanted.interface,
                netns: wanted.netns,
                network: wanted.network,
                aliases: wanted.aliases,
                address: wanted.address,
                ipv6_address: String::new(),
                ports: wanted.ports.iter().map(Into::into).collect(),
            };
            let request = v1::AttachContainerRequest { settings: Some(settings) };
            let answer = call!(self.attachment_service().attach(request))?;
            Ok(answer.attachment.unwrap_or_default().into())
        })
    }

    /// Disconnects a container. `Ok` if it is not connected.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unreachable`] if the daemon does not run.
    pub fn detach_container<'a>(
        &'a self,
        container: &'a str,
        interface: &'a str,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let container = container.to_owned();
            let interface = interface.to_owned();
            let request = v1::DetachContainerRequest { container, interface };
            call!(self.attachment_service().detach(request)).map(drop)
        })
    }

    /// The attached containers of the node.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unreachable`] if the daemon does not run.
    pub fn attachments(&self) -> BoxFuture<'_, Result<Vec<Attachment>, ClientError>> {
        Box::pin(async move {
            let answer = read!(self.attachment_service().list(v1::ListAttachmentsRequest {}))?;
            Ok(answer.attachments.into_iter().map(Attachment::from).collect())
        })
    }
}
