//! Warns when a rollback or a restore brings a replaced secret back into use. It may have been replaced
//! because it was stolen.

use std::collections::{BTreeMap, BTreeSet};

use swarm_types::ObjectId;
use swarm_types::notice::Notice;
use swarm_types::spec::service::ServiceSpec;

use super::release::Release;

/// One warning for each secret that returns: as an earlier version of its name, or under a name that no
/// service of the stack uses any more. `specs` are those that the rollback writes.
pub(super) fn warnings<'s>(
    release: &Release<'_>,
    specs: impl Iterator<Item = &'s ServiceSpec>,
) -> Vec<Notice> {
    let view = release.view;
    let current = view.services_in(release.stack).filter_map(|it| it.spec.task.container());
    let in_use = BTreeSet::from_iter(current.flat_map(|it| &it.secrets).map(|it| it.id));
    let mut returning = BTreeMap::new();
    // Secrets that no service uses now.
    for secret in specs.filter_map(|it| it.task.container()).flat_map(|it| &it.secrets) {
        if !in_use.contains(&secret.id) {
            returning.insert(secret.name.as_str(), secret.id);
        }
    }
    // Earlier versions that get their names back.
    for change in &release.objects.versions {
        if let ObjectId::Secret(id) = change.after {
            returning.insert(change.name.as_str(), id);
        }
    }
    // Bundled files are stored as secrets too.
    returning.retain(|_, id| view.secret(id).is_some_and(|it| !it.spec.is_archive()));
    returning.into_keys().map(|name| Notice::about(name, sentence)).collect()
}

fn sentence(name: &str) -> String {
    format!(
        "secret {name} is used again with a value that was replaced or dropped: if that value was \
         stolen, replace it with `swarm secret rotate {name} FILE`"
    )
}
