//! The catalog with real files.

use std::collections::BTreeSet;

use swarm_log_writer::dir::Bounds;
use tempfile::TempDir;

use super::*;
use crate::LogQuery;
use crate::logs::tests::{numbered, numbers};

/// Bytes of a log with a few lines: its directory, record, segment and index.
const SMALL: u64 = 16 << 10;

struct Node(TempDir, Catalog);

impl Node {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let catalog = Catalog::new(dir.path());
        Self(dir, catalog)
    }

    /// Starts the task `STACK_SERVICE.NUMBER`. Line N has the time N seconds.
    fn start(&self, id: &str, lines: i64) {
        let prefix = |end| id.split(end).next().unwrap().to_owned();
        let owner = LogOwner {
            node: "n".into(),
            stack: prefix('_'),
            service: prefix('.'),
            ..LogOwner::default()
        };
        let dir = self.0.path().join(id);
        std::fs::create_dir(&dir).unwrap();
        self.1.register(id, &LogOrigin { owner, ..LogOrigin::default() }).unwrap();
        numbered(&dir, Bounds { max_bytes: 1 << 20, max_files: 5, reserve: 0 }, lines);
    }

    fn complete(&self, id: &str, lines: i64) {
        self.start(id, lines);
        self.1.release(id).unwrap();
    }

    fn crash(&self, id: &str, lines: i64) {
        self.complete(id, lines);
        self.1.mark_crashes(vec![id.into()]).unwrap();
    }

    fn restart(&mut self, containers: &[&str]) {
        self.1 = Catalog::new(self.0.path());
        self.1.load(&BTreeSet::from_iter(containers.iter().map(ToString::to_string))).unwrap();
    }

    fn ids(&self) -> Vec<String> {
        self.1.list(&|_| true).0.into_iter().map(|log| log.id).collect()
    }
}

#[test]
fn crash_loop_evicts_only_itself_and_first_crashes_last() {
    let mut node = Node::new();
    node.complete("a_db.1", 1);
    for run in 1..=8 {
        let end = if run == 4 { Node::complete } else { Node::crash };
        end(&node, &format!("a_web.{run}"), run + 1);
    }
    node.restart(&[]);

    node.1.evict(4 * SMALL, 0).unwrap();

    node.restart(&[]);
    assert_eq!(node.ids(), ["a_db.1", "a_web.1", "a_web.5", "a_web.8"]);
    let gaps = node.1.list(&|_| true).1;
    let gaps = Vec::from_iter(gaps.iter().map(|it| (it.owner.service.as_str(), it.to_ns)));
    assert_eq!(gaps, [("a_web", 7_000_000_000)]);
}

#[test]
fn stack_gains_no_share_by_many_services() {
    let node = Node::new();
    ["a_db.1", "a_db.2"].iter().for_each(|id| node.complete(id, 1));
    (0..9).for_each(|service| node.complete(&format!("b_{service}.1"), 2));

    node.1.evict(5 * SMALL, 0).unwrap();

    assert_eq!(node.ids().len(), 5);
    assert_eq!(node.ids()[..2], ["a_db.1", "a_db.2"]);
}

#[test]
fn log_above_the_limit_keeps_its_end() {
    let node = Node::new();
    node.crash("a_web.1", 10_000);
    let dir = node.0.path().join("a_web.1");

    for limit in [2 << 20, 300 << 10] {
        node.1.evict(limit, 0).unwrap();

        let lines = numbers(&dir, &LogQuery::default());
        assert_eq!(lines, Vec::from_iter(lines[0]..10_000));
        assert!((limit / 4..=limit).contains(&trim::size(&dir).unwrap()));
        let last_deleted = Timestamp(0).after(Duration::from_secs(lines[0] - 1));
        assert_eq!(node.1.list(&|_| true).0[0].cut_at, Some(last_deleted));
        assert_eq!(numbers(&dir, &LogQuery { tail: Some(1), ..LogQuery::default() }), [9999]);
    }
}

#[test]
fn age_and_another_cluster_end_retained_logs_only() {
    let mut node = Node::new();
    node.start("a_runs.1", 1);
    node.start("a_interrupted.1", 1);
    node.complete("a_silent.1", 0);
    node.complete("a_young.1", 9);
    node.restart(&["a_runs.1"]);

    node.1.expire(Some("n"), Timestamp(5_000_000_000)).unwrap();
    assert_eq!(node.ids(), ["a_runs.1", "a_young.1"]);

    node.1.expire(Some("other"), Timestamp(0)).unwrap();
    assert_eq!(node.ids(), ["a_runs.1"]);
    assert_eq!(node.0.path().read_dir().unwrap().count(), 1);
}

#[test]
fn short_disk_takes_the_oldest_log_before_the_reserve_is_reached() {
    let node = Node::new();
    (1..=3).for_each(|run| node.complete(&format!("a_web.{run}"), run));
    let space = |free, inodes| Space { free, used: 0, inodes };

    node.1.evict(1 << 20, shortage(space(1400, None), 1000)).unwrap();

    assert_eq!(node.ids(), ["a_web.2", "a_web.3"]);
    assert_eq!(shortage(space(1500, None), 1000), 0);
    assert!(shortage(space(1500, Some(INODE_RESERVE)), 1000) > 0);
}
