//! The model of Docker Hub in `integration/tools/hub`, in plain HTTP.

use std::fs::{self, File};
use std::net::IpAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use mkimage::{Format, Image};
use tempfile::{NamedTempFile, TempDir};
use testkit::Wait;

const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../hub");
const START: Duration = Duration::from_secs(120);

/// A registry with a token service, a CDN, a rate limit and logins that expire. Stopped when dropped.
///
/// All methods panic if the model fails.
#[derive(Debug)]
pub struct Hub {
    child: Child,
    host: String,
    store: TempDir,
}

impl Hub {
    /// Starts the model on a free port of `ip`, with a folder of its own in `dir`. Returns when it listens.
    #[must_use]
    pub fn start(dir: &Path, ip: IpAddr) -> Self {
        let store = TempDir::new_in(dir).unwrap_or_else(|why| panic!("make a folder: {why}"));
        let mut command = Command::new(PROGRAM);
        command.arg("serve").arg(store.path()).arg(format!("{ip}:0"));
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn();
        let child = child.unwrap_or_else(|why| panic!("start {PROGRAM}: {why}"));
        let ready = store.path().join("ready");
        let mut hub = Self { child, host: String::new(), store };
        hub.host = Wait::at_most(START)
            .until("the hub listens", || fs::read_to_string(&ready).map_err(|it| it.to_string()));
        hub
    }

    /// `IP:PORT`, the first part of its images' names.
    #[must_use]
    pub fn host(&self) -> String {
        self.host.clone()
    }

    /// Publishes an image as `REPOSITORY:TAG`, or moves that tag. Returns the digest of its index.
    pub fn publish(&self, name: &str, image: &Image) -> String {
        let archive = NamedTempFile::new_in(self.store.path());
        let archive = archive.unwrap_or_else(|why| panic!("make an archive: {why}"));
        let file: &File = archive.as_file();
        image.write(Format::Oci, file).unwrap_or_else(|why| panic!("write {name}: {why}"));
        self.run("publish", &[name, &archive.path().to_string_lossy()])
    }

    /// Makes `USER/*` private, and returns another password for that user.
    pub fn login(&self, user: &str) -> String {
        self.run("login", &[user])
    }

    /// Refuses all passwords and tokens that the user has got so far.
    pub fn expire(&self, user: &str) {
        self.run("expire", &[user]);
    }

    /// Answers each GET of a manifest with 429.
    pub fn limit(&self) {
        self.run("limit", &["on"]);
    }

    /// Ends [`Self::limit`].
    pub fn lift_limit(&self) {
        self.run("limit", &["off"]);
    }

    /// One line for each request so far: `CLIENT METHOD HOST PATH STATUS`.
    #[must_use]
    pub fn requests(&self) -> String {
        let log = fs::read_to_string(self.store.path().join("requests.log"));
        log.unwrap_or_else(|why| panic!("read the requests: {why}"))
    }

    fn run(&self, command: &str, arguments: &[&str]) -> String {
        let ran =
            Command::new(PROGRAM).arg(command).arg(self.store.path()).args(arguments).output();
        let ran = ran.unwrap_or_else(|why| panic!("run {PROGRAM}: {why}"));
        assert!(ran.status.success(), "hub {command}: {}", String::from_utf8_lossy(&ran.stderr));
        String::from_utf8_lossy(&ran.stdout).trim().to_owned()
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
