//! The question about the rollback of a stack. A dry run of the managers has the effects.

use swarm_client::Consistency::Linearizable;
use swarm_client::deployment_report::{revision_name, version};
use swarm_client::{Client, WriteMode};
use swarm_types::defaults::PROGRESS_DEADLINE;
use swarm_types::object::deployment::{DeployAction, PlannedObject};

use super::{Question, Refusal, Write, tasks};

pub(super) async fn roll_back(
    client: &Client,
    stack: &str,
    revision: Option<u64>,
) -> Result<Question, Refusal> {
    let plan = client.rollback_stack(stack, revision, PROGRESS_DEADLINE, WriteMode::DryRun);
    let plan = plan.await?;
    if let Some(migration) = plan.blocked_by {
        return Err(Refusal::conflict(migration));
    }
    let deployments = client.deployments(stack, Linearizable).await?.value;
    let target = revision_name(plan.target_revision, &deployments);
    let mut effects: Vec<String> = plan.objects.iter().filter_map(effect).collect();
    let held = plan.objects.iter().map(|it| it.held_back.as_str()).filter(|it| !it.is_empty());
    let held = Vec::from_iter(held).join(" ");
    if effects.is_empty() && !held.is_empty() {
        return Err(Refusal::conflict(held));
    }
    if effects.is_empty() {
        return Err(Refusal::conflict(format!("Stack {stack} already runs {target}.")));
    }
    // A database's refusal begins with its warning.
    effects.extend(plan.warnings.into_iter().filter(|it| !held.contains(it.as_str())));
    effects.extend(Some(held).filter(|it| !it.is_empty()));
    Ok(Question {
        title: format!("Roll back {stack} to {target}"),
        effects,
        version: plan.stack_version,
        write: Write::RollBackStack { stack: stack.to_owned(), revision },
    })
}

fn effect(object: &PlannedObject) -> Option<String> {
    let verb = match object.action {
        DeployAction::Keep => return None,
        DeployAction::Await => "continue its update",
        DeployAction::Create => "be created",
        DeployAction::Update => "change",
        DeployAction::Remove => "be removed",
    };
    let mut text = format!("The {} {} will {verb}.", object.kind, object.name);
    if let Some(spec) = &object.spec {
        text += &format!(" Image: {}.", version(spec.image(), spec.build_commit()));
    }
    if !object.replaced_tasks.is_empty() {
        text += &format!(" {} will be replaced.", tasks(object.replaced_tasks.len() as u64));
    }
    Some(text)
}
