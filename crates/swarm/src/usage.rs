//! Formats errors of the command line as Docker does: a sentence, the usage, and how to get help.

mod compose;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};

use crate::cmd::OF_THE_DAEMON;
use crate::options::Cli;

/// Docker's commands and flags that Swarm does not have yet.
const LATER: [(&str, &[&str]); 3] = [
    ("swarm", &["build", "commit", "plugin", "save", "tag"]),
    ("swarm image", &["build", "history", "import", "save", "tag"]),
    ("swarm stats", &["--all", "-a"]),
];

/// Docker's commands that Swarm has under another name, or leaves to the `docker` program.
const DOCKER_COMMAND_HINTS: [(&str, &str); 15] = [
    ("attach", "`swarm logs --follow`"),
    ("build", "`swarm up --build`, or `docker buildx build --load`"),
    ("commit", "`docker commit`, which works with this node"),
    ("compose", "`swarm up`, or `swarm stack deploy`"),
    (
        "container",
        "`swarm ps`, `swarm logs` and `swarm exec` for the tasks of all nodes, and `docker ps` for the \
         containers of this node",
    ),
    ("docker", "the same command without `docker`"),
    ("kill", "`swarm task restart`, or `swarm stack stop`"),
    ("rmi", "`swarm image rm`"),
    ("save", "`docker save`, which works with this node"),
    ("start", "`swarm stack start`"),
    ("stop", "`swarm stack stop`"),
    ("system", "`swarm info`, `swarm events` and `swarm image prune`"),
    ("tag", "`docker tag`, which works with this node"),
    ("top", "`swarm stats`, or `swarm exec TASK ps`"),
    ("wait", "`swarm service update` and `swarm up`, which wait"),
];

/// Commands and flags that delete or overwrite objects or data, or skip the checks before that. They
/// are never suggested for a misspelled word.
const DESTRUCTIVE: [&str; 14] = [
    "down",
    "failover",
    "leave",
    "prune",
    "remove",
    "reset",
    "restore",
    "rm",
    "--force",
    "--force-new-cluster",
    "--prune",
    "--purge",
    "--rm",
    "--volumes",
];

/// Formats an error of the command line `args`, which begins with the program. Help and versions
/// are printed unchanged.
pub(crate) fn text(error: &Error, args: &[String]) -> String {
    use ErrorKind as Kind;
    if matches!(
        error.kind(),
        Kind::DisplayHelp | Kind::DisplayVersion | Kind::DisplayHelpOnMissingArgumentOrSubcommand
    ) {
        return error.to_string();
    }
    let mut root = Cli::whole();
    root.build();
    let mut command = meant(&root, args).clone();
    // The parser itself shows the help only if no variable such as SWARM_SOCKET sets an option.
    if error.kind() == Kind::MissingSubcommand {
        return command.render_help().to_string();
    }
    let path = command.get_bin_name().unwrap_or("swarm").to_owned();
    let usage = command.render_usage();
    let of_compose = match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (Kind::UnknownArgument, Some(ContextValue::String(arg))) => compose::refusal(&path, arg),
        _ => None,
    };
    let sentence = of_compose.unwrap_or_else(|| {
        let habit = if path == "swarm" { habit(error, &root) } else { None };
        sentence(error, &path) + &habit.or_else(|| similar(error, &path)).unwrap_or_default()
    });
    format!("{sentence}\n\n{usage}\n\nRun '{path} --help' for more information\n")
}

/// Returns the commands that a user of `docker run`, `docker images` or `docker pull` may mean.
fn habit(error: &Error, root: &Command) -> Option<String> {
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand) else {
        return None;
    };
    if OF_THE_DAEMON.contains(&word.as_str()) {
        return Some(format!("; this program is only the client: run `swarm {word}` on a node"));
    }
    if let Some((_, instead)) = DOCKER_COMMAND_HINTS.iter().find(|(habit, _)| habit == word) {
        return Some(format!("; use {instead}"));
    }
    let groups = root.get_subcommands();
    let groups = groups.filter(|group| group.has_subcommands() && group.get_name() != "dev");
    let found = groups.filter_map(|group| {
        let name = group.get_name();
        let inner = if word.strip_suffix('s') == Some(name) { "ls" } else { word.as_str() };
        group.find_subcommand(inner).map(|found| (name, found.get_name()))
    });
    let found: Vec<(&str, &str)> = found.collect();
    let (_, inner) = found.first()?;
    let groups: Vec<&str> = found.iter().map(|(group, _)| *group).collect();
    Some(format!("; there is `swarm {} {inner}`", groups.join("|")))
}

/// Returns the command or flag that was probably misspelled.
fn similar(error: &Error, path: &str) -> Option<String> {
    let is_harmless = |word: &&String| !DESTRUCTIVE.contains(&word.as_str());
    let best = |kind| match error.get(kind)? {
        ContextValue::String(text) => Some(text).filter(is_harmless).cloned(),
        // The most similar one comes last. A less similar one would be a poor guess.
        ContextValue::Strings(texts) => texts.last().filter(is_harmless).cloned(),
        _ => None,
    };
    let command = || best(ContextKind::SuggestedSubcommand).map(|name| format!("{path} {name}"));
    let meant = best(ContextKind::SuggestedArg).or_else(command)?;
    Some(format!("; did you mean `{meant}`?"))
}

/// Returns the innermost subcommand in the arguments.
fn meant<'c>(root: &'c Command, args: &[String]) -> &'c Command {
    let mut command = root;
    let mut args = args.iter().skip(1);
    while let Some(arg) = args.next() {
        if let Some(option) = arg.strip_prefix('-') {
            if takes_next(command, option.trim_start_matches('-')) {
                args.next();
            }
        } else if let Some(inner) = command.find_subcommand(arg) {
            command = inner;
        } else {
            break;
        }
    }
    command
}

/// Whether the next argument is the option's value.
fn takes_next(command: &Command, option: &str) -> bool {
    let named = |arg: &&clap::Arg| {
        arg.get_long() == Some(option)
            || arg.get_short().is_some_and(|short| option == short.to_string())
    };
    let arg = command.get_arguments().find(named);
    arg.is_some_and(|arg| arg.get_action().takes_values() && !arg.is_require_equals_set())
}

fn sentence(error: &Error, path: &str) -> String {
    let given = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.clone()),
        Some(ContextValue::Strings(texts)) => Some(texts.join(", ")),
        _ => None,
    };
    if let Some(why) = given(ContextKind::Custom) {
        return why;
    }
    let arg = given(ContextKind::InvalidArg).unwrap_or_default();
    let value = given(ContextKind::InvalidValue).unwrap_or_default();
    let later = |word: &str| LATER.iter().any(|(of, words)| *of == path && words.contains(&word));
    match error.kind() {
        ErrorKind::InvalidValue if value.is_empty() => {
            format!("flag needs an argument: {}", bare(&arg))
        }
        ErrorKind::ValueValidation | ErrorKind::InvalidValue => {
            format!("invalid argument {value:?} for {}: {}", quoted(&arg), reason(error))
        }
        ErrorKind::UnknownArgument if later(&arg) => format!("not supported yet: {path} {arg}"),
        ErrorKind::UnknownArgument => match arg.strip_prefix('-').map(|it| it.chars().next()) {
            None => format!("'{path}' takes no argument {arg:?}"),
            Some(Some('-')) => format!("unknown flag: {arg}"),
            Some(letter) => {
                let letter = letter.map(String::from).unwrap_or_default();
                format!("unknown shorthand flag: '{letter}' in {arg}")
            }
        },
        ErrorKind::InvalidSubcommand => {
            let word = given(ContextKind::InvalidSubcommand).unwrap_or_default();
            let what = if later(&word) { "not supported yet" } else { "unknown command" };
            format!("{what}: {path} {word}")
        }
        ErrorKind::MissingRequiredArgument => format!("'{path}' requires {arg}"),
        ErrorKind::ArgumentConflict => {
            let other = given(ContextKind::PriorArg).unwrap_or_default();
            format!("conflicting options: {} and {}", bare(&arg), bare(&other))
        }
        _ => plain(error),
    }
}

/// Returns a flag without its value.
fn bare(arg: &str) -> &str {
    arg.split([' ', '[', '=']).next().unwrap_or(arg)
}

fn quoted(arg: &str) -> String {
    if arg.starts_with('-') { format!("{:?} flag", bare(arg)) } else { arg.to_owned() }
}

/// Returns why a value is invalid.
fn reason(error: &Error) -> String {
    if let Some(why) = std::error::Error::source(error) {
        return why.to_string();
    }
    match error.get(ContextKind::ValidValue) {
        Some(ContextValue::Strings(words)) => format!("one of {}", words.join(", ")),
        _ => "not allowed here".to_owned(),
    }
}

/// Returns the parser's message without its tips.
fn plain(error: &Error) -> String {
    let text = error.to_string();
    let line = text.lines().next().unwrap_or_default();
    line.strip_prefix("error: ").unwrap_or(line).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage_error(line: &str) -> String {
        let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
        text(&Cli::read(args.iter().map(Into::into)).unwrap_err(), &args)
    }

    #[test]
    fn usage_errors_use_docker_wording() {
        for (line, sentence) in [
            (
                "swarm service update --replicas -1 web",
                "invalid argument \"-1\" for \"--replicas\" flag: expected a whole number, 0 or more",
            ),
            (
                "swarm service update --update-parallelism x web",
                "invalid argument \"x\" for \"--update-parallelism\" flag: expected a whole number, 0 or more",
            ),
            (
                "swarm service create --health-interval -1s web",
                "invalid argument \"-1s\" for \"--health-interval\" flag: duration cannot be negative",
            ),
            (
                "swarm service create --limit-memory lots web",
                "invalid argument \"lots\" for \"--limit-memory\" flag: invalid size: 'lots', expected a number with a unit such as 512m",
            ),
            (
                "swarm service create --memory-swappiness 101 web",
                "invalid argument \"101\" for \"--memory-swappiness\" flag: expected a whole number from -1 to 100",
            ),
            (
                "swarm service create -p x web",
                "invalid argument \"x\" for \"--publish\" flag: invalid containerPort: x: expected a number from 1 to 65535",
            ),
            (
                "swarm service create --tty=x web",
                "invalid argument \"x\" for \"--tty\" flag: one of true, false",
            ),
            (
                "swarm service scale web",
                "invalid argument \"web\" for <SERVICE=REPLICAS>...: invalid scale specifier 'web': expected SERVICE=REPLICAS",
            ),
            (
                "swarm service update --replica 3 web",
                "unknown flag: --replica; did you mean `--replicas`?",
            ),
            ("swarm service update -Z web", "unknown shorthand flag: 'Z' in -Z"),
            ("swarm service update --replicas", "flag needs an argument: --replicas"),
            ("swarm service update a b", "'swarm service update' takes no argument \"b\""),
            ("swarm service update", "'swarm service update' requires <SERVICE>"),
            ("swarm service foo", "unknown command: swarm service foo"),
            ("swarm servcie ls", "unknown command: swarm servcie; did you mean `swarm service`?"),
            (
                "swarm node lsit",
                "unknown command: swarm node lsit; did you mean `swarm node list`?",
            ),
            ("swarm network move a", "unknown command: swarm network move"),
            ("swarm service remve a", "unknown command: swarm service remve"),
            ("swarm image prun", "unknown command: swarm image prun"),
            ("swarm volume rest a", "unknown command: swarm volume rest"),
            ("swarm dwon", "unknown command: swarm dwon"),
            ("swarm leaves", "unknown command: swarm leaves"),
            ("swarm daemon --purg", "unknown flag: --purg"),
            ("swarm down --volume", "unknown flag: --volume"),
            ("swarm images", "unknown command: swarm images; there is `swarm image ls`"),
            ("swarm push web", "unknown command: swarm push; there is `swarm image push`"),
            (
                "swarm tag a b",
                "not supported yet: swarm tag; use `docker tag`, which works with this node",
            ),
            ("swarm pull web", "unknown command: swarm pull; there is `swarm image pull`"),
            (
                "swarm restart web.1",
                "unknown command: swarm restart; there is `swarm task restart`",
            ),
            ("swarm image tag a b", "not supported yet: swarm image tag"),
            ("swarm stats --all", "not supported yet: swarm stats --all"),
            ("swarm stats -a", "not supported yet: swarm stats -a"),
            ("swarm daemon --check --purge", "conflicting options: --check and --purge"),
            ("swarm run --like web -p 80:80 true", "conflicting options: --like and --publish"),
        ] {
            let usage_error = usage_error(line);
            assert_eq!(usage_error.lines().next(), Some(sentence), "{line}: {usage_error}");
            assert!(
                !usage_error.contains("tip:") && !usage_error.contains("similar"),
                "{usage_error}"
            );
        }
    }

    #[test]
    fn shared_flag_without_effect_is_not_called_unknown() {
        for (line, sentence) in [
            ("swarm info -q", "--quiet has no effect in 'swarm info'"),
            ("swarm --format json network rm a", "--format has no effect in 'swarm network rm'"),
            ("swarm -H ssh://a context ls", "--host has no effect in 'swarm context ls'"),
        ] {
            let refusal = usage_error(line);
            assert!(refusal.starts_with(&format!("unsupported flag: {sentence}\n")), "{refusal}");
        }
    }

    #[test]
    fn a_line_without_a_command_shows_the_help() {
        let usage_error = usage_error("swarm --socket /s");
        assert!(
            usage_error.contains("Usage: swarm") && usage_error.contains("Manage services"),
            "{usage_error}"
        );
    }

    #[test]
    fn usage_matches_subcommand_despite_leading_flags() {
        for line in [
            "swarm service update --nope web",
            "swarm --socket /s --format x service update --nope web",
            "swarm --format=x service -q update --nope web",
        ] {
            let expected = "unknown flag: --nope\n\n\
                Usage: swarm service update [OPTIONS] <SERVICE>\n\n\
                Run 'swarm service update --help' for more information\n";
            assert_eq!(usage_error(line), expected);
        }
    }
}
