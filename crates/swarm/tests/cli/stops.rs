//! Stacks that are down on purpose, and what `swarm up` says about a stack that isn't serving in full.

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
