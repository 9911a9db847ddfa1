//! How two specs of an object differ, in the terms of compose files and flags.
//!
//! A spec becomes a list of named settings, and two lists are compared by name. The code that lists them
//! destructures each struct without `..`, so a new field doesn't compile until it has a name.

mod cluster;
mod container;
mod service;
mod settings;

use std::collections::BTreeSet;
use std::fmt;

use swarm_access::{object_for_viewer, service_for_viewer};
use swarm_types::spec::node::NodeSpec;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::text::ellipsis;
use swarm_types::{Object, Rights, Stacks, User};

use self::settings::{Setting, Settings, Value};
use super::moment;

/// Stands for a missing value.
const NONE: &str = "none";
/// Longest value that is shown whole.
const MAX_VALUE_LEN: usize = 100;

/// A setting that differs between two specs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Difference {
    /// Such as `image`, `environment LEVEL` or `label swarm.volume.max-pause of volume /data`.
    pub name: String,
    /// What happened to it.
    pub edit: Edit,
    /// A viewer doesn't see its old or its new value, which may hold a password.
    pub is_secret: bool,
    /// Its name in a summary, if it only follows from another setting or its values are short.
    topic: Option<Topic>,
}

/// How a summary names a difference.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Topic {
    /// By this name instead of its own.
    Named(&'static str),
    /// With its old and new value.
    WithValues,
}

/// What happened to a setting. Long values are cut.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Edit {
    /// The old and the new value; `None` if it isn't set.
    Changed(Option<String>, Option<String>),
    /// A list has a new entry.
    Added(String),
    /// A list has lost an entry.
    Removed(String),
    /// A value that cannot be shown has changed, such as the data of a secret.
    Replaced,
    /// An action, such as a restart, happens although no setting requires it.
    Forced,
}

impl Difference {
    /// A few words for a plan. A secret has its values only if they are requested.
    #[must_use]
    pub fn summary(&self, shows_secrets: bool) -> String {
        let name = &self.name;
        match (self.topic, &self.edit) {
            (Some(Topic::Named(topic)), _) => topic.to_owned(),
            (Some(Topic::WithValues), Edit::Changed(old, new)) => {
                format!("{name} {} -> {}", or_none(old), or_none(new))
            }
            (_, Edit::Changed(old, new)) if self.is_secret && shows_secrets => {
                format!("{name} ({} -> {})", or_none(old), or_none(new))
            }
            _ => name.clone(),
        }
    }
}

/// As in `hostname: a -> b`. The logs of a CI system may be public, so a secret is only `added`, `removed`
/// or `changed`, unless the format is `{:#}`.
impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        let hides_values = self.is_secret && !f.alternate();
        match &self.edit {
            Edit::Changed(None, _) | Edit::Added(_) if hides_values => write!(f, "{name}: added"),
            Edit::Changed(_, None) | Edit::Removed(_) if hides_values => {
                write!(f, "{name}: removed")
            }
            _ if hides_values => write!(f, "{name}: changed"),
            Edit::Changed(old, new) => write!(f, "{name}: {} -> {}", or_none(old), or_none(new)),
            Edit::Added(entry) => write!(f, "{name}: + {entry}"),
            Edit::Removed(entry) => write!(f, "{name}: - {entry}"),
            Edit::Replaced => write!(f, "{name}: changed"),
            Edit::Forced => write!(f, "{name}: forced"),
        }
    }
}

fn or_none(value: &Option<String>) -> &str {
    value.as_deref().unwrap_or(NONE)
}

/// The settings that differ between two versions of an object, sorted by name.
#[must_use]
pub fn differences(old: &Object, new: &Object) -> Vec<Difference> {
    compare_specs(old, new, settings_of, object_for_viewer)
}

/// As [`differences`], for two specs of a service.
#[must_use]
pub fn service_differences(old: &ServiceSpec, new: &ServiceSpec) -> Vec<Difference> {
    compare_specs(old, new, service::settings, service_for_viewer)
}

/// Compares two specs, and marks the differences in values that `for_viewer` hides.
fn compare_specs<T>(
    old: &T,
    new: &T,
    settings: fn(&T) -> Settings,
    for_viewer: fn(&T) -> Option<T>,
) -> Vec<Difference> {
    let before = settings(old);
    let after = settings(new);
    let mut found = compare(&before, &after);
    // Most services of a plan are unchanged, and need no second pass.
    if found.is_empty() {
        return found;
    }
    for (spec, all) in [(old, before), (new, after)] {
        let visible = for_viewer(spec).as_ref().map(settings).unwrap_or_default();
        // The other edits print no value.
        let has_values = |it: &&mut Difference| !matches!(it.edit, Edit::Replaced | Edit::Forced);
        for difference in found.iter_mut().filter(has_values) {
            difference.is_secret |= all.is_hidden_in(&visible, &difference.name);
        }
    }
    found
}

/// Only the labels of a network or a volume can change. A secret with other data is another object.
fn settings_of(object: &Object) -> Settings {
    let mut all = Settings::default();
    match object {
        Object::Service(it) => return service::settings(&it.spec),
        Object::Cluster(it) => cluster::add(&mut all, &it.spec),
        Object::Node(it) => {
            let NodeSpec { annotations: _, role, membership: _, availability, public_addr } =
                &it.spec;
            all.text("role", role.as_str());
            all.text("availability", availability.as_str());
            all.optional("public-addr", *public_addr);
        }
        Object::User(it) => add_user(&mut all, it),
        Object::Config(it) => all.opaque("data", &it.spec.data),
        _ => {}
    }
    all.annotations(object.annotations());
    all
}

fn add_user(all: &mut Settings, user: &User) {
    let Rights { role, stacks, networks, ports, hostnames, may_build } = &user.rights;
    all.text("role", role.as_str());
    match stacks {
        Stacks::All => all.set("stacks", ["*"]),
        Stacks::Only(names) => all.set("stacks", names),
    }
    all.set("networks", networks);
    all.set("ports", ports);
    all.set("hostnames", hostnames);
    all.flag("build", *may_build);
    all.optional("expires", user.expires_at.map(moment::local));
}

fn compare(old: &Settings, new: &Settings) -> Vec<Difference> {
    let names: BTreeSet<&String> = old.names().chain(new.names()).collect();
    let mut found = Vec::new();
    for name in names {
        let before = old.get(name);
        let after = new.get(name);
        let Some(Setting { topic, part_of, .. }) = after.or(before) else { continue };
        // The labels of a new mount are not changes of their own.
        if part_of.as_ref().is_some_and(|it| old.get(it).is_none() || new.get(it).is_none()) {
            continue;
        }
        let edits = edits(before.map(|it| &it.value), after.map(|it| &it.value));
        found.extend(edits.into_iter().map(|edit| Difference {
            name: name.clone(),
            edit,
            is_secret: false,
            topic: *topic,
        }));
    }
    found
}

fn edits(old: Option<&Value>, new: Option<&Value>) -> Vec<Edit> {
    if old == new {
        return Vec::new();
    }
    let shown = |text: &String| ellipsis(text, MAX_VALUE_LEN);
    let text = |value: Option<&Value>| match value {
        Some(Value::Text(text)) => Some(shown(text)),
        _ => None,
    };
    let entries = |value: Option<&Value>| match value {
        Some(Value::Set(entries)) => entries.clone(),
        _ => BTreeSet::new(),
    };
    match new.or(old) {
        None => Vec::new(),
        Some(Value::Text(_)) => vec![Edit::Changed(text(old), text(new))],
        Some(Value::Opaque(_)) => vec![Edit::Replaced],
        Some(Value::Trigger(_)) => vec![Edit::Forced],
        Some(Value::Set(_)) => {
            let [old, new] = [old, new].map(entries);
            let removed = old.difference(&new).map(shown).map(Edit::Removed);
            removed.chain(new.difference(&old).map(shown).map(Edit::Added)).collect()
        }
    }
}

#[cfg(test)]
mod tests;
