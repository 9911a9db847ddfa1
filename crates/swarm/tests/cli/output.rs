//! Folded notices, short names, revisions, and output for scripts.

use crate::harness::{Image, scenario};

const WEB: &str = "
services:
  web:
    image: web:${TAG:-1}
    ports: [8080:80]
    environment: {TOKEN: 'hunter${TAG:-1}'}
    deploy:
      restart_policy: {delay: 1h}
      update_config: {monitor: '${MONITOR:-10ms}'}
      rollback_config: {monitor: 10ms}
";

const DATABASE: &str = "
services:
  db:
    image: db:${TAG:?}
    volumes: [data:/data]
    deploy:
      placement: {constraints: [node.hostname==w1]}
      update_config: {monitor: 10ms}
  web:
    image: db:1
    deploy:
      placement: {constraints: [node.hostname==w2]}
      update_config: {monitor: 10ms}
volumes:
  data:
";

const MANY: &str = "
x-common: &common
  image: app:1
  pull_policy: daily
services:
  a: {<<: *common, volumes: ['a:/data']}
  b: {<<: *common, volumes: ['b:/data']}
  c: {<<: *common, volumes: ['c:/data']}
volumes: {a: , b: , c: }
";

#[test]
fn notices_for_several_services_are_folded() {
    scenario("repeated_notices", MANY, |shop| {
        shop.push("app:1", Image::default());

        shop.run("swarm up --dry-run");
        shop.edit(&MANY.replace("pull_policy: daily", "privileged: true"));
        shop.run("swarm stack deploy -c compose.yaml --dry-run shop");
    });
}

#[test]
fn short_names_mean_the_project_unless_they_are_ambiguous() {
    scenario("short_names", DATABASE, |shop| {
        shop.push("db:1", Image::default());
        shop.given("TAG=1 swarm up");

        shop.run("swarm service scale --quiet web=2");
        shop.run("swarm service update --quiet --label-add team=blue web");
        shop.run("swarm service ps --format {{.Name}} web");
        shop.run("swarm volume update --label-add team=blue data");
        shop.given("swarm service create --name web --update-monitor 10ms db:1");
        shop.run("swarm service rm web");
        shop.run("swarm service rm db");
        shop.run("swarm service scale db=1");
    });
}

#[test]
fn stack_commands_default_to_the_stack_of_the_folder() {
    scenario("default_stack", WEB, |shop| {
        shop.push("web:1", Image::default());
        shop.push("web:2", Image::default());
        shop.given("swarm up");
        shop.given("TAG=2 swarm up");

        shop.run("swarm stack status");
        shop.run("swarm stack services --format {{.Name}}");
        shop.run("swarm stack ps --format {{.Image}}");
        shop.run("swarm stack rollback --quiet");
        shop.run("swarm stack status blog");
    });
}

#[test]
fn volume_commands_take_short_names_unless_they_are_ambiguous() {
    scenario("short_volume_names", DATABASE, |shop| {
        shop.push("db:1", Image::default());
        shop.given("TAG=1 swarm up");

        shop.run("swarm volume update --label-add team=blue data");
        shop.given("swarm service create --name other --update-monitor 10ms --mount source=data,target=/data db:1");
        shop.run("swarm volume update --label-add team=red data");
        shop.run("swarm volume update --label-add team=red shop_data");
    });
}

#[test]
fn inspect_and_ps_show_revisions_and_verdicts() {
    scenario("revisions", WEB, |shop| {
        shop.push("web:1", Image::default());
        shop.push("web:2", Image::default().exits(2));
        shop.given("swarm up");
        shop.given("swarm service update --label-add team=blue web");
        shop.run("TAG=2 MONITOR=1h swarm up --quiet");

        shop.run("swarm service inspect --pretty web");
        shop.run(
            "swarm service inspect --format {{.Kind}}{{range.Revisions}},{{.Change}}{{end}} web",
        );
        shop.run("swarm service ps --format {{.Image}}={{.Verdict}} web");
    });
}

#[test]
fn deploy_prints_only_events_with_format_json() {
    scenario("json_events", WEB, |shop| {
        shop.push("web:1", Image::default().healthy());
        shop.push("web:2", Image::default().unhealthy("GET /health: 500"));

        shop.events("swarm up --dry-run --format json");
        shop.events("swarm up --format json");
        shop.events("swarm up --format json");
        shop.events("TAG=2 swarm up --progress-deadline 4s --format json");
        shop.events("TAG=3 swarm stack deploy -c compose.yaml --format json shop");
        shop.events("swarm --context nowhere up --format json");
        shop.run("swarm up --format table");
    });
}

#[test]
fn release_serves_while_it_is_still_watched() {
    scenario("serves_while_watched", WEB, |shop| {
        shop.push("web:1", Image::default().healthy());

        shop.run("MONITOR=8s swarm up --timeout 5s");
    });
}

#[test]
fn release_without_a_check_is_only_said_to_have_started() {
    scenario("started_without_check", WEB, |shop| {
        shop.push("web:1", Image::default());
        shop.push("web:2", Image::default());

        shop.run("swarm up");
        shop.events("TAG=2 swarm up --format json");
    });
}

#[test]
fn deploy_after_a_rollback_plans_the_revision_that_it_records() {
    scenario("up_after_rollback", WEB, |shop| {
        shop.push("web:1", Image::default());
        shop.push("web:2", Image::default().exits(2));
        shop.given("swarm up");
        shop.run("TAG=2 MONITOR=1h swarm up --quiet");

        shop.run("swarm up --dry-run");
        shop.run("swarm up");
        shop.run("swarm doctor");
        shop.run("swarm up");
    });
}
