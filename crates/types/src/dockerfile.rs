//! Finds the images that a Dockerfile names, and replaces their names.
//!
//! The node pulls these images itself, with its mirrors and the caller's logins. The builder only gets
//! their ids. All other instructions, and their errors, are left to the builder.

use std::collections::{BTreeMap, BTreeSet};

type Variables = BTreeMap<String, String>;

/// A Dockerfile whose references to images and stages are known.
#[derive(Clone, Debug, Default)]
pub struct Dockerfile {
    instructions: Vec<Instruction>,
    stages: Vec<Stage>,
}

/// An image that a build needs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct BaseImage {
    /// Its name, after variables were expanded.
    pub name: String,
    /// The value of `FROM --platform`; empty without it.
    pub platform: String,
}

#[derive(Clone, Debug, Default)]
struct Stage {
    /// In lower case; empty without `AS`.
    name: String,
    images: Vec<BaseImage>,
    /// Positions of the earlier stages that this stage reads.
    needs: Vec<usize>,
}

#[derive(Clone, Debug, Default)]
struct Instruction {
    /// As in the file, with continued lines and here-documents.
    raw: String,
    /// On one line.
    line: String,
    /// Here-documents.
    body: String,
    references: Vec<Reference>,
}

/// A word of an instruction that is written again as `before`, the name or id, and `after`.
#[derive(Clone, Debug, Default)]
struct Reference {
    word: String,
    before: String,
    name: String,
    after: String,
    is_image: bool,
}

impl Dockerfile {
    /// Reads a Dockerfile. `args` are the values of `--build-arg`. `platform` is that of the node, such as
    /// `linux/amd64`.
    #[must_use]
    pub fn parse(text: &str, args: &Variables, platform: &str) -> Self {
        let (mut file, mut globals) = (Self::default(), predefined(platform));
        for mut instruction in instructions(text.trim_start_matches('\u{feff}')) {
            let mut words = instruction.line.split_whitespace();
            let keyword = words.next().unwrap_or_default().to_ascii_uppercase();
            let words: Vec<&str> = words.collect();
            match keyword.as_str() {
                "ARG" if file.stages.is_empty() => declare(&words, args, &mut globals),
                "FROM" => instruction.references = file.begin_stage(&words, &globals),
                "COPY" | "RUN" => instruction.references = file.sources(&words, &globals),
                _ => {}
            }
            file.instructions.push(instruction);
        }
        file
    }

    /// The images that the stage `target` needs; an empty `target` means the last stage. `None` if there is
    /// no such stage.
    #[must_use]
    pub fn images(&self, target: &str) -> Option<BTreeSet<BaseImage>> {
        let last = match target {
            "" => self.stages.len().checked_sub(1)?,
            name => self.stages.iter().position(|it| it.name.eq_ignore_ascii_case(name))?,
        };
        let (mut needed, mut images) = (BTreeSet::from([last]), BTreeSet::new());
        while let Some(position) = needed.pop_last() {
            needed.extend(self.stages[position].needs.iter().copied());
            images.extend(self.stages[position].images.iter().cloned());
        }
        Some(images)
    }

    /// Whether a step has a bind mount or a here-document. buildah's cache ignores the content of both.
    #[must_use]
    pub fn has_untracked_input(&self) -> bool {
        self.instructions.iter().any(|instruction| {
            let line = instruction.line.to_ascii_lowercase().replace(['"', '\'', '\\'], "");
            let mut mounts = line.split_whitespace().filter_map(|it| it.strip_prefix("--mount="));
            // In `1<<2`, the shell shifts a number.
            let is_name = |rest: &str| rest.trim_start().starts_with(|it: char| !it.is_numeric());
            mounts.any(may_bind)
                || !instruction.body.is_empty()
                || line.split("<<").skip(1).any(is_name)
        })
    }

    /// The file with ids in place of the names of images. `ids` has them by name. Names of stages are in
    /// lower case, because Docker ignores their case and buildah does not.
    #[must_use]
    pub fn with_ids(&self, ids: &BTreeMap<String, String>) -> String {
        let write = |instruction: &Instruction| {
            if instruction.references.is_empty() {
                return instruction.raw.clone();
            }
            let (mut done, mut rest) = (String::new(), instruction.line.as_str());
            for Reference { word, before, name, after, is_image } in &instruction.references {
                let Some(start) = find_word(rest, word) else { continue };
                let name = ids.get(name).filter(|_| *is_image).unwrap_or(name);
                done.extend([&rest[..start], before.as_str(), name.as_str(), after.as_str()]);
                rest = &rest[start + word.len()..];
            }
            format!("{done}{rest}\n{}", instruction.body)
        };
        self.instructions.iter().map(write).collect()
    }

    fn begin_stage(&mut self, words: &[&str], globals: &Variables) -> Vec<Reference> {
        let flags = words.iter().take_while(|word| word.starts_with("--")).count();
        let (flags, rest) = words.split_at(flags);
        let replace =
            |word: &str, name| Reference { word: word.into(), name, ..Default::default() };
        let (mut references, mut platform) = (Vec::new(), String::new());
        for flag in flags {
            if let Some(value) = flag.strip_prefix("--platform=") {
                platform = expand(value, globals);
                references.push(replace(flag, String::new()));
            }
        }
        self.stages.push(Stage::default());
        if let Some(word) = rest.first() {
            let reference = self.refer(expand(word, globals), platform);
            references.push(Reference { word: (*word).to_owned(), ..reference });
        }
        if let (Some(name), Some(stage)) = (rest.get(2), self.stages.last_mut()) {
            stage.name = name.to_ascii_lowercase();
            references.push(replace(name, stage.name.clone()));
        }
        references
    }

    /// Reads `--from=NAME` and `--mount=...,from=NAME`.
    fn sources(&mut self, words: &[&str], globals: &Variables) -> Vec<Reference> {
        let mut references = Vec::new();
        for word in words.iter().take_while(|word| word.starts_with("--")) {
            let mut keys = ["--from=", "--mount=from=", ",from="].into_iter();
            let Some(start) = keys.find_map(|key| Some(word.find(key)? + key.len())) else {
                continue;
            };
            let (before, rest) = word.split_at(start);
            let (name, after) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
            let reference = self.refer(expand(name, globals), String::new());
            let (word, before, after) = ((*word).to_owned(), before.to_owned(), after.to_owned());
            references.push(Reference { word, before, after, ..reference });
        }
        references
    }

    /// Records that the last stage reads an earlier stage or an image.
    fn refer(&mut self, name: String, platform: String) -> Reference {
        let Some((stage, earlier)) = self.stages.split_last_mut() else {
            return Reference { name, ..Reference::default() };
        };
        let named = earlier.iter().rposition(|it| it.name.eq_ignore_ascii_case(&name));
        let position = named.or_else(|| name.parse().ok().filter(|it| *it < earlier.len()));
        if name.is_empty() || name == "scratch" {
            return Reference { name, ..Reference::default() };
        }
        if let Some(position) = position {
            stage.needs.push(position);
            return Reference { name: name.to_ascii_lowercase(), ..Reference::default() };
        }
        stage.images.push(BaseImage { name: name.clone(), platform });
        Reference { name, is_image: true, ..Reference::default() }
    }
}

/// Whether the options of `--mount` may bring in files. `bind` is the default type.
fn may_bind(options: &str) -> bool {
    let value = |key| options.rsplit(',').find_map(|it: &str| it.strip_prefix(key));
    value("from=").is_some()
        || !matches!(value("type="), Some("cache" | "tmpfs" | "secret" | "ssh"))
}

/// The position of a whole word that follows a blank.
fn find_word(line: &str, word: &str) -> Option<usize> {
    line.match_indices(word).map(|(start, _)| start).find(|start| {
        line[..*start].ends_with(char::is_whitespace)
            && line[start + word.len()..].chars().next().is_none_or(char::is_whitespace)
    })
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
    let (value, rest) = (variables.get(name), rest.strip_prefix(':').ok_or(rest));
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

fn instructions(text: &str) -> Vec<Instruction> {
    let is_comment = |line: &str| line.trim_start().starts_with('#');
    let mut directives = text.lines().take_while(|line| is_comment(line));
    let has_backtick = directives.any(|it| it.replace(' ', "").eq_ignore_ascii_case("#escape=`"));
    let escape = if has_backtick { '`' } else { '\\' };
    let (mut lines, mut all) = (text.lines(), Vec::new());
    while let Some(first) = lines.next() {
        let mut instruction = Instruction::default();
        let mut next = Some(first);
        while let Some(line) = next {
            instruction.raw.extend([line, "\n"]);
            let is_skipped = is_comment(line) || line.trim().is_empty();
            let continued = line.trim_end().strip_suffix(escape);
            if !is_skipped {
                instruction.line.push_str(continued.unwrap_or(line));
            }
            let goes_on =
                if is_skipped { !instruction.line.is_empty() } else { continued.is_some() };
            next = if goes_on { lines.next() } else { None };
        }
        for word in instruction.line.split_whitespace() {
            let Some((_, end)) = word.split_once("<<") else { continue };
            let end = end.trim_start_matches('-').trim_matches(['"', '\'']);
            let length = lines.clone().position(|line| !end.is_empty() && line.trim() == end);
            for line in lines.by_ref().take(length.map_or(0, |it| it + 1)) {
                instruction.body.extend([line, "\n"]);
            }
        }
        instruction.raw.push_str(&instruction.body);
        all.push(instruction);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Dockerfile {
        Dockerfile::parse(text, &[("GIVEN".into(), "7".into())].into(), "linux/amd64")
    }

    #[test]
    fn target_needs_the_images_of_its_stages_only() {
        for (text, target, expected) in [
            ("from a:1", "", "a:1"),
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
            let names: Vec<_> =
                parse(text).images(target).unwrap().into_iter().map(|it| it.name).collect();

            assert_eq!(names.join(" "), expected, "{text}");
        }
        assert_eq!((parse("FROM a").images("b"), parse("# empty").images("")), (None, None));
    }

    #[test]
    fn bind_mounts_and_here_documents_are_untracked_in_every_spelling() {
        for (step, expected) in [
            ("RUN --mount=type=bind,target=/s x", true),
            ("run --mount=target=/s x", true),
            ("RUN --network=none \\\n# why\n\t--mou\\\r\nnt=\"dst=/s,Type=BIND\" x", true),
            ("RUN --mount=type=cache,target=/c --mount=type=$KIND,target=/s x", true),
            ("RUN --mount=type=cache,from=b,target=/c x", true),
            ("RUN <<1\nx\n1", true),
            ("COPY <<-'END' /x\n\tx\n\tEND", true),
            ("RUN cat << END>/x\nx\nEND", true),
            ("RUN --mount=target=/c,type=cache --mount=type=tmpfs,target=/t x", false),
            ("# RUN --mount=target=/s <<END\nRUN echo $((1 << 2))", false),
        ] {
            assert_eq!(parse(&format!("FROM a\n{step}")).has_untracked_input(), expected, "{step}");
        }
    }

    #[test]
    fn ids_replace_the_names_of_images_and_nothing_else() {
        let text = "FROM --platform=$BUILDPLATFORM a AS A\nRUN a \\\n b\nFROM A\n\
                    RUN --mount=from=b,target=/b echo  b\n";
        let ids = [("a".into(), "1a".into()), ("b".into(), "1b".into())].into();

        let written = parse(text).with_ids(&ids);

        let expected =
            "FROM  1a AS a\nRUN a \\\n b\nFROM a\nRUN --mount=from=1b,target=/b echo  b\n";
        assert_eq!(written, expected);
    }
}
