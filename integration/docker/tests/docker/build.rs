//! Builds on a node: by the stock `docker build`, and by `swarm up --build`.

use std::fs;
use std::path::Path;

use docker_test::{Docker, plugins};
use mkimage::{Config, Layers};
use node_test::{Node, Ran, Stream, until};

const DOCKERFILE: &str = "\
ARG BASE=missing
FROM ${BASE}:1 AS first
ARG WORD
RUN echo $WORD > /word && cat /proc/sys/kernel/random/uuid > /run-id && grep extra /etc/hosts > /host
FROM unused:1
FROM base:1 AS last
COPY --from=first /word /run-id /host /
COPY --from=base:1 /bin/busybox /copied
COPY . /context
FROM last
RUN false
";
const COMPOSE: &str = "
services:
  app:
    build: {context: ../app, dockerfile_inline: \"FROM shop-base\\nCOPY . /context\"}
    command: [sleep, '100000']
  base:
    build: {context: ../app, target: last, args: [BASE=base, WORD], extra_hosts: ['extra=192.0.2.1']}
    deploy: {replicas: 0}
";

#[test]
fn node_builds_images_and_keeps_nothing_of_ended_builds() {
    let node = Node::start();
    node.load(&testbed::busybox("base:1", &Config::default(), Layers::Plain));
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    let dir = tempfile::tempdir().unwrap();
    let app = dir.path().join("app");
    fs::create_dir(&app).unwrap();
    for (name, text) in [("Dockerfile", DOCKERFILE), (".dockerignore", "secret"), ("secret", "")] {
        fs::write(app.join(name), text).unwrap();
    }

    by_docker(&docker, &app);
    networks(&node, &docker, &app);
    by_up(&node, &docker, dir.path());
    interrupted(&node, &docker, &app);

    assert!(!node.log().contains("hunter2"), "{}", node.log());
    let pruned = docker.ask("POST", "/build/prune", "").json();
    assert!(pruned["SpaceReclaimed"].as_u64().unwrap() > 1 << 20, "{pruned}");
    assert_eq!(entries(&node.dir().join("state/build")), [""; 0]);
}

#[test]
fn step_with_a_bind_mount_gets_the_present_files_of_its_own_context() {
    const STEP: &str = "RUN --mount=type=bind,target=/src cp /src/main /server";
    let node = Node::ready();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    let run = |mut command: std::process::Command| {
        let output = command.current_dir(&dir).env("DOCKER_BUILDKIT", "0").output().unwrap();
        let _ = Ran::new(format!("{command:?}"), &output).ok();
    };
    let compose = format!(
        "services:
  a: {{build: a, deploy: {{replicas: 0}}}}
  b: {{build: {{context: b, dockerfile_inline: \"FROM busybox:test\\n{STEP}\"}}, deploy: {{replicas: 0}}}}"
    );
    write("compose.yaml", &compose);
    write("a/Dockerfile", &format!("FROM busybox:test\n{STEP}"));
    write("base/Dockerfile", &format!("FROM busybox:test\nONBUILD {STEP}"));
    write("c/Dockerfile", "FROM base");
    run(docker.command(&["build", "-t", "base", "base"]));

    for version in 1..=2 {
        for name in ["a", "b", "c"] {
            write(&format!("{name}/main"), &format!("{name}{version}"));
        }
        run(node.command(&["up", "--build", "--detach", "-p", "s"]));
        run(docker.command(&["build", "-t", "s-c", "c"]));

        for name in ["a", "b", "c"] {
            let seen = docker.run(&[
                "run",
                "--rm",
                "--network=none",
                &format!("s-{name}"),
                "cat",
                "/server",
            ]);
            assert_eq!(seen.ok(), format!("{name}{version}"));
        }
    }
}

fn by_docker(docker: &Docker, app: &Path) {
    let build = |config: &Path, variables: &[(&str, &str)], words: &str| {
        let line = format!(
            "build --build-arg BASE=base --build-arg WORD=hunter2 --add-host extra:192.0.2.1 {words} ."
        );
        let mut command = docker.command(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(app).env_remove("DOCKER_BUILDKIT").env("DOCKER_CONFIG", config);
        command.env("BUILDX_CONFIG", app.with_file_name("buildx")).envs(variables.iter().copied());
        Ran::new(line, &command.output().unwrap())
    };
    let classic = |words: &str| build(&plugins(), &[("DOCKER_BUILDKIT", "0")], words);
    let id = |name: &str| docker.run(&["inspect", "-f", "{{.Id}}", name]).ok().to_owned();

    let with_plugin = build(&plugins(), &[], "-t app");
    assert!(with_plugin.refusal().contains("export DOCKER_BUILDKIT=0"), "{with_plugin}");
    let built = classic("-t app -t other:2 --target last --label a=b");
    assert!(built.ok().ends_with("Successfully tagged other:2"), "{built}");
    let script = "cat /word; cut -f1 /host; ls /copied; ls /context";
    let seen = docker.run(&["run", "--rm", "--network=none", "app", "sh", "-c", script]);
    assert_eq!(seen.ok(), "hunter2\n192.0.2.1\n/copied\nDockerfile");
    assert_eq!(docker.run(&["inspect", "-f", "{{.Config.Labels.a}}", "other:2"]).ok(), "b");
    assert_eq!(classic("-q --target last --label a=b").ok(), id("app"), "the cache is used");
    assert_ne!(classic("-q --target first --no-cache").ok(), id("app"));
    let before = id("app");
    let failed = classic("-t app");
    assert!(failed.refusal().contains("RUN false"), "{failed}");
    assert_eq!(id("app"), before);
}

/// Also builds an image without files.
fn networks(node: &Node, docker: &Docker, app: &Path) {
    let dir = app.with_file_name("other");
    fs::create_dir(&dir).unwrap();
    let build = |text: &str, network: &str| {
        fs::write(dir.join("Dockerfile"), text).unwrap();
        let mut command = docker.command(&["build", "--no-cache", "--network", network, "."]);
        let output = command.current_dir(&dir).env("DOCKER_BUILDKIT", "0").output().unwrap();
        Ran::new(format!("build on {network}"), &output).ok().to_owned()
    };
    let host = fs::read_link(format!("/proc/{}/ns/net", node.pid())).unwrap();
    for (network, is_host, has_route) in
        [("default", false, true), ("host", true, false), ("none", false, false)]
    {
        let seen = build("FROM base:1\nRUN readlink /proc/self/ns/net; ip route", network);

        assert_eq!(seen.contains(host.to_str().unwrap()), is_host, "{seen}");
        assert!(is_host || seen.contains("default via") == has_route, "{seen}");
    }
    build("FROM scratch\nLABEL a=b", "none");
}

fn by_up(node: &Node, docker: &Docker, dir: &Path) {
    let shop = dir.join("shop");
    fs::create_dir(&shop).unwrap();
    fs::write(shop.join("compose.yaml"), COMPOSE).unwrap();
    let mut command = node.command(&["up", "--build", "--detach"]);
    let output = command.current_dir(&shop).env("PATH", "").env("WORD", "up").output().unwrap();
    let _ = Ran::new("swarm up --build".to_owned(), &output).ok();

    let script = "cat /word; ls /context";
    let seen = docker.run(&["run", "--rm", "--network=none", "shop-app", "sh", "-c", script]);
    assert_eq!(seen.ok(), "up\nDockerfile");
}

/// The client leaves, and the daemon is killed.
fn interrupted(node: &Node, docker: &Docker, app: &Path) {
    let sleep = format!("sleep 9{}", node.pid());
    fs::write(app.join("Dockerfile"), format!("FROM base:1\nRUN echo be''gun; {sleep}")).unwrap();
    for kills_daemon in [false, true] {
        let mut command = docker.command(&["build", app.to_str().unwrap()]);
        command.env("DOCKER_BUILDKIT", "0");
        let client = Stream::start(command);
        let _ = client.until(&["begun"]);
        if kills_daemon {
            node.kill_daemon();
            node.start_daemon();
        }
        drop(client);

        until("nothing stays of the build", || {
            let runs = entries(Path::new("/proc")).into_iter().any(|pid| {
                let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
                line.replace('\0', " ").contains(&sleep)
            });
            let state = node.dir().join("state");
            let mut left = entries(&state.join("spool"));
            left.extend(entries(&state.join("build/store/overlay-containers")));
            left.retain(|name| !name.contains("containers."));
            let namespaces = entries(&node.dir().join("run/netns"));
            left.extend(namespaces.into_iter().filter(|name| name.contains("build-")));
            if runs || !left.is_empty() { Err(format!("runs: {runs}, {left:?}")) } else { Ok(()) }
        });
    }
}

fn entries(dir: &Path) -> Vec<String> {
    let all = fs::read_dir(dir).unwrap().flatten();
    all.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

mod long {
    use testbed::{Front, Registry};

    use super::*;

    #[test]
    fn build_pulls_a_private_base_with_the_login_of_its_client() {
        let (node, dir) = (Node::ready(), tempfile::tempdir().unwrap());
        let login = Front { login: Some(("ann".into(), "hunter2".into())), ..Front::default() };
        let registry = node.netns().run(|| {
            let open = Registry::start(dir.path(), &Front::default());
            let image = testbed::busybox("base:1", &Config::default(), Layers::Gzip);
            image.push(&open.host(), "base", "1").unwrap();
            Registry::start(dir.path(), &login)
        });
        let (host, app) = (registry.host(), dir.path().join("app"));
        fs::create_dir(&app).unwrap();
        fs::write(app.join("Dockerfile"), format!("FROM {host}/base:1\nRUN touch /built")).unwrap();
        let compose = "services: {app: {build: {context: ., pull: true}, deploy: {replicas: 0}}}";
        fs::write(app.join("compose.yaml"), compose).unwrap();
        let docker = Docker::at(&node.dir().join("run/docker.sock"));

        // "ann:wrong" and "ann:hunter2"
        for (auth, is_accepted) in [("YW5uOndyb25n", false), ("YW5uOmh1bnRlcjI=", true)] {
            let config = format!(r#"{{"auths":{{"{host}":{{"auth":"{auth}"}}}}}}"#);
            fs::write(dir.path().join("config.json"), config).unwrap();
            for mut command in [
                docker.command(&["build", "--pull", "."]),
                node.command(&["up", "--build", "--detach"]),
            ] {
                command
                    .current_dir(&app)
                    .env("DOCKER_CONFIG", dir.path())
                    .env("DOCKER_BUILDKIT", "0");

                let ran = Ran::new(format!("{command:?}"), &command.output().unwrap());

                assert_eq!(ran.code == Some(0), is_accepted, "{ran}");
                assert!(
                    is_accepted || ran.stderr.contains(&format!("pull {host}/base:1")),
                    "{ran}"
                );
            }
        }
        assert!(!node.log().contains("hunter2"), "{}", node.log());
    }
}
