//! Versions of secrets and configs.
//!
//! The data of an object never changes. Other data makes a new object, which gets the name; services that
//! name it follow. The older version stays for tasks and rollbacks, as `NAME.vN`, with its old name in the
//! label [`VERSION_OF_LABEL`](swarm_types::spec::VERSION_OF_LABEL).
//! So a name always leads to the present data, also for Docker's clients.

use swarm_types::Change;
use swarm_types::spec::Annotations;

/// Longest name of a secret or config.
const MAX_NAME_LEN: usize = 64;

/// A secret or config that has a name, or had it.
pub struct Version<'a, I> {
    /// Its id.
    pub id: I,
    /// Its name and labels.
    pub annotations: &'a Annotations,
    /// Whether it has the data that is asked for.
    pub is_wanted: bool,
}

/// The changes that make a name refer to the requested data.
#[derive(PartialEq, Eq, Debug)]
pub struct Rotation<I> {
    /// The version with the data; `None` if it has to be created.
    pub next: Option<I>,
    /// Changes before a version is created.
    pub changes: Vec<Change>,
}

/// Plans the renames after which the name in `wanted` refers to the version with the wanted data. `all` are the
/// secrets, or the configs. `None` if none of them has the name.
#[must_use]
pub fn rotation<I: Copy + PartialEq>(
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
    // An older version with the wanted data gets the name back.
    let reusable = all.iter().find(|it| it.is_wanted && it.annotations.version_of() == Some(name));
    let next = reusable.map(|version| version.id);
    let mut changes = vec![rename(present.id, older(present.annotations, all))];
    changes.extend(next.map(|id| rename(id, wanted.clone())));
    Some(Rotation { next, changes })
}

/// The name and labels of a version that loses its name. It becomes `NAME.vN`, with the next free number.
pub(crate) fn older<I>(present: &Annotations, all: &[Version<'_, I>]) -> Annotations {
    let versions = all.iter().filter(|it| it.annotations.version_of() == Some(&present.name));
    let number = |it: &Version<'_, I>| it.annotations.name.rsplit_once(".v")?.1.parse::<u32>().ok();
    let last = versions.filter_map(number).max().unwrap_or(0);
    let is_free =
        |name: &String| all.iter().all(|it| !it.annotations.name.eq_ignore_ascii_case(name));
    // A user may have given an unrelated object the name with the next number.
    let mut names = (u64::from(last) + 1..).map(|number| {
        let suffix = format!(".v{number}");
        let stem = present.name.chars().take(MAX_NAME_LEN - suffix.len());
        stem.collect::<String>() + &suffix
    });
    let mut older =
        Annotations { name: names.find(is_free).unwrap_or_default(), ..present.clone() };
    older.set_version_of(Some(&present.name));
    older
}

#[cfg(test)]
mod tests {
    use swarm_types::{ConfigId, IdSource};

    use super::*;

    fn annotations(name: &str, of: Option<&str>) -> Annotations {
        let mut annotations = Annotations { name: name.to_owned(), ..Annotations::default() };
        annotations.set_version_of(of);
        annotations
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
        let name = "n".repeat(MAX_NAME_LEN);
        let present = annotations(&name, None);

        let older = older(&present, &[Version { id: (), annotations: &present, is_wanted: false }]);

        assert_eq!((older.name.len(), older.version_of()), (MAX_NAME_LEN, Some(name.as_str())));
        assert!(older.name.ends_with("n.v1"));
    }
}
