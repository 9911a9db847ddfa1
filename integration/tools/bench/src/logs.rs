//! A search of the log of one task, against `grep` on a file with the same lines. Both read from the page cache.

use std::fs::File;
use std::process::Command;
use std::time::{Duration, Instant};

use node_test::Node;

use crate::figure::{figure, millis, note, spread};
use crate::process::{peak_resident, reset_peak, resident};
use crate::{Effort, Outcome, Result};

/// Lines of 100 bytes in 10 MB. One more line with a match follows each such block.
const BLOCK: &str = r#"seq 100000 | awk '{ printf "2030-01-31T12:00:00Z INFO request %06d GET /products/%05d?page=2 status=200 bytes=5120 took=012ms\n", $1, $1 * 7919 % 99991 }'"#;
const PATTERNS: [(&str, &str); 2] = [("word", "Traceback"), ("regex", "Traceback|status=5[0-9]+")];

pub(crate) fn run(effort: Effort) -> Outcome {
    let (runs, blocks) = if effort == Effort::Full { (5, 100) } else { (1, 2) };
    let node = Node::ready();
    let script = format!(
        "{BLOCK} >/block; for i in $(seq {blocks}); do cat /block; echo Traceback $i; done"
    );
    let job = "service create --name loud --mode replicated-job --log-driver local --log-opt max-file=99 busybox:test sh -c";
    let _ = node.swarm(&Vec::from_iter(job.split(' ').chain([script.as_str()]))).ok();
    let plain = node.dir().join("plain.log");
    node.command(&["logs", "--raw", "loud"]).stdout(File::create(&plain)?).status()?;
    note(format_args!("logs: {} MB, n = {runs}", plain.metadata()?.len() / 1_000_000));

    reset_peak(node.pid())?;
    let before = resident(node.pid())?;
    for (name, pattern) in PATTERNS {
        let mut ours = vec![];
        let mut greps = vec![];
        let mut ratios = vec![];
        for _ in 0..runs {
            let mut grep = Command::new("grep");
            let grep = time(grep.env("LC_ALL", "C").args(["-E", pattern]).arg(&plain), blocks)?;
            let search = time(&mut node.command(&["logs", "--grep", pattern, "loud"]), blocks)?;
            ours.push(millis(search));
            greps.push(millis(grep));
            ratios.push(search.div_duration_f64(grep));
        }
        spread(&format!("log_search_{name}"), &mut ours, "ms");
        spread(&format!("log_search_{name}_grep"), &mut greps, "ms");
        spread(&format!("log_search_{name}_to_grep"), &mut ratios, "ratio");
    }
    let growth = u32::try_from(peak_resident(node.pid())?.saturating_sub(before) >> 10)?;
    figure("log_search_daemon_growth", f64::from(growth) / 1024.0, "MiB");
    Ok(())
}

/// Runs a search, which must find that many lines.
fn time(search: &mut Command, matches: usize) -> Result<Duration> {
    let began = Instant::now();
    let output = search.output()?;
    let took = began.elapsed();
    match String::from_utf8_lossy(&output.stdout).lines().count() {
        found if found == matches => Ok(took),
        found => Err(format!("{search:?} found {found} of {matches} lines").into()),
    }
}
