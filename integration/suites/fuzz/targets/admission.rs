//! A deployer's service, as Docker's JSON. The planner must be able to plan each admitted spec, and the
//! stored spec must pass again unchanged.

#![no_main]

use std::sync::LazyLock;

use swarm_access::Caller;
use swarm_planner::{ReplacedBinds, AdmissionContext, ConflictPolicy, Submission, admit, admit_spec};
use swarm_state::{Snapshot, State};
use swarm_types::{Change, ClusterId, IdSource, Principal, Rights, Role, Stacks, UserId};

static CLUSTER: LazyLock<Snapshot> = LazyLock::new(|| {
    let cluster = testkit::objects::cluster(ClusterId::MIN);
    State::new().snapshot().after(&[Change::CreateCluster(Box::new(cluster))]).unwrap()
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let Ok(json) = serde_json::from_slice(data) else { return };
    let Ok(spec) = swarm_docker_json::specs::service(&json, &[]) else { return };
    let hostnames = ["*.internal".to_owned()].into();
    let rights = Rights { hostnames, ..Rights::new(Role::Deployer, Stacks::All) };
    let caller = &Caller { principal: Principal::User(UserId::MIN), name: "dora".into(), rights };
    let view = &*CLUSTER;
    let policy = &ConflictPolicy::default();
    let ids = &mut IdSource::seeded(1);
    let id = ids.draw();
    let images = &Default::default();
    let cx = AdmissionContext { view, caller, policy, images, binds: &ReplacedBinds::new(), now: view.at() };
    let Ok(plan) = admit(cx, Submission::CreateService(id, spec), ids) else { return };

    let after = view.after(&plan.changes).expect("the state accepts an admitted spec");
    let stored = &after.service(&id).unwrap().spec;
    let mut again = stored.clone();
    admit_spec(&mut again, ids).expect("a stored spec passes again");
    assert_eq!(again, *stored);
    let _ = swarm_planner::plan(&after, swarm_planner::Scope::All, ids, view.at());
});
