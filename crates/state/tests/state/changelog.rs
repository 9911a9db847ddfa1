//! The changelog names callers and specs before and after, holds no data of secrets, and is bounded.

use swarm_proto::records::decode_object;
use swarm_state::{CHANGELOG_AGE, CHANGELOG_MEMORY, CHANGELOG_MIN_ENTRIES};
use swarm_types::fault::NodeFault;
use swarm_types::object::node::NodeState;
use swarm_types::spec::node::NodeRole;
use swarm_types::spec::secret::SecretReference;
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::*;

use crate::kit::*;

fn from(caller: &str) -> Change {
    Change::Origin(Box::new(Origin { caller: caller.to_owned(), ..Origin::default() }))
}

fn scaled(name: &str, replicas: u64) -> ServiceSpec {
    ServiceSpec { mode: ServiceMode::Replicated { replicas }, ..spec(name) }
}

/// Caller, and replicas before and after, the newest first.
fn summarize(world: &World) -> Vec<(String, Option<u64>, Option<u64>)> {
    let replicas = |bytes: &[u8]| match decode_object(bytes) {
        Ok(Object::Service(service)) => match service.spec.mode {
            ServiceMode::Replicated { replicas } => Some(replicas),
            _ => None,
        },
        _ => None,
    };
    let view = world.view();
    let entries = view.changelog().into_iter();
    let entry = |it: swarm_state::ChangelogEntry<'_>| {
        (it.change.origin.caller.clone(), replicas(&it.change.before), replicas(&it.after))
    };
    entries.map(entry).collect()
}

#[test]
fn each_change_of_a_spec_has_its_caller_and_both_specs() {
    let mut world = World::new();
    let id = world.ids.draw();
    let create = Change::CreateService(Box::new(service(id, scaled("web", 1))));
    world.act(vec![from("ann"), create]).unwrap();
    let update = |replicas| Change::UpdateService(id, Box::new(scaled("web", replicas)));
    world.act(vec![from("bob"), update(2)]).unwrap();
    world.task(id, 1);
    // Managers roll back an update that fails.
    let back = || Change::RollbackService(id, Box::new(rollback()));
    world.must(back());
    world.act(vec![from("bob"), update(1)]).unwrap();
    world.act(vec![from("ann"), back(), update(3)]).unwrap();
    world.act(vec![from("eve"), Change::RemoveService(id)]).unwrap();

    let entry = |caller: &str, before, after| (caller.to_owned(), before, after);
    let expected = [
        entry("eve", Some(3), None),
        entry("ann", Some(1), Some(3)),
        entry("", Some(2), Some(1)),
        entry("bob", Some(1), Some(2)),
        entry("ann", None, Some(1)),
    ];
    assert_eq!(summarize(&world), expected);
}

#[test]
fn a_node_that_goes_down_and_returns_is_recorded() {
    let mut world = World::new();
    let node = world.node(NodeRole::Worker);
    let session = Some(world.session(node));
    world.must(Change::NodeDown { node, session, fault: NodeFault::HeartbeatFailure });
    let _ = world.session(node);
    // The next session of a node that was heard all the time is no change.
    let _ = world.session(node);

    let view = world.view();
    let is_down = |bytes: &[u8]| match decode_object(bytes) {
        Ok(Object::Node(node)) => Some(node.status.state == NodeState::Down),
        _ => None,
    };
    let states =
        view.changelog().into_iter().map(|it| (is_down(&it.change.before), is_down(&it.after)));
    let expected = [(Some(true), Some(false)), (Some(false), Some(true)), (None, Some(false))];
    assert_eq!(states.collect::<Vec<_>>(), expected);
}

/// The state is in the memory of every manager.
#[test]
fn the_creation_of_a_service_takes_few_bytes() {
    let mut world = World::new();
    let caller = "root on manager-1".to_owned();
    let command = "stack deploy".to_owned();
    let origin = Origin { caller, command, run: Some(world.ids.draw()), is_deployer: false };
    let create = Change::CreateService(Box::new(service(world.ids.draw(), spec("web"))));
    world.act(vec![Change::Origin(Box::new(origin)), create]).unwrap();

    let mut bytes = Vec::new();
    let last = world.view().records().last().unwrap();
    swarm_proto::records::RecordEncoder::new().push(&last, &mut bytes);

    assert!(matches!(last, Record::PastChange(_)) && bytes.len() < 150, "{}", bytes.len());
}

#[test]
fn no_data_of_a_secret_is_in_the_history() {
    let mut world = World::new();
    let key = world.secret("key");
    let mut other = secret(key, "key").spec;
    other.annotations.labels.insert("a".to_owned(), "b".to_owned());
    world.must(Change::UpdateSecret(key, Box::new(other)));
    world.must(Change::RemoveSecret(key));

    let view = world.view();
    let changelog = view.changelog();
    assert_eq!(changelog.len(), 3);
    for entry in changelog {
        for bytes in [&entry.change.before[..], &entry.after] {
            assert!(!bytes.windows(6).any(|part| part == b"hidden"), "{entry:?}");
        }
    }
}

#[test]
fn old_changes_are_dropped_but_the_newest_stay_at_any_age() {
    let mut world = World::new();
    let id = world.service("web");
    for replicas in 0..1500 {
        world.must(Change::UpdateService(id, Box::new(scaled("web", replicas))));
    }
    assert_eq!(world.view().changelog().len(), 1501);

    world.at += i64::try_from(CHANGELOG_AGE.as_nanos()).unwrap();
    world.must(Change::RemoveService(id));

    assert_eq!(world.view().changelog().len(), CHANGELOG_MIN_ENTRIES);
}

#[test]
fn the_changelog_has_a_limit_in_bytes() {
    let mut world = World::new();
    let id = world.service("web");
    let long = |letter: &str| {
        let mut spec = spec("web");
        spec.annotations.labels.insert("text".to_owned(), letter.repeat(1 << 20));
        Change::UpdateService(id, Box::new(spec))
    };
    for letter in ["a", "b"].into_iter().cycle().take(20) {
        world.act(vec![from("ann"), long(letter)]).unwrap();
    }

    let view = world.view();
    let bytes: usize = view.changelog().iter().map(|it| it.change.before.len()).sum();
    assert!((CHANGELOG_MEMORY - (2 << 20)..=CHANGELOG_MEMORY).contains(&bytes), "{bytes}");
}

fn from_deployer(caller: &str) -> Change {
    let origin = Origin { caller: caller.to_owned(), is_deployer: true, ..Origin::default() };
    Change::Origin(Box::new(origin))
}

/// Writes more large specs than the changelog can hold. `origin` gets the number of each update.
fn flood(world: &mut World, id: ServiceId, origin: impl Fn(u64) -> Change) {
    for replicas in 0..20 {
        let mut spec = scaled("flood", replicas);
        spec.annotations.labels.insert("text".to_owned(), "a".repeat(1 << 20));
        world.act(vec![origin(replicas), Change::UpdateService(id, Box::new(spec))]).unwrap();
    }
}

#[test]
fn flood_of_a_deployer_or_of_rollbacks_keeps_the_changes_of_others() {
    for flooder in [from_deployer("eve"), from("")] {
        let mut world = World::new();
        let web = world.ids.draw();
        let create = Change::CreateService(Box::new(service(web, scaled("web", 1))));
        world.act(vec![from("ann"), create]).unwrap();
        let update = Change::UpdateService(web, Box::new(scaled("web", 2)));
        world.act(vec![from_deployer("bob"), update]).unwrap();
        let before = summarize(&world);
        let id = world.service("flood");

        flood(&mut world, id, |_| flooder.clone());

        let after = summarize(&world);
        assert!(after.ends_with(&before), "{after:?}");
        let view = world.view();
        let of_flood =
            view.changelog().into_iter().filter(|it| it.change.object == ObjectId::Service(id));
        // The creation and 20 updates.
        assert_eq!(of_flood.map(|it| it.change.merged + 1).sum::<u64>(), 21);
        for entry in view.changelog() {
            let change = entry.change;
            assert_eq!(view.origin(change.index, change.object), Some(&change.origin));
        }
    }
}

#[test]
fn flood_is_merged_and_keeps_the_earlier_changes_of_its_object() {
    let mut world = World::new();
    let id = world.service("flood");
    let update = Change::UpdateService(id, Box::new(scaled("flood", 77)));
    world.act(vec![from("ann"), update]).unwrap();
    let before = summarize(&world);

    flood(&mut world, id, |_| from_deployer("eve"));

    let after = summarize(&world);
    assert!(after.ends_with(&before), "{after:?}");
    let (caller, old, new) = &after[after.len() - before.len() - 1];
    assert_eq!((caller.as_str(), *old), ("eve", Some(77)));
    assert!(*new > Some(10), "{after:?}");
}

#[test]
fn flood_under_many_names_keeps_the_larger_changes_of_an_admin() {
    let mut world = World::new();
    let web = world.ids.draw();
    let mut large = scaled("web", 1);
    large.annotations.labels.insert("text".to_owned(), "a".repeat(2 << 20));
    world.act(vec![from("ann"), Change::CreateService(Box::new(service(web, large)))]).unwrap();
    world.act(vec![from("ann"), Change::RemoveService(web)]).unwrap();
    let before = summarize(&world);
    let id = world.service("flood");

    flood(&mut world, id, |number| from_deployer(&format!("container {number}")));

    assert!(summarize(&world).ends_with(&before));
}

#[test]
fn a_level_without_a_history_has_none() {
    let mut world = World { level: 1, ..World::new() };

    world.service("web");

    assert!(world.view().changelog().is_empty());
}

#[test]
fn a_service_keeps_the_older_version_of_a_secret() {
    let mut world = World::new();
    let old = world.secret("key");
    let new = world.ids.draw();
    let using = |replicas| {
        let mut spec = scaled("web", replicas);
        let reference = SecretReference { id: old, name: "key".into(), target: Default::default() };
        if let TaskRuntime::Container(container) = &mut spec.task.runtime {
            container.secrets = vec![reference];
        }
        spec
    };
    let id = world.ids.draw();
    world.must(Change::CreateService(Box::new(service(id, using(1)))));
    let mut older = named("key.v1");
    older.set_version_of(Some("key"));

    let rename = Change::RenameSecret(old, older);
    world.act(vec![rename, Change::CreateSecret(Box::new(secret(new, "key")))]).unwrap();
    world.must(Change::UpdateService(id, Box::new(using(2))));

    let view = world.view();
    assert_eq!(view.secret_by_name("key").unwrap().id, new);
    assert_eq!(view.secret_by_name("key.v1").unwrap().id, old);
    let renamed = Change::RenameSecret(old, named("other"));
    world.must(renamed);
    let refused = world.act(vec![Change::UpdateService(id, Box::new(using(3)))]);
    assert!(refused.unwrap_err().to_string().contains("the reference says \"key\""));
}
