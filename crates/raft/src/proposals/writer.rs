//! Group commit: writes the waiting proposals as entries, one entry at a time.
//!
//! The queue collects the next entry while this one waits for the disks of a quorum. So
//! the slower the disk is, the more proposals share an entry.

use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use swarm_types::{ClockReading, Entry, HashCheck};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::queue::{PendingProposal, ProposalQueue};
use crate::encoded_entry::EncodedEntry;
use crate::error::ProposeError;
use crate::fault::Fault;
use crate::leadership::state::Leadership;
use crate::log::Log;
use crate::state_machine::OpenRaft;
use crate::state_machine::publisher::Publisher;

/// Pause before an entry that openraft has not accepted is written again.
const PAUSE: Duration = Duration::from_millis(10);

/// Writes entries.
#[derive(Clone)]
pub(crate) struct Proposer {
    pub(crate) raft: OpenRaft,
    pub(crate) log: Log,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) fault: Fault,
}

impl Proposer {
    /// Serves the queue until the owner drops it.
    pub(crate) async fn run(
        self,
        queue: Arc<ProposalQueue>,
        mut leadership: watch::Receiver<Leadership>,
    ) {
        let mut checked = None;
        loop {
            let pending = tokio::select! {
                pending = queue.next() => pending,
                // The callers wait for the fault too.
                _ = self.fault.raised() => return,
            };
            let leader = *leadership.borrow_and_update();
            // A stop ends the leadership too. The callers must get the fault, not `NotLeader`.
            if self.fault.reason().is_some() {
                return;
            }
            if !leader.is_leader() {
                let error = ProposeError::NotLeader { leader: leader.other_leader() };
                pending.into_iter().for_each(|proposal| answer(proposal, Err(error.clone())));
                continue;
            }
            let (pending, old): (Vec<_>, Vec<_>) =
                pending.into_iter().partition(|it| it.led.is_none_or(|led| led == leader));
            for proposal in old {
                answer(proposal, Err(ProposeError::NotLeader { leader: None }));
            }
            if pending.is_empty() {
                continue;
            }
            let check = self.publisher.check().filter(|check| Some(check.index) > checked);
            let mut lost = leadership.clone();
            tokio::select! {
                () = self.write(pending, check) => {}
                _ = self.fault.raised() => return,
                // The callers of the dropped proposals get an unknown outcome.
                _ = lost.wait_for(|now| *now != leader) => continue,
            }
            checked = check.map_or(checked, |check| Some(check.index));
        }
    }

    async fn write(&self, pending: Vec<PendingProposal>, check: Option<HashCheck>) {
        let groups: Vec<_> = pending.iter().map(|proposal| proposal.group.clone()).collect();
        let blank = self.blank();
        // An entry that raises the level of the cluster is the first one of the new level.
        let level = groups.iter().map(|group| group.cluster_level()).fold(blank.level, u32::max);
        let entry = EncodedEntry::new(Entry { level, groups, check, ..blank });
        let began = Instant::now();
        let written = loop {
            match self.raft.client_write(entry.clone()).await {
                // openraft's lease can be shorter than ours. `run` cancels this loop when ours expires.
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(refusal)))
                    if refusal.reason == ForwardReason::LeaseExpired =>
                {
                    sleep(PAUSE).await
                }
                written => break written,
            }
        };
        match written {
            Ok(response) => {
                self.log.metrics().commits.observe(began.elapsed().as_secs_f64());
                let results = response.data.results.into_iter();
                for (proposal, result) in pending.into_iter().zip(results) {
                    answer(proposal, result.map_err(ProposeError::Refused));
                }
            }
            // The entry may be in the log, so the outcome is unknown, whatever the error.
            Err(error) => {
                let stopped = matches!(error, RaftError::Fatal(_)).then(|| self.fault.stopped());
                for proposal in pending {
                    let unknown = ProposeError::Unknown { waited: proposal.since.elapsed() };
                    answer(proposal, Err(stopped.clone().map_or(unknown, ProposeError::Stopped)));
                }
            }
        }
    }

    /// An entry without groups, at the level of the cluster.
    fn blank(&self) -> Entry {
        let state = self.publisher.snapshot();
        let level = state.level();
        let ClockReading { now: at, ahead } = self.publisher.clock().stamp(&state);
        // Managers of level 1 do not know the field.
        let clock_ahead = if level > 1 { ahead } else { Default::default() };
        Entry { level, at, clock_ahead, groups: Vec::new(), check: None }
    }
}

fn answer(proposal: PendingProposal, result: Result<swarm_state::Accepted, ProposeError>) {
    // The caller may have given up.
    let _ = proposal.answer.send(result);
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;
    use crate::tests::{create, found, options};
    use crate::{Lane, Limits};

    #[tokio::test(flavor = "multi_thread")]
    async fn stopped_proposer_does_not_answer_not_leader() {
        let dir = tempfile::tempdir().unwrap();
        let raft = found(options(dir.path())).await;
        raft.shutdown().await;
        let proposer = Proposer {
            raft: raft.0.raft.clone(),
            log: raft.0.log.clone(),
            publisher: raft.0.publisher.clone(),
            fault: raft.0.fault.clone(),
        };
        let (_publish, leadership) = watch::channel(Leadership::NoQuorum);

        // `select!` chooses between the queue and the fault at random.
        for _ in 0..32 {
            let queue = Arc::new(ProposalQueue::new(Limits::default()));
            let (answer, answered) = oneshot::channel();
            let group = create("queued", b"");
            let since = Instant::now();
            let proposal = PendingProposal { group, size: 1, since, led: None, answer };
            queue.push(Lane::Control, proposal).unwrap();

            proposer.clone().run(queue, leadership.clone()).await;

            let outcome = answered.await;
            assert!(outcome.is_err(), "{outcome:?}");
        }
    }
}
