//! Services of `swarm up` stay with their host folders.

use swarm_types::NodeId;
use swarm_types::object::volume::{COMPOSE_RULES, RULES_LABEL};
use swarm_types::problem::ProblemKind;
use swarm_types::spec::Driver;
use swarm_types::spec::mount::{Mount, MountKind, VolumeOptions};
use swarm_types::spec::node::Availability;

use super::instances::project;
use super::*;

/// A cluster with the hosts n0, n1 and n2.
pub(super) fn cluster() -> (Rig, [NodeId; 3]) {
    let mut rig = Rig::new(0);
    let nodes = ["n0", "n1", "n2"].map(|name| join(&mut rig, name));
    (rig, nodes)
}

fn join(rig: &mut Rig, name: &str) -> NodeId {
    let node = rig.world.node();
    rig.world.up_as(node, |it| it.hostname = name.to_owned());
    node
}

/// A service with one replica that writes to `/srv/pg`. `host` is empty, or such as `==n1`.
fn db(name: &str, host: &str) -> StackServiceSpec {
    let mut it = service(name, "db:1");
    let source = "/srv/pg".to_owned();
    let target = "/data".to_owned();
    container(&mut it.spec).mounts =
        vec![Mount { kind: MountKind::Bind, source, target, ..Mount::default() }];
    it.spec.mode = ServiceMode::Replicated { replicas: 1 };
    it.spec.annotations.labels.insert(RULES_LABEL.to_owned(), COMPOSE_RULES.to_owned());
    it.spec
        .task
        .placement
        .constraints
        .extend((!host.is_empty()).then(|| format!("node.hostname{host}")));
    it
}

pub(super) fn on(node: NodeId) -> DeployOptions {
    DeployOptions { prune: true, node: Some(node), ..DeployOptions::default() }
}

/// Returns the warnings.
pub(super) fn up(rig: &mut Rig, files: &StackSpec, node: NodeId) -> String {
    let plan = rig.submit(files, on(node));
    assert_eq!(rig.finish(), DeploymentState::Completed);
    plan.warnings.join("\n")
}

pub(super) fn task(rig: &Rig, name: &str) -> Arc<Task> {
    rig.world.wanted(rig.service(name).id).remove(0)
}

#[test]
fn host_name_stays_with_the_folder_when_its_project_is_renamed() {
    for (name, folder, is_same) in
        [("s", "/new/pg", true), ("t", "/srv/pg", true), ("t", "/new/pg", false)]
    {
        let (mut rig, nodes) = cluster();
        rig.submit(&project("s", "db:1", "/srv/pg"), on(nodes[0]));
        rig.finish();
        let first = task(&rig, "s_db").default_hostname();
        rig.world.change(Change::RemoveService(rig.service("s_db").id));
        rig.pass(10);

        rig.submit(&project(name, "db:1", folder), on(nodes[0]));
        rig.pass(10);

        let second = task(&rig, &format!("{name}_db")).default_hostname();
        assert_eq!(second == first, is_same, "{name} {folder}");
    }
}

#[test]
fn host_name_stays_with_the_folder_when_another_service_takes_it_over() {
    let (mut rig, nodes) = cluster();
    up(&mut rig, &stack([db("db", "")]), nodes[0]);
    let first = task(&rig, "db").default_hostname();
    let mut moved = db("db", "");
    container(&mut moved.spec).mounts[0].source = "/srv/new".to_owned();
    let upgraded = stack([moved, db("old", "")]);

    up(&mut rig, &upgraded, nodes[0]);

    let second = task(&rig, "db").default_hostname();
    assert_eq!(task(&rig, "old").default_hostname(), first);
    assert_ne!(second, first);

    up(&mut rig, &stack([db("db", "")]), nodes[0]);

    assert_eq!(task(&rig, "db").default_hostname(), first, "after a rollback");

    up(&mut rig, &upgraded, nodes[0]);

    assert_eq!(task(&rig, "old").default_hostname(), first);
    assert_eq!(task(&rig, "db").default_hostname(), second);
}

#[test]
fn service_returns_to_its_folder() {
    for host in ["", "!=n2"] {
        for case in ["update", "down", "scale", "rename"] {
            let (mut rig, nodes) = cluster();
            up(&mut rig, &stack([db("db", host)]), nodes[1]);
            let home = task(&rig, "db").node.unwrap();
            assert!(home == nodes[1] || !host.is_empty());
            match case {
                "down" => rig.world.change(Change::RemoveService(rig.service("db").id)),
                "scale" => rig.update("db", |it| it.mode = ServiceMode::Replicated { replicas: 0 }),
                _ => {}
            }
            rig.pass(10);
            let name = if case == "rename" { "pg" } else { "db" };
            let mut next = db(name, host);
            container(&mut next.spec).image = "db:2".to_owned();

            rig.world.set_availability(home, Availability::Drain);
            rig.submit(&stack([next]), on(nodes[0]));
            rig.pass(20);

            let reason = "the mount /srv/pg:/data ties service";
            assert!(
                rig.world.view().tasks().any(|it| it.status.error().contains(reason)),
                "{case} {host}"
            );
            rig.world.set_availability(home, Availability::Active);
            rig.pass(20);
            assert_eq!(task(&rig, name).node, Some(home), "{case} {host}");
        }
    }
}

#[test]
fn leaving_a_folder_takes_an_order() {
    let (mut rig, nodes) = cluster();
    up(&mut rig, &stack([db("db", ""), db("dump", "")]), nodes[0]);
    let mut other_path = db("db", "");
    container(&mut other_path.spec).mounts[0].source = "/home/pg".to_owned();
    for next in [db("db", "==n1"), db("pg", "==n1"), other_path] {
        let refusal = rig.plan(&stack([next]), on(nodes[1])).err().unwrap().to_string();
        assert!(
            refusal.contains("/srv/pg:/data") && refusal.contains("--move-without-data"),
            "{refusal}"
        );
    }

    let moved = StackServiceSpec { move_to: "n1".to_owned(), ..db("db", "==n1") };
    let warnings = up(&mut rig, &stack([moved, db("dump", "")]), nodes[0]);

    assert!(warnings.contains("its data in /srv/pg stays behind on n0"), "{warnings}");
    assert_eq!(["db", "dump"].map(|it| task(&rig, it).node), [Some(nodes[1]); 2]);
}

#[test]
fn move_to_any_node_frees_only_replicas_with_constraints() {
    let (mut rig, nodes) = cluster();
    up(&mut rig, &stack([db("db", "!=n2")]), nodes[0]);
    let mut freed = StackServiceSpec { move_to: "any".to_owned(), ..db("db", "!=n2") };
    let refusal = rig.plan(&stack([freed.clone()]), on(nodes[0])).err().unwrap().to_string();
    assert!(refusal.contains("needs one node"), "{refusal}");
    freed.spec.mode = ServiceMode::Replicated { replicas: 2 };
    freed.spec.task.placement.max_replicas = 1;

    let warnings = up(&mut rig, &stack([freed]), nodes[0]);

    assert!(warnings.contains("moves to any node"), "{warnings}");
    assert!(rig.world.view().folder_ties("s").is_empty());
}

#[test]
fn services_with_one_folder_share_a_node_if_their_constraints_allow() {
    for (hosts, expected) in [
        (["", ""], [0, 0]),
        (["", "==n2"], [2, 2]),
        (["!=n0", "!=n2"], [1, 1]),
        (["==n1", "==n2"], [1, 2]),
    ] {
        let (mut rig, nodes) = cluster();

        up(&mut rig, &stack([db("a", hosts[0]), db("b", hosts[1])]), nodes[0]);

        let found = ["a", "b"].map(|it| task(&rig, it).node);
        assert_eq!(found, expected.map(|it: usize| Some(nodes[it])), "{hosts:?}");
        let problems = rig.world.problems();
        assert_eq!(problems.iter().filter(|it| it.kind == ProblemKind::NotSaved).count(), 1);
        let unsaved = problems.iter().find(|it| it.kind == ProblemKind::NotSaved).unwrap();
        assert!(unsaved.advice.to_string().contains("add :ro"), "{unsaved:?}");
    }
}

#[test]
fn host_with_a_new_node_id_must_have_the_folder() {
    let (mut rig, nodes) = cluster();
    up(&mut rig, &stack([db("db", "")]), nodes[1]);
    assert!(!task(&rig, "db").needs_folders);
    rig.world.change(Change::RemoveNode { node: nodes[1], refuse_until: Default::default() });
    rig.pass(20);
    assert!(task(&rig, "db").status.error().contains("n1, which was removed"));

    let successor = join(&mut rig, "n1");
    rig.pass(20);

    let task = task(&rig, "db");
    assert_eq!((task.node, task.needs_folders), (Some(successor), true));
    let restored = swarm_state::State::restore(rig.world.view().records()).unwrap().snapshot();
    assert_eq!(restored.folder_ties("s")[0].node, successor);
}

#[test]
fn stack_deploy_prefers_the_last_node_and_fails_over() {
    let (mut rig, _) = cluster();
    let mut it = db("db", "");
    it.spec.annotations.labels.remove(RULES_LABEL);
    rig.deploy(&stack([it]));
    let first = task(&rig, "db").node.unwrap();

    rig.world.set_availability(first, Availability::Drain);
    rig.pass(20);
    let second = task(&rig, "db").node.unwrap();
    rig.world.set_availability(first, Availability::Active);
    rig.update("db", |it| it.task.force_update += 1);
    rig.pass(20);

    assert_ne!(first, second);
    assert_eq!(task(&rig, "db").node, Some(second));
}

#[test]
fn backup_labels_are_refused_on_volumes_that_swarm_cannot_save() {
    for (source, device, way) in [
        ("pg", Some(("none", "/srv/pg")), "without driver_opts"),
        ("pg", Some(("nfs", ":/pg")), "without driver_opts"),
        ("", None, "a fixed name"),
        ("pg-{{.Node.ID}}", None, "a fixed name"),
    ] {
        for (key, value) in [("swarm.backup.schedule", "@daily"), ("swarm.volume.standby", "5m")] {
            let driver = device.map(|(kind, device)| Driver {
                name: "local".to_owned(),
                options: [("type".into(), kind.into()), ("device".into(), device.into())].into(),
            });
            let labels = [(key.to_owned(), value.to_owned())].into();
            let volume = Some(VolumeOptions { labels, driver, ..VolumeOptions::default() });
            let mut it = service("db", "db:1");
            let source = source.into();
            let target = "/data".into();
            container(&mut it.spec).mounts =
                vec![Mount { source, target, volume, ..Mount::default() }];

            let plan = Rig::new(1).plan(&stack([it]), DeployOptions::default());

            let refusal = plan.err().unwrap().to_string();
            assert!(refusal.contains(key) && refusal.contains(way), "{refusal}");
        }
    }
}

#[test]
fn folder_of_another_stack_on_another_node_is_named() {
    for node in [0, 1] {
        let (mut rig, nodes) = cluster();
        up(&mut rig, &stack([db("db", "")]), nodes[0]);

        let plan = rig.plan(&project("t", "dump:1", "/srv/pg"), on(nodes[node])).unwrap();

        let warnings = plan.warnings.join("\n");
        assert_eq!(warnings.contains("stack s in /srv/pg on n0"), node == 1, "{warnings}");
    }
}

#[test]
fn move_from_another_path_names_the_recorded_one() {
    let (mut rig, nodes) = cluster();
    up(&mut rig, &stack([db("db", "")]), nodes[0]);
    let mut moved = StackServiceSpec { move_to: "n1".to_owned(), ..db("db", "") };
    container(&mut moved.spec).mounts[0].source = "/home/pg".to_owned();

    let warnings = up(&mut rig, &stack([moved]), nodes[1]);

    assert!(warnings.contains("its data in /srv/pg stays behind on n0"), "{warnings}");
    let warnings = rig.plan_rollback(RollbackTarget::Previous).unwrap().warnings.join("\n");
    assert!(warnings.contains("on n1, where /srv/pg may be empty"), "{warnings}");
}
