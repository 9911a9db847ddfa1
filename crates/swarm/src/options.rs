//! Parses the command line. Each command defines its own options in its file below `cmd`.
//!
//! A command shows and accepts a shared option only if it has an effect there: `--format` and
//! `--quiet` if it [declares them](crate::output::With), and `--socket`, `--host` and `--context`
//! if it [calls a daemon](Calls). Shared options may precede the command, so the parser knows them
//! everywhere. They are hidden where they have no effect, and [`Cli::read`] refuses them there.

#[cfg(test)]
mod advice;
mod command_groups;
mod groups;

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command as Words, CommandFactory, FromArgMatches, Parser};
use swarm_client::Client;

use crate::cmd::{self, Command};
use crate::global_options::{Global, Socket};
use crate::output::{ListFlags, Printer};
use crate::remote::{self, Calls, Target};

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
    #[arg(skip)]
    calls: Calls,
}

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
        let (path, leaf) = innermost(&command, &matches);
        if let Some(flag) = useless(leaf, &matches) {
            let mut unknown = clap::Error::new(ErrorKind::UnknownArgument).with_cmd(&command);
            unknown.insert(ContextKind::InvalidArg, ContextValue::String(format!("--{flag}")));
            let why = format!("unsupported flag: --{flag} has no effect in 'swarm {path}'");
            unknown.insert(ContextKind::Custom, ContextValue::String(why));
            return Err(unknown);
        }
        let mut cli = Self { path, calls: calls(leaf), ..Self::from_arg_matches(&matches)? };
        cli.global.prefer_typed(&matches);
        Ok(cli)
    }

    /// Returns the command line definition, in which each command has only the shared options that
    /// it uses.
    pub(crate) fn whole() -> Words {
        let command = command_groups::listed(groups::grouped(Self::command()));
        pass_down(command.args(hidden::<ListFlags>()), Calls::default())
    }

    /// Connects to the daemon if the command needs it, and runs the command.
    pub(crate) async fn run(self, out: &mut Printer) -> anyhow::Result<()> {
        self.command.start_events(out)?;
        let client = match self.calls {
            Calls::AnyNode | Calls::OneNode | Calls::ThisHost => {
                Target::of(&self.global)?.connect(&self.path, self.calls).await?
            }
            // This connects only at the first call, which these commands never make.
            Calls::OnItsOwn | Calls::Nothing => Client::unix(&self.global.socket()),
        };
        let result = cmd::run(self.command, &self.global, client.clone(), out).await;
        remote::managers::refresh(&client).await;
        result
    }
}

/// Returns hidden copies of the options of `A`.
fn hidden<A: Args>() -> Vec<Arg> {
    let options = A::augment_args(Words::new(""));
    options.get_arguments().map(|option| option.clone().hide(true)).collect()
}

/// Gives each command its group's [`Calls`] unless it declares its own, and hides `--socket` where
/// it has no effect.
fn pass_down(command: Words, of_group: Calls) -> Words {
    let calls = command.get().copied().unwrap_or(of_group);
    let command = command.add(calls);
    if command.has_subcommands() {
        command.mut_subcommands(|below| pass_down(below, calls))
    } else if calls == Calls::Nothing && !shows(&command, "socket") {
        command.args(hidden::<Socket>())
    } else {
        command
    }
}

fn calls(command: &Words) -> Calls {
    command.get().copied().unwrap_or_default()
}

fn shows(command: &Words, option: &str) -> bool {
    command.get_arguments().any(|it| it.get_id() == option && !it.is_hide_set())
}

/// The full name of the innermost subcommand, and its definition.
fn innermost<'c>(mut command: &'c Words, mut matches: &ArgMatches) -> (String, &'c Words) {
    let mut path = Vec::new();
    while let Some((name, below)) = matches.subcommand() {
        path.push(name);
        command = command.find_subcommand(name).unwrap_or(command);
        matches = below;
    }
    (path.join(" "), command)
}

/// Returns a shared option that was given but has no effect in `command`. `matches` are those of
/// the whole program, to which clap copies global options from anywhere on the line.
fn useless(command: &Words, matches: &ArgMatches) -> Option<&'static str> {
    let mut options = vec!["format", "quiet", "socket"];
    options.retain(|option| !shows(command, option));
    if calls(command) == Calls::Nothing {
        options.extend(["host", "context"]);
    }
    options.into_iter().find(|option| is_typed(matches, option))
}

fn is_typed(matches: &ArgMatches, option: &str) -> bool {
    matches.value_source(option) == Some(ValueSource::CommandLine)
}

impl Global {
    /// An option that names the node overrides all variables that name one.
    fn prefer_typed(&mut self, matches: &ArgMatches) {
        let [socket, host, context] = ["socket", "host", "context"].map(|it| is_typed(matches, it));
        if socket || host || context {
            if !socket {
                self.socket.path = None;
            }
            if !host {
                self.host = None;
            }
            if !context {
                self.context = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::tests::printer;

    fn read(words: &[&str]) -> Result<Cli, String> {
        let words = ["swarm"].iter().chain(words).map(OsString::from);
        Cli::read(words).map_err(|refusal| refusal.to_string())
    }

    #[test]
    fn the_command_line_is_sound() {
        Cli::whole().debug_assert();
    }

    /// Commands can't be removed after 1.0, so raise the bound only for a task that none covers.
    #[test]
    fn users_have_at_most_134_commands() {
        fn leaves(command: &Words) -> usize {
            let visible = command.get_subcommands().filter(|it| !it.is_hide_set());
            visible.filter(|it| it.get_name() != "help").map(leaves).sum::<usize>().max(1)
        }

        let count = leaves(&Cli::whole());

        assert!(count <= 134, "{count} commands");
    }

    #[test]
    fn shared_options_are_listed_and_accepted_only_where_declared() {
        for (command, declared) in [
            ("image ls", &["--format", "--quiet", "--socket"][..]),
            ("info", &["--format", "--socket"]),
            ("ca", &["--quiet", "--socket"]),
            ("leave", &["--socket"]),
            ("daemon", &["--socket"]),
            ("context ls", &["--format", "--quiet"]),
            ("dev heal", &[]),
            ("stack config", &[]),
        ] {
            let line = |line: String| read(&Vec::from_iter(line.split(' ')));
            let help = line(format!("{command} --help")).unwrap_err();
            for (flag, value) in [("--format", "=json"), ("--quiet", ""), ("--socket", "=/s")] {
                let is_declared = declared.contains(&flag);
                let before = line(format!("{flag}{value} {command}"));
                let after = line(format!("{command} {flag}{value}"));

                assert_eq!(help.contains(flag), is_declared, "{command} {flag}");
                assert_eq!(before.is_ok(), is_declared, "{flag} {command}: {before:?}");
                assert_eq!(after.is_ok(), is_declared, "{command} {flag}: {after:?}");
            }
        }
    }

    #[test]
    fn only_lists_promise_ids_for_quiet() {
        let promises_ids = |words: &[&str]| read(words).unwrap_err().contains("Print only ids");

        assert!(promises_ids(&["ps", "--help"]));
        assert!(!promises_ids(&["unlock-key", "--help"]));
    }

    #[test]
    fn groups_of_commands_do_not_list_output_options() {
        for words in [&["--help"][..], &["network", "--help"]] {
            let help = read(words).unwrap_err();
            assert!(!help.contains("--format") && !help.contains("--quiet"), "{help}");
        }
    }

    #[test]
    fn output_options_reach_the_printer_from_anywhere_on_the_line() {
        for words in [["-q", "--format=json", "ps"], ["ps", "-q", "--format=json"]] {
            let Command::Ps(args) = read(&words).unwrap().command else { panic!() };
            let (mut out, text, _) = printer(None, false);

            args.apply(&mut out);
            out.object(&serde_json::json!({"a": 1})).unwrap();

            assert!(out.quiet(), "{words:?}");
            assert_eq!(text.text(), "{\"a\":1}\n", "{words:?}");
        }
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
        for path in ["info", "version", "secret inspect", "volume inspect"] {
            let line = |flags: &[&'static str]| {
                let names = if path.ends_with("inspect") { &["x"][..] } else { &[] };
                let path: Vec<&str> = path.split(' ').collect();
                read(&[&path[..], flags, names].concat())
            };

            let cli = line(&["-f", "json"]).unwrap();
            assert!(format!("{cli:?}").contains("format: Some(Json)"), "{cli:?}");
            let twice = line(&["-f", "json", "--format", "x"]).unwrap_err();
            assert!(twice.contains("--format"), "{twice}");
        }
    }
}
