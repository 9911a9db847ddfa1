//! The groups of commands in `swarm --help`. clap has one heading for all subcommands, so a template lists them.

use std::fmt::Write as _;

use clap::Command;

/// Each heading ends with "commands", by which `scripts/docs` finds the lists.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Daily commands", &["up", "down", "ps", "logs", "exec", "run", "debug", "cp", "port-forward"]),
    (
        "Application commands",
        &["stack", "service", "task", "route", "volume", "secret", "config", "network", "image"],
    ),
    (
        "Diagnostic commands",
        &["doctor", "explain", "stats", "events", "history", "audit", "info", "ui", "alert"],
    ),
    (
        "Cluster commands",
        &["init", "join", "join-token", "leave", "node", "user", "update", "import", "daemon"],
    ),
    ("Backup and key commands", &["backup", "backup-key", "restore", "ca", "unlock", "unlock-key"]),
    ("Client commands", &["context", "login", "logout", "dev", "completion", "version", "help"]),
];

/// Makes the help of the program list its commands in groups.
pub(super) fn listed(program: Command) -> Command {
    let style = *program.get_styles().get_header();
    let literal = *program.get_styles().get_literal();
    let width = program.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or(0);
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(text, "\n{style}{heading}:{style:#}");
        // The client alone lacks the commands of the daemon.
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            let _ = writeln!(text, "  {literal}{name:width$}{literal:#}  {about}");
        }
    }
    let _ = write!(text, "\n{style}Options:{style:#}\n{{options}}");
    program.help_template(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Cli;

    #[test]
    fn each_command_is_in_exactly_one_group() {
        let program = Cli::whole();
        let visible = program.get_subcommands().filter(|it| !it.is_hide_set());
        let mut commands = Vec::from_iter(visible.map(Command::get_name));
        let mut grouped = GROUPS.map(|(_, names)| names).concat();

        commands.sort_unstable();
        grouped.sort_unstable();

        assert_eq!(grouped, commands);
    }

    #[test]
    fn daily_commands_come_first() {
        let help = Cli::whole().render_help().to_string();

        let order = ["Usage:", "Daily commands:\n  up ", "\n  service ", "\n  init ", "--socket"];
        assert!(order.map(|it| help.find(it).expect(it)).is_sorted(), "{help}");
    }
}
