//! Releases of a service with data.

use crate::harness::{Image, scenario};

const DATABASE: &str = "
services:
  db:
    image: db:${TAG}
    volumes: [data:/data]
    deploy:
      restart_policy: {delay: 1h}
      update_config: {monitor: '${MONITOR:-10ms}'}
      rollback_config: {monitor: 10ms}
volumes:
  data:
";

const DATABASE_WITH_BACKUP: &str = "
services:
  db:
    image: db:2
    volumes: [data:/data]
    deploy:
      restart_policy: {delay: 1h}
      update_config: {monitor: 10ms}
      rollback_config: {monitor: 10ms}
volumes:
  data:
    labels: {swarm.backup.schedule: 0 3 29 2 *}  # so rare that no backup starts
";

#[test]
fn crashing_release_that_left_the_data_alone_is_rolled_back() {
    scenario("crash_without_writes", DATABASE, |shop| {
        shop.push("db:1", Image::default().writes("/data"));
        shop.push("db:2", Image::default().exits(1));
        shop.given("TAG=1 swarm up");

        shop.run("TAG=2 MONITOR=1h swarm up");
        shop.show_status();
    });
}

#[test]
fn crashing_release_that_changed_the_data_is_not_rolled_back() {
    scenario("crash_after_writes", DATABASE, |shop| {
        shop.push("db:1", Image::default().writes("/data"));
        shop.push("db:2", Image::default().writes("/data").exits(1));
        shop.given("TAG=1 swarm up");

        shop.run("TAG=2 MONITOR=1h swarm up");
        shop.show_status();
        shop.run("swarm stack status --all --format {{.State}} shop");
        shop.run("swarm service scale shop_db=1");
        shop.run("swarm stack rollback shop");
    });
}

#[test]
fn database_keeps_its_newer_image_until_a_downgrade_is_allowed() {
    scenario("database_downgrade", DATABASE, |shop| {
        shop.push("db:1", Image::default().exposes(5432).writes("/data"));
        shop.push("db:2", Image::default().exposes(5432).writes("/data"));
        shop.given("TAG=1 swarm up");
        shop.given("TAG=2 swarm up");

        shop.run("swarm stack rollback shop");
        shop.run("swarm service rollback shop_db");
        shop.run("swarm service update --image db:1 shop_db");
        shop.run("TAG=1 swarm up");
        shop.run("swarm stack rollback --allow-downgrade shop");
        shop.run("swarm stack rollback shop");
        shop.run("swarm service rollback --detach shop_db");
        shop.run("swarm service ls --format {{.Image}}");
    });
}

#[test]
fn crashing_release_that_declares_another_volume() {
    scenario("crash_with_another_volume", DATABASE, |shop| {
        shop.push("db:1", Image::default().volume("/data").writes("/data"));
        shop.push("db:2", Image::default().volume("/var/db").writes("/var/db").exits(1));
        shop.given("TAG=1 swarm up");

        shop.run("TAG=2 MONITOR=1h swarm up --yes");
        shop.show_status();
    });
}

#[test]
fn rollback_keeps_the_backup_schedule() {
    scenario("rollback_keeps_backup", DATABASE, |shop| {
        shop.push("db:1", Image::default());
        shop.push("db:2", Image::default());
        shop.given("TAG=1 swarm up");
        shop.edit(DATABASE_WITH_BACKUP);
        shop.given("swarm up");

        shop.run("swarm stack rollback shop");
    });
}

#[test]
fn down_with_volumes_lists_them_and_needs_a_confirmation() {
    scenario("down_with_volumes", DATABASE, |shop| {
        shop.push("db:1", Image::default().volume("/cache").writes("/data"));
        shop.given("TAG=1 swarm up");

        shop.run("TAG=1 swarm down -v");
        shop.run("swarm stack ls");
    });
}

#[test]
fn doctor_names_the_data_that_stack_deploy_does_not_keep() {
    scenario("volume_beside_the_mount", DATABASE_WITH_BACKUP, |shop| {
        shop.push("db:2", Image::default().volume("/uploads"));
        shop.given("swarm stack deploy --detach=false -c compose.yaml shop");

        shop.show_status();
    });
}

#[test]
fn stack_deploy_keeps_a_volume_below_the_mount() {
    scenario("volume_below_the_mount", DATABASE_WITH_BACKUP, |shop| {
        shop.push("db:2", Image::default().volume("/data/pg"));
        shop.given("swarm stack deploy --detach=false -c compose.yaml shop");

        shop.show_status();
    });
}
