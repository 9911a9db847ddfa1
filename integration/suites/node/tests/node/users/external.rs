//! A stack is removed with the objects that its deploy created, and with no others.

use node_test::{Netns, Node, until, wire};
use testbed::Format;

use super::roles::docker;
use super::{Laptop, words};

const FILE: &str = "services:
  web:
    image: busybox:test
    command: [sleep, '100000']
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: 1ms}}
    secrets: [own, s_hand, s_docker]
    configs: [own, s_hand]
    networks: [own, s_hand, s_docker]
    volumes: ['s_data:/data']
secrets: {own: {file: compose.yaml}, s_hand: {external: true}, s_docker: {external: true}}
configs: {own: {file: compose.yaml}, s_hand: {external: true}}
networks: {own: , s_docker: , s_hand: {external: true}}
volumes: {s_data: {external: true}}";
const LABEL: &str = "--label com.docker.stack.namespace=s";

#[test]
#[ignore = "needs root"]
fn objects_made_by_hand_outlive_their_stack() {
    let node = Node::start();
    let netns = Netns::new();
    wire((node.netns(), "10.77.0.1/24"), (&netns, "10.77.0.2/24"));
    let _ = node.swarm(&words("init --listen-addr 10.77.0.1:2377")).ok();
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
    let dora = Laptop::of_user(&node, &netns, "dora --role deployer --stack s");
    std::fs::write(dora.home.path().join("compose.yaml"), FILE).unwrap();
    let docker = docker(&dora);
    let run = |line: &str| line.strip_prefix("docker ").map_or_else(|| dora.swarm(line), &docker);
    for (kind, file) in [("secret", " compose.yaml"), ("config", " compose.yaml"), ("network", "")]
    {
        let _ = run(&format!("{kind} create s_hand{file}")).ok();
        let _ = run(&format!("{kind} create {LABEL} s_label{file}")).ok();
    }
    let _ = run(&format!("docker secret create {LABEL} s_docker compose.yaml")).ok();
    let _ = run(&format!("docker network create -d overlay {LABEL} s_docker")).ok();
    let _ = dora.with_input("secret rotate s_hand -", "new").ok();

    // `stack deploy` creates the external volume, which `up` requires.
    for (deploy, remove) in [
        ("stack deploy --prune -c compose.yaml s", "docker stack rm s"),
        ("up --prune -p s", "down -p s"),
        ("docker stack deploy --prune --resolve-image=never -c compose.yaml s", "stack rm s"),
    ] {
        let _ = run(deploy).ok();
        let _ = run(remove).ok();

        for (kind, expected) in [
            ("secret", "s_docker s_hand s_label"),
            ("config", "s_hand s_label"),
            ("network", "s_docker s_hand s_label"),
            ("volume", "s_data"),
        ] {
            until(&format!("{remove} leaves of each {kind} only {expected}"), || {
                let listed = node.swarm(&[kind, "ls", "--format", "{{.Name}}"]);
                let names = listed.ok().lines().filter(|it| it.starts_with("s_"));
                names.eq(words(expected)).then_some(()).ok_or(listed.to_string())
            });
        }
    }

    // A network of an earlier deploy stays once the file names it as external.
    let _ = run("up -p s").ok();
    let file = FILE.replace("{own: ,", "{own: {external: true, name: s_own},");
    std::fs::write(dora.home.path().join("compose.yaml"), file).unwrap();
    for line in ["up -p s", "down -p s", "network inspect s_own"] {
        let _ = run(line).ok();
    }
}
