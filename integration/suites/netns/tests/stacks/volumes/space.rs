//! The pool shares a small disk: history stays within its budget, and freed space returns.

use std::fs;

use netns_test::{Disk, FileSystem, Pool};
use node_test::until;

use super::Rig;
use super::history::{deploy, write_random};

const MIB: u64 = 1 << 20;
/// What history and spare space leave free on a small disk.
const HOST_SHARE: u64 = 1024 * MIB;

#[track_caller]
fn await_free(pool: &Pool, bytes: u64) {
    until(&format!("the disk has {} MiB free", bytes / MIB), || match pool.disk_free() {
        free if free >= bytes => Ok(()),
        free => Err(format!("{} MiB", free / MIB)),
    });
}

#[test]
#[ignore = "needs root"]
fn history_leaves_the_host_its_share_and_an_empty_pool_goes() {
    let rig = Rig::new();
    let disk = Disk::attach(&rig.cluster, "w1", FileSystem::Ext4, 3 << 30);
    let pool = rig.pool("w1");
    let at_first = pool.disk_free();
    deploy(&rig, "shop", "3m");

    // Together, these versions are as large as the disk.
    for version in 0..24 {
        write_random(&rig.file("w1", "shop_data", "table"), 120 * MIB);
        rig.save_row("w1", "shop_data", &version.to_string());

        assert!(pool.disk_free() >= HOST_SHARE, "{} MiB free", pool.disk_free() / MIB);
    }
    rig.shows("doctor", "reaches back");
    rig.history_has_row("w1", "22");

    let plain_volume = disk.occupy(pool.disk_free() - 700 * MIB);
    await_free(&pool, HOST_SHARE);
    assert_eq!(fs::read_to_string(rig.file("w1", "shop_data", "row")).unwrap(), "23");
    drop(plain_volume);

    rig.run("stack rm --detach=false shop");
    rig.run("volume rm --purge shop_data");
    await_free(&pool, at_first - 16 * MIB);
    assert!(!pool.file().exists() && !pool.root().exists());

    deploy(&rig, "shop", "3m");
    rig.save_row("w1", "shop_data", "again");
}

#[test]
#[ignore = "needs root"]
fn plan_and_doctor_name_the_state_of_a_runaway_job_and_the_command_frees_it() {
    let rig = Rig::new();
    let _disk = Disk::attach(&rig.cluster, "w1", FileSystem::Ext4, 3 << 30);
    let pool = rig.pool("w1");
    deploy(&rig, "shop", "10m");
    fs::write(rig.file("w1", "shop_data", "row"), "before").unwrap();
    let before = rig.history_has_row("w1", "before");
    let mut fillers = Vec::new();
    until("the pool is full and cannot grow", || {
        fillers.push(pool.fill("shop_data"));
        let doctor = rig.swarm("doctor");
        let is_named =
            doctor.stdout.contains("is full") && doctor.stdout.contains("shop_data holds 2");
        is_named.then_some(()).ok_or_else(|| doctor.to_string())
    });
    // They belong to the state that is set aside.
    std::mem::forget(fillers);

    for restore in ["volume restore", "stack restore"] {
        let subject = if restore == "stack restore" { "shop" } else { "shop_data" };
        let plan = rig.swarm(&format!("{restore} --snapshot {before} {subject}"));
        assert!(plan.stderr.contains("holds up to 2"), "{plan}");
    }
    let restored = rig.swarm(&format!("stack restore --yes --snapshot {before} shop"));
    let command = restored.stderr.split('`').find(|it| it.starts_with("swarm volume expire"));
    let command = command.unwrap_or_else(|| panic!("{restored}"));

    rig.shows("doctor", command);
    rig.run(command.strip_prefix("swarm ").unwrap());

    await_free(&pool, HOST_SHARE);
    rig.shows("exec shop_app.1 cat /data/row", "before");
    rig.save_row("w1", "shop_data", "after");
}
