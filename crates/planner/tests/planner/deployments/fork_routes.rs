//! The routes of the fork `f` of stack `s`, whose files have production's route.

use swarm_types::Stacks;
use swarm_types::fork::{ForkRoute, ForkRoutes};
use swarm_types::route::{ALLOW_LABEL, BASIC_AUTH_LABEL, LABEL, PORT_LABEL};

use super::admission::as_deployer;
use super::forks::{assert_refused, edited, files, forking, label, running};
use super::*;

const USERS: &str = "ann:{SHA}0123456789012345678901234567";

fn routed(stack: &str) -> StackSpec {
    edited(files(stack), |spec| {
        label(spec, LABEL, "shop.internal");
        label(spec, PORT_LABEL, "80");
    })
}

fn add_secret(rig: &mut Rig, annotations: Annotations) {
    let data = Sensitive::new(USERS.into());
    let mut spec = SecretSpec { annotations, data, ..SecretSpec::default() };
    swarm_types::labels::derive(&mut spec);
    let secret = testkit::objects::secret(rig.ids.draw(), spec);
    rig.world.change(Change::CreateSecret(Box::new(secret)));
}

fn production() -> Rig {
    let mut rig = running(&files("s"));
    rig.submit(&routed("s"), DeployOptions::default());
    add_secret(&mut rig, Annotations { name: "users".to_owned(), ..Annotations::default() });
    rig
}

fn asking(stack: StackSpec, address: &str, login: &str, allow: &[&str]) -> StackSpec {
    let service = format!("{}_db", stack.name);
    let request = ForkRoutes {
        routes: vec![ForkRoute { service, address: address.to_owned(), port: None }],
        login: login.to_owned(),
        allow: allow.iter().map(|range| (*range).to_owned()).collect(),
    };
    StackSpec { fork_routes: Some(request), ..stack }
}

fn with_routed_fork() -> Rig {
    let mut rig = production();
    let request = asking(forking(&rig, routed("f")), "trial.internal", "users", &[]);
    rig.submit(&request, DeployOptions::default());
    rig
}

#[track_caller]
fn assert_own_route(rig: &Rig) {
    let fields = rig.service("f_db").spec.annotations.fields.clone();
    let routes = Vec::from_iter(fields.routes.iter().map(|route| (route.address(), route.port)));
    assert_eq!(routes, [("trial.internal".to_owned(), Some(80))]);
    assert_eq!(fields.route_options.basic_auth.as_deref(), Some("users"));
}

#[test]
fn fork_keeps_its_route_until_it_is_taken_away() {
    let mut rig = with_routed_fork();
    assert_own_route(&rig);

    rig.submit(&routed("f"), DeployOptions::default());
    assert_own_route(&rig);
    rig.update("f_db", |spec| {
        spec.annotations.labels.remove(BASIC_AUTH_LABEL);
        label(spec, LABEL, "trial.internal, open.internal");
        label(spec, ALLOW_LABEL, "0.0.0.0/0");
    });
    assert_own_route(&rig);

    let without = StackSpec { fork_routes: Some(ForkRoutes::default()), ..routed("f") };
    for deploy in [without, routed("f")] {
        rig.submit(&deploy, DeployOptions::default());
        assert!(!rig.service("f_db").spec.is_routed());
    }
}

#[test]
fn route_of_a_fork_needs_protection_and_a_name_of_its_own() {
    let mut rig = production();
    add_secret(&mut rig, annotations("s_users"));
    let cases: [(&str, &str, &str, &[&str], &str); 8] = [
        ("f", "trial.internal", "", &[], "add --route-login"),
        ("f", "trial.internal", "", &["10.0.0.1", "0.0.0.0/0"], "add --route-login"),
        ("f", "trial.internal", "s_users", &[], "whose deployers could change the login"),
        ("f", "trial.internal", "f_users", &[], "whose deployers could change the login"),
        ("f", "trial.internal", "missing", &[], "missing"),
        ("f", "shop.internal", "users", &[], "shop.internal is in use"),
        ("f", "shop.internal/trial", "users", &[], "shop.internal is in use"),
        ("s-rehearsal", "trial.internal", "users", &[], "get no routes"),
    ];

    for (name, address, login, allow, refusal) in cases {
        let request = asking(forking(&rig, routed(name)), address, login, allow);
        assert_refused(rig.plan(&request, DeployOptions::default()), refusal);
    }
    let ordinary = asking(files("t"), "trial.internal", "users", &[]);
    assert_refused(rig.plan(&ordinary, DeployOptions::default()), "is not a fork");
    let listed = asking(forking(&rig, routed("f")), "trial.internal", "", &["10.0.0.0/24"]);
    rig.plan(&listed, DeployOptions::default()).unwrap();
}

#[test]
fn routes_are_not_replaced_by_a_deploy_that_leaves_a_routed_service_out() {
    let mut rig = with_routed_fork();
    let other = edited(files("f"), |spec| spec.annotations.name = "f_other".to_owned());
    let request = StackSpec { fork_routes: Some(ForkRoutes::default()), ..other };

    assert_refused(rig.plan(&request, DeployOptions::default()), "route of service f_db");
}

#[test]
fn deployer_deploys_to_a_routed_fork_but_sets_no_route() {
    let mut rig = as_deployer(with_routed_fork());
    rig.caller.rights.stacks = Stacks::Only(["s", "f"].map(String::from).into());
    let release = edited(routed("f"), |spec| container(spec).env = vec!["NEW=1".to_owned()]);

    rig.submit(&release, DeployOptions::default());
    assert_own_route(&rig);

    rig.caller.rights.hostnames.insert("*.internal".to_owned());
    for request in [
        asking(routed("f"), "moved.internal", "users", &[]),
        asking(routed("f"), "trial.internal", "", &["10.0.0.0/8"]),
    ] {
        assert_refused(rig.plan(&request, DeployOptions::default()), "in a fork");
    }
}
