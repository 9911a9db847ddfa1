//! `swarm up --build` by an admin who has no Docker.

use std::process::Command;

use docker_test::Docker;
use mkimage::{Config, Layers};
use netns_test::Cluster;
use node_test::{program, until};
use testbed::{Front, Registry};

use super::builder::BUILDS;
use super::{Rig, SLEEPER, assert_fails_with, run, write};

const COMPOSE: &str = r#"
name: shop
services:
  app:
    deploy: {replicas: 0}
    build:
      context: app
      dockerfile: ../app.Dockerfile
      target: wanted
      args: [WORD]
      labels: {a: b}
      tags: ['other:2']
      extra_hosts: ['extra=192.0.2.1']
      secrets: [file, {source: variable, target: renamed}]
      additional_contexts: {folder: ./assets, service: 'service:base', image: 'docker-image://busybox:test'}
  another:
    deploy: {replicas: 0}
    build: {context: app, dockerfile_inline: "FROM shop-base"}
  base:
    deploy: {replicas: 0}
    build: {context: base, dockerfile_inline: "FROM busybox:test\nCOPY input /out"}
secrets:
  file: {file: ./token}
  variable: {environment: TOKEN}
"#;
const DOCKERFILE: &str = "\
FROM image AS wanted
ARG WORD
COPY . /context
COPY --from=folder input /folder
COPY --from=service /out /service
RUN --mount=type=secret,id=file --mount=type=secret,id=renamed \
    echo $WORD $(ls /context; grep -h . /folder /service /run/secrets/*; grep extra /etc/hosts) >/out
FROM wanted
RUN false
";

#[test]
#[ignore = "needs root"]
fn up_serves_the_keys_of_build() {
    let rig = Rig::start(&[]);
    rig.write("compose.yaml", COMPOSE);
    rig.write("app.Dockerfile", DOCKERFILE);
    rig.write("app.Dockerfile.dockerignore", "key");
    rig.write("app/key", "");
    rig.write("app/code", "");
    rig.write("token", "hunter2");

    for n in 1..=2 {
        rig.write("assets/input", &format!("asset{n}"));
        rig.write("base/input", &format!("base{n}"));

        let ran = run(rig.command(BUILDS[2]).envs([("WORD", "word"), ("TOKEN", "hunter3")]));

        let _ = ran.ok();
        let expected = format!("word code asset{n} base{n} hunter2 hunter3 192.0.2.1 extra");
        assert_eq!(rig.result("shop-app"), expected);
        assert_eq!(rig.result("shop-another"), format!("base{n}"));
        assert!(!ran.to_string().contains("hunter"), "{ran}");
    }
    assert_eq!(rig.ok("docker inspect -f {{.Config.Labels.a}} other:2"), "b");
    assert!(!rig.node.log().contains("hunter"), "{}", rig.node.log());
}

#[test]
#[ignore = "needs root"]
fn services_with_the_same_build_share_one() {
    let rig = Rig::start(&[]);
    rig.project("RUN cat /proc/sys/kernel/random/uuid | tee /out");
    let services = "{a: &same {build: ., deploy: {replicas: 0}}, b: *same, c: *same}";
    rig.write("compose.yaml", &format!("name: shop\nservices: {services}"));
    rig.ok("swarm up --build --detach");
    let first = rig.result("shop-a");
    rig.ok("swarm up --build --detach");
    assert_eq!(rig.result("shop-a"), first, "the cache is used");

    let ran = rig.run("swarm up --build --detach --no-cache");

    let _ = ran.ok();
    let [a, b, c] = ["shop-a", "shop-b", "shop-c"].map(|it| rig.result(it));
    assert!(a != first && a == b && a == c, "{first} {a} {b} {c}");
    assert!(ran.to_string().contains(&a), "no progress: {ran}");
}

#[test]
#[ignore = "needs root"]
fn bad_dockerfile_is_shown_with_its_line_and_deploys_nothing() {
    let rig = Rig::start(&[]);
    rig.project("RUN true\nRUNN true");

    for line in BUILDS {
        assert_fails_with(&rig.run(line), "line 3: unknown instruction: RUNN");
    }

    assert_eq!(rig.ok("swarm service ls --quiet"), "");
}

#[test]
#[ignore = "needs root"]
fn build_pulls_a_private_base_with_the_login_of_its_client() {
    let rig = Rig::start(&[]);
    let netns = rig.node.netns();
    let dir = rig.node.dir();
    let login = Front { login: Some(("ann".into(), "hunter2".into())), ..Front::default() };
    let registry = netns.run(|| {
        let open = Registry::start(dir, &Front::default());
        let config = Config { env: vec!["FROM=registry".to_owned()], ..Config::default() };
        testbed::busybox("base:1", &config, Layers::Gzip).push(&open.host(), "base", "1").unwrap();
        Registry::start(dir, &login)
    });
    let host = registry.host();
    rig.project(&format!("FROM {host}/base:1\nRUN echo $FROM >/out"));

    // "ann:wrong" and "ann:hunter2"
    for (auth, is_accepted) in [("YW5uOndyb25n", false), ("YW5uOmh1bnRlcjI=", true)] {
        let config = format!(r#"{{"auths":{{"{host}":{{"auth":"{auth}"}}}}}}"#);
        write(&dir.join("docker/config.json"), &config);
        for line in BUILDS {
            rig.ok(&format!("docker tag busybox:test {host}/base:1"));

            let ran = rig.run(&format!("{line} --pull"));

            if is_accepted {
                let _ = ran.ok();
                assert_eq!(rig.result("shop-app"), "registry", "{ran}");
            } else {
                assert_fails_with(&ran, "401");
            }
        }
    }
    assert!(!rig.node.log().contains("hunter2"), "{}", rig.node.log());
}

#[test]
#[ignore = "needs root"]
fn all_nodes_get_the_images_that_up_builds() {
    let cluster = Cluster::up(1);
    cluster.load_image();
    cluster.load_builder("m1");
    let dir = tempfile::tempdir().unwrap();
    let file = "services: {web: {build: ., command: [sleep, '100000'], stop_signal: SIGKILL, \
                deploy: {mode: global, update_config: {monitor: 1s}}}}";
    write(&dir.path().join("compose.yaml"), file);
    let socket = cluster.status("m1")["Socket"].as_str().unwrap().to_owned();
    let swarm = |words: &[&str]| {
        run(Command::new(program()).args(words).current_dir(&dir).env("SWARM_SOCKET", &socket))
    };
    let up = |words: &[&str]| swarm(&[words, &["-p", "shop"]].concat());

    let missing = up(&["up", "--no-build"]);
    assert!(missing.refusal().contains("swarm up --build"), "{missing}");
    let unnamed = swarm(&["stack", "deploy", "-c", "compose.yaml", "shop"]);
    assert_eq!(swarm(&["build"]).advice("up"), unnamed.advice("up"));
    for (version, advising) in [("1", missing), ("2", unnamed)] {
        let text = format!("FROM busybox:test\nRUN echo {version} >/out");
        write(&dir.path().join("Dockerfile"), &text);
        let _ = advising.follow("up --build", up).ok();
        for node in ["m1", "w1"] {
            let docker = Docker::at(&cluster.dir().join(node).join("run/docker.sock"));
            until("each node runs the new image", || {
                let tasks = docker.run(&["ps", "-q", "--filter", "name=shop_web"]);
                let seen = docker.run(&["exec", tasks.stdout.trim(), "cat", "/out"]);
                let is_new = seen.stdout.trim() == version;
                if is_new { Ok(()) } else { Err(format!("{node}: {tasks}{seen}")) }
            });
        }
    }
}

#[test]
#[ignore = "needs root"]
fn edit_that_keeps_size_and_time_is_built() {
    let rig = Rig::start(&[]);
    rig.project("COPY input /out");

    for (line, word) in [(BUILDS[1], "a"), (BUILDS[1], "b"), (BUILDS[2], "c"), (BUILDS[2], "d")] {
        rig.write("input", word);
        let _ = run(Command::new("touch").args(["-d@1000", "input"]).current_dir(&rig.dir)).ok();
        rig.ok(line);

        assert_eq!(rig.result("shop-app"), word);
    }
}

#[test]
#[ignore = "needs root"]
fn steps_see_exact_file_times_and_arguments() {
    let rig = Rig::start(&[]);
    rig.project("ARG A\nCOPY input /\nRUN echo \"$(stat -c %y /input) [$A]\" >/out");
    let build = "{context: ., args: {A: 'a '}}";
    rig.write(
        "compose.yaml",
        &format!("name: shop\nservices: {{app: {{build: {build}, {SLEEPER}}}}}"),
    );
    rig.write("input", "");
    let _ = run(Command::new("touch").args(["-d@1000", "input"]).current_dir(&rig.dir)).ok();

    rig.ok(BUILDS[2]);

    assert_eq!(rig.result("shop-app"), "1970-01-01 00:16:40.000000000 +0000 [a ]");
}

#[test]
#[ignore = "needs root"]
fn builder_pulls_through_the_proxy_of_the_daemon() {
    let rig = Rig::start(&[]);
    rig.node.restart_daemon_with(&[("HTTPS_PROXY", "http://127.0.0.1:9")]);
    rig.project("FROM registry.invalid/base");

    assert_fails_with(&rig.run(BUILDS[0]), "proxyconnect tcp: dial tcp 127.0.0.1:9");
}

#[test]
#[ignore = "needs root"]
fn service_of_another_platform_is_refused_before_its_build() {
    let rig = Rig::on(node_test::Node::ready());
    rig.project("");
    rig.write("compose.yaml", "name: shop\nservices: {app: {build: ., platform: linux/s390x}}");

    assert_fails_with(&rig.run(BUILDS[2]), "needs the platform s390x");
}

#[test]
#[ignore = "needs root"]
fn up_sends_only_the_used_files_that_have_changed() {
    let rig = Rig::start(&[]);
    rig.project("COPY src /src\nRUN echo $(ls /src; cat /src/code) >/out");
    rig.write("unused", &"x".repeat(30_000_000));
    rig.write("src/large", &"x".repeat(5_000_000));
    rig.write("src/old", "");
    let sent = |code: &str| {
        rig.write("src/code", code);
        let ran = rig.run(BUILDS[2]);
        let _ = ran.ok();
        let (_, rest) = ran.stderr.rsplit_once("transferring context: ").unwrap();
        rest.split(' ').next().unwrap().to_owned()
    };
    assert_eq!(sent("one"), "5.00MB");
    std::fs::remove_file(rig.dir.path().join("src/old")).unwrap();

    let size = sent("two");

    assert!(size.trim_end_matches('B').parse::<u32>().is_ok(), "{size} is 1 kB or more");
    assert_eq!(rig.result("shop-app"), "code large two");
}

#[test]
#[ignore = "needs root"]
fn post_build_of_version_2_names_its_image() {
    let rig = Rig::start(&[]);
    rig.project("RUN echo built >/out");
    let post = |query: &str| {
        let script = "tar -c . | curl -sS --noproxy '*' --unix-socket $0 --data-binary @- $1";
        let socket = rig.node.dir().join("run/docker.sock");
        let url = format!("localhost/build?version=2{query}");
        run(Command::new("sh").args(["-c", script]).arg(socket).arg(url).current_dir(&rig.dir))
    };

    let ran = post("");

    let mut lines = ran.ok().lines().map(|it| it.parse::<serde_json::Value>().unwrap());
    let image = lines.find(|it| it["id"] == "moby.image.id").unwrap();
    assert_eq!(rig.result(image["aux"]["ID"].as_str().unwrap()), "built");
    assert!(post("&session=unknown").ok().contains("the session of the build is not open"));
}
