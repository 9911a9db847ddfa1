//! The loss of a node, and its addresses.

use crate::harness::{Image, scenario};

const WEB: &str = "
services:
  web:
    image: web:${TAG}
    deploy:
      replicas: 2
      placement: {constraints: [node.role==worker]}
      restart_policy: {delay: 10ms}
      update_config: {monitor: 10ms}
";

const DATABASE: &str = "
services:
  db:
    image: postgres:17
    volumes: [pg:/var/lib/postgresql/data]
    deploy:
      placement: {constraints: [node.role==worker]}
      restart_policy: {delay: 10ms}
      update_config: {monitor: 10ms}
volumes:
  pg:
";

#[test]
fn tasks_of_a_dead_node_are_replaced() {
    scenario("dead_node", WEB, |shop| {
        shop.push("web:1", Image::default());
        shop.push("web:2", Image::default());
        shop.given("TAG=1 swarm up");

        shop.kill("w1");
        shop.show_status();
        shop.run("TAG=2 swarm up");
    });
}

#[test]
fn database_on_a_dead_node_stays_down() {
    scenario("dead_node_with_volume", DATABASE, |shop| {
        shop.push("postgres:17", Image::default().volume("/var/lib/postgresql/data"));
        shop.run("swarm up");

        shop.kill("w1");
        shop.show_status();
        shop.run("swarm up --dry-run");
    });
}

const SHOP: &str = "
services:
  db:
    image: postgres:17
    volumes: [pg:/var/lib/postgresql/data]
    deploy:
      placement: {constraints: [node.hostname==w1]}
      restart_policy: {delay: 10ms}
      update_config: {monitor: 10ms}
  web:
    image: web:1
    depends_on: [db]
    deploy:
      placement: {constraints: [node.hostname==w2]}
      update_config: {monitor: 10ms}
volumes:
  pg:
";

#[test]
fn dead_node_is_forecast_and_reported_as_one_problem() {
    scenario("dead_node_with_dependent", SHOP, |shop| {
        shop.push("postgres:17", Image::default().volume("/var/lib/postgresql/data"));
        shop.push("web:1", Image::default());
        shop.given("swarm up");
        shop.run("swarm explain --without w1");

        shop.kill("w1");
        shop.run("swarm doctor");
        shop.run("swarm doctor --format {{.Kind}}:{{range.Effects}}[{{.Key}}]{{end}}");
        shop.run("swarm doctor --format {{with.Fault}}{{.Code}}{{end}}:{{range.Effects}}{{with.Fault}}[{{.Code}}={{.Details.volume}}]{{end}}{{end}}");
    });
}

const PUBLISHED: &str = "
services:
  web:
    image: web:1
    ports: [8080:80]
    deploy:
      placement: {constraints: [node.hostname==w1]}
      update_config: {monitor: 10ms}
";

#[test]
fn up_prints_the_public_address() {
    scenario("public_address", PUBLISHED, |shop| {
        shop.push("web:1", Image::default());
        shop.run("swarm node update --public-addr 0.0.0.0 m1");
        shop.run("swarm node update --public-addr 203.0.113.11 m1");
        shop.run("swarm up");

        shop.given("swarm node update --public-addr auto m1");
        shop.run("swarm up");
    });
}
