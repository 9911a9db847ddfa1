//! Indirect attacks of a deployer: it prepares something, and an admin's next command would complete it.

use std::fs;

use node_test::{Netns, Node, until, wire};
use rustix::fs::{CWD, Mode, mkfifoat};
use testbed::{Config, Format, Layers};

use super::roles::docker;
use super::{Laptop, words};

const CREATE: &str = "service create -d --network none";

#[test]
#[ignore = "needs root"]
fn story_deployer_stays_in_its_stack() {
    let ([manager, second, _third], _switch) = crate::roles::managers();
    manager.load(&testbed::busybox("busybox:test", &Config::default(), Layers::Plain));
    let ann = Laptop::of_user(&manager, second.netns(), "ann --role admin");
    let dora = Laptop::of_user(&manager, second.netns(), "dora --role deployer --stack blog");

    loaded_image_resolves_no_name(&manager, &ann, &dora);
    sidecar_blocks_host_access(&ann, &dora);
    fifo_as_user_database_fails_at_once(&manager);
}

#[test]
#[ignore = "needs root"]
fn deployers_task_shares_no_ipc_namespace_with_host_access() {
    let node = Node::start();
    let netns = Netns::new();
    wire((node.netns(), "10.77.0.1/24"), (&netns, "10.77.0.2/24"));
    let _ = node.swarm(&words("init --listen-addr 10.77.0.1:2377")).ok();
    let cmd = ["sleep", "600"].map(str::to_owned).to_vec();
    let config = Config { cmd, volumes: vec!["/data".to_owned()], ..Config::default() };
    node.load(&testbed::busybox("busybox:test", &config, Layers::Plain));
    let dora = Laptop::of_user(&node, &netns, "dora --role deployer --stack blog");
    let file = "name: blog
services:
  app: {image: 'busybox:test', stop_signal: KILL, network_mode: none, volumes: ['data:/data'],
    deploy: {update_config: {monitor: 1ms}}}
volumes: {data: }";
    fs::write(dora.home.path().join("compose.yaml"), file).unwrap();
    let _ = dora.swarm("up").ok();
    let of_task = || node.inside("blog_app.1", "readlink /proc/self/ns/ipc").ok().to_owned();
    let run = |name: &str, source: &str| {
        let line = format!("run -d --name {name} --network none -v {source}:/data busybox:test");
        let _ = node.docker(&line, &[]).ok();
        node.docker("exec", &[name, "readlink", "/proc/self/ns/ipc"]).ok().to_owned()
    };
    let files = node.docker("volume inspect -f {{.Mountpoint}} blog_data", &[]).ok().to_owned();

    // Both write to the task's files, but a bind mount is host access.
    let confined = run("confined", "blog_data");
    let with_access = run("bind", &files);
    assert_eq!(of_task(), confined);
    assert_ne!(of_task(), with_access);

    // Now the deployer's task is the one that starts later.
    let _ = node.docker("rm -f confined", &[]).ok();
    let _ = dora.swarm("service update -d --force blog_app").ok();
    let _ = node.history_when("app is replaced", "blog_app", |it| it.len() > 1 && it[0].runs());
    assert_ne!(of_task(), with_access);
}

/// No registry answers in this network.
fn loaded_image_resolves_no_name(manager: &Node, ann: &Laptop<'_>, dora: &Laptop<'_>) {
    let his = format!("web:1@sha256:{}", "1".repeat(64));
    let _ = ann.swarm(&format!("{CREATE} --replicas 0 --name web {his}")).ok();
    let archive = fs::File::create(dora.home.path().join("web.tar")).unwrap();
    let image = testbed::busybox("web:1", &Config::default(), Layers::Plain);
    image.write(Format::DockerArchive, archive).unwrap();
    let loaded = dora.swarm("image load -i web.tar");
    let hers = loaded.ok().split_once('@').unwrap().1;
    let _ = dora.swarm(&format!("{CREATE} --replicas 0 --name blog_bait web:1@{hers}")).ok();

    let update = "service update -d --image web:1 web";
    let updates = [ann.swarm(update), docker(ann)(update)];
    let _ = ann.swarm(&format!("{CREATE} --replicas 0 --name new web:1")).ok();

    for ran in updates {
        assert!(
            ran.code == Some(0) && ran.stderr.contains("current digest of service web"),
            "{ran}"
        );
    }
    let inspect = "service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Image}} web new";
    assert_eq!(manager.swarm(&words(inspect)).ok(), format!("{his}\nweb:1"));
}

fn sidecar_blocks_host_access(ann: &Laptop<'_>, dora: &Laptop<'_>) {
    let write = |more: &str| {
        let app =
            format!("image: 'busybox:test', network_mode: none, deploy: {{replicas: 0}}{more}");
        fs::write(ann.home.path().join("a.yaml"), format!("services: {{app: {{{app}}}}}")).unwrap();
    };
    write("");
    let _ = ann.swarm("stack deploy -c a.yaml blog").ok();
    let spy = format!("{CREATE} --replicas 0 --name blog_spy --pid service:blog_app busybox:test");
    let _ = dora.swarm(&spy).ok();
    write(", cap_add: [SYS_ADMIN]");

    let update = "service update -d --mount-add type=bind,source=/etc,target=/host blog_app";
    let refused =
        [ann.swarm(update), docker(ann)(update), ann.swarm("stack deploy -c a.yaml blog")];

    for ran in &refused {
        assert!(ran.refusal().contains("blog_spy (by ") && ran.stderr.contains("dora"), "{ran}");
    }
    let _ = refused[0].follow("service rm", |line| ann.swarm(&line.join(" "))).ok();
    let _ = ann.swarm(&spy).ok();
    let _ = ann.swarm(update).ok();
}

fn fifo_as_user_database_fails_at_once(manager: &Node) {
    let fifo = manager.dir().join("group");
    mkfifoat(CWD, &fifo, Mode::RUSR).unwrap();
    let mount = format!("type=bind,source={},target=/etc/group", fifo.display());

    let _ = manager
        .swarm(&words(&format!("{CREATE} --name fifo --mount {mount} busybox:test true")))
        .ok();

    until("the task fails", || {
        let listed = manager.swarm(&words("service ps --no-trunc fifo")).stdout;
        if listed.contains("cannot read /etc/group") { Ok(()) } else { Err(listed) }
    });
}
