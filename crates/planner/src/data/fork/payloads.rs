//! Gives a fork the secrets and configs that fit its data.
//!
//! | a secret or config | the fork gets |
//! |---|---|
//! | that the files define | their data, under its own name, so that a user can replace a mail password |
//! | that is external, and the source's | a copy of the version from the time of the data |
//! | that is external, and not the source's | the same object, because a copy would belong to the fork's deployers |

use std::collections::BTreeMap;

use swarm_access::{Action, Caller, authorize};
use swarm_state::Snapshot;
use swarm_types::fork::SOURCE_LABEL;
use swarm_types::names::NameRule;
use swarm_types::notice::{Notice, Notices};
use swarm_types::spec::secret::PayloadSpec;
use swarm_types::spec::stack::StackSpec;
use swarm_types::spec::task::TaskRuntime;
use swarm_types::spec::{Annotations, NAMESPACE_LABEL};
use swarm_types::{Object, Timestamp};

use super::names::Names;

/// Renames the stack's secrets and configs, and adds the copies. Returns warnings.
pub(super) fn rewrite(
    view: &Snapshot,
    caller: &Caller,
    names: Names<'_>,
    stack: &mut StackSpec,
) -> Notices {
    let mut secret_names = Vec::new();
    let mut config_names = Vec::new();
    for service in &mut stack.services {
        if let TaskRuntime::Container(container) = &mut service.spec.task.runtime {
            secret_names.extend(container.secrets.iter_mut().map(|it| &mut it.name));
            config_names.extend(container.configs.iter_mut().map(|it| &mut it.name));
        }
    }
    let secrets = Vec::from_iter(view.secrets().filter(|it| !it.internal).map(|it| Version {
        object: Object::Secret(it.clone()),
        spec: &it.spec,
        created_at: it.meta.wall_created_at(),
    }));
    let configs = Vec::from_iter(view.configs().map(|it| Version {
        object: Object::Config(it.clone()),
        spec: &it.spec,
        created_at: it.meta.wall_created_at(),
    }));
    let taken_at = stack.data_from.as_ref().map(|it| it.taken_at);
    let mut payloads = Payloads { view, caller, names, taken_at, warnings: Notices::default() };
    payloads.rewrite(&secrets, &mut stack.secrets, secret_names);
    payloads.rewrite(&configs, &mut stack.configs, config_names);
    payloads.warnings
}

/// A stored secret or config.
struct Version<'v, S> {
    object: Object,
    spec: &'v S,
    created_at: Timestamp,
}

struct Payloads<'a> {
    view: &'a Snapshot,
    caller: &'a Caller,
    names: Names<'a>,
    /// The time of the data; `None` once the fork exists.
    taken_at: Option<Timestamp>,
    warnings: Notices,
}

impl Payloads<'_> {
    /// Renames the objects that the files have `defined`, and makes the services' `references` follow. `stored`
    /// has all secrets of the cluster, or all configs.
    fn rewrite<S: PayloadSpec>(
        &mut self,
        stored: &[Version<'_, S>],
        defined: &mut Vec<S>,
        references: Vec<&mut String>,
    ) {
        let mut renamed = BTreeMap::new();
        for spec in defined.iter_mut() {
            let written = spec.annotations().name.clone();
            self.warn_if_other_value(stored, &self.names.in_source(&written), spec);
            spec.annotations_mut().name = self.names.in_fork(&written);
            spec.annotations_mut()
                .labels
                .insert(SOURCE_LABEL.to_owned(), self.names.source.to_owned());
            NameRule::File.relax(spec.annotations_mut());
            renamed.insert(written, spec.annotations().name.clone());
        }
        for reference in references {
            let entry = renamed.entry(reference.clone());
            let name = entry.or_insert_with_key(|written| self.external(stored, written, defined));
            reference.clone_from(name);
        }
    }

    /// The name to use for an external secret or config, which the files refer to as `written`. If the fork gets a
    /// copy, that is added to `defined`, so that it is removed with the fork.
    fn external<S: PayloadSpec>(
        &mut self,
        stored: &[Version<'_, S>],
        written: &str,
        defined: &mut Vec<S>,
    ) -> String {
        let name_in_fork = self.names.in_fork(written);
        if let Some(existing) = holder(stored, &name_in_fork) {
            let annotations = existing.spec.annotations();
            // The fork has its object already, from an earlier deploy or from a user.
            if annotations.stack() == self.names.fork {
                // Keep an earlier copy in `defined`, but not an object that is meant to outlive the stack.
                if !annotations.fields.outlives_stack {
                    defined.push(existing.spec.clone());
                }
                return name_in_fork;
            }
            // The name only looks like one of the fork's: the files refer to an object outside the fork.
            if name_in_fork == written {
                return name_in_fork;
            }
        }
        let original = self.names.in_source(written);
        // There is nothing to copy, so the reference stays as it is.
        let Some(current) = holder(stored, &original) else { return written.to_owned() };
        // A database expects the password from the time of its snapshot. If that version is gone, the current one
        // is the best guess.
        let version = self.version_of_data(stored, &original).unwrap_or(current);
        // Only the source's own objects are copied, and only if the caller may read them. Otherwise the fork refers
        // to the original, and admission later refuses that if the caller may not use it.
        let may_copy = version.object.stack() == self.names.source && self.may_read(version);
        if !may_copy {
            self.warn_if_other_value(stored, &original, current.spec);
            return original;
        }
        self.warn_if_other_value(stored, &original, version.spec);
        defined.push(self.copy(version.spec, &name_in_fork));
        name_in_fork
    }

    /// A copy that belongs to the fork, without the labels of the `original`.
    fn copy<S: PayloadSpec>(&self, original: &S, name: &str) -> S {
        let labels = BTreeMap::from([
            (NAMESPACE_LABEL.to_owned(), self.names.fork.to_owned()),
            (SOURCE_LABEL.to_owned(), self.names.source.to_owned()),
        ]);
        let mut copy = original.clone();
        *copy.annotations_mut() =
            Annotations { name: name.to_owned(), labels, ..Annotations::default() };
        NameRule::File.relax(copy.annotations_mut());
        copy
    }

    /// The version that had the name when the copied data was saved. `None` if that version has been removed, or if
    /// the fork already exists, so that this deploy copies no data.
    fn version_of_data<'s, 'v, S: PayloadSpec>(
        &self,
        stored: &'s [Version<'v, S>],
        name: &str,
    ) -> Option<&'s Version<'v, S>> {
        let taken_at = self.taken_at?;
        let versions = stored.iter().filter(|it| it.spec.annotations().had_name(name));
        let old_enough = versions.filter(|it| it.created_at <= taken_at);
        // The current version wins if it existed then. Otherwise the newest of the older ones does.
        old_enough.max_by_key(|it| (it.spec.annotations().name == name, it.created_at))
    }

    /// Warns if a new fork gets the value `used`, although the secret `original` had another value when the data
    /// was saved. The warning would let a caller test guesses of a password, so only one who may read the secret
    /// gets it.
    fn warn_if_other_value<S: PayloadSpec>(
        &mut self,
        stored: &[Version<'_, S>],
        original: &str,
        used: &S,
    ) {
        // The fork exists already, so this deploy copies no data.
        if self.taken_at.is_none() {
            return;
        }
        let version = self.version_of_data(stored, original);
        if version.is_some_and(|version| version.spec.has_content_of(used)) {
            return;
        }
        // If the version of the data is gone, the current one decides who may be told.
        let Some(known) = version.or_else(|| holder(stored, original)) else { return };
        if matches!(known.object, Object::Secret(_)) && self.may_read(known) {
            self.warnings.push(Notice::about(original, |name| {
                format!(
                    "the fork gets another value for secret {name} than its data had: a database still \
                     expects the old password"
                )
            }));
        }
    }

    fn may_read<S>(&self, version: &Version<'_, S>) -> bool {
        authorize(self.caller, Action::ChangePayload(&version.object, self.view)).is_ok()
    }
}

/// The version that has the name now.
fn holder<'s, 'v, S: PayloadSpec>(
    stored: &'s [Version<'v, S>],
    name: &str,
) -> Option<&'s Version<'v, S>> {
    stored.iter().find(|it| it.spec.annotations().name == name)
}
