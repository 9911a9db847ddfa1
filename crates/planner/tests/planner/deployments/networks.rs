//! Deploys whose files differ from a deployed network.

use swarm_types::NetworkId;
use swarm_types::spec::EXTERNAL_LABEL;
use swarm_types::spec::network::{ENCRYPTED, IpamConfig, MTU, NetworkSpec};
use swarm_types::spec::stack::StackNetwork;

use super::admission::as_deployer;
use super::*;

type Edit = fn(&mut NetworkSpec);

fn files(image: &str, edit: impl FnOnce(&mut NetworkSpec)) -> StackSpec {
    let mut spec = NetworkSpec { annotations: annotations("s_back"), ..NetworkSpec::default() };
    edit(&mut spec);
    let networks = vec![StackNetwork { id: NetworkId::MAX, spec, is_external: false }];
    StackSpec { networks, ..stack([service("s_web", image)]) }
}

fn option(spec: &mut NetworkSpec, key: &str, value: &str) {
    spec.driver.options.insert(key.to_owned(), value.to_owned());
}

fn label(spec: &mut NetworkSpec, key: &str, value: &str) {
    spec.annotations.labels.insert(key.to_owned(), value.to_owned());
}

fn subnet<'s>(spec: &'s mut NetworkSpec, text: &str) -> &'s mut IpamConfig {
    let subnet = text.parse().expect("a subnet");
    let config = IpamConfig { subnet, range: None, gateway: None, reserved: Default::default() };
    spec.ipam.get_or_insert_default().configs.push_mut(config)
}

fn deployed(edit: Edit) -> Rig {
    let mut rig = Rig::of(crate::networks::cluster(1));
    assert_eq!(rig.deploy(&files("web:1", edit)), DeploymentState::Completed);
    rig
}

#[test]
fn changed_setting_is_refused_in_both_directions_and_blocks_no_way_back() {
    let none: Edit = |_| {};
    let ten: Edit = |it| _ = subnet(it, "10.9.0.0/24");
    let cases: [(Edit, Edit, &str); 11] = [
        (none, |it| it.internal = true, "internal"),
        (none, |it| it.attachable = true, "attachable"),
        (none, |it| it.ipv6 = true, "enable_ipv6"),
        (none, |it| option(it, ENCRYPTED, ""), "driver_opts.encrypted"),
        (none, |it| option(it, MTU, "1300"), MTU),
        (|it| option(it, MTU, "1400"), |it| option(it, MTU, "1300"), MTU),
        (none, ten, "ipam.config"),
        (ten, |it| _ = subnet(it, "10.8.0.0/24"), "ipam.config"),
        (ten, |it| subnet(it, "10.9.0.0/24").gateway = "10.9.0.9".parse().ok(), "ipam.config"),
        (ten, |it| subnet(it, "10.9.0.0/24").range = "10.9.0.0/25".parse().ok(), "ipam.config"),
        (
            ten,
            |it| subnet(it, "10.9.0.0/24").reserved = [("a".into(), [10, 9, 0, 9].into())].into(),
            "ipam.config",
        ),
    ];
    for (one, other, setting) in cases {
        for (before, after) in [(one, other), (other, one)] {
            let mut rig = deployed(before);

            let plan = rig.plan(&files("web:1", after), DeployOptions::default());

            let refusal = plan.expect_err(setting).to_string();
            assert!(refusal.contains("network s_back") && refusal.contains(setting), "{refusal}");
            assert_eq!(rig.deploy(&files("web:2", before)), DeploymentState::Completed);
            rig.plan_rollback(RollbackTarget::Previous).expect("a rollback is allowed");
        }
    }
}

#[test]
fn files_may_spell_out_what_the_network_has() {
    let mut rig = deployed(|it| option(it, ENCRYPTED, ""));
    let network = rig.world.view().network_by_name("s_back").unwrap().clone();
    let allocated = &network.ipam[0];

    for gateway in [None, allocated.gateway] {
        let same = files("web:1", |it| {
            option(it, ENCRYPTED, "true");
            option(it, MTU, &network.driver_options[MTU]);
            subnet(it, &allocated.subnet.to_string()).gateway = gateway;
            it.driver.name = "overlay".to_owned();
            it.ipam.get_or_insert_default().driver.name = "default".to_owned();
        });

        assert!(rig.plan(&same, DeployOptions::default()).unwrap().changes.is_empty());
    }
}

#[test]
fn labels_follow_the_files_also_for_a_deployer() {
    let steps: [(Edit, &[&str], Option<&str>); 4] = [
        (|it| label(it, "team", "a"), &["team"], Some("a")),
        (|it| label(it, "team", "a"), &[], Some("a")),
        (|it| label(it, EXTERNAL_LABEL, "true"), &[EXTERNAL_LABEL, "team"], None),
        (|_| {}, &[], None),
    ];
    let mut rig = as_deployer(deployed(|_| {}));
    for (edit, changed, team) in steps {
        let plan = rig.submit(&files("web:1", edit), DeployOptions::default());
        rig.finish();

        assert_eq!(Vec::from_iter(plan.objects.iter().flat_map(|it| &it.changed_labels)), changed);
        let view = rig.world.view();
        let labels = &view.network_by_name("s_back").unwrap().spec.annotations.labels;
        assert_eq!(labels.get("team").map(String::as_str), team);
    }

    let predefined = files("web:1", |it| label(it, "com.docker.swarm.predefined", "true"));
    assert!(rig.plan(&predefined, DeployOptions::default()).is_err());
}
