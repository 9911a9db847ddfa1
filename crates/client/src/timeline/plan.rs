//! What the restore of a stack will do, for the command line and the web page.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use swarm_types::history::SnapshotReason;
use swarm_types::object::deployment::DeployAction;
use swarm_types::text::{human_duration, short_id};
use swarm_types::{Node, NodeId, RequestId, Timestamp};

use super::{
    Choice, RestoreError, SavedState, StateKind, Subject, Target, UnchangedReason,
    leaving_old_copies, set_aside_text, space_warnings,
};
use crate::{
    Client, ClientError, Consistency, RestoreOutcome, RestoreStack, StartedOperation, WriteMode,
};

/// What a user can add to the target of a restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RestoreOptions {
    /// Continue although a task on a node that is down may still write to an old copy.
    pub force: bool,
    /// Continue although some volumes with history or backups have no state for the target.
    pub partial: bool,
    /// The node that gets the copies of volumes whose own node doesn't answer.
    pub node: Option<NodeId>,
    /// The id of an earlier plan's request, which gives the same undo command.
    pub request: Option<RequestId>,
    /// The plan will only be shown. A later restore gets another id, so the undo command has a placeholder.
    pub is_preview: bool,
}

/// A restore that the managers have checked, but not started.
#[derive(Clone, Debug)]
pub struct RestorePlan {
    /// What happens to each volume.
    pub choice: Choice,
    /// The request that starts it.
    pub request: RestoreStack,
    /// The managers' answer to the dry run.
    pub outcome: RestoreOutcome,
    /// The gaps, and the warnings of the choice and of the managers.
    pub warnings: Vec<String>,
    /// The restored volumes whose replaced data stays until a user removes it.
    pub lasting: Vec<String>,
    /// When it was made.
    pub planned_at: Timestamp,
    /// As [`RestoreOptions::is_preview`].
    pub is_preview: bool,
}

impl RestorePlan {
    /// The id under which the replaced states will be listed. `None` if nothing is replaced, because all
    /// restored volumes were removed.
    #[must_use]
    pub fn undo_id(&self) -> Option<String> {
        let replaces = self.choice.states.iter().any(|it| self.replaces(it));
        let id = self.request.operation_id();
        let id = if self.is_preview { "ID" } else { short_id(id.as_str()) };
        replaces.then(|| id.to_owned())
    }

    /// The command that undoes the restore; `None` as for [`Self::undo_id`].
    #[must_use]
    pub fn undo_command(&self) -> Option<String> {
        Some(format!("swarm stack restore {} --snapshot {}", self.request.stack, self.undo_id()?))
    }

    /// The plan as pairs of a verb and its object. `time` formats a point in time.
    #[must_use]
    pub fn rows(&self, time: &dyn Fn(Timestamp) -> String) -> Vec<(&'static str, String)> {
        let mut rows = Vec::new();
        for state in &self.choice.states {
            let age = human_duration(self.planned_at.since(state.from)).to_lowercase();
            let to = format!("{} ({age} ago)", time(state.from));
            rows.push(("restores", format!("volume {} to {to}, from {state}", state.volume)));
        }
        for it in &self.choice.unchanged {
            rows.push(("leaves", format!("volume {} as it is: {}", it.volume, it.reason)));
        }
        rows.push(("stops", "all running tasks of the stack, and starts them again".to_owned()));
        rows.extend(self.outcome.revision.map(|it| ("runs", format!("revision {it}"))));
        for (verb, action) in [
            ("creates", DeployAction::Create),
            ("changes", DeployAction::Update),
            ("removes", DeployAction::Remove),
        ] {
            let objects = self.outcome.objects.iter().filter(|it| it.action == action);
            let names = Vec::from_iter(objects.map(|it| format!("{} {}", it.kind, it.name)));
            rows.extend((!names.is_empty()).then(|| (verb, names.join(", "))));
        }
        if let Some(command) = self.undo_command() {
            rows.push(("sets aside", set_aside_text(self.outcome.kept_for, &self.lasting)));
            rows.push(("to undo", command));
        }
        rows
    }

    /// The [rows](Self::rows) in two columns.
    #[must_use]
    pub fn lines(&self, time: &dyn Fn(Timestamp) -> String) -> Vec<String> {
        self.rows(time).iter().map(|(verb, object)| format!("{verb:<12} {object}")).collect()
    }

    fn warn_of_space(&mut self, nodes: &[Node]) {
        let Some(id) = self.undo_id() else { return };
        let mut by_node = BTreeMap::<NodeId, Vec<&str>>::new();
        for state in self.choice.states.iter().filter(|it| self.replaces(it)) {
            if let Some(node) = state.node {
                by_node.entry(node).or_default().push(&state.volume);
            }
        }
        for (node, volumes) in by_node {
            self.warnings.extend(space_warnings(nodes, node, &volumes, &id));
        }
    }

    fn replaces(&self, state: &SavedState) -> bool {
        !self.choice.without_data.contains(&state.volume)
    }
}

impl Client {
    /// Chooses the states for a target, and has the managers check their restore. Changes nothing.
    ///
    /// # Errors
    ///
    /// As [`Self::choose_states`] and [`Self::restore_stack`], and [`RestoreError::Incomplete`].
    pub fn plan_restore<'a>(
        &'a self,
        stack: &'a str,
        target: &'a Target,
        options: RestoreOptions,
    ) -> BoxFuture<'a, Result<RestorePlan, RestoreError>> {
        Box::pin(async move {
            let subject = Subject::Stack(stack.to_owned());
            let choice = self.choose_states(&subject, target, options.node).await?;
            let missing =
                choice.unchanged.iter().filter(|it| it.reason == UnchangedReason::Missing);
            let volumes = Vec::from_iter(missing.map(|it| it.volume.clone()));
            if !volumes.is_empty() && !options.partial {
                return Err(RestoreError::Incomplete { subject, volumes, gaps: choice.gaps });
            }
            let request = request(stack, &choice, options);
            let outcome = self.restore_stack(&request, WriteMode::DryRun).await?;
            let mut warnings = Vec::from_iter(choice.gaps.iter().map(ToString::to_string));
            warnings.extend_from_slice(&choice.warnings);
            warnings.extend_from_slice(&outcome.warnings);
            let nodes = self.nodes(Consistency::Linearizable).await?.value;
            let volumes = self.cluster_volumes(Consistency::Linearizable).await?.value;
            let restored = Vec::from_iter(volumes.iter().filter(|listed| {
                choice.states.iter().any(|state| state.volume == listed.volume.name())
            }));
            let lasting = leaving_old_copies(&nodes, &restored);
            let mut plan = RestorePlan {
                choice,
                request,
                outcome,
                warnings,
                lasting,
                planned_at: Timestamp::now(),
                is_preview: options.is_preview,
            };
            plan.warn_of_space(&nodes);
            Ok(plan)
        })
    }

    /// Starts a planned restore, and does not wait for it. Returns only the warnings that the plan lacks.
    ///
    /// # Errors
    ///
    /// As [`Self::restore_stack`], which refuses if the stack has changed since the plan.
    pub fn start_restore<'a>(
        &'a self,
        plan: &'a RestorePlan,
    ) -> BoxFuture<'a, Result<StartedOperation, ClientError>> {
        Box::pin(async move {
            let mode = WriteMode::IfVersion(plan.outcome.stack_version);
            let mut warnings = self.restore_stack(&plan.request, mode).await?.warnings;
            warnings.retain(|it| !plan.warnings.contains(it));
            Ok(StartedOperation { id: plan.request.operation_id(), warnings })
        })
    }
}

fn request(stack: &str, choice: &Choice, options: RestoreOptions) -> RestoreStack {
    let plain = RestoreStack::new(stack, choice.sources());
    let newest = choice.newest();
    RestoreStack {
        request: options.request.unwrap_or(plain.request),
        revision: choice.revision(),
        taken_at: choice.taken_at(),
        is_before_release: newest
            .is_some_and(|it| it.kind == StateKind::History(SnapshotReason::Release)),
        force: options.force,
        ..plain
    }
}
