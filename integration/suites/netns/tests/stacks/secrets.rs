//! The data of a secret is nowhere but in the memory of those who need it.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::process::Command;

use netns_test::Cluster;

use crate::files::Folder;

/// Halves of the secret, so that the test's own files do not hold it whole.
const CANARY: [&str; 2] = ["canary-5c1f0e", "9d27ab44-secret"];
/// Bytes that are read of a process at a time.
const CHUNK: usize = 1 << 20;

#[test]
#[ignore = "needs root"]
fn story_no_clear_byte_of_a_secret_is_on_disks_in_output_or_in_other_nodes() {
    let cluster = Cluster::up(2);
    cluster.load_image();
    let folder = Folder::new(&cluster, "m1");
    folder.write(
        "a.yaml",
        "services: {a: {image: 'busybox:test', command: sleep 1000000, secrets: [key], deploy:
         {placement: {constraints: ['node.hostname==w1']}}}}
secrets: {key: {environment: CANARY}}",
    );
    let canary = CANARY.concat();
    let deploy = ["stack", "deploy", "-c", "a.yaml", "--detach=false", "s"];
    let deployed = folder.command(&deploy).env("CANARY", &canary).output().unwrap();
    assert!(deployed.status.success(), "{deployed:?}");

    let read = folder.swarm(&["exec", "s_a.1", "cat", "/run/secrets/key"]);
    assert_eq!(read.ok(), canary);
    for output in [
        folder.swarm(&["secret", "inspect", "s_key"]),
        folder.swarm(&["service", "inspect", "s_a"]),
        folder.swarm(&["task", "inspect", "s_a.1"]),
    ] {
        assert!(!output.to_string().contains(&canary), "{output}");
    }
    // Mounts are left out: the task's own memory has the secret.
    let search = "find \"$0\" -xdev -type f -exec grep -lF -e \"$1\" {} +";
    let found = Command::new("sh").args(["-c", search]).arg(cluster.dir()).arg(&canary).output();
    assert_eq!(String::from_utf8_lossy(&found.unwrap().stdout), "", "files with the secret");
    assert!(holds(&cluster, "w1", &canary), "the search does not see what is there");
    assert!(!holds(&cluster, "w2", &canary), "a node without a task has the secret");
}

/// Whether the memory of a node's daemon has the text.
fn holds(cluster: &Cluster, node: &str, text: &str) -> bool {
    let pid = cluster.status(node)["Pid"].as_u64().unwrap();
    let maps = fs::read_to_string(format!("/proc/{pid}/maps")).unwrap();
    let memory = File::open(format!("/proc/{pid}/mem")).unwrap();
    let area = |line: &str| {
        let (range, rest) = line.split_once(' ')?;
        let (from, to) = range.split_once('-')?;
        let number = |text| u64::from_str_radix(text, 16).ok();
        rest.starts_with("rw").then_some((number(from)?, number(to)?))
    };
    maps.lines().filter_map(area).any(|(from, to)| {
        // Chunks overlap, so that a text on their border is found.
        (from..to).step_by(CHUNK).any(|at| {
            let length = (CHUNK as u64 + 256).min(to - at);
            let mut bytes = vec![0; usize::try_from(length).unwrap()];
            let read = memory.read_at(&mut bytes, at).unwrap_or(0);
            // The allocator reserves a GiB that it has not touched. Comparing is faster than searching.
            bytes[..read] != vec![0_u8; read]
                && bytes[..read].windows(text.len()).any(|part| part == text.as_bytes())
        })
    })
}
