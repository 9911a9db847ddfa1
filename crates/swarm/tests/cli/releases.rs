//! Releases of a service without data.

use std::time::Duration;

use crate::harness::{Image, scenario};

const WEB: &str = "
services:
  web:
    image: web:${TAG}
    ports: [8080:80]
    deploy:
      replicas: ${REPLICAS:-2}
      restart_policy: {delay: 1h}
      update_config: {monitor: '${MONITOR:-10ms}'}
      rollback_config: {monitor: 10ms}
";

const WORKER: &str = "
services:
  worker:
    image: worker:${TAG}
    stop_grace_period: 30m
    deploy:
      update_config: {monitor: 10ms}
";

const WITHOUT_RESTART: &str = "
services:
  web:
    image: web:1
    ports: [8080:80]
    deploy:
      update_config: {monitor: 1h}
";

#[test]
fn first_release_completes() {
    scenario("first_release", WEB, |shop| {
        shop.push("web:1", Image::default().exposes(80));

        shop.run("TAG=1 swarm up --dry-run");
        shop.run("TAG=1 swarm up");
        shop.show_status();
        shop.run("TAG=1 swarm up --dry-run");
        shop.run("TAG=1 swarm up");
    });
}

#[test]
fn second_release_replaces_the_tasks() {
    scenario("second_release", WEB, |shop| {
        shop.push("web:1", Image::default());
        shop.push("web:2", Image::default().healthy());
        shop.given("TAG=1 swarm up");

        shop.run("TAG=2 swarm up --dry-run");
        shop.run("TAG=2 swarm up");
        shop.run("TAG=2 REPLICAS=3 swarm up");
        shop.show_status();
        shop.run("swarm stack status --all shop");
    });
}

#[test]
fn crashing_release_is_rolled_back() {
    scenario("crashing_release", WEB, |shop| {
        shop.push("web:1", Image::default());
        shop.push("web:2", Image::default().prints("panic: DATABASE_URL is not set").exits(2));
        shop.given("TAG=1 swarm up");

        shop.run("TAG=2 MONITOR=1h swarm up");
        shop.show_status();
    });
}

#[test]
fn unhealthy_release_is_rolled_back() {
    scenario("unhealthy_release", WEB, |shop| {
        shop.push("web:1", Image::default().healthy());
        shop.push("web:2", Image::default().unhealthy("GET /health: 500"));
        // `swarm up` would keep the unhealthy task until the progress deadline.
        shop.given("TAG=1 swarm stack deploy -c compose.yaml shop");

        shop.run("TAG=2 swarm stack deploy -c compose.yaml shop");
        shop.show_status();
    });
}

#[test]
fn crashing_first_release_stays_in_place() {
    scenario("crashing_first_release", WITHOUT_RESTART, |shop| {
        shop.push("web:1", Image::default().prints("cannot read /etc/web.toml").exits(1));

        shop.run("swarm up");
        shop.show_status();
    });
}

#[test]
fn first_release_of_a_server_that_exits_with_zero() {
    scenario("server_exits_with_zero", WITHOUT_RESTART, |shop| {
        shop.push("web:1", Image::default().exposes(80).exits(0));

        shop.run("swarm up");
        shop.show_status();
        shop.run("swarm service ls");
        shop.run(
            "swarm service create --quiet --name api --publish 8081:80 --restart-condition none \
             --update-monitor 1h web:1",
        );
    });
}

#[test]
fn init_container_completes_and_a_label_does_not_run_it_again() {
    scenario("init_container", &WITHOUT_RESTART.replace("    ports: [8080:80]\n", ""), |shop| {
        shop.push("web:1", Image::default().exits(0));

        shop.run("swarm up");
        shop.given("swarm service update --label-add team=blue shop_web");
        shop.run("swarm service ps shop_web");
        shop.run("swarm doctor");
    });
}

#[test]
fn draining_worker_misses_no_deadline() {
    scenario("draining_worker", WORKER, |shop| {
        shop.push("worker:1", Image::default().drains(Duration::from_secs(4)));
        shop.push("worker:2", Image::default().drains(Duration::from_secs(20)));
        shop.push("worker:3", Image::default());
        shop.given("TAG=1 swarm up");

        shop.run("TAG=2 swarm up --progress-deadline 2s");
        shop.run("TAG=3 swarm up --timeout 10s");
    });
}

#[test]
fn crash_message_has_the_whole_error_at_the_end_of_the_log() {
    scenario("long_crash_message", WITHOUT_RESTART, |shop| {
        let mut image = Image::default().exits(1);
        for line in 1..=15 {
            image = image.prints(&format!("init {line}"));
        }
        image = image.prints("Error: the data directory has the format of version 17");
        for line in 1..=30 {
            image = image.prints(&format!("  hint {line}"));
        }
        shop.push("web:1", image);

        shop.run("swarm up");
    });
}

const SETTINGS: &str = "
services:
  web:
    image: web:1
    environment: {TOKEN: 'secret-${N}'}
    volumes: [data:/data]
    deploy:
      resources: {limits: {memory: '${N}00M'}}
      update_config: {monitor: 10ms}
volumes:
  data:
    labels: {swarm.volume.max-pause: '${N}s'}
";

#[test]
fn plan_names_changes_in_the_terms_of_the_compose_file() {
    scenario("changed_settings", SETTINGS, |shop| {
        shop.push("web:1", Image::default());
        shop.given("N=1 swarm up");

        shop.run("N=2 swarm up --dry-run");
    });
}
