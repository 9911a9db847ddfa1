//! The registry of a script: the model of Docker Hub, the builds that its tags have had, and its faults.
//!
//! Each stack has a public and a private repository. A moved tag gets another build of the same image, as
//! `postgres:17` does with each patch.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Instant;

use serde_json::json;
use testbed::Hub;

use crate::images;
use crate::project::{Project, REGISTRY};

/// What a tag has pointed to.
#[derive(Clone, Debug)]
pub(crate) struct Build {
    /// Unique in a script, and never 0. Witnesses report it.
    pub(crate) number: usize,
    /// As in the compose file.
    pub(crate) reference: String,
    pub(crate) published: Instant,
}

/// Why the registry doesn't serve an image.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Obstacle {
    ExpiredLogin,
    RateLimit,
}

pub(crate) struct Registry {
    hub: Hub,
    dir: PathBuf,
    judge: SocketAddr,
    /// Oldest first.
    builds: Mutex<Vec<Build>>,
    /// The folders whose users' logins have expired.
    expired: Mutex<BTreeSet<String>>,
    is_limited: bool,
}

impl Registry {
    /// Also gives the calling thread's mount namespace an `/etc` in which nodes find the registry.
    pub(crate) fn start(dir: &Path, judge: SocketAddr) -> Self {
        let hub = Hub::start(dir, judge.ip());
        let settings = dir.join("etc/swarm/registries.d").join(REGISTRY);
        fs::create_dir_all(&settings).unwrap();
        let server = format!("server = \"http://{}\"\n", hub.host());
        fs::write(settings.join("hosts.toml"), server).unwrap();
        let layers = format!("lowerdir={}/etc:/etc", dir.display());
        let mount = ["-t", "overlay", "-o", &layers, "overlay", "/etc"];
        assert!(Command::new("mount").args(mount).status().unwrap().success());
        let builds = Mutex::default();
        let expired = Mutex::default();
        Self { hub, dir: dir.into(), judge, builds, expired, is_limited: false }
    }

    /// Publishes the images of the files that the registry lacks. The user logs in before her first command.
    pub(crate) fn supply(&self, project: &Project) {
        for name in project.services.keys() {
            if project.pulled_image(name).is_some_and(|it| self.current(&it).is_none()) {
                self.move_tag(project, name);
            }
        }
        let pulls = project.services.values().any(|it| !it["registry"].is_empty());
        if pulls && !self.login_folder(project.folder()).join("config.json").exists() {
            self.log_in(project.folder());
        }
    }

    /// Publishes another build under the tag of a service, if that has an image of the registry.
    pub(crate) fn move_tag(&self, project: &Project, service: &str) {
        let Some(reference) = project.pulled_image(service) else { return };
        let mut builds = self.builds.lock().unwrap();
        let number = builds.len() + 1;
        let image = images::build(&project.services[service]["image"], self.judge, number);
        self.hub.publish(reference.split_once('/').unwrap().1, &image);
        builds.push(Build { number, reference, published: Instant::now() });
    }

    pub(crate) fn builds(&self) -> Vec<Build> {
        self.builds.lock().unwrap().clone()
    }

    fn current(&self, reference: &str) -> Option<Build> {
        self.builds().into_iter().rfind(|it| it.reference == reference)
    }

    /// The `DOCKER_CONFIG` of a folder's user.
    pub(crate) fn login_folder(&self, folder: &str) -> PathBuf {
        self.dir.join("logins").join(folder)
    }

    /// Gives the user a new password. The cluster learns it only from a later command.
    pub(crate) fn log_in(&self, folder: &str) {
        let login = json!({"username": folder, "password": self.hub.login(folder)});
        let config = self.login_folder(folder);
        fs::create_dir_all(&config).unwrap();
        let text = json!({"auths": {REGISTRY: login}}).to_string();
        fs::write(config.join("config.json"), text).unwrap();
        self.expired.lock().unwrap().remove(folder);
    }

    /// Ends the user's login, and all that the cluster has stored for her.
    pub(crate) fn expire(&self, folder: &str) {
        self.log_in(folder);
        self.hub.expire(folder);
        self.expired.lock().unwrap().insert(folder.into());
    }

    pub(crate) fn limit(&mut self) {
        self.hub.limit();
        self.is_limited = true;
    }

    pub(crate) fn lift_limit(&mut self) {
        self.hub.lift_limit();
        self.is_limited = false;
    }

    /// What keeps the user's own login from pulling a service's image now.
    pub(crate) fn obstacle(&self, project: &Project, service: &str) -> Option<Obstacle> {
        let is_private = project.services[service]["registry"] == "private";
        if is_private && self.expired.lock().unwrap().contains(project.folder()) {
            return Some(Obstacle::ExpiredLogin);
        }
        self.is_limited.then_some(Obstacle::RateLimit)
    }
}
