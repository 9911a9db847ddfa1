use swarm_proto::shared::TemplateWriter;
use swarm_types::TaskId;

use super::*;
use crate::task::samples::task;

fn message(kind: Kind, index: u64, applies_to: &str, results_in: &str) -> v1::AssignmentsMessage {
    v1::AssignmentsMessage {
        kind: kind.into(),
        epoch: 1,
        applied_index: index,
        applies_to: applies_to.to_owned(),
        results_in: results_in.to_owned(),
        ..v1::AssignmentsMessage::default()
    }
}

fn with_tasks(tasks: &[Task]) -> v1::AssignmentsMessage {
    let mut writer = TemplateWriter::new();
    let update = |task| v1::AssignmentUpdate { update: Some(Update::Task(task)) };
    let updates = tasks.iter().map(|task| update(writer.task(task))).collect();
    let templates = writer.into_templates();
    v1::AssignmentsMessage { templates, updates, ..message(Kind::Complete, 1, "", "1") }
}

#[test]
fn messages_are_obeyed_in_a_row() {
    let mut assignments = AssignmentStream::default();
    let mut applied = AppliedIndex::default();

    assignments.read(message(Kind::Complete, 5, "", "1"), &mut applied).unwrap();
    assignments.read(message(Kind::Incremental, 6, "1", "2"), &mut applied).unwrap();
    let gap = assignments.read(message(Kind::Incremental, 9, "3", "4"), &mut applied);

    assert!(matches!(gap, Err(RejectedAssignment::Gap { .. })));
    assert_eq!(applied, AppliedIndex { epoch: 1, index: 6 });
    let first =
        AssignmentStream::default().read(message(Kind::Incremental, 9, "", "1"), &mut applied);
    assert!(
        matches!(first, Err(RejectedAssignment::Gap { .. })),
        "the first message must be complete"
    );
}

#[test]
fn assignments_older_than_applied_are_rejected() {
    let mut applied = AppliedIndex { epoch: 2, index: 50 };
    let mut give = |epoch, index| {
        let message = v1::AssignmentsMessage { epoch, ..message(Kind::Complete, index, "", "1") };
        AssignmentStream::default().read(message, &mut applied).map(drop)
    };

    assert!(matches!(give(2, 49), Err(RejectedAssignment::Stale { .. })));
    assert!(matches!(give(1, 90), Err(RejectedAssignment::Stale { .. })));
    assert!(give(2, 50).is_ok());
    assert!(give(3, 1).is_ok(), "a forced new cluster counts anew");
}

#[test]
fn tasks_share_their_templates() {
    let one = task(1, |_| {});
    let other = task(2, |_| {});
    let mut same = other.clone();
    same.template = std::sync::Arc::clone(&one.template);

    let read = AssignmentStream::default()
        .read(with_tasks(&[one.clone(), same]), &mut AppliedIndex::default());

    let tasks = read.unwrap().tasks;
    assert!(std::sync::Arc::ptr_eq(&tasks[0].template, &tasks[1].template));
    assert_eq!(tasks[0], one);
}

#[test]
fn unknown_task_kind_is_reported_and_other_tasks_are_read() {
    let tasks = [task(1, |_| {}), task(2, |task| task.force_update = 1), task(3, |_| {})];
    let mut message = with_tasks(&tasks);
    message.templates[1].spec = None;
    if let Some(Update::Task(task)) = &mut message.updates[2].update {
        task.desired = 9999;
    }

    let read = AssignmentStream::default().read(message, &mut AppliedIndex::default()).unwrap();

    let refused: Vec<TaskId> = read.unreadable.iter().map(|refused| refused.task).collect();
    assert_eq!(refused, [tasks[1].id, tasks[2].id]);
    assert_eq!(read.tasks, tasks[..1]);
}

#[test]
fn unknown_update_kind_is_skipped() {
    let mut message = with_tasks(&[task(1, |_| {})]);
    message.updates.insert(0, v1::AssignmentUpdate { update: None });

    let read = AssignmentStream::default().read(message, &mut AppliedIndex::default()).unwrap();

    assert_eq!(read.tasks.len(), 1);
}
