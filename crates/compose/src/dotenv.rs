//! Files with variables, as Compose reads them: `.env`, and those that `env_file` names.
//!
//! A value is often a password that a database already has, so Compose's oddities are kept.
//! `integration/suites/docker/published/env_files.py` compares both programs on generated files.

use std::collections::BTreeMap;

use crate::interpolate::{self, Variables};
use crate::{ComposeError, Dialect};

/// Reads `KEY=VALUE` lines, and adds them to the `variables` of earlier files.
///
/// Comments begin with `#`, values may be in quotes, and all but those in single quotes may use
/// variables: those of `lookup`, then those of earlier lines. A key alone takes the value of
/// `lookup`. Each line that uses an unset variable adds one of the `warnings`.
///
/// # Errors
///
/// Names the line that has an invalid key, an open quote, or a malformed variable.
pub fn dotenv(
    mut variables: BTreeMap<String, String>,
    file: &str,
    text: &[u8],
    lookup: &dyn Fn(&str) -> Option<String>,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<String, String>, ComposeError> {
    let fail = |line: usize, reason: &str| ComposeError {
        file: file.to_owned(),
        position: Some((line, 1)),
        path: String::new(),
        reason: reason.to_owned(),
    };
    let text = std::str::from_utf8(text).map_err(|_| fail(1, "not UTF-8"))?;
    let mut rest = text.trim_start_matches('\u{feff}');
    let at = |rest: &str| text[..text.len() - rest.len()].matches('\n').count() + 1;
    loop {
        rest = rest.trim_start();
        if rest.is_empty() {
            return Ok(variables);
        }
        let line = at(rest);
        if rest.starts_with('#') {
            rest = rest.split_once('\n').map_or("", |(_, after)| after);
            continue;
        }
        let (key, after) = key(rest).map_err(|reason| fail(line, reason))?;
        let Some(after) = after.strip_prefix(['=', ':']) else {
            variables.extend(lookup(key).map(|value| (key.to_owned(), value)));
            rest = after;
            continue;
        };
        let (value, after) = value(after).ok_or_else(|| fail(line, "a quote is not closed"))?;
        let known = |name: &str| lookup(name).or_else(|| variables.get(name).cloned());
        let value = match value {
            Value::Literal(text) => text,
            Value::Template(text) => {
                let mut used = Variables::new(&known, Dialect::Compose);
                let value =
                    interpolate::text(&text, &mut used).map_err(|reason| fail(line, &reason))?;
                // The warning doesn't name the unset variable: it may be a part of a password.
                if !used.unset.is_empty() {
                    warnings.push(format!(
                        "{file}:{line}: a `$` in the value of {key} names a variable that is not set, so \
                         that part becomes empty; to keep it, put the value in single quotes"
                    ));
                }
                value
            }
        };
        // Compose accepts a line such as `=====`, but no process can have a variable without a name.
        if !key.is_empty() {
            variables.insert(key.to_owned(), value);
        }
        rest = after;
    }
}

enum Value {
    Literal(String),
    /// Its variables still have to be substituted.
    Template(String),
}

/// Whether Compose skips this character around a key and before a value.
const fn is_blank(letter: char) -> bool {
    matches!(letter, ' ' | '\t' | '\x0b' | '\x0c' | '\r' | '\u{85}' | '\u{a0}')
}

/// Splits a statement after its key. The error doesn't quote the text, which may be a password.
fn key(statement: &str) -> Result<(&str, &str), &'static str> {
    let is_separated = |rest: &&str| rest.starts_with(|it: char| it.is_ascii_whitespace());
    let statement = statement.strip_prefix("export").filter(is_separated).unwrap_or(statement);
    let end = statement.find(['=', ':', '\n']).unwrap_or(statement.len());
    let (key, after) = statement.split_at(end);
    let key = key.trim_matches(is_blank);
    if key.contains(' ') {
        return Err("expected KEY=VALUE, with no space in the key");
    }
    if !key.chars().all(|it| it.is_alphanumeric() || is_blank(it) || "_.-[]".contains(it)) {
        return Err("expected KEY=VALUE, with only letters, digits and _.-[] in the key");
    }
    Ok((key, after))
}

/// Returns the value and the rest of the text, or `None` if a quote is not closed.
///
/// The next statement may begin right after a closing quote.
fn value(text: &str) -> Option<(Value, &str)> {
    let text = text.trim_start_matches(is_blank);
    if let Some(inside) = text.strip_prefix('\'') {
        let (value, after) = quoted(inside, '\'')?;
        return Some((Value::Literal(value), after));
    }
    if let Some(inside) = text.strip_prefix('"') {
        let (value, after) = quoted(inside, '"')?;
        return Some((Value::Template(unescaped(&value)), after));
    }
    let (line, after) = text.split_once('\n').unwrap_or((text, ""));
    let line = line.split_once(" #").map_or(line, |(before, _comment)| before);
    Some((Value::Template(line.trim_end().to_owned()), after))
}

/// Splits a text at its closing quote. Removes only the backslashes that escape that quote.
fn quoted(inside: &str, quote: char) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut letters = inside.chars();
    loop {
        match letters.next()? {
            letter if letter == quote => return Some((value, letters.as_str())),
            '\\' => {
                let escaped = letters.next()?;
                if escaped != quote {
                    value.push('\\');
                }
                value.push(escaped);
            }
            letter => value.push(letter),
        }
    }
}

/// Replaces the escape sequences of a value in double quotes. Other backslashes stay.
fn unescaped(text: &str) -> String {
    let mut value = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\\') {
        value.push_str(before);
        let mut letters = after.chars();
        let letter = letters.next();
        rest = letters.as_str();
        match letter {
            Some('a') => value.push('\x07'),
            Some('b') => value.push('\x08'),
            Some('f') => value.push('\x0c'),
            Some('n') => value.push('\n'),
            Some('r') => value.push('\r'),
            Some('t') => value.push('\t'),
            Some('v') => value.push('\x0b'),
            Some('$') => value.push_str("$$"),
            Some('\\') | None => value.push('\\'),
            Some('0') => match octal(rest) {
                Some((letter, after)) => {
                    value.push(letter);
                    rest = after;
                }
                // Compose drops the zero of an invalid sequence.
                None => value.push('\\'),
            },
            Some(other) => value.extend(['\\', other]),
        }
    }
    value + rest
}

/// Reads a character that is written as three octal digits.
fn octal(text: &str) -> Option<(char, &str)> {
    let (digits, after) = text.split_at_checked(3)?;
    // `from_str_radix` accepts a sign.
    if digits.starts_with('+') {
        return None;
    }
    let code = u8::from_str_radix(digits, 8).ok()?;
    Some((code.into(), after))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unset_variable_gets_a_warning_with_its_line_and_without_its_name() {
        let text = b"A=1\nB=$A${X:-2}\nC=pa$sword\nD='pa$sword'\nE=pa$$sword";
        let mut warnings = Vec::new();

        let read = dotenv(BTreeMap::new(), ".env", text, &|_| None, &mut warnings).unwrap();

        assert_eq!(read["C"], "pa");
        let [warning] = &warnings[..] else { panic!("{warnings:?}") };
        assert!(warning.starts_with(".env:3: ") && !warning.contains("sword"), "{warning}");
    }

    #[test]
    fn errors_name_the_line() {
        for (text, line) in [("A=1\nB!=2", 2), ("A=1\nB='x", 2), ("A B=1", 1), ("\n\nA=${", 3)] {
            let error =
                dotenv(BTreeMap::new(), ".env", text.as_bytes(), &|_| None, &mut Vec::new())
                    .unwrap_err();
            assert_eq!(error.position, Some((line, 1)), "{text:?}: {error}");
        }
    }
}
