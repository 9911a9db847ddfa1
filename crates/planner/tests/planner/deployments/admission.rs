//! All paths by which a spec enters the state have the same checks.

use swarm_planner::{REVISION_LIMIT, authorize_write};
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::network::{IpamConfig, IpamSpec, NetworkSpec};
use swarm_types::spec::service::{FailureAction, PortConfig};
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget};
use swarm_types::{Principal, Rights, Role, Stacks, User};

use super::*;

type Edit = fn(&mut ServiceSpec);

pub(super) fn cluster() -> Rig {
    let mut rig = Rig::new(1);
    rig.world.found_as(ClusterSpec::default());
    rig.world.network(|it| it.ingress = true);
    rig
}

/// Further requests come from a deployer of the stack, with the port 2222. The state has no such user.
pub(super) fn as_deployer(mut rig: Rig) -> Rig {
    let rights = Rights::new(Role::Deployer, Stacks::Only(["s".to_owned()].into()));
    let principal = Principal::User(rig.ids.draw());
    let name = "dora".to_owned();
    rig.caller = Caller { principal, name, rights: Rights { ports: [2222].into(), ..rights } };
    rig
}

pub(super) fn web(edit: impl FnOnce(&mut ServiceSpec)) -> StackSpec {
    let mut web = service("s_web", "web:1");
    edit(&mut web.spec);
    stack([web])
}

pub(super) fn create(
    rig: &mut Rig,
    edit: impl FnOnce(&mut ServiceSpec),
) -> Result<DeployPlan, Rejection> {
    let id = rig.ids.draw();
    let mut spec = service("s_new", "web:1").spec;
    edit(&mut spec);
    rig.admit(Submission::CreateService(id, spec))
}

/// The answers to a create, an update and a deploy with the edit.
fn submit_each_way(rig: &mut Rig, edit: Edit) -> [Result<DeployPlan, Rejection>; 3] {
    [
        create(rig, edit),
        rig.plan_update("s_web", edit),
        rig.plan(&web(edit), DeployOptions::default()),
    ]
}

#[track_caller]
pub(super) fn assert_refused(
    answers: impl IntoIterator<Item = Result<DeployPlan, Rejection>>,
    part: &str,
) {
    for (path, answer) in answers.into_iter().enumerate() {
        let refusal = answer.map_or_else(|it| it.to_string(), |_| "admitted".to_owned());
        assert!(refusal.contains(part), "path {path} lacks {part:?}: {refusal}");
    }
}

fn publish(spec: &mut ServiceSpec) {
    spec.endpoint.ports = vec![PortConfig { target: 22, published: 2222, ..PortConfig::default() }];
}

fn start_sshd(rig: &mut Rig) {
    rig.world.node_of(&[], |it| it.host.tcp_ports = vec![2222]);
}

fn set_cluster(rig: &mut Rig, edit: impl FnOnce(&mut ClusterSpec)) {
    let mut spec = ClusterSpec::default();
    edit(&mut spec);
    rig.world.change(Change::UpdateCluster(Box::new(spec)));
}

pub(super) fn label(spec: &mut ServiceSpec, key: &str, value: &str) {
    spec.annotations.labels.insert(key.to_owned(), value.to_owned());
}

const fn scale(spec: &mut ServiceSpec, replicas: u64) {
    spec.mode = ServiceMode::Replicated { replicas };
}

#[test]
fn spec_that_no_longer_fits_is_refused_on_all_five_paths() {
    type Case = (Edit, fn(&mut Rig), &'static str);
    let cases: [Case; 4] = [
        (publish, start_sshd, "port 2222/tcp is used"),
        (
            |it| label(it, "swarm.stop-after-disconnect", "20s"),
            |rig| set_cluster(rig, |it| it.heartbeat_period = 10 * SECOND),
            "is too short",
        ),
        (
            |it| {
                label(it, "swarm.https", "shop.example");
                label(it, "swarm.https.port", "80");
            },
            |rig| set_cluster(rig, |_| {}),
            "--acme-email",
        ),
        (
            |it| container(it).pid = "service:other".to_owned(),
            |rig| rig.world.change(Change::RemoveService(rig.service("other").id)),
            "there is no such service",
        ),
    ];
    for (edit, change_cluster, part) in cases {
        let mut rig = cluster();
        set_cluster(&mut rig, |it| it.https.acme_email = "ops@example.com".to_owned());
        rig.world.service_of(2, |it| it.annotations.name = "other".to_owned());
        assert_eq!(rig.deploy(&web(edit)), DeploymentState::Completed, "{part}");
        rig.deploy(&web(|it| container(it).image = "web:2".to_owned()));

        change_cluster(&mut rig);

        let web = rig.service("s_web");
        let rollback = Submission::RollBackService(web.id, web.meta.spec_version);
        assert_refused([rig.admit(rollback), rig.plan_rollback(RollbackTarget::Previous)], part);
        assert_refused(submit_each_way(&mut rig, edit), part);
    }
}

fn crash_without_port(spec: &mut ServiceSpec) {
    spec.endpoint.ports.clear();
    "web:crash".clone_into(&mut container(spec).image);
    spec.update.get_or_insert_default().failure_action = FailureAction::Rollback;
}

#[test]
fn automatic_rollback_gets_a_warning_for_a_conflict() {
    let mut rig = cluster();
    rig.deploy(&web(publish));
    start_sshd(&mut rig);

    assert_eq!(rig.deploy(&web(crash_without_port)), DeploymentState::RolledBack);
    let mut messages = vec![rig.newest().failures[0].to_string()];
    rig.update("s_web", crash_without_port);
    let statuses = (0..60).map(|_| {
        rig.pass(1);
        rig.service("s_web").update_status().map(|it| it.message()).unwrap_or_default()
    });
    messages.push(statuses.collect());

    assert_eq!(rig.running(), ["web:1", "web:1"]);
    for message in messages {
        assert!(message.contains("warning: service s_web: port 2222/tcp"), "{message}");
    }
}

#[test]
fn automatic_rollback_needs_no_user_but_restores_no_withdrawn_right() {
    let cases: [(Edit, _); 2] =
        [(|_| {}, DeploymentState::RolledBack), (publish, DeploymentState::Failed)];
    for (edit, expected) in cases {
        let mut rig = as_deployer(cluster());
        rig.deploy(&web(edit));

        assert_eq!(rig.deploy(&web(crash_without_port)), expected);
        assert_eq!(rig.service("s_web").spec.endpoint.ports, []);
    }
}

fn range_over_labels(spec: &mut ServiceSpec) {
    (0..990).for_each(|n| label(spec, &format!("label{n}"), "x"));
    container(spec).env =
        (0..990).map(|n| format!("V{n}={{{{range .Service.Labels}}}}{{{{end}}}}")).collect();
}

#[test]
fn spec_beyond_a_bound_is_refused_with_that_bound() {
    let cases: [(Edit, &str); 17] = [
        (|it| container(it).hostname = "h".repeat(1 << 20), "spec is too large"),
        (|it| container(it).hostname = "h".repeat(254), "the limit is 253"),
        (|it| container(it).hostname = "{{printf \"%999d\" 1}}".to_owned(), "too long"),
        (|it| container(it).user = "u".repeat(5000), "container.user has a value of 5000 bytes"),
        (|it| it.task.placement.constraints = vec!["a==b".to_owned(); 65], "has 65 items"),
        (|it| label(it, "note", "\x1b[2J"), "labels has the control character"),
        (|it| container(it).dir = "/\u{9b}2J".to_owned(), "dir has the control character"),
        (|it| container(it).env = vec!["A=\x1b[2J".to_owned()], "env has the control character"),
        (|it| container(it).hostname = "{{printf `%c` 27}}".to_owned(), "control character"),
        (range_over_labels, "loops too often"),
        (|it| scale(it, 100_000_000), "--stack-quota tasks="),
        (|it| it.task.resources.reservations.nano_cpus = 2_000_000_000, "cpu-percent=100"),
        (|it| it.task.resources.reservations.memory_bytes = 4 << 30, "memory-percent=100"),
        (|it| container(it).stop_grace_period = 601 * SECOND, "stop-seconds=601"),
        (|it| label(it, "swarm.shutdown-delay", "1h"), "stop-seconds=3610"),
        (
            |it| {
                scale(it, 600);
                let volume = |target: &str| Mount {
                    kind: MountKind::Volume,
                    target: target.to_owned(),
                    ..Mount::default()
                };
                container(it).mounts = ["/a", "/b"].map(volume).into();
            },
            "--stack-quota volumes=",
        ),
        // No template is expanded for a caller without the right.
        (
            |it| {
                range_over_labels(it);
                container(it).privileged = true;
            },
            "permission denied",
        ),
    ];
    let mut rig = as_deployer(cluster());
    rig.deploy(&web(|_| {}));
    for (edit, part) in cases {
        assert_refused(submit_each_way(&mut rig, edit), part);
    }
}

#[test]
fn quota_refuses_only_growth_and_an_admin_can_raise_it() {
    let mut rig = cluster();
    rig.submit(&web(|it| scale(it, 3000)), DeployOptions::default());
    let mut rig = as_deployer(rig);

    rig.update("s_web", |it| scale(it, 2000));
    assert_refused([rig.plan_update("s_web", |it| scale(it, 2001))], "tasks=2001");
    set_cluster(&mut rig, |it| it.stack_quota.tasks = 2001);
    rig.update("s_web", |it| scale(it, 2001));
}

fn route(spec: &mut ServiceSpec, addresses: &str) {
    label(spec, "swarm.https", addresses);
    label(spec, "swarm.https.port", "80");
}

#[test]
fn quota_counts_paths_host_names_and_redirects_as_routes() {
    let mut rig = as_deployer(cluster());
    rig.caller.rights.hostnames = ["*.s.internal".to_owned()].into();
    set_cluster(&mut rig, |it| it.stack_quota.routes = 2);
    rig.deploy(&web(|it| route(it, "a.s.internal a.s.internal/api")));

    let redirected: Edit = |it| {
        route(it, "b.s.internal c.s.internal/api");
        label(it, "swarm.https.redirect", "d.s.internal");
    };

    assert_refused(submit_each_way(&mut rig, redirected), "--stack-quota routes=");
    assert_refused([create(&mut rig, |it| route(it, "b.s.internal"))], "routes=3");
}

#[test]
fn quota_counts_unused_volumes_and_what_a_rollback_restores() {
    let mut rig = as_deployer(cluster());
    set_cluster(&mut rig, |it| {
        it.stack_quota.volumes = 1;
        it.stack_quota.tasks = 4;
    });
    let mount =
        |it: &mut ServiceSpec, name| container(it).mounts = vec![crate::volumes::mount(name)];
    rig.deploy(&web(|it| mount(it, "s_one")));

    assert_refused([rig.plan_update("s_web", |it| mount(it, "s_two"))], "volumes=2");
    rig.submit(
        &stack([service("s_api", "api:1")]),
        DeployOptions { prune: true, ..Default::default() },
    );
    assert_refused([create(&mut rig, |_| {})], "tasks=6");
}

#[test]
fn quota_counts_removed_tasks_until_they_have_stopped() {
    let mut rig = as_deployer(cluster());
    set_cluster(&mut rig, |it| it.stack_quota.tasks = 2);
    rig.deploy(&web(|_| {}));
    rig.world.change(Change::RemoveService(rig.service("s_web").id));
    rig.world.settle();

    assert_refused([create(&mut rig, |_| {})], "tasks=4");
    rig.pass(5);
    create(&mut rig, |_| {}).unwrap();
}

#[test]
fn quota_counts_reservations_on_each_node_and_until_tasks_have_stopped() {
    let mut rig = as_deployer(cluster());
    rig.world.node_of(&[], |_| {});
    let half: Edit = |it| it.task.resources.reservations.memory_bytes = 4 << 30;
    let global = |it: &mut ServiceSpec| {
        half(it);
        it.mode = ServiceMode::Global;
    };
    rig.deploy(&web(half));
    rig.world.change(Change::RemoveService(rig.service("s_web").id));
    rig.world.settle();

    assert_refused([create(&mut rig, global)], "memory-percent=100");
    rig.pass(5);
    create(&mut rig, global).unwrap();
}

#[test]
fn reservations_of_stopping_tasks_allow_no_spec_beyond_the_quota() {
    let mut rig = cluster();
    let whole: Edit = |it| it.task.resources.reservations.memory_bytes = 4 << 30;
    rig.deploy(&web(whole));
    rig.world.change(Change::RemoveService(rig.service("s_web").id));
    rig.world.settle();
    let mut rig = as_deployer(rig);

    let again = create(&mut rig, |it| {
        whole(it);
        "s_web".clone_into(&mut it.annotations.name);
    });

    assert_refused([again], "memory-percent=100");
}

#[test]
fn deployer_expires_a_revision_with_the_old_secret_of_an_admin() {
    let mut rig = cluster();
    let mut agent = service("s_agent", "agent:1");
    let source = "/proc".to_owned();
    let target = "/host".to_owned();
    container(&mut agent.spec).mounts =
        vec![Mount { kind: MountKind::Bind, source, target, ..Mount::default() }];
    for data in ["1", "2", "3"] {
        rig.deploy(&with_secret(stack([agent.clone()]), data));
    }
    let mut rig = as_deployer(rig);
    let before = rig.world.view().secrets().count();

    for version in 0..=REVISION_LIMIT {
        rig.deploy(&stack([service("s_web", &format!("web:{version}"))]));
    }

    assert!(rig.world.view().secrets().count() < before);
}

#[test]
fn requests_that_race_cannot_pass_the_quota_together() {
    let mut rig = as_deployer(cluster());
    let groups = ["s_a", "s_b"].map(|name| {
        let edit = |it: &mut ServiceSpec| {
            name.clone_into(&mut it.annotations.name);
            scale(it, 600);
        };
        let changes = create(&mut rig, edit).unwrap().changes;
        let expect = authorize_write(&rig.world.view(), &rig.caller, &changes).unwrap();
        Group { request: rig.ids.draw(), expect, changes }
    });

    let results = rig.world.apply(groups.into()).results;

    assert!(
        matches!(&results[..], [Ok(_), Err(it)] if it.to_string().contains("tasks=1200")),
        "{results:?}"
    );
}

#[test]
fn subnets_of_a_deployer_leave_room_for_other_stacks() {
    for (subnet, addresses, refusal) in [
        ("10.1.0.0/16", None, None),
        ("10.128.0.0/9", None, Some("addresses=")),
        ("10.128.0.0/9", Some(u64::MAX), Some("pool-percent=50")),
        ("2000::/3", None, Some("addresses=")),
    ] {
        let mut rig = as_deployer(cluster());
        set_cluster(&mut rig, |it| {
            it.stack_quota.addresses = addresses.unwrap_or(it.stack_quota.addresses)
        });
        let subnet = subnet.parse().unwrap();
        let reserved = Default::default();
        let configs = vec![IpamConfig { subnet, range: None, gateway: None, reserved }];
        let ipam = Some(IpamSpec { configs, ..IpamSpec::default() });
        let ipv6 = subnet.is_ipv6();
        let spec =
            NetworkSpec { annotations: annotations("s_net"), ipam, ipv6, ..NetworkSpec::default() };
        let id = rig.ids.draw();

        assert_refused(
            [rig.admit(Submission::CreateNetwork(id, spec))],
            refusal.unwrap_or("admitted"),
        );
    }
}

#[test]
fn deployer_keeps_a_login_only_for_its_repository() {
    let set = |spec: &mut ServiceSpec, image: &str, login: &str| {
        container(spec).image = format!("r.example/{image}");
        container(spec).pull.registry_auth = Sensitive::new(login.into());
    };
    for (is_admin, image, keeps_login) in
        [(false, "web:2", true), (false, "vault:1", false), (true, "vault:1", true)]
    {
        let mut rig = cluster();
        rig.deploy(&web(|it| set(it, image, "")));
        rig.deploy(&web(|it| set(it, "web:1", "login")));
        let mut rig = if is_admin { rig } else { as_deployer(rig) };

        let mut plans = vec![
            rig.plan_update("s_web", |it| set(it, image, "")).unwrap(),
            rig.plan(&web(|it| set(it, image, "")), DeployOptions::default()).unwrap(),
        ];
        assert!(plans.iter().all(|it| it.warnings.concat().contains("login") != keeps_login));
        plans.extend((!is_admin).then(|| rig.plan_rollback(RollbackTarget::Previous).unwrap()));

        for plan in plans {
            let after = rig.world.view().after(&plan.changes).unwrap();
            assert_eq!(
                after.service_by_name("s_web").unwrap().spec.has_login(),
                keeps_login,
                "{image}"
            );
        }
    }
}

#[test]
fn refusal_names_all_missing_grants_and_exceeded_limits() {
    let mut rig = as_deployer(cluster());
    set_cluster(&mut rig, |it| {
        it.stack_quota.services = 1;
        it.stack_quota.tasks = 3;
    });
    let mut web = service("s_web", "web:1");
    let mut agent = service("s_agent", "agent:1");
    web.spec.endpoint.ports =
        vec![PortConfig { target: 80, published: 8080, ..Default::default() }];
    label(&mut web.spec, "swarm.https", "shop.internal");
    container(&mut agent.spec).privileged = true;

    let refusal = rig.plan(&stack([web, agent]), DeployOptions::default());

    for part in [
        "--port-add 8080",
        "--hostname-add shop.internal",
        "service s_agent host access",
        "--stack-quota services=2,tasks=4",
    ] {
        assert_refused([refusal.clone()], part);
    }
}

#[test]
fn stacks_of_a_pattern_share_one_quota() {
    let mut rig = cluster();
    set_cluster(&mut rig, |it| it.stack_quota.tasks = 5);
    let only = |names: &[&str]| Stacks::Only(names.iter().map(ToString::to_string).collect());
    let user = User {
        id: rig.ids.draw(),
        meta: Default::default(),
        annotations: Annotations { name: "ci".to_owned(), ..Annotations::default() },
        rights: Rights::new(Role::Deployer, only(&["shop", "shop-pr-*"])),
        expires_at: None,
        oidc: None,
        token: None,
        keys: Vec::new(),
    };
    rig.caller = Caller {
        principal: Principal::User(user.id),
        name: "ci".into(),
        rights: user.rights.clone(),
    };
    rig.world.change(Change::CreateUser(Box::new(user)));
    let plan = |rig: &mut Rig, name: &str, replicas| {
        let mut web = service(&format!("{name}_web"), "web:1");
        label(&mut web.spec, NAMESPACE_LABEL, name);
        web.spec.mode = ServiceMode::Replicated { replicas };
        rig.plan(&StackSpec { name: name.to_owned(), ..stack([web]) }, DeployOptions::default())
    };
    for name in ["shop", "shop-pr-1", "shop-pr-2"] {
        let admitted = plan(&mut rig, name, 2).expect(name);
        rig.propose(&admitted);
    }
    let exceeded = "the stacks shop-pr-* together would use tasks=6";

    assert_refused([plan(&mut rig, "shop-pr-3", 2)], exceeded);
    assert_refused([plan(&mut rig, "shop-prod", 1), plan(&mut rig, "shop-pr-1_db", 1)], "denied");
    // Both plans fit, and `apply` refuses the second one.
    let racing = ["shop-pr-3", "shop-pr-4"].map(|name| {
        let changes = plan(&mut rig, name, 1).expect(name).changes;
        let expect = authorize_write(&rig.world.view(), &rig.caller, &changes).expect(name);
        Group { request: rig.ids.draw(), expect, changes }
    });
    let results = rig.world.apply(racing.into()).results;
    assert!(matches!(&results[..], [Ok(_), Err(it)] if it.to_string().contains(exceeded)));
    // The socket of a container has only its own stack.
    rig.caller.rights.stacks = only(&["shop-pr-1"]);
    assert_refused([plan(&mut rig, "shop-pr-1", 3)], exceeded);
}

#[test]
fn fixed_address_belongs_to_one_service_and_on_macvlan_to_one_task() {
    let mut rig = cluster();
    let overlay = rig.world.network(|_| {});
    let lan = rig.world.network(|it| "macvlan".clone_into(&mut it.driver.name));
    let at = |network, replicas| {
        move |spec: &mut ServiceSpec| {
            let target = NetworkTarget::Network(network);
            let addresses = vec!["10.0.0.9".into()];
            spec.task.networks =
                vec![NetworkAttachmentConfig { target, addresses, ..Default::default() }];
            spec.mode = ServiceMode::Replicated { replicas };
        }
    };
    rig.submit(&web(at(overlay, 0)), DeployOptions::default());

    assert_refused([create(&mut rig, at(overlay, 1))], "belongs to another service");
    assert_refused([create(&mut rig, at(lan, 2))], "can serve only one task");
    assert!(create(&mut rig, at(lan, 1)).is_ok());
    assert!(rig.plan_update("s_web", at(overlay, 2)).is_ok());
}

#[test]
fn no_automatic_rollback_opens_a_route() {
    let open: Edit = |it| {
        label(it, "swarm.https", "shop.internal");
        label(it, "swarm.https.port", "80");
        it.update.get_or_insert_default().failure_action = FailureAction::Rollback;
    };
    let protect = |it: &mut ServiceSpec| {
        open(it);
        label(it, "swarm.https.allow", "10.0.0.0/8");
        container(it).image = "web:crash".to_owned();
    };
    for is_deploy in [true, false] {
        let mut rig = cluster();
        assert_eq!(rig.deploy(&web(open)), DeploymentState::Completed);

        if is_deploy {
            _ = rig.deploy(&web(protect));
        } else {
            rig.update("s_web", protect)
        }
        rig.pass(60);

        let service = rig.service("s_web");
        let said = format!("{:?} {:?}", service.update_status(), rig.newest().failures);
        assert!(said.contains("protection of its routes"), "{said}");
        assert!(service.spec.annotations.labels.contains_key("swarm.https.allow"));
    }
}

#[test]
fn repeated_spec_starts_only_a_service_that_has_given_up() {
    for (image, starts_again) in [("web:1", false), ("web:crash", true)] {
        let mut rig = cluster();
        let plan = create(&mut rig, |it| {
            container(it).image = image.to_owned();
            it.task.restart.max_attempts = 1;
        });
        rig.propose(&plan.unwrap());
        rig.pass(120);
        let before = rig.started("web").len();

        rig.update("s_new", |_| {});
        rig.pass(30);

        assert_eq!(rig.started("web").len() > before, starts_again, "{image}");
    }
}

#[test]
fn scaling_is_not_completed_by_an_earlier_update() {
    let mut rig = cluster();
    let plan = create(&mut rig, |it| "web:1".clone_into(&mut container(it).image));
    rig.propose(&plan.unwrap());
    rig.pass(60);
    rig.update("s_new", |it| "web:2".clone_into(&mut container(it).image));
    rig.pass(120);
    assert!(rig.service("s_new").docker_update_status().unwrap().completed_at.is_some());

    for replicas in [3, 2] {
        rig.update("s_new", |it| it.mode = ServiceMode::Replicated { replicas });
        rig.pass(30);

        let service = rig.service("s_new");
        assert_eq!(service.docker_update_status(), None);
        assert_eq!(service.previous_spec().map(ServiceSpec::image), Some("web:1"));
    }
}

#[test]
fn repeated_spec_keeps_the_rollback_target() {
    let mut rig = cluster();
    let plan = create(&mut rig, |it| {
        container(it).image = "web:1".to_owned();
        it.task.restart.max_attempts = 1;
    });
    rig.propose(&plan.unwrap());
    rig.pass(60);
    rig.update("s_new", |it| "web:2".clone_into(&mut container(it).image));
    rig.pass(120);
    for _ in 0..2 {
        let task = rig.world.wanted(rig.service("s_new").id)[0].id;
        rig.world.report(task, swarm_types::TaskState::Failed);
        rig.pass(30);
    }

    rig.update("s_new", |_| {});

    let service = rig.service("s_new");
    assert_eq!(service.spec.task.force_update, 1);
    assert_eq!(service.previous_spec().map(ServiceSpec::image), Some("web:1"));
}

#[test]
fn each_path_warns_of_routes_that_a_missing_auth_service_closes() {
    let mut rig = cluster();
    rig.deploy(&web(|_| {}));

    let answers = submit_each_way(&mut rig, |it| {
        label(it, "swarm.https", "shop.internal");
        label(it, "swarm.https.port", "80");
        label(it, "swarm.https.forward-auth", "login/verify");
    });

    for answer in answers {
        let warnings = answer.unwrap().warnings.concat();
        assert!(warnings.contains("are closed: auth service not found"), "{warnings}");
    }
}
