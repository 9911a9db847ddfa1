//! Packs the context of a build. Files that `.dockerignore` names never leave this machine.

use std::fs::{self, File};
use std::io::{self, BufWriter, Seek};
use std::path::{Path, PathBuf};

use anyhow::Context;

/// The patterns of a `.dockerignore` file.
#[derive(Debug, Default)]
pub(super) struct Ignore(Vec<Pattern>);

#[derive(Debug)]
struct Pattern {
    /// Begins with `!`.
    is_exception: bool,
    text: Vec<char>,
}

impl Ignore {
    /// Reads `DOCKERFILE.dockerignore`, or else the `.dockerignore` of the folder.
    pub(super) fn of(folder: &Path, dockerfile: Option<&Path>) -> anyhow::Result<Self> {
        let own = dockerfile.map(|it| [it.as_os_str(), "dockerignore".as_ref()].join(".".as_ref()));
        let mut paths = own.map(PathBuf::from).into_iter().chain([folder.join(".dockerignore")]);
        let Some(path) = &paths.find(|path| path.exists()) else {
            return Ok(Self::default());
        };
        let ignore = Self::parse(&read(path).with_context(|| format!("read {}", path.display()))?);
        // Such a pattern matches nothing, so the files that it should keep out would be sent.
        if let Some(pattern) = ignore.0.iter().find(|it| !is_valid(&it.text)) {
            let pattern = String::from_iter(&pattern.text);
            anyhow::bail!("syntax error in pattern {pattern:?} of {}", path.display());
        }
        Ok(ignore)
    }

    fn parse(text: &str) -> Self {
        let lines = text.trim_start_matches('\u{feff}').lines().filter(|it| !it.starts_with('#'));
        let pattern = |line: &str| {
            let exception = line.trim().strip_prefix('!');
            let mut parts = Vec::new();
            for part in exception.unwrap_or(line).trim().split('/') {
                match part {
                    "" | "." => {}
                    ".." if parts.last().is_some_and(|it| *it != "..") => {
                        parts.truncate(parts.len() - 1)
                    }
                    _ => parts.push(part),
                }
            }
            Pattern { is_exception: exception.is_some(), text: parts.join("/").chars().collect() }
        };
        Self(lines.map(pattern).filter(|it| !it.text.is_empty()).collect())
    }

    /// The last pattern that matches the path or one of its parents decides.
    fn excludes(&self, path: &Path) -> bool {
        let path: Vec<char> = path.to_string_lossy().chars().collect();
        let ends = || (1..=path.len()).filter(|end| path.get(*end).is_none_or(|it| *it == '/'));
        let last = self.0.iter().rfind(|it| ends().any(|end| matches(&it.text, &path[..end])));
        last.is_some_and(|it| !it.is_exception)
    }

    /// Whether an exception may name something in this excluded folder.
    fn may_include_below(&self, folder: &Path) -> bool {
        let folder = format!("{}/", folder.display());
        self.0.iter().filter(|it| it.is_exception).any(|it| {
            let fixed: String = it.text.iter().take_while(|it| !"*?[\\".contains(**it)).collect();
            fixed.starts_with(&folder) || folder.starts_with(&fixed)
        })
    }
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

/// Reads a text that need not be UTF-8.
fn read(path: &Path) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&fs::read(path)?).into_owned())
}

/// Writes the folder as a tar to a file without a name. Links stay links; sockets and devices are left out.
pub(super) fn pack(folder: &Path, ignore: &Ignore) -> anyhow::Result<File> {
    let file = tempfile::tempfile().context("make a file for the build context")?;
    let mut tar = tar::Builder::new(BufWriter::new(file));
    tar.follow_symlinks(false);
    let mut folders = vec![Path::new("").to_owned()];
    while let Some(parent) = folders.pop() {
        let failed = |path: &Path| format!("read {}", folder.join(path).display());
        for entry in fs::read_dir(folder.join(&parent)).with_context(|| failed(&parent))? {
            let entry = entry.with_context(|| failed(&parent))?;
            let path = parent.join(entry.file_name());
            let kind = entry.file_type()?;
            let is_excluded = ignore.excludes(&path);
            if !is_excluded && (kind.is_dir() || kind.is_file() || kind.is_symlink()) {
                tar.append_path_with_name(entry.path(), &path).with_context(|| failed(&path))?;
            }
            if kind.is_dir() && (!is_excluded || ignore.may_include_below(&path)) {
                folders.push(path);
            }
        }
    }
    let mut file = tar.into_inner()?.into_inner().context("write the build context")?;
    file.rewind()?;
    Ok(file)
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
            let ignore = Ignore::parse(patterns);

            for (paths, expected) in [(excluded, true), (included, false)] {
                for path in paths.split(' ') {
                    assert_eq!(ignore.excludes(Path::new(path)), expected, "{patterns:?}: {path}");
                }
            }
        }
    }

    #[test]
    fn malformed_pattern_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        for (pattern, expected) in
            [("key[0-9", false), ("a[]", false), ("a\\", false), ("\\[[^0-9]", true)]
        {
            fs::write(dir.path().join(".dockerignore"), pattern).unwrap();

            assert_eq!(Ignore::of(dir.path(), None).is_ok(), expected, "{pattern}");
        }
    }

    #[test]
    fn exception_is_packed_from_an_excluded_folder() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("d")).unwrap();
        for name in ["d/kept", "d/secret"] {
            fs::write(dir.path().join(name), "").unwrap();
        }

        let mut tar = tar::Archive::new(pack(dir.path(), &Ignore::parse("d\n!**/kept")).unwrap());

        let names = tar.entries().unwrap().map(|it| it.unwrap().path().unwrap().into_owned());
        assert_eq!(names.collect::<Vec<_>>(), [Path::new("d/kept")]);
    }
}
