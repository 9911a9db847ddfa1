//! The options that all commands share. Each command defines its own options in its file below
//! `cmd`.
//!
//! A command shows and accepts a shared option only if it has an effect there. [`UNUSED`] lists the
//! exceptions.

#[cfg(test)]
mod advice;
mod command_groups;
mod groups;

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command as Words, CommandFactory, FromArgMatches, Parser};
use swarm_client::Client;

use crate::cmd::{self, Command, OF_THE_DAEMON};
use crate::global_options::Global;
use crate::output::Printer;
use crate::remote::Target;

/// Run containers on a cluster of hosts
#[derive(Parser, Debug)]
#[command(name = "swarm", version = crate::VERSION)]
#[command(propagate_version = true, disable_help_subcommand = true)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
    /// The words of the command, such as `service scale`.
    #[arg(skip)]
    pub(crate) path: String,
}

/// Shared options that many commands refuse. Only the help of a command that takes them lists them.
const OUTPUT: [&str; 2] = ["format", "quiet"];

/// Shared options that have no effect in these commands.
const UNUSED: [(&str, &[&str]); 114] = [
    ("alert create", &["format", "quiet"]),
    ("alert rm", &["format", "quiet"]),
    ("alert test", &["format", "quiet"]),
    ("backup", &["format", "quiet"]),
    ("backup-key", &["format", "quiet"]),
    ("config create", &["format", "quiet"]),
    ("config inspect", &["quiet"]),
    ("config rm", &["format", "quiet"]),
    ("config rotate", &["format"]),
    ("completion", &["format", "quiet", "socket"]),
    ("context create", &["format", "socket"]),
    ("context export", &["format", "socket"]),
    ("context ls", &["socket"]),
    ("context rm", &["format", "quiet", "socket"]),
    ("context use", &["format", "quiet", "socket"]),
    ("cp", &["format"]),
    ("daemon", &["format", "quiet"]),
    ("debug", &["format"]),
    ("dev down", &["format", "socket"]),
    ("dev exec", &["format", "quiet", "socket"]),
    ("dev heal", &["format", "quiet", "socket"]),
    ("dev image load", &["format", "socket"]),
    ("dev kill", &["format", "quiet", "socket"]),
    ("dev logs", &["format", "quiet", "socket"]),
    ("dev partition", &["format", "quiet", "socket"]),
    ("dev pause", &["format", "quiet", "socket"]),
    ("dev resume", &["format", "quiet", "socket"]),
    ("dev start", &["format", "quiet", "socket"]),
    ("dev status", &["socket"]),
    ("dev up", &["socket"]),
    ("doctor", &["quiet"]),
    ("ca", &["format"]),
    ("down", &["format"]),
    ("events", &["quiet"]),
    ("exec", &["format", "quiet"]),
    ("help", &["format", "quiet", "socket"]),
    ("history", &["quiet"]),
    ("image inspect", &["quiet"]),
    ("image load", &["format"]),
    ("image prune", &["format", "quiet"]),
    ("image pull", &["format"]),
    ("image push", &["format"]),
    ("image rm", &["format", "quiet"]),
    ("import", &["format"]),
    ("info", &["quiet"]),
    ("init", &["format"]),
    ("join", &["format"]),
    ("join-token", &["format"]),
    ("leave", &["format", "quiet"]),
    ("login", &["format", "quiet"]),
    ("logout", &["format", "quiet", "socket"]),
    ("logs", &["format", "quiet"]),
    ("man", &["format", "quiet", "socket"]),
    ("network create", &["format", "quiet"]),
    ("network inspect", &["quiet"]),
    ("network prune", &["format"]),
    ("network rm", &["format", "quiet"]),
    ("node add", &["format"]),
    ("node demote", &["format", "quiet"]),
    ("node inspect", &["quiet"]),
    ("node lead", &["format", "quiet"]),
    ("node promote", &["format", "quiet"]),
    ("node rm", &["format", "quiet"]),
    ("node update", &["format", "quiet"]),
    ("port-forward", &["format", "quiet"]),
    ("restore", &["format"]),
    ("route logs", &["quiet"]),
    ("route root", &["format", "quiet"]),
    ("run", &["format"]),
    ("secret create", &["format", "quiet"]),
    ("secret inspect", &["quiet"]),
    ("secret rm", &["format", "quiet"]),
    ("secret rotate", &["format"]),
    ("service create", &["format"]),
    ("service inspect", &["quiet"]),
    ("service logs", &["format", "quiet"]),
    ("service rm", &["format", "quiet"]),
    ("service rollback", &["format"]),
    ("service run", &["format"]),
    ("service scale", &["format"]),
    ("service update", &["format"]),
    ("stack config", &["format", "quiet", "socket"]),
    ("stack deploy", &["format"]),
    ("stack diff", &["format", "quiet"]),
    ("stack forget", &["format", "quiet"]),
    ("stack history", &["quiet"]),
    ("stack logs", &["format", "quiet"]),
    ("stack rollback", &["format"]),
    ("stack rm", &["format"]),
    ("task restart", &["format", "quiet"]),
    ("ui", &["format"]),
    ("unlock", &["format", "quiet"]),
    ("unlock-key", &["format"]),
    ("up", &["format"]),
    ("update", &["format", "quiet"]),
    ("user create", &["format"]),
    ("user rm", &["format", "quiet"]),
    ("user update", &["format"]),
    ("version", &["quiet"]),
    ("volume adopt", &["format", "quiet"]),
    ("volume backup", &["format"]),
    ("volume cancel", &["format", "quiet"]),
    ("volume create", &["format", "quiet"]),
    ("volume expire", &["format"]),
    ("volume export", &["format"]),
    ("volume failover", &["format"]),
    ("volume import", &["format"]),
    ("volume inspect", &["quiet"]),
    ("volume move", &["format"]),
    ("volume prune", &["format", "quiet"]),
    ("volume reset", &["format", "quiet"]),
    ("volume restore", &["format"]),
    ("volume rm", &["format", "quiet"]),
    ("volume update", &["format", "quiet"]),
];

/// Commands that show whole objects. Here `-f` is short for `--format`, as in Docker.
const OBJECTS: [&str; 9] = [
    "config inspect",
    "image inspect",
    "info",
    "network inspect",
    "node inspect",
    "secret inspect",
    "service inspect",
    "version",
    "volume inspect",
];

/// Other commands that print no list, and so refuse the formats `table` and `raw`.
const NO_TABLE: [&str; 4] = ["doctor", "events", "history", "stack history"];

/// Leaves out the second word of `swarm swarm init`: Docker's users have the habit of typing it.
pub(crate) fn without_docker_prefix(words: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut words: Vec<OsString> = words.collect();
    if words.len() > 2 && words[1] == "swarm" {
        words.remove(1);
    }
    words
}

impl Cli {
    /// Parses a command line, which starts with the program's name.
    pub(crate) fn read(words: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let mut command = Self::whole();
        let matches = command.try_get_matches_from_mut(words)?;
        let (path, leaf) = innermost(&matches);
        if let Some(flag) = useless(&path, leaf).or_else(|| useless_target(&path, &matches)) {
            let mut unknown = clap::Error::new(ErrorKind::UnknownArgument).with_cmd(&command);
            unknown.insert(ContextKind::InvalidArg, ContextValue::String(format!("--{flag}")));
            let why = format!("unsupported flag: --{flag} has no effect in 'swarm {path}'");
            unknown.insert(ContextKind::Custom, ContextValue::String(why));
            return Err(unknown);
        }
        let mut cli = Self { path, ..Self::from_arg_matches(&matches)? };
        cli.global.prefer_typed(&matches);
        Ok(cli)
    }

    /// Returns the command line definition, in which each command has only the shared options that
    /// it uses.
    pub(crate) fn whole() -> Words {
        let command = command_groups::listed(groups::grouped(Self::command()));
        let global: Vec<Arg> = command.get_arguments().cloned().collect();
        let command = UNUSED.iter().fold(command, |command, (path, unused)| {
            let unused = global.iter().filter(|it| unused.contains(&it.get_id().as_str()));
            at(command, path, |found| found.args(unused.map(|it| it.clone().hide(true))))
        });
        let command = OBJECTS.iter().chain(&NO_TABLE).fold(command, |command, path| {
            let format = global.iter().filter(|it| it.get_id().as_str() == "format");
            let help = "Format of the output: json, or a Go template";
            let format = format.map(|it| it.clone().help(help));
            let format = format.map(|it| if OBJECTS.contains(path) { it.short('f') } else { it });
            at(command, path, |found| found.args(format))
        });
        let is_output = |it: &&Arg| OUTPUT.contains(&it.get_id().as_str());
        let output: Vec<Arg> = global.iter().filter(is_output).cloned().collect();
        let command = OUTPUT.iter().fold(command, |all, id| all.mut_arg(id, |it| it.hide(true)));
        add_to_leaves(command, &output)
    }

    /// Connects to the daemon if the command needs it, and runs the command.
    pub(crate) async fn run(self, out: &mut Printer) -> anyhow::Result<()> {
        // `node add` connects by itself, because its cluster may not exist yet.
        let client = if calls_daemon(&self.path) && self.path != "node add" {
            Target::of(&self.global)?.connect(&self.path).await?
        } else {
            Client::unix(&self.global.socket())
        };
        cmd::run(self.command, &self.global, client, out).await
    }
}

/// Changes the command at the end of `path`.
fn at(command: Words, path: &str, change: impl FnOnce(Words) -> Words) -> Words {
    if path.is_empty() {
        return change(command);
    }
    let (first, rest) = path.split_once(' ').unwrap_or((path, ""));
    if command.find_subcommand(first).is_none() && OF_THE_DAEMON.contains(&first) {
        return command;
    }
    // Boxed, because each level of recursion would otherwise create a new, larger type.
    let change: Box<dyn FnOnce(Words) -> Words> = Box::new(change);
    command.mut_subcommand(first, |sub| at(sub, rest, change))
}

/// Adds the options to each command without subcommands, unless it has its own variant of them.
fn add_to_leaves(command: Words, options: &[Arg]) -> Words {
    if command.has_subcommands() {
        return command.mut_subcommands(|below| add_to_leaves(below, options));
    }
    let is_missing = |it: &&Arg| command.get_arguments().all(|own| own.get_id() != it.get_id());
    let missing: Vec<Arg> = options.iter().filter(is_missing).cloned().collect();
    command.args(missing)
}

/// The full name of the innermost subcommand, and its arguments.
fn innermost(matches: &ArgMatches) -> (String, &ArgMatches) {
    let mut path = Vec::new();
    let mut leaf = matches;
    while let Some((name, below)) = leaf.subcommand() {
        path.push(name);
        leaf = below;
    }
    (path.join(" "), leaf)
}

/// Returns a shared option that was given but has no effect.
fn useless(path: &str, leaf: &ArgMatches) -> Option<&'static str> {
    let (_, unused) = UNUSED.iter().find(|(of, _)| *of == path)?;
    let typed = |flag: &&&str| leaf.value_source(flag) == Some(ValueSource::CommandLine);
    unused.iter().find(typed).copied()
}

/// Whether a command calls a daemon.
fn calls_daemon(path: &str) -> bool {
    let is_unused = UNUSED.iter().any(|(of, unused)| *of == path && unused.contains(&"socket"));
    !is_unused && path != "daemon" && !path.starts_with("dev ")
}

fn is_typed(matches: &ArgMatches, option: &str) -> bool {
    matches.value_source(option) == Some(ValueSource::CommandLine)
}

/// Returns `host` or `context` if it was given to a command that calls no daemon.
fn useless_target(path: &str, matches: &ArgMatches) -> Option<&'static str> {
    ["host", "context"].into_iter().find(|option| !calls_daemon(path) && is_typed(matches, option))
}

impl Global {
    /// An option that names the node overrides all variables that name one.
    fn prefer_typed(&mut self, matches: &ArgMatches) {
        let [socket, host, context] = ["socket", "host", "context"].map(|it| is_typed(matches, it));
        if socket || host || context {
            self.socket.take_if(|_| !socket);
            self.host.take_if(|_| !host);
            self.context.take_if(|_| !context);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Format;

    fn read(words: &[&str]) -> Result<Cli, String> {
        let words = ["swarm"].iter().chain(words).map(OsString::from);
        Cli::read(words).map_err(|refusal| refusal.to_string())
    }

    #[test]
    fn the_command_line_is_sound() {
        Cli::whole().debug_assert();
    }

    #[test]
    fn options_are_listed_and_accepted_only_where_effective() {
        for (path, unused) in UNUSED {
            let mut words: Vec<&str> = path.split(' ').collect();
            words.push("--help");
            let help = read(&words).unwrap_err();
            for flag in unused {
                assert!(!help.contains(&format!("--{flag}")), "{path}: {help}");
            }
        }
        assert!(read(&["image", "ls", "--help"]).unwrap_err().contains("--quiet"));
        let cli = read(&["image", "ls", "-q", "--format", "json"]).unwrap();
        assert!(cli.global.quiet && cli.path == "image ls", "{cli:?}");

        for words in [&["info", "-q"][..], &["-q", "info"], &["daemon", "--format", "json"]] {
            let refusal = read(words).unwrap_err();
            assert!(refusal.contains("unexpected argument '--"), "{refusal}");
        }
    }

    #[test]
    fn groups_of_commands_do_not_list_output_options() {
        for words in [&["--help"][..], &["network", "--help"]] {
            let help = read(words).unwrap_err();
            assert!(!help.contains("--format") && !help.contains("--quiet"), "{help}");
        }
        let cli = read(&["-q", "--format", "json", "network", "ls"]).unwrap();
        assert!(cli.global.quiet && cli.global.format == Some(Format::Json), "{cli:?}");
    }

    #[test]
    fn options_end_at_the_command_of_a_container() {
        for start in ["run --like web", "run", "service create", "exec web", "debug web"] {
            let line = format!("{start} python3 -m django -q --help -u x -- y");

            let cli = read(&line.split(' ').collect::<Vec<_>>()).unwrap();

            let words = r#"["python3", "-m", "django", "-q", "--help", "-u", "x", "--", "y"]"#;
            assert!(format!("{cli:?}").contains(words), "{cli:?}");
        }
    }

    /// These flags ask for the default behaviour.
    #[test]
    fn no_op_docker_flags_are_accepted() {
        for words in [
            &["ca", "-q"][..],
            &["logs", "--details", "web.1"],
            &["service", "logs", "--details", "web"],
        ] {
            assert!(read(words).is_ok(), "{words:?}");
        }
    }

    #[test]
    fn format_has_short_flag_on_inspect_commands() {
        for path in OBJECTS {
            let line = |flags: &[&'static str]| {
                let names = if path.ends_with("inspect") { &["x"][..] } else { &[] };
                let path: Vec<&str> = path.split(' ').collect();
                read(&[&path[..], flags, names].concat())
            };

            assert_eq!(line(&["-f", "json"]).unwrap().global.format, Some(Format::Json), "{path}");
            let twice = line(&["-f", "json", "--format", "x"]).unwrap_err();
            assert!(twice.contains("--format"), "{twice}");
        }
    }
}
