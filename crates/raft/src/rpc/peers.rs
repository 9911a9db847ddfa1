//! Calls other members, and knows when each of them answered last and where it is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swarm_proto::v1::snapshot_part::Part;
use swarm_proto::v1::{RaftRequest, RaftResponse, SnapshotPart};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::transport::{RpcError, Transport};
use super::{Request, Response};
use crate::types::{Member, MemberId, Members};

/// Parts of a snapshot that wait between the file and the connection.
const PARTS: usize = 4;
/// Maximum time for one part of a snapshot, and for the answer at its end.
const PART_TIMEOUT: Duration = Duration::from_secs(30);

/// Members that moved: the address that the membership lists, and the present one.
type Moved = Arc<Mutex<BTreeMap<MemberId, (String, String)>>>;
/// Time of each member's last answer.
type Answered = Arc<Mutex<BTreeMap<MemberId, Instant>>>;

/// The client for calls to other members; cheap to clone.
#[derive(Clone)]
pub(crate) struct Peers {
    transport: Arc<dyn Transport>,
    me: MemberId,
    epoch: u64,
    answered: Answered,
    /// Time of the last request or response from each member. Entries are never removed.
    contacts: Answered,
    /// Proposals and reads that members forwarded to this one.
    forwarded: Answered,
    started_at: Instant,
    moved: Moved,
}

impl Peers {
    pub(crate) fn new(transport: Arc<dyn Transport>, me: MemberId, epoch: u64) -> Self {
        let (answered, moved) = <(Answered, _)>::default();
        let (contacts, forwarded) = <(Answered, Answered)>::default();
        let started_at = Instant::now();
        Self { transport, me, epoch, answered, contacts, forwarded, started_at, moved }
    }

    /// Notes a message from a member.
    pub(crate) fn note_contact(&self, from: MemberId) {
        locked(&self.contacts).insert(from, Instant::now());
    }

    /// Notes that a member forwarded a proposal or a read.
    pub(crate) fn note_forwarded(&self, from: MemberId) {
        locked(&self.forwarded).insert(from, Instant::now());
    }

    /// Whether the member forwarded a proposal or a read within this time.
    pub(crate) fn forwarded_within(&self, member: MemberId, within: Duration) -> bool {
        self.recent(&self.forwarded, within).contains(&member)
    }

    /// Time since the last message from a member, or since the start of this member.
    pub(crate) fn silence(&self, of: MemberId) -> Duration {
        locked(&self.contacts).get(&of).unwrap_or(&self.started_at).elapsed()
    }

    /// Calls a member at its present address until the membership lists another one. Returns
    /// whether the address is new.
    pub(crate) fn follow(&self, id: MemberId, listed: &Member, now: &Member) -> bool {
        let new = (listed.addr.clone(), now.addr.clone());
        locked(&self.moved).insert(id, new.clone()) != Some(new)
    }

    /// Forgets the present address of each member whose listed address has changed.
    pub(crate) fn forget_moved(&self, members: &Members) {
        locked(&self.moved)
            .retain(|id, (listed, _)| members.get(id).is_some_and(|member| member.addr == *listed));
    }

    /// The member with its present address.
    fn present(&self, id: MemberId, member: &Member) -> Member {
        let moved = locked(&self.moved);
        let moved = moved.get(&id).filter(|(listed, _)| *listed == member.addr);
        let addr = moved.map_or(&member.addr, |(_, now)| now);
        Member { addr: addr.clone(), ..*member }
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    pub(crate) fn me(&self) -> MemberId {
        self.me
    }

    /// Addresses a request of this member.
    pub(crate) fn request(&self, to: MemberId, request: Request) -> RaftRequest {
        RaftRequest { epoch: self.epoch, from: self.me, to, request: Some(request) }
    }

    /// Addresses an answer of this member.
    pub(crate) fn response(&self, to: MemberId, response: Response) -> RaftResponse {
        RaftResponse { epoch: self.epoch, from: self.me, to, response: Some(response) }
    }

    /// Addresses a part of a snapshot.
    pub(crate) fn part(&self, to: MemberId, part: Part) -> SnapshotPart {
        SnapshotPart { epoch: self.epoch, from: self.me, to, part: Some(part) }
    }

    /// Sends a request and waits for its answer.
    pub(crate) async fn call(
        &self,
        to: MemberId,
        member: &Member,
        request: Request,
        time_limit: Duration,
    ) -> Result<Response, RpcError> {
        let member = self.present(to, member);
        let request = self.request(to, request);
        let answered = timeout(time_limit, self.transport.call(&member, request)).await;
        if let Ok(Err(RpcError::Unreachable(_))) = &answered {
            // The member may be back at its listed address. If not, it announces itself again.
            locked(&self.moved).remove(&to);
        }
        let late = |_| RpcError::NoReply(format!("within {} ms", time_limit.as_millis()));
        self.opened(to, answered.map_err(late)??)
    }

    /// Sends a snapshot, whose parts come from `parts`.
    pub(crate) async fn install(
        &self,
        to: MemberId,
        member: &Member,
        mut parts: mpsc::Receiver<Part>,
    ) -> Result<Response, RpcError> {
        let (sender, outgoing) = mpsc::channel(1);
        let member = self.present(to, member);
        let call = self.transport.install(&member, outgoing);
        tokio::pin!(call);
        let late = || RpcError::NoReply(format!("within {} s", PART_TIMEOUT.as_secs()));
        let mut time_limit = Box::pin(tokio::time::sleep(PART_TIMEOUT));
        let mut waiting = None;
        let mut sender = Some(sender);
        loop {
            let acquire = async {
                match &sender {
                    Some(sender) if waiting.is_some() => sender.clone().reserve_owned().await.ok(),
                    _ => std::future::pending().await,
                }
            };
            tokio::select! {
                answered = &mut call => return self.opened(to, answered?),
                () = &mut time_limit => return Err(late()),
                part = parts.recv(), if waiting.is_none() && sender.is_some() => match part {
                    Some(part) => waiting = Some(self.part(to, part)),
                    // All parts are sent. The answer is still missing.
                    None => sender = None,
                },
                permit = acquire => {
                    match (permit, waiting.take()) {
                        (Some(permit), Some(part)) => drop(permit.send(part)),
                        // The call has ended; its result says why.
                        _ => sender = None,
                    }
                    time_limit.as_mut().reset(Instant::now() + PART_TIMEOUT);
                }
            }
        }
    }

    fn opened(&self, to: MemberId, message: RaftResponse) -> Result<Response, RpcError> {
        if message.epoch != self.epoch || message.from != to {
            return Err(RpcError::NoReply("another member answered".into()));
        }
        let unknown = || RpcError::NoReply("its answer has an unknown kind".into());
        let response = message.response.ok_or_else(unknown)?;
        locked(&self.answered).insert(to, Instant::now());
        self.note_contact(to);
        Ok(response)
    }

    /// The members that answered within this time, and this one.
    pub(crate) fn reachable(&self, within: Duration) -> BTreeSet<MemberId> {
        self.recent(&self.answered, within)
    }

    fn recent(&self, answered: &Answered, within: Duration) -> BTreeSet<MemberId> {
        let now = Instant::now();
        let mut answered = locked(answered);
        answered.retain(|_, at| now.saturating_duration_since(*at) <= within);
        answered.keys().copied().chain([self.me]).collect()
    }

    /// A channel for the parts of one snapshot.
    pub(crate) fn parts() -> (mpsc::Sender<Part>, mpsc::Receiver<Part>) {
        mpsc::channel(PARTS)
    }
}

fn locked<T>(map: &Mutex<T>) -> MutexGuard<'_, T> {
    map.lock().unwrap_or_else(PoisonError::into_inner)
}
