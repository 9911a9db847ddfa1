use std::fs;
use std::future::pending;
use std::process::Command;
use std::time::Duration;

use futures::FutureExt;
use futures::future::ok;
use swarm_storage::transfer::{Error, Frozen, Party, PlainCopies, Usage, check_space, usage};
use testkit::eventually;

use crate::transfer::fixture::{Container, DEADLINE, Disk, Folders, freezers, sh, turn};

/// The copies of the volumes `0`, `1` and so on.
async fn copies(all: &[&Folders]) -> Result<PlainCopies, Error> {
    let pairs = all.iter().map(|it| (it.source.clone(), it.target.clone()));
    PlainCopies::new(pairs.enumerate().map(|(name, pair)| (name.to_string(), pair)).collect()).await
}

fn party(container: &Container, volumes: &[&str], limit: Duration) -> Party {
    let volumes = volumes.iter().map(|it| (*it).to_owned()).collect();
    Party { writers: container.writers(), volumes, limit }
}

async fn finish<T>(
    copies: &mut PlainCopies,
    parties: &[Party],
    own_work: impl Future<Output = Result<T, Error>>,
    others: impl Future<Output = Result<(), Error>>,
) -> Result<Frozen<T>, Error> {
    let turns = Vec::from_iter(parties.iter().map(|_| turn()));
    let on_copied = |_: String| ok::<(), Error>(()).boxed();
    copies.finish(parties, turns, own_work, others, &on_copied).await
}

/// Keeps the copy of a file from ending: its reader waits until the holder of this lease exits.
fn block_readers(file: &std::path::Path) -> Container {
    let script = "import fcntl, os, signal, sys
signal.signal(signal.SIGIO, signal.SIG_IGN)
file = os.open(sys.argv[1], os.O_RDWR)
fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
open(sys.argv[1] + '.leased', 'w')
sys.stdin.read()";
    Container::start(freezers()[0], Command::new("python3").args(["-c", script]).arg(file))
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
    let parties = [party(&writer, &["0", "1"], DEADLINE)];
    let mut copies = copies(&[&first, &second]).await.unwrap();
    copies.prepare(&parties).await.unwrap();

    let own_work = async { Ok(fs::read_to_string(first.source.join("n")).unwrap()) };
    let frozen = finish(&mut copies, &parties, own_work, ok(())).await.unwrap();

    let read = |folders: &Folders| fs::read_to_string(folders.target.join("n")).unwrap();
    let [ahead, behind] = [&first, &second].map(|one| read(one).trim().parse::<u64>().unwrap());
    assert!(ahead == behind || ahead == behind + 1, "{ahead} {behind}");
    assert_eq!(frozen.value, read(&first));
    assert!(frozen.has_held && !writer.is_frozen());
}

#[tokio::test]
#[ignore = "needs root"]
async fn party_thaws_when_all_are_frozen_and_its_own_copy_is_done() {
    let [quick, slow] = [(); 2].map(|()| Folders::new());
    let [web, db] = [freezers()[0]; 2].map(Container::idle);
    let parties = [party(&web, &["0"], DEADLINE), party(&db, &["1"], DEADLINE)];
    let mut copies = copies(&[&quick, &slow]).await.unwrap();
    copies.prepare(&parties).await.unwrap();
    [&quick, &slow].iter().for_each(|it| drop(sh(&it.source, "echo new > file")));
    let lease = block_readers(&slow.source.join("file"));
    eventually("the file is leased", || slow.source.join("file.leased").exists()).await;

    let own_work = async { Ok(web.is_frozen() && db.is_frozen()) };
    let others = async {
        eventually("the quick copy is done", || quick.target.join("file").exists()).await;
        assert!(web.is_frozen());
        Ok(())
    };
    let release = async {
        eventually("the quick copy is done", || quick.target.join("file").exists()).await;
        eventually("web is thawed", || !web.is_frozen()).await;
        assert!(db.is_frozen());
        drop(lease);
    };
    let (frozen, ()) = tokio::join!(finish(&mut copies, &parties, own_work, others), release);

    let frozen = frozen.unwrap();
    assert!(
        frozen.value && frozen.has_held && frozen.pauses["0"] < frozen.pauses["1"],
        "{frozen:?}"
    );
    quick.assert_equal();
    slow.assert_equal();
}

#[tokio::test]
#[ignore = "needs root"]
async fn copy_past_its_limit_names_its_volume_and_thaws_all() {
    let [quick, slow] = [(); 2].map(|()| Folders::new());
    let [web, db] = [freezers()[0]; 2].map(Container::idle);
    let parties = [party(&web, &["0"], DEADLINE), party(&db, &["1"], Duration::from_millis(300))];
    let mut copies = copies(&[&quick, &slow]).await.unwrap();
    sh(&slow.source, "echo new > file");
    let _lease = block_readers(&slow.source.join("file"));
    eventually("the file is leased", || slow.source.join("file.leased").exists()).await;

    let error = finish(&mut copies, &parties, ok(()), pending()).await.unwrap_err();

    let is_named =
        matches!(&error, Error::PlainPauseExceeded { volume, estimate: None, .. } if volume == "1");
    assert!(is_named, "{error}");
    eventually("both are thawed", || !web.is_frozen() && !db.is_frozen()).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn copy_that_cannot_fit_fails_before_the_freeze() {
    let folders = Folders::new();
    let writer = Container::idle(freezers()[0]);
    let mut copies = copies(&[&folders]).await.unwrap();

    let result = copies.prepare(&[party(&writer, &["0"], Duration::from_millis(1))]).await;

    let error = result.unwrap_err().to_string();
    assert!(error.contains("but may take only 1ms, so nothing was frozen"), "{error}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn snapshot_without_folders_freezes_for_other_work_and_returns_its_error() {
    let writer = Container::idle(freezers()[0]);
    let parties = [party(&writer, &["pooled"], DEADLINE)];
    let fail = || async {
        assert!(writer.is_frozen());
        Err::<(), _>(Error::NoSpace { needed: 2, free: 1 })
    };
    let mut copies = copies(&[]).await.unwrap();

    let result = finish(&mut copies, &parties, fail(), ok(())).await;

    assert!(matches!(result, Err(Error::NoSpace { needed: 2, .. })), "{result:?}");
    assert!(!writer.is_frozen());
}

#[tokio::test]
#[ignore = "needs root"]
async fn snapshot_keeps_all_attributes() {
    let folders = Folders::new();
    let mut copies = copies(&[&folders]).await.unwrap();
    copies.prepare(&[]).await.unwrap();
    folders.fill();

    let task = async move { finish(&mut copies, &[], ok(()), pending()).await };
    tokio::spawn(task).await.unwrap().unwrap();

    folders.assert_equal();
}

#[tokio::test]
#[ignore = "needs root"]
async fn snapshot_without_space_fails_before_it_copies() {
    let disk = Disk::tmpfs("size=4M");
    let folders = Folders::below(&disk.path);
    sh(&folders.source, "head -c 3M /dev/urandom > data");

    let error = copies(&[&folders]).await.err().unwrap();

    let text = error.to_string();
    assert!(text.starts_with("not enough disk space: 515 MiB needed, 1 MiB free;"), "{text}");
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
