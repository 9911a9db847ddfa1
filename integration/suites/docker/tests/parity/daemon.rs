//! Both daemons in the same surroundings: a network card, a registry and the same images.

use std::path::{Path, PathBuf};
use std::time::Instant;
use std::{fs, thread};

use docker_test::{Dockerd, Release, Storage};
use node_test::{Netns, Node, until};
use serde_json::Value;
use testbed::{Config, Format, Front, Image, Layers, Registry};

use crate::case::Block;
use crate::diff::{self, Difference};
use crate::http::Request;
use crate::session::{Answer, Session};

pub(crate) struct Pair {
    swarm: Daemon,
    docker: Daemon,
}

enum Engine {
    Swarm(Box<Node>),
    Docker(Dockerd),
}

pub(crate) struct Daemon {
    pub(crate) registry: Registry,
    pub(crate) api: &'static str,
    /// The ids and names of the images that every block starts with.
    pub(crate) images: Vec<(String, String)>,
    engine: Engine,
}

impl Pair {
    pub(crate) fn start(release: Release) -> Self {
        let (swarm, docker) = both(
            || Daemon::prepare(Engine::Swarm(Box::new(Node::start())), release),
            || Daemon::prepare(Engine::Docker(Dockerd::start(release, Storage::Memory)), release),
        );
        Self { swarm, docker }
    }

    /// Loads the builder's image into Swarm, where it stays for all blocks.
    pub(crate) fn with_builder(mut self) -> Self {
        if let Engine::Swarm(node) = &self.swarm.engine {
            node.load_builder();
        }
        self.swarm.images = self.swarm.image_names();
        self
    }

    pub(crate) fn compare(&self, blocks: &[&Block]) -> Vec<Difference> {
        let play = |daemon: &Daemon| blocks.iter().flat_map(|block| daemon.play(block)).collect();
        let (swarm, docker): (Vec<_>, Vec<_>) = both(|| play(&self.swarm), || play(&self.docker));
        let cases = blocks.iter().flat_map(|block| &block.cases).zip(swarm.iter().zip(&docker));
        cases.flat_map(|(case, (swarm, docker))| diff::of_case(&case.name, swarm, docker)).collect()
    }
}

fn both<T: Send>(one: impl FnOnce() -> T + Send, other: impl FnOnce() -> T) -> (T, T) {
    thread::scope(|scope| {
        let one = scope.spawn(one);
        let other = other();
        (one.join().unwrap(), other)
    })
}

/// `busybox:test`, and two versions of an image that has every setting.
fn images() -> [Image; 3] {
    let app = |version: &str| Config {
        cmd: vec!["sleep".into(), "1000".into()],
        env: vec!["PATH=/bin:/usr/bin:/sbin".into(), format!("VERSION={version}")],
        labels: [("keep".into(), "yes".into()), ("version".into(), version.into())].into(),
        dir: "/tmp".into(),
        stop_signal: "SIGKILL".into(),
        volumes: vec!["/data".into()],
        exposed: vec!["80/tcp".into()],
        ..Config::default()
    };
    let plain = Config { cmd: vec!["/bin/sh".into()], ..Config::default() };
    [("busybox:test", plain), ("app:1", app("1")), ("app:2", app("2"))]
        .map(|(name, config)| testbed::busybox(name, &config, Layers::Plain))
}

impl Engine {
    fn place(&self) -> (&Netns, &Path) {
        match self {
            Self::Swarm(node) => (node.netns(), node.dir()),
            Self::Docker(dockerd) => (&dockerd.netns, dockerd.dir.path()),
        }
    }
}

impl Daemon {
    fn prepare(engine: Engine, release: Release) -> Self {
        let (netns, dir) = engine.place();
        netns.ip("link add eth0 up type veth peer name eth1");
        netns.ip("link set eth1 up");
        netns.ip("address add 198.18.250.1/24 dev eth0");
        let registry = netns.run(|| Registry::start(dir, &Front::default()));
        let image = testbed::busybox("remote:1", &Config::default(), Layers::Plain);
        netns.run(|| image.push(&registry.host(), "remote", "1")).unwrap();
        let mut daemon = Self { registry, api: release.api(), images: Vec::new(), engine };
        daemon.load_images();
        daemon.images = daemon.image_names();
        daemon
    }

    pub(crate) fn netns(&self) -> &Netns {
        self.engine.place().0
    }

    /// The folder with all files of the daemon.
    pub(crate) fn dir(&self) -> &Path {
        self.engine.place().1
    }

    /// A folder that is empty at the start of each block.
    pub(crate) fn scratch(&self) -> PathBuf {
        self.dir().join("scratch")
    }

    pub(crate) fn socket(&self) -> PathBuf {
        match &self.engine {
            Engine::Swarm(node) => node.dir().join("run/docker.sock"),
            Engine::Docker(dockerd) => dockerd.socket(),
        }
    }

    /// The answers to each case of the block.
    fn play(&self, block: &Block) -> Vec<Vec<Answer>> {
        let started = Instant::now();
        fs::create_dir(self.scratch()).unwrap();
        let mut session = Session::new(self);
        let answers = block.cases.iter().map(|case| session.play(case)).collect();
        self.reset(&block.cases[0].name);
        if crate::is_set("SWARM_PARITY_VERBOSE") {
            let engine = if matches!(self.engine, Engine::Swarm(_)) { "swarm" } else { "docker" };
            println!("{engine} {} ms {}", started.elapsed().as_millis(), block.cases[0].name);
        }
        answers
    }

    fn call(&self, method: &str, target: &str) -> Value {
        let response =
            Request::new(method, &format!("/v{}{target}", self.api)).send(&self.socket());
        response.unwrap_or_else(|why| panic!("{method} {target}: {why}")).content()
    }

    /// Removes all that a block made.
    fn reset(&self, block: &str) {
        self.call("POST", "/swarm/leave?force=1");
        let custom = r#"/networks?filters={"type":["custom"]}"#;
        for (list, kind, key, options) in [
            ("/containers/json?all=1", "containers", "Id", "?force=1&v=1"),
            (custom, "networks", "Id", ""),
            ("/volumes", "volumes", "Name", ""),
        ] {
            until(&format!("no {kind} are left of {block}"), || {
                let answer = self.call("GET", list);
                let left = answer.get("Volumes").unwrap_or(&answer).as_array();
                let names = left.into_iter().flatten().filter_map(|it| it[key].as_str());
                let remove = |name| self.call("DELETE", &format!("/{kind}/{name}{options}"));
                let answers: Vec<Value> = names.map(remove).collect();
                if answers.is_empty() { Ok(()) } else { Err(format!("{answers:?}")) }
            });
        }
        until(&format!("the images are as before {block}"), || self.restore_images());
        testbed::unmount_below(&self.scratch());
        fs::remove_dir_all(self.scratch()).unwrap();
    }

    fn restore_images(&self) -> Result<(), String> {
        let present = self.image_names();
        let extra: Vec<_> = present.iter().filter(|it| !self.images.contains(it)).collect();
        for (_, name) in &extra {
            self.call("DELETE", &format!("/images/{name}?force=1"));
        }
        if extra.is_empty() && present != self.images {
            self.load_images();
        }
        if present == self.images { Ok(()) } else { Err(format!("{present:?}")) }
    }

    /// Each name of an image with its id. The id is the name of an image that has no other.
    fn image_names(&self) -> Vec<(String, String)> {
        let mut all = Vec::new();
        for image in self.call("GET", "/images/json").as_array().unwrap() {
            let id = image["Id"].as_str().unwrap();
            let names = ["RepoTags", "RepoDigests"].map(|key| image[key].as_array());
            let names = names.into_iter().flatten().find(|names| !names.is_empty());
            let names = names.cloned().unwrap_or_else(|| vec![id.into()]);
            all.extend(names.iter().map(|name| (id.to_owned(), name.as_str().unwrap().to_owned())));
        }
        all.sort();
        all
    }

    fn load_images(&self) {
        for image in images() {
            let mut request = Request::new("POST", "/images/load");
            image.write(Format::DockerArchive, &mut request.body).unwrap();
            let response = request.send(&self.socket()).unwrap();
            assert_eq!(response.status, 200, "load an image: {}", response.content());
        }
    }
}
