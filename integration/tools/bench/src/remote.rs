//! `service ls` of a user with a context, against the same command on the manager's socket.

use std::process::Command;
use std::time::Instant;

use node_test::{Node, Ran, program};

use crate::control::ADDRESS;
use crate::figure::{note, spread};
use crate::{Effort, Outcome};

pub(crate) fn run(effort: Effort) -> Outcome {
    let (services, rounds) = match effort {
        Effort::Full => (20, 101),
        Effort::Smoke => (1, 1),
    };
    let node = Node::founded();
    let home = tempfile::tempdir()?;
    for at in 0..services {
        let line = format!("service create -d --no-resolve-image --replicas 0 --name s{at} web:1");
        let _ = node.swarm(&Vec::from_iter(line.split(' '))).ok();
    }
    let token = node.swarm(&["user", "create", "-q", "ann", "--role", "viewer", "--all-stacks"]);
    let socket = node.socket();
    // Returns the milliseconds of a command.
    let time = |line: &str| -> std::io::Result<f64> {
        let mut command = Command::new(program());
        command.args(line.split(' ')).env_clear().env("HOME", home.path());
        if !line.contains("context") {
            command.env("SWARM_SOCKET", &socket);
        }
        let start = Instant::now();
        let output = command.output()?;
        let took = start.elapsed();
        let _ = Ran::new(line.to_owned(), &output).ok();
        Ok(took.as_secs_f64() * 1e3)
    };
    let runs: std::io::Result<Vec<(f64, f64)>> = node.netns().run(|| {
        time(&format!("context create prod --token {} {ADDRESS}", token.ok()))?;
        (0..rounds).map(|_| Ok((time("service ls")?, time("--context prod service ls")?))).collect()
    });

    let runs = runs?;
    let column = |pick: fn(&(f64, f64)) -> f64| Vec::from_iter(runs.iter().map(pick));
    note(format_args!("remote: n = {rounds} in turns, {services} services, over loopback"));
    spread("service_ls_local", &mut column(|it| it.0), "ms");
    spread("service_ls_remote_with_handshake", &mut column(|it| it.1), "ms");
    spread("service_ls_remote_to_local", &mut column(|it| it.1 / it.0), "x");
    Ok(())
}
