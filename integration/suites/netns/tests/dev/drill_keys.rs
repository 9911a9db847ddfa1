//! A drill and its original refuse each other's tokens, nodes and users.

use std::fs::{self, File};
use std::process::Command;

use netns_test::Cluster;
use node_test::{Ran, until};

/// The original's manager.
const ORIGINAL: &str = "m1";
/// The drill's manager.
const DRILL: &str = "w1";
/// A worker of the original at first.
const WORKER: &str = "w2";

struct Hosts(Cluster);

impl Hosts {
    fn command(&self, node: &str, line: &str) -> Command {
        let mut command = self.0.command(&["exec", node, "--", "swarm"]);
        command.args(line.split(' ')).env("SWARM_CONFIG", self.path("config"));
        command
    }

    fn on(&self, node: &str, line: &str) -> Ran {
        Ran::new(format!("{node}: swarm {line}"), &self.command(node, line).output().unwrap())
    }

    #[track_caller]
    fn run(&self, node: &str, line: &str) -> String {
        self.on(node, line).ok().to_owned()
    }

    /// The output of a command that fails until the node is ready.
    fn eventually(&self, node: &str, line: &str) -> String {
        until(line, || {
            let ran = self.on(node, line);
            if ran.code == Some(0) { Ok(ran.ok().to_owned()) } else { Err(ran.to_string()) }
        })
    }

    #[track_caller]
    fn assert_refused(&self, node: &str, line: &str, reason: &str) {
        let ran = self.on(node, line);
        assert!(ran.refusal().contains(reason), "{ran}");
    }

    fn path(&self, name: &str) -> String {
        self.0.dir().join(name).display().to_string()
    }

    fn address(&self, manager: &str) -> String {
        format!("{}:2377", self.0.address(manager))
    }

    fn restart(&self, node: &str) {
        let _ = self.0.dev(&["kill", node]).ok();
        let _ = self.0.dev(&["start", node]).ok();
    }

    fn unlock(&self, node: &str, key: &str) -> Ran {
        fs::write(self.path("unlock.key"), key).unwrap();
        let key = File::open(self.path("unlock.key")).unwrap();
        let output = self.command(node, "unlock").stdin(key).output().unwrap();
        Ran::new(format!("{node}: swarm unlock"), &output)
    }

    fn log_in(&self, context: &str, token: &str, manager: &str) -> Ran {
        let address = self.address(manager);
        self.on(WORKER, &format!("context create {context} --token {token} {address}"))
    }

    /// The token with the root digest of `manager`. The client then trusts that manager, and sends it
    /// the token's secret.
    fn with_digest_of(&self, manager: &str, token: &str) -> String {
        let digest = |token: &str| token.split('-').nth(2).unwrap().to_owned();
        token.replace(&digest(token), &digest(&self.run(manager, "join-token -q worker")))
    }

    fn assert_token_fails_at(&self, token: &str, manager: &str) {
        let ran = self.log_in("refused", token, manager);
        assert!(ran.refusal().contains("another cluster"), "{ran}");
        let ran = self.log_in("refused", &self.with_digest_of(manager, token), manager);
        assert!(ran.refusal().contains("the token is unknown"), "{ran}");
    }

    /// Calls `other` with the key and the certificate that the context has from `own`.
    fn assert_context_fails_at(&self, context: &str, own: &str, other: &str) {
        let line = format!("--context {context} node ls");
        self.run(WORKER, &line);
        let file = self.path(&format!("config/contexts/{context}.json"));
        let stored = fs::read_to_string(&file).unwrap();
        fs::write(&file, stored.replace(&self.address(own), &self.address(other))).unwrap();
        self.assert_refused(WORKER, &line, "another cluster");
    }
}

#[test]
#[ignore = "needs root"]
fn drill_and_original_refuse_each_others_credentials() {
    let hosts = Hosts(Cluster::up(2));
    hosts.0.load_image();
    let passphrase = hosts.path("passphrase");
    fs::write(&passphrase, "the passphrase of this backup").unwrap();
    hosts.run(ORIGINAL, &format!("secret create password {passphrase}"));
    hosts.run(ORIGINAL, "service create --name db --secret password busybox:test sleep 1000");
    hosts.run(ORIGINAL, "update --autolock");
    let token = hosts.run(ORIGINAL, "user create -q ann --role admin");
    let _ = hosts.log_in("original", &token, ORIGINAL).ok();
    let unused_token = hosts.run(ORIGINAL, "user create -q bob --role admin");
    let backup = format!("--key-file {passphrase} {}", hosts.path("backup"));
    hosts.run(ORIGINAL, &format!("backup {backup}"));
    hosts.run(DRILL, "leave");

    let restored = hosts.run(DRILL, &format!("restore --drill --advertise-addr eth0 {backup}"));

    let secret = hosts.eventually(DRILL, "exec db.1 cat /run/secrets/password");
    assert_eq!(secret, "the passphrase of this backup");
    for line in ["ca", "ca --https", "info --format {{.Swarm.Cluster.ID}}"] {
        assert_ne!(hosts.eventually(DRILL, line), hosts.run(ORIGINAL, line), "{line}");
    }
    users_stay_apart(&hosts, &unused_token);
    unlock_keys_stay_apart(&hosts, &restored);
    join_tokens_stay_apart(&hosts);
}

fn users_stay_apart(hosts: &Hosts, unused_token: &str) {
    hosts.assert_context_fails_at("original", ORIGINAL, DRILL);
    hosts.assert_token_fails_at(unused_token, DRILL);
    let _ = hosts.log_in("bob", unused_token, ORIGINAL).ok();

    let token = hosts.run(DRILL, "user update -q --rotate ann");
    hosts.assert_token_fails_at(&token, ORIGINAL);
    let _ = hosts.log_in("drill", &token, DRILL).ok();
    hosts.assert_context_fails_at("drill", DRILL, ORIGINAL);
}

/// Also tries the original's worker at the drill, while its manager is locked.
fn unlock_keys_stay_apart(hosts: &Hosts, restored: &str) {
    let printed = restored.split_whitespace().find(|word| word.starts_with("SWMKEY-")).unwrap();
    let original = hosts.run(ORIGINAL, "unlock-key -q");

    hosts.restart(DRILL);
    assert!(hosts.unlock(DRILL, &original).refusal().contains("invalid key"));
    let _ = hosts.unlock(DRILL, printed).ok();
    let token = hosts.eventually(DRILL, "join-token -q worker");

    hosts.restart(ORIGINAL);
    assert!(hosts.unlock(ORIGINAL, printed).refusal().contains("invalid key"));
    let drill = hosts.address(DRILL);
    hosts.assert_refused(WORKER, &format!("join {drill}"), "certificate");
    hosts.assert_refused(WORKER, &format!("join --token {token} {drill}"), "already part of");
    let _ = hosts.unlock(ORIGINAL, &original).ok();
    until("the worker returns to the original", || {
        let ran = hosts.on(ORIGINAL, "node inspect --format {{.Status.State}} w2");
        if ran.stdout.trim() == "ready" { Ok(()) } else { Err(ran.to_string()) }
    });
}

fn join_tokens_stay_apart(hosts: &Hosts) {
    hosts.run(WORKER, "leave");
    let join = |token: &str, manager: &str| {
        format!("join --advertise-addr eth0 --token {token} {}", hosts.address(manager))
    };

    for role in ["manager", "worker"] {
        for (issuer, other) in [(DRILL, ORIGINAL), (ORIGINAL, DRILL)] {
            let token = hosts.run(issuer, &format!("join-token -q {role}"));
            hosts.assert_refused(WORKER, &join(&token, other), "token");
            let forged = hosts.with_digest_of(other, &token);
            hosts.assert_refused(WORKER, &join(&forged, other), "a valid join token is necessary");
        }
    }

    hosts.run(WORKER, &join(&hosts.run(DRILL, "join-token -q worker"), DRILL));
    assert!(hosts.run(WORKER, "info").contains("Drill: true"));
}
