//! Completes command lines: the scripts of `swarm completion` call `swarm complete` for each TAB.
//!
//! clap completes commands, flags and their possible values. [`values`] adds files and the cluster's
//! objects, which [`names`] looks up.

mod names;
mod values;

use std::ffi::OsString;

use clap_complete::CompletionCandidate;
use clap_complete::engine;

use crate::flags::grammar;
use crate::options::{Cli, without_docker_prefix};

/// The name of the command. It is not part of the help.
pub(crate) const COMMAND: &str = "complete";

/// Returns a line for each candidate. The arguments are `bash LINE WORD`, with the line up to the
/// cursor and the part of its last word that bash replaces, or `zsh|fish WORD...`.
pub(crate) fn answer(args: impl Iterator<Item = OsString>) -> String {
    let mut args = args.map(|arg| arg.to_string_lossy().into_owned());
    let shell = args.next().unwrap_or_default();
    let args: Vec<String> = args.collect();
    if shell != "bash" {
        let lines = candidates(args).into_iter().map(|found| described(&shell, &found) + "\n");
        return lines.collect();
    }
    let [line, replaced] = args.as_slice() else { return String::new() };
    let words = split(line);
    // Bash splits words at `:` and `=`, and replaces only the text after them.
    let prefix_len = words.last().map_or(0, |word| word.len().saturating_sub(replaced.len()));
    let found = candidates(words).into_iter();
    let lines = found.filter_map(|found| {
        let value = found.get_value().to_string_lossy();
        Some(value.get(prefix_len..)?.replace(' ', "\\ ") + "\n")
    });
    lines.collect()
}

/// Splits a line as a shell does. The last word is empty after a blank, and may have an open quote.
fn split(line: &str) -> Vec<String> {
    let closed =
        ["", "'", "\""].iter().find_map(|end| grammar::words(&format!("{line}{end}")).ok());
    let mut words = closed.map(|words| words.0).unwrap_or_default();
    if line.ends_with(char::is_whitespace) {
        words.push(String::new());
    }
    words
}

/// Returns the candidates for the last word of the line.
fn candidates(words: Vec<String>) -> Vec<CompletionCandidate> {
    let words: Vec<OsString> = without_docker_prefix(words.into_iter().map(OsString::from));
    let Some(last) = words.len().checked_sub(1) else { return Vec::new() };
    let asks_for_flags = words[last].to_string_lossy().starts_with('-');
    let mut command = values::completed(Cli::whole(), &names::socket(&words));
    let here = std::env::current_dir().ok();
    // Without an answer the shell completes nothing.
    let mut found =
        engine::complete(&mut command, words, last, here.as_deref()).unwrap_or_default();
    found.retain(|found| !found.is_hide_set());
    let is_flag =
        |found: &CompletionCandidate| found.get_value().to_string_lossy().starts_with('-');
    if !asks_for_flags && !found.iter().all(is_flag) {
        found.retain(|found| !is_flag(found));
    }
    found
}

/// A candidate with its help, in the notation of zsh or fish.
fn described(shell: &str, found: &CompletionCandidate) -> String {
    let value = found.get_value().to_string_lossy();
    let help = found.get_help().map(ToString::to_string).unwrap_or_default();
    let help = help.lines().next().unwrap_or_default();
    match (shell, help) {
        ("zsh", "") => value.replace(':', "\\:"),
        ("zsh", help) => format!("{}:{help}", value.replace(':', "\\:")),
        (_, "") => value.into_owned(),
        (_, help) => format!("{value}\t{help}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answered(args: &[&str]) -> Vec<String> {
        answer(args.iter().map(OsString::from)).lines().map(str::to_owned).collect()
    }

    /// Without a daemon, so that no names are found.
    fn bash(line: &str, word: &str) -> Vec<String> {
        let program = "swarm --socket /nowhere ";
        answered(&["bash", &format!("{program}{line}"), word])
    }

    #[test]
    fn commands_flags_and_words_are_completed() {
        for (line, word, expected) in [
            ("servi", "servi", &["service"][..]),
            ("swarm ini", "ini", &["init"]),
            ("node update --avail", "--avail", &["--availability"]),
            ("node update --availability ", "", &["active", "pause", "drain"]),
            ("node update --availability d", "d", &["drain"]),
            // bash replaces only what follows `=`.
            ("node update --availability=d", "d", &["drain"]),
            ("service create --update-order 'st", "st", &["stop-first", "start-first"]),
            ("service create --resolve-image ", "", &[]),
            ("stack deploy --resolve-image ", "", &["always", "changed", "never"]),
            ("join-token ", "", &["worker", "manager"]),
            ("volume update --scope ", "", &["single", "per-node"]),
            ("run --restart a", "a", &["always"]),
            ("node update --role ", "", &["worker", "manager"]),
            ("user create --role ", "", &["viewer", "deployer", "admin"]),
            ("alert create --type ", "", &["json", "text", "heartbeat"]),
            ("completion ", "", &["bash", "zsh", "fish"]),
            ("stack deploy --failure-action ", "", &["rollback", "pause"]),
            ("service create --mode g", "g", &["global", "global-job"]),
            ("service create --endpoint-mode ", "", &["vip", "dnsrr"]),
            ("service create --restart-condition o", "o", &["on-failure"]),
            ("service create --update-failure-action r", "r", &["rollback"]),
            ("service create --rollback-failure-action ", "", &["pause", "continue"]),
            ("service ps ", "", &[]),
        ] {
            let mut found = bash(line, word);
            // Flags are offered where nothing else is.
            found.retain(|it| word.starts_with('-') || !it.starts_with('-'));
            assert_eq!(found, expected, "{line}");
        }
    }

    #[test]
    fn zsh_and_fish_also_show_the_help() {
        let words = ["swarm", "node", "lea"];
        let completions = |shell: &'static str| answered(&[&[shell][..], &words].concat());

        assert_eq!(completions("zsh"), ["lead:Make a manager the leader"]);
        assert_eq!(completions("fish"), ["lead\tMake a manager the leader"]);
    }

    #[test]
    fn files_are_completed_where_they_are_read() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a file"), "").unwrap();
        let word = format!("{}/a", dir.path().display());

        let found = bash(&format!("secret create x {word}"), &word);

        assert_eq!(found, [format!("{}/a\\ file", dir.path().display())]);
    }
}
