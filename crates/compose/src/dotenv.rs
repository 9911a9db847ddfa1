//! Files with variables, as Compose reads them: `.env`, and those that `env_file` names.

use std::collections::BTreeMap;

use crate::interpolate::{self, Variables};
use crate::{ComposeError, Dialect};

/// Reads `KEY=VALUE` lines, and adds them to the `variables` of earlier files.
///
/// Comments begin with `#`, values may be in quotes, and all but those in single quotes may use
/// variables: those of `lookup`, then those of earlier lines. A key alone takes the value of
/// `lookup`.
///
/// # Errors
///
/// Names the line that has no key, an open quote, or a malformed variable.
pub fn dotenv(
    mut variables: BTreeMap<String, String>,
    file: &str,
    text: &[u8],
    lookup: &dyn Fn(&str) -> Option<String>,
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
        let end = rest.find(['=', ':', '\n']).unwrap_or(rest.len());
        let (key, after) = rest.split_at(end);
        let key = key.trim().trim_start_matches("export ").trim();
        if key.is_empty() || key.contains(char::is_whitespace) {
            return Err(fail(line, "expected KEY=VALUE"));
        }
        let Some(after) = after.strip_prefix(['=', ':']) else {
            variables.extend(lookup(key).map(|value| (key.to_owned(), value)));
            rest = after;
            continue;
        };
        let (value, after, is_literal) =
            value(after).ok_or_else(|| fail(line, "a quote is not closed"))?;
        let known = |name: &str| lookup(name).or_else(|| variables.get(name).cloned());
        let value = if is_literal {
            Ok(value)
        } else {
            // No warning names an unset variable here: the name may be a part of a password.
            interpolate::text(&value, &mut Variables::new(&known, Dialect::Compose))
        };
        variables.insert(key.to_owned(), value.map_err(|reason| fail(line, &reason))?);
        rest = after;
    }
}

/// Returns the value, the rest of the text, and whether dollar signs are literal.
fn value(text: &str) -> Option<(String, &str, bool)> {
    let text = text.trim_start_matches([' ', '\t']);
    let behind = |text: &'_ str| text.find('\n').unwrap_or(text.len());
    if let Some(inside) = text.strip_prefix('\'') {
        let (value, after) = inside.split_once('\'')?;
        return Some((value.to_owned(), &after[behind(after)..], true));
    }
    let Some(inside) = text.strip_prefix('"') else {
        let (line, after) = text.split_at(behind(text));
        let line = line.find(" #").map_or(line, |comment| &line[..comment]);
        return Some((line.trim_end().to_owned(), after, false));
    };
    let (mut value, mut letters) = (String::new(), inside.char_indices());
    while let Some((at, letter)) = letters.next() {
        match letter {
            '"' => {
                let after = &inside[at + 1..];
                return Some((value, &after[behind(after)..], false));
            }
            '\\' => match letters.next()?.1 {
                'n' => value.push('\n'),
                't' => value.push('\t'),
                'r' => value.push('\r'),
                '$' => value.push_str("$$"),
                other => value.push(other),
            },
            other => value.push(other),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_compose_does() {
        let text = "# c\nexport A=1\nNONE\nHOST\nY: 2\n\nB = two words  # c\nC='$A \"x\"'\nD=\"$A\\n\\$A\nend\" # c\nE=${A}${HOST}\nF=\nG\n";
        let lookup = |name: &str| (name == "HOST").then(|| "h".to_owned());

        let read = dotenv(BTreeMap::new(), ".env", text.as_bytes(), &lookup).unwrap();

        let expected = [
            ("A", "1"),
            ("B", "two words"),
            ("C", "$A \"x\""),
            ("D", "1\n$A\nend"),
            ("E", "1h"),
            ("F", ""),
            ("HOST", "h"),
            ("Y", "2"),
        ];
        let expected = expected.map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(read, expected.into());
    }

    #[test]
    fn errors_name_the_line() {
        for (text, line) in [("A=1\n=2", 2), ("A=1\nB='x", 2), ("A B=1", 1), ("\n\nA=${", 3)] {
            let error = dotenv(BTreeMap::new(), ".env", text.as_bytes(), &|_| None).unwrap_err();
            assert_eq!(error.position, Some((line, 1)), "{text:?}: {error}");
        }
    }
}
