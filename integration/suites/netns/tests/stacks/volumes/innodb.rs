//! MariaDB's table files are synchronous while they are in the pool.

use std::fs;
use std::process::Command;

use node_test::until;

use super::Rig;

impl Rig {
    fn is_synchronous(&self, node: &str, name: &str) -> bool {
        let listed = Command::new("lsattr").arg(self.file(node, "pg", name)).output().unwrap();
        assert!(listed.status.success(), "{listed:?}");
        listed.stdout.starts_with(b"--S")
    }
}

#[test]
#[ignore = "needs root"]
fn tables_are_synchronous_when_new_and_after_a_failover_until_they_leave_the_pool() {
    let rig = Rig::new();
    let [home, other] = rig.protect_database();
    fs::create_dir(rig.file(home, "pg", "app")).unwrap();
    for name in ["aria_log_control", "app/first.ibd"] {
        fs::write(rig.file(home, "pg", name), "page").unwrap();
    }
    rig.write_row(home, "sent");
    rig.standby_has_row(other, "sent");
    assert!(rig.is_synchronous(home, "app/first.ibd"));

    rig.dev(&format!("kill --all {home}"));
    rig.force_failover();
    rig.shows("exec db.1 cat /data/app/first.ibd", "page");
    assert!(rig.is_synchronous(other, "app/first.ibd"));

    // Without another node, no round takes a snapshot of this one.
    fs::write(rig.file(other, "pg", "app/second.ibd"), "page").unwrap();
    until("the new table is synchronous", || {
        rig.is_synchronous(other, "app/second.ibd").then_some(()).ok_or_else(String::new)
    });

    rig.run("volume update --yes --label-rm swarm.volume.standby pg");
    assert!(!rig.is_synchronous(other, "app/first.ibd"));
}
