//! Builds of deployers: with their own Docker, or by a grant on the node, which they attack.

mod inputs;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use docker_test::{Docker, Dockerd, Release, Storage};
use mkimage::Format;
use node_test::{Node, Ran, program, until};
use tempfile::TempDir;
use testbed::{Front, Registry};

use super::builder::processes;
use super::{Rig, SLEEPER, assert_fails_with, run, words, write};

const MANAGER: &str = "10.77.0.1";
/// What no attack may get to see.
const PRIVATE: &str = "hunter2";
const SESSION: &str = "-H Connection:Upgrade -H Upgrade:h2c -H X-Docker-Expose-Session-Uuid:1";
const CACHE: &str = "RUN --mount=type=cache,id=shared,target=/cache";

fn manager() -> Rig {
    let node = Node::start();
    // A builder then fails at once to reach a registry. It would wait minutes for a name server.
    node.restart_daemon_with(&[("HTTPS_PROXY", "http://127.0.0.1:9")]);
    node.netns().ip("link add eth0 up type veth peer name eth1");
    node.netns().ip("link set eth1 up");
    node.netns().ip(&format!("address add {MANAGER}/24 dev eth0"));
    let rig = Rig::on(node);
    rig.ok(&format!("swarm init --listen-addr {MANAGER}:2377"));
    rig.ok(&format!("swarm image load -i {}", rig.node.archive(Format::DockerArchive)));
    rig.node.load_builder();
    rig
}

/// A user with the name of her stack, on a laptop that has no files of the node.
struct Deployer<'a> {
    node: &'a Node,
    stack: &'static str,
    home: TempDir,
}

impl<'a> Deployer<'a> {
    fn new(rig: &'a Rig, stack: &'static str, grants: &[&str]) -> Self {
        let deployer = Self { node: &rig.node, stack, home: tempfile::tempdir().unwrap() };
        fs::create_dir(deployer.path("")).unwrap();
        let plugins = docker_test::plugins().join("cli-plugins");
        symlink(plugins, deployer.home.path().join("cli-plugins")).unwrap();
        let create = format!("user create -q {stack} --role deployer --stack {stack}");
        let token = rig.node.swarm(&[words(&create).as_slice(), grants].concat());
        let login = format!("swarm context create prod --token {} {MANAGER}:2377", token.ok());
        let _ = deployer.shell(&format!("{login}; swarm context use prod")).ok();
        deployer
    }

    /// A path in the folder of her project.
    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(self.stack).join(name)
    }

    /// Her Docker Engine is at `~/docker.sock`, if she has one.
    fn shell(&self, script: &str) -> Ran {
        let home = self.home.path();
        let path = std::env::var("PATH").unwrap();
        let script = format!("mount -t tmpfs none {}; {script}", self.node.dir().display());
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", &script]).current_dir(self.path("")).env_clear();
        command.env("PATH", format!("{}:{path}", program().parent().unwrap().display()));
        command.env("DOCKER_HOST", Docker::at(&home.join("docker.sock")).host());
        command.env("HOME", home).env("DOCKER_CONFIG", home).stdin(Stdio::null());
        self.node.netns().run(|| run(&mut command))
    }

    /// Deploys the service `app`, with further `keys` of `build` and `steps` on `busybox:test`.
    fn up(&self, keys: &str, steps: &str) -> Ran {
        let compose = format!(
            "services: {{app: {{build: {{context: ., {keys}}}, {SLEEPER}}}}}\n\
             secrets: {{key: {{file: ../key}}}}"
        );
        write(&self.path("compose.yaml"), &compose);
        write(&self.path("Dockerfile"), &format!("FROM busybox:test\n{steps}\n"));
        write(&self.home.path().join("key"), self.stack);
        self.shell("swarm up --build")
    }

    /// As [`Self::up`]; returns the file `/out` of the task.
    #[track_caller]
    fn result(&self, keys: &str, steps: &str) -> String {
        let _ = self.up(keys, steps).ok();
        self.shell(&format!("swarm exec {}_app cat /out", self.stack)).ok().to_owned()
    }

    #[track_caller]
    fn is_refused(&self, keys: &str, steps: &str, why: &str) {
        let ran = self.up(keys, steps);
        assert_fails_with(&ran, why);
        assert!(!ran.to_string().contains(PRIVATE), "{ran}");
    }
}

#[test]
#[ignore = "needs root"]
fn deployer_without_the_grant_builds_with_her_own_docker() {
    let rig = manager();
    let shop = Deployer::new(&rig, "shop", &[]);
    shop.is_refused("", "RUN true", "--build");
    // Docker 26 has the classic image store.
    let dockerd = Dockerd::start(Release::Stable, Storage::Memory);
    let base = rig.node.archive(Format::DockerArchive);
    let _ = Docker::at(&dockerd.socket()).run(&["load", "-i", &base]).ok();
    symlink(dockerd.socket(), shop.home.path().join("docker.sock")).unwrap();

    for word in ["first", "second"] {
        assert_eq!(shop.result("", &format!("RUN echo {word} >/out")), word);
    }

    assert!(processes(&rig.node, "buildkitd").is_empty());
}

#[test]
#[ignore = "needs root"]
fn deployer_stops_and_starts_only_her_own_stack() {
    let rig = manager();
    let [shop, blog] = ["shop", "blog"].map(|stack| Deployer::new(&rig, stack, &[]));
    write(
        &shop.path("compose.yaml"),
        &format!("services: {{app: {{image: busybox:test, {SLEEPER}}}}}"),
    );
    let _ = shop.shell("swarm up; swarm stack logs").ok();
    let replicas = || rig.ok("swarm service ls --format {{.Replicas}}");

    for (command, before, after) in [("stop", "1/1", "0/"), ("start", "0/", "1/1")] {
        let _ = blog.shell(&format!("swarm stack {command} shop")).refusal();
        assert!(replicas().starts_with(before), "{}", replicas());

        let _ = shop.shell(&format!("swarm stack {command}")).ok();
        assert!(replicas().starts_with(after), "{}", replicas());
    }
}

#[test]
#[ignore = "needs root"]
fn local_cache_gets_its_folder_outside_of_the_project() {
    let rig = manager();
    let shop = Deployer::new(&rig, "shop", &[]);
    let dockerd = Dockerd::start(Release::Stable, Storage::Memory);
    let base = rig.node.archive(Format::DockerArchive);
    let _ = Docker::at(&dockerd.socket()).run(&["load", "-i", &base]).ok();
    symlink(dockerd.socket(), shop.home.path().join("docker.sock")).unwrap();

    let ran = shop.up("cache_to: ['type=local,dest=../new/cache']", "RUN true");

    // buildx has accepted the grant for the folder. Only then does it ask what this Engine can export.
    assert_fails_with(&ran, "Cache export is not supported");
    assert!(shop.home.path().join("new/cache").is_dir());
}

#[test]
#[ignore = "needs root"]
fn service_starts_from_the_present_files_of_its_base_service() {
    let rig = manager();
    let [granted, local] =
        [("shop", &["--build"][..]), ("blog", &[])].map(|it| Deployer::new(&rig, it.0, it.1));
    let dockerd = Dockerd::start(Release::Stable, Storage::Memory);
    let base = rig.node.archive(Format::DockerArchive);
    let _ = Docker::at(&dockerd.socket()).run(&["load", "-i", &base]).ok();
    symlink(dockerd.socket(), local.home.path().join("docker.sock")).unwrap();
    let compose = format!(
        "services: {{app: {{build: app, {SLEEPER}}}, lib: {{build: lib, image: lib, {SLEEPER}}}}}"
    );

    // A context with the name `lib` would replace the stage `lib`.
    for (it, stage) in [(granted, "lib"), (local, "app")] {
        write(&it.path("compose.yaml"), &compose);
        write(&it.path("app/Dockerfile"), &format!("FROM lib AS {stage}\nRUN cp /lib-word /out"));
        for word in ["first", "second"] {
            write(
                &it.path("lib/Dockerfile"),
                &format!("FROM busybox:test\nRUN echo {word} >/lib-word"),
            );

            let ran = it
                .shell(&format!("swarm up --build app >&2; swarm exec {}_app cat /out", it.stack));

            assert_eq!(ran.ok(), word);
        }
    }
}

#[test]
#[ignore = "needs root"]
fn grant_gives_no_tag_no_other_stack_and_no_route_of_docker() {
    let rig = manager();
    let shop = Deployer::new(&rig, "shop", &["--build"]);
    let base = || rig.ok("docker inspect -f {{.Id}} busybox:test");
    let before = base();

    let ran = shop.up("tags: ['busybox:test']", "RUN touch /out");
    assert!(ran.stderr.contains("build.tags of app are not set"), "{ran}");
    assert_eq!(shop.result("", "RUN echo own >/out"), "own");

    assert_eq!(base(), before);
    assert_fails_with(&shop.shell("swarm up --build -p blog"), "permission denied");
    let ran = shop.shell("eval \"$(swarm context export --docker prod)\"; docker build .");
    assert_fails_with(&ran, "deployers build with `swarm up --build`");
    for path in ["build", "session"] {
        let upgrade = if path == "build" { "" } else { SESSION };
        let ran = shop.shell(&format!(
            "eval \"$(swarm context export --docker prod)\"; keys=$DOCKER_CERT_PATH
            tar -c . | curl -si --http1.1 --max-time 60 {upgrade} --data-binary @- \
                --cacert $keys/ca.pem --cert $keys/cert.pem --key $keys/key.pem \
                https${{DOCKER_HOST#tcp}}/{path}"
        ));
        assert!(ran.stdout.contains("HTTP/1.1 403"), "{ran}");
    }
}

#[test]
#[ignore = "needs root"]
fn build_of_a_deployer_has_no_host_access() {
    let rig = manager();
    let shop = Deployer::new(&rig, "shop", &["--build"]);
    // BuildKit gives each step a socket that only takes traces.
    let probes = "RUN exec >/out; mount -t tmpfs none /tmp && echo mounted; \
                  ls /sys/class/net/eth1 /dev/kmsg; find /run /var /dev -type s ! -name otel-grpc.sock; \
                  cat /proc/*/comm | grep buildkitd; grep Seccomp: /proc/self/status";
    assert_eq!(shop.result("", probes), "Seccomp:\t2");

    for (keys, step, why) in [
        ("network: host", "RUN true", "host"),
        ("privileged: true", "RUN true", "privileged"),
        ("entitlements: [security.insecure]", "RUN true", "entitlements"),
        ("entitlements: [network.host]", "RUN --network=host true", "entitlements"),
        ("", "RUN --network=host true", "network.host is not allowed"),
        ("", "RUN --security=insecure true", "security"),
    ] {
        shop.is_refused(keys, step, why);
    }
    // `buildkitd` itself downloads for ADD, and opens the files of a build.
    let registry = rig.node.netns().run(|| Registry::start(rig.node.dir(), &Front::default()));
    let download = format!("ADD http://{}/v2/ /out", registry.host());
    shop.is_refused("", &download, "connection refused");
    let builder = processes(&rig.node, "buildkitd")[0].0;
    assert!(!fs::exists(format!("/proc/{builder}/root/dev/kmsg")).unwrap());
    rig.project(&download);
    rig.ok("docker build .");
}

#[test]
#[ignore = "needs root"]
fn context_of_a_deployer_reaches_no_file_of_the_node_or_the_builder() {
    let rig = manager();
    let shop = Deployer::new(&rig, "shop", &["--build"]);
    let folder = rig.node.dir().join("bait").display().to_string();
    let bait = format!("{folder}/file");
    write(bait.as_ref(), &format!("FROM busybox:test\nRUN echo {PRIVATE}"));
    let climb = format!("{}{bait}", "../".repeat(12));
    let links: [(&str, &str); 4] =
        [("absolute", &bait), ("relative", &climb), ("folder", &folder), ("builder", "/usr/bin")];
    for (name, target) in links {
        symlink(target, shop.path(name)).unwrap();
    }
    assert_eq!(shop.result("", "COPY . /src\nRUN readlink /src/absolute >/out"), bait);

    for source in ["absolute", "relative", "folder/file", "builder/buildkitd", &climb] {
        shop.is_refused("", &format!("COPY {source} /out"), "failed to calculate checksum");
        shop.is_refused(
            "",
            &format!("RUN --mount=source={source},target=/x true"),
            "failed to calculate checksum",
        );
    }
    for name in ["absolute", "relative", "folder/file", &bait, &climb] {
        let last = name.rsplit('/').next().unwrap();
        shop.is_refused(&format!("dockerfile: {name}"), "", last);
    }
    let context = format!("additional_contexts: {{other: {folder}}}");
    shop.is_refused(&context, "COPY --from=other file /out", "bait");
}

#[test]
#[ignore = "needs root"]
fn stacks_share_no_cache_no_secret_and_no_image() {
    let rig = manager();
    let [blog, evil] = ["blog", "evil"].map(|stack| Deployer::new(&rig, stack, &["--build"]));
    let fill = format!("{CACHE} echo {PRIVATE} | tee /cache/file >/out");
    // A secret is no part of the key of the cache, so a shared cache would return the first result.
    let copy_secret = "RUN --mount=type=secret,id=key,required cp /run/secrets/key /out";
    assert_eq!(blog.result("secrets: [key]", copy_secret), "blog");
    assert_eq!(rig.ok("swarm secret ls --quiet"), "");
    assert_eq!(blog.result("", &fill), PRIVATE);
    rig.project(&fill);
    rig.ok("swarm up --build");

    evil.is_refused("", copy_secret, "secret key: not found");
    assert_eq!(evil.result("secrets: [key]", copy_secret), "evil");
    assert_eq!(evil.result("", &format!("{CACHE} ls /cache >/out")), "");
    for stack in ["blog", "shop"] {
        let field = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
        let pinned = rig.ok(&format!("swarm service inspect --format {field} {stack}_app"));
        let (name, digest) = pinned.split_once('@').unwrap();
        for image in
            [name, &pinned, &format!("busybox:test@{digest}"), &format!("node.internal/a@{digest}")]
        {
            evil.is_refused("", &format!("FROM {image}\nRUN cat /out"), "failed");
        }
        for source in [format!("docker-image://{pinned}"), format!("oci-layout://node@{digest}")] {
            let keys = format!("additional_contexts: {{other: '{source}'}}");
            evil.is_refused(&keys, "FROM other\nRUN cat /out", "app");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn builder_and_cache_go_only_with_their_stack() {
    let rig = manager();
    let [blog, shop] = ["blog", "shop"].map(|stack| Deployer::new(&rig, stack, &["--build"]));
    for it in [&blog, &shop] {
        let _ = it.up("", &format!("{CACHE} touch /cache/of-{}", it.stack)).ok();
    }
    assert_eq!(processes(&rig.node, "buildkitd").len(), 2);
    assert_ne!(rig.find("of-shop"), "");
    // The node looks for stacks each second. One that it never saw keeps its cache for a while, as a new one does.
    until("the node has seen both stacks", || {
        let records = rig.find("record.json");
        let texts = records.lines().filter_map(|path| std::fs::read_to_string(path).ok());
        let seen = texts.filter(|text| text.contains(r#""was_deployed":true"#)).count();
        if seen == 2 { Ok(()) } else { Err(records) }
    });

    let _ = shop.shell("swarm down").ok();

    until("only the builder and the cache of blog are left", || {
        let builders = processes(&rig.node, "buildkitd");
        let files = rig.find("of-shop");
        let is_gone = builders.len() == 1 && files.is_empty();
        if is_gone { Ok(()) } else { Err(format!("{builders:?} {files}")) }
    });
    let _ = shop.shell(
        "eval \"$(swarm context export --docker prod)\"; DOCKER_BUILDKIT=0 docker builder prune -af",
    );
    assert_eq!(blog.result("", &format!("{CACHE} ls /cache >/out")), "of-blog");
}

#[test]
#[ignore = "needs root"]
fn build_that_fills_the_disk_fails_and_loses_only_its_own_cache() {
    let rig = manager();
    let disk = rig.node.dir().join("state/build");
    let mount = "mkdir $0; truncate -s 900M $0.img; mkfs.ext4 -q $0.img; mount -o loop $0.img $0";
    let _ = run(Command::new("sh").args(["-ec", mount]).arg(&disk)).ok();
    let [blog, evil] = ["blog", "evil"].map(|stack| Deployer::new(&rig, stack, &["--build"]));
    let _ = blog.up("", &format!("{CACHE} touch /cache/of-blog")).ok();

    let fill = "dd if=/dev/zero of=/cache/filler bs=1M count=400; sleep 100000";
    evil.is_refused("", &format!("{CACHE} {fill}"), "512 MiB");

    assert_eq!(blog.result("", &format!("{CACHE} ls /cache >/out")), "of-blog");
    assert_eq!(rig.find("filler"), "");
    let _ = run(Command::new("umount").arg("--lazy").arg(disk)).ok();
}
