//! The fork `shop-pr-41` of `shop`, and a deployer with the grant `shop-pr-*`.

use std::collections::BTreeMap;

use prost::Message;
use swarm_access::{Action, Audit, Caller, Context, Names, authorize, call};
use swarm_proto::records::encode_object;
use swarm_proto::{field, v1};
use swarm_types::fork::Fork;
use swarm_types::labels::Kind;
use swarm_types::route::{ALLOW_LABEL, BASIC_AUTH_LABEL, LABEL, PORT_LABEL};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::{Annotations, NAMESPACE_LABEL};
use swarm_types::{Change, Object, Role, TaskId};

use crate::world::*;

const FORK: &str = "shop-pr-41";
const WEB: &str = "shop-pr-41_web";
const DATA: &str = "shop-pr-41_data";

fn previews() -> Caller {
    user(Role::Deployer, &["shop-pr-*"])
}

fn both() -> Caller {
    user(Role::Deployer, &["shop-pr-*", "shop"])
}

fn recorded(kind: Kind, name: &str) -> Annotations {
    let mut labels = BTreeMap::from([(NAMESPACE_LABEL.to_owned(), FORK.to_owned())]);
    Fork { source: "shop".to_owned(), allows_outbound: false }.mark(&mut labels);
    Annotations::of(kind, name.to_owned(), labels)
}

fn web() -> ServiceSpec {
    ServiceSpec { annotations: recorded(Kind::Service, WEB), ..spec(WEB, FORK) }
}

/// A cluster with the fork's service and task, and its payloads, network and volume under the name `DATA`.
fn with_fork() -> World {
    let mut world = World::new();
    let mut volume = create_volume(DATA, FORK);
    if let Change::CreateVolume(volume) = &mut volume {
        volume.annotations = recorded(Kind::Volume, DATA);
    }
    world.apply(&[
        create(web()),
        create_secret(recorded(Kind::Payload, DATA)),
        create_config(recorded(Kind::Payload, DATA)),
        create_network(recorded(Kind::Network, DATA), false),
        volume,
    ]);
    world.add_task(WEB);
    world
}

/// The answers that can have something of the fork, each with [`PASSWORD`] in its place.
fn answers(fork: &World) -> Vec<(&'static str, Vec<u8>)> {
    let history = |object: Object| {
        let change = v1::PastChange { before: encode_object(&object), ..Default::default() };
        let entries = vec![v1::HistoryEntry { change: Some(change), after: Vec::new() }];
        v1::ListHistoryResponse { entries, ..Default::default() }.encode_to_vec()
    };
    let service = fork.0.service_by_name(WEB).unwrap();
    let config = fork.0.config_by_name(DATA).unwrap();
    let fault = v1::Fault { output: PASSWORD.to_owned(), ..Default::default() };
    let deployment = v1::DeploymentView {
        stack: FORK.to_owned(),
        fork_source: "shop".to_owned(),
        failures: vec![v1::DeploymentFailure { fault: Some(fault), ..Default::default() }],
        ..Default::default()
    };
    let log = v1::StoredLog {
        stack: FORK.to_owned(),
        fork_source: "shop".to_owned(),
        service: PASSWORD.to_owned(),
        ..Default::default()
    };
    let backup = v1::VolumeSnapshot {
        stack: FORK.to_owned(),
        fork_source: "shop".to_owned(),
        path: PASSWORD.to_owned(),
        ..Default::default()
    };
    let deployments = vec![deployment];
    vec![
        ("Control/ListHistory", history(Object::Service(service.clone()))),
        ("Control/ListHistory", history(Object::Config(config.clone()))),
        (
            "Control/GetConfig",
            v1::GetConfigResponse { config: Some(config.as_ref().into()), ..Default::default() }
                .encode_to_vec(),
        ),
        (
            "Control/ListDeployments",
            v1::ListDeploymentsResponse { deployments, ..Default::default() }.encode_to_vec(),
        ),
        (
            "Tasks/ListLogs",
            v1::ListLogsResponse { logs: vec![log], ..Default::default() }.encode_to_vec(),
        ),
        (
            "Tasks/ListSnapshots",
            v1::ListSnapshotsResponse { snapshots: vec![backup] }.encode_to_vec(),
        ),
    ]
}

#[test]
fn answers_about_a_removed_fork_need_its_source() {
    // Nothing in the state says any longer that the name was a fork's.
    let mut now = World::new();
    now.apply(&[create(spec(WEB, FORK))]);

    for (name, message) in answers(&with_fork()) {
        for (caller, expected) in [(previews(), false), (both(), true)] {
            let cx = Context { caller: &caller, state: Some(&now.0), local_task: &|_| None };

            let passed = call(&format!("/swarm.v1.{name}")).pass_answer(&cx, &message).unwrap();

            let has_password = String::from_utf8_lossy(&passed.unwrap()).contains(PASSWORD);
            assert_eq!(has_password, expected, "{name}");
        }
    }
}

#[test]
fn logs_of_a_removed_rehearsal_need_only_its_source() {
    let world = World::new();
    for (grant, stack, fork_source, expected) in [
        ("shop", "shop-rehearsal", "shop", true),
        ("shop-*", "shop-rehearsal", "shop", false),
        // An ordinary stack, and a fork of another one, that only have the name.
        ("shop", "shop-rehearsal", "", false),
        ("shop", "shop-rehearsal", "bank", false),
        ("shop", FORK, "shop", false),
    ] {
        let caller = user(Role::Deployer, &[grant]);
        let cx = Context { caller: &caller, state: Some(&world.0), local_task: &|_| None };
        let log = v1::StoredLog {
            stack: stack.to_owned(),
            fork_source: fork_source.to_owned(),
            service: PASSWORD.to_owned(),
            ..Default::default()
        };
        let message =
            v1::ListLogsResponse { logs: vec![log], ..Default::default() }.encode_to_vec();

        let passed = call("/swarm.v1.Tasks/ListLogs").pass_answer(&cx, &message).unwrap();

        let is_listed = String::from_utf8_lossy(&passed.unwrap()).contains(PASSWORD);
        assert_eq!(is_listed, expected, "{grant} {stack} {fork_source}");
    }
}

#[test]
fn requests_for_what_a_fork_leaves_behind_need_its_source() {
    let mut world = with_fork();
    let template = world.task(WEB).template.clone();
    world.apply(&[Change::RemoveService(world.service(WEB).id)]);
    let task = field::put_id(id::<TaskId>());
    let logs = |addresses| {
        v1::LogsRequest { tasks: vec![task.clone()], addresses, ..Default::default() }
            .encode_to_vec()
    };
    let address = v1::LogAddress {
        task: task.clone(),
        stack: FORK.to_owned(),
        fork_source: "shop".to_owned(),
        ..Default::default()
    };
    let deploy = |stack: v1::StackSpec| {
        v1::DeployStackRequest { stack: Some(stack), ..Default::default() }.encode_to_vec()
    };
    let other = v1::StackSpec { name: "shop-pr-42".to_owned(), ..Default::default() };
    let fork = v1::Fork { source: "shop".to_owned(), allows_outbound: false };
    let data_from = Some(v1::ForkRequest { fork: Some(fork), ..Default::default() });
    let name = || DATA.to_owned();

    for (name, message) in [
        ("Tasks/Logs", logs(vec![address])),
        ("Tasks/Logs", logs(Vec::new())),
        (
            "Tasks/ExportVolume",
            v1::ExportVolumeRequest { name: name(), ..Default::default() }.encode_to_vec(),
        ),
        (
            "Tasks/ListSnapshots",
            v1::ListSnapshotsRequest { volume: name(), ..Default::default() }.encode_to_vec(),
        ),
        (
            "Control/StartVolumeOperation",
            v1::StartVolumeOperationRequest { volume: name(), ..Default::default() }
                .encode_to_vec(),
        ),
        (
            "Files/Read",
            v1::ReadFilesRequest { container: task.clone(), path: None }.encode_to_vec(),
        ),
        ("Control/DeployStack", deploy(v1::StackSpec { name: FORK.into(), ..Default::default() })),
        (
            "Control/DeployStack",
            deploy(v1::StackSpec { images_from: FORK.into(), ..other.clone() }),
        ),
        ("Control/DeployStack", deploy(v1::StackSpec { data_from, ..other })),
    ] {
        for (caller, expected) in [(previews(), "--stack-add shop"), (both(), "")] {
            let local_task = |_| Some(template.clone());
            let cx = Context { caller: &caller, state: Some(&world.0), local_task: &local_task };

            let verdict = call(&format!("/swarm.v1.{name}")).request.unwrap()(&cx, &message);

            assert_verdict(verdict, expected, name);
        }
    }
}

#[test]
fn later_stack_of_the_same_name_gets_no_object_of_the_fork() {
    let fork = with_fork();
    let secret = Object::Secret(fork.0.secret_by_name(DATA).unwrap().clone());
    let mut world = World::new();
    world.apply(&[
        create_secret(recorded(Kind::Payload, DATA)),
        create_config(recorded(Kind::Payload, DATA)),
        create_network(recorded(Kind::Network, DATA), false),
    ]);
    type Use = fn(&World, &mut ServiceSpec, &str);
    let uses: [Use; 3] = [World::add_secret, World::add_config, World::join];

    for (caller, expected) in [(previews(), "a fork of stack shop"), (both(), "")] {
        assert_verdict(authorize(&caller, Action::Define(&secret)), expected, "a guess");
        for (index, add) in uses.iter().enumerate() {
            let mut later = spec(WEB, FORK);
            add(&world, &mut later, DATA);
            assert_verdict(world.write(&caller, &[create(later)]), expected, &index.to_string());
        }
    }
}

fn label(spec: &mut ServiceSpec, key: &str, value: &str) {
    spec.annotations.labels.insert(key.to_owned(), value.to_owned());
}

#[test]
fn deployer_keeps_or_drops_the_route_of_a_fork_and_changes_nothing_in_it() {
    let mut routed = web();
    label(&mut routed, LABEL, "a.shop.internal");
    label(&mut routed, ALLOW_LABEL, "10.0.0.1");
    label(&mut routed, BASIC_AUTH_LABEL, "shop_loose");
    let mut world = World::new();
    assert_verdict(world.write(&both(), &[create(routed.clone())]), "in a fork", "a new service");
    world.apply(&[create(routed.clone())]);
    swarm_types::labels::derive(&mut routed);
    let cases: [(Edit, &str); 7] = [
        (|it| container(it).env.clear(), ""),
        (|it| it.annotations.labels.retain(|key, _| !key.starts_with(LABEL)), ""),
        (|it| label(it, LABEL, "b.shop.internal"), "in a fork"),
        (|it| label(it, LABEL, "a.shop.internal, a.shop.internal/open"), "in a fork"),
        (|it| label(it, PORT_LABEL, "5432"), "in a fork"),
        (|it| label(it, ALLOW_LABEL, "10.0.0.0/8"), "in a fork"),
        (|it| drop(it.annotations.labels.remove(BASIC_AUTH_LABEL)), "in a fork"),
    ];

    for (index, (edit, expected)) in cases.into_iter().enumerate() {
        let verdict = world.write(&both(), &[world.update(WEB, edit)]);
        assert_verdict(verdict, expected, &index.to_string());
    }
    // An admin has taken the route away.
    let present = web();
    let specs = &[(Some(&present), &routed)];
    let rollback = Action::Restore { before: &world.0, after: &world.0, specs };
    assert_verdict(authorize(&both(), rollback), "in a fork", "a rollback");
}

#[test]
fn audit_log_names_the_source_of_a_fork() {
    let world = with_fork();
    let names = Names { state: Some(&world.0), local_container: &|_| None };
    let stop = |stack: &str| {
        v1::StackRunStateRequest { stack: stack.to_owned(), ..Default::default() }.encode_to_vec()
    };
    let fork = v1::Fork { source: "shop".to_owned(), allows_outbound: false };
    let data_from = Some(v1::ForkRequest { fork: Some(fork), ..Default::default() });
    let stack = Some(v1::StackSpec { name: "new".to_owned(), data_from, ..Default::default() });
    let deploy = v1::DeployStackRequest { stack, dry_run: true, ..Default::default() };
    let export = v1::ExportVolumeRequest { name: DATA.to_owned(), ..Default::default() };
    let read = v1::ReadFilesRequest { container: field::put_id(world.task(WEB).id), path: None };

    for (name, message, expected) in [
        ("Control/DeployStack", deploy.encode_to_vec(), "fork of shop, dry run"),
        ("Control/StopStack", stop(FORK), "fork of shop"),
        ("Control/StopStack", stop("shop"), ""),
        ("Tasks/ExportVolume", export.encode_to_vec(), "fork of shop"),
        ("Files/Read", read.encode_to_vec(), "fork of shop, /"),
    ] {
        let Audit::Described(describe) = call(&format!("/swarm.v1.{name}")).audit else {
            panic!("{name} names no object");
        };

        assert_eq!(describe(&names, &message).full_detail(), expected, "{name}");
    }
}
