//! A real Docker Engine with its own containerd, in network and mount namespaces of its own.

use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use node_test::{Netns, program, until};
use tempfile::TempDir;
use testbed::Containerd;

use crate::http;

/// Which Docker Engine. `need_dockerd` of `scripts/lib.sh` unpacks them.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Release {
    /// 26.1, of Debian 13.
    Stable,
    /// 28.5 or later, of Debian sid.
    Newer,
}

impl Release {
    /// The version of the API at which both daemons are called.
    pub(crate) fn api(self) -> &'static str {
        match self {
            Self::Stable => "1.45",
            Self::Newer => "1.51",
        }
    }

    fn root(self) -> PathBuf {
        let suite = match self {
            Self::Stable => "trixie",
            Self::Newer => "sid",
        };
        let root = program().ancestors().nth(2).unwrap().join("dockerd").join(suite);
        let is_unpacked = root.join("usr/sbin/dockerd").exists();
        assert!(is_unpacked, "{} is missing: run `scripts/test [--long] parity`", root.display());
        root
    }
}

/// Dropping it ends the daemon, its containerd and its containers.
pub(crate) struct Dockerd {
    daemon: Child,
    _containerd: Containerd,
    pub(crate) netns: Netns,
    pub(crate) dir: TempDir,
}

impl Dockerd {
    pub(crate) fn start(release: Release) -> Self {
        // `scripts/test` removes what a killed test left: it finds the process id in the name.
        let prefix = format!("sn{}-", std::process::id());
        let dir = tempfile::Builder::new().prefix(&prefix).tempdir_in("/var/tmp").unwrap();
        let (netns, root) = (Netns::new(), release.root());
        link_programs(&root, &dir.path().join("bin"));
        let (containerd, daemon) = netns.run(|| {
            isolate_mounts(dir.path(), &root);
            let containerd = Containerd::start(&dir.path().join("c"));
            let daemon = spawn(dir.path(), &containerd);
            (containerd, daemon)
        });
        let dockerd = Self { daemon, _containerd: containerd, netns, dir };
        until("dockerd answers", || {
            let log = || fs::read_to_string(dockerd.dir.path().join("log")).unwrap_or_default();
            let ping = http::Request::new("GET", "/_ping").send(&dockerd.socket());
            ping.map(drop).map_err(|why| format!("{why}\n{}", log()))
        });
        dockerd
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.path().join("docker.sock")
    }
}

impl Drop for Dockerd {
    fn drop(&mut self) {
        let _ = self.daemon.kill();
        let _ = self.daemon.wait();
    }
}

/// Fills a folder for `PATH` with the programs that dockerd calls.
fn link_programs(root: &Path, bin: &Path) {
    fs::create_dir(bin).unwrap();
    for (name, path) in [
        ("dockerd", "usr/sbin/dockerd"),
        ("docker-proxy", "usr/sbin/docker-proxy"),
        ("docker-init", "usr/bin/tini-static"),
    ] {
        symlink(root.join(path), bin.join(name)).unwrap();
    }
    let (root, architecture) = (root.display(), std::env::consts::ARCH);
    let libraries = format!("{root}/usr/lib/{architecture}-linux-gnu");
    for name in ["iptables", "ip6tables"] {
        let script = format!(
            "#!/bin/sh\nLD_LIBRARY_PATH='{libraries}' XTABLES_LIBDIR='{libraries}/xtables' \
             exec '{root}/usr/sbin/xtables-legacy-multi' {name} \"$@\"\n"
        );
        fs::write(bin.join(name), script).unwrap();
        fs::set_permissions(bin.join(name), fs::Permissions::from_mode(0o755)).unwrap();
    }
}

/// Moves the calling thread into a new mount namespace, with `/run` and the daemons' data in memory.
fn isolate_mounts(dir: &Path, programs: &Path) {
    let propagate =
        |how| mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | how, None::<&str>);
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    propagate(MsFlags::MS_PRIVATE).unwrap();
    // Copies of the mounts of other tests would keep their network namespaces and loop devices alive.
    let mounts = fs::read_to_string("/proc/thread-self/mounts").unwrap();
    for point in mounts.lines().filter_map(|line| line.split(' ').nth(1)) {
        let of_tests = ["/var/tmp/", "/tmp/", "/var/lib/swarm", "/run/swarm", "/run/netns"];
        if of_tests.iter().any(|it| point.starts_with(it)) && !programs.starts_with(point) {
            let _ = umount2(point, MntFlags::MNT_DETACH);
        }
    }
    for point in [PathBuf::from("/run"), dir.join("data"), dir.join("c/root")] {
        fs::create_dir_all(&point).unwrap();
        mount(Some("tmpfs"), &point, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
    }
    propagate(MsFlags::MS_SHARED).unwrap();
}

fn spawn(dir: &Path, containerd: &Containerd) -> Child {
    // Else dockerd reads the settings of a Docker Engine that is installed on this host.
    fs::write(dir.join("daemon.json"), "{}").unwrap();
    let path = format!("{}/bin:{}", dir.display(), std::env::var("PATH").unwrap());
    let mut command = Command::new(dir.join("bin/dockerd"));
    command.env("PATH", path).arg(format!("--host=unix://{}/docker.sock", dir.display()));
    command.arg("--config-file").arg(dir.join("daemon.json"));
    command.arg("--data-root").arg(dir.join("data"));
    command.arg("--containerd").arg(containerd.socket());
    command.args(["--cgroup-parent", &containerd.cgroup_parent()]);
    command.args(["--exec-opt", "native.cgroupdriver=cgroupfs"]);
    let log = File::create(dir.join("log")).unwrap();
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().unwrap()
}
