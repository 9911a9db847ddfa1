//! Which volumes, secrets and configs a deployer may use.

use std::time::Duration;

use swarm_access::{Action, authorize};
use swarm_types::history::RestoreSource;
use swarm_types::labels::Kind;
use swarm_types::object::service::UpdateState;
use swarm_types::object::volume::{CopyMark, ReportedVolume, SCOPE_LABEL, VolumeScope};
use swarm_types::object::volume_operation::{
    Operation, OperationKind, OperationPhase, VolumeActivity,
};
use swarm_types::object::volume_restore::Restore;
use swarm_types::spec::Annotations;
use swarm_types::spec::mount::VolumeOptions;
use swarm_types::spec::node::NodeRole;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::volume_policy::{
    BACKUP_BEFORE_LABEL, BACKUP_KEEP_LABEL, BACKUP_SCHEDULE_LABEL, BACKUP_VERIFY_LABEL,
};
use swarm_types::{Change, ClusterTime, Node, VolumeId};
use testkit::objects;

use crate::world::*;

#[test]
fn a_spec_names_only_the_deployers_own_data() {
    let mut world = World::new();
    world.apply(&[world.update("shop_web", |it| *it = spec("shop_web", "shop"))]);
    for (name, expected) in [
        ("shop_own", ""),
        ("shop_script", "service shop_agent"),
        ("bank_data", "`swarm user update ann --stack-add bank`"),
        ("shop_loose", "outside of its stacks"),
    ] {
        assert_spec(&world, |it| mount(it, name), expected, name);
        assert_spec(&world, |it| world.add_secret(it, name), expected, name);
        assert_spec(&world, |it| world.add_config(it, name), expected, name);
    }
    let label = "with --label com.docker.stack.namespace=STACK";
    let own_volume = "use a volume that";
    assert_spec(&world, |it| world.add_secret(it, "shop_loose"), label, "secret");
    assert_spec(&world, |it| world.add_config(it, "shop_loose"), label, "config");
    for (source, expected) in [
        ("", ""),
        ("shop_loose", own_volume),
        ("shop_new", ""),
        ("shop_cache{{.Task.Slot}}", ""),
        ("new", "begins with shop_"),
        ("shopping", "begins with shop_"),
        ("shop_admin_data", "stack shop_admin"),
        ("shop_etc", "has options on m1"),
        ("shop_manual", "belongs to no stack on m1"),
        ("shop_agent.1.data", "service shop_agent"),
        ("shop_agent.2.later", "service shop_agent"),
        ("shop_script.standby-later", "service shop_agent"),
        ("shop_second", "service shop_sibling"),
        ("shop_x{{.Node.ID}}", "only the placeholder"),
        ("shop_scr{{.Service.Labels.rest}}", "service shop_agent"),
        ("shop_e{{.Service.Labels.rest}}", "only the placeholder"),
        ("{{.Service.Labels.name}}", "permission denied"),
    ] {
        assert_spec(&world, |it| mount(it, source), expected, source);
    }
}

#[test]
fn a_volume_of_a_service_in_another_stack_is_reserved() {
    let mut world = World::new();
    world.apply(&[world.update("bank_db", |it| mount(it, "shop_later{{.Task.Slot}}"))]);
    for source in ["shop_later1", "shop_later{{.Task.Slot}}", "shop_later1{{.Task.Slot}}"] {
        assert_spec(&world, |it| mount(it, source), "service bank_db", source);
    }
}

#[test]
fn the_name_of_a_removed_volume_opens_none_of_its_copies() {
    for (name, marked, expected) in [
        ("shop_own.stale-1", None, ""),
        ("shop_own.stale-1", Some(id()), "copy of a removed volume"),
        ("shop_own.standby-1", Some(id()), "copy of a removed volume"),
        ("shop_own.incoming-1", Some(id()), "copy of a removed volume"),
        ("shop_own.incoming-1", Some(VolumeId::MIN), ""),
    ] {
        let mut world = World::new();
        let volume = marked.unwrap_or(world.0.volume_by_name("shop_own").unwrap().id);
        let mark = Some(CopyMark { volume, generation: 1, id: id(), revision: 0 });
        let volumes =
            vec![ReportedVolume { name: name.to_owned(), mark, ..ReportedVolume::default() }];
        let node = Node { volumes, ..testkit::objects::node(id(), NodeRole::Worker) };
        world.apply(&[Change::CreateNode(Box::new(node))]);

        assert_verdict(authorize(&ann(), Action::UseVolume(name, &world.0)), expected, name);
    }
}

#[test]
fn only_an_admin_sets_the_command_before_a_backup() {
    let mut world = World::new();
    let hook = |command: &str| [(BACKUP_BEFORE_LABEL.to_owned(), command.to_owned())].into();
    let set = |spec: &mut ServiceSpec, command| {
        container(spec).mounts.clear();
        mount(spec, "shop_own");
        let options = VolumeOptions { labels: hook(command), ..VolumeOptions::default() };
        container(spec).mounts[0].volume = Some(options);
    };
    let volume = world.0.volume_by_name("shop_own").unwrap().id;
    let label = |command| {
        Change::SetVolumeLabels(volume, Annotations::of(Kind::Volume, String::new(), hook(command)))
    };
    world.apply(&[world.update("shop_web", |it| set(it, "dump")), label("dump")]);

    assert_spec(&world, |it| set(it, "evil"), BACKUP_BEFORE_LABEL, "spec");
    assert_spec(&world, |it| set(it, "evil"), "let an admin make the deploy", "advice");
    assert_verdict(world.write(&ann(), &[label("evil")]), BACKUP_BEFORE_LABEL, "volume");
    let release = world.update("shop_web", |it| container(it).image = "web:2".into());
    assert_verdict(world.write(&ann(), &[release, label("dump")]), "", "unchanged");
}

#[test]
fn only_an_admin_schedules_the_verification_of_backups() {
    let mut world = World::new();
    let labels = |line: &str| {
        let labels = [(BACKUP_SCHEDULE_LABEL, "@daily"), (BACKUP_VERIFY_LABEL, line)];
        labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
    };
    let set = |spec: &mut ServiceSpec, line| {
        container(spec).mounts.clear();
        mount(spec, "shop_own");
        let options = VolumeOptions { labels: labels(line), ..VolumeOptions::default() };
        container(spec).mounts[0].volume = Some(options);
    };
    let volume = world.0.volume_by_name("shop_own").unwrap().id;
    let label = |line| {
        Change::SetVolumeLabels(volume, Annotations::of(Kind::Volume, String::new(), labels(line)))
    };

    assert_spec(&world, |it| set(it, "@weekly"), BACKUP_VERIFY_LABEL, "spec");
    assert_verdict(world.write(&ann(), &[label("@weekly")]), BACKUP_VERIFY_LABEL, "volume");

    world.apply(&[world.update("shop_web", |it| set(it, "@weekly")), label("@weekly")]);
    let release = world.update("shop_web", |it| container(it).image = "web:2".into());
    assert_verdict(world.write(&ann(), &[release, label("@weekly")]), "", "unchanged");
    assert_verdict(world.write(&ann(), &[label("@hourly")]), BACKUP_VERIFY_LABEL, "changed");
}

#[test]
fn only_an_admin_turns_backups_off_or_gives_a_service_a_backup_command() {
    let world = World::new();
    let volume = world.0.volume_by_name("shop_own").unwrap().id;
    for (key, value) in [(BACKUP_SCHEDULE_LABEL, "off"), (BACKUP_BEFORE_LABEL, "dump")] {
        let labels = [(key.to_owned(), value.to_owned())];
        let annotations = Annotations::of(Kind::Volume, String::new(), labels.clone().into());

        assert_spec(&world, |it| it.annotations.labels.extend(labels.clone()), key, "service");
        let change = Change::SetVolumeLabels(volume, annotations);
        assert_verdict(world.write(&ann(), &[change]), key, "volume");
    }
}

#[test]
fn a_deployer_does_not_end_history_with_another_scope() {
    for (min_history, expected) in [(None, ""), (Some(Duration::from_secs(60)), "has history")] {
        let mut world = World::new();
        let volume = world.0.volume_by_name("shop_own").unwrap().id;
        let activity = VolumeActivity { min_history, ..Default::default() };
        world.apply(&[Change::SetVolumeActivity(volume, Box::new(activity))]);
        let per_node = |spec: &mut ServiceSpec| {
            container(spec).mounts.clear();
            mount(spec, "shop_own");
            let labels = [(SCOPE_LABEL.to_owned(), "per-node".to_owned())].into();
            container(spec).mounts[0].volume = Some(VolumeOptions { labels, ..Default::default() });
        };
        let scope = Change::SetVolumeScope { volume, scope: VolumeScope::PerNode, node: None };

        assert_spec(&world, per_node, expected, "spec");
        assert_verdict(world.write(&ann(), &[scope]), expected, "volume");
    }
}

#[test]
fn a_deployer_only_lengthens_the_retention() {
    for (old, new, expected) in [
        (None, Some("last=1"), "fewer backups"),
        (None, Some("all"), ""),
        (Some("all"), None, "fewer backups"),
        (Some("daily=7"), Some("last=100"), "fewer backups"),
        (Some("daily=7"), Some("daily=8,last=1"), ""),
    ] {
        let mut world = World::new();
        let volume = world.0.volume_by_name("shop_own").unwrap().id;
        let keep = |rules: Option<&str>| {
            let label = rules.map(|it| (BACKUP_KEEP_LABEL.to_owned(), it.to_owned()));
            let labels = Annotations::of(Kind::Volume, String::new(), label.into_iter().collect());
            [Change::SetVolumeLabels(volume, labels)]
        };
        world.apply(&keep(old));

        assert_verdict(world.write(&ann(), &keep(new)), expected, new.unwrap_or("no label"));
    }
}

#[test]
fn names_that_an_admin_gave_within_the_stack_stay_usable() {
    let mut world = World::new();
    world.apply(&[create_secret(named("key", "shop")), create_volume("pgdata", "shop")]);
    let mut version = named("key.v1", "shop");
    version.set_version_of(Some("key"));

    assert_spec(&world, |it| mount(it, "pgdata"), "", "volume");
    assert_verdict(world.write(&ann(), &[create_secret(version)]), "", "version");
}

#[test]
fn an_unused_version_of_a_reserved_secret_can_be_removed() {
    let mut world = World::new();
    let mut version = named("shop_script.v1", "shop");
    version.set_version_of(Some("shop_script"));
    world.apply(&[create_secret(version)]);

    let removal = Change::RemoveSecret(world.0.secret_by_name("shop_script.v1").unwrap().id);

    assert_verdict(world.write(&ann(), &[removal]), "", "version");
}

#[test]
fn an_import_takes_only_an_upload_for_that_volume() {
    let world = World::new();
    let volume = world.0.volume_by_name("shop_own").unwrap().id;
    for (kind, copy, expected) in [
        (OperationKind::Import, "shop_own.incoming-1", ""),
        (OperationKind::Import, "shop_manual", "import shop_manual"),
        (OperationKind::RestoreAs, "shop_own.incoming-1", "a new volume"),
        (OperationKind::Expire, "", "remove snapshots"),
    ] {
        let operation = Operation {
            failover_began_as: None,
            group: 0,
            data_revision: None,
            at_rest: None,
            nodes: Vec::new(),
            reported: None,
            id: id(),
            kind,
            phase: OperationPhase::Copying,
            node: world.0.nodes().next().unwrap().id,
            copy: copy.to_owned(),
            snapshot: String::new(),
            restore: None,
            new_volume: String::new(),
            is_scheduled: false,
            by_deployer: true,
            force: false,
            started_at: ClusterTime::default(),
            stopping_since: None,
            progress: Default::default(),
        };
        let activity = VolumeActivity { operation: Some(operation), ..VolumeActivity::default() };

        let start = Change::SetVolumeActivity(volume, Box::new(activity));

        assert_verdict(world.write(&ann(), &[start]), expected, copy);
    }
}

#[test]
fn a_restore_creates_and_reads_only_the_deployers_volumes() {
    let world = World::new();
    for (name, source, owner, expected) in [
        ("shop_gone", "shop_gone", "shop", ""),
        ("shop_copy", "shop_own", "shop", ""),
        ("shop_saved", "shop_saved", "shop", "a backup of the removed volume"),
        ("shop_copy", "bank_gone", "bank", "of stack bank"),
        ("shop_copy", "bank_data", "shop", "bank_data"),
        ("shop_copy", "shop_gone", "", "outside of its stacks"),
        ("bank_gone", "shop_own", "shop", "create volume bank_gone"),
    ] {
        let Change::CreateVolume(mut volume) = create_volume(name, "shop") else { panic!() };
        let restore = Some(Restore {
            source: if source == "shop_saved" {
                RestoreSource::backup(source, "")
            } else {
                objects::history_source(source)
            },
            position: None,
            owner: owner.to_owned(),
            old_copy: None,
            needs_pool: false,
            max_pause: None,
            stack: None,
        });
        let operation = objects::operation(OperationKind::Restore, id());
        volume.activity.operation = Some(Operation { restore, ..operation });

        assert_verdict(world.write(&ann(), &[Change::CreateVolume(volume)]), expected, source);
    }
}

#[test]
fn a_version_that_a_service_with_host_access_uses_cannot_be_removed() {
    let mut world = World::new();
    let mut version = named("shop_script.v1", "shop");
    version.set_version_of(Some("shop_script"));
    world.apply(&[create_secret(version)]);
    world.apply(&[world.update("shop_agent", |it| world.add_secret(it, "shop_script.v1"))]);
    world.reach("shop_agent", UpdateState::Completed);
    let secret = world.0.secret_by_name("shop_script.v1").unwrap();
    // The state refuses the removal too, but only while the present spec or a task has the secret.
    let id = secret.id;
    world.apply(&[world.update("shop_agent", |it| drop(container(it).secrets.pop()))]);

    let verdict = world.write(&ann(), &[Change::RemoveSecret(id)]);

    assert_verdict(verdict, "has host access", "version");
}
