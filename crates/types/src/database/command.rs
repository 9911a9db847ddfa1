//! Reads from a command line whether it starts a database server. A script in a file may do anything, so it counts
//! only if it is the image's own command.

use std::{iter, mem};

use crate::image_metadata::ImageMetadata;

const SERVERS: &[&str] = &[
    "arangod",
    "clickhouse-server",
    "cockroach",
    "couchdb",
    "dragonfly",
    "elasticsearch",
    "etcd",
    "influxd",
    "keydb-server",
    "mariadbd",
    "mariadbd-safe",
    "meilisearch",
    "mongod",
    "mysqld",
    "mysqld_safe",
    "nats-server",
    "opensearch",
    "patroni",
    "postgres",
    "postmaster",
    "prometheus",
    "rabbitmq-server",
    "redis-server",
    "redis-stack-server",
    "redpanda",
    "sqlservr",
    "start-single-node", // The entry point of CockroachDB adds the program.
    "valkey-server",
];
/// With one of these, a server's program opens no data.
const WITHOUT_DATA: &[&str] = &["--help", "--sentinel", "--version", "-V"];
/// The options whose value is the data folder.
const FOLDER_OPTIONS: &[&str] = &["--datadir", "--dbpath", "--dir", "--pgdata", "-D"];
/// Parts of the names of programs that run beside a server.
const TOOLS: &[&str] = &[
    "backrest", "backup", "barman", "bouncer", "cron", "dump", "exporter", "pgpool", "proxysql",
    "sentinel", "wal-g",
];
/// Programs that only keep a container alive.
const IDLERS: &[&str] = &["sleep", "tail"];

/// Programs whose option `-c` takes a script.
const SHELLS: &[&str] = &["ash", "bash", "dash", "sh", "su"];
/// Words that are followed by a command, perhaps after options.
const WRAPPERS: &[&str] = &[
    "do",
    "dumb-init",
    "else",
    "env",
    "exec",
    "nice",
    "nohup",
    "numactl",
    "runuser",
    "setpriv",
    "sudo",
    "then",
    "tini",
    "{",
];
/// Their options whose value is a word of its own.
const WRAPPER_OPTIONS: &[&str] = &["--interleave", "--regid", "--reuid", "-n", "-u"];
/// Programs that are followed by a user and a command.
const USER_WRAPPERS: &[&str] = &["gosu", "su-exec"];
/// How many scripts inside scripts are read.
const MAX_DEPTH: usize = 3;

/// What a container executes.
#[derive(Clone, Copy, Debug, Default)]
pub struct CommandLine<'a> {
    /// The entry point and its arguments. Empty means those of the image.
    pub words: &'a [String],
    /// The image's entry point; empty if it is unknown.
    pub image_entrypoint: &'a [String],
    /// The image's command; empty if it is unknown.
    pub image_command: &'a [String],
}

impl CommandLine<'_> {
    /// Whether a container with this database's image runs the server.
    pub(super) fn starts_server(self, image: &ImageMetadata) -> bool {
        let own = self.words.strip_prefix(self.image_entrypoint).unwrap_or(self.words);
        if names_server(self.words) || names_server(own) {
            return true;
        }
        if image.is_tool {
            return false;
        }
        let is_default = own.is_empty() || own == self.image_command;
        is_default || commands(own, MAX_DEPTH).iter().any(|it| self.is_images_command(it))
    }

    /// Whether the command only adds options to that of the image. The entry point of a database's image also
    /// accepts the options alone.
    fn is_images_command(self, command: &[String]) -> bool {
        let rest = command.strip_prefix(self.image_command).unwrap_or(command);
        let is_option = |word: &String| word.starts_with('-') || word.ends_with(".conf");
        rest.first().is_none_or(is_option) && opens_data(rest)
    }

    /// The values of the options that name a data folder.
    pub(super) fn data_folders(self) -> Vec<String> {
        let all = commands(self.words, MAX_DEPTH).concat();
        // Redis also accepts an option and its value in one word.
        let words = Vec::from_iter(all.iter().flat_map(|word| word.split(['=', ' '])));
        let named = words.array_windows().filter(|[option, _]| FOLDER_OPTIONS.contains(option));
        named.map(|[_, folder]| (*folder).to_owned()).collect()
    }
}

/// Whether an image's own entry point and command run a tool, and no server.
#[must_use]
pub fn is_tool(entrypoint: &[String], command: &[String]) -> bool {
    let line = [entrypoint, command].concat();
    if names_server(&line) || names_server(command) {
        return false;
    }
    let is_idle = unwrapped(&line).first().is_some_and(|it| IDLERS.contains(&file_name(it)));
    let all = [commands(&line, MAX_DEPTH), commands(command, MAX_DEPTH)].concat();
    let mut programs = all.iter().filter_map(|it| it.first()).filter(|it| !it.starts_with('-'));
    is_idle || programs.any(|program| TOOLS.iter().any(|tool| program.contains(tool)))
}

fn names_server(line: &[String]) -> bool {
    commands(line, MAX_DEPTH).iter().any(|command| {
        let Some((program, args)) = command.split_first() else { return false };
        if file_name(program) == "pg_ctl" {
            return args.iter().any(|it| it == "start" || it == "restart");
        }
        // A bare word is a subcommand, as in `influxd backup`.
        let is_subcommand =
            |it: &String| it != "run" && it != "start" && it.chars().all(char::is_alphabetic);
        SERVERS.contains(&file_name(program))
            && !args.first().is_some_and(is_subcommand)
            && opens_data(args)
    })
}

fn opens_data(args: &[String]) -> bool {
    !args.iter().any(|it| WITHOUT_DATA.contains(&it.as_str()))
}

/// The commands that a line executes, without the shells and wrappers around them.
fn commands(line: &[String], depth: usize) -> Vec<Vec<String>> {
    let command = unwrapped(line);
    let Some((program, args)) = command.split_first() else { return Vec::new() };
    if !SHELLS.contains(&file_name(program)) {
        return vec![command.to_vec()];
    }
    let Some(depth) = depth.checked_sub(1) else { return Vec::new() };
    let takes_script = |it: &String| {
        it.strip_prefix('-').is_some_and(|flags| !flags.starts_with('-') && flags.contains('c'))
    };
    let Some(option) = args.iter().position(takes_script) else {
        // A shell is followed by a script's file, but `su` by a user.
        return if file_name(program) == "su" {
            Vec::new()
        } else {
            commands(without_options(args), depth)
        };
    };
    let Some((script, parameters)) = without_options(&args[option..]).split_first() else {
        return Vec::new();
    };
    let mut all = Vec::new();
    for mut line in statements(script).iter().filter_map(|it| shlex::split(it)) {
        // The first parameter is `$0`.
        if line.pop_if(|word| word == "$@").is_some() {
            line.extend(parameters.iter().skip(1).cloned());
        }
        // A line that begins with an option is text, as with a comment of SQL.
        if !line.first().is_some_and(|word| word.starts_with('-')) {
            all.extend(commands(&line, depth));
        }
    }
    all
}

fn unwrapped(mut line: &[String]) -> &[String] {
    while let Some((first, rest)) = line.split_first() {
        let name = file_name(first);
        if USER_WRAPPERS.contains(&name) {
            line = rest.get(1..).unwrap_or_default();
        } else if WRAPPERS.contains(&name) || sets_variable(first) {
            line = without_options(rest);
        } else if name.contains("entrypoint") && !rest.is_empty() {
            line = rest;
        } else {
            break;
        }
    }
    line
}

fn without_options(mut words: &[String]) -> &[String] {
    while let Some(option) = words.first().filter(|it| it.starts_with('-')) {
        let length = if WRAPPER_OPTIONS.contains(&option.as_str()) { 2 } else { 1 };
        words = words.get(length..).unwrap_or_default();
    }
    words
}

fn sets_variable(word: &str) -> bool {
    word.contains('=') && !word.starts_with('-')
}

/// Splits a script at each line end, `;`, `&`, `|` and parenthesis outside of quotes. Leaves out comments, the
/// insides of `$(...)`, and the patterns of `case`.
fn statements(script: &str) -> Vec<String> {
    let mut all = Vec::new();
    let mut current = String::new();
    let mut quote = None;
    let mut subshells = 0_usize;
    let mut letters = script.chars();
    while let Some(letter) = letters.next() {
        match (letter, quote) {
            ('\\', _) => current.extend(iter::once(letter).chain(letters.next())),
            ('(', None | Some('"')) if current.ends_with('$') => {
                letters.find(|it| *it == ')');
            }
            (_, Some(open)) => {
                quote = (letter != open).then_some(open);
                current.push(letter);
            }
            ('"' | '\'', None) => {
                quote = Some(letter);
                current.push(letter);
            }
            ('#', None) if current.is_empty() || current.ends_with(char::is_whitespace) => {
                letters.find(|it| *it == '\n');
                all.push(mem::take(&mut current));
            }
            ('(', None) => {
                subshells += 1;
                all.push(mem::take(&mut current));
            }
            (')', None) if subshells == 0 => current.clear(),
            (')', None) => {
                subshells -= 1;
                all.push(mem::take(&mut current));
            }
            ('\n' | ';' | '&' | '|', None) => all.push(mem::take(&mut current)),
            _ => current.push(letter),
        }
    }
    all.push(current);
    all
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}
