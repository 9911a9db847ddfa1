//! The records of attachments: one file each, named `CONTAINER:INTERFACE`.
//!
//! The files are in the run directory, so a reboot loses them with the namespaces. `swarm-cni` removes
//! a file when it finds no daemon.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use prost::Message;
use swarm_disk::{AtomicWrite, Durability};
use swarm_net::netns;
use swarm_proto::{field, v1};
use swarm_types::TaskId;
use tokio::sync::watch;
use tokio::time::sleep;

/// Directory of the files, below the run directory.
const DIR: &str = "attachments";
/// Interval between two checks whether a container still exists.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Longest id of a container. The id and the interface together are the name of a file.
const MAX_CONTAINER_ID_LEN: usize = 200;

/// A container and the name of its link. CNI runtimes identify an attachment by these two.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Key(String);

impl Key {
    /// `None` if the id or the interface cannot be part of a file name.
    pub(crate) fn of(container: &str, interface: &str) -> Option<Self> {
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'/' | b':');
        let begins = container.bytes().next().is_some_and(|byte| byte.is_ascii_alphanumeric());
        let is_named =
            begins && container.len() <= MAX_CONTAINER_ID_LEN && container.bytes().all(is_plain);
        let has_link = (1..16).contains(&interface.len()) && interface.bytes().all(is_plain);
        (is_named && has_link).then(|| Self(format!("{container}:{interface}")))
    }
}

/// A record with its task.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Record {
    pub(crate) task: TaskId,
    pub(crate) request: v1::AttachmentSettings,
    /// Inode number of the network namespace. Another namespace can later have the same path.
    pub(crate) netns: u64,
}

impl Record {
    /// Whether the container belongs to this node, and no other program runs it. Its link is part of its
    /// own network then, and the record lasts until it leaves the network.
    pub(crate) fn is_own(&self) -> bool {
        self.request.interface.is_empty()
    }

    /// Whether the network namespace of the container still exists.
    fn lasts(&self) -> bool {
        self.is_own() || netns::number(Path::new(&self.request.netns)) == Some(self.netns)
    }

    pub(super) fn key(&self) -> Option<Key> {
        let request = &self.request;
        if !self.is_own() {
            return Key::of(&request.container, &request.interface);
        }
        let is_plain = |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'/' | b':');
        let has_name = (1..=MAX_CONTAINER_ID_LEN).contains(&request.network.len());
        (has_name && request.network.bytes().all(is_plain))
            .then(|| Key(format!("{}:{}", request.container, request.network)))
    }
}

/// The records of a node. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Records {
    dir: PathBuf,
    /// Notified when a record is removed.
    removed: watch::Sender<()>,
}

impl Records {
    pub(crate) fn new(run_dir: &Path) -> Self {
        Self { dir: run_dir.join(DIR), removed: watch::Sender::default() }
    }

    /// Writes a record in place of an earlier one.
    pub(crate) fn keep(&self, key: &Key, record: &Record) -> io::Result<()> {
        let bytes = v1::AttachmentRecord {
            settings: Some(record.request.clone()),
            task: field::put_id(record.task),
            netns_number: record.netns,
        };
        fs::create_dir_all(&self.dir)?;
        // No key has a name of this form.
        let draft = self.dir.join(format!("{}.new", record.task));
        let write = AtomicWrite { draft: &draft, mode: 0o666, durability: Durability::None };
        write.replace(&self.dir.join(&key.0), &bytes.encode_to_vec())
    }

    /// `None` if there is no record, or if a newer version wrote it.
    pub(crate) fn get(&self, key: &Key) -> Option<Record> {
        read(&self.dir.join(&key.0))
    }

    /// Removes a record, which ends the attachment. `Ok` if there is no record.
    pub(crate) fn remove(&self, key: &Key) -> io::Result<()> {
        match fs::remove_file(self.dir.join(&key.0)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        self.removed.send_replace(());
        Ok(())
    }

    /// Removes the record of a task that has ended.
    pub(crate) fn forget(&self, task: TaskId) -> io::Result<()> {
        let records = self.all().into_iter().filter(|record| record.task == task);
        records.filter_map(|record| record.key()).try_for_each(|key| self.remove(&key))
    }

    pub(crate) fn all(&self) -> Vec<Record> {
        let files = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let records = files.filter(|file| file.file_name().as_encoded_bytes().contains(&b':'));
        records.filter_map(|file| read(&file.path())).collect()
    }

    /// The records of a container of this node.
    pub(crate) fn of_container(&self, container: TaskId) -> Vec<Record> {
        let mut records = self.all();
        records.retain(|it| it.is_own() && it.request.container == container.as_str());
        records
    }

    /// The record of a task whose container still exists.
    pub(crate) fn of(&self, task: TaskId) -> Option<Record> {
        self.all().into_iter().find(|record| record.task == task && record.lasts())
    }

    /// Resolves when the record of a task was removed, or when its container is gone.
    pub(crate) async fn ended(&self, task: TaskId) {
        let mut removed = self.removed.subscribe();
        let Some(key) = self.of(task).and_then(|record| record.key()) else { return };
        while self.get(&key).is_some_and(|record| record.task == task && record.lasts()) {
            tokio::select! {
                () = sleep(POLL_INTERVAL) => {}
                // The sender is a part of `self`.
                _ = removed.changed() => {}
            }
        }
    }
}

fn read(path: &Path) -> Option<Record> {
    let bytes = fs::read(path).ok()?;
    let v1::AttachmentRecord { settings: request, task, netns_number } =
        v1::AttachmentRecord::decode(&*bytes).ok()?;
    Some(Record { task: field::id(&task, "task").ok()?, request: request?, netns: netns_number })
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;

    #[test]
    fn names_that_leave_the_directory_are_refused() {
        let is_key = |container: &str, interface: &str| Key::of(container, interface).is_some();

        assert!(is_key("default-web_1.x", "eth0"));
        for (container, interface) in
            [("", "eth0"), ("../x", "eth0"), ("a/b", "eth0"), ("a:b", "eth0"), ("a", "")]
        {
            assert!(!is_key(container, interface), "{container} {interface}");
        }
        assert!(!is_key(&"a".repeat(201), "eth0") && !is_key("a", &"e".repeat(16)));
    }

    #[tokio::test]
    async fn an_attachment_ends_with_its_record_or_its_namespace() {
        let dir = tempfile::tempdir().unwrap();
        let records = Records::new(dir.path());
        let own = "/proc/self/ns/net".to_owned();
        let mut ids = IdSource::seeded(1);
        let mut record = |container: &str, netns| Record {
            task: ids.draw(),
            request: v1::AttachmentSettings {
                container: container.to_owned(),
                interface: "eth0".to_owned(),
                netns: own.clone(),
                ..Default::default()
            },
            netns,
        };
        let there = netns::number(Path::new(&own)).unwrap();
        let alive = record("a", there);
        let lost = record("b", there + 1);
        let keys = ["a", "b"].map(|container| Key::of(container, "eth0").unwrap());
        records.keep(&keys[0], &alive).unwrap();
        records.keep(&keys[1], &lost).unwrap();

        assert_eq!(records.of(alive.task).as_ref(), Some(&alive));
        records.ended(lost.task).await;
        let ended = records.ended(alive.task);
        let remove = async { records.remove(&keys[0]).unwrap() };
        tokio::join!(ended, remove);
        assert_eq!(records.all(), [lost]);
    }
}
