//! Path patterns, as in `.dockerignore` and in the builder's requests.

use std::ffi::OsStr;
use std::path::Path;

/// A list in which the last pattern that matches a path or one of its parents decides.
#[derive(Clone, Debug, Default)]
pub(crate) struct Patterns(Vec<Pattern>);

#[derive(Clone, Debug)]
struct Pattern {
    /// Begins with `!`.
    is_exception: bool,
    text: Vec<char>,
}

impl Patterns {
    pub(crate) fn new<'a>(lines: impl IntoIterator<Item = &'a str>) -> Self {
        let pattern = |line: &str| {
            let exception = line.trim().strip_prefix('!');
            let text = clean(exception.unwrap_or(line).trim()).chars().collect();
            Pattern { is_exception: exception.is_some(), text }
        };
        Self(lines.into_iter().map(pattern).filter(|it| !it.text.is_empty()).collect())
    }

    /// Parses an ignore file.
    pub(crate) fn of_file(text: &str) -> Self {
        Self::new(text.trim_start_matches('\u{feff}').lines().filter(|it| !it.starts_with('#')))
    }

    /// Adds a clean pattern, in which `!` has no special meaning.
    pub(crate) fn push(&mut self, pattern: &str) {
        self.0.push(Pattern { is_exception: false, text: pattern.chars().collect() });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The first pattern that Go refuses.
    pub(crate) fn malformed(&self) -> Option<String> {
        self.0.iter().find(|it| !is_valid(&it.text)).map(|it| String::from_iter(&it.text))
    }

    pub(crate) fn matches(&self, path: &Path) -> bool {
        let path = letters(path.as_os_str());
        let ends = || (1..=path.len()).filter(|end| path.get(*end).is_none_or(|it| *it == '/'));
        let last = self.0.iter().rfind(|it| ends().any(|end| matches(&it.text, &path[..end])));
        last.is_some_and(|it| !it.is_exception)
    }

    /// Whether something in this folder may match, although the folder does not.
    pub(crate) fn may_match_below(&self, folder: &Path) -> bool {
        self.0.iter().any(|it| !it.is_exception && it.leads_below(folder))
    }

    /// Whether the folder matches, and no exception can name something in it.
    pub(crate) fn matches_all_below(&self, folder: &Path) -> bool {
        self.matches(folder) && !self.0.iter().any(|it| it.is_exception && it.leads_below(folder))
    }
}

impl Pattern {
    fn leads_below(&self, folder: &Path) -> bool {
        let mut parts = self.text.split(|it| *it == '/');
        for name in folder {
            match parts.next() {
                Some(part) if part.windows(2).any(|it| it == ['*', '*']) => return true,
                Some(part) if matches(part, &letters(name)) => {}
                _ => return false,
            }
        }
        parts.next().is_some()
    }
}

/// Go's `path.Clean`, without a slash in front. The root becomes the empty text.
pub(crate) fn clean(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." if path.starts_with('/') || parts.last().is_some_and(|it| *it != "..") => {
                parts.pop();
            }
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

/// The pattern that matches only this path.
pub(crate) fn literal(path: &Path) -> String {
    let escape =
        |letter: char| "*?[\\".contains(letter).then_some('\\').into_iter().chain([letter]);
    path.to_string_lossy().chars().flat_map(escape).collect()
}

pub(crate) fn matches_name(pattern: &str, name: &OsStr) -> bool {
    matches(&Vec::from_iter(pattern.chars()), &letters(name))
}

fn letters(text: &OsStr) -> Vec<char> {
    text.to_string_lossy().chars().collect()
}

/// Go's `filepath.Match`, and `**` for any number of folders.
fn matches(pattern: &[char], path: &[char]) -> bool {
    let one = |rest: &[char], accepts: &dyn Fn(char) -> bool| {
        path.split_first().is_some_and(|(first, path)| accepts(*first) && matches(rest, path))
    };
    match pattern {
        [] => path.is_empty(),
        ['*', '*'] => true,
        ['*', '*', rest @ ..] => {
            let below = rest.strip_prefix(&['/']);
            let mut starts =
                (0..=path.len()).filter(|at| below.is_none() || *at == 0 || path[at - 1] == '/');
            starts.any(|at| matches(below.unwrap_or(rest), &path[at..]))
        }
        ['*', rest @ ..] => matches(rest, path) || one(pattern, &|it| it != '/'),
        ['?', rest @ ..] => one(rest, &|it| it != '/'),
        ['[', rest @ ..] => {
            let Some(end) = rest.iter().position(|it| *it == ']') else { return false };
            one(&rest[end + 1..], &|it| is_in_class(&rest[..end], it))
        }
        ['\\', literal, rest @ ..] | [literal, rest @ ..] => one(rest, &|it| it == *literal),
    }
}

/// Go refuses an open or empty class, a range without its start or end, and a backslash at the end.
fn is_valid(pattern: &[char]) -> bool {
    match pattern {
        [] => true,
        ['\\'] => false,
        ['[', '^', rest @ ..] | ['[', rest @ ..] => {
            let Some(end) = rest.iter().position(|it| *it == ']') else { return false };
            let is_open = matches!(rest[..end], [] | ['-', ..] | [.., '-']);
            (!is_open || rest[..end].ends_with(&['\\', '-'])) && is_valid(&rest[end + 1..])
        }
        ['\\', _, rest @ ..] | [_, rest @ ..] => is_valid(rest),
    }
}

fn is_in_class(class: &[char], letter: char) -> bool {
    let negated = class.strip_prefix(&['^']);
    let class = negated.unwrap_or(class);
    let in_range = class.windows(3).any(|it| it[1] == '-' && (it[0]..=it[2]).contains(&letter));
    (in_range || (letter != '-' && class.contains(&letter))) == negated.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_matching_pattern_decides() {
        for (patterns, excluded, included) in [
            ("# a\n\n/b/ ", "b b/c", "a c/b bb"),
            ("*.md\n!README*.md\nREADME-secret.md", "a.md README-secret.md", "README.md d/a.md"),
            ("**/*.go", "a.go d/e/a.go", "a.got"),
            ("**/cache", "cache d/cache/f", "nocache"),
            ("*/t?mp*", "d/temp1 d/temp/f", "temp d/e/temp"),
            ("*\n!src", ".env d/f", "src src/d/f"),
            ("a/**", "a/b/c", "a"),
            ("[a-c]x\n[^a-c]y\n./d/../\\*", "bx dy *", "dx by d"),
        ] {
            let ignore = Patterns::of_file(patterns);

            for (paths, expected) in [(excluded, true), (included, false)] {
                for path in paths.split(' ') {
                    assert_eq!(ignore.matches(Path::new(path)), expected, "{patterns:?}: {path}");
                }
            }
        }
    }
}
