use std::sync::Arc;

use swarm_types::ClusterTime;

use super::*;
use crate::fixture::{service, task};

/// Index of the selected task. All tasks are in slot `web.1`, the oldest first.
fn meant(states: &[TaskState], prefer: Prefer) -> usize {
    let service = service(1);
    let made = |(age, state): (usize, &TaskState)| {
        let mut task = task(&service, 1, *state);
        task.meta.created_at = ClusterTime(i64::try_from(age).unwrap());
        Arc::make_mut(&mut task.template).service_annotations.name = "web".to_owned();
        task
    };
    let tasks: Vec<Task> = states.iter().enumerate().map(made).collect();
    let found = lookup::find(&tasks, matcher("web.1", &tasks, &[], prefer)).unwrap().0.id;
    tasks.iter().position(|task| task.id == found).unwrap()
}

#[test]
fn name_resolves_to_running_task_or_newest_live_task_for_explain() {
    use TaskState::{Complete, Failed, Pending, Running};
    for (states, running, newest) in [
        (&[Running, Pending][..], 0, 1),
        (&[Running, Failed], 0, 0),
        (&[Pending, Failed], 1, 0),
        (&[Failed, Running, Pending, Failed], 1, 2),
        (&[Failed, Complete], 1, 1),
        (&[Running, Running], 1, 1),
    ] {
        assert_eq!(
            (meant(states, Prefer::Running), meant(states, Prefer::Live)),
            (running, newest),
            "{states:?}"
        );
    }
}

#[test]
fn a_name_wins_over_the_id_prefix_of_the_other_kind() {
    let id = |start: &str| format!("{start:0<25}");
    let mut db = service(1);
    let mut web = service(1);
    db.id = id("a1").parse().unwrap();
    db.spec.annotations.name = "db".to_owned();
    web.id = id("b1").parse().unwrap();
    web.spec.annotations.name = "web".to_owned();
    let tasks = [("db", 1), ("a2", 2)].map(|(start, slot)| {
        let mut task = task(&web, slot, TaskState::Running);
        task.id = id(start).parse().unwrap();
        Arc::make_mut(&mut task.template).service_annotations.name = "web".to_owned();
        task
    });
    let services = [db, web];

    for (wanted, expected) in [
        ("db", "service db"),
        ("db0", "task 1"),
        ("web.2", "task 2"),
        ("b", "service web"),
        ("a", "service or task a is ambiguous: 2 match it; use the full ID"),
        ("wbe", "no such service or task: wbe; did you mean web?"),
    ] {
        let found = match find(wanted, &services, &tasks, &[], Prefer::Running) {
            Ok((ServiceOrTask::Service(it), _)) => format!("service {}", it.spec.annotations.name),
            Ok((ServiceOrTask::Task(it, _), _)) => format!("task {}", it.slot),
            Err(error) => error.to_string(),
        };
        assert_eq!(found, expected, "{wanted}");
    }
}

#[test]
fn container_name_selects_the_running_task_and_is_ambiguous_between_services() {
    let service = service(1);
    let named = |(age, (name, state)): (i64, (&str, TaskState))| {
        let mut task = task(&service, 1, state);
        task.meta.created_at = ClusterTime(age);
        let template = Arc::make_mut(&mut task.template);
        template.service_annotations.name = name.to_owned();
        let container = swarm_types::spec::container::ContainerSpec {
            container_name: Some("my-db".to_owned()),
            ..Default::default()
        };
        template.spec.runtime = swarm_types::spec::task::TaskRuntime::Container(container.into());
        task
    };
    let all =
        [("a_db", TaskState::Running), ("a_db", TaskState::Failed), ("b_db", TaskState::Running)];
    let tasks: Vec<Task> = (0..).zip(all).map(named).collect();
    let found = |tasks: &[Task]| {
        lookup::find(tasks, matcher("my-db", tasks, &[], Prefer::Running)).map(|(it, _)| it.id)
    };

    assert_eq!(found(&tasks[..2]), Ok(tasks[0].id));
    assert_eq!(found(&tasks), Err(lookup::Miss::Ambiguous(2)));
}
