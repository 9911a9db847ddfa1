//! The hash of a fixed history at each level, frozen.
//!
//! Replicas of different builds compare hashes and apply the same old logs. So a change of the
//! hash needs a new level, which leaves these figures as they are.

use swarm_types::spec::node::NodeRole;
use swarm_types::spec::service::PublishMode;
use swarm_types::*;

use crate::kit::*;

/// By level, from 1.
const HASHES: [&str; LEVEL as usize] = [
    "f21fb581047f2500cd278b2652cd4a782b06c8816a3efb031aee92c5ea6490e4",
    "d0424237734b816adbce26c2f9ee9148e23d209d026ffd3d052ca15c92bf3da4",
    "d0424237734b816adbce26c2f9ee9148e23d209d026ffd3d052ca15c92bf3da4",
];

/// Returns an id that depends only on this number.
fn id<T: FreshId>(number: u32) -> T {
    format!("{number:025}").parse::<RequestId>().unwrap().created()
}

/// Groups of one entry each. One is empty, two are refused, and one is an abort.
fn history() -> Vec<Vec<Change>> {
    let mut mesh = network(id(2), "ingress");
    mesh.spec.ingress = true;
    let create = |task, slot| {
        let template = NewTemplate::Service { service: id(5), spec_version: 5 };
        let replaces = None;
        let start_after = ClusterTime(7);
        let job_iteration = Some(3);
        let id = id(task);
        let node = None;
        let desired = TaskState::Running;
        let new = CreateTask {
            id,
            template,
            slot,
            node,
            desired,
            replaces,
            start_after,
            job_iteration,
            earlier_attempts: 0,
            is_move: false,
            earlier_starts: Vec::new(),
        };
        Change::CreateTask(Box::new(new))
    };
    vec![
        vec![Change::CreateCluster(Box::new(cluster(id(1))))],
        vec![Change::CreateNetwork(Box::new(mesh))],
        vec![Change::CreateNode(Box::new(node(id(3), NodeRole::Worker)))],
        vec![Change::CreateSecret(Box::new(secret(id(4), "key")))],
        vec![Change::CreateService(Box::new(service(
            id(5),
            publishing("web", PublishMode::Ingress),
        )))],
        vec![open(id(3), id(6)), create(7, 1), create(8, 2)],
        vec![Change::SetTaskPending(id(7), vec![]), assign(id(7), id(3))],
        vec![observe(id(7), id(3), id(6), TaskState::Running)],
        vec![Change::UpdateService(id(5), Box::new(global("web")))],
        vec![Change::RollbackService(id(5), Box::new(rollback()))],
        vec![end(id(8), TaskState::Shutdown), Change::RemoveTask(id(8))],
        vec![],
        vec![Change::RemoveSecret(id(4))],
        vec![Change::RemoveSecret(id(4))],
        vec![create(10, 3), create(11, 1)],
        vec![Change::Abort(Box::new(AbortReason {
            status_code: 9,
            refusal_code: "blocked".to_owned(),
            message: "no".to_owned(),
        }))],
    ]
}

fn hash_at(level: u32) -> String {
    let mut world = World { level, ..World::new() };
    let mut refused = Vec::new();
    for (number, changes) in (100..).zip(history()) {
        world.at += 1_000;
        let group = Group { request: id(number), expect: vec![], changes };
        let result = world.entry(vec![group.into()]).results.remove(0);
        refused.extend(result.is_err().then_some(number));
    }
    assert_eq!(refused, [113, 114, 115]);
    world.view().hash().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn hash_of_each_level_is_stable() {
    assert_eq!(Vec::from_iter((1..=LEVEL).map(hash_at)), HASHES);
}
