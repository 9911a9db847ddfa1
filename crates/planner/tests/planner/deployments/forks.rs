//! The fork `f` of stack `s`.

use swarm_planner::{JobReport, OperationRequest, report_job, start_operation, update_labels};
use swarm_types::fault::OperationFault;
use swarm_types::fork::{Fork, ForkRequest, OUTBOUND_LABEL, SOURCE_LABEL};
use swarm_types::history::{RestoreSource, SourceKind, StackRevision};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::service::PortConfig;
use swarm_types::spec::stack::StackNetwork;
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget};
use swarm_types::volume_policy::{BACKUP_SCHEDULE_LABEL, HISTORY_LABEL, STANDBY_LABEL};
use swarm_types::{ClockReading, NetworkId, OperationId, Stacks};

use super::admission::as_deployer;
use super::builds::{assert_build, built};
use super::instances::project;
use super::*;

fn files(stack: &str) -> StackSpec {
    project(stack, "db:1", "STACK_data")
}

fn running(source: &StackSpec) -> Rig {
    let mut rig = Rig::with_disk();
    rig.world.found_as(Default::default());
    assert_eq!(rig.deploy(source), DeploymentState::Completed);
    rig
}

/// Adds the request to copy all volumes as of now.
fn forking(rig: &Rig, files: StackSpec) -> StackSpec {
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

fn edited(mut stack: StackSpec, edit: impl FnOnce(&mut ServiceSpec)) -> StackSpec {
    edit(&mut stack.services[0].spec);
    stack
}

fn label(spec: &mut ServiceSpec, key: &str, value: &str) {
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
fn assert_refused(plan: Result<DeployPlan, Rejection>, text: &str) {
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
fn backup_of_a_fork_is_refused() {
    let mut rig = running(&files("s"));
    fork(&mut rig, files("f"));
    let view = rig.world.view();

    for (volume, stack, is_fork) in [("f_data", "", true), ("", "f", true), ("s_data", "", false)] {
        let mut request = OperationRequest::new(OperationId::MAX, OperationKind::Backup, volume);
        request.stack = stack.to_owned();

        let started = start_operation(&view, &request, &mut rig.ids, rig.world.now);

        assert_eq!(
            started.is_err_and(|it| it.to_string().contains("is a fork")),
            is_fork,
            "{request:?}"
        );
    }
}

#[test]
fn tasks_do_not_start_empty_after_a_failed_copy() {
    let mut rig = running(&files("s"));
    fork(&mut rig, files("f"));
    let view = rig.world.view();
    let copy = view.volume_by_name("f_data").unwrap().operation().unwrap();
    let clock = ClockReading { now: rig.world.now, ahead: Duration::ZERO };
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
