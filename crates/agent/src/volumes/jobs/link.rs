//! The sender's calls of `Peers.Transfer`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_crypto::tls;
use swarm_proto::v1::peers_client::PeersClient;
use swarm_proto::v1::transfer_request::open::Step;
use swarm_proto::v1::transfer_request::{self, Open};
use swarm_proto::v1::transfer_response::{self, End};
use swarm_proto::{field, v1};
use swarm_storage::transfer::{Destination, Error, Pass};
use swarm_types::fault::{CopyFault, JobFault, Output};
use swarm_types::text::causes;
use swarm_types::{OperationId, VolumeId};
use tokio::io::{AsyncWriteExt, DuplexStream, split};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::job::Job;
use super::receiver::{IN_FLIGHT, read_piece, receiver_fault};
use crate::volumes::CopyFailure;

/// How long the receiver may take to pull images, or to sync a copy.
const STEP_TIMEOUT: Duration = Duration::from_secs(3600);

/// The connection to the receiver of an operation.
#[derive(Clone)]
pub(super) struct Link {
    channel: Channel,
    addr: String,
    operation: OperationId,
    /// A call has failed in a way that another attempt may overcome.
    is_broken: Arc<AtomicBool>,
}

impl Link {
    pub(super) fn open(job: &Job) -> Result<Self, CopyFailure> {
        let spec = &job.spec;
        let credentials = &job.node.jobs.credentials;
        let channel = spec.peer.and_then(|peer| {
            tls::channel_to_node(&spec.peer_addr, credentials, peer, spec.peer_keys.clone()).ok()
        });

        let addr = spec.peer_addr.clone();
        let is_broken = Arc::default();
        Ok(Self { channel: channel.ok_or(JobFault::NoPeer)?, addr, operation: spec.id, is_broken })
    }

    pub(super) fn target(&self, volume: VolumeId) -> Target {
        Target { link: self.clone(), volume }
    }

    pub(super) fn is_broken(&self) -> bool {
        self.is_broken.load(Ordering::Relaxed)
    }

    fn error(&self, status: &Status) -> Error {
        let cause = causes(status).last();
        if cause.is_some() || status.code() == Code::Unavailable {
            self.is_broken.store(true, Ordering::Relaxed);
        }
        Error::Fault(match cause {
            Some(cause) => CopyFault::PeerUnreachable {
                address: self.addr.clone(),
                output: Output(cause.to_string()),
            },
            None => receiver_fault(status),
        })
    }
}

/// One volume on the receiver.
#[derive(Clone)]
pub(super) struct Target {
    link: Link,
    pub(super) volume: VolumeId,
}

impl Target {
    /// A step without a stream.
    pub(super) async fn call(&self, step: Step) -> Result<End, Error> {
        let (stream, _idle) = tokio::io::duplex(1);
        let late = |_| Err(Error::Fault(CopyFault::PeerTimedOut { limit: STEP_TIMEOUT }));
        timeout(STEP_TIMEOUT, self.exchange(step, stream)).await.unwrap_or_else(late)
    }

    /// Connects `stream` to a step on the receiver. Keep-alive pings detect a dead receiver.
    pub(super) async fn exchange(&self, step: Step, stream: DuplexStream) -> Result<End, Error> {
        let message = |part| v1::TransferRequest { part: Some(part) };
        let operation = field::put_id(self.link.operation);
        let volume = field::put_id(self.volume);
        let (requests, queue) = mpsc::channel(IN_FLIGHT);
        let open = transfer_request::Part::Open(Open { operation, volume, step: Some(step) });
        // The channel is empty, so there is room.
        let _ = requests.try_send(message(open));
        let (mut reader, mut writer) = split(stream);
        let upload = async {
            loop {
                let data = read_piece(&mut reader).await;
                let is_end = data.is_empty();
                if requests.send(message(transfer_request::Part::Data(data))).await.is_err()
                    || is_end
                {
                    // The answer says how the step has ended.
                    return std::future::pending().await;
                }
            }
        };
        let download = async {
            let mut client = PeersClient::new(self.link.channel.clone());
            let mut answers = client.transfer(ReceiverStream::new(queue)).await?.into_inner();
            loop {
                match answers.message().await?.and_then(|answer| answer.part) {
                    // If the local rsync has ended, its own error counts.
                    Some(transfer_response::Part::Data(data)) => {
                        drop(writer.write_all(&data).await)
                    }
                    Some(transfer_response::Part::End(end)) => return Ok(end),
                    None => return Err(Status::unavailable("the transfer ended early")),
                }
            }
        };
        let ended: Result<End, Status> = tokio::select! {
            ended = download => ended,
            ended = upload => ended,
        };
        ended.map_err(|status| self.link.error(&status))
    }
}

impl Destination for Target {
    fn receive(&self, pass: Pass, stream: DuplexStream) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { self.exchange(Step::Pass(pass.number()), stream).await.map(drop) })
    }
}
