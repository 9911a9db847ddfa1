use std::fs;
use std::process::Command;

use futures::future::ok;
use swarm_transfer::{Error, Progress, Usage, Writers, check_space, snapshot, usage};
use testkit::eventually;

use crate::fixture::{Container, DEADLINE, Disk, Folders, Gate, freezers, sh};

fn pairs<const N: usize>(all: [&Folders; N]) -> [(std::path::PathBuf, std::path::PathBuf); N] {
    all.map(|folders| (folders.source.clone(), folders.target.clone()))
}

#[tokio::test]
#[ignore = "needs root"]
async fn snapshot_of_two_folders_is_of_one_moment() {
    let disk = Disk::tmpfs("size=1G");
    let [first, second] = [&disk.path; 2].map(|path| Folders::below(path));
    let script =
        r#"i=1000000; while :; do i=$((i+1)); echo $i 1<> "$0/n"; echo $i 1<> "$1/n"; done"#;
    let mut command = Command::new("nice");
    command.args(["sh", "-c", script]).args([&first.source, &second.source]);
    let writer = Container::start(freezers()[0], &mut command);
    eventually("the container writes", || {
        fs::read(second.source.join("n")).is_ok_and(|n| !n.is_empty())
    })
    .await;
    let progress = Progress::default();
    let gate = Gate::default();

    let folders = pairs([&first, &second]);
    let mut seen = String::new();
    let during = async {
        seen = fs::read_to_string(first.source.join("n")).unwrap();
        Ok(())
    };
    snapshot(&folders, &writer.writers(), DEADLINE, &progress, &gate, during).await.unwrap();

    let read = |folders: &Folders| fs::read_to_string(folders.target.join("n")).unwrap();
    let [ahead, behind] = [&first, &second].map(|one| read(one).trim().parse::<u64>().unwrap());
    assert!(ahead == behind || ahead == behind + 1, "{ahead} {behind}");
    assert_eq!(seen, read(&first));
    assert!(gate.0.try_lock().is_ok() && !writer.is_frozen());
    assert!(progress.bytes() > 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn snapshot_without_folders_freezes_for_other_work_and_returns_its_error() {
    let writer = Container::idle(freezers()[0]);
    let gate = Gate::default();
    let during = async {
        assert!(writer.is_frozen());
        Err(Error::NoSpace { needed: 2, free: 1 })
    };

    let result =
        snapshot(&[], &writer.writers(), DEADLINE, &Progress::default(), &gate, during).await;

    assert!(matches!(result, Err(Error::NoSpace { needed: 2, .. })), "{result:?}");
    assert!(!writer.is_frozen());
}

#[tokio::test]
#[ignore = "needs root"]
async fn snapshot_keeps_all_attributes() {
    let folders = Folders::new();
    folders.fill();
    let pairs = pairs([&folders]);

    let task = async move {
        snapshot(
            &pairs,
            &Writers::default(),
            DEADLINE,
            &Progress::default(),
            &Gate::default(),
            ok(()),
        )
        .await
    };
    tokio::spawn(task).await.unwrap().unwrap();

    folders.assert_equal();
}

#[tokio::test]
#[ignore = "needs root"]
async fn snapshot_without_space_fails_before_the_pause() {
    let disk = Disk::tmpfs("size=4M");
    let folders = Folders::below(&disk.path);
    sh(&folders.source, "head -c 3M /dev/urandom > data");
    let pairs = pairs([&folders]);
    let writers = Writers::default();

    // A freeze would wait forever.
    let gate = Gate::default();
    let _closed = gate.0.lock().await;
    let result = snapshot(&pairs, &writers, DEADLINE, &Progress::default(), &gate, ok(())).await;

    let expected = "not enough disk space: 515 MiB needed, 1 MiB free";
    assert_eq!(result.unwrap_err().to_string(), expected);
    assert_eq!(fs::read_dir(&folders.target).unwrap().count(), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn usage_skips_holes_and_links_and_is_checked_for_inodes() {
    let disk = Disk::tmpfs("size=1G,nr_inodes=100");
    sh(&disk.path, "head -c 1M /dev/urandom > a; ln a b; truncate -s 9M sparse");

    let usage = usage(&disk.path).await.unwrap();

    assert_eq!(usage, Usage { bytes: 1 << 20, files: 3 });
    assert!(matches!(check_space(&disk.path, usage), Err(Error::NoInodes { .. })));
}
