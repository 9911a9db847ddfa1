//! Finds the images that a Dockerfile names.
//!
//! `swarm up` orders its builds by them, and sends only the logins of their registries. BuildKit alone decides
//! what the Dockerfile means.

use std::collections::{BTreeMap, BTreeSet};

type Variables = BTreeMap<String, String>;

/// The images that the stage `target` needs; an empty `target` means the last stage. `args` are the values of
/// `--build-arg`, and `platform` is that of the node, such as `linux/amd64`.
pub(super) fn images(
    text: &str,
    target: &str,
    args: &Variables,
    platform: &str,
) -> BTreeSet<String> {
    let text = text.trim_start_matches('\u{feff}');
    let mut stages = Vec::<(String, Vec<String>)>::new();
    let mut globals = predefined(platform);
    for line in instructions(text) {
        let words = Vec::from_iter(line.split_whitespace());
        let Some((keyword, words)) = words.split_first() else { continue };
        let (flags, rest) =
            words.split_at(words.iter().take_while(|it| it.starts_with("--")).count());
        match (keyword.to_ascii_uppercase().as_str(), stages.last_mut()) {
            ("ARG", None) => declare(words, args, &mut globals),
            ("FROM", _) => {
                let base = rest.iter().take(1).map(|it| expand(it, &globals)).collect();
                stages.push((rest.get(2).copied().unwrap_or_default().to_owned(), base));
            }
            ("COPY" | "RUN", Some((_, sources))) => {
                let keys =
                    flags.iter().flat_map(|it| it[2..].trim_start_matches("mount=").split(','));
                sources.extend(
                    keys.filter_map(|it| Some(expand(it.strip_prefix("from=")?, &globals))),
                );
            }
            _ => {}
        }
    }
    let last = stages.iter().rposition(|it| target.is_empty() || it.0.eq_ignore_ascii_case(target));
    let mut needed = BTreeSet::from_iter(last);
    let mut images = BTreeSet::from_iter(directive(text, "syntax").map(str::to_owned));
    while let Some(stage) = needed.pop_last() {
        for source in stages[stage].1.iter().filter(|it| *it != "scratch") {
            let named = stages[..stage].iter().rposition(|it| it.0.eq_ignore_ascii_case(source));
            match named.or_else(|| source.parse().ok().filter(|it| *it < stage)) {
                Some(earlier) => needed.insert(earlier),
                None => images.insert(source.clone()),
            };
        }
    }
    images
}

/// Whether a stage has this name.
pub(super) fn has_stage(text: &str, name: &str) -> bool {
    instructions(&text.to_ascii_lowercase()).iter().any(|line| {
        matches!(Vec::from_iter(line.split_whitespace())[..], ["from", .., "as", it] if it == name)
    })
}

/// The value of `# NAME=VALUE` at the top of the file.
fn directive<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let mut all = text.lines().map_while(|it| it.trim_start().strip_prefix('#')?.split_once('='));
    all.find(|it| it.0.trim().eq_ignore_ascii_case(name)).map(|it| it.1.trim())
}

fn predefined(platform: &str) -> Variables {
    let (os, architecture) = platform.split_once('/').unwrap_or_default();
    let values = [("PLATFORM", platform), ("OS", os), ("ARCH", architecture)];
    let of = |side| values.map(|(name, value)| (format!("{side}{name}"), value.to_owned()));
    ["BUILD", "TARGET"].into_iter().flat_map(of).collect()
}

fn declare(words: &[&str], args: &Variables, globals: &mut Variables) {
    for word in words {
        let (name, default) = word.split_once('=').map_or((*word, None), |it| (it.0, Some(it.1)));
        let value = args.get(name).cloned().or_else(|| default.map(|it| expand(it, globals)));
        globals.extend(value.map(|value| (name.to_owned(), value)));
    }
}

/// Removes quotes, and expands `$NAME`, `${NAME}`, `${NAME:-WORD}` and `${NAME:+WORD}`. Any other form stays,
/// and makes the name of an image invalid.
fn expand(word: &str, variables: &Variables) -> String {
    let mut text = word.replace(['"', '\''], "");
    // From the right, so that a variable in a default is expanded first, and no value is expanded again.
    let mut end = text.len();
    while let Some(start) = text[..end].rfind('$') {
        end = start;
        let Some((length, value)) = variable(&text[start + 1..], variables) else { continue };
        // The mark ends the name of a variable that stands before this one.
        text.replace_range(start..=start + length, &format!("\0{value}"));
    }
    text.replace('\0', "")
}

/// The length in bytes and the value of the variable with which `text` begins.
fn variable(text: &str, variables: &Variables) -> Option<(usize, String)> {
    let name_length = |text: &str| {
        text.find(|it: char| !it.is_ascii_alphanumeric() && it != '_').unwrap_or(text.len())
    };
    let Some(inner) = text.strip_prefix('{') else {
        let length = name_length(text);
        return Some((length, variables.get(&text[..length]).cloned().unwrap_or_default()));
    };
    let (inner, _) = inner.split_once('}')?;
    let (name, rest) = inner.split_at(name_length(inner));
    let value = variables.get(name);
    let rest = rest.strip_prefix(':').ok_or(rest);
    let (value, rest) = match rest {
        Ok(rest) => (value.filter(|it| !it.is_empty()), rest),
        Err(rest) => (value, rest),
    };
    let value = match rest.split_at_checked(1) {
        None => value.map_or("", String::as_str),
        Some(("-", default)) => value.map_or(default, String::as_str),
        Some(("+", other)) => value.map_or("", |_| other),
        Some(_) => return None,
    };
    Some((inner.len() + 2, value.to_owned()))
}

/// Each instruction on one line, without its here-documents.
fn instructions(text: &str) -> Vec<String> {
    let escape = directive(text, "escape").unwrap_or("\\");
    let mut lines = text.lines().filter(|it| !it.trim().is_empty() && !it.trim().starts_with('#'));
    let mut all = Vec::new();
    let mut instruction = String::new();
    while let Some(line) = lines.next() {
        let continued = line.trim_end().strip_suffix(escape);
        instruction.push_str(continued.unwrap_or(line));
        if continued.is_some() {
            continue;
        }
        for (_, end) in instruction.split_whitespace().filter_map(|it| it.split_once("<<")) {
            let end = end.trim_start_matches('-').trim_matches(['"', '\'']);
            if let Some(length) = lines.clone().position(|line| line.trim() == end) {
                lines.nth(length);
            }
        }
        all.push(std::mem::take(&mut instruction));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_needs_the_images_of_its_stages_only() {
        for (text, target, expected) in [
            ("from a:1", "", "a:1"),
            ("# syntax = r.io/front\nFROM a", "", "a r.io/front"),
            ("FROM scratch\nCOPY --chown=1 --from=b /x /x", "", "b"),
            ("FROM a AS One\nFROM b\nFROM one", "", "a"),
            ("FROM a AS one\nFROM b\nCOPY --from=0 / /", "", "a b"),
            ("FROM a AS one\nFROM b", "ONE", "a"),
            ("FROM a AS a\nRUN --mount=type=bind,from=c,target=/m x --from=d", "", "a c"),
            ("ARG GIVEN=1\nARG R=\"r.io\"\nFROM $R/a:${GIVEN}", "", "r.io/a:7"),
            ("ARG A=a B=b\nFROM $A$B:${NONE:-${B}}${A:+x}-$TARGETARCH", "", "ab:bx-amd64"),
            ("FROM a:1$GIVEN", "", "a:1"),
            ("FROM \\\n# FROM b\n\n  a\nRUN x \\\nFROM c", "", "a"),
            ("# escape=`\nFROM `\n a\nRUN c:\\\nCOPY --from=b / /", "", "a b"),
            ("FROM a\nRUN python <<'END'\nfrom os import x\nEND\nRUN echo $((1<<2))", "", "a"),
        ] {
            let found = images(text, target, &[("GIVEN".into(), "7".into())].into(), "linux/amd64");

            assert_eq!(Vec::from_iter(found).join(" "), expected, "{text}");
        }
    }
}
