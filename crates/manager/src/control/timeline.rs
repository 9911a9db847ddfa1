//! Chooses the states to which a restore or a fork goes back.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_access::{Action, Caller, authorize};
use swarm_planner::{ChoiceError, ChoiceRequest, choose_states, repositories_to_read};
use swarm_proto::v1::choose_states_response::{Answer, NoChoice, Unread};
use swarm_proto::{DecodeError, field, v1};
use swarm_state::Snapshot;
use swarm_types::timeline::{Gap, SavedState};
use tokio::sync::Mutex;
use tonic::Status;

use super::{Control, invalid};

/// The work of a choice grows with the product of these, and a deployer supplies the lists.
const MAX_STATES: usize = 50_000;
const MAX_VOLUMES: usize = 500;
const MAX_GAPS: usize = 2_000;

/// Choices run one at a time, so that deployers can use at most one core. The limit of calls bounds the queue.
static CHOICE: Mutex<()> = Mutex::const_new(());

impl Control {
    pub(super) async fn choice(
        &self,
        request: v1::ChooseStatesRequest,
    ) -> Result<v1::ChooseStatesResponse, Status> {
        check_size(&request)?;
        let snapshot = self.view(request.stale).await?.snapshot;
        let is_final = request.is_final;
        let request = decode(request).map_err(invalid)?;
        let caller = Arc::clone(&self.principal);
        let answer = in_turn(move || answer(&snapshot, &request, is_final, &caller)).await?;
        Ok(v1::ChooseStatesResponse { answer: Some(answer) })
    }
}

/// Runs `work` on a blocking thread. It keeps its turn until it ends, even if the caller has left.
async fn in_turn<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let turn = CHOICE.lock().await;
    let result = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    result.await.map_err(|error| Status::internal(error.to_string()))
}

fn answer(view: &Snapshot, request: &ChoiceRequest, is_final: bool, caller: &Caller) -> Answer {
    let may_read = |stack: &str| authorize(caller, Action::Read(stack)).is_ok();
    if !is_final {
        let volumes = repositories_to_read(view, request, &may_read);
        if !volumes.is_empty() {
            return Answer::Unread(Unread { volumes });
        }
    }
    match choose_states(view, request, &may_read) {
        Ok(choice) => Answer::Choice((&choice).into()),
        Err(error) => Answer::NoChoice(NoChoice {
            message: error.to_string(),
            needs_node: matches!(error, ChoiceError::HomeSilent(_)),
            is_restored: matches!(error, ChoiceError::RestoredSince { .. }),
        }),
    }
}

fn check_size(request: &v1::ChooseStatesRequest) -> Result<(), Status> {
    let volumes = BTreeSet::from_iter(request.states.iter().map(|state| &state.volume));
    for (what, count, limit) in [
        ("snapshots", request.states.len(), MAX_STATES),
        ("volumes", volumes.len(), MAX_VOLUMES),
        ("unread lists", request.gaps.len(), MAX_GAPS),
    ] {
        if count > limit {
            return Err(Status::invalid_argument(format!(
                "cannot choose among {count} {what}, the limit is {limit}: restore single volumes \
                 with `swarm volume restore`"
            )));
        }
    }
    Ok(())
}

fn decode(request: v1::ChooseStatesRequest) -> Result<ChoiceRequest, DecodeError> {
    Ok(ChoiceRequest {
        subject: field::part(request.subject, "subject")?,
        target: field::part(request.target, "target")?,
        node: request.node.map(|it| field::id(&it, "node")).transpose()?,
        states: request.states.into_iter().map(SavedState::try_from).collect::<Result<_, _>>()?,
        gaps: request.gaps.into_iter().map(Gap::try_from).collect::<Result<_, _>>()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn choice_leaves_the_async_thread_and_holds_the_turn() {
        let work = || (std::thread::current().id(), CHOICE.try_lock().is_err());

        let (thread, has_turn) = in_turn(work).await.unwrap();

        assert_ne!(thread, std::thread::current().id());
        assert!(has_turn);
    }

    #[test]
    fn request_with_too_many_volumes_is_refused() {
        let request = |count: usize| {
            let state =
                |number: usize| v1::SavedState { volume: number.to_string(), ..Default::default() };
            v1::ChooseStatesRequest {
                states: (0..count).map(state).collect(),
                ..Default::default()
            }
        };

        assert!(check_size(&request(MAX_VOLUMES)).is_ok());
        assert!(check_size(&request(MAX_VOLUMES + 1)).is_err());
    }
}
