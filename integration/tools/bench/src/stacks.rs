//! Reading compose files, and the deploy of an unchanged stack on three managers.

use std::time::Instant;

use netns_test::Cluster;

use crate::figure::{note, spread};
use crate::{Effort, Outcome, library};

pub(crate) fn run(effort: Effort) -> Outcome {
    library::compose(effort)?;
    let (managers, services, rounds) = match effort {
        Effort::Full => (3, 50, 11),
        Effort::Smoke => (1, 2, 1),
    };
    let cluster = Cluster::of(managers, 0);
    cluster.load_image();
    let service = "{image: 'busybox:test', command: sleep 100000, stop_signal: SIGKILL, \
                   deploy: {update_config: {monitor: 1ms}}}";
    let lines: Vec<String> = (1..=services).map(|at| format!("  s{at}: {service}\n")).collect();
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, format!("services:\n{}", lines.concat()))?;
    let path = file.path().to_string_lossy();
    let deploy = ["stack", "deploy", "--resolve-image", "never", "-c", &path, "s"];
    let up = ["up", "--file", &path, "--project-name", "u"];
    note(format_args!("stacks: n = {rounds}, {services} services, {managers} managers"));
    for (figure, command) in [("stack_deploy_unchanged", &deploy[..]), ("up_unchanged", &up[..])] {
        let _ = cluster.swarm("m1", command).ok();
        let mut took = Vec::new();
        for _ in 0..rounds {
            let start = Instant::now();
            let ran = cluster.swarm("m1", command);
            took.push(start.elapsed().as_secs_f64());
            if !ran.stderr.contains("is up to date") {
                return Err(format!("the stack is not unchanged: {ran}").into());
            }
        }
        spread(figure, &mut took, "s");
    }
    Ok(())
}
