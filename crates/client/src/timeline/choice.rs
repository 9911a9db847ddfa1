//! Asks the managers to which state each volume goes back.

use futures::future::BoxFuture;
use swarm_proto::v1::choose_states_response::{Answer, NoChoice};
use swarm_proto::{field, v1};
use swarm_types::{NodeId, Timestamp};

use super::{Backups, Choice, RestoreError, Subject, Target, Timeline};
use crate::retry::read;
use crate::{Client, ClientError, Consistency};

impl Client {
    /// Lists the subject's states, and has the managers choose one for each volume. Reads only the
    /// repositories that they ask for. A single volume goes to `node`. In a stack, only the volumes whose own
    /// node doesn't answer go there.
    ///
    /// # Errors
    ///
    /// As [`Self::timeline`] and [`Self::choose_among`], and [`RestoreError::Future`].
    pub fn choose_states<'a>(
        &'a self,
        subject: &'a Subject,
        target: &'a Target,
        node: Option<NodeId>,
    ) -> BoxFuture<'a, Result<Choice, RestoreError>> {
        Box::pin(async move {
            if matches!(target, Target::At(time) if *time > Timestamp::now()) {
                return Err(RestoreError::Future);
            }
            let mut timeline = self.timeline(subject, Backups::Skip).await?;
            let answer = self.ask_for_choice(request(&timeline, target, node)).await?;
            let Some(Answer::Unread(unread)) = answer else { return self.read_choice(answer) };
            self.add_backups_of(&unread.volumes, &mut timeline, node).await?;
            self.choose_among(&timeline, target, node).await
        })
    }

    /// As [`Self::choose_states`], but only among the states of this timeline.
    ///
    /// # Errors
    ///
    /// [`RestoreError::NoChoice`] if no volume has a state for the target, or the state would not be what the
    /// user means.
    pub fn choose_among<'a>(
        &'a self,
        timeline: &'a Timeline,
        target: &'a Target,
        node: Option<NodeId>,
    ) -> BoxFuture<'a, Result<Choice, RestoreError>> {
        Box::pin(async move {
            let request =
                v1::ChooseStatesRequest { is_final: true, ..request(timeline, target, node) };
            self.read_choice(self.ask_for_choice(request).await?)
        })
    }

    async fn ask_for_choice(
        &self,
        mut request: v1::ChooseStatesRequest,
    ) -> Result<Option<Answer>, ClientError> {
        request.stale = self.best_consistency().await? == Consistency::Stale;
        Ok(read!(self.control().choose_states(request))?.answer)
    }

    fn read_choice(&self, answer: Option<Answer>) -> Result<Choice, RestoreError> {
        let choice = match answer {
            Some(Answer::Choice(choice)) => Some(choice),
            Some(Answer::NoChoice(NoChoice { message, is_restored: true, .. })) => {
                return Err(RestoreError::Restored { message });
            }
            Some(Answer::NoChoice(NoChoice { message, needs_node, .. })) => {
                return Err(RestoreError::NoChoice { message, needs_node });
            }
            Some(Answer::Unread(_)) | None => None,
        };
        Ok(field::part(choice, "choice").map_err(|error| self.unreadable(error))?)
    }
}

fn request(timeline: &Timeline, target: &Target, node: Option<NodeId>) -> v1::ChooseStatesRequest {
    v1::ChooseStatesRequest {
        subject: Some((&timeline.subject).into()),
        target: Some(target.into()),
        node: node.map(field::put_id),
        states: timeline.states.iter().map(Into::into).collect(),
        gaps: timeline.gaps.iter().map(Into::into).collect(),
        is_final: false,
        stale: false,
    }
}
