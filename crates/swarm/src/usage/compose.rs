//! Flags of `docker compose up` and `down` that Swarm refuses, and what to do instead.

/// Flags of `docker compose` itself, which its users put before the command.
const BEFORE_COMMAND: [&str; 7] =
    ["-f", "--file", "-p", "--project-name", "--env-file", "--profile", "--project-directory"];

const BOTH: &[&str] = &["swarm up", "swarm down"];
const UP: &[&str] = &["swarm up"];
const DOWN: &[&str] = &["swarm down"];

/// The commands, their flags, and the advice.
const REFUSED: [(&[&str], &[&str], &str); 13] = [
    (
        BOTH,
        &["-t"],
        "set stop_grace_period in the compose file; --timeout limits how long the command waits",
    ),
    (BOTH, &["--ansi", "--progress"], "leave it out, or use --quiet"),
    (BOTH, &["--all-resources", "--compatibility", "--parallel"], "leave it out"),
    (
        UP,
        &["--menu", "--no-color", "--quiet-build", "--quiet-pull"],
        "leave it out, or use --quiet",
    ),
    (
        UP,
        &["--attach", "--attach-dependencies", "--no-attach", "--no-log-prefix", "--timestamps"],
        "the command shows no logs; use `swarm stack logs --follow STACK`",
    ),
    (
        UP,
        &["--abort-on-container-exit", "--abort-on-container-failure", "--exit-code-from"],
        "`swarm run --like SERVICE` runs a command and returns its exit code",
    ),
    (
        UP,
        &["--force-recreate", "--always-recreate-deps"],
        "`swarm service update --force SERVICE` replaces the tasks of an unchanged service",
    ),
    (UP, &["--no-recreate"], "name the services that may change after `swarm up`"),
    (
        UP,
        &["--scale", "--no-start"],
        "set deploy.replicas in the compose file, or use `swarm service scale SERVICE=REPLICAS`",
    ),
    (UP, &["-V", "--renew-anon-volumes"], "run `swarm down`, and then `swarm volume rm VOLUME`"),
    (UP, &["-w", "--watch"], "run `swarm up --build` after each change"),
    (DOWN, &["--rmi"], "run `swarm stack forget STACK` afterwards, and then `swarm image prune`"),
    (
        DOWN,
        &["--profile", "--dry-run"],
        "the command removes all services that `swarm stack services STACK` lists",
    ),
];

/// The error for an argument that the command at `path` lacks; `None` if Compose lacks it too.
pub(super) fn refusal(path: &str, arg: &str) -> Option<String> {
    if path == "swarm" && BEFORE_COMMAND.contains(&arg) {
        return Some(format!("misplaced flag: {arg}; put it after the command"));
    }
    if path == "swarm down" && !arg.starts_with('-') {
        return Some(format!(
            "'{path}' takes no argument {arg:?}: it removes the whole stack; `swarm service rm \
             SERVICE` removes one service"
        ));
    }
    let (.., advice) =
        REFUSED.iter().find(|(paths, flags, _)| paths.contains(&path) && flags.contains(&arg))?;
    Some(format!("unsupported flag of Compose: {arg}; {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Cli;

    fn error(line: &str) -> String {
        let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
        crate::usage::text(&Cli::read(args.iter().map(Into::into)).unwrap_err(), &args)
    }

    #[test]
    fn each_refused_flag_gets_its_advice_and_is_documented() {
        let reference = include_str!("../../../../docs/reference/compose.md");
        for (paths, flags, advice) in REFUSED {
            for (path, flag) in paths.iter().flat_map(|it| flags.iter().map(move |flag| (it, flag)))
            {
                let error = error(&format!("{path} {flag} 1"));

                assert!(error.contains(&format!("{flag}; {advice}\n")), "{path} {flag}: {error}");
                assert!(reference.contains(&format!("`{flag}`")), "{flag}");
            }
        }
    }

    #[test]
    fn habits_of_compose_get_an_explanation() {
        for (line, advice) in [
            ("swarm down --timeout 0", "stop_grace_period"),
            ("swarm up --timeout 30", "stop_grace_period"),
            ("swarm --env-file a up", "after the command"),
            ("swarm down web", "swarm service rm"),
        ] {
            assert!(error(line).contains(advice), "{}", error(line));
        }
    }
}
