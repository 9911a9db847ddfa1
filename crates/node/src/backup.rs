//! Backups: the replicated state as a stream of records, and a cluster that begins with one.
//!
//! The state contains everything that outlives a cluster's hosts: the certificate authority with its key,
//! join tokens, the unlock key, secrets and every other object. The command line encrypts the records.
//!
//! The restored manager is a new node with keys of its own, in a higher epoch, so that nodes which
//! survived do not mistake it for a manager of the cluster before.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures::stream::BoxStream;
use swarm_crypto::ca::{NodeCertificate, NodeKey};
use swarm_proto::records::{RecordEncoder, records};
use swarm_proto::{DecodeError, v1};
use swarm_state::{RestoreError, Snapshot, State};
use swarm_types::object::cluster::RestorePoint;
use swarm_types::object::job::JobStatus;
use swarm_types::spec::node::Availability;
use swarm_types::text::with_causes;
use swarm_types::{
    Change, ClockOffset, Cluster, ClusterTime, Entry, Group, IdSource, LEVEL, Timestamp,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use v1::restore_request::{Part, Settings};

use crate::NodeError;
use crate::new_cluster::{Content, NewCluster, first_node};
use crate::state::NodeState;
use crate::view::View;

/// How long a quorum may take to confirm that the state is the newest.
const READ_DEADLINE: Duration = Duration::from_secs(5);
/// How long the client may take for the next chunk.
const CHUNK_DEADLINE: Duration = Duration::from_secs(60);
/// Bytes after which a chunk ends with the next record.
const CHUNK: usize = 1 << 20;
/// Chunks that wait for a slow reader.
const IN_FLIGHT: usize = 4;

/// Why a backup is not the state of a cluster.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupError {
    /// A record is invalid, or was written by a newer version.
    #[error("read the records of the backup")]
    Record(#[from] DecodeError),
    /// The records contradict each other.
    #[error("the backup is inconsistent, use another one")]
    State(#[from] RestoreError),
    /// The state cannot be changed.
    #[error("prepare the state in the backup: {0}")]
    Refused(String),
    /// A drill has made the backup, and the user asks for a normal cluster.
    #[error("the backup is from a drill: add --drill, or use a backup of the original swarm")]
    OfDrill,
    /// There is nothing to restore.
    #[error("the backup has no cluster; use another one")]
    Empty,
}

impl From<BackupError> for NodeError {
    fn from(error: BackupError) -> Self {
        Self::Backup(with_causes(&error))
    }
}

/// The current state, confirmed by a quorum.
pub(crate) async fn newest_state(of: View) -> Result<Snapshot, NodeError> {
    let manager = of.manager().ok_or(match of.state {
        NodeState::Inactive => NodeError::NoMember,
        NodeState::Locked => NodeError::Locked,
        _ => NodeError::NoManager,
    })?;
    Ok(manager.raft().read(Instant::now() + READ_DEADLINE).await?)
}

/// Sends the records of a state. The stream ends with an error if the receiver takes no chunk in time.
pub(crate) fn send(state: Snapshot) -> BoxStream<'static, Result<v1::BackupResponse, Status>> {
    let (sender, receiver) = mpsc::channel(IN_FLIGHT);
    let (complete, end) = oneshot::channel();
    let handle = tokio::runtime::Handle::current();
    tokio::task::spawn_blocking(move || {
        let mut encoder = RecordEncoder::at_level(state.level());
        let mut chunk = Vec::with_capacity(CHUNK);
        let put = |value| {
            let records = Some(v1::Sensitive { value });
            let sent = sender.send_timeout(Ok(v1::BackupResponse { records }), CHUNK_DEADLINE);
            handle.block_on(sent).is_ok()
        };
        for record in state.records() {
            encoder.push(&record, &mut chunk);
            if chunk.len() >= CHUNK && !put(std::mem::take(&mut chunk)) {
                return;
            }
        }
        if put(chunk) {
            // The receiver may be gone.
            let _ = complete.send(());
        }
    });
    // Without this error, a truncated backup would look complete.
    let cut = |_| Status::deadline_exceeded("the backup was not read in time");
    let cut = futures::stream::once(end).filter_map(move |end| end.err().map(cut).map(Err));
    Box::pin(ReceiverStream::new(receiver).chain(cut))
}

/// Reads the settings at the beginning of a restore.
pub(crate) async fn settings(
    parts: &mut Streaming<v1::RestoreRequest>,
) -> Result<Settings, Status> {
    match next(parts).await? {
        Part::Settings(settings) => Ok(settings),
        _ => Err(Status::invalid_argument("the settings must be sent before the backup")),
    }
}

/// Receives the records of a state up to the end.
pub(crate) async fn receive(mut parts: Streaming<v1::RestoreRequest>) -> Result<State, Status> {
    let (sender, mut chunks) = mpsc::channel::<Vec<u8>>(IN_FLIGHT);
    let reading = tokio::task::spawn_blocking(move || read(|| chunks.blocking_recv()));
    loop {
        match next(&mut parts).await? {
            Part::Records(mut records) => {
                // The reader has failed, and reports the error itself.
                if sender.send(std::mem::take(&mut records.value)).await.is_err() {
                    break;
                }
            }
            Part::End(_) => break,
            Part::Settings(_) => return Err(Status::invalid_argument("the settings came twice")),
        }
    }
    drop(sender);
    let read = reading.await.map_err(|error| Status::internal(error.to_string()))?;
    read.map_err(|error| Status::invalid_argument(with_causes(&error)))
}

async fn next(parts: &mut Streaming<v1::RestoreRequest>) -> Result<Part, Status> {
    let part = timeout(CHUNK_DEADLINE, parts.next()).await;
    let part =
        part.map_err(|_| Status::deadline_exceeded("the upload of the backup has stalled"))?;
    let part = part.transpose()?.and_then(|request| request.part);
    part.ok_or_else(|| Status::cancelled("the backup ended early"))
}

fn read(mut next_chunk: impl FnMut() -> Option<Vec<u8>>) -> Result<State, BackupError> {
    let mut failed = None;
    let records = records(|| Ok::<_, DecodeError>(next_chunk()));
    let records = records.map_while(|record| record.map_err(|error| failed = Some(error)).ok());
    let state = State::restore(records);
    match failed {
        Some(error) => Err(error.into()),
        None => Ok(state?),
    }
}

/// Makes a new manager for the cluster in a backup, and keys for it.
pub(crate) fn restored_cluster(
    mut state: State,
    settings: &Settings,
    availability: Availability,
    now: Timestamp,
) -> Result<NewCluster, NodeError> {
    let before = state.snapshot();
    let cluster = before.cluster().ok_or(BackupError::Empty)?;
    let ids = &mut IdSource::system();
    let key = NodeKey::generate().map_err(NodeError::certificates)?;
    let node = first_node(ids.draw(), availability, key.fingerprint());
    let csr = key.csr().map_err(NodeError::certificates)?;
    let chain = swarm_manager::sign_certificate(cluster, &node, &csr);
    let chain = chain.map_err(|refusal| NodeError::certificates(refusal.message()))?;
    let certificate = NodeCertificate::new(chain, key).map_err(NodeError::certificates)?;

    let id = node.id;
    let root_pem = cluster.root_ca.cert.clone();
    let refused = |why: &dyn ToString| BackupError::Refused(why.to_string());
    state.forget_sessions().map_err(|error| refused(&error))?;
    let restored = Some(RestorePoint {
        node: id,
        backup: settings.backup.clone(),
        index: state.snapshot().applied() + 1,
        written_at: before.at(),
    });
    let cluster = &Cluster { restored, ..Cluster::clone(cluster) };
    // Another cluster of the same backup may have encrypted packets with these keys.
    let mut fresh = Cluster { data_path_keys: Vec::new(), ..Cluster::clone(cluster) };
    // The original may still run, and still write to the backup repository.
    swarm_manager::disown_repository(&mut fresh);
    if !settings.repository.is_empty() {
        // The backup may be older than the key's export, but the user has just opened it with that key.
        fresh.backup_key_needs_export = false;
    }
    let mut changes = vec![Change::SetCluster(Box::new(fresh)), Change::CreateNode(Box::new(node))];
    // Jobs have probably run since the backup, and must not run twice.
    let scheduled = before.services().filter(|service| service.spec.is_scheduled());
    changes.extend(scheduled.filter_map(|service| {
        let job = service.job?;
        let status =
            JobStatus { scheduled_until: job.scheduled_until.max(now), queued: false, ..job };
        Some(Change::SetJobStatus(service.id, status))
    }));
    changes.extend(moved_repository(&state.snapshot(), &settings.repository));
    let group = Arc::new(Group { request: ids.draw(), expect: Vec::new(), changes });
    // The cluster's clock continues with its offset, so the time since the backup counts.
    let at = ClusterTime::ahead_of(now, before.clock_ahead()).max(before.at());
    let clock_ahead = ClockOffset::between(at, now);
    let entry = Entry { level: LEVEL, at, groups: vec![group], check: None, clock_ahead };
    let applied = state.apply(state.snapshot().applied() + 1, &entry);
    let applied = applied.map_err(|error| refused(&error))?;
    applied.results.into_iter().collect::<Result<Vec<_>, _>>().map_err(|error| refused(&error))?;

    Ok(NewCluster {
        node: id,
        cluster: cluster.id,
        certificate,
        root_pem,
        unlock_key: cluster.unlock_key.clone(),
        content: Content::Backup { state: state.snapshot(), epoch: next_epoch(cluster.epoch) },
    })
}

/// The changes for a repository that was copied to `address` since the backup.
fn moved_repository(state: &Snapshot, address: &str) -> Vec<Change> {
    let Some(mut spec) = state.cluster().map(|it| it.spec.clone()) else { return Vec::new() };
    let config = spec.backup.as_mut().filter(|it| !address.is_empty() && it.repository != address);
    let Some(config) = config else { return Vec::new() };
    address.clone_into(&mut config.repository);
    // A changed address normally makes volumes forget their backups, but these backups moved with the
    // repository.
    let saved = state.volumes().filter(|it| it.activity.last_backup.is_some());
    let saved = saved.map(|it| Change::SetVolumeActivity(it.id, Box::new(it.activity.clone())));
    [Change::UpdateCluster(Box::new(spec))].into_iter().chain(saved).collect()
}

/// The epoch of a restored cluster is the current time in seconds. The old cluster may have raised its
/// epoch after the backup, and a later restore of the same backup must get a higher epoch.
fn next_epoch(before: u64) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    now.max(before.saturating_add(1))
}

#[cfg(test)]
mod tests {
    use swarm_types::object::node::NodeState;
    use swarm_types::spec::cluster::ClusterSpec;
    use swarm_types::spec::node::NodeRole;

    use super::*;
    use crate::new_cluster::{NetworkSettings, bootstrap_objects};

    fn cluster() -> (NewCluster, State) {
        let spec = ClusterSpec { autolock: true, ..ClusterSpec::default() };
        let networks = NetworkSettings::default();
        let new = bootstrap_objects(
            Availability::Active,
            spec,
            &networks,
            &mut IdSource::seeded(1),
            Timestamp::now(),
        );
        let new = new.unwrap();
        let Content::New(first) = &new.content else { panic!("a new cluster") };
        let mut state = State::new();
        let entry = Entry {
            level: LEVEL,
            at: ClusterTime::from_wall(Timestamp::now()),
            clock_ahead: Default::default(),
            groups: vec![Arc::new(first.clone())],
            check: None,
        };
        assert!(state.apply(5, &entry).unwrap().results[0].is_ok());
        (new, state)
    }

    #[tokio::test]
    async fn a_state_survives_its_records() {
        let (_, state) = cluster();
        let sent: Vec<_> = send(state.snapshot()).collect().await;
        let mut chunks: Vec<Vec<u8>> =
            sent.into_iter().map(|part| part.unwrap().records.unwrap().value.clone()).collect();

        let mut all = chunks.clone().into_iter();
        assert_eq!(read(|| all.next()).unwrap().snapshot().hash(), state.snapshot().hash());
        let last = chunks.last_mut().unwrap();
        last.truncate(last.len() - 1);
        let mut cut = chunks.into_iter();
        assert!(read(|| cut.next()).is_err());
    }

    #[test]
    fn a_restored_cluster_has_a_new_manager_and_the_same_authority() {
        let (old, state) = cluster();

        let new =
            restored_cluster(state, &Settings::default(), Availability::Drain, Timestamp::now())
                .unwrap();

        assert_eq!((new.cluster, &new.root_pem), (old.cluster, &old.root_pem));
        assert_eq!(new.unlock_key, old.unlock_key);
        assert_ne!(new.node, old.node);
        let identity = new.certificate.certificate.identity;
        assert_eq!((identity.node, identity.role), (new.node, NodeRole::Manager));
        let Content::Backup { state, epoch } = new.content else { panic!("a backup") };
        assert!(epoch > 1_700_000_000, "{epoch}");
        assert_eq!(state.nodes().count(), 2);
        let lost = state.node(&old.node).unwrap();
        assert_eq!((lost.status.state, &lost.session), (NodeState::Unknown, &None));
        let cluster = state.cluster().unwrap();
        assert_eq!(cluster.restored.as_ref().map(|it| it.node), Some(new.node));
        assert!(cluster.is_former_node(lost));
        // The manager reads the state again at each start.
        assert!(State::restore(state.records()).is_ok());
    }
}
