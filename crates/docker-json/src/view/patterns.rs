//! The values of a filter as regular expressions or globs.

use regex::bytes::{Regex, RegexBuilder};

/// Maximum size of all compiled patterns of one filter, in bytes.
const MAX_BYTES: usize = 16 << 20;

/// Alternatives. Without any, every text matches.
#[derive(Clone, Debug)]
pub struct Patterns(Vec<Regex>);

impl Patterns {
    /// Regular expressions, which match any part of a text. As in Docker, a value also matches itself, even
    /// if it is not a valid expression. The error is a value that is too large.
    pub(super) fn expressions<'a>(values: &[&'a str]) -> Result<Self, &'a str> {
        Self::compile(values, |value, limit| {
            let itself = format!("^{}$", regex::escape(value));
            match build(value, limit) {
                Ok(_) => build(&format!("{itself}|{value}"), limit).ok(),
                Err(regex::Error::CompiledTooBig(_)) => None,
                Err(_) => build(&itself, limit).ok(),
            }
        })
    }

    /// Globs as Go's `path.Match` reads them: `*` and `?` stand for no `/`, and `[a-c]` is a class.
    ///
    /// # Errors
    ///
    /// The first value that is not a glob.
    pub fn globs<'a>(values: &[&'a str]) -> Result<Self, &'a str> {
        Self::compile(values, |value, limit| build(&translate(value)?, limit).ok())
    }

    fn compile<'a>(
        values: &[&'a str],
        one: impl Fn(&str, usize) -> Option<Regex>,
    ) -> Result<Self, &'a str> {
        let all = values.iter().map(|value| one(value, MAX_BYTES / values.len()).ok_or(*value));
        all.collect::<Result<_, _>>().map(Self)
    }

    /// Whether there is no pattern, or one of them matches.
    #[must_use]
    pub fn matches(&self, text: &str) -> bool {
        self.0.is_empty() || self.0.iter().any(|it| it.is_match(text.as_bytes()))
    }
}

/// Classes such as `\w` have only ASCII, as in Go.
fn build(expression: &str, limit: usize) -> Result<Regex, regex::Error> {
    RegexBuilder::new(expression).unicode(false).size_limit(limit).dfa_size_limit(limit).build()
}

/// The regular expression for a glob; `None` if it ends with a backslash.
fn translate(glob: &str) -> Option<String> {
    let literal = |letter: char| regex::escape(letter.encode_utf8(&mut [0; 4]));
    let mut expression = "^".to_owned();
    let mut is_class = false;
    let mut letters = glob.chars();
    while let Some(letter) = letters.next() {
        match (letter, is_class) {
            ('\\', _) => expression += &literal(letters.next()?),
            ('*', false) => expression += "[^/]*",
            ('?', false) => expression += "[^/]",
            ('[', false) | (']', true) => {
                is_class = !is_class;
                expression.push(letter);
            }
            ('^' | '-', true) => expression.push(letter),
            _ => expression += &literal(letter),
        }
    }
    Some(expression + "$")
}
