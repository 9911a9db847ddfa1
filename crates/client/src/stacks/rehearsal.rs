//! Starts a rehearsal, and follows it to its verdict. The managers drive it, and remove its fork afterwards.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_proto::{RefusalCode, field, v1};
use swarm_types::fork::{Fork, ForkRequest};
use swarm_types::object::volume_operation::{OperationKind, OperationOutcome};
use swarm_types::rehearsal::{Outcome, Phase, Rehearsal, Trigger, Verdict};
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::{ClusterTime, RequestId, Timestamp};
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::retry::{Effect, call, read};
use crate::services::request_id;
use crate::wait::{NO_LEADER_TIMEOUT, POLL_INTERVAL};
use crate::{Client, ClientError, Consistency, LogFilter, LogQuery};

/// How long a rehearsal waits for the end of other ones.
const TURN_TIMEOUT: Duration = Duration::from_secs(3600);
/// Interval at which a queued rehearsal looks whether the others have ended.
const QUEUE_POLL: Duration = Duration::from_secs(1);
/// How soon it asks for its turn again although they haven't. An overdue cleanup is no longer in its way.
const ASK_AGAIN: Duration = Duration::from_secs(30);

/// Options of a rehearsal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RehearsalOptions {
    /// The fork stays if the rehearsal doesn't pass.
    pub keeps_fork: bool,
    /// As [`Rehearsal::progress_deadline`].
    pub progress_deadline: Duration,
}

/// What a rehearsal does at the moment.
#[derive(Clone, Copy, Debug)]
pub enum RehearsalProgress<'a> {
    /// It waits for another one, which the text names.
    Queued(&'a str),
    /// A warning about the copy of the data.
    Warning(&'a str),
    /// It has started.
    Running(&'a Rehearsal),
}

impl RehearsalProgress<'_> {
    /// How long a rehearsal stays [`Self::Queued`] before its verdict is "cannot rehearse".
    pub const MAX_QUEUED: Duration = TURN_TIMEOUT;
}

impl Client {
    /// Rehearses the release `stack` on a copy of that stack's current data, and deploys nothing in the stack
    /// itself. Calls `progress` after each poll. Returns at the verdict, so [`Rehearsal::outcome`] is set.
    ///
    /// # Errors
    ///
    /// The managers refuse the release or the caller, or don't answer for a minute. A rehearsal that cannot
    /// start is no error, but has the verdict [`Verdict::CannotRehearse`].
    pub async fn rehearse_release(
        &self,
        stack: &StackSpec,
        deploy: &DeployOptions,
        keeps_fork: bool,
        mut progress: impl FnMut(RehearsalProgress<'_>),
    ) -> Result<Rehearsal, ClientError> {
        let options = RehearsalOptions { keeps_fork, progress_deadline: deploy.progress_deadline };
        let started =
            self.start_in_turn(&stack.name, Trigger::Release, options, &mut progress).await?;
        let ready = self.await_phase(started, Phase::Ready, &mut progress).await?;
        for warning in self.warnings_of_fork(&ready).await {
            progress(RehearsalProgress::Warning(&warning));
        }
        if ready.phase == Phase::Ready {
            match self.send_release(&ready, stack, deploy).await {
                // The rehearsal has ended meanwhile, and its record says why.
                Err(error) if error.is_in_the_way() && self.has_verdict(&ready).await => {}
                sent => sent?,
            }
        }
        self.await_phase(ready, Phase::Cleaning, &mut progress).await
    }

    /// Rehearses the stack's newest backups, from the repository. Otherwise as [`Self::rehearse_release`].
    ///
    /// # Errors
    ///
    /// The managers refuse the caller, or don't answer for a minute.
    pub async fn rehearse_backup(
        &self,
        stack: &str,
        options: RehearsalOptions,
        mut progress: impl FnMut(RehearsalProgress<'_>),
    ) -> Result<Rehearsal, ClientError> {
        let started = self.start_in_turn(stack, Trigger::Backup, options, &mut progress).await?;
        self.await_phase(started, Phase::Cleaning, &mut progress).await
    }

    /// Waits for the verdict of a rehearsal, also through elections.
    ///
    /// # Errors
    ///
    /// A later rehearsal has replaced its record, or the managers don't answer for a minute.
    pub async fn follow_rehearsal(
        &self,
        rehearsal: &Rehearsal,
        mut progress: impl FnMut(RehearsalProgress<'_>),
    ) -> Result<Rehearsal, ClientError> {
        self.await_phase(rehearsal.clone(), Phase::Cleaning, &mut progress).await
    }

    /// The latest rehearsal of the stack for each trigger. With an empty name, those of all stacks.
    ///
    /// # Errors
    ///
    /// As [`Self::services`].
    pub fn rehearsals<'a>(
        &'a self,
        stack: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Rehearsal>, ClientError>> {
        self.read_rehearsals(v1::ListRehearsalsRequest { stale: false, stack: stack.to_owned() })
    }

    /// The rehearsals of all stacks from this manager's replica, so that it also answers without a leader.
    ///
    /// # Errors
    ///
    /// As [`Self::services`].
    pub async fn stale_rehearsals(&self) -> Result<Vec<Rehearsal>, ClientError> {
        self.read_rehearsals(v1::ListRehearsalsRequest { stale: true, stack: String::new() }).await
    }

    fn read_rehearsals(
        &self,
        request: v1::ListRehearsalsRequest,
    ) -> BoxFuture<'_, Result<Vec<Rehearsal>, ClientError>> {
        Box::pin(async move {
            let listed = read!(self.control().list_rehearsals(request))?;
            let all: Result<_, _> = listed.rehearsals.into_iter().map(TryInto::try_into).collect();
            all.map_err(|error| self.unreadable(error))
        })
    }

    /// The last output lines of the task that has made a rehearsal fail, also after the fork's removal. Empty
    /// without such a task, or if its node doesn't answer in time.
    pub fn rehearsal_output<'a>(&'a self, rehearsal: &'a Rehearsal) -> BoxFuture<'a, Vec<String>> {
        Box::pin(async move {
            let Some(task) = rehearsal.outcome.as_ref().and_then(|outcome| outcome.task) else {
                return Vec::new();
            };
            let filter = LogFilter { task_prefix: task.to_string(), ..LogFilter::default() };
            let stored = self.stored_logs(&filter, &LogQuery::default()).await.unwrap_or_default();
            self.last_output_at(task, stored.addresses()).await
        })
    }

    /// Starts a rehearsal once no other one runs. The managers choose its data at that moment.
    async fn start_in_turn(
        &self,
        stack: &str,
        trigger: Trigger,
        options: RehearsalOptions,
        progress: &mut impl FnMut(RehearsalProgress<'_>),
    ) -> Result<Rehearsal, ClientError> {
        let began = Instant::now();
        loop {
            let error = match self.try_start(stack, trigger, options, progress).await {
                Ok(rehearsal) => return Ok(rehearsal),
                Err(error) => error,
            };
            let is_queued = error.refusal_code() == Some(RefusalCode::Blocked);
            if is_queued && began.elapsed() < TURN_TIMEOUT {
                progress(RehearsalProgress::Queued(&error.to_string()));
                self.await_others().await;
            } else if error.is_in_the_way() {
                return Ok(not_started(stack, trigger, error.to_string()));
            } else {
                return Err(error);
            }
        }
    }

    /// Waits until the caller sees no active rehearsal, or for [`ASK_AGAIN`]. Each request for a turn is in the
    /// audit log, but these reads are not.
    async fn await_others(&self) {
        let began = Instant::now();
        while began.elapsed() < ASK_AGAIN {
            sleep(QUEUE_POLL).await;
            let all = self.rehearsals("").await.unwrap_or_default();
            if !all.iter().any(Rehearsal::is_active) {
                return;
            }
        }
    }

    async fn try_start(
        &self,
        stack: &str,
        trigger: Trigger,
        options: RehearsalOptions,
        progress: &mut impl FnMut(RehearsalProgress<'_>),
    ) -> Result<Rehearsal, ClientError> {
        // Ask first, because the managers write each refusal of a change to their log.
        self.send_start(stack, trigger, None, options).await?;
        let fork = Fork { source: stack.to_owned(), allows_outbound: false };
        let current = ForkRequest::of_current_data(fork);
        let started = self.send_start(stack, trigger, Some(&current), options).await?;
        started.warnings.iter().for_each(|warning| progress(RehearsalProgress::Warning(warning)));
        field::part(started.rehearsal, "rehearsal").map_err(|error| self.unreadable(error))
    }

    /// Without `data`, the managers only check that the rehearsal could start.
    fn send_start<'a>(
        &'a self,
        stack: &'a str,
        trigger: Trigger,
        data: Option<&'a ForkRequest>,
        options: RehearsalOptions,
    ) -> BoxFuture<'a, Result<v1::RehearsalResponse, ClientError>> {
        Box::pin(async move {
            let effect = if data.is_some() { Effect::Change } else { Effect::Read };
            let deadline = options.progress_deadline.as_nanos();
            let request = v1::StartRehearsalRequest {
                request_id: request_id(),
                stack: stack.to_owned(),
                trigger: field::put_word(trigger),
                data: data.map(Into::into),
                keeps_fork: options.keeps_fork,
                progress_deadline_ns: deadline.try_into().unwrap_or(u64::MAX),
            };
            call!(self.control().start_rehearsal(request), effect)
        })
    }

    fn send_release<'a>(
        &'a self,
        rehearsal: &'a Rehearsal,
        stack: &'a StackSpec,
        options: &'a DeployOptions,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let deploy = v1::DeployStackRequest {
                stack: Some(stack.into()),
                options: Some(options.into()),
                allow_port_conflict: self.allow_port_conflict,
                allow_downgrade: self.allow_downgrade,
                ..Default::default()
            };
            let request = v1::RehearseReleaseRequest {
                request_id: request_id(),
                rehearsal: field::put_id(rehearsal.id),
                deploy: Some(deploy),
            };
            call!(self.control().rehearse_release(request)).map(drop)
        })
    }

    /// The [`copy_warnings`] of the fork's volumes, which go with the fork soon after the verdict. Empty if
    /// the managers don't answer, so that the caller still gets the verdict.
    async fn warnings_of_fork(&self, rehearsal: &Rehearsal) -> BTreeSet<String> {
        // The rehearsal has not started, so a fork with that name is an earlier one.
        if rehearsal.data_at == Timestamp::default() {
            return BTreeSet::new();
        }
        let Ok(rows) = self.cluster_volumes(Consistency::Linearizable).await else {
            return BTreeSet::new();
        };
        let fork = rehearsal.fork();
        let own = rows.value.iter().map(|row| &row.volume).filter(|volume| volume.stack == fork);
        copy_warnings(own.filter_map(|volume| volume.activity.outcome(OperationKind::Restore)))
    }

    async fn has_verdict(&self, rehearsal: &Rehearsal) -> bool {
        let all = self.rehearsals(&rehearsal.stack).await.unwrap_or_default();
        all.iter().any(|stored| stored.id == rehearsal.id && stored.outcome.is_some())
    }

    /// Waits until the rehearsal has reached or passed a phase. The managers give each phase a deadline.
    async fn await_phase(
        &self,
        mut rehearsal: Rehearsal,
        phase: Phase,
        progress: &mut impl FnMut(RehearsalProgress<'_>),
    ) -> Result<Rehearsal, ClientError> {
        let mut answered = Instant::now();
        loop {
            progress(RehearsalProgress::Running(&rehearsal));
            if rehearsal.phase >= phase {
                return Ok(rehearsal);
            }
            sleep(POLL_INTERVAL).await;
            let listed = self.rehearsals(&rehearsal.stack).await;
            match listed {
                Ok(all) => {
                    answered = Instant::now();
                    let id = rehearsal.id;
                    let text = "the rehearsal's result is unknown, because a later one replaced it";
                    let found = all.into_iter().find(|stored| stored.id == id);
                    rehearsal = found.ok_or_else(|| in_the_way(text.to_owned()))?;
                }
                Err(error) if error.may_pass() && answered.elapsed() < NO_LEADER_TIMEOUT => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// What went wrong in the restores that filled a fork, such as a node that missed the others' instant. The
/// volumes of one restore all have the same warnings.
fn copy_warnings<'a>(restores: impl Iterator<Item = &'a OperationOutcome>) -> BTreeSet<String> {
    restores
        .flat_map(|restore| &restore.warnings)
        .map(|warning| format!("the fork got its data, but {}", warning.with_advice()))
        .collect()
}

fn in_the_way(message: String) -> ClientError {
    ClientError::Refused(Box::new(Status::failed_precondition(message)))
}

/// The result of a rehearsal that the managers have no record of.
fn not_started(stack: &str, trigger: Trigger, cause: String) -> Rehearsal {
    let now = Timestamp::now();
    let verdict = Verdict::CannotRehearse;
    Rehearsal {
        id: RequestId::MIN,
        stack: stack.to_owned(),
        trigger,
        version: 0,
        phase: Phase::Ended,
        deadline: ClusterTime::default(),
        progress_deadline: Duration::ZERO,
        keeps_fork: false,
        started_at: now,
        data_at: Timestamp::default(),
        empty_volumes: Vec::new(),
        migrations: Vec::new(),
        checks: Vec::new(),
        outcome: Some(Outcome {
            verdict,
            cause,
            service: String::new(),
            task: None,
            ended_at: now,
        }),
        last_success: None,
        earlier_failure: None,
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::OperationId;
    use swarm_types::fault::OperationWarning;

    use super::*;

    #[test]
    fn missed_instant_is_reported_once_for_all_volumes() {
        let in_time = OperationOutcome {
            id: OperationId::MIN,
            kind: OperationKind::Restore,
            ended_at: ClusterTime::default(),
            fault: None,
            warnings: Vec::new(),
            pause: Duration::ZERO,
        };
        let missed = OperationWarning::NotOneInstant { volumes: vec!["pg".to_owned()] };
        let late = OperationOutcome { warnings: vec![missed], ..in_time.clone() };

        let warnings = Vec::from_iter(copy_warnings([&late, &in_time, &late].into_iter()));

        assert_eq!(warnings.len(), 1);
        assert!(
            warnings[0].contains("volume pg was not saved at the same instant"),
            "{warnings:?}"
        );
        assert!(copy_warnings(std::iter::once(&in_time)).is_empty());
    }
}
