//! Stacks that are down on purpose, and what `swarm up` says about a stack that isn't serving in full.

use std::time::Duration;

use crate::harness::{Image, Scenario, scenario};

const SHOP: &str = "
x-deploy: &deploy
  placement: {constraints: [node.hostname==w1]}
  update_config: {monitor: 10ms}
services:
  db:
    image: db:1
    restart: always
    deploy: *deploy
  web:
    image: web:1
    restart: always
    ports: [8080:80]
    depends_on: {db: {condition: service_healthy}}
    deploy: *deploy
";

fn deployed(name: &str, steps: impl FnOnce(&mut Scenario)) {
    scenario(name, SHOP, |shop| {
        shop.push("db:1", Image::default().healthy());
        shop.push("web:1", Image::default());
        shop.given("swarm up");
        steps(shop);
    });
}

#[test]
fn stopped_stack_says_so_everywhere_and_starts_again() {
    deployed("stopped_stack", |shop| {
        shop.run("swarm stack stop");
        shop.show_status();
        shop.run("swarm stack ls");
        shop.run("swarm service ls");
        shop.run("swarm task restart web.1");
        shop.run("swarm service scale shop_web=2");
        shop.run("swarm stack start");
        shop.run("swarm stack start");
        shop.show_status();
        shop.run("swarm stack stop blog");
    });
}

#[test]
fn up_starts_a_stopped_stack_and_names_what_stays_down() {
    deployed("up_after_stop", |shop| {
        shop.given("swarm stack stop");

        shop.run("swarm up --dry-run");
        shop.run("swarm up db");
        shop.run("swarm stack ls");
        shop.run("swarm up");
        shop.given("swarm service scale shop_web=0");
        shop.run("swarm up");
    });
}

#[test]
fn up_of_an_unchanged_stack_with_a_fault_fails() {
    let compose = SHOP.replace("w1]}", "w1], max_replicas_per_node: 1}");
    scenario("unchanged_with_fault", &compose, |shop| {
        shop.push("db:1", Image::default().healthy());
        shop.push("web:1", Image::default());
        shop.given("swarm up");
        shop.given("swarm service scale --detach shop_web=2");

        shop.run("swarm up");
    });
}

#[test]
fn unchanged_up_fails_only_for_a_fault_of_a_service_that_it_names() {
    // The lost volume has the name of the service that still runs.
    let compose = "
services:
  db:
    image: app:1
    deploy:
      placement: {constraints: [node.hostname==w1]}
      update_config: {monitor: 10ms}
  web:
    image: app:1
    volumes: [db:/data]
    deploy:
      placement: {constraints: [node.hostname==w2]}
      update_config: {monitor: 10ms}
volumes:
  db:
";
    scenario("unchanged_beside_fault", compose, |shop| {
        shop.push("app:1", Image::default());
        shop.given("swarm up");
        shop.kill("w2");

        shop.run("swarm up db");
    });
}

#[test]
fn prune_waits_for_removed_tasks_until_its_timeout() {
    let compose = "
services:
  web:
    image: web:1
    deploy:
      update_config: {monitor: 10ms}
";
    let with_worker = format!(
        "{compose}  worker:\n    image: worker:1\n    stop_grace_period: 1m\n    deploy:\n      update_config: {{monitor: 10ms}}\n"
    );
    scenario("prune_timeout", &with_worker, |shop| {
        shop.push("web:1", Image::default());
        shop.push("worker:1", Image::default().drains(Duration::from_secs(8)));
        shop.given("swarm up");
        shop.edit(compose);

        shop.run("swarm up --prune --quiet --timeout 5s");
    });
}
