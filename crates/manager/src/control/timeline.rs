//! Chooses the states to which a restore or a fork goes back.

use std::collections::BTreeSet;

use swarm_access::{Action, authorize};
use swarm_planner::{ChoiceError, ChoiceRequest, choose_states, repositories_to_read};
use swarm_proto::v1::choose_states_response::{Answer, NoChoice, Unread};
use swarm_proto::{DecodeError, field, v1};
use swarm_types::timeline::{Gap, SavedState};
use tonic::Status;

use super::{Control, invalid};

/// The work of a choice grows with the product of these, and a deployer supplies the lists.
const MAX_STATES: usize = 50_000;
const MAX_VOLUMES: usize = 500;
const MAX_GAPS: usize = 2_000;

impl Control {
    pub(super) async fn choice(
        &self,
        request: v1::ChooseStatesRequest,
    ) -> Result<v1::ChooseStatesResponse, Status> {
        check_size(&request)?;
        let view = self.view(request.stale).await?;
        let is_final = request.is_final;
        let request = decode(request).map_err(invalid)?;
        let may_read = |stack: &str| authorize(&self.principal, Action::Read(stack)).is_ok();
        if !is_final {
            let volumes = repositories_to_read(&view.snapshot, &request, &may_read);
            if !volumes.is_empty() {
                let answer = Some(Answer::Unread(Unread { volumes }));
                return Ok(v1::ChooseStatesResponse { answer });
            }
        }
        let answer = match choose_states(&view.snapshot, &request, &may_read) {
            Ok(choice) => Answer::Choice((&choice).into()),
            Err(error) => Answer::NoChoice(NoChoice {
                message: error.to_string(),
                needs_node: matches!(error, ChoiceError::HomeSilent(_)),
            }),
        };
        Ok(v1::ChooseStatesResponse { answer: Some(answer) })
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
