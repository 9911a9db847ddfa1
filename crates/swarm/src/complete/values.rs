//! Which values an argument takes. The name of the value in the help decides.

use std::error::Error;
use std::ffi::OsStr;
use std::path::Path;

use clap::{Arg, Command};
use clap_complete::CompletionCandidate;
use clap_complete::engine::{ArgValueCandidates, ArgValueCompleter, PathCompleter};

use super::names::{Kind, names};
use crate::options::Cli;

/// Names of values, and the objects that they mean.
const OBJECTS: [(&str, &[Kind]); 14] = [
    ("SERVICE", &[Kind::Service]),
    ("SERVICE|TASK", &[Kind::Service, Kind::Task]),
    ("SERVICE|NODE", &[Kind::Service, Kind::Node]),
    ("SERVICE=REPLICAS", &[Kind::Scale]),
    ("TASK", &[Kind::Task]),
    ("NODE", &[Kind::Node]),
    ("NETWORK", &[Kind::Network]),
    ("CONFIG", &[Kind::Config]),
    ("SECRET", &[Kind::Secret]),
    ("VOLUME", &[Kind::Volume]),
    ("IMAGE", &[Kind::Image]),
    ("REPOSITORY[:TAG]", &[Kind::Image]),
    ("STACK", &[Kind::Stack]),
    ("CLUSTER", &[]),
];

/// Adds the values to all arguments. `socket` is that of the node whose manager knows the names.
pub(super) fn completed(command: Command, socket: &Path) -> Command {
    below(command, &[], socket)
}

fn below(command: Command, path: &[String], socket: &Path) -> Command {
    let path = [path, &[command.get_name().to_owned()]].concat();
    command
        .mut_args(|arg| with_values(arg, &path, socket))
        .mut_subcommands(|inner| below(inner, &path, socket))
}

fn with_values(arg: Arg, path: &[String], socket: &Path) -> Arg {
    if !arg.get_action().takes_values() || arg.get_value_parser().possible_values().is_some() {
        return arg;
    }
    let value = arg.get_value_names().and_then(|names| names.first()).map(ToString::to_string);
    let value = value.unwrap_or_else(|| arg.get_id().as_str().to_uppercase());
    let is_file =
        ["FILE", "PATH", "DIR"].iter().any(|it| value.split(['|', '-']).any(|part| part == *it));
    if is_file {
        return arg.add(ArgValueCompleter::new(PathCompleter::any()));
    }
    // `swarm dev` has its own nodes, so do not complete its arguments from this daemon's cluster.
    let is_of_swarm = path.get(1).is_none_or(|group| group != "dev");
    if let Some(kinds) = kinds(&value, path).filter(|_| is_of_swarm) {
        let socket = socket.to_owned();
        return arg.add(ArgValueCandidates::new(move || names(kinds, &socket)));
    }
    let line = refused_line(&arg, path);
    arg.add(ArgValueCompleter::new(move |begun: &OsStr| words(&line, begun)))
}

/// Returns the objects whose names are values of the argument.
fn kinds(value: &str, path: &[String]) -> Option<&'static [Kind]> {
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    let value = match (value, path.as_slice()) {
        ("NAME", [_, _, "create"]) => return None,
        ("NAME", [_, "config", _]) => "CONFIG",
        ("NAME", [_, "secret", _]) => "SECRET",
        _ => value,
    };
    OBJECTS.iter().find(|(name, _)| *name == value).map(|(_, kinds)| *kinds)
}

/// A command line with a value that the argument refuses.
fn refused_line(arg: &Arg, path: &[String]) -> Vec<String> {
    let value = match arg.get_long() {
        Some(long) => format!("--{long}=?"),
        None => "?".to_owned(),
    };
    [path, &[value]].concat()
}

/// Returns the values that an argument accepts. They come from the parser's error for an invalid value.
fn words(refused: &[String], begun: &OsStr) -> Vec<CompletionCandidate> {
    let Err(error) = Cli::whole().try_get_matches_from(refused) else { return Vec::new() };
    let reason = error.source().map(ToString::to_string).unwrap_or_default();
    let Some(words) = reason.strip_prefix("one of ") else { return Vec::new() };
    let begun = begun.to_string_lossy();
    let fitting = words.split(", ").filter(|word| word.starts_with(begun.as_ref()));
    fitting.map(CompletionCandidate::new).collect()
}
