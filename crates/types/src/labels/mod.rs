//! Labels as input syntax: compose files and Docker's clients have no other way to name Swarm's settings.
//!
//! [`parse`] turns the labels of a spec into typed fields, by the rows of [`LABELS`]. It overwrites what a
//! client has put into these fields, and never changes a label. All other code reads the fields.

mod table;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use self::table::Fault;
pub use self::table::{LABELS, Label, WRITTEN_BY_SWARM};
use crate::defaults::{SHUTDOWN_DELAY_LABEL, STOP_AFTER_DISCONNECT_LABEL};
use crate::object::volume::{VolumeScope, is_volume_option};
use crate::readiness::{self, ReadinessCheck};
use crate::route::{self, Route};
use crate::schedule::ScheduleSpec;
use crate::spec::Annotations;
use crate::spec::cluster::ClusterSpec;
use crate::spec::container::ContainerSpec;
use crate::spec::network::NetworkSpec;
use crate::spec::node::NodeSpec;
use crate::spec::secret::{ConfigSpec, SecretSpec};
use crate::spec::service::ServiceSpec;
use crate::spec::task::TaskRuntime;
use crate::validate::{Invalid, RuleId, Violation};
use crate::volume_policy::VolumePolicy;

type Labels = BTreeMap<String, String>;

const PREFIX: &str = "swarm.";
/// Maximum number of warnings about the labels of one spec, and of errors.
const MAX_FINDINGS: usize = 32;
/// Characters of a key or value that a message quotes.
const MAX_QUOTED: usize = 64;

/// The settings in the labels of an object. [`LABELS`] says which kinds of objects have each one.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LabelFields {
    /// The stack that may use the object; empty without one.
    pub stack: String,
    /// The object is part of a fork.
    pub fork: Option<crate::fork::Fork>,
    /// The volume of a fork is no copy, so it waits for no data.
    pub starts_empty: bool,
    /// The object is not removed with its stack.
    pub outlives_stack: bool,
    /// The object may have any name that Docker Compose allows.
    pub compose_names: bool,
    /// The name that an older version of a secret or config had.
    pub version_of: Option<String>,
    /// The network cannot be removed.
    pub predefined: bool,
    /// The image of a service as its compose file names it.
    pub file_image: Option<String>,
    /// The commit from which the image of a service was built.
    pub commit: Option<crate::provenance::Commit>,
    /// The share of failed requests at which a deployment fails.
    pub error_limit: Option<route::requests::ErrorLimit>,
    /// The proxy logs the requests of the service.
    pub has_access_log: bool,
    /// The HTTPS addresses of a service.
    pub routes: Vec<Route>,
    /// The options of these routes.
    pub route_options: route::RouteOptions,
    /// When a job runs.
    pub schedule: Option<ScheduleSpec>,
    /// The longest time of a job's run.
    pub job_timeout: Option<Duration>,
    /// The job is a [rehearsal](crate::rehearsal)'s check, and runs nowhere else.
    pub is_rehearsal_check: bool,
    /// The [disruption budget](crate::disruption) of a service, in members.
    pub max_unavailable: Option<u64>,
    /// Tasks of other stacks resolve the short name and the aliases of the service.
    pub shares_names: bool,
    /// The tasks follow Compose's rule for [health checks](crate::health).
    pub keeps_unhealthy: bool,
    /// Only tasks that pass this check get the traffic of the service.
    pub readiness: Option<ReadinessCheck>,
    /// No path of the service travels with the release as an [archive](crate::archive).
    pub keeps_binds: bool,
    /// The targets of the read-only bind mounts whose sources had only placeholders when they were deployed.
    pub placeholder_binds: Vec<String>,
    /// The container paths whose mounts hold plain files, so that they may have other writers too.
    pub shared_folders: Vec<String>,
    /// The host interfaces that tie the service to a node, as its devices do.
    pub macvlan_parents: Vec<String>,
    /// The volumes of the service have the rules of Docker Compose.
    pub compose_volumes: bool,
    /// Constraints that count as satisfied on a node, without blanks.
    pub waived_constraints: Vec<String>,
    /// The scope that a mount asks for.
    pub scope: Option<VolumeScope>,
    /// Backups and standby copies of a volume.
    pub policy: VolumePolicy,
}

impl LabelFields {
    /// Whether the service declares that its mount at this container path is shared.
    #[must_use]
    pub fn shares_folder(&self, target: &str) -> bool {
        self.shared_folders.iter().any(|it| Path::new(it) == Path::new(target))
    }
}

/// A kind of object that has labels.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A service.
    Service,
    /// The container in the spec of a service.
    Container,
    /// A container of no service.
    PlainContainer,
    /// A volume that managers track, or its mount in a service.
    Volume,
    /// A volume of `volume create` or of a plain container.
    LocalVolume,
    /// A network.
    Network,
    /// A secret or config.
    Payload,
    /// A node.
    Node,
    /// The cluster.
    Cluster,
}

impl Kind {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Container => "service's container",
            Self::PlainContainer => "plain container",
            Self::Volume => "service's volume",
            Self::LocalVolume => "local volume",
            Self::Network => "network",
            Self::Payload => "secret or config",
            Self::Node => "node",
            Self::Cluster => "cluster",
        }
    }

    /// The place of the labels in Docker's API.
    const fn path(self) -> &'static str {
        match self {
            Self::Container => "TaskTemplate.ContainerSpec.Labels",
            Self::Volume => "TaskTemplate.ContainerSpec.Mounts",
            _ => "Labels",
        }
    }
}

/// A spec that has labels. A [`ContainerSpec`] by itself is that of a plain container.
pub trait Labeled {
    /// Gives each set of its labels to the parser.
    fn read_labels(&mut self, parser: &mut Parser);
}

/// Sets the fields of a spec from its labels, and returns warnings. The call is idempotent.
///
/// # Errors
///
/// Invalid values, and unknown labels below a prefix of Swarm. Valid labels still set their fields.
pub fn parse(spec: &mut impl Labeled) -> Result<Vec<String>, Invalid> {
    let mut parser = Parser::default();
    spec.read_labels(&mut parser);
    let Parser { warnings, violations } = parser;
    if violations.is_empty() { Ok(warnings) } else { Err(Invalid { violations }) }
}

/// [`parse`] without its findings, for a client that reads the fields before managers admit the spec.
pub fn derive(spec: &mut impl Labeled) {
    spec.read_labels(&mut Parser::default());
}

/// The warnings of [`parse`] for one set of labels.
///
/// # Errors
///
/// A message for the user about the first label that is refused.
pub fn check(kind: Kind, labels: &Labels) -> Result<Vec<String>, String> {
    let mut parser = Parser::default();
    parser.fields(kind, labels);
    parser.violations.into_iter().next().map_or(Ok(parser.warnings), |it| Err(it.message))
}

/// Removes the shutdown delay and `stop_after_disconnect` if an update removes the label that set them.
/// Options set these two fields too, so [`parse`] cannot reset them.
pub fn drop_times_of_labels(stored: &ServiceSpec, update: &mut ServiceSpec) {
    let is_removed = |label| {
        stored.annotations.labels.contains_key(label)
            && !update.annotations.labels.contains_key(label)
    };
    let (Some(old), TaskRuntime::Container(new)) =
        (stored.task.container(), &mut update.task.runtime)
    else {
        return;
    };
    for (label, old, new) in [
        (SHUTDOWN_DELAY_LABEL, old.shutdown_delay, &mut new.shutdown_delay),
        (STOP_AFTER_DISCONNECT_LABEL, old.stop_after_disconnect, &mut new.stop_after_disconnect),
    ] {
        if is_removed(label) && *new == old {
            *new = Duration::ZERO;
        }
    }
}

impl Annotations {
    /// A name and labels, with the fields that the valid labels set.
    #[must_use]
    pub fn of(kind: Kind, name: String, labels: Labels) -> Self {
        Self { name, fields: Box::new(Parser::default().fields(kind, &labels)), labels }
    }
}

impl Labeled for ServiceSpec {
    fn read_labels(&mut self, parser: &mut Parser) {
        let container = match &mut self.task.runtime {
            TaskRuntime::Container(container) => &mut **container,
            _ => &mut ContainerSpec::default(),
        };
        let service = &self.annotations.labels;
        *self.annotations.fields =
            parser.container(service, container, Kind::Container, Kind::Volume);
    }
}

impl Labeled for ContainerSpec {
    fn read_labels(&mut self, parser: &mut Parser) {
        parser.container(&Labels::new(), self, Kind::PlainContainer, Kind::LocalVolume);
    }
}

macro_rules! labeled {
    ($($spec:ty: $kind:ident),*) => {$(
        impl Labeled for $spec {
            fn read_labels(&mut self, parser: &mut Parser) {
                *self.annotations.fields = parser.fields(Kind::$kind, &self.annotations.labels);
            }
        }
    )*};
}

labeled!(NetworkSpec: Network, SecretSpec: Payload, ConfigSpec: Payload);
labeled!(NodeSpec: Node, ClusterSpec: Cluster);

/// Reads the labels of one spec, and collects the findings.
#[derive(Debug, Default)]
pub struct Parser {
    warnings: Vec<String>,
    violations: Vec<Violation>,
}

impl Parser {
    fn fields(&mut self, kind: Kind, labels: &Labels) -> LabelFields {
        let mut fields = LabelFields::default();
        self.read(kind, labels, &mut fields, &mut ContainerSpec::default());
        fields
    }

    /// Sets the fields of a container and its mounts. Returns those of its service.
    fn container(
        &mut self,
        service: &Labels,
        container: &mut ContainerSpec,
        kind: Kind,
        volumes: Kind,
    ) -> LabelFields {
        let mut fields = LabelFields::default();
        container.api_role = None;
        container.container_name = None;
        container.literal_env = false;
        self.read(Kind::Service, service, &mut fields, container);
        let labels = std::mem::take(&mut container.labels);
        self.read(kind, &labels, &mut fields, container);
        container.labels = labels;
        for volume in container.mounts.iter_mut().filter_map(|mount| mount.volume.as_mut()) {
            *volume.fields = self.fields(volumes, &volume.labels);
        }
        fields
    }

    fn read(
        &mut self,
        kind: Kind,
        labels: &Labels,
        fields: &mut LabelFields,
        container: &mut ContainerSpec,
    ) {
        for row in LABELS.iter().filter(|row| row.kinds.contains(&kind)) {
            let Some(value) = labels.get(row.key) else { continue };
            let why = match (row.set)(fields, container, value) {
                Ok(()) => continue,
                // The other label is invalid, and has its own error.
                Err(Fault::Needs(other)) if labels.contains_key(other) => continue,
                Err(Fault::Needs(other)) => format!(" has no effect without the label {other}"),
                Err(Fault::Value) => format!(" must be {}, not {:?}", row.value, cut(value)),
                Err(Fault::SecretValue) => format!(" must be {}", row.value),
                Err(Fault::Explained(why)) => format!(": {why}"),
            };
            self.refuse(kind, "label-value", || format!("label {}{why}", row.key));
        }
        let has_prefix = |key: &&String| {
            key.get(..PREFIX.len()).is_some_and(|it| it.eq_ignore_ascii_case(PREFIX))
        };
        for key in labels.keys().filter(has_prefix) {
            match LABELS.iter().find(|row| row.key == key) {
                Some(row) if row.kinds.contains(&kind) => {}
                Some(row) => self.misplaced(kind, row),
                None => self.unknown(kind, &cut(key)),
            }
        }
    }

    fn misplaced(&mut self, kind: Kind, row: &Label) {
        let (key, Some(&home)) = (row.key, row.kinds.first()) else { return };
        let advice = match home {
            Kind::Service => {
                "use deploy.labels in a compose file, or `swarm service create --label`"
            }
            Kind::Container => {
                "use labels in a compose file, or `swarm service create --container-label`"
            }
            Kind::Volume => {
                "set it in the service's mount or compose file, or with `swarm volume update --label-add`"
            }
            _ => "remove it",
        };
        let home = home.as_str();
        let here = kind.as_str();
        let message = || {
            format!(
                "misplaced label: {key} is a label of a {home}, and has no effect on a {here}; {advice}"
            )
        };
        // A user would rely on a route, a readiness check or backups that do not exist.
        let is_refused = match kind {
            Kind::Container | Kind::PlainContainer => {
                route::is_label(key) || key == readiness::COMMAND_LABEL
            }
            Kind::LocalVolume => is_volume_option(key),
            _ => false,
        };
        if is_refused { self.refuse(kind, "label-misplaced", message) } else { self.warn(message) }
    }

    /// Other tools use the prefix `swarm.` too, but no `swarm.WORD.` with a word of [`LABELS`].
    fn unknown(&mut self, kind: Kind, key: &str) {
        let known = || LABELS.iter().map(|row| row.key).filter(|it| it.starts_with(PREFIX));
        let message = || {
            let nearest =
                known().min_by_key(|it| strsim::osa_distance(it, key)).unwrap_or_default();
            let here = kind.as_str();
            format!(
                "unknown label {key:?} on a {here}: it has no effect in Swarm; the nearest name is {nearest}"
            )
        };
        let is_ours = key.split('.').count() > 2
            && known().any(|it| it.split('.').nth(1) == key.split('.').nth(1));
        if is_ours { self.refuse(kind, "label-unknown", message) } else { self.warn(message) }
    }

    fn warn(&mut self, message: impl FnOnce() -> String) {
        match self.warnings.len() {
            ..MAX_FINDINGS => self.warnings.push(message()),
            MAX_FINDINGS => self.warnings.push("more labels have no effect in Swarm".to_owned()),
            _ => {}
        }
    }

    fn refuse(&mut self, kind: Kind, rule: &'static str, message: impl FnOnce() -> String) {
        if self.violations.len() < MAX_FINDINGS {
            self.violations.push(Violation {
                field: kind.path(),
                rule: RuleId(rule),
                message: message(),
            });
        }
    }
}

fn cut(text: &str) -> String {
    text.chars().take(MAX_QUOTED).collect()
}

#[cfg(test)]
mod tests;
