//! One test case for each suite that is a script, so that nextest schedules, times out and retries
//! the scripts like all other tests.
//!
//! `scripts/test SUITE` installs what a suite needs and runs its cases. Those outside of a module
//! are in the default tier.

#![cfg(test)]

use std::env;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// Prefixes of the variables that describe this test. If a script passed them on to Cargo, build
/// scripts that watch them would run again, and most of the workspace would be recompiled.
const TEST_VARIABLES: [&str; 3] = ["CARGO_MANIFEST_", "CARGO_PKG_", "NEXTEST"];

/// Replaces this process with a script, whose path is relative to the repository's root.
///
/// nextest runs each test in its own process, so the script's output and exit code become the
/// test's. On a timeout or Ctrl-C, nextest then waits for the script's cleanup, which it would not
/// do for a child process.
fn exec(script: &str, arguments: &[&str]) {
    let mode = env::var("NEXTEST_EXECUTION_MODE").unwrap_or_default();
    assert_eq!(mode, "process-per-test", "only nextest can run this test: use scripts/test");

    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).unwrap();
    let mut command = Command::new(root.join(script));
    for (name, _) in env::vars_os() {
        if TEST_VARIABLES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    let error = command.args(arguments).current_dir(root).exec();
    panic!("cannot run {script}: {error}");
}

/// Passes `flag` if `scripts/test` has set the variable to 1.
fn flag_if(variable: &str, flag: &'static str) -> Vec<&'static str> {
    if env::var(variable).is_ok_and(|value| value == "1") { vec![flag] } else { Vec::new() }
}

#[test]
#[ignore = "needs root"]
fn apt() {
    exec("integration/suites/apt/test", &[]);
}

#[test]
#[ignore = "needs root"]
fn demo() {
    exec("integration/suites/demo/test", &[]);
}

#[test]
#[ignore = "needs Python and Git"]
fn docs_reference_and_links() {
    exec("scripts/docs", &["cli", "links"]);
}

#[test]
#[ignore = "needs Python"]
fn docs_stay_within_their_budgets_of_words() {
    exec("scripts/docs", &["words"]);
}

#[test]
#[ignore = "needs MkDocs"]
fn docs_site() {
    exec("scripts/site", &[]);
}

#[test]
#[ignore = "needs root and Traefik"]
fn https() {
    exec("integration/suites/docker/https/test", &flag_if("SWARM_HTTPS_SHORT", "--short"));
}

#[test]
#[ignore = "needs Python and curl"]
fn install() {
    exec("integration/suites/install/test", &[]);
}

#[test]
#[ignore = "needs root and Prometheus"]
fn monitoring() {
    exec("integration/suites/monitoring/test", &[]);
}

#[test]
#[ignore = "needs root and Chromium"]
fn page() {
    exec("integration/suites/page/test", &flag_if("SWARM_PAGE_LONG", "--long"));
}

#[test]
#[ignore = "needs Python and Git"]
fn prove_resumes_and_reports_failures() {
    exec("integration/suites/prove/test", &[]);
}

#[test]
#[ignore = "needs root"]
fn provider_node_add() {
    exec("integration/suites/provider/test", &["--short"]);
}

#[test]
#[ignore = "needs root"]
fn published_compose_file() {
    let project = "integration/suites/docker/published/cases/values";
    exec("integration/suites/docker/published/run", &[project]);
}

#[test]
#[ignore = "needs root"]
fn readme() {
    exec("integration/suites/readme/test", &[]);
}

#[test]
#[ignore = "needs root"]
fn servers_valkey() {
    exec("integration/suites/servers/test", &["valkey"]);
}

/// The long tier. Nothing else runs beside one of these.
mod long {
    use super::exec;

    #[test]
    #[ignore = "needs root"]
    fn bench() {
        exec("scripts/bench", &["--smoke"]);
    }

    #[test]
    #[ignore = "needs root"]
    fn bench_pool() {
        exec("scripts/bench", &["pool", "--smoke"]);
    }

    #[test]
    #[ignore = "needs root, Git and the crates' registry"]
    fn cargo_install() {
        exec("integration/suites/cargo/install", &[]);
    }

    #[test]
    #[ignore = "needs root, to switch to another user"]
    fn cargo_test() {
        exec("integration/suites/cargo/test", &[]);
    }

    #[test]
    #[ignore = "needs root and micromamba"]
    fn clients() {
        exec("integration/suites/docker/tests/parity/clients/test", &[]);
    }

    #[test]
    #[ignore = "needs root"]
    fn demo_on_debian_13_and_beside_docker() {
        exec("integration/suites/demo/debian-13", &[]);
    }

    #[test]
    #[ignore = "needs root and Traefik"]
    fn django() {
        exec("integration/suites/django/test", &[]);
    }

    #[test]
    #[ignore = "needs buf"]
    fn formats() {
        exec("integration/suites/formats/test", &[]);
    }

    #[test]
    #[ignore = "needs root"]
    fn from_compose() {
        exec("integration/suites/from-compose/test", &[]);
    }

    #[test]
    #[ignore = "needs rustup and Zig"]
    fn laptop() {
        exec("integration/suites/laptop/test", &[]);
    }

    #[test]
    #[ignore = "needs root and Git's history"]
    fn last_release() {
        exec("integration/suites/last-release/test", &[]);
    }

    #[test]
    #[ignore = "needs root"]
    fn libraries() {
        exec("integration/suites/docker/libraries/run", &[]);
    }

    #[test]
    #[ignore = "needs root"]
    fn package() {
        exec("integration/vm/test", &["--containers"]);
    }

    #[test]
    #[ignore = "needs root"]
    fn provider() {
        exec("integration/suites/provider/test", &[]);
    }

    #[test]
    #[ignore = "needs root"]
    fn published_compose_files() {
        exec("integration/suites/docker/published/run", &[]);
    }

    #[test]
    #[ignore = "needs root"]
    fn published_env_files() {
        exec("integration/suites/docker/published/run", &["--env-files"]);
    }

    #[test]
    #[ignore = "needs root"]
    fn published_sequences() {
        exec("integration/suites/docker/published/run", &["--sequences"]);
    }

    #[test]
    #[ignore = "needs root"]
    fn rehearsals() {
        exec("integration/suites/rehearsals/test", &[]);
    }

    #[test]
    #[ignore = "needs root and micromamba"]
    fn servers() {
        exec("integration/suites/servers/test", &[]);
    }

    #[test]
    #[ignore = "needs root"]
    fn volume_log() {
        exec("integration/suites/volume-log/test", &[]);
    }

    #[test]
    #[ignore = "needs root and Traefik"]
    fn tutorial() {
        exec("integration/suites/tutorial/test", &[]);
    }

    #[test]
    #[ignore = "needs root"]
    fn quickstart() {
        exec("integration/vm/test", &["--containers", "quickstart"]);
    }

    #[test]
    #[ignore = "needs root and Traefik"]
    fn recording() {
        exec("integration/suites/tutorial/test", &["--record", "/dev/null"]);
    }

    #[test]
    #[ignore = "needs root"]
    fn upgrade() {
        exec("integration/suites/upgrade/test", &[]);
    }
}

/// In no tier: these only run when their suite is named.
mod manual {
    use super::exec;

    #[test]
    #[ignore = "needs root and Traefik"]
    fn host_loss() {
        exec("integration/suites/host-loss/test", &[]);
    }

    #[test]
    #[ignore = "needs root and QEMU"]
    fn vm() {
        exec("integration/vm/test", &[]);
    }
}
