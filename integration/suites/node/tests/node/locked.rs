//! Autolock: a manager that was restarted waits for its key, and its tasks do not.

use std::io::Write;
use std::process::Stdio;

use node_test::{Node, Ran, until};
use swarm_crypto::Credentials;
use swarm_crypto::ca::CertificateFiles;
use swarm_proto::v1;
use swarm_proto::v1::control_client::ControlClient;
use tonic::Code;

use crate::managers::join;
use crate::workers::founded;

/// Runs `swarm unlock` with the key as its input.
pub(crate) fn unlock(node: &Node, key: &str) -> Ran {
    let mut command = node.command(&["unlock"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(format!("{key}\n").as_bytes()).unwrap();
    Ran::new("swarm unlock".to_owned(), &child.wait_with_output().unwrap())
}

fn output_of(node: &Node, words: &[&str]) -> String {
    node.swarm(words).ok().to_owned()
}

/// The encryption of the key file, or `clear`.
fn lock(node: &Node) -> String {
    let file = std::fs::read_to_string(node.dir().join("state/certificates/raft.key")).unwrap();
    let words: Vec<&str> = file.lines().nth(1).unwrap().split(' ').collect();
    words[2..words.len() - 1].join(" ")
}

/// Waits until the store needs no key any more but the one with that number.
fn has_only_key(node: &Node, number: u32) {
    let wanted = format!("key {number}");
    until(&format!("the store is under {wanted} alone"), || {
        let file = std::fs::read_to_string(node.dir().join("state/certificates/raft.key")).unwrap();
        let word = |line: &str| line.split(' ').take(2).collect::<Vec<_>>().join(" ");
        let keys: Vec<_> =
            file.lines().filter(|line| line.contains(" wrapped ")).map(word).collect();
        if keys == [wanted.clone()] { Ok(()) } else { Err(format!("{keys:?}")) }
    });
}

/// Kills the node, which may just be sealing its store with the second key, and starts it again.
/// Returns the number of the key that it ends with: what was cut off is followed by another.
fn killed_while_it_seals(node: &Node) -> u32 {
    node.kill_daemon();
    let file = std::fs::read_to_string(node.dir().join("state/certificates/raft.key")).unwrap();
    node.start_daemon();
    if file.contains("\npending ") { 3 } else { 2 }
}

/// Waits until the key file has followed the cluster away from `before`.
pub(crate) fn followed(node: &Node, before: &str) -> String {
    until("the key file follows", || match lock(node) {
        now if now == before => Err(now),
        now => Ok(now),
    })
}

fn state(node: &Node) -> String {
    output_of(node, &["info", "--format", "{{.Swarm.LocalNodeState}}"])
}

fn ready(node: &Node) {
    until("the node is ready", || match node.swarm(&["node", "ls"]) {
        ran if ran.code == Some(0) && ran.stdout.contains("Ready") => Ok(()),
        ran => Err(ran.to_string()),
    });
}

#[test]
#[ignore = "needs root"]
fn a_restarted_manager_is_locked_until_the_right_key_and_its_tasks_run_on() {
    let node = Node::ready();
    let line = ["service", "create", "-d", "--name", "web", "--replicas", "2"];
    let command = ["--network", "host", "busybox:test", "sleep", "100000"];
    let _ = node.swarm(&[&line[..], &command].concat()).ok();
    let before = node.running("web", 2);
    let processes = node.processes();
    assert_eq!(lock(&node), "clear");
    assert!(node.swarm(&["unlock-key"]).stderr.contains("no unlock key is set"));

    let output = output_of(&node, &["update", "--autolock"]);
    let right = output_of(&node, &["unlock-key", "-q"]);
    assert!(output.starts_with("Swarm updated.\n") && output.contains(&format!("\n    {right}\n")));
    followed(&node, "clear");
    assert_eq!(unlock(&node, &right).stderr.trim(), "this node is not locked");
    let last = killed_while_it_seals(&node);

    assert_eq!(state(&node), "locked");
    let refused = node.swarm(&["service", "ls"]);
    assert!(refused.stderr.contains("Swarm is encrypted and needs to be unlocked"), "{refused}");
    assert!(node.swarm(&["leave"]).stderr.contains("--force"));
    let wrong = format!("SWMKEY-1-{}", "A".repeat(43));
    let refused = unlock(&node, &wrong);
    assert!(refused.code != Some(0) && refused.stderr.contains("invalid key"), "{refused}");
    assert!(unlock(&node, "secret").stderr.contains("invalid unlock key"));
    assert_eq!((state(&node), node.processes()), ("locked".to_owned(), processes.clone()));

    let unlocked = unlock(&node, &right);
    assert_eq!((unlocked.code, unlocked.stdout.as_str()), (Some(0), ""), "{unlocked}");
    ready(&node);
    assert_eq!(state(&node), "active");
    assert_eq!((node.running("web", 2), node.processes()), (before.clone(), processes.clone()));
    has_only_key(&node, last);
    node.kill_daemon();
    node.start_daemon();
    assert_eq!(unlock(&node, &right).code, Some(0));
    assert_eq!((node.running("web", 2), node.processes()), (before, processes));

    node.kill_daemon();
    node.start_daemon();
    // There is nobody who counts it.
    assert_eq!(node.swarm(&["leave", "--force"]).ok(), "Node left the cluster.");
}

#[test]
#[ignore = "needs root"]
fn unlock_key_rotation_replaces_key_and_disabling_decrypts_file() {
    let node = Node::start();
    let output = output_of(&node, &["init", "--autolock"]);
    let first = output_of(&node, &["unlock-key", "-q"]);
    assert!(output.contains(&first), "{output}");
    let under = lock(&node);
    assert!(under.starts_with("wrapped "), "{under}");

    let second = output_of(&node, &["unlock-key", "--rotate", "-q"]);
    assert_ne!(first, second);
    assert_ne!(lock(&node), under, "the keys on disk are under the second one");
    let under = lock(&node);
    // Whenever it stops after that, the new key opens it.
    let last = killed_while_it_seals(&node);
    let info = output_of(&node, &["info"]);
    assert!(info.contains("The unlock key that you saved is enough"), "{info}");
    assert!(unlock(&node, &first).stderr.contains("invalid key"));
    assert_eq!(unlock(&node, &second).code, Some(0));
    ready(&node);
    has_only_key(&node, last);

    let _ = node.swarm(&["update", "--autolock=false"]).ok();
    assert_eq!(followed(&node, &under), "clear");
    assert!(node.swarm(&["unlock-key", "--rotate"]).stderr.contains("autolock is not turned on"));
    node.kill_daemon();
    node.start_daemon();
    ready(&node);
    assert_eq!(state(&node), "active");
}

#[test]
#[ignore = "needs root"]
fn later_manager_uses_same_unlock_key() {
    let (first, second) = founded();
    let _ = first.swarm(&["update", "--autolock"]).ok();
    let right = output_of(&first, &["unlock-key", "-q"]);

    let _ = join(&first, &second).ok();

    assert_eq!(followed(&second, "clear"), followed(&first, "clear"));
    assert_eq!(output_of(&second, &["unlock-key", "-q"]), right);
    second.kill_daemon();
    second.start_daemon();
    assert_eq!((state(&first).as_str(), state(&second).as_str()), ("active", "locked"));
    assert_eq!(unlock(&second, &right).code, Some(0));
    ready(&second);
    let _ = second.swarm(&["update", "--autolock=false"]).ok();
    for node in [&first, &second] {
        until("the key file is clear", || match lock(node).as_str() {
            "clear" => Ok(()),
            other => Err(other.to_owned()),
        });
    }
    forced_under_the_key_before(&first, &second);
}

/// The majority is lost before the first has put its keys under the next one, which it knows of.
fn forced_under_the_key_before(first: &Node, second: &Node) {
    let force = ["init", "--force-new-cluster"];
    let _ = first.swarm(&["update", "--autolock"]).ok();
    let before = output_of(first, &["unlock-key", "-q"]);
    let under = followed(first, "clear");
    // Block further writes to the file.
    has_only_key(first, 3);
    let in_the_way = first.dir().join("state/certificates/.raft.key.tmp");
    std::fs::create_dir(&in_the_way).unwrap();
    let next = output_of(first, &["unlock-key", "--rotate", "-q"]);
    let _ = first.swarm(&["update", "--task-history-limit", "3"]).ok();
    [second, first].into_iter().for_each(Node::kill_daemon);
    std::fs::remove_dir(&in_the_way).unwrap();

    first.start_daemon();
    assert!(first.swarm(&force).refusal().contains("this manager is locked"));
    assert!(unlock(first, &next).stderr.contains("invalid key"));
    assert_eq!(unlock(first, &before).code, Some(0));
    let forced = first.swarm(&force);

    assert!(forced.ok().contains("is now a manager"), "{forced}");
    let _ = followed(first, &under);
    first.kill_daemon();
    first.start_daemon();
    assert_eq!(state(first), "locked");
    assert_eq!(unlock(first, &next).code, Some(0));
    ready(first);
}

/// Asks a manager for the unlock key, with the certificate and key that lie on the node's disk.
fn ask_with_stolen_key(node: &Node) -> Result<(), Code> {
    let files = CertificateFiles::open(&node.dir().join("state/certificates")).unwrap();
    let stolen = files.load().unwrap().unwrap();
    let root = files.root().unwrap().unwrap();
    let credentials = Credentials::node(&stolen, &root).unwrap();
    node.netns().run(|| {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(async {
            let channel = swarm_crypto::tls::channel("127.0.0.1:2377", &credentials).unwrap();
            let mut control = ControlClient::new(channel);
            let response = control.get_unlock_key(v1::GetUnlockKeyRequest::default()).await;
            response.map(drop).map_err(|refusal| refusal.code())
        })
    })
}

#[test]
#[ignore = "needs root"]
fn a_stolen_disk_does_not_give_the_unlock_key_away() {
    let node = Node::start();
    let _ = node.swarm(&["init", "--autolock"]).ok();
    let first = output_of(&node, &["unlock-key", "-q"]);
    let refused = || match ask_with_stolen_key(&node) {
        Err(Code::PermissionDenied) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    until("the node's own key is a worker's", refused);

    let under = lock(&node);
    let second = output_of(&node, &["unlock-key", "--rotate", "-q"]);
    let _ = followed(&node, &under);
    node.kill_daemon();
    node.start_daemon();

    assert!(unlock(&node, &first).stderr.contains("invalid key"));
    assert_eq!(unlock(&node, &second).code, Some(0));
    ready(&node);
    assert_eq!(refused(), Ok(()));
}

#[test]
#[ignore = "needs root"]
fn settings_of_the_cluster_change_while_it_runs() {
    let node = Node::founded();

    let help = output_of(&node, &["update"]);
    assert!(help.contains("Usage: swarm update"), "{help}");
    let output =
        node.swarm(&["update", "--task-history-limit", "2", "--dispatcher-heartbeat", "3s"]);
    assert_eq!(output.ok(), "Swarm updated.");
    let _ = node.swarm(&["update", "--cert-expiry", "48h"]).ok();

    let info = output_of(&node, &["info"]);
    for line in [
        "  Task History Retention Limit: 2\n",
        "  Heartbeat Period: 3 seconds\n",
        "  Expiry Duration: 2 days\n",
        " Autolock Managers: false\n",
    ] {
        assert!(info.contains(line), "{info}");
    }
    let period = "{{.Swarm.Cluster.Spec.Dispatcher.HeartbeatPeriod}}";
    assert_eq!(output_of(&node, &["info", "--format", period]), "3000000000");
    let root = output_of(&node, &["ca"]);
    let ca_path = node.dir().join("state/certificates/swarm-root-ca.crt");
    assert_eq!(root.trim(), std::fs::read_to_string(ca_path).unwrap().trim());
    for (words, named) in [
        (["update", "--external-ca=protocol=cfssl,url=https://ca"], "--external-ca"),
        (["ca", "--external-ca=protocol=cfssl,url=https://ca"], "--external-ca"),
    ] {
        let refused = node.swarm(&words);
        assert!(refused.stderr.contains(&format!("not supported yet: {named}")), "{refused}");
    }
    for words in [["update", "--max-snapshots=3"], ["update", "--snapshot-interval=9"]] {
        let updated = node.swarm(&words);
        let _ = updated.ok();
        assert!(updated.stderr.contains("has no effect"), "{updated}");
    }
    assert!(node.swarm(&["update", "--cert-expiry", "59m"]).stderr.contains("1h0m0s"));
}
