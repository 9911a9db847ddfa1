//! Parses each `swarm` command that a message of any crate quotes in backticks.

use std::fs;
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ErrorKind};

use super::Cli;
use crate::flags::grammar;

/// Placeholders that stand for commands or flags, each with the values that the code gives it.
const CHOICES: [(&str, &[&str]); 8] = [
    ("volume update {labels}", &["volume update --label-add X=X"]),
    ("{force_flag}", &["", " --force"]),
    ("service {list}", &["service ps", "service logs"]),
    ("volume {operation}", &["volume restore", "volume import"]),
    (
        "swarm {kind} create",
        &["swarm network create", "swarm secret create", "swarm config create"],
    ),
    ("user update {} {option}", &["user update {} --role deployer"]),
    ("PATH|none", &["PATH", "none"]),
    ("{name} COMMAND", &["{name} info"]),
];
/// These texts repeat a command that the user has typed, or that a lookup in the definition has found.
const COMPUTED: [&str; 4] = ["{command}", "{typed}", "{inner}", "{word}"];

/// Adds the Rust files below `dir`, without those of tests.
fn sources(dir: &Path, files: &mut Vec<PathBuf>) {
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.file_stem().is_some_and(|it| it == "tests" || it == "advice") {
            continue;
        }
        if path.is_dir() {
            sources(&path, files);
        } else if path.extension().is_some_and(|it| it == "rs") {
            files.push(path);
        }
    }
}

/// The commands in the string literals of a file.
fn commands(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = code.lines().map(str::trim_start).filter(|line| !line.starts_with("//"));
    let code = lines.collect::<Vec<_>>().join("\n").replace("\\\n", "");
    let quoted = code.match_indices("`swarm ").filter_map(|(at, _)| code[at + 1..].split_once('`'));
    let all = quoted.flat_map(|(line, _)| line.split(" && "));
    let expand = |line: &str| match CHOICES.iter().find(|(it, _)| line.contains(it)) {
        Some((choice, values)) => values.iter().map(|it| line.replace(choice, it)).collect(),
        None => vec![line.to_owned()],
    };
    all.filter(|line| !COMPUTED.iter().any(|it| line.contains(it))).flat_map(expand).collect()
}

/// Replaces each placeholder in braces by `X`, which is a valid name.
fn filled(line: &str) -> String {
    let mut parts = line.split('{');
    let start = parts.next().unwrap_or_default().to_owned();
    let rests = parts.filter_map(|part| Some(part.rsplit_once('}')?.1));
    rests.fold(start, |line, rest| line + "X" + rest)
}

fn is_placeholder(word: &str) -> bool {
    !word.starts_with('-') && word.contains(|it: char| it.is_uppercase())
}

/// Why a user cannot run the line; `None` if it parses. A line without placeholders may name only a
/// command or a flag.
fn fault(line: &str) -> Option<String> {
    let words = grammar::words(&filled(line)).unwrap().0;
    let error = Cli::read(words.iter().map(Into::into)).err()?;
    let value = error.get(ContextKind::InvalidValue).map(ToString::to_string).unwrap_or_default();
    let is_mention = !words.iter().any(|word| is_placeholder(word));
    let is_allowed = match error.kind() {
        ErrorKind::DisplayHelp => true,
        ErrorKind::InvalidValue if value.is_empty() => is_mention,
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => is_placeholder(&value),
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => is_mention,
        _ => false,
    };
    (!is_allowed).then(|| error.to_string())
}

#[test]
fn each_advised_command_parses() {
    let mut files = Vec::new();
    let mut faults = Vec::new();
    let mut count = 0;
    sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), &mut files);

    for file in files {
        for line in commands(&fs::read_to_string(&file).unwrap()) {
            count += 1;
            faults.extend(fault(&line).map(|why| format!("{}: `{line}`: {why}", file.display())));
        }
    }

    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert!(count > 200, "only {count} commands were found");
}

#[test]
fn wrong_command_flag_value_or_missing_argument_is_found() {
    for wrong in [
        "stack undo",
        "node rm --hard {id}",
        "node update --availability on {id}",
        "volume adopt {name}",
    ] {
        let source = format!("bail!(\"run `swarm \\\n    {wrong}`\");");

        assert!(fault(&commands(&source)[0]).is_some(), "{wrong}");
    }
}
