//! Variables in values: `$NAME`, `${NAME}`, and the forms with a default, an alternative or an
//! error. Keys are never changed.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::Dialect;
use crate::error::{Fault, Path};

/// Deepest nesting of defaults in defaults.
const MAX_DEPTH: usize = 16;

/// The values to substitute.
pub(crate) struct Variables<'a> {
    lookup: &'a dyn Fn(&str) -> Option<String>,
    dialect: Dialect,
    /// Names that became empty text, because they have neither a value nor a default.
    pub(crate) unset: BTreeSet<String>,
}

impl<'a> Variables<'a> {
    pub(crate) fn new(lookup: &'a dyn Fn(&str) -> Option<String>, dialect: Dialect) -> Self {
        Self { lookup, dialect, unset: BTreeSet::new() }
    }

    fn or_empty(&mut self, name: &str) -> String {
        (self.lookup)(name).unwrap_or_else(|| {
            self.unset.insert(name.to_owned());
            String::new()
        })
    }
}

/// Substitutes every text below `value`.
pub(crate) fn interpolate(
    value: &mut Value,
    path: &Path,
    variables: &mut Variables<'_>,
) -> Result<(), Fault> {
    match value {
        Value::String(old) if old.contains('$') => {
            *old = text(old, variables).map_err(|reason| path.fault(reason))?;
        }
        Value::Array(list) => {
            for (index, value) in list.iter_mut().enumerate() {
                interpolate(value, &path.child(&index.to_string()), variables)?;
            }
        }
        Value::Object(map) => {
            for (key, value) in map.iter_mut() {
                interpolate(value, &path.child(key), variables)?;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Substitutes the variables in one text. The error is a sentence for the user.
pub(crate) fn text(text: &str, variables: &mut Variables<'_>) -> Result<String, String> {
    expand(text, variables, MAX_DEPTH).map_err(|error| match error {
        // The text isn't quoted, because it is often a password with a dollar sign.
        Error::Malformed => "invalid interpolation format; write $$ for a dollar sign".to_owned(),
        Error::Missing(reason) => reason,
    })
}

enum Error {
    Malformed,
    Missing(String),
}

fn expand(text: &str, variables: &mut Variables<'_>, depth: usize) -> Result<String, Error> {
    let depth = depth.checked_sub(1).ok_or(Error::Malformed)?;
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        out.push_str(before);
        if let Some(after) = after.strip_prefix('$') {
            out.push('$');
            rest = after;
        } else if let Some(after) = after.strip_prefix('{') {
            let end = match variables.dialect {
                Dialect::Stack => closing(after),
                Dialect::Compose => closing_in_compose(after),
            };
            let end = end.ok_or(Error::Malformed)?;
            out.push_str(&braced(&after[..end], variables, depth)?);
            rest = &after[end + 1..];
        } else {
            let (name, after) = name(after);
            match (name, variables.dialect) {
                ("", Dialect::Stack) => return Err(Error::Malformed),
                // Compose keeps a dollar sign that begins no name, as in `$(date)` or `$2a$14$`.
                ("", Dialect::Compose) => out.push('$'),
                _ => out.push_str(&variables.or_empty(name)),
            }
            rest = after;
        }
    }
    out.push_str(rest);
    Ok(out)
}

/// The inside of `${...}`.
fn braced(inside: &str, variables: &mut Variables<'_>, depth: usize) -> Result<String, Error> {
    let (name, operator) = name(inside);
    if name.is_empty() {
        return Err(Error::Malformed);
    }
    if operator.is_empty() {
        return Ok(variables.or_empty(name));
    }
    let value = (variables.lookup)(name);
    let (value, operator) = match operator.strip_prefix(':') {
        Some(operator) => (value.filter(|it| !it.is_empty()), operator),
        None => (value, operator),
    };
    let mut letters = operator.chars();
    let kind = letters.next();
    let word = letters.as_str();
    match (kind, value) {
        (Some('-' | '?'), Some(value)) => Ok(value),
        (Some('-'), None) | (Some('+'), Some(_)) => expand(word, variables, depth),
        (Some('+'), None) => Ok(String::new()),
        (Some('?'), None) => {
            let word = expand(word, variables, depth)?;
            let reason = format!("required variable {name} is missing a value: {word}");
            Err(Error::Missing(reason.trim_end_matches([' ', ':']).to_owned()))
        }
        _ => Err(Error::Malformed),
    }
}

/// Splits a text behind the variable name at its start.
fn name(text: &str) -> (&str, &str) {
    let is_part = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    if text.starts_with(|letter: char| letter.is_ascii_digit()) {
        return ("", text);
    }
    text.split_at(text.find(|letter| !is_part(letter)).unwrap_or(text.len()))
}

/// Returns the offset of the `}` that closes a `${` directly before `text`.
fn closing(text: &str) -> Option<usize> {
    let mut depth = 0usize;
    let mut last = '\0';
    for (at, letter) in text.char_indices() {
        match letter {
            '{' if last == '$' => depth += 1,
            '}' if depth == 0 => return Some(at),
            '}' => depth -= 1,
            _ => {}
        }
        last = letter;
    }
    None
}

/// Like [`closing`], but by Compose's rules, which let a default such as `{"a": 1}` contain braces.
///
/// Compose ignores the character after each `{`, and searches only the current line. If the braces
/// don't balance, the line's last one closes the variable.
fn closing_in_compose(text: &str) -> Option<usize> {
    let line = text.split('\n').next()?;
    let mut depth = 0usize;
    let mut letters = line.char_indices();
    while let Some((at, letter)) = letters.next() {
        match letter {
            '{' => {
                depth += 1;
                letters.next();
            }
            '}' if depth == 0 => return Some(at),
            '}' => depth -= 1,
            _ => {}
        }
    }
    line.rfind('}')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::read_as;

    fn expanded(text: &str) -> Result<String, String> {
        let lookup = |name: &str| match name {
            "A" => Some("a".to_owned()),
            "EMPTY" => Some(String::new()),
            _ => None,
        };
        let mut value = Value::from(text);
        interpolate(&mut value, &Path::of(&["x"]), &mut Variables::new(&lookup, Dialect::Stack))
            .map_err(|fault| fault.reason)?;
        Ok(value.as_str().unwrap_or_default().to_owned())
    }

    /// As Docker Compose does; `docker stack deploy` is silent.
    #[test]
    fn unset_variable_without_a_default_gets_one_warning() {
        let warning = ["variable TAG is not set, and becomes an empty string"];
        for (text, expected) in [
            ("$TAG", &warning[..]),
            ("${TAG} ${TAG}", &warning),
            ("${OTHER:-$TAG}", &warning),
            ("${TAG:-} ${TAG-1} ${TAG+1} $$TAG $EMPTY", &[]),
        ] {
            let file = format!("services: {{web: {{image: web, labels: {{a: '{text}'}}}}}}");

            assert_eq!(read_as(&file, Dialect::Compose).unwrap().warnings, expected, "{text}");
            assert_eq!(read_as(&file, Dialect::Stack).unwrap().warnings, expected, "{text}");
        }
    }

    #[test]
    fn every_operator() {
        for (text, expected) in [
            ("$A-${A}", "a-a"),
            ("$$A $${A}", "$A ${A}"),
            ("[$NO]", "[]"),
            ("${NO:-d}${EMPTY:-d}${A:-d}", "dda"),
            ("${NO-d}[${EMPTY-d}]", "d[]"),
            ("${A:?m}${A?m}[${EMPTY?m}]", "aa[]"),
            ("${A:+x}[${EMPTY:+x}]${EMPTY+x}[${NO+x}]", "x[]x[]"),
            ("${NO:-${A}-${NO:-z}}", "a-z"),
            ("${NO:-http://x?y=1}", "http://x?y=1"),
            ("${NO:-}", ""),
        ] {
            assert_eq!(expanded(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn malformed_texts_are_refused() {
        for text in ["${A", "$", "$1", "${}", "${1A}", "${A!x}", "${A b}", "$-"] {
            let error = expanded(text).unwrap_err();
            assert!(error.contains("invalid interpolation format"), "{text}: {error}");
        }
        let error = expanded("${NO:?set it}").unwrap_err();
        assert_eq!(error, "required variable NO is missing a value: set it");
        assert_eq!(expanded("${NO?}").unwrap_err(), "required variable NO is missing a value");
    }
}
