//! The names that services, networks, secrets, configs and nodes may have.

use crate::spec::Annotations;

/// Label of a service, network, secret or config. Its only value, `compose`, allows the names of Docker
/// Compose.
pub const NAMES_LABEL: &str = "swarm.names";
const COMPOSE_NAMES: &str = "compose";
/// Longest name under [`NAMES_LABEL`]. The name of an anonymous volume adds up to 127 characters to
/// that of its service, and has at most 255.
const MAX_COMPOSE_NAME: usize = 128;

/// A rule of swarm mode for names. Both rules want a letter or digit at each end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NameRule {
    /// Services and networks: `-` and `_` within, at most 63 characters.
    Dns,
    /// Secrets, configs and nodes: `-`, `_` and `.` within, at most 64 characters.
    File,
}

impl NameRule {
    /// Whether the object may have its name, by this rule or by [`NAMES_LABEL`].
    #[must_use]
    pub fn allows(self, object: &Annotations) -> bool {
        let is_marked = object.fields.compose_names;
        self.allows_name(&object.name) || (is_marked && is_compose_name(&object.name))
    }

    /// Adds [`NAMES_LABEL`] if this rule refuses the name.
    pub fn relax(self, object: &mut Annotations) {
        if !self.allows_name(&object.name) {
            object.labels.insert(NAMES_LABEL.to_owned(), COMPOSE_NAMES.to_owned());
            object.fields.compose_names = true;
        }
    }

    /// Whether this rule itself allows the name.
    #[must_use]
    pub fn allows_name(self, name: &str) -> bool {
        let fits = match self {
            Self::Dns => name.len() <= 63 && !name.contains('.'),
            Self::File => name.len() <= 64,
        };
        fits && is_compose_name(name) && name.ends_with(|it: char| it.is_ascii_alphanumeric())
    }
}

/// A letter or digit, then also `-`, `_` and `.`; at most 128 characters.
#[must_use]
pub fn is_compose_name(name: &str) -> bool {
    name.len() <= MAX_COMPOSE_NAME
        && name.starts_with(|it: char| it.is_ascii_alphanumeric())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it))
}

/// Whether the name begins with `STACK_`.
#[must_use]
pub fn has_stack_prefix(name: &str, stack: &str) -> bool {
    name.strip_prefix(stack).is_some_and(|rest| rest.starts_with('_'))
}

/// Whether both stacks can derive the name, and `stack` has the better claim to it. `shop_x_data` is a
/// name of `shop_x` rather than of `shop`.
#[must_use]
pub fn has_better_claim(name: &str, stack: &str, other: &str) -> bool {
    stack.len() > other.len() && has_stack_prefix(name, stack) && has_stack_prefix(name, other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_allows_dots_and_long_names_and_is_added_only_where_needed() {
        let long = "a".repeat(128);
        let too_long = "a".repeat(129);
        for (rule, name, before, after) in [
            (NameRule::Dns, "s_web", true, true),
            (NameRule::Dns, "s_wazuh.manager", false, true),
            (NameRule::Dns, "s_web_", false, true),
            (NameRule::Dns, long.as_str(), false, true),
            (NameRule::Dns, too_long.as_str(), false, false),
            (NameRule::Dns, "../a", false, false),
            (NameRule::File, "s_key.pem", true, true),
            (NameRule::File, long.as_str(), false, true),
        ] {
            let mut object = Annotations { name: name.to_owned(), ..Annotations::default() };
            assert_eq!(rule.allows(&object), before, "{name}");

            rule.relax(&mut object);

            assert_eq!((rule.allows(&object), object.labels.is_empty()), (after, before), "{name}");
        }
    }
}
