//! Keeps the store of this node a member of the raft group: asks managers to add it until it votes.
//!
//! A store that was removed, by a demotion and a new promotion, cannot return. The node then starts
//! with an empty one. The local log may not show the removal. So the node also asks when it has no
//! contact with a leader, and when the members list another address for it. An unnecessary request
//! changes nothing.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use swarm_crypto::Credentials;
use swarm_manager::any_manager_channel;
use swarm_proto::v1;
use swarm_proto::v1::managers_client::ManagersClient;
use swarm_raft::{Info, Leadership, MembershipError, Raft};
use swarm_types::NodeId;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Code, Status};

use crate::NodeError;
use crate::daemon::Daemon;
use crate::identity::NodeIdentity;
use crate::node_config::NodeConfig;

/// How long the managers may take to admit a node that joins as a manager.
pub(crate) const ADMISSION_TIMEOUT: Duration = Duration::from_secs(40);
/// How long a manager may take to add a store: the store gets all data first.
const ADD_MEMBER_TIMEOUT: Duration = Duration::from_secs(35);
/// How long a request may take before the next manager is asked as well.
const NEXT_MANAGER_DELAY: Duration = Duration::from_secs(3);
/// Pause after all managers were asked.
const PAUSE: Duration = Duration::from_secs(1);
/// Time between two checks of the membership.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Time without contact to a leader after which the node asks to be added.
const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// A store, and the settings for requesting its admission to the raft group.
#[derive(Clone, Debug)]
pub(crate) struct RaftJoin {
    node: NodeId,
    raft: Raft,
    credentials: Credentials,
    /// `HOST:PORT` at which the other managers reach this one.
    addr: String,
    /// Managers that are known without the store, `HOST:PORT` each.
    known: Vec<String>,
    /// File that records the refusal if this manager is a clone of an existing member.
    refused: PathBuf,
}

impl RaftJoin {
    /// For a manager with that configuration.
    pub(crate) fn new(
        daemon: &Daemon,
        config: &NodeConfig,
        raft: &Raft,
        identity: &NodeIdentity,
    ) -> Self {
        Self {
            node: config.node,
            raft: raft.clone(),
            credentials: identity.manager.clone(),
            addr: config.part.advertise().map(|addr| addr.to_string()).unwrap_or_default(),
            known: config.part.managers().clone(),
            refused: daemon.dir.refused(),
        }
    }

    /// Requests admission until the store is a voter, for at most `time`.
    ///
    /// # Errors
    ///
    /// [`NodeError::NotAdmitted`] when it is refused permanently, or does not become a voter in time.
    pub(crate) async fn within(&self, time: Duration) -> Result<(), NodeError> {
        let deadline = Instant::now() + time;
        loop {
            let requests = timeout_at(deadline, self.ask_all()).await;
            let silent = || Status::deadline_exceeded("no answer in time");
            let requests = requests.unwrap_or_else(|_| Err((self.known.join(", "), silent())));
            let Err((manager, refusal)) = requests else { return Ok(()) };
            if is_final(refusal.code()) || Instant::now() + PAUSE >= deadline {
                let why = refusal.message().to_owned();
                let code = refusal.code();
                return Err(NodeError::NotAdmitted { remote: manager, why, code });
            }
            tracing::info!(manager, %refusal, "not a manager yet");
            sleep(PAUSE).await;
        }
    }

    /// Asks to join whenever the store does not seem to be a member. Returns when the cluster has
    /// removed the store permanently, with the manager that reported the removal.
    pub(crate) async fn keep(self) -> String {
        if self.raft.info().members.len() == 1 {
            // The only member first elects itself.
            let mut leadership = self.raft.leadership();
            let leads = leadership.wait_for(|now| matches!(now, Leadership::Leader { .. }));
            let _ = timeout_at(Instant::now() + CHECK_INTERVAL, leads).await;
        }
        loop {
            if self.leads() {
                self.update_address().await;
            } else if !self.is_in() {
                self.announce_address().await;
                if let Err((manager, refusal)) = self.ask_all().await {
                    tracing::info!(manager, %refusal, "not a manager");
                    match refusal.code() {
                        Code::Aborted => return manager,
                        // The original manager with this identity may be offline. It stays.
                        Code::AlreadyExists if !self.is_at_home(&self.raft.info()) => {
                            self.give_way(refusal.message());
                        }
                        _ => {}
                    }
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Whether the local log lists the store as a voter with its current address.
    fn is_in(&self) -> bool {
        let info = self.raft.info();
        let has_contact = self.raft.stale().age.is_some_and(|age| age < NO_LEADER_TIMEOUT);
        has_contact && info.voters.contains(&info.member) && self.is_at_home(&info)
    }

    /// Whether the members list the store with its address.
    fn is_at_home(&self, info: &Info) -> bool {
        info.members.get(&info.member).is_some_and(|member| member.addr == self.addr)
    }

    fn leads(&self) -> bool {
        matches!(self.raft.info().leadership, Leadership::Leader { .. })
    }

    /// Writes this store's address to the member list. The store must be the leader.
    async fn update_address(&self) {
        if self.is_at_home(&self.raft.info()) {
            return;
        }
        let deadline = Instant::now() + ADD_MEMBER_TIMEOUT;
        match self.raft.readdress(self.node, self.addr.clone(), deadline.into_std()).await {
            Ok(()) => tracing::info!(addr = self.addr, "the cluster knows the new address"),
            Err(error @ MembershipError::Copy { .. }) => self.give_way(&error.to_string()),
            Err(error) => tracing::warn!(%error, addr = self.addr, "the address is not known yet"),
        }
    }

    /// Sends this store's address to its peers if the member list has an outdated address. Without this
    /// manager, the peers may lack the quorum to update the list.
    async fn announce_address(&self) {
        let info = self.raft.info();
        if self.is_at_home(&info) || !info.members.contains_key(&info.member) {
            return;
        }
        if let Err(error) = self.raft.announce_address(self.addr.clone()).await {
            tracing::warn!(%error, addr = self.addr, "the other managers do not use the new address");
        }
    }

    /// Stops this manager because it is a clone, and keeps it from starting again. Otherwise it would replace
    /// the original as soon as the original is offline.
    fn give_way(&self, why: &str) {
        if let Err(error) = fs::write(&self.refused, why) {
            tracing::warn!(%error, file = %self.refused.display(), "cannot mark the copied store");
        }
        self.raft.give_way(why.to_owned());
    }

    /// Asks the managers in turn until a manager adds the store. A manager that does not answer delays
    /// the next request only briefly.
    async fn ask_all(&self) -> Result<(), (String, Status)> {
        let members = self.raft.info().members;
        let others = members.values().filter(|member| member.node != self.node);
        let mut all: Vec<String> = others.map(|member| member.addr.clone()).collect();
        for manager in &self.known {
            if *manager != self.addr && !all.contains(manager) {
                all.push(manager.clone());
            }
        }
        if all.is_empty() {
            return Err((self.addr.clone(), Status::unavailable("no other manager is known")));
        }
        first_to_agree(all, |manager| self.ask(manager)).await
    }

    async fn ask(&self, manager: String) -> (String, Result<(), Status>) {
        let answer = self.answer(&manager).await;
        (manager, answer)
    }

    async fn answer(&self, manager: &str) -> Result<(), Status> {
        let raft = self.raft.clone();
        let state = Arc::new(move || raft.snapshot());
        let channel = any_manager_channel(manager, &self.credentials, state);
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        let info = self.raft.info();
        let member = info.member;
        let epoch = info.epoch;
        let request = v1::AdmitRequest { member, addr: self.addr.clone(), epoch };
        match timeout(ADD_MEMBER_TIMEOUT, ManagersClient::new(channel).admit(request)).await {
            Ok(answer) => {
                let stored = self.credentials.vouchers().add(answer?.into_inner().vouchers);
                if let Err(error) = stored {
                    tracing::warn!(%error, "cannot store the vouchers of other managers");
                }
                Ok(())
            }
            Err(_) => Err(Status::deadline_exceeded("no answer in time")),
        }
    }
}

/// Asks the managers in turn. An unanswered request stays open, because that manager may be adding the
/// store. Managers that refused are asked again. Returns the first success or permanent refusal, or
/// else the last refusal.
async fn first_to_agree<F>(
    managers: Vec<String>,
    ask: impl Fn(String) -> F,
) -> Result<(), (String, Status)>
where
    F: Future<Output = (String, Result<(), Status>)>,
{
    let mut left = managers.into_iter();
    let mut requests = FuturesUnordered::new();
    let mut refused = Vec::new();
    let mut last = Status::unavailable("no manager was contacted");
    loop {
        requests.extend(left.next().map(&ask));
        match timeout(NEXT_MANAGER_DELAY, requests.next()).await {
            Ok(Some((_, Ok(())))) => return Ok(()),
            Ok(Some((manager, Err(refusal)))) if is_final(refusal.code()) => {
                return Err((manager, refusal));
            }
            Ok(Some((manager, Err(refusal)))) => {
                refused.push(manager);
                last = refusal;
            }
            Ok(None) => return Err((refused.pop().unwrap_or_default(), last)),
            Err(_) => requests.extend(refused.drain(..).map(&ask)),
        }
    }
}

/// Whether the refusal is permanent.
const fn is_final(refusal: Code) -> bool {
    matches!(
        refusal,
        Code::FailedPrecondition | Code::InvalidArgument | Code::Aborted | Code::AlreadyExists
    )
}

/// The error if the cluster may count the vote of a store that it did not admit. An incomplete store
/// was never asked for its vote.
pub(crate) fn undecided(error: &NodeError, raft: &Raft) -> Option<NodeError> {
    let NodeError::NotAdmitted { remote, why, code } = error else { return None };
    let may = if is_final(*code) { raft.votes() } else { raft.is_complete() };
    may.then(|| NodeError::Undecided { manager: remote.clone(), why: why.clone() })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::pending;

    use swarm_crypto::KeyFile;
    use swarm_raft::Dial;
    use swarm_types::spec::cluster::ClusterSpec;
    use swarm_types::spec::node::Availability;
    use swarm_types::{IdSource, Timestamp};

    use super::*;
    use crate::new_cluster::{Content, NetworkSettings, bootstrap_objects};

    async fn ask(manager: String) -> (String, Result<(), Status>) {
        let answer = match manager.as_str() {
            "paused" => pending().await,
            "busy" => Err(Status::unavailable("no leader")),
            "full" => Err(Status::failed_precondition("no quorum")),
            _ => Ok(()),
        };
        (manager, answer)
    }

    async fn requests(managers: &[&str]) -> (Result<(), Code>, Duration) {
        let began = Instant::now();
        let managers = managers.iter().map(|&it| it.to_owned()).collect();
        let outcome = timeout(ADD_MEMBER_TIMEOUT, first_to_agree(managers, ask)).await;
        let outcome = outcome.unwrap_or_else(|_| Err((String::new(), Status::cancelled("late"))));
        (outcome.map_err(|(_, refusal)| refusal.code()), began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_manager_that_is_silent_keeps_no_other_from_being_asked() {
        assert_eq!(requests(&["busy", "agrees"]).await, (Ok(()), Duration::ZERO));
        let (outcome, took) = requests(&["paused", "paused", "agrees"]).await;
        assert_eq!(outcome, Ok(()));
        assert!(took <= 2 * NEXT_MANAGER_DELAY + Duration::from_millis(10), "{took:?}");

        assert_eq!(requests(&["busy", "busy"]).await.0, Err(Code::Unavailable));
        let (outcome, took) = requests(&["full", "agrees"]).await;
        assert_eq!((outcome, took), (Err(Code::FailedPrecondition), Duration::ZERO));
        assert_eq!(requests(&["paused"]).await.0, Err(Code::Cancelled), "each has its own time");
    }

    #[tokio::test(start_paused = true)]
    async fn temporary_refusal_is_retried_while_another_manager_is_silent() {
        let began = Instant::now();
        let refusals = Cell::new(0);
        let managers = ["busy", "paused"].map(str::to_owned).into();

        let agreed = first_to_agree(managers, |manager| {
            refusals.set(refusals.get() + u32::from(manager == "busy"));
            ask(if refusals.get() > 2 { "agrees".to_owned() } else { manager })
        });

        assert!(timeout(ADD_MEMBER_TIMEOUT, agreed).await.is_ok_and(|agreed| agreed.is_ok()));
        assert_eq!(
            (refusals.get(), began.elapsed().as_secs()),
            (3, 2 * NEXT_MANAGER_DELAY.as_secs())
        );
    }

    /// Whether the node keeps its store after the managers answered with `code`.
    fn stays(code: Code, raft: &Raft) -> bool {
        let remote = "10.0.0.1:2377".to_owned();
        let why = String::new();
        undecided(&NodeError::NotAdmitted { remote, why, code }, raft).is_some()
    }

    #[tokio::test]
    async fn a_store_stays_as_long_as_its_vote_may_count() {
        let dir = tempfile::tempdir().unwrap();
        let key = |name| KeyFile::load_or_create(&dir.path().join(name)).unwrap().sealer();
        let ids = &mut IdSource::seeded(1);
        let new_cluster = bootstrap_objects(
            Availability::Active,
            ClusterSpec::default(),
            &NetworkSettings::default(),
            ids,
            Timestamp::now(),
        );
        let new_cluster = new_cluster.unwrap();
        let options = |name| swarm_raft::Options {
            dial: Dial::nowhere(),
            ..swarm_raft::Options::new(dir.path().join(name), new_cluster.node, "a:1".into())
        };

        let fresh = Raft::join(options("fresh"), key("fresh.key"), 1).await.unwrap();
        for code in [Code::DeadlineExceeded, Code::Unavailable, Code::FailedPrecondition] {
            assert!(!stays(code, &fresh), "nobody ever asked it for its vote");
        }
        fresh.shutdown().await;

        let Content::New(first) = new_cluster.content else { panic!("a new cluster") };
        let voter = Raft::bootstrap(options("voter"), key("voter.key"), first).await.unwrap();
        for code in [Code::DeadlineExceeded, Code::Unavailable, Code::Aborted] {
            assert!(stays(code, &voter));
        }
        assert!(undecided(&NodeError::Stopping, &voter).is_none());
        voter.shutdown().await;
    }
}
