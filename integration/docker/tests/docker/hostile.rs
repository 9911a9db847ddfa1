//! Images and containers that attack their node.

use std::fs;
use std::os::unix::fs::symlink;

use docker_test::Docker;
use mkimage::{Config, Image, Layers, Tree};
use node_test::Node;

#[test]
fn hostile_containers_do_not_reach_their_node() {
    let node = Node::start();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    let (victim, links) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    fs::write(victim.path().join("ptmx"), "of the host").unwrap();
    symlink(victim.path(), links.path().join("dev")).unwrap();
    symlink("/dev", links.path().join("to-dev")).unwrap();
    let mut top = Tree::default();
    top.add_host(links.path(), "/").unwrap();
    let layers = vec![testbed::busybox_tree(), top];
    node.load(&Image::build("links:test", &Config::default(), layers, Layers::Plain).unwrap());
    let run = |flags: &[&str], script: &str| {
        docker.run(&[&["run"], flags, &["links:test", "sh", "-c", script]].concat())
    };

    let script = "test -c /dev/null -a ! -L /dev -a -f /.dockerenv && readlink /etc/mtab";
    assert_eq!(run(&["--name", "first"], script).ok(), "/proc/mounts");
    assert_eq!(fs::read_to_string(victim.path().join("ptmx")).unwrap(), "of the host");
    assert_eq!(fs::read_dir(victim.path()).unwrap().count(), 1);
    assert_eq!(docker.run(&["diff", "first"]).ok(), "");

    let _ = run(&["--rm", "-v", "devices:/v"], "ln -s /proc/version /v/null").ok();
    let refused = run(&["--rm", "-v", "devices:/dev"], "true");
    assert!(refused.code != Some(0) && refused.stderr.contains("a volume at /dev"), "{refused}");
    let _ = run(&["--rm", "-v", "devices:/to-dev"], "test -c /dev/null -a ! -L /dev/null").ok();
}
