//! No rollback opens a port to more clients.

use swarm_planner::{RollbackTarget, Submission};
use swarm_types::object::deployment::DeploymentState::{Completed, RolledBack};
use swarm_types::spec::service::{FailureAction, PortConfig, PublishMode, ServiceMode};
use swarm_types::spec::stack::{DeployOptions, StackSpec};

use super::super::{Rig, service, stack};

/// The `address` is `*` for the routing mesh, and `-` for no published port.
fn files(name: &str, image: &str, address: &str, port: u16) -> StackSpec {
    let mut cache = service(name, image);
    cache.spec.mode = ServiceMode::Replicated { replicas: 1 };
    cache.spec.update.get_or_insert_default().failure_action = FailureAction::Rollback;
    cache.spec.endpoint.ports = ports(address, port);
    stack([cache])
}

fn ports(address: &str, port: u16) -> Vec<PortConfig> {
    let host_ip = address.parse().ok();
    let mode = if address == "*" { PublishMode::Ingress } else { PublishMode::Host };
    let port = PortConfig { target: port, published: port, mode, host_ip, ..PortConfig::default() };
    if address == "-" { Vec::new() } else { vec![port] }
}

fn rig() -> Rig {
    let mut rig = Rig::new(1);
    rig.world.set_history_limit(5);
    rig.world.network(|it| it.ingress = true);
    rig
}

/// Releases `cache:2`, and takes it back. Returns the warnings of the rollback.
fn release_and_return(rig: &mut Rig, path: &str, address: &str, port: u16) -> Vec<String> {
    let image = if path.starts_with("failed") { "cache:crash" } else { "cache:2" };
    let release = files("cache", image, address, port);
    if path == "failed update" {
        rig.update("cache", |spec| spec.clone_from(&release.services[0].spec));
        rig.pass(60);
        return rig.service("cache").update_status().expect("it was updated").warnings.clone();
    }
    if path == "failed deploy" {
        assert_eq!(rig.deploy(&release), RolledBack);
        return rig.newest().failures[0].warnings.clone();
    }
    assert_eq!(rig.deploy(&release), Completed);
    let cache = rig.service("cache");
    let plan = match path {
        "stack" => rig.plan_rollback(RollbackTarget::Previous).expect("it is admitted"),
        _ => rig
            .admit(Submission::RollBackService(cache.id, cache.meta.spec_version))
            .expect("it is admitted"),
    };
    rig.propose(&plan);
    rig.pass(60);
    plan.warnings
}

#[test]
fn every_rollback_keeps_the_narrower_address_and_says_so() {
    for (port, before, release, expected) in [
        (6379, "*", "127.0.0.1", "127.0.0.1"),
        (8080, "*", "10.0.0.5", "10.0.0.5"),
        (8080, "0.0.0.0", "127.0.0.1", "127.0.0.1"),
        (8080, "10.0.0.5", "127.0.0.1", "127.0.0.1"),
        (8080, "127.0.0.1", "*", "127.0.0.1"),
        (8080, "10.0.0.5", "10.0.0.6", "10.0.0.5"),
        (6379, "*", "-", "-"),
        (6379, "127.0.0.1", "-", "127.0.0.1"),
        (8080, "*", "-", "*"),
    ] {
        for path in ["stack", "service", "failed deploy", "failed update"] {
            let case = format!("{port} from {before} to {release}, {path}");
            let mut rig = rig();
            assert_eq!(rig.deploy(&files("cache", "cache:1", before, port)), Completed, "{case}");

            let warnings = release_and_return(&mut rig, path, release, port);

            assert_eq!(rig.running(), ["cache:1"], "{case}");
            assert_eq!(rig.service("cache").spec.endpoint.ports, ports(expected, port), "{case}");
            let says_so = warnings.iter().any(|it| it.contains(&format!("keeps port {port}/tcp")));
            assert_eq!(says_so, expected != before, "{case}: {warnings:?}");
        }
    }
}

#[test]
fn rollback_publishes_a_database_again_whose_port_was_mistyped() {
    let mut rig = rig();
    rig.deploy(&files("db", "db:1", "*", 5432));
    rig.deploy(&files("db", "db:2", "*", 5433));

    assert_eq!(rig.roll_back(RollbackTarget::Previous), Completed);

    assert_eq!(rig.service("db").spec.endpoint.ports, ports("*", 5432));
}

#[test]
fn release_that_fails_on_its_address_rolls_back_without_it() {
    let mut rig = rig();
    let [public, bound] = ["*", "127.0.0.1"].map(|address| {
        let mut files = files("web", "web:1", address, 80);
        files.services[0].spec.mode = ServiceMode::Replicated { replicas: 3 };
        files
    });
    assert_eq!(rig.deploy(&public), Completed);

    assert_eq!(rig.deploy(&bound), RolledBack);

    assert_eq!(rig.running(), ["web:1"; 3]);
    assert_eq!(rig.service("web").spec.endpoint.ports, ports("*", 80));
}

#[test]
fn rollback_of_a_rename_keeps_the_narrower_address_and_a_deploy_widens_it() {
    let mut rig = rig();
    let open = files("cache", "cache:1", "*", 6379);
    rig.deploy(&open);
    let prune = DeployOptions { prune: true, ..DeployOptions::default() };
    rig.submit(&files("redis", "cache:2", "127.0.0.1", 6379), prune);
    assert_eq!(rig.finish(), Completed);

    assert_eq!(rig.roll_back(RollbackTarget::Previous), Completed);
    assert_eq!(rig.service("cache").spec.endpoint.ports, ports("127.0.0.1", 6379));

    assert_eq!(rig.deploy(&open), Completed);
    assert_eq!(rig.service("cache").spec.endpoint.ports, ports("*", 6379));
}

#[test]
fn plan_warns_once_of_a_database_that_everyone_can_reach() {
    for (exposed, address, port, expected) in [
        (5432, "*", 5432, true),
        (5432, "0.0.0.0", 5433, true),
        (5432, "127.0.0.1", 5432, false),
        (5432, "10.0.0.5", 5432, false),
        (80, "*", 9090, false),
    ] {
        let mut rig = rig();
        let warns = ["db:1", "db:2"].map(|tag| {
            let image = rig.push(tag, &[], &[exposed]);
            let plan = rig.submit(&files("db", &image, address, port), DeployOptions::default());
            rig.finish();
            plan.warnings.iter().any(|it| it.contains("to everyone"))
        });

        assert_eq!(warns, [expected, false], "{exposed} {address} {port}");
    }
}
