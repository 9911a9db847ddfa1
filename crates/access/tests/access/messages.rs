//! Which requests pass, and what is left of answers.

use std::time::Duration;

use prost::Message;
use swarm_access::{Caller, Context, Denied, Filter, call};
use swarm_proto::records::encode_object;
use swarm_proto::shared::{TemplateReader, TemplateWriter};
use swarm_proto::{field, v1};
use swarm_types::fault::{Output, RolloutFault, TaskFault, TaskWarning};
use swarm_types::fork::{Fork, SOURCE_LABEL};
use swarm_types::labels::Kind;
use swarm_types::object::deployment::DeploymentFailure;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::object::volume::{CopyMark, ReportedVolume};
use swarm_types::object::volume_operation::VolumeActivity;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::node::NodeRole;
use swarm_types::spec::{Annotations, Driver, NAMESPACE_LABEL};
use swarm_types::{Change, Object, Role};

use crate::world::*;

fn apply(
    world: &World,
    caller: &Caller,
    filter: Option<Filter>,
    message: &[u8],
) -> Result<Option<Vec<u8>>, Denied> {
    filter.unwrap()(&Context { caller, state: Some(&world.0), local_task: &|_| None }, message)
}

fn request(
    world: &World,
    caller: &Caller,
    name: &str,
    message: &[u8],
) -> Result<Option<Vec<u8>>, Denied> {
    apply(world, caller, call(&format!("/swarm.v1.{name}")).request, message)
}

fn answer(
    world: &World,
    caller: &Caller,
    name: &str,
    message: &[u8],
) -> Result<Option<Vec<u8>>, Denied> {
    let cx = Context { caller, state: Some(&world.0), local_task: &|_| None };
    call(&format!("/swarm.v1.{name}")).pass_answer(&cx, message)
}

fn exec(task: Vec<u8>, privileged: bool) -> Vec<u8> {
    let start = v1::ExecStart { task, privileged, ..Default::default() };
    v1::ExecRequest { part: Some(v1::exec_request::Part::Start(start)) }.encode_to_vec()
}

#[test]
fn deployer_loads_images_only_by_digest() {
    use v1::load_request::{Header, Import, Part};
    let world = World::new();
    let load = |part| v1::LoadRequest { part: Some(part) }.encode_to_vec();
    let tagged = Header { name: "web:1".to_owned(), ..Header::default() };
    let pinned = Header { by_digest: true, ..tagged.clone() };
    let import = Header { import: Some(Import::default()), ..pinned.clone() };
    let name = "Images/Load";
    let passed = |part| request(&world, &ann(), name, &load(part));

    assert_eq!(passed(Part::Header(tagged.clone())), Ok(Some(load(Part::Header(pinned.clone())))));
    assert_verdict(passed(Part::Header(import.clone())), "import files", name);
    assert_verdict(passed(Part::Chunk(vec![0])), "names no object", name);
    let on_worker = Context { caller: &ann(), state: None, local_task: &|_| None };
    let filter = call(&format!("/swarm.v1.{name}")).request.unwrap();
    let verdict = filter(&on_worker, &load(Part::Header(tagged.clone())));
    assert_verdict(verdict, "through a worker", name);
}

#[test]
fn deployer_makes_no_bridge_by_listing_networks() {
    let list = |open_bridge| v1::ListLocalNetworksRequest { open_bridge }.encode_to_vec();

    let passed = request(&World::new(), &ann(), "NodeLocal/Networks", &list(true));

    assert_eq!(passed, Ok(Some(list(false))));
}

#[test]
fn deployer_gets_only_new_events_of_its_containers() {
    let world = World::new();
    let events = |stacks: &[Option<&str>]| {
        let event = |stack: &Option<&str>| v1::LocalEvent {
            stack: stack.map(str::to_owned),
            ..Default::default()
        };
        v1::ListLocalEventsResponse { events: stacks.iter().map(event).collect() }.encode_to_vec()
    };
    let since = |since_ns| v1::ListLocalEventsRequest { since_ns, follow: true }.encode_to_vec();
    let seen = |message: Vec<u8>| answer(&world, &ann(), "Events/List", &message);

    assert_eq!(request(&world, &ann(), "Events/List", &since(Some(0))), Ok(Some(since(None))));
    let all = events(&[None, Some(""), Some("bank"), Some("shop")]);
    assert_eq!(seen(all), Ok(Some(events(&[Some("shop")]))));
    assert_eq!(seen(events(&[None])), Ok(None));
    assert_eq!(seen(events(&[])), Ok(Some(events(&[]))));
}

#[test]
fn viewer_gets_no_output_of_a_debug_session() {
    viewer_gets_no_output_of(|session, target| session.target_task = Some(target));
}

#[test]
fn viewer_gets_no_output_of_run_like() {
    viewer_gets_no_output_of(|session, _| session.attached = true);
}

fn viewer_gets_no_output_of(make_session: fn(&mut ContainerSpec, swarm_types::TaskId)) {
    let world = World::new();
    let web = world.task("shop_web");
    let mut session = (*web.template).clone();
    if let swarm_types::spec::task::TaskRuntime::Container(it) = &mut session.spec.runtime {
        make_session(it, web.id);
    }
    let session = std::sync::Arc::new(session);
    let session_id = id();
    let logs = |tasks: &[swarm_types::TaskId]| {
        let tasks = tasks.iter().copied().map(field::put_id).collect();
        v1::LogsRequest { tasks, ..Default::default() }.encode_to_vec()
    };
    let passed = |caller: &Caller, tasks| {
        let cx = Context { caller, state: Some(&world.0), local_task: &|_| Some(session.clone()) };
        call("/swarm.v1.Tasks/Logs").request.unwrap()(&cx, &logs(tasks))
    };
    let viewer = user(Role::Viewer, &["shop"]);
    let both = [web.id, session_id];

    assert_eq!(passed(&ann(), &both), Ok(Some(logs(&both))));
    assert_eq!(passed(&viewer, &both), Ok(Some(logs(&[web.id]))));
    assert!(passed(&viewer, &both[1..]).is_err());
}

#[test]
fn logs_and_usage_of_removed_tasks_need_their_stack() {
    let world = World::new();
    let viewer = user(Role::Viewer, &["shop"]);
    let cx = Context { caller: &viewer, state: Some(&world.0), local_task: &|_| None };
    let passes = |path, request: Vec<u8>| call(path).request.unwrap()(&cx, &request).is_ok();
    let logs = |stack: &str, tasks| {
        let address = v1::LogAddress { task: vec![1], stack: stack.into(), ..Default::default() };
        v1::LogsRequest { tasks, addresses: vec![address], ..Default::default() }.encode_to_vec()
    };

    for (stack, is_allowed) in [("shop", true), ("bank", false), ("", false)] {
        let usage = v1::UsageRequest { stack: Some(stack.into()), ..Default::default() };
        assert_eq!(passes("/swarm.v1.Tasks/Usage", usage.encode_to_vec()), is_allowed);
        assert_eq!(passes("/swarm.v1.Tasks/Logs", logs(stack, vec![vec![1]])), is_allowed);
    }
    assert!(!passes("/swarm.v1.Tasks/Logs", logs("shop", vec![vec![1], vec![2]])));
}

#[test]
fn logs_of_a_forks_task_need_its_source_whatever_has_the_name_now() {
    // The fork `shop` is removed, and an ordinary stack has its name. One of its tasks is still stopping.
    let world = World::new();
    let mut template = (*world.task("shop_web").template).clone();
    let fork = Fork { source: "bank".to_owned(), allows_outbound: false };
    template.service_annotations.fields.fork = Some(fork);
    let template = std::sync::Arc::new(template);
    let tasks = vec![field::put_id(id::<swarm_types::TaskId>())];
    let logs = v1::LogsRequest { tasks, ..Default::default() }.encode_to_vec();
    let filter = call("/swarm.v1.Tasks/Logs").request.unwrap();
    let only_fork = user(Role::Viewer, &["shop"]);
    let both = user(Role::Viewer, &["shop", "bank"]);

    for (node, state) in [("manager", Some(&world.0)), ("worker", None)] {
        for (caller, expected) in [(&only_fork, "read stack bank"), (&both, "")] {
            let cx = Context { caller, state, local_task: &|_| Some(template.clone()) };

            assert_verdict(filter(&cx, &logs), expected, node);
        }
    }
}

#[test]
fn a_deployer_enters_only_tasks_that_it_could_write() {
    let world = World::new();
    let task = |service| field::put_id(world.task(service).id);
    for (id, enter, read) in [
        (task("shop_web"), "", ""),
        (task("shop_agent"), "host access (privileged)", ""),
        (task("shop_sibling"), "volume shop_script", ""),
        (task("bank_db"), "--stack-add bank", "--stack-add bank"),
        (task("loose"), "outside of its stacks", "without a stack"),
        (field::put_id(id::<swarm_types::TaskId>()), "not a task of its stacks", "without a stack"),
    ] {
        let container = || id.clone();
        let header =
            v1::write_files_request::Header { container: container(), ..Default::default() };
        let write =
            v1::WriteFilesRequest { part: Some(v1::write_files_request::Part::Header(header)) };
        let tasks = || vec![task("shop_web"), container()];
        for (name, message, expected) in [
            ("Tasks/Exec", exec(container(), false), enter),
            ("Tasks/Exec", exec(container(), true), "privileged command"),
            (
                "Tasks/Signal",
                v1::SignalRequest { task: container(), ..Default::default() }.encode_to_vec(),
                enter,
            ),
            (
                "Files/Read",
                v1::ReadFilesRequest { container: container(), path: None }.encode_to_vec(),
                enter,
            ),
            (
                "Files/Stat",
                v1::StatFileRequest { container: container(), ..Default::default() }
                    .encode_to_vec(),
                enter,
            ),
            (
                "Files/Changes",
                v1::FileChangesRequest { container: container() }.encode_to_vec(),
                enter,
            ),
            ("Files/Write", write.encode_to_vec(), enter),
            (
                "Tasks/Logs",
                v1::LogsRequest { tasks: tasks(), ..Default::default() }.encode_to_vec(),
                read,
            ),
            (
                "Tasks/Stats",
                v1::StatsRequest { tasks: tasks(), follow: false }.encode_to_vec(),
                read,
            ),
            (
                "Tasks/Usage",
                v1::UsageRequest { tasks: tasks(), ..Default::default() }.encode_to_vec(),
                read,
            ),
            (
                "Control/ExplainTask",
                v1::ExplainTaskRequest { id: container(), stale: true }.encode_to_vec(),
                read,
            ),
        ] {
            assert_verdict(request(&world, &ann(), name, &message), expected, name);
        }
    }
    for name in ["Tasks/Exec", "Files/Write", "Tasks/ImportVolume"] {
        assert_verdict(request(&world, &ann(), name, &[]), "names no object", name);
    }
}

#[test]
fn a_deployer_reaches_only_the_data_of_its_own_volumes() {
    let world = World::new();
    for (volume, expected) in [
        ("shop_own", ""),
        ("shop_script", "service shop_agent"),
        ("shop_agent.1.data", "service shop_agent"),
        ("bank_data", "bank"),
        ("shop_manual", "outside"),
        ("shop_own.stale-1", ""),
        ("shop_own.other", "outside"),
        ("shop_script.stale-1", "service shop_agent"),
    ] {
        let name = || volume.to_owned();
        let header = v1::import_volume_request::Header { name: name(), ..Default::default() };
        let import =
            v1::ImportVolumeRequest { part: Some(v1::import_volume_request::Part::Header(header)) };
        let start = v1::StartVolumeOperationRequest { volume: name(), ..Default::default() };
        for (call, message) in [
            (
                "Tasks/ExportVolume",
                v1::ExportVolumeRequest { name: name(), ..Default::default() }.encode_to_vec(),
            ),
            (
                "Tasks/RemoveVolume",
                v1::RemoveNodeVolumeRequest { name: name(), ..Default::default() }.encode_to_vec(),
            ),
            (
                "Volumes/Remove",
                v1::RemoveLocalVolumeRequest { name: name(), ..Default::default() }.encode_to_vec(),
            ),
            (
                "Tasks/ListSnapshots",
                v1::ListSnapshotsRequest { volume: name(), ..Default::default() }.encode_to_vec(),
            ),
            ("Tasks/ImportVolume", import.encode_to_vec()),
            ("Control/StartVolumeOperation", start.encode_to_vec()),
        ] {
            assert_verdict(request(&world, &ann(), call, &message), expected, call);
        }
    }
}

#[test]
fn a_deployer_removes_no_old_copy_in_a_stack_with_history() {
    for (history, expected) in [(None, ""), (Some(Duration::from_secs(60)), "remove the old copy")]
    {
        let mut world = World::new();
        let volume = world.0.volume_by_name("shop_own").unwrap().id;
        let mut activity = VolumeActivity { min_history: history, ..Default::default() };
        activity.leave_generation(1, "failover", Default::default());
        let name = "shop_own.stale-1".to_owned();
        let mark = Some(CopyMark { volume, generation: 1, id: id(), revision: 0 });
        let mut node = testkit::objects::node(id(), NodeRole::Worker);
        node.volumes = vec![ReportedVolume { name: name.clone(), mark, ..Default::default() }];
        world.apply(&[
            Change::CreateNode(Box::new(node)),
            Change::SetVolumeActivity(volume, Box::new(activity)),
        ]);

        let local = v1::RemoveLocalVolumeRequest { name: name.clone(), ..Default::default() };
        let remote = v1::RemoveNodeVolumeRequest { name, ..Default::default() };
        for (call, message) in [
            ("Volumes/Remove", local.encode_to_vec()),
            ("Tasks/RemoveVolume", remote.encode_to_vec()),
        ] {
            assert_verdict(request(&world, &ann(), call, &message), expected, call);
        }
    }
}

#[test]
fn a_deployer_lists_history_by_its_recorded_stack_and_purges_none() {
    let world = World::new();
    let listed = |stacks: &[&str]| {
        let snapshot = |stack: &&str| v1::HistorySnapshot {
            name: "shop_own".into(),
            stack: (*stack).to_owned(),
            ..Default::default()
        };
        v1::ListVolumeHistoryResponse { snapshots: stacks.iter().map(snapshot).collect() }
            .encode_to_vec()
    };
    let purge =
        v1::RemoveNodeVolumeRequest { name: "shop_own".into(), purge: true, ..Default::default() };

    let seen = answer(&world, &ann(), "Tasks/ListVolumeHistory", &listed(&["bank", "shop", ""]));
    let purged = request(&world, &ann(), "Tasks/RemoveVolume", &purge.encode_to_vec());

    assert_eq!(seen.unwrap(), Some(listed(&["shop"])));
    assert_verdict(purged, "purge a volume", "purge");
}

#[test]
fn a_deployer_cannot_try_guesses_of_other_secrets() {
    let world = World::new();
    for (name, of_rotation, of_deploy) in [
        ("shop_own", "", ""),
        // A deploy of the admin's file has to pass.
        ("shop_script", "service shop_agent", ""),
        ("bank_data", "stack bank", "stack bank"),
        ("shop_loose", "outside", "outside"),
    ] {
        let id = field::put_id(world.0.secret_by_name(name).unwrap().id);
        let rotate = v1::RotateSecretRequest { id, ..Default::default() }.encode_to_vec();
        let guess = v1::SecretSpec {
            annotations: Some((&named(name, "shop")).into()),
            ..Default::default()
        };
        let stack =
            v1::StackSpec { name: "shop".into(), secrets: vec![guess], ..Default::default() };
        let deploy =
            v1::DeployStackRequest { stack: Some(stack), ..Default::default() }.encode_to_vec();

        assert_verdict(request(&world, &ann(), "Control/RotateSecret", &rotate), of_rotation, name);
        assert_verdict(request(&world, &ann(), "Control/DeployStack", &deploy), of_deploy, name);
    }
}

#[test]
fn a_new_object_gets_the_stack_that_its_name_begins_with() {
    let world = World::new();
    let caller = user(Role::Deployer, &["shop", "shop_eu", "pr-*"]);
    for (name, label, expected) in [
        ("pr-7_db_key", "", Some("pr-7")),
        ("pr-*_key", "", None),
        ("shop_key", "", Some("shop")),
        ("shop_eu_key", "", Some("shop_eu")),
        ("shop_key", "bank", Some("bank")),
        ("key", "", None),
    ] {
        let spec = v1::SecretSpec {
            annotations: Some((&named(name, label)).into()),
            ..Default::default()
        };
        let create = v1::CreateSecretRequest { spec: Some(spec), ..Default::default() };

        let passed = request(&world, &caller, "Control/CreateSecret", &create.encode_to_vec());

        let passed = v1::CreateSecretRequest::decode(&passed.unwrap().unwrap()[..]).unwrap();
        let labels = passed.spec.unwrap().annotations.unwrap().labels;
        assert_eq!(labels.get(NAMESPACE_LABEL).map(String::as_str), expected, "{name}");
    }
}

/// The answers that an admin gets about `stack`. Each one has the name of the stack, and [`PASSWORD`].
fn answers(world: &World, stack: &str) -> Vec<(&'static str, Vec<u8>)> {
    let (name, config) =
        if stack == "shop" { ("shop_web", "shop_own") } else { ("bank_db", "bank_data") };
    let stored = world.0.service_by_name(name).unwrap();
    let config = world.0.config_by_name(config).unwrap();
    let mut task = world.task(name).clone();
    let sick =
        TaskFault::Unhealthy { exit_code: None, output: Output(PASSWORD.into()), access: None };
    let fault = TaskFault::LastTry { cause: Box::new(sick.to_fault()) };
    task.status.fault = Some(fault.clone());
    let output = Output(PASSWORD.into());
    task.status.warnings = vec![TaskWarning::ImageNotRefreshed { image: "web".into(), output }];
    let fault = Some(v1::Fault::from(&fault.to_fault()));
    let failed =
        RolloutFault::TasksFailed { count: 1, cause: task.status.fault.clone().map(Box::new) };
    let paused = UpdateStatus::new(UpdateState::Paused, world.0.at());
    let mut revised = stored.as_ref().clone();
    revised.spec.task.force_update += 1;
    revised.revisions[0].update = Some(UpdateStatus { cause: Some(failed.clone()), ..paused });
    let service = || Some(v1::Service::from(&revised));
    let one_task = || v1::Task::from(&task);
    let listed = || v1::ListedService { service: service(), ..Default::default() };
    let mut writer = TemplateWriter::new();
    let tasks = vec![writer.task(&task)];
    let probe = v1::container_health::Probe { output: PASSWORD.into(), ..Default::default() };
    let health = v1::ContainerHealth {
        task: field::put_id(task.id),
        log: vec![probe],
        ..Default::default()
    };
    let update = revised.revisions[0].update.as_ref().map(v1::UpdateStatus::from);
    let progress = Some(v1::ServiceProgress {
        failure: fault.clone(),
        failed_update: update.clone(),
        rolling_back: update,
        slots: vec![v1::SlotProgress { fault: fault.clone(), ..Default::default() }],
        ..Default::default()
    });
    let failure = v1::DeploymentFailure::from(&DeploymentFailure::new(name, failed));
    let services = vec![v1::ServiceView { waits_for: fault.clone(), ..Default::default() }];
    let view = v1::DeploymentView {
        stack: stack.into(),
        fork_source: stored.spec.annotations.fork_source().into(),
        services,
        failures: vec![failure],
        ..Default::default()
    };
    let kind = v1::ObjectKind::Task.into();
    let event = v1::ObjectEvent { kind, fault, stack: stack.into(), ..Default::default() };
    let history = |object: Object| {
        let change = v1::PastChange { before: encode_object(&object), ..Default::default() };
        let entries =
            vec![v1::HistoryEntry { change: Some(change), after: encode_object(&object) }];
        v1::ListHistoryResponse { entries, ..Default::default() }.encode_to_vec()
    };
    let config_message = Some(config.as_ref().into());
    let templates = writer.into_templates();
    vec![
        (
            "Control/ListServices",
            v1::ListServicesResponse { services: vec![listed()], ..Default::default() }
                .encode_to_vec(),
        ),
        (
            "Control/GetService",
            v1::GetServiceResponse { service: Some(listed()), progress, ..Default::default() }
                .encode_to_vec(),
        ),
        // A repeated request id makes the manager answer with any service that the request names.
        (
            "Control/CreateService",
            v1::CreateServiceResponse { service: service(), ..Default::default() }.encode_to_vec(),
        ),
        (
            "Control/UpdateService",
            v1::UpdateServiceResponse { service: service(), ..Default::default() }.encode_to_vec(),
        ),
        (
            "Control/ListTasks",
            v1::ListTasksResponse { tasks, templates, ..Default::default() }.encode_to_vec(),
        ),
        (
            "Control/GetTask",
            v1::GetTaskResponse { task: Some(one_task()), ..Default::default() }.encode_to_vec(),
        ),
        (
            "Tasks/List",
            v1::ListLocalTasksResponse { tasks: vec![one_task()], health: vec![health] }
                .encode_to_vec(),
        ),
        (
            "Control/GetConfig",
            v1::GetConfigResponse { config: config_message, ..Default::default() }.encode_to_vec(),
        ),
        (
            "Control/ListDeployments",
            v1::ListDeploymentsResponse { deployments: vec![view], ..Default::default() }
                .encode_to_vec(),
        ),
        (
            "Control/Watch",
            v1::WatchResponse { events: vec![event], ..Default::default() }.encode_to_vec(),
        ),
        ("Control/ListHistory", history(Object::Service(stored.clone()))),
        ("Control/ListHistory", history(Object::Config(config.clone()))),
    ]
}

fn contains(message: &[u8], text: &str) -> bool {
    message.windows(text.len()).any(|part| part == text.as_bytes())
}

#[test]
fn answers_show_own_stacks_and_hide_values_from_viewers() {
    let mut world = World::new();
    for name in ["shop_web", "bank_db"] {
        let log =
            Driver { name: "local".into(), options: [("token".into(), PASSWORD.into())].into() };
        world.apply(&[world.update(name, |it| it.task.log_driver = Some(log))]);
    }
    for (caller, stack, expected) in [
        (ann(), "shop", (true, true)),
        (ann(), "bank", (false, false)),
        (user(Role::Viewer, &["shop"]), "shop", (true, false)),
        (user(Role::Viewer, &["shop"]), "bank", (false, false)),
        (user(Role::Viewer, &["*"]), "bank", (true, false)),
    ] {
        for (name, message) in answers(&world, stack) {
            assert!(contains(&message, stack) && contains(&message, PASSWORD), "{name}");

            let passed = answer(&world, &caller, name, &message).ok().flatten().unwrap_or_default();

            // The list has no fields for the answers of calls that a viewer may not make.
            let may_call = caller.rights.role >= call(&format!("/swarm.v1.{name}")).role;
            let expected = if may_call { expected } else { (false, false) };
            let found = (contains(&passed, stack), contains(&passed, PASSWORD));
            assert_eq!(found, expected, "{name} about {stack} for {:?}", caller.rights);
        }
    }
}

#[test]
fn values_of_a_fork_need_its_source_too() {
    let mut world = World::new();
    let log = Driver { name: "local".into(), options: [("token".into(), PASSWORD.into())].into() };
    let of_fork = |kind, name: &str| {
        let labels = [(NAMESPACE_LABEL, "shop"), (SOURCE_LABEL, "bank")];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned()));
        Annotations::of(kind, name.to_owned(), labels.into())
    };
    let mut removals = Vec::from_iter(
        world.0.services_in("shop").map(|service| Change::RemoveService(service.id)),
    );
    removals.push(Change::RemoveConfig(world.0.config_by_name("shop_own").unwrap().id));
    world.apply(&removals);
    let mut web = spec("shop_web", "shop");
    web.annotations = of_fork(Kind::Service, "shop_web");
    web.task.log_driver = Some(log);
    world.apply(&[create(web), create_config(of_fork(Kind::Payload, "shop_own"))]);
    world.add_task("shop_web");

    for (caller, expected) in [(ann(), false), (user(Role::Deployer, &["shop", "bank"]), true)] {
        for (name, message) in answers(&world, "shop") {
            let passed = answer(&world, &caller, name, &message).ok().flatten().unwrap_or_default();

            assert_eq!(contains(&passed, PASSWORD), expected, "{name} for {:?}", caller.rights);
        }
    }
}

#[test]
fn lists_of_objects_without_values_show_only_own_stacks() {
    let world = World::new();
    let state = &world.0;
    let volume = |it: &std::sync::Arc<swarm_types::Volume>| v1::ListedVolume {
        volume: Some(it.as_ref().into()),
        ..Default::default()
    };
    let local = |name: &str| v1::LocalVolume { name: name.into(), ..Default::default() };
    let networks = || state.networks().map(|it| it.as_ref().into()).collect();
    let secrets = state.secrets().map(|it| it.as_ref().into());
    let configs = state.configs().map(|it| it.as_ref().into());
    let mut node = v1::Node::from(state.nodes().next().unwrap().as_ref());
    node.volumes.push(v1::ReportedVolume { name: "shop_own".into(), ..Default::default() });
    for (name, message) in [
        (
            "Control/ListSecrets",
            v1::ListSecretsResponse { secrets: secrets.collect(), ..Default::default() }
                .encode_to_vec(),
        ),
        (
            "Control/ListConfigs",
            v1::ListConfigsResponse { configs: configs.collect(), ..Default::default() }
                .encode_to_vec(),
        ),
        (
            "Control/ListNetworks",
            v1::ListNetworksResponse { networks: networks(), ..Default::default() }.encode_to_vec(),
        ),
        (
            "NodeLocal/Networks",
            v1::ListLocalNetworksResponse {
                networks: networks(),
                local: networks(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Control/ListVolumes",
            v1::ListVolumesResponse {
                volumes: state.volumes().map(volume).collect(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Volumes/List",
            v1::ListLocalVolumesResponse { volumes: vec![local("shop_own"), local("bank_data")] }
                .encode_to_vec(),
        ),
        (
            "Control/ListNodes",
            v1::ListNodesResponse { nodes: vec![node], ..Default::default() }.encode_to_vec(),
        ),
    ] {
        let passed = answer(&world, &ann(), name, &message).unwrap().unwrap();

        assert!(contains(&message, "bank_data") && contains(&passed, "shop_own"), "{name}");
        assert!(!contains(&passed, "bank_data") && !contains(&passed, "shop_loose"), "{name}");
    }
}

#[test]
fn visible_tasks_keep_their_templates() {
    let world = World::new();
    let mut writer = TemplateWriter::new();
    let tasks =
        ["bank_db", "shop_web", "loose", "shop_agent"].map(|it| writer.task(world.task(it)));
    let all = v1::ListTasksResponse {
        tasks: tasks.into(),
        templates: writer.into_templates(),
        ..Default::default()
    };

    let passed =
        answer(&world, &ann(), "Control/ListTasks", &all.encode_to_vec()).unwrap().unwrap();

    let passed = v1::ListTasksResponse::decode(&passed[..]).unwrap();
    let reader = TemplateReader::new(passed.templates).unwrap();
    let tasks: Vec<_> = passed.tasks.into_iter().map(|it| reader.task(it).unwrap()).collect();
    assert_eq!(tasks, ["shop_web", "shop_agent"].map(|it| world.task(it).clone()));
}

#[test]
fn plain_containers_and_images_lose_their_environment() {
    let world = World::new();
    let viewer = user(Role::Viewer, &["*"]);
    let task = world.task("loose");
    let annotations = [("token".to_owned(), PASSWORD.to_owned())].into();
    let options = Some(v1::HostOptions { annotations, ..Default::default() });
    let request =
        v1::ContainerSettings { spec: Some(task.spec().into()), options, ..Default::default() };
    let container = v1::LocalContainer {
        task: Some(task.into()),
        settings: Some(request),
        ..Default::default()
    };
    let containers = v1::ListContainersResponse { containers: vec![container] }.encode_to_vec();
    let document =
        format!(r#"{{"config":{{"Env":["KEY={PASSWORD}"]}},"history":["ENV {PASSWORD}"]}}"#);
    let image =
        v1::InspectImageResponse { document: document.into(), tagged_at_ns: None }.encode_to_vec();

    for (name, message) in [("Containers/List", &containers), ("Images/Inspect", &image)] {
        let passed = answer(&world, &viewer, name, message).unwrap().unwrap();
        assert!(contains(&passed, "KEY=") && !contains(&passed, PASSWORD), "{name}");
    }
    assert_eq!(answer(&world, &ann(), "Containers/List", &containers), Ok(Some(Vec::new())));
}

#[test]
fn stats_events_and_images_of_others_are_left_out() {
    let world = World::new();
    let viewer = user(Role::Viewer, &["shop"]);
    let stats = |services: &[&str]| {
        let sample = |it: &&str| v1::TaskStats {
            task: field::put_id(world.task(it).id),
            ..Default::default()
        };
        v1::StatsResponse { tasks: services.iter().map(sample).collect(), missing: Vec::new() }
            .encode_to_vec()
    };
    let event = v1::ObjectEvent {
        kind: v1::ObjectKind::Service.into(),
        stack: "bank".into(),
        ..Default::default()
    };
    let events = v1::WatchResponse { events: vec![event], ..Default::default() }.encode_to_vec();
    let images = v1::ListImagesResponse { images: vec![v1::Image::default()] }.encode_to_vec();

    for (caller, name, message, expected) in [
        (&viewer, "Tasks/Stats", stats(&["shop_web", "bank_db"]), Some(stats(&["shop_web"]))),
        (&viewer, "Control/Watch", events, None),
        (&viewer, "Images/List", images.clone(), Some(Vec::new())),
        (&ann(), "Images/List", images.clone(), Some(images)),
    ] {
        assert_eq!(answer(&world, caller, name, &message), Ok(expected), "{name}");
    }
}

#[test]
fn a_network_is_visible_while_an_own_service_is_on_it() {
    let mut world = World::new();
    world.apply(&[world.update("shop_web", |it| world.join(it, "bank_data"))]);
    let networks = world.0.networks().map(|it| it.as_ref().into()).collect();
    let all = v1::ListNetworksResponse { networks, ..Default::default() }.encode_to_vec();

    let passed = answer(&world, &ann(), "Control/ListNetworks", &all).unwrap().unwrap();

    assert!(contains(&passed, "bank_data") && !contains(&passed, "shop_loose"));
}

#[test]
fn refused_access_log_advises_the_callers_stack() {
    let world = World::new();
    let read = |stack: &str| {
        let message = v1::AccessLogRequest { stack: stack.into(), ..Default::default() };
        request(&world, &ann(), "Tasks/AccessLog", &message.encode_to_vec())
    };

    assert!(read("shop").is_ok());
    for name in ["", "shop_web", "shop.example", "bank"] {
        let refusal = read(name).unwrap_err().to_string();
        assert!(refusal.ends_with("as in `swarm route logs shop`"), "{refusal}");
    }
}
