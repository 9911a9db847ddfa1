//! The changes of a stack or of the cluster, as its users made them.

use futures::future::BoxFuture;
use swarm_types::object::deployment::DeploymentView;
use swarm_types::object::node::NodeState;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Node, Object, Origin, Timestamp};

use crate::{Answer, ChangelogEntry, Client, ClientError, Consistency};

/// Shortest start of an id that names an object.
const SHORT_ID: usize = 12;
/// Commands that may change a stack at the same time.
const MAX_CONCURRENT: usize = 8;

/// Changes that one command made.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StackChange {
    /// When it began.
    pub at: Timestamp,
    /// Index of its last log entry.
    pub index: u64,
    /// The command and its caller. The caller is empty if managers rolled back an update that failed.
    pub origin: Origin,
    /// Each object once, the oldest change first.
    pub specs: Vec<SpecChange>,
    /// Number of the caller's earlier changes that a full changelog has merged into these.
    pub merged: u64,
}

/// An object before and after a command. It has no data of secrets and configs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SpecChange {
    /// `None` if the command created it.
    pub before: Option<Object>,
    /// `None` if the command removed it.
    pub after: Option<Object>,
}

impl Client {
    /// The changes of a stack that the managers remember since that time, the newest first.
    ///
    /// # Errors
    ///
    /// As [`Self::changelog`].
    pub fn stack_changelog<'a>(
        &'a self,
        stack: &'a str,
        since: Timestamp,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Answer<Vec<StackChange>>, ClientError>> {
        Box::pin(async move {
            let Answer { mut value, applied_index, age } =
                self.changelog(stack, consistency).await?;
            value.retain(|entry| entry.change.at >= since);
            Ok(Answer { value: grouped(value), applied_index, age })
        })
    }

    /// The changes that began a deployment. Empty if it changed no spec, or if the managers have
    /// forgotten them.
    ///
    /// # Errors
    ///
    /// As [`Self::changelog`].
    pub fn deployed_changes<'a>(
        &'a self,
        deployment: &'a DeploymentView,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Vec<StackChange>, ClientError>> {
        Box::pin(async move {
            let mut entries = self.changelog(&deployment.stack, consistency).await?.value;
            entries.retain(|entry| entry.change.index == deployment.index);
            Ok(grouped(entries))
        })
    }

    /// The changes that the managers remember since that time, the newest first: of the objects with this name
    /// or start of an id, or of all objects without one.
    ///
    /// # Errors
    ///
    /// As [`Self::changelog`].
    pub fn changes<'a>(
        &'a self,
        name: Option<&'a str>,
        since: Timestamp,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Answer<Vec<StackChange>>, ClientError>> {
        Box::pin(async move {
            let Answer { value, applied_index, age } =
                self.changelog_of("", name.unwrap_or_default(), consistency).await?;
            let is_meant = |entry: &ChangelogEntry| {
                let object = entry.after.as_ref().or(entry.before.as_ref());
                let named = |name| object.is_some_and(|it| it.name() == name || has_id(it, name));
                entry.change.at >= since && name.is_none_or(named)
            };
            let value = grouped(value.into_iter().filter(is_meant).collect());
            Ok(Answer { value, applied_index, age })
        })
    }
}

impl StackChange {
    /// Its changes, without those of the older versions of secrets and configs.
    pub fn visible(&self) -> impl Iterator<Item = &SpecChange> {
        let is_present = |object: &Object| object.annotations().version_of().is_none();
        self.specs.iter().filter(move |it| it.newest().is_some_and(is_present))
    }

    /// What the command did to an object, such as `created`.
    #[must_use]
    pub fn verb(&self, spec: &SpecChange) -> &'static str {
        let is_down = |node: &Node| node.status.state == NodeState::Down;
        match (&spec.before, &spec.after) {
            (None, _) if !self.has_older_version(spec) => "created",
            (_, None) => "removed",
            (Some(Object::Node(old)), Some(Object::Node(new))) if is_down(old) != is_down(new) => {
                if is_down(new) {
                    "down"
                } else {
                    "up again"
                }
            }
            (Some(Object::Service(old)), Some(Object::Service(new)))
                if old.is_stopped() != new.is_stopped() =>
            {
                if new.is_stopped() {
                    "stopped"
                } else {
                    "started"
                }
            }
            (_, Some(Object::Service(_))) if self.origin.caller.is_empty() => "rolled back",
            _ => "updated",
        }
    }

    /// The object before and after; `None` if it was created or removed, or only has new data.
    #[must_use]
    pub fn comparable<'a>(&self, spec: &'a SpecChange) -> Option<(&'a Object, &'a Object)> {
        let before = spec.before.as_ref()?;
        let after = spec.after.as_ref()?;
        if self.has_older_version(spec) {
            return None;
        }
        Some((before, after))
    }

    /// Whether the command gave this secret or config the name of another version.
    fn has_older_version(&self, spec: &SpecChange) -> bool {
        let (kind, name) = spec.title();
        let mut others = self.specs.iter().filter_map(SpecChange::newest);
        others.any(|it| it.id().kind() == kind && it.annotations().version_of() == Some(&*name))
    }
}

impl SpecChange {
    /// The kind and the name of the object.
    #[must_use]
    pub fn title(&self) -> (&'static str, String) {
        self.newest().map_or(("", String::new()), |it| (it.id().kind(), it.name()))
    }

    /// The specs of a service before and after. Both are `None` for other kinds.
    #[must_use]
    pub fn services(&self) -> (Option<&ServiceSpec>, Option<&ServiceSpec>) {
        (service(self.before.as_ref()), service(self.after.as_ref()))
    }

    /// The object after the change, or the last one before it was removed.
    #[must_use]
    pub fn newest(&self) -> Option<&Object> {
        self.after.as_ref().or(self.before.as_ref())
    }
}

/// Whether the object's id begins with `start`, which must be at least as long as a short id.
fn has_id(object: &Object, start: &str) -> bool {
    start.len() >= SHORT_ID && object.id().as_str().starts_with(start)
}

fn service(object: Option<&Object>) -> Option<&ServiceSpec> {
    match object? {
        Object::Service(service) => Some(&service.spec),
        _ => None,
    }
}

/// Groups the changes by command. Input and output are sorted newest first.
fn grouped(entries: Vec<ChangelogEntry>) -> Vec<StackChange> {
    let mut commands: Vec<StackChange> = Vec::new();
    for ChangelogEntry { change, before, after } in entries {
        let is_same = |it: &&mut StackChange| change.is_same_command(&it.origin, it.at);
        let is_object = |it: &SpecChange| it.newest().map(Object::id) == Some(change.object);
        let command = commands.iter_mut().rev().take(MAX_CONCURRENT).find(is_same);
        // Managers run no commands: a node can go down and return within the pause.
        let command = command
            .filter(|it| !change.origin.caller.is_empty() || !it.specs.iter().any(is_object));
        let Some(command) = command else {
            let specs = vec![SpecChange { before, after }];
            commands.push(StackChange {
                at: change.at,
                index: change.index,
                origin: change.origin,
                merged: change.merged,
                specs,
            });
            continue;
        };
        command.at = change.at;
        command.merged += change.merged;
        match command.specs.iter_mut().find(|it| is_object(it)) {
            Some(later) => later.before = before,
            None => command.specs.push(SpecChange { before, after }),
        }
    }
    commands.iter_mut().for_each(|command| command.specs.reverse());
    commands
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarm_types::{IdSource, PastChange, Service};

    use super::*;
    use crate::fixture::service;

    fn object(replicas: u64, image: u64) -> Object {
        let mut service: Service = service(replicas);
        service.spec.annotations.labels.insert("image".to_owned(), image.to_string());
        Object::Service(service.into())
    }

    fn entry(
        at: u64,
        origin: &Origin,
        before: Option<Object>,
        after: Option<Object>,
    ) -> ChangelogEntry {
        let object = after.as_ref().or(before.as_ref()).unwrap().id();
        let at = Timestamp::default().after(Duration::from_secs(at));
        let change =
            PastChange { index: 1, at, origin: origin.clone(), object, before: vec![], merged: 0 };
        ChangelogEntry { change, before, after }
    }

    fn origin(caller: &str, command: &str, run: u64) -> Origin {
        let run = (run > 0).then(|| IdSource::seeded(run).draw());
        Origin { caller: caller.to_owned(), command: command.to_owned(), run, is_deployer: false }
    }

    #[test]
    fn changes_of_one_command_belong_together() {
        let first = origin("ann", "stack deploy", 1);
        let second = origin("ann", "stack deploy", 2);
        let docker = origin("root", "", 0);
        let o = |image| Some(object(1, image));
        let entries = vec![
            entry(100, &docker, o(6), o(7)),
            entry(95, &docker, o(5), o(6)),
            entry(80, &docker, o(4), o(5)),
            entry(79, &second, o(3), o(4)),
            entry(40, &second, o(2), o(3)),
            entry(39, &first, None, o(2)),
        ];

        let commands = grouped(entries);

        let summaries = commands.iter().map(|it| {
            let image = |spec: Option<&ServiceSpec>| {
                spec.map(|spec| spec.annotations.labels["image"].parse::<u64>().unwrap())
            };
            let (before, after) = it.specs[0].services();
            (it.at.0 / 1_000_000_000, it.specs.len(), image(before), image(after))
        });
        let expected = [
            (95, 1, Some(5), Some(7)),
            (80, 1, Some(4), Some(5)),
            (40, 1, Some(2), Some(4)),
            (39, 1, None, Some(2)),
        ];
        assert_eq!(summaries.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn each_change_of_an_object_by_managers_is_listed() {
        let o = |image| Some(object(1, image));
        let managers = Origin::default();
        let entries = vec![entry(41, &managers, o(2), o(1)), entry(33, &managers, o(1), o(2))];

        let times = grouped(entries).into_iter().map(|it| it.at.0 / 1_000_000_000);

        assert_eq!(times.collect::<Vec<_>>(), [41, 33]);
    }
}
