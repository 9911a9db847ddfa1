//! Suggests a name for a mistyped one.

use strsim::damerau_levenshtein;

/// The name that is most like `wanted`, ignoring case; `None` if each differs in more than a third of the
/// characters. So a name of three to five characters may have one mistake.
pub fn nearest_name(wanted: &str, names: impl Iterator<Item = impl AsRef<str>>) -> Option<String> {
    let wanted = wanted.to_lowercase();
    let limit = wanted.chars().count() / 3;
    let near = names.filter_map(|name| {
        let name = name.as_ref();
        let distance = damerau_levenshtein(&wanted, &name.to_lowercase());
        (distance <= limit && !name.is_empty()).then(|| (distance, name.to_owned()))
    });
    near.min().map(|(_, name)| name)
}
