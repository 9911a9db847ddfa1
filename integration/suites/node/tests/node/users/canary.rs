//! Plants markers in a running cluster, and searches everything that a viewer can read.
//!
//! The tests of `swarm-access` cover each field. This one also finds a secret that our own code has copied
//! to a text that viewers get, and a client that cannot cope with what is hidden.

use std::collections::BTreeSet;

use node_test::{Node, Ran, until};
use testbed::{Config, Layers};
use testkit::wanted;

use super::{Laptop, words};
use crate::page::Browser;

/// Each marker is this word with a suffix.
const CANARY: &str = "canary_";
const METRICS_PORT: u16 = 9300;

const STACK: &str = r"
x-common: &common
  image: marked:1
  stop_signal: SIGKILL
services:
  web:
    <<: *common
    entrypoint: [sh, -c, 'echo started; exec sleep 9999', canary_entrypoint]
    command: [canary_argument]
    environment: {KEY: canary_env}
    labels: {hook: canary_container_label}
    healthcheck: {test: 'echo canary_check', interval: 1s}
    logging: {driver: json-file, options: {tag: canary_log_option}}
    networks: [back]
    volumes: [data:/data]
    configs: [file]
    secrets: [key]
    deploy:
      update_config: {monitor: 1ms}
      labels:
        traefik.http.middlewares.login.basicauth.users: canary_service_label
        swarm.readiness.command: true canary_readiness
networks:
  back: {labels: {url: canary_network_label}}
volumes:
  data: {labels: {url: canary_volume_label, swarm.backup.before: true canary_hook}}
configs:
  file: {content: canary_config, labels: {url: canary_config_label}}
secrets:
  key: {file: key, labels: {url: canary_secret_label}}
";

/// The commands that `swarm` and `docker` have in common.
const OF_BOTH: &str = "info, node ls, node inspect self, node ps, service ls, service inspect shop_web, \
    service inspect --pretty shop_web, service inspect sick missing, service ps --no-trunc shop_web sick missing, \
    service logs shop_web, stack ls, stack ps --no-trunc shop, stack services shop, config ls --format json, \
    config inspect shop_file, config inspect --pretty shop_file, secret ls --format json, secret inspect shop_key, \
    network ls --format json, network inspect shop_back, volume ls --format json, \
    volume inspect shop_data remote, image ls, image inspect marked:1, stats --no-stream";
const OF_SWARM: &str = "ps, history --show-values, history --format json, history --stack shop, stack logs shop, \
    stack status shop, stack status --all --format json shop, explain shop_web.1, route ls, \
    events --since 1h --until 0s --format json";
const OF_DOCKER: &str = "ps -a --no-trunc --format json, inspect plain broken, logs plain, system df -v, \
    history --no-trunc marked:1, image ls --format json, network inspect local";
const PAGES: &str = "/ /stacks /stacks/shop /stacks/shop/deployments/1 /stacks/shop/deployments/2 \
    /services/shop_web /services/sick /services/missing /nodes /volumes /volumes/shop_data /jobs /routes /events";

fn plant(node: &Node) {
    let list = |line: &str| Vec::from_iter(line.split(' ').map(str::to_owned));
    let config = Config {
        cmd: list("true canary_image_command"),
        env: list("BUILT=canary_image_env"),
        labels: [("url".to_owned(), "canary_image_label".to_owned())].into(),
        ..Config::default()
    };
    node.load(&testbed::busybox("marked:1", &config, Layers::Plain));
    let file = node.dir().join("compose.yaml");
    std::fs::write(node.dir().join("key"), "canary_secret").unwrap();
    // The first release is then only in revisions, old tasks and the history.
    for stack in [STACK.replace("canary_env", "canary_old_env"), STACK.to_owned()] {
        std::fs::write(&file, stack).unwrap();
        let _ = node.swarm(&["stack", "deploy", "-c", file.to_str().unwrap(), "shop"]).ok();
    }

    let mut sick = words("--health-interval 100ms --health-retries 1 --restart-condition none");
    sick.extend(["--health-cmd", "echo canary_check_$((6 * 7)); false"]);
    node.serve("sick", &sick, &["sleep", "9999"]);
    node.serve("missing", &words("--restart-condition none"), &["canary_program"]);
    for service in ["sick", "missing"] {
        let _ = node.history_when("it fails", service, |rows| {
            rows.iter().any(|it| it.error.contains(CANARY))
        });
    }

    for line in [
        "network create --label url=canary_local_network_label local",
        "volume create -o type=cifs -o device=//host/share -o o=password=canary_volume_option remote",
        "run -d --name plain -l url=canary_plain_label -e KEY=canary_plain_env \
         --annotation url=canary_annotation busybox:test sh -c sleep${IFS}9999 canary_plain_argument",
        "create --name broken busybox:test canary_plain_program",
    ] {
        let _ = node.docker(line, &[]).ok();
    }
    let _ = node.docker("start broken", &[]).refusal();
}

/// Everything that the user reads, with the command or address that showed it.
fn read_all(node: &Node, laptop: &Laptop<'_>, task: &str) -> Vec<(String, String)> {
    let docker = super::roles::docker(laptop);
    let lines = |list: &'static str| OF_BOTH.split(", ").chain(list.split(", "));
    let mut runs = Vec::from_iter(lines(OF_SWARM).map(|line| laptop.swarm(line)));
    runs.extend(lines(OF_DOCKER).map(&docker));
    runs.push(docker(&format!("inspect --type task {task}")));
    runs.push(docker(&format!("inspect {}", docker("ps -q --filter name=shop_web").ok())));
    let failed = Vec::from_iter(runs.iter().filter(|it| it.code != Some(0)).map(Ran::to_string));
    assert!(failed.is_empty(), "{}", failed.join("\n"));
    // These two fail for a viewer, or because they find problems.
    runs.extend([laptop.swarm("doctor --format json"), docker("top plain")]);
    let mut texts =
        Vec::from_iter(runs.into_iter().map(|it| (it.to_string(), it.stdout + &it.stderr)));

    let browser = Browser::log_in(node, laptop.swarm("ui --print").ok());
    for page in PAGES.split(' ').map(str::to_owned).chain([format!("/tasks/{task}")]) {
        let text = browser.gets(&format!("GET {page}"), 200);
        texts.push((page, text));
    }
    texts
}

fn markers(text: &str) -> BTreeSet<&str> {
    let words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    words.filter_map(|word| Some(word.split_once(CANARY)?.1)).collect()
}

#[test]
#[ignore = "needs root"]
fn viewer_finds_no_marker_that_an_admin_finds() {
    let node = Node::ready_with(&["--metrics-addr", &format!("127.0.0.1:{METRICS_PORT}")]);
    plant(&node);
    let task = node.running("shop_web", 1).remove(0).id;
    let root = until("the internal root", || {
        wanted(node.swarm(&words("ca --https")).stdout, |it| !it.is_empty())
    });
    std::fs::write(node.dir().join("root.pem"), root).unwrap();
    let admin = Laptop::of_user_at(&node, node.netns(), "ann --role admin", "127.0.0.1:2377");
    let viewer =
        Laptop::of_user_at(&node, node.netns(), "vic --role viewer --all-stacks", "127.0.0.1:2377");

    let of_admin = read_all(&node, &admin, &task);
    let mut of_viewer = read_all(&node, &viewer, &task);
    of_viewer.push(("/metrics".to_owned(), node.page(METRICS_PORT, "/metrics").unwrap()));

    // runc writes the name of a missing program to the task's log, and this page shows that log.
    let log = viewer.swarm("service logs missing");
    assert!(format!("{}{}", log.stdout, log.stderr).contains("canary_program"), "{log}");
    let is_log = |source: &str, text: &str| {
        source == "/services/missing" && markers(text) == BTreeSet::from(["program"])
    };
    let leaks =
        of_viewer.iter().filter(|(source, text)| text.contains(CANARY) && !is_log(source, text));
    let leaks =
        Vec::from_iter(leaks.map(|(source, text)| format!("{:?} in {source}", markers(text))));
    assert!(leaks.is_empty(), "{}", leaks.join("\n"));
    let found = BTreeSet::from_iter(of_admin.iter().flat_map(|(_, text)| markers(text)));
    let mut planted = markers(STACK);
    planted.extend(words(
        "old_env check_42 program image_command image_env image_label local_network_label volume_option \
         plain_label plain_env plain_argument plain_program annotation",
    ));
    let unseen = Vec::from_iter(planted.difference(&found));
    assert!(unseen.is_empty(), "not even an admin finds {unseen:?}");
}
