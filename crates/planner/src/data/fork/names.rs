//! The names of a fork's objects. Each begins with the fork's name, also where the files give a fixed one.

use swarm_state::Snapshot;
use swarm_types::names::{has_better_claim, has_stack_prefix};
use swarm_types::volume_names::folder_volume_name;

/// Translates names between a fork and its source.
#[derive(Clone, Copy)]
pub(crate) struct Names<'a> {
    pub(crate) fork: &'a str,
    pub(crate) source: &'a str,
}

impl Names<'_> {
    /// The fork's name for an object of the files or of the source.
    pub(crate) fn in_fork(self, name: &str) -> String {
        if self.is_own(name) {
            return name.to_owned();
        }
        let key = name.strip_prefix(self.source).and_then(|it| it.strip_prefix('_'));
        format!("{}_{}", self.fork, key.unwrap_or(name))
    }

    /// The fork's volume for a volume of the source, or for the path of a host folder.
    pub(super) fn of_copy(self, view: &Snapshot, original: &str) -> String {
        let folder = view.volume_by_name(original).and_then(|it| it.folder.as_ref());
        let original = folder.map_or(original, |it| &it.path);
        if original.starts_with('/') {
            folder_volume_name(self.fork, original)
        } else {
            self.in_fork(original)
        }
    }

    /// The name that an object of the files has when they are deployed as the source.
    pub(super) fn in_source(self, name: &str) -> String {
        match name.strip_prefix(self.fork) {
            Some(rest) if self.is_own(name) => format!("{}{rest}", self.source),
            _ => name.to_owned(),
        }
    }

    /// Whether the name already is one of the fork's. If both stacks' names fit, the longer one wins.
    fn is_own(self, name: &str) -> bool {
        has_stack_prefix(name, self.fork) && !has_better_claim(name, self.source, self.fork)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_translate_also_if_one_stack_name_begins_with_the_other() {
        for (fork, source, name, in_fork, in_source) in [
            ("rescue", "shop", "rescue_data", "rescue_data", "shop_data"),
            ("rescue", "shop", "shop_db.1.data", "rescue_db.1.data", "shop_db.1.data"),
            ("rescue", "shop", "shopping", "rescue_shopping", "shopping"),
            ("shop_x", "shop", "shop_x_data", "shop_x_data", "shop_data"),
            ("shop", "shop_x", "shop_x_data", "shop_data", "shop_x_data"),
        ] {
            let names = Names { fork, source };

            assert_eq!([names.in_fork(name), names.in_source(name)], [in_fork, in_source]);
        }
    }
}
