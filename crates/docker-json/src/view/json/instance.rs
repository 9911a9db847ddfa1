//! A container of a task or of a user, as `/containers` shows it.

use std::collections::BTreeMap;

use swarm_client::LocalTask;
use swarm_proto::v1::local_container::Phase;
use swarm_proto::v1::{ContainerSettings, HostOptions, Notation, container_health};
use swarm_types::image::ImageRef;
use swarm_types::spec::container::{ContainerSpec, HealthConfig};
use swarm_types::text::human_duration;
use swarm_types::{Task, TaskState, Timestamp};

use super::{Surroundings, image_id};
use crate::read::image_defaults;
use crate::schema::{Config, EndpointSettings, Summary, SummaryHostConfig, SummaryNetworks};
use crate::view::short_name;

/// A container with the defaults of its image, whether a task or a user owns it. All views are made from it.
#[derive(Debug)]
pub struct Instance<'a> {
    pub local: &'a LocalTask,
    pub spec: ContainerSpec,
    /// Without `options` and `notation`. For a task it has only the id, ports and volumes of the image.
    pub settings: ContainerSettings,
    pub(super) options: HostOptions,
    pub(super) notation: Notation,
}

impl<'a> Instance<'a> {
    /// `image` is only read for a task. A container of a user has had its image's defaults since its creation.
    pub fn new(local: &'a LocalTask, image: &Config) -> Self {
        let mut spec = local.task.spec().container().cloned().unwrap_or_default();
        spec.labels = container_labels(&local.task);
        let own = local.container.as_ref().and_then(|it| it.settings.clone());
        let mut settings = own.unwrap_or_else(|| {
            let mut defaults = image_defaults(image);
            if spec.drops_entrypoint() {
                spec.command.clear();
                defaults.command.clear();
            }
            spec.inherit(&defaults);
            ContainerSettings {
                exposed_ports: image.exposed_ports.keys().cloned().collect(),
                volumes: image.volumes.keys().cloned().collect(),
                image_id: local.task.image_id().unwrap_or_default().to_owned(),
                ..ContainerSettings::default()
            }
        });
        let options = settings.options.take().unwrap_or_default();
        let notation = settings.notation.take().unwrap_or_default();
        Self { local, spec, settings, options, notation }
    }

    /// The digest of its image; empty for a task whose image this node does not have.
    pub fn image_id(&self, around: &Surroundings) -> String {
        match self.settings.image_id.as_str() {
            "" => image_id(&self.spec.image, &around.images),
            recorded => recorded.to_owned(),
        }
    }

    /// What the container runs, with its arguments.
    pub(super) fn program(&self) -> Vec<String> {
        [&self.spec.command[..], &self.spec.args].concat()
    }

    /// Whether it has a process.
    pub(super) fn runs(&self) -> bool {
        matches!(container_state(self.local), "running" | "paused")
    }
}

/// An item of `GET /containers/json`.
pub fn container_summary(it: &Instance<'_>, around: &Surroundings) -> Summary {
    let task = &it.local.task;
    let id = it.image_id(around);
    let is_id = id.trim_start_matches("sha256:").starts_with(&it.spec.image);
    let named = image_id(&it.spec.image, &around.images);
    // A caller may see a task, but none of the node's images.
    let has_moved = !is_id && named != id && (it.local.container.is_some() || !named.is_empty());
    // Docker's list has less of each network than `inspect`.
    let brief = |(name, it)| {
        (
            name,
            EndpointSettings {
                aliases: Vec::new(),
                dns_names: Vec::new(),
                links: Vec::new(),
                ..it
            },
        )
    };
    Summary {
        id: task.id.to_hex(),
        names: vec![format!("/{}", task.docker_name())],
        image: match it.local.container {
            Some(_) if has_moved => id.clone(),
            Some(_) => it.spec.image.clone(),
            None => short_name(&it.spec.image),
        },
        image_id: id,
        command: command_line(&it.program()),
        created: task.meta.wall_created_at().0 / 1_000_000_000,
        ports: it.port_list(),
        size_rw: None,
        size_root_fs: None,
        labels: it.spec.labels.clone(),
        state: container_state(it.local),
        status: status(it.local, Timestamp::now()),
        host_config: SummaryHostConfig { network_mode: it.network_mode() },
        network_settings: SummaryNetworks {
            networks: it.endpoints(&around.networks).into_iter().map(brief).collect(),
        },
        mounts: it.listed_mount_points(&around.volumes),
    }
}

/// A command in one line, as Docker shows it. It is not for a shell: quotes in a word stay as they are.
fn command_line(words: &[String]) -> String {
    let quoted =
        |word: &String| if word.contains(' ') { format!("'{word}'") } else { word.clone() };
    words.iter().map(quoted).collect::<Vec<_>>().join(" ")
}

/// Whether an image is the one that is meant, by a name without a tag too.
pub fn is_image(image: &str, wanted: &str) -> bool {
    let bare = image.split('@').next().unwrap_or_default();
    let full = |name: &str| name.parse::<ImageRef>().map(|it| it.to_string()).ok();
    let known = full(bare);
    known.is_some() && known == full(wanted)
}

/// The user's labels, and those that tell whose container it is.
pub fn container_labels(task: &Task) -> BTreeMap<String, String> {
    task.container_labels()
}

/// Docker's name for the container's state.
pub fn container_state(local: &LocalTask) -> &'static str {
    if let Some(container) = &local.container {
        return match container.phase() {
            Phase::Created | Phase::Unspecified => "created",
            Phase::Running => "running",
            Phase::Paused => "paused",
            Phase::Restarting => "restarting",
            Phase::Exited => "exited",
            Phase::Removing => "removing",
        };
    }
    let task = &local.task;
    match task.status.state {
        _ if task.status.is_restarting() => "restarting",
        // A task is Starting until the first successful health check of its container.
        _ if task.status.has_process() => "running",
        state if state.is_terminal() => "exited",
        _ => "created",
    }
}

pub(super) fn exit_code(task: &Task) -> i32 {
    task.status.container.as_ref().and_then(|it| it.exit_code).unwrap_or_default()
}

/// Docker's word for the health of a container; `None` when nothing checks it. For containers on other nodes,
/// only the service's check is known, not the image's.
pub fn health(local: &LocalTask) -> Option<&'static str> {
    use container_health::State;
    let task = &local.task;
    if let Some(health) = &local.health {
        return Some(match health.state() {
            State::Healthy => "healthy",
            State::Unhealthy => "unhealthy",
            State::Starting | State::Unspecified => "starting",
        });
    }
    let is_checked =
        task.spec().container()?.healthcheck.as_ref().is_some_and(HealthConfig::is_enabled);
    if local.container.is_some() {
        let word = match container_state(local) {
            "created" => return None,
            "running" | "paused" => "starting",
            _ => "unhealthy",
        };
        return is_checked.then_some(word);
    }
    (is_checked || task.status.unhealthy).then_some(match task.status.state {
        _ if task.status.unhealthy || task.status.stopping => "unhealthy",
        TaskState::Running => "healthy",
        state if state.is_terminal() => return None,
        _ => "starting",
    })
}

fn status(local: &LocalTask, now: Timestamp) -> String {
    let task = &local.task;
    let since = human_duration(now.since(task.status.at));
    match (container_state(local), health(local)) {
        ("paused", _) => format!("Up {since} (Paused)"),
        ("restarting", _) => format!("Restarting ({}) {since} ago", exit_code(task)),
        ("removing", _) => "Removal In Progress".to_owned(),
        ("running", Some("starting")) => format!("Up {since} (health: starting)"),
        ("running", Some(health)) => format!("Up {since} ({health})"),
        ("running", None) => format!("Up {since}"),
        ("exited", _) => format!("Exited ({}) {} ago", exit_code(task), since),
        _ => "Created".to_owned(),
    }
}
