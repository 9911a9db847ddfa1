//! A service of witnesses, as `swarm service inspect` shows it.

use guarantees::{Mode, Release};
use serde_json::{Value, json};

use crate::images;

pub(crate) struct Service(pub(crate) Value);

impl Service {
    /// A made-up service that specifies a release, for the tests of the checks.
    pub(crate) fn of(release: &Release) -> Self {
        let Release { stack, service, value, store, image, .. } = release;
        let mode = json!(release.mode);
        let variables = [
            format!("SERVICE={service}"),
            format!("VALUE={value}"),
            format!("STORE={store}"),
            format!("MODE={}", mode.as_str().unwrap()),
        ];
        let container = json!({"Image": format!("witness:{image}"), "Env": variables});
        let name = format!("{stack}_{service}");
        Self(json!({"Spec": {"Name": name, "TaskTemplate": {"ContainerSpec": container}}}))
    }

    /// Its name in the compose file.
    pub(crate) fn name(&self) -> &str {
        self.variable("SERVICE=")
    }

    /// Its name in the cluster.
    pub(crate) fn full_name(&self) -> &str {
        self.0["Spec"]["Name"].as_str().unwrap()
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

    /// Docker's word for the state of its last update; empty without one.
    pub(crate) fn update_state(&self) -> &str {
        self.0["UpdateStatus"]["State"].as_str().unwrap_or_default()
    }

    /// Its update or rollback has stopped, so its tasks may have earlier specs.
    pub(crate) fn is_paused(&self) -> bool {
        self.update_state().ends_with("paused")
    }

    /// Its spec has the variables of this release, and its image unless that is a build.
    pub(crate) fn specifies(&self, release: &Release) -> bool {
        let image = self.container()["Image"].as_str().unwrap().split('@').next().unwrap();
        let slot = release.store.rsplit('-').next().unwrap();
        [self.name(), self.variable("VALUE=")] == [&release.service, &release.value]
            && self.variable("STORE=").replace("{{.Task.Slot}}", slot) == release.store
            && self.mode() == release.mode
            && (!release.source.is_empty() || images::number(image) == Some(release.image))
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
