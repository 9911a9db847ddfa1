//! Folders, file systems and containers for tests.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use swarm_storage::transfer::{Baseline, Destination, Folder, Mirror, Progress, Writers};
use tempfile::TempDir;

pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// Creates each kind of file that a copy must keep.
const ALL_KINDS: &str = "
mkdir -p deep/er empty; echo data > deep/er/file; ln deep/er/file link; echo x > acl
echo x > 'new\nline'; echo x > ./-dash; echo x > '#hash'; echo x > \"$(printf '\\377')\"
echo x > setuid; chown 1234:5678 setuid; chmod 6755 setuid; echo x > capable; chown 7 capable
ln -s /etc/shadow symlink; chown -h 12:34 symlink; mkfifo fifo; mknod device c 1 3
truncate -s 8M sparse; echo end >> sparse; touch -d @1000000000.123456789 setuid empty
chown 70:71 .; chmod 2750 .";

/// Lets user 1337 read.
pub(crate) const ACL: &[u8] = b"\x02\0\0\0\x01\0\x06\0\xff\xff\xff\xff\x02\0\x04\0\x39\x05\0\0\
    \x04\0\x04\0\xff\xff\xff\xff\x10\0\x04\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";

/// Runs a shell script in `folder`, and returns its output.
pub(crate) fn sh(folder: &Path, script: &str) -> Vec<u8> {
    let output = Command::new("sh").args(["-ec", script]).current_dir(folder).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

pub(crate) fn new_folder(parent: &Path, name: &str) -> PathBuf {
    let folder = parent.join(name);
    fs::create_dir(&folder).unwrap();
    folder
}

/// A source and a target in one temporary folder.
pub(crate) struct Folders {
    pub(crate) root: TempDir,
    pub(crate) source: PathBuf,
    pub(crate) target: PathBuf,
}

impl Folders {
    pub(crate) fn new() -> Self {
        Self::below(&std::env::temp_dir())
    }

    pub(crate) fn below(parent: &Path) -> Self {
        let root = tempfile::tempdir_in(parent).unwrap();
        let [source, target] = ["source", "target"].map(|name| new_folder(root.path(), name));
        Self { root, source, target }
    }

    /// Creates each kind of file and attribute in the source.
    pub(crate) fn fill(&self) {
        fill(&self.source);
    }

    pub(crate) fn mirror(&self, baseline: Baseline) -> Mirror {
        self.mirror_to(Folder(self.target.clone()), baseline)
    }

    /// Without a margin, the files that a test has just created count as old.
    pub(crate) fn mirror_to(&self, to: impl Destination + 'static, baseline: Baseline) -> Mirror {
        Mirror::new(self.source.clone(), Box::new(to), baseline, None, Progress::default())
            .with_ctime_margin(Duration::ZERO)
    }

    pub(crate) fn assert_equal(&self) {
        assert_equal(&self.source, &self.target);
    }
}

pub(crate) fn fill(folder: &Path) {
    sh(folder, ALL_KINDS);
    let net_raw = b"\x01\0\0\x02\0\x20\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
    set_attribute(folder, ".", "user.top", b"value");
    set_attribute(folder, "link", "user.long", &[7; 100]);
    set_attribute(folder, "acl", "system.posix_acl_access", ACL);
    set_attribute(folder, "deep", "system.posix_acl_default", ACL);
    set_attribute(folder, "capable", "security.capability", net_raw);
}

pub(crate) fn set_attribute(folder: &Path, path: &str, name: &str, value: &[u8]) {
    let flags = rustix::fs::XattrFlags::empty();
    rustix::fs::setxattr(folder.join(path), name, value, flags).unwrap();
}

#[track_caller]
pub(crate) fn assert_equal(source: &Path, target: &Path) {
    let source = describe(source);
    let target = describe(target);
    for path in source.keys().chain(target.keys()) {
        assert_eq!(source.get(path), target.get(path), "{path:?}");
    }
}

/// All that a copy must keep of each file.
pub(crate) fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let mut files = BTreeMap::new();
    let mut first_names = BTreeMap::new();
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        let name = path.strip_prefix(root).unwrap().to_owned();
        let stat = fs::symlink_metadata(&path).unwrap();
        let mut content = DefaultHasher::new();
        if stat.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            pending.sort();
        } else if stat.is_file() {
            (fs::read(&path).unwrap(), stat.blocks() * 1024 < stat.len()).hash(&mut content);
        }
        let identity = (first_names.entry(stat.ino()).or_insert(name.clone()), stat.rdev());
        let access = (stat.mode(), stat.uid(), stat.gid(), attributes(&path));
        let data = (content.finish(), fs::read_link(&path).ok(), stat.modified().unwrap());
        files.insert(name, format!("{identity:?} {access:?} {data:?}"));
    }
    files
}

fn attributes(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut buffer = [0; 1024];
    let length = rustix::fs::llistxattr(path, &mut buffer).unwrap();
    let names = String::from_utf8(buffer[..length].to_vec()).unwrap();
    let read = |name: &str| {
        let length = rustix::fs::lgetxattr(path, name, &mut buffer).unwrap();
        (name.to_owned(), buffer[..length].to_vec())
    };
    names.split_terminator('\0').map(read).collect()
}

/// A mounted file system.
pub(crate) struct Disk {
    _folder: TempDir,
    pub(crate) path: PathBuf,
}

impl Disk {
    pub(crate) fn tmpfs(options: &str) -> Self {
        Self::mount(&format!("mount -t tmpfs -o {options} tmpfs disk"))
    }

    pub(crate) fn btrfs(options: &str) -> Self {
        Self::mount(&format!(
            "truncate -s 128M image; mkfs.btrfs -q -m single image; mount -o {options} image disk"
        ))
    }

    fn mount(script: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        sh(folder.path(), &format!("mkdir disk; {script}"));
        Self { path: folder.path().join("disk"), _folder: folder }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.path).status();
    }
}

/// A cgroup hierarchy that can freeze.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Freezer {
    root: &'static str,
    file: &'static str,
    freeze: &'static str,
    thaw: &'static str,
}

/// The hierarchies of this host: v1 and v2 on a hybrid host.
pub(crate) fn freezers() -> Vec<Freezer> {
    let v1 = |root| Freezer { root, file: "freezer.state", freeze: "FROZEN", thaw: "THAWED" };
    let v2 = |root| Freezer { root, file: "cgroup.freeze", freeze: "1", thaw: "0" };
    let mut all = vec![v1("/sys/fs/cgroup/freezer"), v2("/sys/fs/cgroup/unified")];
    all.push(v2("/sys/fs/cgroup"));
    all.retain(|freezer| Path::new(freezer.root).join("cgroup.procs").exists());
    assert!(!all.is_empty());
    all
}

/// A process in a cgroup of its own.
pub(crate) struct Container {
    pub(crate) child: Child,
    cgroup: PathBuf,
    freezer: Freezer,
}

impl Container {
    pub(crate) fn idle(freezer: Freezer) -> Self {
        Self::start(freezer, &mut Command::new("cat"))
    }

    pub(crate) fn start(freezer: Freezer, command: &mut Command) -> Self {
        let child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        let cgroup = Path::new(freezer.root).join(format!("swarm-transfer-{}", child.id()));
        fs::create_dir(&cgroup).unwrap();
        fs::write(cgroup.join("cgroup.procs"), child.id().to_string()).unwrap();
        Self { child, cgroup, freezer }
    }

    pub(crate) fn writers(&self) -> Writers {
        Writers(vec![self.child.id()])
    }

    pub(crate) fn is_frozen(&self) -> bool {
        let state = fs::read_to_string(self.cgroup.join(self.freezer.file)).unwrap();
        state.trim() == self.freezer.freeze
    }

    pub(crate) fn pause(&self) {
        fs::write(self.cgroup.join(self.freezer.file), self.freezer.freeze).unwrap();
    }

    pub(crate) fn resume(&self) {
        fs::write(self.cgroup.join(self.freezer.file), self.freezer.thaw).unwrap();
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        self.resume();
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = fs::remove_dir(&self.cgroup);
    }
}

/// Runs a test of this binary as a child process, in which [`child_argument`] returns `argument`.
pub(crate) fn child_process(test: &str, argument: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--ignored", "--exact", test])
        .env("CHILD_ARGUMENT", argument)
        .stdout(Stdio::null());
    command
}

pub(crate) fn child_argument() -> Option<String> {
    std::env::var("CHILD_ARGUMENT").ok()
}

/// A turn that no other freeze waits for.
pub(crate) fn turn() -> swarm_storage::transfer::Turn {
    std::sync::Arc::new(())
}
