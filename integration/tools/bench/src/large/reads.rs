//! What users and monitoring read: lists, the page and the metrics.

use std::process::Command;
use std::time::Instant;

use node_test::Node;

use crate::agents::METRICS;
use crate::agents::simulated::Failure;
use crate::figure::{figure, millis, spread};

/// Reads of each kind.
const RUNS: usize = 3;
/// How long a page may take, in seconds.
const DEADLINE: &str = "20";

pub(super) fn measure(node: &Node) -> Result<(), Failure> {
    for (name, words) in [
        ("service_ls", ["service", "ls"].as_slice()),
        ("node_ls", &["node", "ls"]),
        ("service_ps", &["service", "ps", "s2"]),
        ("volume_ls", &["volume", "ls"]),
    ] {
        time(name, &mut node.command(words))?;
    }
    time("metrics", &mut curl(&format!("http://127.0.0.1:{METRICS}/metrics")))?;

    let link = output(&mut node.command(&["ui", "--print"]))?;
    let (origin, token) = link.trim().split_once("/login#").ok_or("`swarm ui` gave no link")?;
    let cookies = node.dir().join("cookies");
    let mut login = curl(&format!("{origin}/login"));
    login.args(["--request", "POST", "--cookie-jar"]).arg(&cookies);
    login.arg("--header").arg(format!("Origin: {origin}"));
    output(login.arg("--header").arg(format!("Authorization: Bearer {token}")))?;
    for (name, path) in [
        ("page_overview", "/"),
        ("page_nodes", "/nodes"),
        ("page_service", "/services/s2"),
        ("page_largest_service", "/services/s0"),
    ] {
        time(name, curl(&format!("{origin}{path}")).arg("--cookie").arg(&cookies))?;
    }
    Ok(())
}

/// The sum of the running tasks in the metrics.
pub(super) fn running_tasks() -> Result<u64, Failure> {
    let page = output(&mut curl(&format!("http://127.0.0.1:{METRICS}/metrics")))?;
    let line = page.lines().find_map(|it| it.strip_prefix("swarm_tasks{state=\"running\"} "));
    Ok(line.unwrap_or("0").parse()?)
}

fn time(name: &str, command: &mut Command) -> Result<(), Failure> {
    let mut runs = Vec::new();
    let mut size = 0;
    for _ in 0..RUNS {
        let start = Instant::now();
        size = output(command).map_err(|error| format!("{name}: {error}"))?.len();
        runs.push(millis(start.elapsed()));
    }
    spread(&format!("large_{name}"), &mut runs, "ms");
    figure(&format!("large_{name}_size"), size as f64 / 1e3, "kB");
    Ok(())
}

fn curl(address: &str) -> Command {
    let mut command = Command::new("curl");
    command.args(["--silent", "--show-error", "--fail", "--insecure", "--noproxy", "*"]);
    command.args(["--max-time", DEADLINE, address]);
    command
}

fn output(command: &mut Command) -> Result<String, Failure> {
    let output = command.output()?;
    if output.status.success() {
        Ok(String::from_utf8(output.stdout)?)
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned().into())
    }
}
