//! `docker buildx` creates a builder and connects to it. A script replaces BuildKit, whose image is not
//! available to tests, so no image is built.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use docker_test::{Docker, plugins};
use mkimage::{Config, Format, Image, Layers, Tree};
use netns_test::Cluster;
use node_test::{Node, Ran, program, until};

/// Tells what the client sent first.
const BUILDCTL: &str = "\
#!/bin/sh
[ \"$1\" = dial-stdio ] && head -c 24 > /first
exit 0
";
const BUILDKITD: &str = "#!/bin/sh\nexec sleep 100000\n";
/// A fake `docker`: buildx only parses the arguments, and the image already exists.
const BAKE: &str = r#"#!/bin/sh
set -e
[ "$2" = bake ] || exec env PATH="$REST" docker "$@"
PATH=$REST docker "$@" --print >plan
cp "$ARCHIVE" "$(sed -n 's/.*"type=docker,dest=\(.*\)".*/\1/p' plan)"
"#;
/// The first bytes of every HTTP/2 connection.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

#[test]
fn buildx_reaches_its_builder() {
    let node = Node::start();
    node.load(&builder());
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    let home = tempfile::tempdir().unwrap();
    let settings = home.path().join("buildkitd.toml");
    fs::write(&settings, "debug = true\n").unwrap();
    let run = |arguments: &[&str], buildkit: &str| {
        let mut command = Command::new("docker");
        command.args(arguments).env("DOCKER_HOST", docker.host());
        command.env("DOCKER_CONFIG", plugins()).env("BUILDX_CONFIG", home.path().join("buildx"));
        let output = command.env("DOCKER_BUILDKIT", buildkit).output().unwrap();
        Ran::new(format!("docker {}", arguments.join(" ")), &output)
    };
    let buildx = |arguments: &[&str]| run(&[&["buildx"], arguments].concat(), "1");

    let create = ["create", "--name", "b", "--config", settings.to_str().unwrap(), "--use"];
    assert_eq!(buildx(&create).ok(), "b");
    // Without BuildKit, it fails after it has connected.
    let started = buildx(&["inspect", "--bootstrap", "b"]);

    let copy = home.path().join("first");
    let name = "buildx_buildkit_b0";
    let copied = docker.run(&["cp", &format!("{name}:/first"), copy.to_str().unwrap()]);
    assert_eq!(copied.code, Some(0), "{copied} {started}");
    assert_eq!(fs::read(copy).unwrap(), PREFACE);
    let given = docker.run(&["exec", name, "cat", "/etc/buildkit/buildkitd.toml"]);
    assert!(given.ok().contains("debug = true"), "{given}");
    let _ = buildx(&["rm", "b"]).ok();
    assert_eq!(docker.run(&["ps", "-aq"]).ok(), "");
    assert_eq!(docker.run(&["volume", "ls", "-q"]).ok(), "");
}

#[test]
fn all_nodes_get_the_images_that_up_builds() {
    let cluster = Cluster::up(1);
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    // The node has no `ssh`, so this machine builds.
    let file = "services: {web: {build: {context: ., ssh: [default]}, deploy: {mode: global, update_config: {monitor: 1s}}}}";
    fs::write(at("compose.yaml"), file).unwrap();
    fs::create_dir(at("bin")).unwrap();
    fs::write(at("bin/docker"), BAKE).unwrap();
    fs::set_permissions(at("bin/docker"), Permissions::from_mode(0o755)).unwrap();
    let path = std::env::var("PATH").unwrap();
    let socket = cluster.status("m1")["Socket"].as_str().unwrap().to_owned();
    let swarm = |arguments: &[&str]| {
        let mut command = Command::new(program());
        command.args(arguments).current_dir(dir.path());
        command.env("SWARM_SOCKET", &socket).env("DOCKER_CONFIG", plugins());
        command.env("PATH", format!("{}:{path}", at("bin").display())).env("REST", &path);
        let output = command.env("ARCHIVE", at("image.tar")).output().unwrap();
        Ran::new(format!("swarm {}", arguments.join(" ")), &output)
    };
    let up = |words: &[&str]| swarm(&[words, &["-p", "shop"]].concat());

    let missing = up(&["up", "--no-build"]);
    assert!(missing.refusal().contains("swarm up --build"), "{missing}");
    let unnamed = swarm(&["stack", "deploy", "-c", "compose.yaml", "shop"]);
    assert_eq!(swarm(&["build"]).advice("up"), unnamed.advice("up"));
    for (version, advising) in [("VERSION=1", missing), ("VERSION=2", unnamed)] {
        let cmd = ["sleep", "1000000"].map(str::to_owned).to_vec();
        let config = Config { cmd, env: vec![version.to_owned()], ..Config::default() };
        let image = testbed::busybox("shop-web:latest", &config, Layers::Plain);
        image.write(Format::DockerArchive, fs::File::create(at("image.tar")).unwrap()).unwrap();
        let _ = advising.follow("up --build", up).ok();
        for node in ["m1", "w1"] {
            let docker = Docker::at(&cluster.dir().join(node).join("run/docker.sock"));
            until("each node runs the new image", || {
                let tasks = docker.run(&["ps", "-q", "--filter", "name=shop_web"]);
                let task_env = docker.run(&["exec", tasks.stdout.trim(), "env"]);
                let is_new = task_env.stdout.lines().any(|line| line == version);
                if is_new { Ok(()) } else { Err(format!("{node}: {tasks}{task_env}")) }
            });
        }
    }
}

fn builder() -> Image {
    let mut programs = Tree::default();
    programs.add_file("usr/bin/buildctl", 0o755, BUILDCTL.into());
    programs.add_file("usr/bin/buildkitd", 0o755, BUILDKITD.into());
    let config = Config { entrypoint: vec!["buildkitd".to_owned()], ..Config::default() };
    let layers = vec![testbed::busybox_tree(), Tree::skeleton(), programs];
    Image::build("moby/buildkit:buildx-stable-1", &config, layers, Layers::Plain).unwrap()
}
