//! What commands say about mistakes in compose files, and what they never print.

use crate::harness::{Image, scenario};

#[test]
fn plans_history_and_errors_hide_passwords() {
    let compose = "
services:
  cache:
    image: cache:${TAG:-1}
    command: --requirepass ${PW}
    labels: {auth: '${PW}'}
    deploy:
      update_config: {monitor: 10ms}
";
    scenario("hidden_values", compose, |shop| {
        shop.push("cache:1", Image::default());
        shop.push("cache:2", Image::default());
        shop.given("PW=first swarm up");

        shop.run("PW=second TAG=2 swarm up --dry-run");
        shop.run("PW=second TAG=2 swarm up --dry-run --show-values");
        shop.given("PW=second TAG=2 swarm up");
        let changes = "{{range.Changes}}{{.Differences}}{{with.New.TaskTemplate}}\
                       {{.ContainerSpec.Args}}{{end}}{{end}}";
        shop.run(&format!("swarm history --format {changes} shop_cache"));
        shop.run(&format!("swarm history --format {changes} --show-values shop_cache"));

        shop.edit(&format!("{compose}    healthcheck: {{test: [ping, '${{PW}}']}}\n"));
        shop.run("PW=second swarm up --file compose.yaml");
        shop.write(".env", "PW=sec${ond\n");
        shop.run("swarm up --env-file .env");
    });
}

#[test]
fn stack_deploy_names_the_variables_that_only_dotenv_sets() {
    let compose = "
services:
  web:
    image: web:${TAG:-1}
    environment: ['PASSWORD=${PW}', LEVEL]
";
    scenario("unread_dotenv", compose, |shop| {
        shop.push("web:1", Image::default());
        shop.write(".env", "PW=hunter2\nTAG=2\nLEVEL=debug\nUNUSED=1\n");

        shop.run("swarm stack config -c compose.yaml");
        shop.run("swarm stack deploy -c compose.yaml --dry-run shop");
        shop.run("PW=a TAG=1 LEVEL=b swarm stack deploy -c compose.yaml --dry-run shop");
        shop.edit(&compose.replace("${PW}", "${PW:?}"));
        shop.run("swarm stack deploy -c compose.yaml shop");
    });
}

#[test]
fn changed_network_is_refused_until_it_has_another_name() {
    let compose = "
services:
  web:
    image: web:1
    deploy:
      update_config: {monitor: 10ms}
";
    let with_network = |keys| format!("{compose}networks:\n  default: {{{keys}}}\n");
    scenario("changed_network", compose, |shop| {
        shop.push("web:1", Image::default());
        shop.given("swarm up");

        shop.edit(&with_network("internal: true"));
        shop.run("swarm up");
        shop.edit(&with_network("labels: {team: a}, enable_ipv4: false"));
        shop.run("swarm up");
        shop.edit(&with_network("internal: true, name: shop_inner"));
        shop.run("swarm up");
        shop.given("swarm stack rollback shop");
    });
}
