//! What a deployer may write.

use swarm_access::Caller;
use swarm_types::compose_labels::{CONTAINER_NAME, PROJECT};
use swarm_types::defaults::SHARED_NAMES_LABEL;
use swarm_types::fork::SOURCE_LABEL;
use swarm_types::labels::Kind;
use swarm_types::object::deployment::{
    DeployAction, DeployedService, DeploymentState, DeploymentStatus, RolloutState, ServiceStatus,
};
use swarm_types::object::revision::RevisionKind;
use swarm_types::object::service::UpdateState;
use swarm_types::spec::Annotations;
use swarm_types::spec::PREDEFINED_LABEL;
use swarm_types::spec::service::{PublishMode, ServiceMode, ServiceSpec};
use swarm_types::{
    Change, ClusterTime, ContainerPrincipal, Deployment, Meta, Principal, Reason, Role, Service,
    TaskState,
};

use crate::world::*;

const RESTORES: &str = "rollback restores an admin's spec";

#[test]
fn deployer_cannot_pass_a_container_off_as_one_of_another_stack() {
    let label = |spec: &mut ServiceSpec, key: &str, value: &str| {
        container(spec).labels.insert(key.to_owned(), value.to_owned());
    };
    let mut world = World::new();
    world.apply(&[create(spec("shop_db", ""))]);
    for (key, value, expected) in [
        (PROJECT, "shop", ""),
        (PROJECT, "mail", PROJECT),
        (CONTAINER_NAME, "shop_till", ""),
        (CONTAINER_NAME, "till", "use a name that begins with shop_"),
        (CONTAINER_NAME, "shop_admin_db", "--stack-add shop_admin"),
        (CONTAINER_NAME, "shop_db", "the container name shop_db"),
        (CONTAINER_NAME, "shop_db.2", "the container name shop_db.2"),
    ] {
        assert_spec(&world, |it| label(it, key, value), expected, value);
    }
}

#[test]
fn networks_ports_and_local_registries_need_a_grant() {
    let world = World::new();
    for (network, expected) in
        [("shop_own", ""), ("edge", ""), ("bank_data", "--network-add bank_data")]
    {
        assert_spec(&world, |it| world.join(it, network), expected, network);
    }
    for (port, expected) in [(8080, ""), (80, "--port-add 80"), (0, "a port that Swarm chooses")] {
        assert_spec(&world, |it| publish(it, port, PublishMode::Ingress), expected, "port");
    }
    for (registry, expected) in [
        ("registry.example:5000", ""),
        ("192.0.2.1:5000", ""),
        ("127.0.0.1:8080", ""),
        ("127.0.0.1:5000", "--port-add 5000"),
        ("localhost", "local address"),
        ("a.localhost:1", "local address"),
        ("[::1]:1", "local address"),
        ("127.1:1", "local address"),
        ("2130706433:1", "local address"),
        ("0.0.0.0:1", "local address"),
        ("169.254.169.254", "local address"),
    ] {
        assert_spec(&world, |it| container(it).image = format!("{registry}/x"), expected, registry);
    }
    let share = |it: &mut ServiceSpec| {
        it.annotations.labels.insert(SHARED_NAMES_LABEL.into(), "true".into());
    };
    assert_spec(&world, share, SHARED_NAMES_LABEL, "shared names");
}

#[test]
fn a_container_keeps_the_ports_and_networks_that_an_admin_has_written() {
    let mut world = World::new();
    world.apply(&[world.update("shop_web", |it| {
        publish(it, 80, PublishMode::Ingress);
        world.join(it, "bank_data");
    })]);
    let name = "updater".to_owned();
    let rights = ann().rights;
    let principal = Principal::Container(Box::new(ContainerPrincipal { name, rights }));
    let updater = Caller { principal, ..ann() };

    let release = [world.update("shop_web", |it| container(it).image = "web:2".into())];
    let other_port = [world.update("shop_web", |it| publish(it, 81, PublishMode::Ingress))];

    assert_verdict(world.write(&updater, &release), "", "container");
    assert_verdict(world.write(&updater, &other_port), "label swarm.api", "another port");
    assert_verdict(world.write(&ann(), &release), "--network-add bank_data", "user");
}

#[test]
fn new_objects_are_named_after_a_stack_of_the_deployer() {
    let mut world = World::new();
    let kinds: [fn(_) -> Change; 4] = [
        |annotations| create(ServiceSpec { annotations, ..spec("", "") }),
        create_secret,
        create_config,
        |annotations| create_network(annotations, false),
    ];
    for (name, stack, of_shop, of_all) in [
        ("shop_new", "shop", "", ""),
        ("new", "shop", "begins with shop_", "begins with shop_"),
        ("shop_new", "", "without a stack", "without a stack"),
        ("bank_new", "bank", "--stack-add bank", ""),
        ("shop_admin_new", "shop", "--stack-add shop_admin", ""),
    ] {
        for kind in kinds {
            let changes = [kind(named(name, stack))];
            assert_verdict(world.write(&ann(), &changes), of_shop, name);
            assert_verdict(world.write(&user(Role::Deployer, &["*"]), &changes), of_all, name);
        }
    }
    let mesh = Change::RemoveNetwork(world.0.ingress().unwrap().id);
    assert_verdict(world.write(&ann(), std::slice::from_ref(&mesh)), "network ingress", "removal");
    world.apply(&[mesh]);
    let ingress = [create_network(named("shop_mesh", "shop"), true)];
    assert_verdict(world.write(&ann(), &ingress), "ingress", "ingress");
}

#[test]
fn only_unreserved_objects_of_own_stacks_can_be_changed() {
    let mut world = World::new();
    world.apply(&[world.update("shop_web", |it| *it = spec("shop_web", "shop"))]);
    for (name, expected) in [
        ("shop_own", ""),
        ("shop_script", "shop_agent"),
        ("bank_data", "bank"),
        ("shop_loose", "outside"),
    ] {
        let secret = world.0.secret_by_name(name).unwrap();
        let config = world.0.config_by_name(name).unwrap();
        let volume = world.0.volume_by_name(name).unwrap().id;
        let mut older = secret.spec.annotations.clone();
        older.fields.version_of = Some(std::mem::take(&mut older.name));
        older.name = format!("{name}.v1");
        // Such a version would get the name, and its services, at an admin's next rotation.
        let mut impostor = named("shop_impostor", "shop");
        impostor.set_version_of(Some(name));
        for change in [
            Change::RenameSecret(secret.id, older.clone()),
            Change::RenameConfig(config.id, older),
            create_secret(impostor.clone()),
            create_config(impostor),
            Change::RemoveVolume(volume),
            Change::ResetVolume(volume),
            Change::SetVolumeLabels(
                volume,
                Annotations::of(Kind::Volume, String::new(), [("a".into(), "b".into())].into()),
            ),
        ] {
            assert_verdict(
                world.write(&ann(), std::slice::from_ref(&change)),
                expected,
                &format!("{change:?}"),
            );
        }
    }
    let node = world.0.nodes().next().unwrap().id;
    let task = world.task("bank_db").id;
    let desired = TaskState::Shutdown;
    let reason = Reason::Restarted;
    for (change, expected) in [
        (Change::RemoveService(world.service("shop_web").id), ""),
        (Change::RemoveService(world.service("bank_db").id), "bank"),
        (Change::RemoveService(world.service("loose").id), "outside"),
        (Change::SetDesired { task, desired, reason }, "bank"),
        (Change::RemoveNetwork(world.0.network_by_name("shop_own").unwrap().id), ""),
        (Change::RemoveNetwork(world.0.network_by_name("edge").unwrap().id), "outside"),
        (Change::SetNodeRole(node, swarm_types::spec::node::NodeRole::Manager), "--role admin"),
        (world.update("bank_db", |it| it.annotations = named("bank_db", "shop")), "bank"),
        (
            world.update("shop_web", |it| it.annotations = named("shop_web", "bank")),
            "another stack",
        ),
        (world.update("shop_sibling", |it| container(it).image = "evil".into()), "shop_agent"),
    ] {
        assert_verdict(
            world.write(&ann(), std::slice::from_ref(&change)),
            expected,
            &format!("{change:?}"),
        );
    }
}

#[test]
fn a_deployment_orders_nothing_that_its_author_may_not_write() {
    let world = World::new();
    let deployment = |name: &str, action, spec| {
        let service = DeployedService {
            is_declared: false,
            name: name.to_owned(),
            action,
            spec,
            before: None,
            keeps_scale: false,
            failure_action: Default::default(),
            kind: Default::default(),
            deployer: String::new(),
        };
        let status = ServiceStatus {
            state: RolloutState::InProgress,
            drained_at: ClusterTime::default(),
            is_irreversible: false,
            is_undone: false,
            watch: None,
            completed_at: None,
            lagging_volumes: Vec::new(),
        };
        Change::CreateDeployment(Box::new(Deployment {
            id: id(),
            meta: Meta::default(),
            annotations: named("shop", ""),
            revision: 1,
            principal: ann().principal,
            caller: String::new(),
            provenance: Default::default(),
            is_first: true,
            retains_all_specs: false,
            waives_restore_point: false,
            is_rollback: false,
            target_revision: 0,
            progress_deadline: Default::default(),
            services: vec![service],
            versions: Vec::new(),
            status: DeploymentStatus {
                state: DeploymentState::Running,
                services: vec![status],
                progress: 0,
                progressed_at: ClusterTime::default(),
                failures: Vec::new(),
            },
        }))
    };
    let agent = world.service("shop_agent").spec.clone();
    let mut privileged = spec("shop_web", "shop");
    container(&mut privileged).privileged = true;
    let web = world.service("shop_web").spec.clone();
    let restoring = |mut change, before: &ServiceSpec| {
        if let Change::CreateDeployment(deployment) = &mut change {
            deployment.services[0].before = Some(before.clone());
        }
        change
    };

    for (change, expected) in [
        (deployment("shop_agent", DeployAction::Keep, Some(agent)), ""),
        (deployment("shop_web", DeployAction::Remove, None), ""),
        (deployment("shop_agent", DeployAction::Remove, None), "remove service shop_agent"),
        (deployment("shop_web", DeployAction::Keep, Some(privileged.clone())), "host access"),
        (restoring(deployment("shop_web", DeployAction::Await, Some(web)), &privileged), RESTORES),
        (restoring(deployment("shop_web", DeployAction::Remove, None), &privileged), RESTORES),
        (restoring(deployment("shop_gone", DeployAction::Remove, None), &privileged), RESTORES),
    ] {
        assert_verdict(world.write(&ann(), &[change]), expected, expected);
    }
}

#[test]
fn a_refusal_names_the_caller_the_right_and_the_command() {
    let world = World::new();
    let update = world.update("shop_web", |it| publish(it, 80, PublishMode::Ingress));

    let refusal = world.write(&ann(), &[update]).unwrap_err().to_string();

    let expected = "permission denied: user ann (deployer of shop) may not publish port 80; an admin \
                    can grant the right with `swarm user update ann --port-add 80`";
    assert_eq!(refusal, expected);
}

#[test]
fn shared_names_stay_on_the_networks_that_an_admin_has_chosen() {
    let mut world = World::new();
    world.apply(&[world.update("shop_web", |it| {
        it.annotations.labels.insert(SHARED_NAMES_LABEL.into(), "true".into());
    })]);

    let release = world.update("shop_web", |it| container(it).image = "web:2".into());
    let wider = world.update("shop_web", |it| world.join(it, "edge"));

    assert_verdict(world.write(&ann(), &[release]), "", "release");
    assert_verdict(world.write(&ann(), &[wider]), SHARED_NAMES_LABEL, "another network");
}

#[test]
fn update_keeps_no_rollback_target_that_an_admin_has_withdrawn() {
    type Give = fn(&World, &mut ServiceSpec);
    let cases: [(&str, Give); 5] = [
        ("host access", |_, it| bind(it, "/etc")),
        ("secret", |world, it| world.add_secret(it, "bank_data")),
        ("network", |world, it| world.join(it, "bank_data")),
        ("port", |_, it| publish(it, 22, PublishMode::Ingress)),
        ("names", |_, it| {
            drop(it.annotations.labels.insert(SHARED_NAMES_LABEL.into(), "true".into()))
        }),
    ];
    for (case, give) in cases {
        let mut world = World::new();
        world.apply(&[create(spec("shop_new", "shop"))]);
        let Service { id, spec: plain, .. } = world.service("shop_new").clone();
        world.apply(&[world.update("shop_new", |it| give(&world, it))]);
        world.apply(&[Change::ReviseService(id, Box::new(plain), RevisionKind::Rollback)]);
        world.reach("shop_new", UpdateState::Paused);
        let update = |edit: Edit| world.update("shop_new", edit);
        let release: Edit = |it| container(it).args = vec!["false".into()];
        let scale: Edit = |it| it.mode = ServiceMode::Replicated { replicas: 3 };

        for (changes, expected) in [(vec![update(release)], RESTORES), (vec![update(scale)], "")] {
            assert_verdict(world.write(&ann(), &changes), expected, case);
        }
    }
}

#[test]
fn labels_that_mislead_admins_are_refused() {
    let world = World::new();
    for (stack, expected) in [("shop", ""), ("bank", "of stack bank")] {
        let label = |it: &mut ServiceSpec| container(it).labels = named("", stack).labels;
        assert_spec(&world, label, expected, stack);
    }
    let mut network = named("shop_new", "shop");
    network.fields.predefined = true;
    let verdict = world.write(&ann(), &[create_network(network, false)]);
    assert_verdict(verdict, PREDEFINED_LABEL, "predefined");
}

#[test]
fn deployer_joins_only_services_that_it_may_change() {
    let mut world = World::new();
    let mut proxy = spec("shop_proxy", "shop");
    world.join(&mut proxy, "bank_data");
    world.apply(&[create(proxy)]);
    for (primary, expected) in [
        ("shop_web", ""),
        ("SHOP_agent", "which has host access"),
        ("shop_sibling", "which is not the deployer's"),
        ("bank_db", "which is not the deployer's"),
        ("loose", "which is not the deployer's"),
        ("bank_later", "use a name that begins with shop_"),
        ("shop_proxy", "use network bank_data"),
    ] {
        let mut new = spec("shop_new", "shop");
        container(&mut new).pid = format!("service:{primary}");
        assert_verdict(world.write(&ann(), &[create(new)]), expected, primary);
    }
}

#[test]
fn scaling_or_restarting_a_fork_needs_its_source_too() {
    let mut world = World::new();
    let mut fork = spec("rescue_db", "rescue");
    fork.annotations.labels.insert(SOURCE_LABEL.to_owned(), "bank".to_owned());
    world.apply(&[create(fork)]);
    world.add_task("rescue_db");
    let task = world.task("rescue_db").id;
    let only_fork = user(Role::Deployer, &["rescue"]);
    let both = user(Role::Deployer, &["rescue", "bank"]);

    for change in [
        world.update("rescue_db", |it| it.mode = ServiceMode::Replicated { replicas: 3 }),
        world.update("rescue_db", |it| it.task.force_update += 1),
        Change::SetDesired { task, desired: TaskState::Shutdown, reason: Reason::Restarted },
    ] {
        let case = format!("{change:?}");
        let changes = [change];
        assert_verdict(world.write(&only_fork, &changes), "a fork of stack bank", &case);
        assert_verdict(world.write(&both, &changes), "", &case);
    }
}
