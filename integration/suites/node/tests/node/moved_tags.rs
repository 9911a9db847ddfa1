//! `swarm up` keeps the image it has when a tag moves in a registry. The rules are those of Compose 2.26.

use std::fs;

use node_test::{Node, Ran};
use testbed::{Config, Format, Front, Image, Layers, Registry, busybox};

const NOTICE: &str = "/db:latest exists, and was not deployed to";

struct Rig {
    node: Node,
    registry: Option<Registry>,
    host: String,
}

fn image(name: &str, build: &str) -> Image {
    let config = Config {
        cmd: vec!["sleep".into(), "100000".into()],
        env: vec![format!("BUILD={build}")],
        ..Config::default()
    };
    busybox(name, &config, Layers::Gzip)
}

impl Rig {
    fn start() -> Self {
        let node = Node::founded();
        let dir = node.dir().join("registry");
        fs::create_dir(&dir).unwrap();
        let registry = node.netns().run(|| Registry::start(&dir, &Front::default()));
        Self { node, host: registry.host(), registry: Some(registry) }
    }

    /// Moves `db:latest` to a build for this machine, and one for another architecture.
    fn push(&self, own: &str, foreign: &str) {
        let architecture = swarm_types::host::go_architecture(std::env::consts::ARCH);
        let images = [(architecture, image("db:1", own)), ("s390x", image("db:1", foreign))];
        self.node.netns().run(|| Image::push_index(&images, &self.host, "db", "latest")).unwrap();
    }

    /// Writes a file with these services, each with its additional keys.
    fn write(&self, services: &[(&str, &str)]) {
        let mut text = "volumes: {data: }\nservices:\n".to_owned();
        for (name, keys) in services {
            text += &format!(
                "  {name}: {{image: '{}/db', stop_signal: KILL, network_mode: none, \
                 deploy: {{update_config: {{monitor: 1ms}}, rollback_config: {{monitor: 1ms}}}}, {keys}}}\n",
                self.host
            );
        }
        fs::write(self.node.dir().join("compose.yaml"), text).unwrap();
    }

    fn swarm(&self, line: &str) -> Ran {
        let mut command = self.node.command(&Vec::from_iter(line.split(' ')));
        command.current_dir(self.node.dir()).env("COMPOSE_PROJECT_NAME", "s");
        Ran::new(line.to_owned(), &command.output().unwrap())
    }

    /// Runs a command, and checks the builds of `db` and `web`. Returns whether it named a newer image.
    #[track_caller]
    fn runs(&self, line: &str, builds: &[&str]) -> bool {
        let ran = self.swarm(line);
        let _ = ran.ok();
        for (service, build) in ["s_db", "s_web"].into_iter().zip(builds) {
            assert_eq!(self.node.inside(service, "echo $BUILD").ok(), *build, "{service}: {ran}");
        }
        ran.stderr.contains(NOTICE)
    }

    fn task(&self) -> String {
        self.node.running("s_db", 1).remove(0).id
    }
}

#[test]
#[ignore = "needs root"]
fn story_up_keeps_its_image_until_a_pull_changes_its_platform() {
    let mut rig = Rig::start();
    rig.push("1", "a");
    rig.write(&[("db", "")]);
    assert!(!rig.runs("up", &["1"]));
    let task = rig.task();

    rig.push("1", "b");
    assert!(!rig.runs("up", &["1"]) && !rig.runs("up --pull", &["1"]));
    rig.push("2", "b");
    assert!(rig.runs("up", &["1"]));
    assert_eq!(rig.task(), task);
    assert_eq!(rig.swarm("up --dry-run").code, Some(0));
    assert_eq!(rig.swarm("up --dry-run --pull").code, Some(2));

    // Neither another change nor a new service takes the newer image.
    rig.write(&[("db", "environment: [A=1], volumes: ['./files:/files']"), ("web", "")]);
    assert!(rig.runs("up", &["1", "1"]));
    assert!(!rig.runs("up --pull=always db", &["2", "1"]));
    assert!(!rig.runs("up --pull", &["2", "2"]));
    rig.runs("stack rollback s", &["2", "1"]);
    assert!(rig.runs("up", &["2", "1"]));

    rig.push("3", "b");
    rig.write(&[("db", "volumes: ['./files:/files']"), ("web", "pull_policy: always")]);
    assert!(rig.runs("up --pull missing", &["2", "1"]));
    assert!(!rig.runs("up", &["3", "3"]));

    let never = [("db", "volumes: ['./files:/files']"), ("web", "pull_policy: never")];
    rig.write(&never);
    assert!(rig.swarm("up").refusal().contains("would have to pull"));
    assert!(!rig.runs("up --pull missing", &["3", "3"]));

    rig.registry = None;
    rig.write(&[("db", "volumes: ['./files:/files']"), ("web", "pull_policy: always")]);
    assert!(rig.swarm("up").refusal().contains("cannot pull image"));
    rig.write(&[("db", "volumes: ['./files:/files']"), ("web", "environment: [A=1]")]);
    assert!(!rig.runs("up", &["3", "3"]));

    let archive = rig.node.dir().join("local.tar");
    let local = image(&format!("{}/db:latest", rig.host), "local");
    local.write(Format::Oci, fs::File::create(&archive).unwrap()).unwrap();
    let _ = rig.swarm("image load -i local.tar").ok();
    rig.write(&never);
    assert!(!rig.runs("up", &["local", "local"]));
}

#[test]
#[ignore = "needs root"]
fn data_keeps_its_image_after_down_and_stack_deploy_follows_the_tag() {
    let rig = Rig::start();
    for mount in ["data:/data", "./pgdata:/data"] {
        rig.push("1", "a");
        rig.write(&[("db", &format!("volumes: ['{mount}']")), ("web", "")]);
        rig.runs("up --pull --yes", &["1", "1"]);
        let _ = rig.swarm("down").ok();
        rig.push("2", "a");

        assert!(rig.runs("up", &["1", "1"]), "{mount}");
    }
    rig.runs("stack deploy -c compose.yaml s", &["2", "2"]);
}
