//! An admin's plain container with host access shares nothing with a deployer.

use swarm_access::exposure_refusal;
use swarm_types::host_access::Exposure;
use swarm_types::spec::mount::anonymous_volume;
use swarm_types::{Change, Meta, Origin, Role, User};

use crate::world::*;

fn add_user(world: &mut World, role: Role) {
    world.apply(&[Change::CreateUser(Box::new(User {
        id: id(),
        meta: Meta::default(),
        annotations: named("ann", ""),
        rights: user(role, &["shop"]).rights,
        expires_at: None,
        oidc: None,
        token: None,
        keys: Vec::new(),
    }))]);
}

/// Checks a container such as `privileged volume=shop_own pid=shop_web`. An empty `expected` means allowed.
#[track_caller]
fn assert_container(world: &World, container: &str, expected: &str) {
    let mut exposure = Exposure::default();
    for word in container.split(' ') {
        match word.split_once('=') {
            Some(("pid", service)) => exposure.tasks.push(world.task(service).id),
            Some((_, volume)) => exposure.volumes.push(volume.to_owned()),
            None => exposure.settings.push(word.to_owned()),
        }
    }
    let refusal = exposure_refusal(&world.0, &exposure).unwrap_or_default();
    assert!(refusal.contains(expected), "{container}: {refusal}");
    assert_eq!(refusal.is_empty(), expected.is_empty(), "{container}: {refusal}");
    assert!(refusal.is_empty() || !exposure.is_harmless(), "{container}: the node would not ask");
}

#[test]
fn container_with_host_access_shares_nothing_that_a_deployer_may_change() {
    let mut world = World::new();
    add_user(&mut world, Role::Deployer);
    let anonymous = anonymous_volume(world.task("shop_web").id.as_str(), "/cache");

    for (container, expected) in [
        ("privileged volume=shop_own", "user ann may write to its volume shop_own"),
        ("privileged volume=shop_own.stale-1", "user ann may write"),
        (format!("privileged volume={anonymous}").as_str(), "user ann may write"),
        ("privileged pid=shop_web", "user ann may enter service shop_web"),
        ("pid=shop_agent volume=shop_own", "(privileged): user ann may write"),
        ("volume=shop_own pid=shop_web", ""),
        ("privileged volume=bank_data pid=bank_db", ""),
        ("privileged volume=shop_script pid=shop_agent", ""),
        ("privileged volume=shop_manual volume=shop_new", ""),
    ] {
        assert_container(&world, container, expected);
    }
}

#[test]
fn viewer_blocks_no_container() {
    let mut world = World::new();
    add_user(&mut world, Role::Viewer);

    assert_container(&world, "privileged volume=shop_own pid=shop_web", "");
}

#[test]
fn service_of_a_removed_deployer_still_blocks_a_container() {
    let mut world = World::new();
    let origin = Origin { caller: "user dora".to_owned(), is_deployer: true, ..Origin::default() };
    let update = world.update("shop_web", |it| container(it).args = vec!["plant".to_owned()]);

    world.apply(&[Change::Origin(Box::new(origin)), update]);

    assert_container(&world, "privileged volume=shop_own", "shop_web (by user dora) writes to");
    assert_container(&world, "privileged pid=shop_web", "shop_web (by user dora) shares");
    assert_container(&world, "volume=shop_own", "");
}
