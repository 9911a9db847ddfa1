//! A real database for tests: Redis from Debian's packages.

use std::fs::{self, File};
use std::path::Path;

use mkimage::{App, Layers};
use nix::fcntl::{Flock, FlockArg};
use node_test::Node;
use testbed::Format;

/// Loads the image `redis:7`. Its archive is made once below the target folder, which takes 10 s or more.
pub(crate) fn load(node: &Node) {
    let archive = Path::new(env!("CARGO_TARGET_TMPDIR")).join("redis.tar");
    let lock = File::create(archive.with_extension("lock")).unwrap();
    let lock = Flock::lock(lock, FlockArg::LockExclusive).unwrap();
    if !archive.exists() {
        let image = App::Redis.image("redis:7", Layers::Plain).unwrap();
        let partial = archive.with_extension("partial");
        image.write(Format::DockerArchive, &mut File::create(&partial).unwrap()).unwrap();
        fs::rename(&partial, &archive).unwrap();
    }
    drop(lock);
    let _ = node.swarm(&["image", "load", "-i", archive.to_str().unwrap()]).ok();
}
