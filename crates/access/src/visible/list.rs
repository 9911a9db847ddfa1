//! Reads `list.txt`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

/// What a viewer gets of a field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rule {
    /// The value. For a message, the fields that its own entry lists.
    Shown,
    /// Nothing.
    Omitted,
    /// A placeholder, which tells that there is a value. A map keeps its keys.
    Masked,
    /// The names of the variables.
    Environment,
    /// The first word, which tells the kind of health check.
    HealthTest,
    /// The keys, and the values that the entry `labels` lists.
    Labels,
    /// The keys, and the values that the entry `options` lists.
    Options,
    /// As [`Self::Labels`], and the values that the entry `attributes` lists.
    Attributes,
    /// A message with the values of its labels. Those of nodes are needed to understand constraints.
    WithLabels,
    /// A message that belongs to the caller, with all its fields.
    Whole,
    /// The listed fields of an encoded `Record`.
    Record,
    /// The text of a problem, without the output of its fault.
    WithoutOutput,
    /// The members of a JSON document that the entry `image` lists.
    ImageConfig,
    /// The members of a JSON object that the entry `PARENT.MEMBER` lists.
    Object,
}

/// The rules by entry and field.
pub(super) type Entries = BTreeMap<&'static str, BTreeMap<&'static str, Rule>>;

pub(super) static ENTRIES: LazyLock<Entries> = LazyLock::new(|| parse(include_str!("list.txt")));

/// The rule for a field or key. Whatever the list lacks is omitted.
pub(super) fn rule(entry: &str, field: &str) -> Rule {
    ENTRIES.get(entry).and_then(|it| it.get(field)).copied().unwrap_or(Rule::Omitted)
}

fn parse(text: &'static str) -> Entries {
    let mut entries = Entries::new();
    let mut entry = "";
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    for word in lines.flat_map(str::split_whitespace) {
        match word.strip_suffix(':') {
            Some(name) => entry = name,
            None => entries.entry(entry).or_default().extend(field(word)),
        }
    }
    entries
}

/// `None` for an unknown rule, so that its field counts as not listed.
fn field(word: &str) -> Option<(&str, Rule)> {
    if let Some(name) = word.strip_prefix('-') {
        return Some((name, Rule::Omitted));
    }
    let Some((name, rule)) = word.split_once('=') else { return Some((word, Rule::Shown)) };
    let rule = match rule {
        "masked" => Rule::Masked,
        "environment" => Rule::Environment,
        "health_test" => Rule::HealthTest,
        "labels" => Rule::Labels,
        "options" => Rule::Options,
        "attributes" => Rule::Attributes,
        "with_labels" => Rule::WithLabels,
        "whole" => Rule::Whole,
        "record" => Rule::Record,
        "without_output" => Rule::WithoutOutput,
        "image_config" => Rule::ImageConfig,
        "object" => Rule::Object,
        _ => return None,
    };
    Some((name, rule))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
    use swarm_types::Role;
    use swarm_types::labels::LABELS;

    use super::super::{answer_of, entry_of, message_named};
    use super::*;

    fn message_in(field: &FieldDescriptor) -> Option<MessageDescriptor> {
        let Kind::Message(message) = field.kind() else { return None };
        if field.is_map() { message_in(&message.map_entry_value_field()) } else { Some(message) }
    }

    /// All fields of the messages that a viewer can get, as `MESSAGE FIELD`.
    fn reachable_fields() -> BTreeSet<String> {
        let calls = crate::CALLS.iter().filter(|call| call.role == Role::Viewer);
        let mut messages = Vec::from_iter(calls.map(|call| answer_of(call.name).unwrap()));
        let mut fields = BTreeSet::new();
        while let Some(message) = messages.pop() {
            let entry = entry_of(&message);
            for field in message.fields() {
                if !fields.insert(format!("{entry} {}", field.name())) {
                    continue;
                }
                match rule(entry, field.name()) {
                    Rule::Omitted => {}
                    Rule::Record => messages.push(message_named("Record").unwrap()),
                    _ => messages.extend(message_in(&field)),
                }
            }
        }
        fields
    }

    #[test]
    fn list_has_exactly_the_fields_that_viewers_can_reach() {
        let messages = ENTRIES.iter().filter(|(entry, _)| entry.starts_with(char::is_uppercase));
        let listed: BTreeSet<String> = messages
            .flat_map(|(entry, fields)| fields.keys().map(move |field| format!("{entry} {field}")))
            .collect();

        let reachable = reachable_fields();

        let missing = Vec::from_iter(reachable.difference(&listed));
        assert!(missing.is_empty(), "say in list.txt whether viewers see {missing:#?}");
        let stale = Vec::from_iter(listed.difference(&reachable));
        assert!(stale.is_empty(), "remove from list.txt: {stale:#?}");
    }

    #[test]
    fn list_has_every_label_that_is_a_setting() {
        let keys = LABELS.iter().map(|label| label.key);

        let missing = Vec::from_iter(keys.filter(|key| !ENTRIES["labels"].contains_key(key)));

        assert!(missing.is_empty(), "say in list.txt whether viewers see {missing:?}");
    }

    #[test]
    fn error_about_a_hidden_label_does_not_quote_its_value() {
        for label in LABELS.iter().filter(|it| rule("labels", it.key) != Rule::Shown) {
            let labels = [("swarm.https", "a.example"), (label.key, "http://ann:hunter2@\0")];
            let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();

            let outcome = format!("{:?}", swarm_types::labels::check(label.kinds[0], &labels));

            assert!(!outcome.contains("hunter2"), "{outcome}");
        }
    }

    #[test]
    fn field_with_a_mistyped_rule_is_not_listed() {
        let entries = parse("# A: comment\nA: one -two\n    three=maskd\nB: four=masked\n");

        let a = BTreeMap::from([("one", Rule::Shown), ("two", Rule::Omitted)]);
        let b = BTreeMap::from([("four", Rule::Masked)]);
        assert_eq!(entries, Entries::from([("A", a), ("B", b)]));
    }
}
