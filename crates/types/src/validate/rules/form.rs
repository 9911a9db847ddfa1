//! Forms of names and texts, and searches that several rules share.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::names::NameRule;
use crate::spec::Annotations;

/// Quotes an invalid text for an error message, cut to 64 characters.
pub(super) fn quote_value(text: &str) -> String {
    let short: String = text.chars().take(64).collect();
    format!("{short:?}")
}

/// The first of `texts` that is not `good`.
pub(super) fn first_bad<'a>(
    texts: impl IntoIterator<Item = &'a String>,
    good: fn(&str) -> bool,
) -> Option<String> {
    texts.into_iter().find(|text| !good(text)).map(|text| quote_value(text))
}

/// The first item that occurs twice.
pub(super) fn twice<T: Ord + Copy>(items: impl IntoIterator<Item = T>) -> Option<T> {
    let mut seen = BTreeSet::new();
    items.into_iter().find(|item| !seen.insert(*item))
}

/// A label's key that is empty, or has blanks or control characters at its ends.
pub(super) fn bad_label(labels: &std::collections::BTreeMap<String, String>) -> Option<String> {
    first_bad(labels.keys(), |key| !key.is_empty() && key.trim() == key && !key.contains('\0'))
}

/// The name of an object, if [`NameRule::Dns`] refuses it.
pub(super) fn bad_dns_name(annotations: &Annotations) -> Option<String> {
    (!NameRule::Dns.allows(annotations)).then(|| quote_value(&annotations.name))
}

/// The name of an object, if [`NameRule::File`] refuses it.
pub(super) fn bad_file_name(annotations: &Annotations) -> Option<String> {
    (!NameRule::File.allows(annotations)).then(|| quote_value(&annotations.name))
}

/// Docker's API counts nanoseconds in 64 bits; what does not fit could not be shown.
pub(super) fn too_long(durations: &[Duration]) -> Option<String> {
    let fits = |it: &Duration| i64::try_from(it.as_nanos()).is_ok();
    durations.iter().find(|it| !fits(it)).map(|it| format!("{} seconds", it.as_secs()))
}
