//! A disk that others have filled.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use mkimage::{Config, Image, Layers, Tree};
use node_test::{Node, until};
use rustix::fs::statvfs;
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_remount, unmount};
use testbed::{Format, Front, Registry, busybox};

/// A node whose state is on a file system of 160 MB in memory.
struct Small {
    node: Node,
    state: PathBuf,
}

impl Small {
    fn founded() -> Self {
        let node = Node::start();
        // The image goes into containerd, which has a large disk.
        let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
        assert!(node.stop_daemon().success(), "{}", node.log());
        let state = node.dir().join("state");
        mount("tmpfs", &state, "tmpfs", MountFlags::empty(), c"size=160m").unwrap();
        node.start_daemon();
        let _ = node.swarm(&["init"]).ok();
        Self { node, state }
    }

    fn foreign(&self) -> PathBuf {
        self.state.join("foreign")
    }

    /// Takes every free block, as a container may.
    fn fill(&self) {
        let mut file = File::options().append(true).create(true).open(self.foreign()).unwrap();
        while file.write_all(&[1; 4096]).is_ok() {}
    }

    fn create(&self, name: &str) -> node_test::Ran {
        let line = ["service", "create", "-d", "--network", "host", "--name", name];
        self.node.swarm(&[&line[..], &["busybox:test", "sleep", "100000"]].concat())
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        let _ = unmount(&self.state, UnmountFlags::DETACH);
    }
}

#[test]
#[ignore = "needs root"]
fn manager_on_full_disk_reports_it_starts_and_removes_services() {
    let small = Small::founded();
    let node = &small.node;
    let _ = small.create("old").ok();
    let _ = node.running("old", 1);
    // The disk is smaller than the reserve, and archives are unpacked there.
    let loaded = node.swarm(&["image", "load", "-i", &node.archive(Format::Oci)]);
    assert!(loaded.refusal().contains("not enough disk space: the archive"), "{loaded}");

    small.fill();
    let refused = until("new services are refused", || match small.create("new") {
        ran if ran.code == Some(0) => {
            let _ = node.swarm(&["service", "rm", "new"]).ok();
            Err(ran.to_string())
        }
        ran => Ok(ran),
    });
    assert!(refused.refusal().contains("the disk of node"), "{refused}");
    until("containers are refused", || {
        small.fill();
        let ran = node.swarm(&["run", "--rm", "busybox:test", "true"]);
        let is_refused = ran.code == Some(125) && ran.stderr.contains("free space on the disk");
        if is_refused { Ok(()) } else { Err(ran.to_string()) }
    });
    until("`node ls` names the node", || match node.swarm(&["node", "ls"]) {
        ran if ran.stderr.contains("the disk is full") => Ok(()),
        ran => Err(ran.to_string()),
    });

    node.kill_daemon();
    let left = small.state.join("spool/swarm-load-1");
    fs::create_dir(&left).unwrap();
    small.fill();
    node.start_daemon();
    assert!(!left.exists(), "parts of an archive stay after a kill");
    small.fill();
    assert_eq!(node.running("old", 1).len(), 1);
    let _ = node.swarm(&["service", "rm", "old"]).ok();
    until("the task is gone", || match node.swarm(&["ps", "-q"]) {
        ran if ran.ok().is_empty() => Ok(()),
        ran => Err(ran.to_string()),
    });
    // The node removes the container after the managers removed the task.
    until("the image is removed", || match node.swarm(&["image", "rm", "busybox:test"]) {
        ran if ran.code == Some(0) => Ok(()),
        ran => Err(ran.to_string()),
    });

    fs::remove_file(small.foreign()).unwrap();
    until("there is room again", || match small.create("new") {
        ran if ran.stderr.contains("the disk of node") => Err(ran.to_string()),
        ran => Ok(ran),
    });
}

/// A node whose images are on a file system of their own. Its clock is two hours ahead, because a
/// node keeps images that came within the last hour.
struct ImageDisk {
    node: Node,
    root: PathBuf,
}

impl ImageDisk {
    fn founded() -> Self {
        let node = Node::start();
        assert!(node.stop_daemon().success(), "{}", node.log());
        let root = node.dir().join("c/root");
        // A node removes images when less than 1 GiB is free. The end of containerd unmounts it.
        mount("tmpfs", &root, "tmpfs", MountFlags::empty(), c"size=2g").unwrap();
        node.restart_containerd();
        node.set_clock(Duration::from_secs(2 * 3600));
        node.start_daemon();
        // The containers of old tasks would keep their image.
        let _ = node.swarm(&["init", "--task-history-limit", "0"]).ok();
        Self { node, root }
    }

    /// Gives the file system a `size` that depends on its use, while no daemon runs. Returns the images
    /// that the daemon removed by itself until then.
    fn shrink(&self, size: fn(u64) -> u64) -> Vec<String> {
        assert!(self.node.stop_daemon().success(), "{}", self.node.log());
        let found = statvfs(&self.root).unwrap();
        let used = (found.f_blocks - found.f_bfree) * found.f_frsize;
        let size = format!("size={}", size(used));
        mount_remount(&self.root, MountFlags::empty(), size).unwrap();
        let log = self.node.log();
        self.node.start_daemon();
        let removed = log.lines().filter(|line| line.contains("removed: the disk is nearly full"));
        removed.filter_map(|line| line.split('"').nth(1)).map(str::to_owned).collect()
    }

    fn images(&self) -> Vec<String> {
        let listed = self.node.swarm(&["image", "ls", "--format", "{{.Repository}}:{{.Tag}}"]);
        let mut images: Vec<_> = listed.ok().lines().map(str::to_owned).collect();
        images.sort_unstable();
        images
    }

    fn await_removal(&self, image: &str) {
        until("the image is removed", || match self.images() {
            images if images.iter().any(|it| it == image) => Err(format!("{images:?}")),
            _ => Ok(()),
        });
    }
}

/// An image with a file of 6 MB.
fn large(name: &str) -> Image {
    let mut tree = Tree::default();
    tree.add_file("/data", 0o644, name.bytes().cycle().take(6 << 20).collect());
    Image::build(name, &Config::default(), vec![tree], Layers::Plain).unwrap()
}

#[test]
#[ignore = "needs root"]
fn filling_disk_loses_the_oldest_pulled_image_that_nothing_needs() {
    let disk = ImageDisk::founded();
    let node = &disk.node;
    let dir = node.dir().join("registry");
    fs::create_dir(&dir).unwrap();
    let label = |tag: &str| [("release".to_owned(), tag.to_owned())].into();
    let web = |tag: &str| {
        let config = Config { labels: label(tag), ..Config::default() };
        busybox(&format!("web:{tag}"), &config, Layers::Gzip)
    };
    let registry = node.netns().run(|| {
        let registry = Registry::start(&dir, &Front::default());
        for (name, image) in [("old", large("old:1")), ("late", large("late:1"))] {
            image.push(&registry.host(), name, "1").unwrap();
        }
        ["1", "2"].iter().for_each(|tag| web(tag).push(&registry.host(), "web", tag).unwrap());
        registry
    });
    let full = |name: &str| format!("{}/{name}", registry.host());
    let old = full("old:1");
    let late = full("late:1");
    let webs = [full("web:1"), full("web:2")];
    node.load(&large("built:1"));
    for image in [&old, &late] {
        let _ = node.swarm(&["image", "pull", image]).ok();
    }
    node.serve_image("web", &["--network", "host"], &webs[0], &["sleep", "100000"]);
    let _ = node.running("web", 1);
    let _ = node.swarm(&["service", "update", "--image", &webs[1], "web"]).ok();
    until("only the new container is there", || match node.containers() {
        left if left.len() == 1 => Ok(()),
        left => Err(format!("{left:?}")),
    });

    let just_short = |used| used + (1 << 30) - (4 << 20);
    assert_eq!(disk.shrink(just_short), [""; 0]);
    disk.await_removal(&old);
    assert_eq!(
        disk.shrink(just_short),
        [old.as_str()],
        "there was room again after the oldest image"
    );
    disk.await_removal(&late);
    assert_eq!(disk.shrink(|used| used * 10 / 9), [old, late]);

    let warned = until("`node ls` names the loaded image", || match node.swarm(&["node", "ls"]) {
        ran if ran.stderr.contains("nothing uses docker.io/library/built:1;") => Ok(ran),
        ran => Err(ran.to_string()),
    });
    // Specs name the digest that the tag had, so the node has these images under no tag.
    let present = full("web:<none>");
    let previous = full("web:<none>");
    assert_eq!(disk.images(), [present, previous, "built:1".to_owned()]);

    let remove = |words: &[&str]| node.swarm(&[words, &["docker.io/library/built:1"]].concat());
    let _ = warned.follow("image rm", remove).ok();
    until("less than 80 % are in use", || match statvfs(&disk.root).unwrap() {
        found if found.f_bfree * 5 > found.f_blocks => Ok(()),
        found => Err(format!("{} of {} blocks are free", found.f_bfree, found.f_blocks)),
    });
}
