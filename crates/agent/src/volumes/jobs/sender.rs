//! The sending side of a move and of a standby copy.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, try_join_all};
use swarm_crypto::tls;
use swarm_proto::v1::peers_client::PeersClient;
use swarm_proto::v1::report_volume_job_request::Report;
use swarm_proto::v1::transfer_request::open::Step;
use swarm_proto::v1::transfer_request::{self, Open, Prepare};
use swarm_proto::v1::transfer_response::{self, End};
use swarm_proto::{field, v1};
use swarm_transfer::{Baseline, Checkpoint, Destination, Error, Mirror, Pass, Writers};
use swarm_types::fault::{CopyFault, JobFault, Output};
use swarm_types::object::volume_operation::{OperationPhase, PhaseResult};
use swarm_types::text::causes;
use swarm_types::{CopyId, OperationId, VolumeId};
use tokio::io::{AsyncWriteExt, DuplexStream, split};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::job::{Job, done, new_mark, policy};
use super::receiver::{IN_FLIGHT, read_piece, receiver_fault};
use crate::volumes::CopyFailure;
use crate::volumes::mounters::{LocalSnapshot, Mounters};

/// Maximum number of rounds before the tasks of a move stop.
const MAX_ROUNDS: usize = 4;
/// A round shorter than this is the last one before the tasks stop.
const SHORT_ROUND: Duration = Duration::from_secs(1);
/// Maximum number of retries of a move after a broken connection, such as a restart of the peer.
const MAX_RETRIES: usize = 6;
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// How long the receiver may take to pull images, or to sync a copy.
const STEP_TIMEOUT: Duration = Duration::from_secs(3600);
/// How long the receiver may take to sync the last pass of a move, while the service is stopped.
const LAST_SYNC_TIMEOUT: Duration = Duration::from_secs(300);

/// The checkpoints of the two newest standby copies of each volume, oldest first. Without one, a round
/// compares all files by content.
pub(super) type Checkpoints = BTreeMap<VolumeId, Vec<(CopyId, Checkpoint)>>;

pub(super) async fn move_volumes(job: &Job) -> Result<PhaseResult, CopyFailure> {
    let mut retries = 0;
    loop {
        let link = Link::open(job)?;
        match try_move(job, &link).await {
            Err(_) if link.is_broken.load(Ordering::Relaxed) && retries < MAX_RETRIES => {
                retries += 1
            }
            ended => return ended.map(|()| done(OperationPhase::Finishing)),
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn try_move(job: &Job, link: &Link) -> Result<(), CopyFailure> {
    job.node.task_mounters(job.names()).await?;
    let folders: Vec<_> = job.sources().await?.into_iter().map(|it| it.mountpoint).collect();
    let (mut mirrors, targets) = prepare(job, link, &folders, &Checkpoints::new()).await?;
    if job.phase() == Some(OperationPhase::Copying) {
        let mut previous = Duration::MAX;
        for round in 0..MAX_ROUNDS {
            let writers = job.node.task_mounters(job.names()).await?.writers();
            let mut elapsed = Duration::ZERO;
            for mirror in &mut mirrors {
                elapsed += mirror.precopy(&writers).await?;
            }
            // Otherwise the receiver would write all of it to its disk during the pause.
            try_join_all(targets.iter().map(|it| it.call(Step::Complete(false)))).await?;
            if round > 0 {
                job.estimate().expected_pause = elapsed;
            }
            if writers.0.is_empty() || elapsed < SHORT_ROUND || elapsed > previous / 4 * 3 {
                break;
            }
            previous = elapsed;
        }
        job.node.task_mounters(job.names()).await?;
        job.report(Report::Done((&done(OperationPhase::Copying)).into())).await;
    }
    job.await_phase(OperationPhase::Finishing).await;
    let stopped = job.node.task_mounters(job.names()).await?;
    if let Some((id, _)) = stopped.running().next() {
        return Err(JobFault::WriterRuns { container: id.clone() }.into());
    }
    job.sources().await?;
    let writers = Writers::default();
    try_join_all(mirrors.iter_mut().map(|mirror| mirror.finish(&writers))).await?;
    stopped.check_no_start().await?;
    let synced = try_join_all(targets.iter().map(|it| it.call(Step::Complete(true))));
    timeout(LAST_SYNC_TIMEOUT, synced)
        .await
        .map_err(|_| CopyFault::PeerTimedOut { limit: LAST_SYNC_TIMEOUT })??;
    stopped.check_no_start().await
}

pub(super) async fn update_standby(job: &Job) -> Result<PhaseResult, CopyFailure> {
    let link = Link::open(job)?;
    let staging = job.staging_dir().await?;
    let max_pause = job.max_pause();
    let sources = job.sources().await?.into_iter().map(|it| (it.name, it.mountpoint));
    let sources: Vec<(String, PathBuf)> = sources.collect();
    let has_reflinks = swarm_transfer::has_reflinks(&staging.empty_folder(".probe").await?).await?;
    let snapshot = if has_reflinks {
        Some(LocalSnapshot::take(job.runtime(), &sources, &staging, max_pause).await?)
    } else {
        None
    };
    let checkpoints = || job.node.jobs.checkpoints.lock().unwrap_or_else(PoisonError::into_inner);
    let (folders, known) = match &snapshot {
        Some(snapshot) => (snapshot.folders.clone(), Checkpoints::new()),
        None => (sources.into_iter().map(|(_, folder)| folder).collect(), checkpoints().clone()),
    };
    let (mut mirrors, targets) = prepare(job, &link, &folders, &known).await?;
    if mirrors.len() < folders.len() {
        return Err(JobFault::RoundInterrupted.into());
    }
    // A snapshot has no writers.
    let names = if snapshot.is_some() { Vec::new() } else { job.names() };
    let mut attempts = 0;
    let (copied, copied_at) = loop {
        let mounters = Mounters::of(job.runtime(), names.clone()).await?;
        let writers = mounters.writers();
        let copied = swarm_transfer::replicate(&mut mirrors, &writers, max_pause, &mounters).await;
        let copied = (copied, Instant::now());
        if !mounters.needs_retry(&mut attempts).await? {
            break copied;
        }
    };
    let (reached, pause) = copied.map_err(CopyFailure::of_snapshot)?;
    let (pause, taken_at) = snapshot.map_or((pause, copied_at), |it| (it.pause, it.taken_at));
    try_join_all(targets.iter().map(|it| it.call(Step::Complete(true)))).await?;
    for (volume, checkpoint) in job.spec.volumes.iter().zip(reached).filter(|_| !has_reflinks) {
        let mut all = checkpoints();
        let newest = all.entry(volume.id).or_default();
        newest.drain(..newest.len().saturating_sub(1));
        newest.push((new_mark(volume, job.spec.id).id, checkpoint));
    }
    Ok(PhaseResult { pause, age: taken_at.elapsed(), ..done(OperationPhase::Copying) })
}

/// Lets the receiver prepare each volume. Skips volumes that an earlier attempt has completed.
async fn prepare(
    job: &Job,
    link: &Link,
    folders: &[PathBuf],
    checkpoints: &Checkpoints,
) -> Result<(Vec<Mirror>, Vec<Target>), CopyFailure> {
    let usages = job.measure(folders).await?;
    let sources = job.sources().await?;
    let mut bytes: u64 = usages.iter().map(|usage| usage.bytes).sum();
    let mut files: u64 = usages.iter().map(|usage| usage.files).sum();
    let mut mirrors = Vec::new();
    let mut targets = Vec::new();
    for ((volume, source), (folder, usage)) in
        job.spec.volumes.iter().zip(sources).zip(folders.iter().zip(usages))
    {
        let target = Target { link: link.clone(), volume: volume.id };
        let end =
            target.call(Step::Prepare(Prepare { bytes, files, labels: source.labels })).await?;
        bytes -= usage.bytes;
        files -= usage.files;
        if end.is_complete {
            continue;
        }
        let mut known = checkpoints.get(&volume.id).into_iter().flatten();
        let baseline = match known.find(|(copy, _)| Some(field::put_id(*copy)) == end.base) {
            Some((_, checkpoint)) => Baseline::Since(checkpoint.clone()),
            None if end.has_files => Baseline::Unknown,
            None => Baseline::Empty,
        };
        let destination = Box::new(target.clone());
        let rate_limit = policy(volume).rate_limit;
        mirrors.push(Mirror::new(
            folder.clone(),
            destination,
            baseline,
            rate_limit,
            job.copied.clone(),
        ));
        targets.push(target);
    }
    Ok((mirrors, targets))
}

/// The connection to the receiver of an operation.
#[derive(Clone)]
struct Link {
    channel: Channel,
    addr: String,
    operation: OperationId,
    /// A call has failed in a way that another attempt may overcome.
    is_broken: Arc<AtomicBool>,
}

impl Link {
    fn open(job: &Job) -> Result<Self, CopyFailure> {
        let spec = &job.spec;
        let credentials = &job.node.jobs.credentials;
        let channel = spec.peer.and_then(|peer| {
            tls::channel_to_node(&spec.peer_addr, credentials, peer, spec.peer_keys.clone()).ok()
        });

        let addr = spec.peer_addr.clone();
        let is_broken = Arc::default();
        Ok(Self { channel: channel.ok_or(JobFault::NoPeer)?, addr, operation: spec.id, is_broken })
    }

    fn error(&self, status: &Status) -> Error {
        let cause = causes(status).last();
        if cause.is_some() || status.code() == Code::Unavailable {
            self.is_broken.store(true, Ordering::Relaxed);
        }
        Error::Peer(match cause {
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
struct Target {
    link: Link,
    volume: VolumeId,
}

impl Target {
    /// A step without a stream.
    async fn call(&self, step: Step) -> Result<End, Error> {
        let (stream, _idle) = tokio::io::duplex(1);
        let late = |_| Err(Error::Peer(CopyFault::PeerTimedOut { limit: STEP_TIMEOUT }));
        timeout(STEP_TIMEOUT, self.exchange(step, stream)).await.unwrap_or_else(late)
    }

    /// Connects `stream` to a step on the receiver. Keep-alive pings detect a dead receiver.
    async fn exchange(&self, step: Step, stream: DuplexStream) -> Result<End, Error> {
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
