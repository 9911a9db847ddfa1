//! Tests that admission refuses invalid requests and admits similar valid ones.

use swarm_planner::{ProxyRefusal, admit_spec, authorize_write};
use swarm_types::route::{BASIC_AUTH_LABEL, FORWARD_AUTH_LABEL};
use swarm_types::spec::network::{ENCRYPTED, IpamConfig, MTU, NetworkSpec};
use swarm_types::spec::service::{PortConfig, Protocol};
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget};
use swarm_types::{Refusal, proxy};

use super::admission::{as_deployer, assert_refused, cluster, create, label, web};
use super::*;

/// An edit of a valid request, and a part of the answer.
type Case<T> = (fn(&mut T), &'static str);

fn route(spec: &mut ServiceSpec, host: &str) {
    label(spec, "swarm.https", host);
    label(spec, "swarm.https.port", "80");
}

#[test]
fn auth_service_of_another_stack_needs_a_common_network() {
    for (owner, is_attached, expected) in [
        ("t", false, "belongs to another stack"),
        ("t", true, "admitted"),
        ("s", false, "admitted"),
    ] {
        let mut rig = cluster();
        let target = NetworkTarget::Network(rig.world.network(|_| {}));
        let network = NetworkAttachmentConfig { target, ..Default::default() };
        rig.world.service_of(1, |it| {
            it.annotations.name = "login".to_owned();
            it.task.networks.push(network.clone());
            label(it, NAMESPACE_LABEL, owner);
            route(it, "login.internal");
        });

        let answer = create(&mut rig, |it| {
            route(it, "shop.internal");
            label(it, FORWARD_AUTH_LABEL, "login");
            it.task.networks.extend(is_attached.then_some(network));
        });

        assert_refused([answer.clone()], expected);
        if is_attached {
            rig.propose(&answer.unwrap());
            let detached = rig.plan_update("login", |it| it.task.networks.clear()).unwrap();
            assert!(detached.warnings.concat().contains("service s_new are closed"));
        }
    }
}

#[test]
fn basic_auth_needs_valid_users_and_its_removal_gets_a_warning() {
    let mut rig = cluster();
    let protected = web(|it| {
        route(it, "shop.internal");
        label(it, BASIC_AUTH_LABEL, "key");
    });
    let [invalid, valid] = ["ann:password".to_owned(), format!("ann:{{SHA}}{}", "a".repeat(28))]
        .map(|users| with_secret(protected.clone(), &users));

    assert_refused([rig.plan(&invalid, DeployOptions::default())], "invalid users in secret key");
    rig.deploy(&valid);
    let open = rig.plan(&web(|it| route(it, "shop.internal")), DeployOptions::default());
    assert!(open.unwrap().warnings.concat().contains("admit more clients"));
}

#[test]
fn refusal_shows_no_usage_of_another_stack() {
    for (owner, shows_usage) in [("s", true), ("t", false)] {
        let answer = create(&mut as_deployer(cluster()), |it| {
            label(it, NAMESPACE_LABEL, owner);
            it.mode = ServiceMode::Replicated { replicas: 3000 };
            container(it).privileged = true;
        });

        let refusal = answer.unwrap_err().to_string();
        assert_eq!(refusal.contains("tasks=3000"), shows_usage, "{refusal}");
    }
}

#[test]
fn write_of_a_deployer_applies_only_to_the_spec_that_was_checked() {
    for is_raced in [false, true] {
        let mut rig = as_deployer(cluster());
        rig.deploy(&web(|_| {}));
        let changes = rig.plan_update("s_web", |it| it.task.force_update = 1).unwrap().changes;
        let expect = authorize_write(&rig.world.view(), &rig.caller, &changes).unwrap();
        if is_raced {
            rig.update("s_web", |it| it.task.force_update = 2);
        }

        let group = Group { request: rig.ids.draw(), expect, changes };
        let refusal = rig.world.apply(vec![group]).results.remove(0).err();

        assert_eq!(refusal.map(|it| matches!(it, Refusal::Stale { .. })), is_raced.then_some(true));
    }
}

#[test]
fn admin_cannot_take_the_name_of_the_proxy() {
    let reserved = Rejection::Proxy(ProxyRefusal::Name);
    for (name, expected) in [(proxy::NAME, Some(reserved)), ("proxy", None)] {
        let mut rig = cluster();
        let spec = service(name, "web:1").spec;
        let id = rig.ids.draw();
        let change = Change::CreateService(Box::new(Service::new(id, spec.clone())));

        assert_eq!(authorize_write(&rig.world.view(), &rig.caller, &[change]).err(), expected);
        assert_eq!(rig.admit(Submission::CreateService(id, spec)).err(), expected);
    }
}

#[test]
fn invalid_deploy_is_refused() {
    let cases: [Case<StackSpec>; 7] = [
        (|it| it.services[0].move_to = "any".to_owned(), "only admins may use --move-without-data"),
        (|it| label(&mut it.services[0].spec, NAMESPACE_LABEL, "t"), "lacks the label of stack s"),
        (|it| it.services.push(service("s_WEB", "web:1")), "service s_WEB is defined twice"),
        (|it| it.services.push(service("s_api", "web:1")), "admitted"),
        (|it| it.name.clear(), "a stack needs a name"),
        (|it| it.images_from = "s".to_owned(), "--images-from needs another stack"),
        (|_| {}, "admitted"),
    ];
    let mut rig = as_deployer(cluster());
    for (edit, expected) in cases {
        let mut files = web(|_| {});
        edit(&mut files);
        assert_refused([rig.plan(&files, DeployOptions::default())], expected);
    }
    for (progress_deadline, expected) in [(Duration::ZERO, "longer than 0s"), (SECOND, "admitted")]
    {
        let options = DeployOptions { progress_deadline, ..DeployOptions::default() };
        assert_refused([rig.plan(&web(|_| {}), options)], expected);
    }
}

#[test]
fn templates_of_a_stack_share_one_budget() {
    for (count, expected) in [(2, "admitted"), (40, "loops too often")] {
        let mut files = stack([]);
        for number in 0..count {
            let mut it = service(&format!("web{number}"), "web:1");
            label(&mut it.spec, "k", &"x".repeat(50_000));
            container(&mut it.spec).env =
                vec![format!("A={}", "{{if .Service.Labels.k}}{{end}}".repeat(10))];
            files.services.push(it);
        }

        assert_refused([cluster().plan(&files, DeployOptions::default())], expected);
    }
}

fn create_network(rig: &mut Rig, edit: fn(&mut NetworkSpec)) -> Result<DeployPlan, Rejection> {
    let mut spec = NetworkSpec { annotations: annotations("s_net"), ..NetworkSpec::default() };
    edit(&mut spec);
    let id = rig.ids.draw();
    rig.admit(Submission::CreateNetwork(id, spec))
}

fn option(spec: &mut NetworkSpec, key: &str, value: &str) {
    spec.driver.options.insert(key.to_owned(), value.to_owned());
}

fn subnets(spec: &mut NetworkSpec, ingress: bool, texts: &[&str]) {
    spec.ipv6 = true;
    spec.ingress = ingress;
    for text in texts {
        let subnet = text.parse().expect("a subnet");
        let reserved = Default::default();
        let config = IpamConfig { subnet, range: None, gateway: None, reserved };
        spec.ipam.get_or_insert_default().configs.push(config);
    }
}

#[test]
fn unsupported_field_of_a_network_is_named() {
    let cases: [Case<NetworkSpec>; 12] = [
        (|it| it.driver.name = "weave".to_owned(), "Driver weave"),
        (|it| it.driver.name = "macvlan".to_owned(), "set the option parent"),
        (|it| option(it, "encrypt", "true"), "Options encrypt=<hidden>"),
        (|it| option(it, MTU, "575"), "mtu=575"),
        (|it| option(it, MTU, "576"), "admitted"),
        (|it| it.config_from = Some("other".to_owned()), "ConfigFrom"),
        (|it| it.ipam.get_or_insert_default().driver.name = "dhcp".to_owned(), "IPAM.Driver"),
        (
            |it| _ = it.ipam.get_or_insert_default().driver.options.insert("k".into(), "v".into()),
            "IPAM.Options k",
        ),
        (|it| it.ipam.get_or_insert_default().driver.name = "default".to_owned(), "admitted"),
        (|it| subnets(it, true, &["fd00:1::/64"]), "an IPv6 subnet of the ingress network"),
        (|it| subnets(it, false, &["10.1.0.0/24", "10.2.0.0/24"]), "several subnets"),
        (|it| subnets(it, false, &["10.1.0.0/24", "fd00:1::/64"]), "admitted"),
    ];
    for (edit, expected) in cases {
        assert_refused([create_network(&mut cluster(), edit)], expected);
    }
}

#[test]
fn service_and_encrypted_networks_do_not_share_a_port() {
    for (protocol, for_service, for_network) in [
        (Protocol::Udp, "carries the traffic between nodes", "/udp, which service dns publishes"),
        (Protocol::Tcp, "admitted", "admitted"),
    ] {
        let mut rig = cluster();
        let published = rig.world.view().cluster().unwrap().encrypted_data_path_port();
        let port = PortConfig { protocol, target: 53, published, ..PortConfig::default() };
        let publish = |it: &mut ServiceSpec| it.endpoint.ports = vec![port.clone()];

        assert_refused([create(&mut rig, publish)], for_service);
        rig.world.service_of(1, |it| {
            publish(it);
            "dns".clone_into(&mut it.annotations.name);
        });
        rig.world.settle();
        assert_refused([create_network(&mut rig, |it| option(it, ENCRYPTED, ""))], for_network);
        create_network(&mut rig, |_| {}).unwrap();
    }
}

#[test]
fn secret_driver_is_unsupported() {
    let mut spec = SecretSpec { annotations: annotations("key"), ..SecretSpec::default() };
    spec.driver.get_or_insert_default().name = "vault".to_owned();

    let answer = admit_spec(&mut spec, &mut IdSource::seeded(1));

    let rejection = answer.unwrap_err();
    assert!(matches!(rejection, Rejection::Unsupported(_)), "{rejection:?}");
    assert_eq!(rejection.to_string(), "not supported yet: Driver");
}
