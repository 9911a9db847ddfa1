//! Only admins write and enter services with host access.

use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::Driver;
use swarm_types::spec::container::{Device, Seccomp, Ulimit};
use swarm_types::spec::mount::VolumeOptions;
use swarm_types::spec::service::{PortConfig, PublishMode, ServiceMode};
use swarm_types::{Change, Reason, TaskState};

use crate::world::*;

const HOST_ACCESS: [(&str, Edit); 19] = [
    ("gpus", |it| container(it).device_requests.extend(swarm_types::text::grammar::gpus("all"))),
    ("generic_resources gpu", |it| {
        it.task.resources.reservations.generic.extend(swarm_types::text::grammar::generic("gpu=1"))
    }),
    ("privileged", |it| container(it).privileged = true),
    ("devices", |it| container(it).devices.push(Device::default())),
    ("pid host", |it| container(it).pid = "host".into()),
    ("ipc host", |it| container(it).ipc = "host".into()),
    ("userns_mode host", |it| container(it).userns_mode = "host".into()),
    ("cap_add SYS_ADMIN", |it| {
        container(it).capability_add = vec!["kill".into(), "cap_sys_admin".into()]
    }),
    ("security_opt seccomp", |it| container(it).privileges.seccomp = Some(Seccomp::Custom(vec![]))),
    ("security_opt apparmor", |it| container(it).privileges.apparmor_profile = "mine".into()),
    ("security_opt label", |it| container(it).privileges.selinux = Some(Default::default())),
    ("oom_score_adj", |it| container(it).oom_score_adj = -1),
    ("ulimits rtprio", |it| {
        container(it).ulimits.push(Ulimit { name: "rtprio".into(), soft: 9, hard: 9 })
    }),
    ("volumes /etc", |it| bind(it, "/etc")),
    ("volumes /var/run/docker.sock", |it| bind(it, "/var/run/docker.sock")),
    ("volumes shop_new", |it| {
        mount(it, "shop_new");
        let driver =
            Driver { options: [("device".into(), "/".into())].into(), ..Driver::default() };
        let options = VolumeOptions { driver: Some(driver), ..VolumeOptions::default() };
        container(it).mounts.last_mut().unwrap().volume = Some(options);
    }),
    ("network host", |it| it.task.networks.push(Default::default())),
    ("ports 80 in mode host", |it| publish(it, 8080, PublishMode::Host)),
    ("logging syslog", |it| {
        it.task.log_driver = Some(Driver { name: "syslog".into(), ..Driver::default() })
    }),
];

#[test]
fn only_an_admin_writes_host_access() {
    let world = World::new();
    for (setting, edit) in HOST_ACCESS {
        assert_spec(&world, edit, &format!("host access ({setting}"), setting);
    }
    let harmless: [Edit; 4] = [
        |it| container(it).capability_add = vec!["CAP_NET_BIND_SERVICE".into()],
        |it| container(it).privileges.seccomp = Some(Seccomp::Default),
        |it| container(it).oom_score_adj = 500,
        |it| it.task.log_driver = Some(Driver { name: "local".into(), ..Driver::default() }),
    ];
    harmless.iter().for_each(|edit| assert_spec(&world, edit, "", "harmless"));
}

#[test]
fn a_service_with_host_access_can_only_be_scaled_and_restarted() {
    for (setting, give) in HOST_ACCESS {
        let mut world = World::new();
        world.apply(&[world.update("shop_web", give)]);
        let service = world.service("shop_web").id;
        let task = world.task("shop_web").id;
        let desired = TaskState::Shutdown;
        let reason = Reason::Restarted;
        let refused = "which has host access";
        for (change, expected) in [
            (world.update("shop_web", |it| it.mode = ServiceMode::Replicated { replicas: 0 }), ""),
            (world.update("shop_web", |it| it.task.force_update += 1), ""),
            (Change::SetDesired { task, desired, reason }, ""),
            (world.update("shop_web", |it| container(it).image = "evil".into()), refused),
            (world.update("shop_web", |it| it.task.placement.max_replicas = 1), refused),
            (world.update("shop_web", |it| *it = spec("shop_web", "shop")), refused),
            (
                Change::RollbackService(
                    service,
                    Box::new(UpdateStatus::new(UpdateState::RollbackStarted, world.0.at())),
                ),
                refused,
            ),
            (Change::RemoveService(service), refused),
        ] {
            assert_verdict(world.write(&ann(), &[change]), expected, setting);
        }
    }
}

#[test]
fn a_rollback_does_not_bring_host_access_back() {
    let mut world = World::new();
    world.apply(&[world.update("shop_agent", |it| *it = spec("shop_agent", "shop"))]);
    world.apply(&[world.update("shop_web", |it| container(it).privileged = true)]);
    world.reach("shop_web", UpdateState::Completed);
    world.apply(&[world.update("shop_web", |it| *it = spec("shop_web", "shop"))]);

    let status = Box::new(UpdateStatus::new(UpdateState::RollbackStarted, world.0.at()));
    let rollback = Change::RollbackService(world.service("shop_web").id, status);
    assert_verdict(world.write(&ann(), &[rollback]), "host access (privileged)", "rollback");
    // After an admin's rollback, the privileged service would run the deployer's files.
    assert_spec(&world, |it| mount(it, "shop_script"), "a rollback can restore", "volume");
}

#[test]
fn an_older_task_with_a_host_port_cannot_be_entered() {
    let world = World::new();
    let mut task = (*world.task("shop_web").template).clone();
    let port = PortConfig { target: 80, mode: PublishMode::Host, ..PortConfig::default() };
    task.endpoint.ports.push(port);

    let verdict = swarm_access::authorize(&ann(), swarm_access::Action::Enter(&task, &world.0));

    assert_verdict(verdict, "ports 80 in mode host", "host port");
}

#[test]
fn host_access_of_a_sidecar_or_primary_reserves_both() {
    for (privileged, other) in [("shop_web", "shop_side"), ("shop_side", "shop_web")] {
        let mut world = World::new();
        let mut sidecar = spec("shop_side", "shop");
        container(&mut sidecar).network_mode = "service:shop_web".into();
        world.apply(&[create(sidecar)]);
        world.apply(&[world.update(privileged, |it| container(it).privileged = true)]);

        let change = world.update(other, |it| container(it).args = vec!["evil".into()]);

        assert_verdict(world.write(&ann(), &[change]), "shares namespaces with", other);
    }
}

#[test]
fn deferred_removal_needs_the_right_to_remove() {
    let mut world = World::new();
    let (after, deadline, origin) = Default::default();
    let removal =
        Box::new(swarm_types::object::service::PendingRemoval { after, deadline, origin });
    let defer = [Change::DeferRemoval(world.service("shop_web").id, removal)];

    assert_verdict(world.write(&ann(), &defer), "", "confined");
    world.apply(&[world.update("shop_web", |it| container(it).privileged = true)]);
    assert_verdict(world.write(&ann(), &defer), "remove service shop_web", "privileged");
}

#[test]
fn target_task_needs_the_right_to_enter_it() {
    let world = World::new();
    for task in world.0.tasks_oldest_first() {
        let mut debug = spec("shop_debug", "shop");
        container(&mut debug).target_task = Some(task.id);

        let verdict = world.write(&ann(), &[create(debug)]);

        let enter =
            swarm_access::authorize(&ann(), swarm_access::Action::Enter(&task.template, &world.0));
        assert_eq!(verdict.is_ok(), enter.is_ok(), "{}", task.name());
    }
}
