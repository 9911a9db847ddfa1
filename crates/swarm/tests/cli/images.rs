//! Plans that depend on what an image declares.

use crate::harness::{Image, scenario};

const DATABASE: &str = "
services:
  db:
    image: ${IMAGE}
    volumes: ['data:${TARGET}']
    deploy:
      restart_policy: {delay: 1h}
      update_config: {monitor: '${MONITOR:-10ms}'}
      rollback_config: {monitor: 10ms}
volumes:
  data:
";

const ROUTED: &str = "
services:
  web:
    image: web:${TAG}
    deploy:
      labels: {swarm.https: shop.internal}
";

#[test]
fn crashing_major_version_with_a_parent_volume_is_rolled_back() {
    scenario("postgres_18", DATABASE, |shop| {
        shop.push("postgres:17", Image::default().volume("/pg/data").writes("/pg/data"));
        shop.push("postgres:18", Image::default().volume("/pg").writes("/pg").exits(1));
        shop.given("IMAGE=postgres:17 TARGET=/pg/data swarm up");

        shop.run("IMAGE=postgres:18 TARGET=/pg/data MONITOR=1h swarm up");
        shop.show_status();
    });
}

#[test]
fn image_with_another_data_path_needs_confirmation_unless_the_mount_follows() {
    scenario("another_data_path", DATABASE, |shop| {
        shop.push("bitnami/db:1", Image::default().volume("/bitnami").writes("/bitnami"));
        shop.push("db:1", Image::default().volume("/var/db").writes("/var/db"));
        shop.given("IMAGE=bitnami/db:1 TARGET=/bitnami swarm up");

        shop.run("IMAGE=db:1 TARGET=/bitnami swarm up");
        shop.run("IMAGE=db:1 TARGET=/var/db swarm up");
    });
}

#[test]
fn route_to_an_image_without_exactly_one_port_is_refused() {
    scenario("route_without_port", ROUTED, |shop| {
        shop.push("web:2", Image::default().exposes(80).exposes(443));
        shop.push("web:0", Image::default());

        shop.run("TAG=2 swarm up");
        shop.run("TAG=0 swarm up --dry-run");
        shop.run("swarm service create --name web --label swarm.https=web.internal web:2");
    });
}

#[test]
fn loss_that_the_plan_missed_needs_confirmation() {
    scenario("loss_that_the_plan_missed", DATABASE, |shop| {
        shop.push("db:1", Image::default().volume("/data").writes("/data"));
        shop.push("db:2", Image::default().unreadable_once().volume("/var/db"));
        shop.given("IMAGE=db:1 TARGET=/data swarm up");

        shop.run("IMAGE=db:2 TARGET=/data swarm up");
        shop.run("swarm ps");
    });
}

#[test]
fn mistyped_target_after_down_needs_confirmation() {
    scenario("mistyped_target_after_down", DATABASE, |shop| {
        shop.push("db:1", Image::default().volume("/data").writes("/data"));
        shop.given("IMAGE=db:1 TARGET=/data swarm up");
        shop.given("IMAGE=db:1 TARGET=/data swarm down");

        shop.run("IMAGE=db:1 TARGET=/dta swarm up");
        shop.run("IMAGE=db:1 TARGET=/data swarm up");
    });
}

#[test]
fn unreadable_image_is_checked_before_the_old_task_stops() {
    scenario("unreadable_image", DATABASE, |shop| {
        shop.push("db:1", Image::default().unreadable());
        shop.push("db:2", Image::default().unreadable().volume("/var/db"));

        shop.run("IMAGE=db:1 TARGET=/data swarm up");
        shop.run("IMAGE=db:2 TARGET=/data MONITOR=1h swarm up");
        shop.run("swarm ps");
    });
}
