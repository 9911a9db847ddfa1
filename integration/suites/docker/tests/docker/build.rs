//! Builds on a node. The suite `parity` compares what Dockerfiles mean; these tests have what only Swarm does.

mod builder;
mod deployers;
mod first_use;
mod resources;
mod up;

use std::fs;
use std::path::Path;
use std::process::Command;

use docker_test::{Docker, plugins};
use node_test::{Node, Ran};
use tempfile::TempDir;

/// Keys of a service that starts and stops at once.
const SLEEPER: &str = "command: [sleep, '100000'], stop_signal: SIGKILL, network_mode: none, \
                       deploy: {update_config: {monitor: 1ms}}";

/// A manager with `busybox:test`, and the folder in which an admin runs commands.
struct Rig {
    node: Node,
    dir: TempDir,
}

impl Rig {
    /// `settings` are those of the daemon.
    fn start(settings: &[&str]) -> Self {
        let rig = Self::on(Node::ready_with(settings));
        rig.node.load_builder();
        rig
    }

    fn on(node: Node) -> Self {
        let config = node.dir().join("docker");
        fs::create_dir_all(&config).unwrap();
        std::os::unix::fs::symlink(plugins().join("cli-plugins"), config.join("cli-plugins"))
            .unwrap();
        Self { node, dir: tempfile::tempdir().unwrap() }
    }

    fn write(&self, name: &str, text: &str) {
        write(&self.dir.path().join(name), text);
    }

    /// Writes the stack `shop`, whose service `app` builds these steps on `busybox:test`.
    fn project(&self, steps: &str) {
        self.write("Dockerfile", &format!("FROM busybox:test\n{steps}\n"));
        self.write(
            "compose.yaml",
            &format!("name: shop\nservices: {{app: {{build: ., {SLEEPER}}}}}"),
        );
    }

    fn api(&self) -> Docker {
        Docker::at(&self.node.dir().join("run/docker.sock"))
    }

    /// `line` begins with `swarm`, which finds no other program, or with `docker`.
    /// `classic` is `docker` with `POST /build`.
    fn command(&self, line: &str) -> Command {
        let words = words(line);
        let mut command = match words[0] {
            "swarm" => self.node.command(&words[1..]),
            _ => self.api().command(&words[1..]),
        };
        match words[0] {
            "swarm" => command.env("PATH", ""),
            "classic" => command.env("DOCKER_BUILDKIT", "0"),
            _ => command.env_remove("DOCKER_BUILDKIT"),
        };
        command.current_dir(&self.dir).env("DOCKER_CONFIG", self.node.dir().join("docker"));
        command
    }

    fn run(&self, line: &str) -> Ran {
        run(&mut self.command(line))
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.run(line).ok().to_owned()
    }

    /// The file `/out` of an image.
    #[track_caller]
    fn result(&self, image: &str) -> String {
        self.ok(&format!("docker run --rm --network=none {image} cat /out"))
    }

    /// The paths of the node's files with that name.
    fn find(&self, name: &str) -> String {
        run(Command::new("find").arg(self.node.dir()).args(["-name", name])).stdout
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

/// The result shows no variables of the command, so that tests can search it for secrets.
fn run(command: &mut Command) -> Ran {
    let output = command.output().unwrap();
    Ran::new(format!("{:?}", Vec::from_iter(command.get_args())), &output)
}

#[track_caller]
fn assert_fails_with(ran: &Ran, text: &str) {
    assert!(ran.code != Some(0), "{ran}");
    assert!(ran.stdout.contains(text) || ran.stderr.contains(text), "no `{text}` in {ran}");
}

#[test]
#[ignore = "needs root"]
fn story_docker_and_swarm_build_the_present_files_on_the_node() {
    let rig = Rig::start(&[]);
    rig.project("RUN --mount=target=/src <<END\ncp /src/input /out\nEND");

    rig.write("input", "first");
    rig.ok("docker build -t app .");
    rig.write("input", "second");
    rig.ok("swarm up --build");

    assert_eq!(rig.result("app"), "first");
    assert_eq!(rig.ok("swarm exec shop_app cat /out"), "second");
}

#[test]
#[ignore = "needs root"]
fn buildx_also_builds_in_a_container_of_its_own() {
    let rig = Rig::start(&[]);
    rig.write("Dockerfile", "FROM scratch\nCOPY Dockerfile /\nLABEL a=b");
    rig.write("buildkitd.toml", "debug = true\n");
    let image = rig.ok("docker images --format {{.Repository}}:{{.Tag}} moby/buildkit");
    rig.ok(&format!(
        "docker buildx create --name b --config buildkitd.toml --driver-opt image={image}"
    ));

    rig.ok("docker buildx build --builder b --load -t app .");

    assert_eq!(rig.ok("docker inspect -f {{.Config.Labels.a}} app"), "b");
    let settings = rig.ok("docker exec buildx_buildkit_b0 cat /etc/buildkit/buildkitd.toml");
    assert!(settings.contains("debug = true"), "{settings}");
    rig.ok("docker buildx rm b");
    assert_eq!(rig.ok("docker ps --all --quiet"), "");
    assert_eq!(rig.ok("docker volume ls --quiet"), "");
}
