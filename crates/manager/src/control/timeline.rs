//! Chooses the states to which a restore or a fork goes back.

use swarm_access::{Action, authorize};
use swarm_planner::{ChoiceError, ChoiceRequest, choose_states, repositories_to_read};
use swarm_proto::v1::choose_states_response::{Answer, NoChoice, Unread};
use swarm_proto::{DecodeError, field, v1};
use swarm_types::timeline::{Gap, SavedState};
use tonic::Status;

use super::{Control, invalid};

impl Control {
    pub(super) async fn choice(
        &self,
        request: v1::ChooseStatesRequest,
    ) -> Result<v1::ChooseStatesResponse, Status> {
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

fn decode(request: v1::ChooseStatesRequest) -> Result<ChoiceRequest, DecodeError> {
    Ok(ChoiceRequest {
        subject: field::part(request.subject, "subject")?,
        target: field::part(request.target, "target")?,
        node: request.node.map(|it| field::id(&it, "node")).transpose()?,
        states: request.states.into_iter().map(SavedState::try_from).collect::<Result<_, _>>()?,
        gaps: request.gaps.into_iter().map(Gap::try_from).collect::<Result<_, _>>()?,
    })
}
