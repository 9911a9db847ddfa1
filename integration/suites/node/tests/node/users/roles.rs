//! A deployer's day, and the attacks of a deployer and a viewer, by `swarm` and by `docker`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use node_test::{Netns, Node, Ran, Stream};
use testbed::{Config, Format, Layers};

use super::{Laptop, words};

const PASSWORD: &str = "hunter2";
/// Stands for `docker buildx bake`.
const BAKE: &str =
    "#!/bin/sh\nfor it; do case $it in *dest=*) cp ~/own.tar ${it#*dest=}; esac; done";
const BUILT: &str = "services:
  app:
    build: .
    image: busybox:test
    command: [sleep, '100000']
    stop_signal: SIGKILL
    network_mode: none
    deploy: {update_config: {monitor: 1ms}}";

/// The admin's file. `agent` has host access, and prints a password in its health check.
fn compose(node: &str, version: u32) -> String {
    let common = format!(
        "image: busybox:test
    command: [sh, -c, 'echo started; exec sleep 100000']
    stop_signal: SIGKILL
    network_mode: none
    deploy: {{placement: {{constraints: [node.id=={node}]}}, update_config: {{monitor: 1ms}}}}"
    );
    format!(
        "services:
  web:
    {common}
    environment: {{VERSION: {version}, KEY: {PASSWORD}}}
    volumes: [data:/data]
    configs: [page]
  agent:
    {common}
    cap_add: [SYS_ADMIN]
    volumes: [scripts:/scripts]
    configs: [script]
    healthcheck: {{test: [CMD, echo, {PASSWORD}], interval: 1h, start_period: 1m, start_interval: 100ms}}
volumes: {{data: , scripts: }}
configs: {{page: {{content: page{version}}}, script: {{content: {PASSWORD}}}}}"
    )
}

/// Runs `docker` with the laptop's certificate.
pub(super) fn docker<'a>(laptop: &'a Laptop<'_>) -> impl Fn(&str) -> Ran + 'a {
    let variables = laptop.swarm("context export --docker prod").ok().to_owned();
    move |line| {
        let mut shell = laptop.command(Path::new("sh"), "-c");
        laptop.run(shell.arg(format!("{variables}\ndocker {line}")))
    }
}

/// `manager` has the image, and another stack runs: `shop`.
pub(super) fn limit_deployers_and_viewers(manager: &Node, netns: &Netns) {
    let node = manager.swarm(&words("info --format {{.Swarm.NodeID}}")).ok().to_owned();
    let deployer = Laptop::of_user(manager, netns, "dora --role deployer --stack blog");
    let viewer = Laptop::of_user(manager, netns, "vic --role viewer --stack blog");
    let file = deployer.home.path().join("compose.yaml");
    let write = |version| fs::write(&file, compose(&node, version)).unwrap();
    write(1);
    deployer.is_refused("stack deploy -c compose.yaml blog", "host access (cap_add SYS_ADMIN)");
    let _ = manager.swarm(&["stack", "deploy", "-c", file.to_str().unwrap(), "blog"]).ok();

    write(2);
    deployer_releases(&deployer);
    let id = |service| {
        let id = docker(&deployer)(&format!("ps -q --filter name=blog_{service}"));
        id.ok().to_owned()
    };
    let web = id("web");
    let agent = id("agent");
    assert_eq!(docker(&deployer)(&format!("exec {web} cat /page")).ok(), "page1");
    for laptop in [&deployer, &viewer] {
        attacks_fail(laptop, &agent);
    }
    let tagged = docker(&deployer)("tag busybox:test other:1");
    assert!(tagged.refusal().contains("permission denied"), "{tagged}");
    // `blog_agent` has host access, so no service of the stack is removed.
    deployer.is_refused("stack rm blog", "permission denied");
    assert!(deployer.swarm("stack services blog").ok().contains("blog_web"));
    viewer_reads_no_values(&viewer, &web, &agent);
    loads_move_no_tag(manager, &deployer, &viewer);
    replaced_key_ends_docker_streams(manager, &viewer, &web);
    let _ = manager.swarm(&words("stack rm blog")).ok();
}

/// The user keeps its rights, so only the end of the connection stops the stream.
fn replaced_key_ends_docker_streams(manager: &Node, vic: &Laptop<'_>, web: &str) {
    let variables = vic.swarm("context export --docker prod").ok().to_owned();
    let mut shell = vic.command(Path::new("sh"), "-c");
    shell.arg(format!("{variables}\nexec docker logs -f {web}"));
    let logs = vic.netns.run(|| Stream::start(shell));
    let _ = logs.until(&["started"]);

    let _ = manager.swarm(&words("user update --rotate vic")).ok();

    let _ = logs.ended();
}

fn deployer_releases(dora: &Laptop<'_>) {
    let _ = dora.swarm("stack deploy -c compose.yaml blog").ok();
    assert_eq!(dora.swarm("exec blog_web cat /page").ok(), "page2");
    let _ = dora.swarm("stack rollback blog").ok();

    let _ = dora.with_input("secret create blog_key -", "one").ok();
    let _ = dora.with_input("secret rotate blog_key -", "two").ok();
    let _ = dora.swarm("secret rm blog_key").ok();
    let _ = dora.swarm("volume export blog_data").ok();
    let _ = dora.swarm("service update --force blog_agent").ok();
    let listed = dora.swarm("service ls --format {{.Name}}");
    assert_eq!(listed.ok(), "blog_agent\nblog_web");
    for line in ["stack ps blog", "stack status blog", "volume ls", "history", "stats --no-stream"]
    {
        let ran = dora.swarm(line);
        assert!(ran.ok().contains("blog") && !ran.stdout.contains("shop"), "{ran}");
    }
}

/// The archive has the tag of the image that `blog_agent` runs with host access.
fn loads_move_no_tag(manager: &Node, dora: &Laptop<'_>, vic: &Laptop<'_>) {
    let at = |name: &str| dora.home.path().join(name);
    let config = Config { env: vec!["BUILT_BY=dora".to_owned()], ..Config::default() };
    let image = testbed::busybox("busybox:test", &config, Layers::Plain);
    image.write(Format::DockerArchive, fs::File::create(at("own.tar")).unwrap()).unwrap();
    let tagged = || manager.swarm(&words("image inspect -f {{.Id}} busybox:test")).ok().to_owned();
    let before = tagged();

    let loaded = dora.swarm("image load -i own.tar");
    let name = loaded.ok().strip_prefix("Loaded image: ").unwrap();
    assert!(name.starts_with("busybox@sha256:") && loaded.stderr.contains("digest"), "{loaded}");
    assert_eq!(docker(dora)("load -i own.tar").ok(), loaded.ok());
    let imported = docker(dora)("import own.tar busybox:test");
    assert!(imported.refusal().contains("permission denied"), "{imported}");
    vic.is_refused(&format!("image load -i {}", at("own.tar").display()), "--role deployer");

    fs::create_dir(at("bin")).unwrap();
    fs::write(at("bin/docker"), BAKE).unwrap();
    fs::set_permissions(at("bin/docker"), fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(at("built.yaml"), BUILT).unwrap();
    fs::write(at("Dockerfile"), "FROM busybox:test").unwrap();
    for up in ["up --build", "up"] {
        let _ = dora.swarm(&format!("{up} -y --file built.yaml --project-name blog")).ok();
        assert!(dora.swarm("exec blog_app env").ok().contains("BUILT_BY=dora"), "{up}");
    }
    assert_eq!(tagged(), before);

    // The admin's file gives the service host access.
    fs::write(at("built.yaml"), format!("{BUILT}\n    ipc: host")).unwrap();
    let up = format!("up -d --file {} --project-name blog", at("built.yaml").display());
    let refused = manager.swarm(&words(&up));
    assert!(refused.refusal().contains("a deployer may have chosen the image"), "{refused}");
}

fn attacks_fail(laptop: &Laptop<'_>, agent: &str) {
    let docker = docker(laptop);
    let create = "service create -d --name blog_x --no-resolve-image";
    let is_denied = |ran: Ran| assert!(ran.refusal().contains("permission denied: user "), "{ran}");
    for line in [
        &format!("{create} --mount source=blog_scripts,target=/x busybox:test"),
        &format!("{create} --mount source=shop_data,target=/x busybox:test"),
        &format!("{create} --mount type=bind,source=/var/run/docker.sock,target=/x busybox:test"),
        &format!("{create} --config blog_script busybox:test"),
        &format!("{create} -p 8080:80 busybox:test"),
        &format!("{create} 127.0.0.1:1/x"),
        "service update -d --env-add A=b blog_agent",
        "service rm blog_agent",
        "volume rm blog_scripts",
        "node update --label-add a=b self",
    ] {
        is_denied(laptop.swarm(line));
        is_denied(docker(line));
    }
    is_denied(laptop.with_input("config rotate blog_script -", "evil"));
    is_denied(laptop.swarm("exec blog_agent true"));
    is_denied(laptop.swarm("volume export blog_scripts"));
    is_denied(laptop.swarm("image pull 127.0.0.1:1/x"));
    for line in [
        "pull 127.0.0.1:1/x",
        "swarm join-token worker",
        "push busybox:test",
        "volume create blog_scripts",
        "create busybox:test",
        &format!("exec {agent} true"),
        &format!("cp {agent}:/script -"),
        &format!("top {agent} eww"),
    ] {
        let ran = docker(line);
        assert!(ran.refusal().contains("permission denied"), "{ran}");
    }
}

fn viewer_reads_no_values(vic: &Laptop<'_>, web: &str, agent: &str) {
    let docker = docker(vic);
    for line in ["tag busybox:test other:1", "rmi busybox:test", "save busybox:test"] {
        let ran = docker(line);
        assert!(ran.refusal().contains("permission denied"), "{ran}");
    }
    for (ran, expected) in [
        (vic.swarm("service inspect blog_web"), "KEY="),
        (vic.swarm("config inspect blog_script"), "blog_script"),
        (vic.swarm("history"), "blog_web"),
        (vic.swarm("logs blog_web"), "started"),
        (docker("service inspect blog_web"), "KEY="),
        (docker("service inspect blog_agent"), "Healthcheck"),
        (docker(&format!("inspect {web}")), "KEY="),
        (docker(&format!("inspect --format '{{{{json .State.Health}}}}' {agent}")), "ExitCode"),
        (docker(&format!("logs {web}")), "started"),
    ] {
        assert!(ran.ok().contains(expected) && !ran.stdout.contains(PASSWORD), "{ran}");
    }
    vic.is_refused("exec blog_web true", "`swarm user update vic --role deployer`");
    let removal = vic.swarm("stack rm blog");
    assert!(removal.code == Some(1) && !removal.stderr.contains("have not stopped"), "{removal}");
    vic.is_refused("service scale blog_web=0", "`swarm user update vic --role deployer`");
}
