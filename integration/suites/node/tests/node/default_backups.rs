//! A compose file without labels is saved once the cluster has a repository, and one file restores it.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use node_test::{Node, until};
use testkit::Wait;

use crate::folders::{Project, SHOP};

/// The first backup waits two minutes, and the last one half a minute.
const PATIENCE: Duration = Duration::from_secs(240);

fn unlabeled() -> String {
    SHOP.split("    labels:").next().unwrap().to_owned()
}

/// Waits for a backup of the volume other than `earlier`, and returns its id.
fn next_backup(shop: &Project, volume: &str, earlier: &str) -> String {
    Wait::at_most(PATIENCE).every(Duration::from_secs(1)).until(
        &format!("{volume} is saved"),
        || {
            let inspected = shop.swarm(&format!("volume inspect {volume}"));
            let all: serde_json::Value = serde_json::from_str(inspected.ok()).unwrap();
            let id =
                all[0]["Cluster"]["LastBackup"]["Snapshot"].as_str().filter(|it| *it != earlier);
            id.map(str::to_owned).ok_or(inspected.to_string())
        },
    )
}

fn doctor_asks_for_a_recovery_file(shop: &Project) -> bool {
    shop.swarm("doctor").stdout.contains("swarm backup-key")
}

#[test]
#[ignore = "needs root"]
fn unlabeled_stack_is_saved_without_its_library_and_again_after_its_removal() {
    let compose = unlabeled().replace("[uploads:/uploads]", "[uploads:/uploads, films:/films]");
    let shop = Project::new(&(compose + "  films:\n"));
    let _ = shop.swarm("up").ok();
    let pg = shop.volume("pg");
    let films = shop.node.dir().join("state/volumes/shop_films/_data/all");
    File::create(films).unwrap().set_len(200_000_000_000).unwrap();
    shop.store("first");

    let first = [&pg, "shop_uploads"].map(|it| next_backup(&shop, it, ""));

    let doctor = shop.swarm("doctor");
    assert!(
        doctor.stdout.contains("shop_films has no backup, because it has over 50 GB"),
        "{doctor}"
    );
    assert!(!doctor.stdout.contains("failed") && !doctor.stdout.contains("uploads"), "{doctor}");
    let _ = shop.swarm("volume update --label-add swarm.backup.schedule=off shop_films").ok();
    assert!(!shop.swarm("doctor").stdout.contains("shop_films"));

    shop.store("last");
    let _ = shop.swarm("down").ok();
    for (volume, first) in [&pg, "shop_uploads"].into_iter().zip(first) {
        let _ = next_backup(&shop, volume, &first);
    }
    let _ = shop.swarm("up").ok();
    shop.store("mistake");
    for volume in [&pg, "shop_uploads"] {
        let _ = shop.swarm(&format!("volume restore --yes {volume}")).ok();
    }
    shop.has("last");
}

#[test]
#[ignore = "needs root"]
fn story_recovery_file_alone_restores_a_lost_cluster() {
    let shop = Project::new(&unlabeled());
    let _ = shop.swarm("up").ok();
    let _ = shop.volume("pg");
    shop.store("saved");
    assert!(!doctor_asks_for_a_recovery_file(&shop));

    fs::create_dir(shop.path("../second")).unwrap();
    let moved = shop.swarm(&format!(
        "update --backup-repository {}",
        shop.path("../second").canonicalize().unwrap().display()
    ));
    assert!(moved.ok().contains("kB) is saved within minutes"), "{moved}");
    assert!(doctor_asks_for_a_recovery_file(&shop));
    let _ = shop.swarm("backup-key ../outdated").ok();
    shop.write("../env", &(shop.read("../env") + "RESTIC_COMPRESSION=max\n"));
    let _ = shop.swarm("secret rotate env ../env").ok();
    assert!(doctor_asks_for_a_recovery_file(&shop));
    let _ = shop.swarm("backup-key ../recovery").ok();
    assert_eq!(shop.path("../recovery").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let _ = shop.swarm("stack backup shop").ok();

    let shop = shop.on(Node::start);
    fs::remove_dir_all(shop.path("pg")).unwrap();
    shop.write("../recovery", &shop.read("../recovery").replace('\n', "\r\n"));
    let refused = shop.swarm("restore --snapshot 1 ../env");
    assert!(refused.refusal().contains("is no recovery file"), "{refused}");
    let _ = shop.swarm("restore --take-over --wait-for-nodes 0s ../recovery").ok();

    shop.has("saved");
    until("the stack is protected", || match shop.swarm("doctor") {
        doctor if doctor.stdout.contains("unprotected") => Err(doctor.to_string()),
        _ => Ok(()),
    });
}
