//! The question about the rollback of a stack. A dry run of the managers has the effects.

use swarm_client::{Client, RollbackMode};
use swarm_types::defaults::PROGRESS_DEADLINE;
use swarm_types::image;
use swarm_types::object::deployment::{DeployAction, PlannedObject};

use super::{Question, Refusal, Write, tasks};

pub(super) async fn roll_back(
    client: &Client,
    stack: &str,
    revision: Option<u64>,
) -> Result<Question, Refusal> {
    let plan = client.rollback_stack(stack, revision, PROGRESS_DEADLINE, RollbackMode::DryRun);
    let plan = plan.await?;
    if let Some(migration) = plan.blocked_by {
        return Err(Refusal::conflict(migration));
    }
    let target = match plan.target_revision {
        0 => "its earlier specs".to_owned(),
        revision => format!("revision {revision}"),
    };
    let mut effects: Vec<String> = plan.objects.iter().filter_map(effect).collect();
    if effects.is_empty() {
        return Err(Refusal::conflict(format!("Stack {stack} already runs {target}.")));
    }
    effects.extend(plan.warnings);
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
        text += &format!(" Image: {}.", image::familiar(spec.image()));
    }
    if !object.replaced_tasks.is_empty() {
        text += &format!(" {} will be replaced.", tasks(object.replaced_tasks.len() as u64));
    }
    Some(text)
}
