//! A task fails over to a node's copy of its image while the registry refuses it.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use netns_test::{Cluster, Disk, get};
use nix::sched::{CloneFlags, unshare};
use node_test::{Ran, until};
use serde_json::json;
use tempfile::TempDir;
use testbed::{Config, Hub, Layers, busybox};

const REGISTRY: &str = "registry.test";
const MIB: u64 = 1 << 20;

/// A cluster whose services run on the workers, and a registry beside its manager.
struct Rig {
    hub: Hub,
    cluster: Cluster,
    dir: TempDir,
}

impl Rig {
    /// Moves the calling thread into a mount namespace whose `/etc` tells the nodes about the registry.
    fn start(workers: u8) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let settings = dir.path().join("etc/swarm/registries.d").join(REGISTRY);
        fs::create_dir_all(&settings).unwrap();
        let hosts = dir.path().join("hosts.toml");
        symlink(&hosts, settings.join("hosts.toml")).unwrap();
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        let script = "mount --make-rprivate / && mount --make-rshared / && \
                      mount -t overlay -o lowerdir=$PWD/etc:/etc overlay /etc";
        assert!(
            Command::new("sh").args(["-c", script]).current_dir(&dir).status().unwrap().success()
        );
        let cluster = Cluster::up(workers);
        let address = cluster.address("m1").into();
        let hub = cluster.netns("m1").run(|| Hub::start(dir.path(), address));
        fs::write(hosts, format!("server = \"http://{}\"\n", hub.host())).unwrap();
        let login = json!({"username": "ann", "password": hub.login("ann")});
        fs::write(dir.path().join("config.json"), json!({"auths": {REGISTRY: login}}).to_string())
            .unwrap();
        Self { hub, cluster, dir }
    }

    /// Runs `swarm` with ann's login.
    fn swarm(&self, node: &str, line: &str) -> Ran {
        let words =
            Vec::from_iter(["exec", node, "--", "swarm"].into_iter().chain(line.split(' ')));
        let output = self.cluster.command(&words).env("DOCKER_CONFIG", self.dir.path()).output();
        Ran::new(line.to_owned(), &output.unwrap())
    }

    /// Publishes `NAME:1`, which serves `page`, and returns its name with the digest.
    fn publish(&self, name: &str, page: &str) -> String {
        let script = format!("mkdir /www; echo {page} >/www/index.html; exec httpd -f -h /www");
        let config = Config { cmd: vec!["sh".into(), "-c".into(), script], ..Config::default() };
        let digest =
            self.hub.publish(&format!("{name}:1"), &busybox("web:1", &config, Layers::Gzip));
        format!("{REGISTRY}/{name}@{digest}")
    }

    fn create(&self, name: &str, options: &str) {
        let flags = "--with-registry-auth --stop-grace-period 0s --constraint node.role==worker";
        let _ = self.swarm("m1", &format!("service create {flags} --name {name} {options}")).ok();
    }

    fn host_of(&self, service: &str) -> String {
        let line = format!("service ps -f desired-state=running --format {{{{.Node}}}} {service}");
        self.swarm("m1", &line).ok().to_owned()
    }

    fn has(&self, node: &str, image: &str) -> bool {
        self.swarm(node, &format!("image inspect {image}")).code == Some(0)
    }

    #[track_caller]
    fn until_holders(&self, nodes: &[&str], image: &str, count: usize) {
        until(&format!("{count} of {nodes:?} have {image}"), || {
            let holders = Vec::from_iter(nodes.iter().filter(|it| self.has(it, image)));
            if holders.len() == count { Ok(()) } else { Err(format!("{holders:?}")) }
        });
    }

    /// Repeats a command on the manager until it prints the text.
    #[track_caller]
    fn until_printed(&self, line: &str, text: &str) -> Ran {
        until(text, || {
            let ran = self.swarm("m1", line);
            if ran.stdout.contains(text) { Ok(ran) } else { Err(ran.to_string()) }
        })
    }

    fn forecast(&self, node: &str, service: &str) -> String {
        let rows = self.swarm("m1", &format!("explain --without {node} --format json")).objects();
        let row = rows.iter().find(|it| it["Name"] == service).unwrap();
        row["Effect"].as_str().unwrap().to_owned()
    }

    /// Cuts the power of a node, and waits for the page of the task that replaces the service's one.
    #[track_caller]
    fn fail_over(&self, node: &str, service: &str, page: &str) {
        assert_eq!(self.forecast(node, service), "moves");
        let _ = self.cluster.dev(&["kill", "--all", node]).ok();
        let server = SocketAddr::from((self.cluster.address("m1"), 8080));
        until("the application answers", || {
            match self.cluster.netns("m1").run(|| get(server, Duration::from_secs(1))) {
                Ok(answer) if answer.trim() == page => Ok(()),
                other => Err(format!(
                    "{other:?}\n{}",
                    self.swarm("m1", &format!("service ps --no-trunc {service}"))
                )),
            }
        });
    }
}

#[test]
#[ignore = "needs root"]
fn private_image_fails_over_after_its_login_has_expired_and_serves_no_other_stack() {
    let rig = Rig::start(3);
    let _ = rig.swarm("w3", "leave").ok();
    let _ = rig.swarm("m1", "node rm --force w3");
    let image = rig.publish("ann/web", "first");
    let job = rig.publish("ann/job", "job");
    let shop = "--label com.docker.stack.namespace=shop";
    rig.create("shop_web", &format!("{shop} -p 8080:80 {REGISTRY}/ann/web:1"));
    let yearly = "--mode replicated-job --label swarm.schedule=@yearly";
    rig.create("shop_job", &format!("-d {shop} {yearly} {REGISTRY}/ann/job:1 true"));
    rig.until_holders(&["w1", "w2"], &image, 2);
    rig.until_holders(&["w1", "w2"], &job, 2);
    assert!(!rig.has("m1", &image), "the manager isn't eligible");

    rig.hub.expire("ann");
    rig.publish("ann/web", "second");

    let renamed = image.replace("ann/web", "bob/copy");
    for (number, name) in [&image, &renamed].into_iter().enumerate() {
        let other = "--label com.docker.stack.namespace=other --mode global --no-resolve-image";
        rig.create(
            &format!("other_{number}"),
            &format!("-d {other} --restart-condition none {name}"),
        );
        let states =
            format!("service ps --format {{{{.Node}}}}:{{{{.CurrentState}}}} other_{number}");
        rig.until_printed(&states, "w1:Rejected");
        rig.until_printed(&states, "w2:Rejected");
        let _ = rig.swarm("m1", &format!("service rm other_{number}")).ok();
    }
    rig.fail_over(&rig.host_of("shop_web"), "shop_web", "first");

    let survivor = rig.host_of("shop_web");
    let token = rig.swarm("m1", "join-token worker");
    let join = token.ok().lines().find_map(|line| line.strip_prefix("    swarm ")).unwrap();
    let _ = rig.swarm("w3", join).ok();
    rig.until_holders(&["w3"], &image, 1);
    rig.until_holders(&["w3"], &job, 1);
    rig.fail_over(&survivor, "shop_web", "first");
}

#[test]
#[ignore = "needs root"]
fn node_without_a_copy_gets_the_spare_of_a_peer_during_a_rate_limit() {
    let rig = Rig::start(3);
    let workers = ["w1", "w2", "w3"];
    let image = rig.publish("ann/web", "first");
    rig.create("web", &format!("-p 8080:80 {REGISTRY}/ann/web:1"));
    rig.until_holders(&workers, &image, 2);
    let host = rig.host_of("web");
    let spare = workers.into_iter().find(|it| *it != host && rig.has(it, &image)).unwrap();
    let third = workers.into_iter().find(|it| ![host.as_str(), spare].contains(it)).unwrap();
    // The scheduler prefers the node with fewer tasks.
    rig.create(
        "load",
        &format!("--replicas 2 --constraint node.hostname=={spare} {REGISTRY}/ann/web:1"),
    );

    rig.hub.limit();
    rig.fail_over(&host, "web", "first");

    assert_eq!(rig.host_of("web"), third);
}

#[test]
#[ignore = "needs root"]
fn spare_copy_gives_way_to_a_filling_disk_and_the_forecast_says_so() {
    let rig = Rig::start(2);
    let disk = Disk::for_images(&rig.cluster, "w2", 2048 * MIB);
    let image = rig.publish("ann/web", "first");
    let _ = rig.swarm("m1", "node update --availability pause w2").ok();
    rig.create("web", &format!("{REGISTRY}/ann/web:1"));
    let _ = rig.swarm("m1", "node update --availability active w2").ok();
    rig.until_holders(&["w2"], &image, 1);
    rig.hub.expire("ann");
    assert_eq!(rig.forecast("w1", "web"), "moves");

    let filler = disk.occupy(1024 * MIB);

    rig.until_holders(&["w2"], &image, 0);
    let doctor = rig.until_printed("doctor", "w2 has no disk space for a spare copy");
    assert!(doctor.stdout.contains("its registry does not serve it"), "{doctor}");
    assert_eq!(rig.forecast("w1", "web"), "stops");
    // Nothing announces the absence of a fetch, so this outlasts two of the node's rounds.
    sleep(Duration::from_secs(25));
    let log = fs::read_to_string(rig.cluster.dir().join("w2/daemon.log")).unwrap();
    assert_eq!(log.matches("copies from a node").count(), 1, "{log}");

    drop(filler);

    rig.until_holders(&["w2"], &image, 1);
    assert_eq!(rig.forecast("w1", "web"), "moves");
}

/// The proxy is such a service.
#[test]
#[ignore = "needs root"]
fn service_without_a_digest_gets_the_build_of_a_manager_when_its_login_has_expired() {
    let rig = Rig::start(1);
    let image = rig.publish("ann/web", "first");
    let flags =
        "--with-registry-auth --no-resolve-image --mode global --constraint node.role==manager";
    let _ =
        rig.swarm("m1", &format!("service create {flags} --name web {REGISTRY}/ann/web:1")).ok();
    rig.hub.expire("ann");

    let _ = rig.swarm("m1", "service update --constraint-rm node.role==manager web").ok();

    rig.until_printed("service ps --format {{.Node}}:{{.CurrentState}} web", "w1:Running");
    assert!(rig.has("w1", &image));
}
