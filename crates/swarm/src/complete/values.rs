//! Which files or objects an argument takes. The name of the value in the help decides.

use std::path::Path;

use clap::{Arg, Command, ValueHint};
use clap_complete::engine::{ArgValueCandidates, ArgValueCompleter, PathCompleter};

use super::names::{Kind, names};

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
    if is_of_swarm && let Some(kinds) = kinds(&value, path) {
        let socket = socket.to_owned();
        return arg.add(ArgValueCandidates::new(move || names(kinds, &socket)));
    }
    arg.value_hint(ValueHint::Other)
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
