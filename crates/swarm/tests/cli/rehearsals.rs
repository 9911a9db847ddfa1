//! `--rehearse` on a stack without volumes. The suites in `integration/` rehearse on real data.

use crate::harness::{Image, scenario};

const SHOP: &str = "
services:
  migrate:
    image: migrate:${TAG}
    deploy:
      placement: {constraints: [node.hostname==w1]}
  web:
    image: web:${TAG}
    restart: always
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy:
      placement: {constraints: [node.hostname==w1]}
      update_config: {monitor: 10ms}
";

const WEB: &str = "
services:
  web:
    image: web:${TAG}
    deploy:
      placement: {constraints: [node.hostname==w1]}
      update_config: {monitor: 10ms}
";

#[test]
fn failed_rehearsal_deploys_nothing_and_cannot_be_overridden() {
    scenario("failed_rehearsal", SHOP, |shop| {
        shop.push("migrate:1", Image::default().exits(0));
        shop.push("migrate:2", Image::default().prints("column email has null values").exits(1));
        shop.push("web:1", Image::default());
        shop.push("web:2", Image::default());
        shop.given("TAG=1 swarm up");

        shop.run("TAG=2 swarm up --rehearse --allow-unrehearsed");
        shop.run("swarm stack status --all shop");
    });
}

#[test]
fn passed_rehearsal_deploys_unless_it_is_a_dry_run() {
    scenario("passed_rehearsal", WEB, |shop| {
        shop.push("web:1", Image::default());
        shop.push("web:2", Image::default());
        shop.given("TAG=1 swarm up");

        shop.run("TAG=1 swarm up --rehearse");
        shop.run("TAG=2 swarm up --rehearse --dry-run");
        shop.run("swarm stack status --all shop");
        shop.run("TAG=2 swarm up --rehearse");
    });
}

#[test]
fn release_that_cannot_be_rehearsed_needs_an_override() {
    scenario("cannot_rehearse", WEB, |shop| {
        shop.push("web:1", Image::default());
        shop.push("web:2", Image::default());

        shop.events("TAG=1 swarm up --rehearse --format json");
        shop.run("TAG=1 swarm up --rehearse --allow-unrehearsed");
        shop.run("TAG=2 swarm up --rehearse --resolve-image never");
    });
}
