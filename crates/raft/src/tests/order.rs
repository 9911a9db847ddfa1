//! The order of syncs, and the reaction to their failure.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use testkit::eventually;

use super::damage::copy;
use super::{create, get, options, put, reopen, sealer, soon, until};
use crate::bootstrap::store_options;
use crate::disk::{Disk, Step, Witness, parent};
use crate::{Lane, Leadership, Limits, Options, ProposeError, Raft, StopReason};

/// Records all steps, and can make one fail.
#[derive(Debug, Default)]
struct Recorder {
    steps: Mutex<Vec<(Step, PathBuf)>>,
    failing: Mutex<Option<(Step, &'static str)>>,
}

impl Witness for Recorder {
    fn before(&self, step: Step, path: &Path) -> io::Result<()> {
        self.steps.lock().unwrap().push((step, path.into()));
        match *self.failing.lock().unwrap() {
            Some((failing, name)) if failing == step && path.ends_with(name) => {
                Err(io::Error::other("injected"))
            }
            _ => Ok(()),
        }
    }
}

impl Recorder {
    fn steps(&self) -> Vec<(Step, PathBuf)> {
        self.steps.lock().unwrap().clone()
    }

    async fn found(self: &Arc<Self>, options: Options) -> Raft {
        let disk = Disk::seen_by(self.clone());
        let first = Arc::unwrap_or_clone(create("founding", b"first"));
        Raft::bootstrap_on(disk, options, sealer(), first).await.unwrap()
    }
}

/// Checks that every write is synced before a later step depends on it: an acknowledgement, the
/// manifest, a reused write-ahead log, the name of a snapshot, or the removal of its entries.
fn assert_ordered(steps: &[(Step, PathBuf)]) {
    let mut dirty = BTreeSet::new();
    let mut unnamed = BTreeSet::new();
    for (step, path) in steps {
        let waiting = dirty.iter().find(|dirty: &&PathBuf| match step {
            Step::Acknowledge => ["db", "manifest", "wal"].iter().any(|it| dirty.ends_with(it)),
            Step::Write if path.ends_with("manifest") => dirty.ends_with("db"),
            Step::Write if path.ends_with("wal") => {
                dirty.ends_with("db") || dirty.ends_with("manifest")
            }
            Step::Rename => parent(dirty) == parent(path) && !dirty.ends_with("db"),
            _ => false,
        });
        assert_eq!(waiting, None, "{step:?} {path:?} before its sync");
        let purging = *step == Step::Remove && path.ends_with("db");
        assert!(!purging || unnamed.is_empty(), "purge before a sync of {unnamed:?}");
        match step {
            Step::Write => drop(dirty.insert(path.clone())),
            Step::SyncData | Step::SyncAll => drop(dirty.remove(path)),
            Step::Rename => drop(unnamed.insert(parent(path).to_path_buf())),
            Step::SyncDir => drop(unnamed.remove(path)),
            Step::Remove | Step::Acknowledge => {}
        }
    }
}

fn short(steps: &[(Step, PathBuf)]) -> Vec<(Step, String)> {
    let name = |path: &Path| path.file_name().unwrap().to_string_lossy().into_owned();
    steps.iter().map(|(step, path)| (*step, name(path))).collect()
}

#[tokio::test(start_paused = true)]
async fn an_acknowledgement_follows_the_syncs_it_needs() {
    testkit::clock::skip_idle_time();
    let dir = tempfile::tempdir().unwrap();
    let recorder = Arc::new(Recorder::default());
    let raft = recorder.found(options(dir.path())).await;
    let before = recorder.steps().len();

    put(&raft, "web", b"content").await;

    let wal = |step| (step, "wal".to_string());
    let expected = [
        wal(Step::Write),
        wal(Step::Write),
        wal(Step::SyncData),
        (Step::Acknowledge, "manifest".to_string()),
    ];
    assert_eq!(short(&recorder.steps()[before..]), expected);
    raft.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn writes_are_synced_in_order_during_snapshots_and_purges() {
    testkit::clock::skip_idle_time();
    let dir = tempfile::tempdir().unwrap();
    let recorder = Arc::new(Recorder::default());
    let limits = Limits { snapshot_after: 20_000, keep_log: 10_000, ..Limits::default() };
    let raft = recorder.found(Options { limits, ..options(dir.path()) }).await;

    for number in 0..30 {
        put(&raft, &format!("config-{number}"), &[7; 2000]).await;
    }
    let purges = |(step, path): &(Step, PathBuf)| *step == Step::Remove && path.ends_with("db");
    eventually("a purge", || recorder.steps().iter().any(purges)).await;
    raft.shutdown().await;

    assert_ordered(&recorder.steps());
}

#[tokio::test(start_paused = true)]
async fn a_failed_sync_stops_the_store_and_is_never_tried_again() {
    testkit::clock::skip_idle_time();
    for (step, file) in [
        (Step::Write, "wal"),
        (Step::SyncData, "wal"),
        (Step::Write, "db"),
        (Step::SyncData, "db"),
        (Step::Write, "manifest"),
        (Step::SyncData, "manifest"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let recorder = Arc::new(Recorder::default());
        let raft = recorder.found(options(dir.path())).await;
        // The write-ahead log has room for one of them; then both go to sled.
        let large = vec![1; 600_000];
        put(&raft, "before", &large).await;
        *recorder.failing.lock().unwrap() = Some((step, file));

        let data = if file == "wal" { &b"2"[..] } else { &large[..] };
        let result = raft.propose(Lane::Control, create("lost", data), soon()).await;
        assert!(matches!(result, Err(ProposeError::Stopped(_))), "{result:?}");
        let reason = until(raft.stopped(), Option::is_some).await;
        assert!(matches!(reason, Some(StopReason::Disk { .. })), "{reason:?}");
        let steps = recorder.steps().len();
        let again = raft.propose(Lane::Control, create("lost", b"2"), soon()).await;
        assert!(matches!(again, Err(ProposeError::Stopped(_))), "{again:?}");
        raft.shutdown().await;
        assert_eq!(recorder.steps().len(), steps, "nothing touches the disk after a failure");

        let raft = reopen(options(dir.path())).await;
        assert_eq!(get(&raft.read(soon()).await.unwrap(), "before"), Some(large));
        raft.shutdown().await;
    }
}

/// A kill between a write and its sync leaves the entry in the kernel's memory only.
#[tokio::test(start_paused = true)]
async fn entries_are_synced_before_a_start_shows_them() {
    testkit::clock::skip_idle_time();
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("now");
    std::fs::create_dir(&dir).unwrap();
    let recorder = Arc::new(Recorder::default());
    let open = |recorder: &Arc<Recorder>| {
        Raft::open_on(Disk::seen_by(recorder.clone()), options(&dir), sealer())
    };
    recorder.found(options(&dir)).await.shutdown().await;
    let raft = open(&recorder).await.unwrap();
    until(raft.leadership(), |it| matches!(it, Leadership::Leader { .. })).await;
    raft.0.log.reseal().await.unwrap();
    copy(&dir.join("raft/log"), &home.path().join("before"));
    *recorder.failing.lock().unwrap() = Some((Step::SyncData, "wal"));
    let result = raft.propose(Lane::Control, create("half", b"2"), soon()).await;
    assert!(matches!(result, Err(ProposeError::Stopped(_))), "{result:?}");
    raft.shutdown().await;

    let recorder = Arc::new(Recorder::default());
    // Only the log: the vote of a new term would sync the same files.
    let store = store_options(Disk::seen_by(recorder.clone()), &options(&dir), sealer());
    let log = crate::log::open(store).await.unwrap().log;
    let steps = short(&recorder.steps());
    let wanted = [(Step::SyncData, "db"), (Step::Write, "manifest"), (Step::SyncData, "manifest")];
    let mut rest = steps.iter();
    for (step, name) in wanted {
        assert!(rest.any(|it| *it == (step, name.into())), "{step:?} {name} not in {steps:?}");
    }
    assert_eq!(log.last(), raft.0.log.last());
    log.close().await;

    // The entry was read after the restart, so its loss must be detected.
    std::fs::remove_dir_all(dir.join("raft/log")).unwrap();
    copy(&home.path().join("before"), &dir.join("raft/log"));
    let refused = open(&recorder).await.unwrap_err().to_string();
    assert!(refused.contains("raft/log/db is damaged: "), "{refused}");
}
