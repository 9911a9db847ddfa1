//! A service of witnesses, as `swarm service inspect` shows it.

use guarantees::{Mode, Release};
use serde_json::Value;

pub(crate) struct Service(pub(crate) Value);

impl Service {
    /// Its name in the compose file.
    pub(crate) fn name(&self) -> &str {
        self.variable("SERVICE=")
    }

    pub(crate) fn mode(&self) -> Mode {
        Mode::parse(self.variable("MODE=")).unwrap()
    }

    pub(crate) fn replicas(&self) -> usize {
        self.0["Spec"]["Mode"]["Replicated"]["Replicas"].as_u64().unwrap().try_into().unwrap()
    }

    pub(crate) fn restart_condition(&self) -> &str {
        self.0["Spec"]["TaskTemplate"]["RestartPolicy"]["Condition"].as_str().unwrap_or("any")
    }

    pub(crate) fn has_max_attempts(&self) -> bool {
        self.0["Spec"]["TaskTemplate"]["RestartPolicy"]["MaxAttempts"].as_u64() > Some(0)
    }

    /// Its update or rollback has stopped, so its tasks may have earlier specs.
    pub(crate) fn is_paused(&self) -> bool {
        self.0["UpdateStatus"]["State"].as_str().is_some_and(|it| it.ends_with("paused"))
    }

    /// Its spec has the variables of this release, and its image unless that is a build.
    pub(crate) fn specifies(&self, release: &Release) -> bool {
        let image = self.container()["Image"].as_str().unwrap().split('@').next().unwrap();
        let slot = release.store.rsplit('-').next().unwrap();
        [self.name(), self.variable("VALUE=")] == [&release.service, &release.value]
            && self.variable("STORE=").replace("{{.Task.Slot}}", slot) == release.store
            && self.mode() == release.mode
            && (!release.source.is_empty() || image.ends_with(&format!(":{}", release.image)))
    }

    /// `prefix` is the name with `=`. A missing variable is empty.
    pub(crate) fn variable(&self, prefix: &str) -> &str {
        let mut variables = self.container()["Env"].as_array().into_iter().flatten();
        variables.find_map(|it| it.as_str()?.strip_prefix(prefix)).unwrap_or_default()
    }

    fn container(&self) -> &Value {
        &self.0["Spec"]["TaskTemplate"]["ContainerSpec"]
    }
}
