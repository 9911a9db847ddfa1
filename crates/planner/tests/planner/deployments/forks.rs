//! The fork `f` of stack `s`.

use swarm_planner::{JobReport, OperationRequest, report_job, start_operation, update_labels};
use swarm_types::fault::{CopyFault, OperationFault};
use swarm_types::fork::{Fork, ForkRequest, OUTBOUND_LABEL, SOURCE_LABEL};
use swarm_types::history::{RestoreSource, SourceKind, StackRevision};
use swarm_types::object::volume_operation::{OperationKind, OperationPhase, PhaseResult};
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::service::PortConfig;
use swarm_types::spec::stack::StackNetwork;
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget};
use swarm_types::volume_policy::{
    BACKUP_SCHEDULE_LABEL, HISTORY_LABEL, MAX_PAUSE_LABEL, STANDBY_LABEL,
};
use swarm_types::{NetworkId, NodeId, OperationId, Stacks};

use super::admission::as_deployer;
use super::builds::{assert_build, built};
use super::instances::project;
use super::*;

pub(super) fn files(stack: &str) -> StackSpec {
    project(stack, "db:1", "STACK_data")
}

pub(super) fn running(source: &StackSpec) -> Rig {
    let mut rig = Rig::with_disk();
    rig.world.found_as(Default::default());
    assert_eq!(rig.deploy(source), DeploymentState::Completed);
    rig
}

/// Adds the request to copy all volumes as of now.
pub(super) fn forking(rig: &Rig, files: StackSpec) -> StackSpec {
    let view = rig.world.view();
    let states = view.volumes().map(|it| RestoreSource {
        taken_at: None,
        volume: it.name().to_owned(),
        kind: SourceKind::Local,
        id: OperationId::MIN.to_string(),
        node: it.node,
    });
    let newest = view.deployments_of("s").last();
    let request = ForkRequest {
        fork: Fork { source: "s".to_owned(), allows_outbound: false },
        states: states.collect(),
        taken_at: rig.world.now.wall(Duration::ZERO),
        revision: newest.map(|it| StackRevision { deployment: it.id, number: it.revision }),
    };
    StackSpec { data_from: Some(request), ..files }
}

fn fork(rig: &mut Rig, files: StackSpec) -> DeployPlan {
    let request = forking(rig, files);
    rig.submit(&request, DeployOptions::default())
}

/// Adds the request for the current data.
fn forking_now(files: StackSpec) -> StackSpec {
    let fork = Fork { source: "s".to_owned(), allows_outbound: false };
    StackSpec { data_from: Some(ForkRequest::of_current_data(fork)), ..files }
}

/// Adds a service with that mount, as [`project`] reads it.
fn with_service(mut stack: StackSpec, key: &str, mount: &str) -> StackSpec {
    let mut service = project(&stack.name, &format!("{key}:1"), mount).services.remove(0);
    service.spec.annotations.name = format!("{}_{key}", stack.name);
    stack.services.push(service);
    stack
}

/// Commits a node's report on the restore of a fork's volume.
fn report(rig: &mut Rig, volume: &str, report: &JobReport) {
    let view = rig.world.view();
    let copy = view
        .volume_by_name(volume)
        .expect("a running restore")
        .operation()
        .expect("a running restore");
    let decision = report_job(&view, copy.node, copy.id, report, &mut rig.ids, rig.world.clock());
    rig.world.change_all(decision.changes);
}

pub(super) fn edited(mut stack: StackSpec, edit: impl FnOnce(&mut ServiceSpec)) -> StackSpec {
    edit(&mut stack.services[0].spec);
    stack
}

pub(super) fn label(spec: &mut ServiceSpec, key: &str, value: &str) {
    spec.annotations.labels.insert(key.to_owned(), value.to_owned());
}

fn join(spec: &mut ServiceSpec, network: NetworkId) {
    spec.task.networks.push(NetworkAttachmentConfig {
        target: NetworkTarget::Network(network),
        aliases: Vec::new(),
        addresses: Vec::new(),
        driver_options: Default::default(),
    });
}

fn with_network(stack: StackSpec, id: NetworkId) -> StackSpec {
    let spec = NetworkSpec { annotations: annotations("back"), ..NetworkSpec::default() };
    let networks = vec![StackNetwork { id, spec, is_external: stack.name != "s" }];
    StackSpec { networks, ..edited(stack, |it| join(it, id)) }
}

#[track_caller]
pub(super) fn assert_refused(plan: Result<DeployPlan, Rejection>, text: &str) {
    let refusal = plan.expect_err(text).to_string();
    assert!(refusal.contains(text), "{refusal}");
}

#[test]
fn fork_takes_no_port_name_or_policy_and_leaves_the_source_unchanged() {
    let mut rig = running(&project("s", "db:1", "orders"));
    let before = rig.world.view();
    let production = edited(project("f", "db:1", "orders"), |spec| {
        spec.endpoint.ports.push(PortConfig { target: 80, published: 8080, ..Default::default() });
        label(spec, "swarm.https", "shop.internal");
        label(spec, "swarm.https.port", "80");
        label(spec, "traefik.enable", "true");
        label(spec, swarm_types::defaults::SHARED_NAMES_LABEL, "true");
        let policy =
            [(HISTORY_LABEL, "1h"), (STANDBY_LABEL, "1m"), (BACKUP_SCHEDULE_LABEL, "@daily")];
        container(spec).mounts[0].volume.get_or_insert_default().labels =
            policy.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    });

    let plan = fork(&mut rig, production);

    let view = rig.world.view();
    let mut spec = rig.service("f_db").spec.clone();
    assert!(spec.endpoint.ports.is_empty() && !spec.is_routed());
    assert!(
        !spec.annotations.fields.shares_names
            && !spec.annotations.labels.contains_key("traefik.enable")
    );
    assert_eq!(container(&mut spec).mounts[0].source, "f_orders");
    assert_eq!(*view.volume_by_name("f_orders").unwrap().policy(), Default::default());
    assert!(plan.data_effects.is_empty(), "{:?}", plan.data_effects);
    assert_eq!(view.volume_by_name("orders"), before.volume_by_name("orders"));
    assert_eq!(view.service_by_name("s_db"), before.service_by_name("s_db"));
}

#[test]
fn fork_gets_no_advice_for_a_cache() {
    let source = Rig::with_disk().submit(&files("s"), DeployOptions::default());
    assert!(source.warnings.concat().contains("for a cache"), "{:?}", source.warnings);
    let mut rig = running(&files("s"));

    let plan = fork(&mut rig, files("f"));

    assert!(!plan.warnings.concat().contains("for a cache"), "{:?}", plan.warnings);
}

#[test]
fn data_that_is_not_copied_is_refused_by_name() {
    let mut rig = running(&files("s"));
    for (mount, refusal) in [
        ("uploads", "volume uploads is external or has a fixed name"),
        ("{{.Service.ID}}", "the fork has no copy of it"),
        ("/srv/pg", "a fork allows no host access (volumes /srv/pg)"),
        ("/srv/settings.php", "leave this service out; if a writable bind is a settings"),
        ("/run/mysqld ro", "a fork allows no host access (volumes /run/mysqld)"),
        ("media nfs=nas:/media", "a fork allows no host access (volumes media)"),
    ] {
        let request = forking(&rig, project("f", "db:1", mount));

        assert_refused(rig.plan(&request, DeployOptions::default()), refusal);
    }
    let zone = "/etc/localtime".to_owned();
    let zone = Mount {
        kind: MountKind::Bind,
        source: zone.clone(),
        target: zone,
        read_only: true,
        ..Mount::default()
    };
    fork(&mut rig, edited(files("f"), |it| container(it).mounts.push(zone)));
}

#[test]
fn volume_that_is_named_after_its_service_gets_its_copy() {
    for (name, copy) in [("{{.Service.Name}}-pg", "f_db-pg"), ("pg-{{.Service.Name}}", "f_pg-s_db")]
    {
        let mut rig = running(&project("s", "db:1", name));

        fork(&mut rig, project("f", "db:1", name));

        let mut spec = rig.service("f_db").spec.clone();
        assert_eq!(container(&mut spec).mounts[0].source, copy);
        assert!(rig.world.view().volume_by_name(copy).unwrap().operation().is_some(), "{name}");
    }
}

#[test]
fn fork_adopts_no_volume_and_loses_none() {
    let claiming = |stack: &str, volume: &str| {
        edited(project(stack, "reader:1", &format!("{volume} ro")), |spec| {
            let options = container(spec).mounts[0].volume.get_or_insert_default();
            options.labels.insert(NAMESPACE_LABEL.to_owned(), stack.to_owned());
        })
    };
    // A refusal adopts nothing either.
    let adopts = |rig: &mut Rig, request: &StackSpec, name: &str| {
        let id = rig.world.view().volume_by_name(name).expect("it is tracked").id;
        let Ok(plan) = rig.plan(request, DeployOptions::default()) else { return false };
        plan.changes.iter().any(|change| {
            matches!(change, Change::DeclareVolume { volume, stack, .. }
                if *volume == id && *stack == request.name)
        })
    };
    let mut rig = running(&files("s"));
    let claiming_fork = forking(&rig, claiming("f", "f_extra"));
    rig.deploy(&project("t", "other:1", "f_extra"));
    rig.pass(10);

    assert!(adopts(&mut rig, &claiming("g", "f_extra"), "f_extra"));
    assert!(!adopts(&mut rig, &claiming_fork, "f_extra"));

    let mut rig = running(&files("s"));
    fork(&mut rig, files("f"));
    assert!(!adopts(&mut rig, &claiming("g", "f_data"), "f_data"));
}

#[test]
fn only_a_new_stack_becomes_a_fork() {
    let mut rig = running(&files("s"));
    let requests = ["s", "t", "f"].map(|name| forking(&rig, files(name)));
    fork(&mut rig, files("f"));
    rig.submit(&files("t"), DeployOptions::default());

    for (request, refusal) in
        requests.iter().zip(["needs another name", "has service t_db", "leave out --data-from"])
    {
        assert_refused(rig.plan(request, DeployOptions::default()), refusal);
    }
    assert_refused(rig.plan_update("t_db", |it| label(it, SOURCE_LABEL, "s")), "outside of a fork");
}

#[test]
fn no_update_leads_out_of_a_fork_or_into_it() {
    type Edit = fn(&mut ServiceSpec);
    let mut rig = running(&with_network(files("s"), NetworkId::MIN));
    fork(&mut rig, with_network(files("f"), NetworkId::MAX));
    let cases: [(&str, Edit, &str); 7] = [
        ("f_db", |it| join(it, NetworkId::MIN), "with another stack (back)"),
        ("s_db", |it| join(it, NetworkId::MAX), "with another stack (f_back)"),
        (
            "s_db",
            |it| container(it).mounts[0].source = "f_data".into(),
            "with another stack (f_data)",
        ),
        ("f_db", |it| container(it).privileged = true, "no host access (privileged)"),
        ("f_db", |it| container(it).pid = "service:s_db".into(), "with another stack (s_db)"),
        ("f_db", |it| it.annotations.labels.clear(), "cannot join or leave a fork"),
        ("s_db", |it| label(it, NAMESPACE_LABEL, "f"), "cannot join or leave a fork"),
    ];

    for (service, edit, refusal) in cases {
        assert_refused(rig.plan_update(service, edit), refusal);
    }
}

#[test]
fn record_outlives_label_changes_and_the_removal_of_all_services() {
    let mut rig = running(&files("s"));
    fork(&mut rig, files("f"));
    let record = |rig: &Rig| rig.service("f_db").spec.annotations.fields.fork.clone().unwrap();
    let first = record(&rig);

    rig.update("f_db", |it| label(it, OUTBOUND_LABEL, "true"));
    assert_eq!(record(&rig), first);

    let id = rig.service("f_db").id;
    rig.world.change(Change::RemoveService(id));
    rig.submit(&files("f"), DeployOptions::default());
    assert_eq!(record(&rig), first);

    let view = rig.world.view();
    let volume = view.volume_by_name("f_data").unwrap();
    for (key, value) in [(OUTBOUND_LABEL, "true"), (STANDBY_LABEL, "1m")] {
        let labels = [(key.to_owned(), value.to_owned())].into();
        assert!(
            update_labels(&view, volume, &labels, &[]).unwrap_err().to_string().contains("fork")
        );
    }
}

#[test]
fn everything_that_a_fork_creates_records_its_source() {
    let mut rig = running(&with_network(files("s"), NetworkId::MIN));
    let forked = || with_network(files("f"), NetworkId::MAX);
    fork(&mut rig, forked());
    let later = edited(project("f", "cache:1", "f_later"), |spec| {
        spec.annotations.name = "f_cache".to_owned();
        container(spec).mounts.push(Mount { target: "/anonymous".into(), ..Mount::default() });
    });
    let mut both = forked();
    both.services.extend(later.services);
    rig.submit(&both, DeployOptions::default());
    rig.pass(5);

    let view = rig.world.view();
    let volumes = Vec::from_iter(view.volumes().filter(|it| it.stack == "f"));
    assert_eq!(volumes.len(), 3, "{volumes:?}");
    for volume in volumes {
        assert_eq!(volume.annotations.fork_source(), "s", "{}", volume.name());
        assert_eq!(volume.annotations.is_fork_copy(), volume.name() == "f_data");
    }
    let cache = rig.service("f_cache").id;
    assert!(view.tasks_of_service(&cache).any(|task| task.node.is_some()));
    assert_eq!(view.network_by_name("f_back").unwrap().spec.annotations.fork_source(), "s");
    for (stack, source) in [("f", "s"), ("s", "")] {
        assert_eq!(view.deployments_of(stack).last().unwrap().fork_source(), source);
    }
}

#[test]
fn tasks_do_not_start_empty_after_a_failed_copy() {
    let mut rig = running(&files("s"));
    fork(&mut rig, files("f"));
    let view = rig.world.view();
    let copy = view.volume_by_name("f_data").unwrap().operation().unwrap();
    let clock = rig.world.clock();
    let failed = JobReport::Failed(OperationFault::NotAllSaved);

    for change in report_job(&view, copy.node, copy.id, &failed, &mut rig.ids, clock).changes {
        rig.world.change(change);
    }
    rig.pass(5);

    let view = rig.world.view();
    let id = rig.service("f_db").id;
    assert!(view.volume_by_name("f_data").unwrap().operation().is_none());
    assert_eq!(Vec::from_iter(view.tasks_of_service(&id).map(|it| it.node)), [None]);
}

#[test]
fn schedule_runs_in_the_source_and_not_in_the_fork() {
    let with_job = |stack: &str| {
        let job = edited(project(stack, "ends:1", "unused job=1"), |spec| {
            spec.annotations.name = format!("{stack}_mail");
            label(spec, "swarm.schedule", "* * * * *");
            container(spec).mounts.clear();
        });
        StackSpec { services: [files(stack).services, job.services].concat(), ..files(stack) }
    };
    let mut rig = running(&with_job("s"));
    fork(&mut rig, with_job("f"));

    rig.pass(130);

    let has_run = |name| rig.service(name).job.unwrap().started_at().is_some();
    assert_eq!(["s_mail", "f_mail"].map(has_run), [true, false]);
}

#[test]
fn fork_keeps_the_password_that_its_data_had() {
    let mut rig = running(&with_secret(files("s"), "old"));
    let external = StackSpec { secrets: Vec::new(), ..with_secret(files("f"), "") };
    let request = forking(&rig, external.clone());
    let from_file =
        |data| StackSpec { secrets: with_secret(files("f"), data).secrets, ..request.clone() };
    rig.pass(1);
    rig.deploy(&with_secret(files("s"), "new"));

    for (data, warns) in [("old", false), ("new", true)] {
        let plan = rig.plan(&from_file(data), DeployOptions::default()).unwrap();
        assert_eq!(plan.warnings.concat().contains("expects the old password"), warns, "{data}");
    }
    for deploy in [&request, &external] {
        rig.submit(deploy, DeployOptions::default());

        let id = container(&mut rig.service("f_db").spec.clone()).secrets[0].id;
        let secret = rig.world.view().secret(&id).unwrap().spec.clone();
        assert_eq!(secret.data, Sensitive::new("old".into()));
        assert_eq!(secret.annotations.labels[SOURCE_LABEL], "s");
        assert!(secret.annotations.stack() == "f" && !secret.annotations.fields.outlives_stack);
    }
}

#[test]
fn deployer_needs_both_stacks_to_create_or_change_a_fork() {
    let mut rig = as_deployer(running(&files("s")));
    let grant = |rig: &mut Rig, stacks: &[&str]| {
        rig.caller.rights.stacks = Stacks::Only(stacks.iter().map(|it| (*it).to_owned()).collect());
    };
    let request = forking(&rig, files("f"));
    for (granted, missing) in [("s", "of stack f"), ("f", "of stack s")] {
        grant(&mut rig, &[granted]);
        assert_refused(rig.plan(&request, DeployOptions::default()), missing);
    }
    grant(&mut rig, &["s", "f"]);
    rig.submit(&request, DeployOptions::default());
    let dump = |it: &mut ServiceSpec| container(it).command = vec!["pg_dump".to_owned()];

    grant(&mut rig, &["f"]);
    assert_refused(rig.plan_update("f_db", dump), "a fork of stack s");
    grant(&mut rig, &["s"]);
    rig.plan_update("s_db", dump).unwrap();
}

#[test]
fn fork_runs_the_build_that_wrote_its_data_unless_it_brings_one() {
    for (own, expected) in [(None, 1), (Some(3), 3)] {
        let mut rig = running(&built(files("s"), Some(1)));
        let request = forking(&rig, built(files("f"), own));
        rig.pass(1);
        rig.deploy(&built(files("s"), Some(2)));

        rig.submit(&request, DeployOptions::default());

        assert_build(&rig, "f_db", expected);
    }
}

#[test]
fn plain_volume_is_copied_from_its_current_copy_and_the_plan_announces_the_freeze() {
    for (max_pause, announced) in [(None, "at most 20s"), (Some(3), "at most 3s")] {
        let mut rig = running(&edited(files("s"), |spec| {
            let labels = &mut container(spec).mounts[0].volume.get_or_insert_default().labels;
            labels.extend(max_pause.map(|limit| (MAX_PAUSE_LABEL.to_owned(), format!("{limit}s"))));
        }));
        let before = rig.world.view();

        let plan = rig.submit(&forking_now(files("f")), DeployOptions::default());

        let view = rig.world.view();
        let copy = view.volume_by_name("f_data").unwrap().operation().unwrap();
        let restore = copy.restore.as_ref().unwrap();
        assert_eq!((restore.source.kind, &*restore.source.volume), (SourceKind::Current, "s_data"));
        assert_eq!(restore.max_pause, max_pause.map(Duration::from_secs));
        let freeze = format!("copying s_data freezes their tasks in stack s for {announced}");
        assert!(plan.warnings.contains(&freeze), "{:?}", plan.warnings);
        assert_eq!(view.volume_by_name("s_data"), before.volume_by_name("s_data"));
    }
}

#[test]
fn members_are_frozen_together_only_while_all_are_available_and_the_plan_says_so() {
    let members = |stack: &str| project(stack, "db:1", "STACK_data{{.Task.Slot}} replicas=3");
    let mut rig = running(&members("s"));
    rig.pass(60);
    let request = forking_now(members("f"));

    let plan = rig.plan(&request, DeployOptions::default()).unwrap();
    let named = "the members of service s_db are frozen together";
    assert!(plan.warnings.iter().any(|warning| warning.contains(named)), "{:?}", plan.warnings);

    let member = rig.world.view().tasks().find(|task| task.wanted()).unwrap().id;
    rig.world.report(member, TaskState::Failed);
    assert_refused(rig.plan(&request, DeployOptions::default()), "members to be unavailable");
}

#[test]
fn plain_data_that_the_fork_does_not_mount_is_not_copied() {
    let source = with_service(with_service(files("s"), "web", "STACK_files"), "mail", "/srv/mail");
    let mut rig = running(&source);

    let plan = rig.submit(&forking_now(files("f")), DeployOptions::default());

    let view = rig.world.view();
    let copies = view.volumes().filter(|volume| volume.stack == "f");
    assert_eq!(Vec::from_iter(copies.map(|volume| volume.name())), ["f_data"]);
    assert!(plan.warnings.concat().contains("gets no copy of s_files"), "{:?}", plan.warnings);
}

#[test]
fn stack_without_data_can_be_forked_but_an_unknown_one_cannot() {
    let stateless = |stack| edited(files(stack), |spec| container(spec).mounts.clear());
    let request = forking_now(stateless("f"));
    let unknown = Rig::with_disk().plan(&request, DeployOptions::default());
    assert_refused(unknown, "stack s has no services and no data");
    let mut rig = running(&stateless("s"));

    let plan = rig.submit(&request, DeployOptions::default());

    assert!(rig.world.view().fork_of("f").is_some());
    assert!(!plan.warnings.concat().contains("freezes"), "{:?}", plan.warnings);
}

#[test]
fn host_folder_of_the_source_becomes_a_volume_also_in_later_deploys() {
    let shop = |stack| with_service(project(stack, "db:1", "/srv/shop"), "web", "/srv/shop/www ro");
    let mut rig = running(&shop("s"));

    for request in [forking_now(shop("f")), shop("f")] {
        rig.submit(&request, DeployOptions::default());

        for (service, subpath) in [("f_db", ""), ("f_web", "www")] {
            let mount = container(&mut rig.service(service).spec.clone()).mounts[0].clone();
            assert_eq!((mount.kind, &*mount.source), (MountKind::Volume, "f_host-folder.srv-shop"));
            assert_eq!(mount.volume.unwrap().subpath, subpath);
        }
    }
}

#[test]
fn host_path_that_is_no_data_of_the_source_is_refused_by_name() {
    let source = with_service(project("s", "db:1", "/srv/shop"), "web", "/srv/media ro");
    let mut rig = running(&source);

    for mount in ["/srv", "/srv/bank", "/srv/media ro", "/srv/shop/db.sock", "/run/docker.sock"] {
        let plan = rig.plan(&forking_now(project("f", "db:1", mount)), DeployOptions::default());

        let path = mount.trim_end_matches(" ro");
        assert_refused(plan, &format!("a fork allows no host access (volumes {path})"));
    }
}

#[test]
fn only_an_admin_copies_a_host_folder_or_changes_the_service_with_the_copy() {
    let shop = |stack| project(stack, "db:1", "/srv/shop");
    let deployer = |rig| {
        let mut rig = as_deployer(rig);
        rig.caller.rights.stacks =
            Stacks::Only(["s", "f"].map(str::to_owned).into_iter().collect());
        rig
    };
    let request = forking_now(shop("f"));
    let plan = deployer(running(&shop("s"))).plan(&request, DeployOptions::default());
    assert_refused(plan, "host folder");

    let mut rig = running(&shop("s"));
    rig.submit(&request, DeployOptions::default());
    let dump = |spec: &mut ServiceSpec| container(spec).command = vec!["tar".to_owned()];

    assert_refused(deployer(rig).plan_update("f_db", dump), "volume f_host-folder.srv-shop");
}

#[test]
fn no_request_names_a_current_copy_or_a_host_folder() {
    let mut rig = running(&files("s"));
    for (kind, volume) in [
        (SourceKind::Current, "s_data"),
        (SourceKind::Folder, "/root"),
        (SourceKind::Backup, "/../other"),
    ] {
        let mut request = forking(&rig, files("f"));
        let state = &mut request.data_from.as_mut().unwrap().states[0];
        state.kind = kind;
        state.volume = volume.to_owned();

        assert_refused(rig.plan(&request, DeployOptions::default()), "only saved states");
    }
    for kind in [SourceKind::Current, SourceKind::Folder] {
        let mut request = OperationRequest::new(OperationId::MAX, OperationKind::Restore, "s_data");
        request.source = Some(RestoreSource { kind, ..RestoreSource::backup("s_data", "") });

        let started = start_operation(&rig.world.view(), &request, &mut rig.ids, rig.world.now);

        assert!(started.unwrap_err().to_string().contains("invalid snapshot id"), "{kind:?}");
    }
}

#[test]
fn nodes_of_a_fork_freeze_together() {
    let mut rig = Rig::new(2);
    rig.world.found_as(Default::default());
    let nodes: Vec<NodeId> = rig.world.view().nodes().map(|node| node.id).collect();
    let shop = |stack| {
        let mut shop = with_service(project(stack, "db:1", "/srv/pg"), "web", "/srv/www");
        for (service, node) in shop.services.iter_mut().zip(&nodes) {
            service.spec.task.placement.constraints.push(format!("node.id=={node}"));
        }
        shop
    };
    assert_eq!(rig.deploy(&shop("s")), DeploymentState::Completed);
    rig.submit(&forking_now(shop("f")), DeployOptions::default());
    let copies = ["f_host-folder.srv-pg", "f_host-folder.srv-www"];

    for phase in [OperationPhase::Preparing, OperationPhase::Freezing] {
        for (copy, node) in copies.iter().zip(&nodes) {
            let view = rig.world.view();
            let operation = view.volume_by_name(copy).unwrap().operation().unwrap();
            assert_eq!((operation.phase, operation.node), (phase, *node));
            let done = JobReport::Done(PhaseResult::of(phase));
            report(&mut rig, copy, &done);
        }
    }

    let view = rig.world.view();
    let last = view.volume_by_name(copies[0]).unwrap().operation().unwrap();
    assert_eq!(last.phase, OperationPhase::Copying);

    // A late node doesn't fail the fork, but its warning is kept for the outcome.
    let late = swarm_types::fault::OperationWarning::NotOneInstant { volumes: Vec::new() };
    for (copy, warnings) in copies.iter().zip([vec![late.clone()], Vec::new()]) {
        let view = rig.world.view();
        let operation = view.volume_by_name(copy).unwrap().operation().unwrap();
        let node = operation.node;
        let name = operation.copy.clone();
        let volumes =
            vec![swarm_types::object::volume::ReportedVolume { name, ..Default::default() }];
        let session = view.node(&node).unwrap().session.as_ref().unwrap().id;
        rig.world.change(Change::ReportVolumes { node, session, volumes, pool: None });
        let done = PhaseResult { warnings, ..PhaseResult::of(OperationPhase::Copying) };
        report(&mut rig, copy, &JobReport::Done(done));
    }

    let view = rig.world.view();
    let last = view.volume_by_name(copies[1]).unwrap().operation().unwrap();
    assert_eq!(last.phase, OperationPhase::Stopping);
    assert_eq!(last.reported.as_ref().unwrap().warnings, [late]);
}

#[test]
fn deploy_waits_for_a_slow_copy_and_fails_with_its_cause() {
    let mut rig = running(&files("s"));
    let source = rig.service("s_db");
    let options = DeployOptions { progress_deadline: 10 * SECOND, ..DeployOptions::default() };
    rig.submit(&forking_now(files("f")), options);
    let status = |rig: &Rig| rig.world.view().deployments_of("f").last().unwrap().status.clone();
    rig.pass(30);
    assert_eq!(status(&rig).state, DeploymentState::Running);
    let task = rig.world.wanted(rig.service("f_db").id).pop().unwrap();
    assert_eq!(task.status.error(), "waits for the first copy of volume f_data");

    let full = CopyFault::NoSpace { needed: 2 << 20, free: 1 << 20 };
    report(&mut rig, "f_data", &JobReport::Failed(full.into()));
    rig.pass(2);

    let failed = status(&rig);
    assert!(!failed.state.is_active());
    let why = failed.failures[0].fault.with_advice();
    assert!(why.contains("fork f got no data: not enough disk space"), "{why}");
    assert_eq!(rig.service("s_db").spec, source.spec);
}
