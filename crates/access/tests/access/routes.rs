//! Host names are granted, and the secrets of certificates follow the rules of secrets.

use swarm_types::Change;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::route::{BASIC_AUTH_LABEL, CERTIFICATE_LABEL, KEY_LABEL, LABEL};
use swarm_types::spec::service::ServiceSpec;

use crate::world::*;

fn label(spec: &mut ServiceSpec, key: &str, value: &str) {
    spec.annotations.labels.insert(key.to_owned(), value.to_owned());
}

#[test]
fn deployer_uses_only_granted_host_names() {
    let world = World::new();
    for (addresses, expected) in [
        ("shop.example", ""),
        ("SHOP.example/api, a.b.shop.internal", ""),
        ("shop.example, bank.example", "--hostname-add bank.example"),
        ("www.shop.example", "--hostname-add www.shop.example"),
        ("*.shop.internal", ""),
        ("*.shop.example", "--hostname-add"),
        ("shop.internal", "--hostname-add shop.internal"),
        ("myshop.internal", "--hostname-add myshop.internal"),
    ] {
        assert_spec(&world, |spec| label(spec, LABEL, addresses), expected, addresses);
    }
}

#[test]
fn deployer_uses_only_its_own_secrets_as_certificates() {
    let world = World::new();
    for (chain, key, expected) in [
        ("shop_own", "shop_own", ""),
        ("bank_data", "shop_own", "stack bank"),
        ("shop_own", "BANK_data", "stack bank"),
        ("shop_own", "shop_script", "service shop_agent"),
    ] {
        let edit = |spec: &mut ServiceSpec| {
            label(spec, LABEL, "shop.example");
            label(spec, CERTIFICATE_LABEL, chain);
            label(spec, KEY_LABEL, key);
        };
        assert_spec(&world, edit, expected, key);
    }
}

#[test]
fn options_need_the_rights_of_their_names_and_secrets() {
    let world = World::new();
    for (key, value, expected) in [
        ("swarm.https.redirect", "www.shop.internal", ""),
        ("swarm.https.redirect", "bank.example", "--hostname-add bank.example"),
        (BASIC_AUTH_LABEL, "shop_own", ""),
        (BASIC_AUTH_LABEL, "bank_data", "stack bank"),
    ] {
        let edit = |spec: &mut ServiceSpec| {
            label(spec, LABEL, "shop.example");
            label(spec, key, value);
        };
        assert_spec(&world, edit, expected, value);
    }
}

#[test]
fn rollback_restores_no_host_name_without_a_grant() {
    let mut world = World::new();
    world.apply(&[world.update("shop_web", |spec| label(spec, LABEL, "bank.example"))]);
    world.reach("shop_web", UpdateState::Completed);
    world.apply(&[world.update("shop_web", |spec| {
        label(spec, LABEL, "shop.example");
        spec.task.force_update += 1;
    })]);

    let back = Change::RollbackService(
        world.service("shop_web").id,
        Box::new(UpdateStatus::new(UpdateState::RollbackStarted, world.0.at())),
    );

    assert_verdict(world.write(&ann(), &[back]), "--hostname-add bank.example", "rollback");
}

#[test]
fn certificate_of_an_admins_route_is_reserved() {
    for (service, host, expected) in [
        ("shop_sibling", "shop.example", ""),
        ("shop_sibling", "bank.example", "which protects bank.example"),
        ("shop_agent", "shop.example", "service shop_agent"),
    ] {
        let mut world = World::new();
        world.apply(&[create_secret(named("shop_pem", "shop"))]);
        world.apply(&[world.update(service, |spec| {
            label(spec, LABEL, host);
            label(spec, CERTIFICATE_LABEL, "SHOP_pem");
        })]);

        assert_spec(&world, |spec| world.add_secret(spec, "shop_pem"), expected, host);
    }
}
