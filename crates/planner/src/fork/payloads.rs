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
    fn rewrite<S: PayloadSpec>(
        &mut self,
        stored: &[Version<'_, S>],
        defined: &mut Vec<S>,
        references: Vec<&mut String>,
    ) {
        let mut renamed = BTreeMap::new();
        for spec in defined.iter_mut() {
            let written = spec.annotations().name.clone();
            self.compare(stored, &self.names.in_source(&written), spec);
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

    /// The name to use for an object that the files don't define. A copy is added to `defined`, so that it
    /// is removed with the fork.
    fn external<S: PayloadSpec>(
        &mut self,
        stored: &[Version<'_, S>],
        written: &str,
        defined: &mut Vec<S>,
    ) -> String {
        let own = self.names.in_fork(written);
        if let Some(present) = holder(stored, &own) {
            let annotations = present.spec.annotations();
            let is_own = annotations.stack() == self.names.fork;
            if is_own && !annotations.fields.outlives_stack {
                defined.push(present.spec.clone());
            }
            if is_own || own == written {
                return own;
            }
        }
        let original = self.names.in_source(written);
        let Some(present) = holder(stored, &original) else { return written.to_owned() };
        let version = self.version_of_data(stored, &original).unwrap_or(present);
        // The check of the write refuses a reference to an object that the caller may not read.
        if version.object.stack() != self.names.source || !self.may_read(version) {
            self.compare(stored, &original, present.spec);
            return original;
        }
        self.compare(stored, &original, version.spec);
        let mut copy = version.spec.clone();
        let labels = [(NAMESPACE_LABEL, self.names.fork), (SOURCE_LABEL, self.names.source)];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        *copy.annotations_mut() =
            Annotations { name: own.clone(), labels, ..Annotations::default() };
        NameRule::File.relax(copy.annotations_mut());
        defined.push(copy);
        own
    }

    /// The version that had the name at the time of the data; `None` if it is gone.
    fn version_of_data<'s, 'v, S: PayloadSpec>(
        &self,
        stored: &'s [Version<'v, S>],
        name: &str,
    ) -> Option<&'s Version<'v, S>> {
        let taken_at = self.taken_at?;
        let versions = stored.iter().filter(|it| it.spec.annotations().had_name(name));
        let old_enough = versions.filter(|it| it.created_at <= taken_at);
        old_enough.max_by_key(|it| (it.spec.annotations().name == name, it.created_at))
    }

    /// Warns if a new fork gets another secret than its data had. That tells the caller whether a guess is
    /// right, so it needs the right to read the secret.
    fn compare<S: PayloadSpec>(&mut self, stored: &[Version<'_, S>], original: &str, used: &S) {
        let version = self.version_of_data(stored, original);
        let Some(known) = version.or_else(|| holder(stored, original)) else { return };
        let differs =
            self.taken_at.is_some() && version.is_none_or(|it| !it.spec.has_content_of(used));
        if differs && matches!(known.object, Object::Secret(_)) && self.may_read(known) {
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

fn holder<'s, 'v, S: PayloadSpec>(
    stored: &'s [Version<'v, S>],
    name: &str,
) -> Option<&'s Version<'v, S>> {
    stored.iter().find(|it| it.spec.annotations().name == name)
}
