//! Versions of secrets and configs.
//!
//! The data of an object never changes. Other data makes a new object, which gets the name; services that
//! name it follow. The older version stays for tasks and rollbacks, as `NAME.vN`, with its old name in the
//! label [`VERSION_OF_LABEL`]. So a name always leads to the present data, also for Docker's clients.

use swarm_state::Snapshot;
use swarm_types::spec::{Annotations, VERSION_OF_LABEL};
use swarm_types::{Change, FreshId, ObjectId, RequestId};
use tonic::Status;

use super::Control;

/// Longest name of a secret or config.
const LONGEST: usize = 64;

/// A secret or config that has a name, or had it.
pub(super) struct Version<'a, I> {
    pub(super) id: I,
    pub(super) annotations: &'a Annotations,
    /// Whether it has the data that is asked for.
    pub(super) is_wanted: bool,
}

/// How a name gets the data that is asked for.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Rotation<I> {
    /// The version with the data; `None` if it has to be created.
    pub(super) next: Option<I>,
    /// Changes before a version is created.
    pub(super) changes: Vec<Change>,
}

impl Control {
    /// Carries out a rotation. If no version has the data, `create` makes one with the id of the request.
    /// Returns the version that has the name then; `None` for a dry run that would create it.
    ///
    /// `follow` returns the changes that give the version to services. They are part of the same write.
    pub(super) async fn rotate<I: FreshId + Copy>(
        &self,
        request: RequestId,
        Rotation { next, mut changes }: Rotation<I>,
        create: impl FnOnce(I) -> Change,
        follow: impl FnOnce(I) -> Vec<Change>,
        dry_run: bool,
    ) -> Result<Option<I>, Status> {
        if dry_run {
            return Ok(next);
        }
        let version = next.unwrap_or_else(|| request.created());
        if next.is_none() {
            changes.push(create(version));
        }
        changes.extend(follow(version));
        if !changes.is_empty() {
            self.change_all(request, Vec::new(), changes).await?;
        }
        Ok(Some(version))
    }
}

/// The changes that give `version` to all services that use another version of the secret or config `name`.
pub(super) fn use_version(snapshot: &Snapshot, name: &str, version: ObjectId) -> Vec<Change> {
    let users = snapshot.services().filter(|service| service.needs_version(name, version));
    users.map(|service| Change::UseVersion(service.id, version)).collect()
}

/// The name that leads to an object. An older version, which a repeated request finds, has lost it.
pub(super) fn name_of(annotations: &Annotations) -> &str {
    annotations.version_of().unwrap_or(&annotations.name)
}

/// Decides how the `wanted` name leads to the wanted data. `all` are the secrets, or the configs. `None` if
/// none of them has the name.
pub(super) fn rotation<I: Copy + PartialEq>(
    wanted: &Annotations,
    all: &[Version<'_, I>],
    rename: fn(I, Annotations) -> Change,
) -> Option<Rotation<I>> {
    let name = wanted.name.as_str();
    let present = all.iter().find(|it| it.annotations.name == name)?;
    if present.is_wanted {
        let is_same = wanted == present.annotations;
        let changes = if is_same { Vec::new() } else { vec![rename(present.id, wanted.clone())] };
        return Some(Rotation { next: Some(present.id), changes });
    }
    let next = all.iter().find(|it| it.is_wanted && it.annotations.version_of() == Some(name));
    let next = next.map(|it| it.id);
    let mut changes = vec![rename(present.id, older(present.annotations, all))];
    changes.extend(next.map(|id| rename(id, wanted.clone())));
    Some(Rotation { next, changes })
}

/// Name and labels of a version that loses its name.
fn older<I>(present: &Annotations, all: &[Version<'_, I>]) -> Annotations {
    let versions = all.iter().filter(|it| it.annotations.version_of() == Some(&present.name));
    let number = |it: &Version<'_, I>| it.annotations.name.rsplit_once(".v")?.1.parse::<u64>().ok();
    let last = versions.filter_map(number).max().unwrap_or(0);
    let is_free =
        |name: &String| all.iter().all(|it| !it.annotations.name.eq_ignore_ascii_case(name));
    let mut names = (last.saturating_add(1)..).map(|number| {
        let ending = format!(".v{number}");
        let begin = present.name.chars().take(LONGEST - ending.len());
        begin.collect::<String>() + &ending
    });
    let mut labels = present.labels.clone();
    labels.insert(VERSION_OF_LABEL.to_owned(), present.name.clone());
    Annotations { name: names.find(is_free).unwrap_or_default(), labels }
}

#[cfg(test)]
mod tests {
    use swarm_types::{ConfigId, IdSource};

    use super::*;

    fn annotations(name: &str, of: Option<&str>) -> Annotations {
        let labels = of.map(|of| (VERSION_OF_LABEL.to_owned(), of.to_owned()));
        Annotations { name: name.to_owned(), labels: labels.into_iter().collect() }
    }

    #[test]
    fn a_name_leads_to_the_present_data_and_older_versions_have_numbers() {
        let mut ids = IdSource::seeded(1);
        let [present, first, second, other]: [ConfigId; 4] = std::array::from_fn(|_| ids.draw());
        let stored = [
            (present, annotations("page", None)),
            (first, annotations("page.v1", Some("page"))),
            (second, annotations("page.v2", Some("page"))),
            // A user chose this name, and the data happens to be the same.
            (other, annotations("Page.v3", None)),
        ];
        let rotation = |wanted: ConfigId| {
            let all = stored.each_ref().map(|(id, annotations)| Version {
                id: *id,
                annotations,
                is_wanted: *id == wanted,
            });
            super::rotation(&annotations("page", None), &all, Change::RenameConfig).unwrap()
        };
        let rename = |id, name, of| Change::RenameConfig(id, annotations(name, of));
        let retired = rename(present, "page.v4", Some("page"));
        let restored = rename(first, "page", None);

        assert_eq!(rotation(present), Rotation { next: Some(present), changes: vec![] });
        assert_eq!(rotation(other), Rotation { next: None, changes: vec![retired.clone()] });
        let changes = vec![retired, restored];
        assert_eq!(rotation(first), Rotation { next: Some(first), changes });
    }

    #[test]
    fn the_longest_name_has_versions_too() {
        let name = "n".repeat(LONGEST);
        let present = annotations(&name, None);

        let older = older(&present, &[Version { id: (), annotations: &present, is_wanted: false }]);

        assert_eq!((older.name.len(), older.version_of()), (LONGEST, Some(name.as_str())));
        assert!(older.name.ends_with("n.v1"));
    }
}
