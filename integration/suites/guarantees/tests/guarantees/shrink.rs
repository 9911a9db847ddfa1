//! Makes a failing script shorter, by delta debugging.

use std::thread;
use std::time::Instant;

use crate::judge::Finding;
use crate::script::{Script, Step};

/// Clusters at once. A run mostly waits, such as for 75 s before a service counts as down.
const PARALLEL_RUNS: usize = 3;

/// Returns the shortest part of the script that still `fails`, as far as it gets until the deadline.
pub(crate) fn shrink(
    script: &Script,
    finding: &Finding,
    deadline: Instant,
    fails: impl Fn(&Script) -> bool + Sync,
) -> Script {
    let shortest = |best: Script, candidates: Vec<Script>| {
        let len = best.steps.len();
        let is_in_time = || Instant::now() < deadline;
        // Ignore a run that ends after the deadline: its interrupted commands are reported as hung.
        let is_better =
            |it: &Script| it.steps.len() < len && is_in_time() && fails(it) && is_in_time();
        thread::scope(|scope| {
            let start = |it| scope.spawn(|| Some(it).filter(is_better));
            let runs: Vec<_> = candidates.into_iter().map(start).collect();
            let failed = runs.into_iter().filter_map(|it| it.join().unwrap());
            failed.min_by_key(|it| it.steps.len()).unwrap_or(best)
        })
    };
    let whole = subset(script, |index, _| index <= finding.position);
    // Most violations need no other stack. The third guess keeps the first deploy of each other stack,
    // because their tasks affect where the scheduler places the failing task.
    let is_own = |step: &Step| step.stack() == finding.stack.as_deref();
    let has_deployed = |index, step: &Step| {
        whole.steps[..index].iter().any(|it| it.stack() == step.stack() && it.command().is_some())
    };
    let guesses = vec![
        subset(&whole, |_, it| is_own(it)),
        subset(&whole, |_, it| is_own(it) || it.stack().is_none()),
        subset(&whole, |index, it| is_own(it) || it.stack().is_none() || !has_deployed(index, it)),
    ];
    let mut best = shortest(whole, guesses);
    let mut size = best.steps.len().div_ceil(PARALLEL_RUNS);
    while size > 0 {
        let before = best.steps.len();
        let starts: Vec<_> = (0..before).step_by(size).collect();
        for starts in starts.rchunks(PARALLEL_RUNS) {
            let without =
                |&start| subset(&best, |index, _| !(start..start + size).contains(&index));
            let candidates = starts.iter().map(without).collect();
            best = shortest(best, candidates);
        }
        if size > 1 || best.steps.len() == before {
            size /= 2;
        }
    }
    best
}

fn subset(script: &Script, keep: impl Fn(usize, &Step) -> bool) -> Script {
    let steps = script.steps.iter().enumerate().filter(|(index, it)| keep(*index, it));
    Script { shape: script.shape, steps: steps.map(|it| it.1.clone()).collect() }
}

#[test]
fn shrinking_keeps_only_the_steps_of_the_failure() {
    let hosts = "hosts managers=1 workers=0 mtu=1500\n";
    let script = Script::parse(&format!(
        "{hosts}a: set db\nb: set db\na: swarm up\ndrain m1\nheal\na: swarm down\na: crash db"
    ));
    let violation = crate::violation::Violation::new("G1/rows-lost", "");
    let finding = Finding { violation, stack: Some("a".into()), position: 5, steps: 6 };
    let needed = "a: set db\ndrain m1\na: swarm down\n";
    let fails = |script: &Script| needed.lines().all(|it| script.to_string().contains(it));

    let shrunk = shrink(&script, &finding, Instant::now() + node_test::DEADLINE, fails);
    let late = shrink(&script, &finding, Instant::now(), |_| unreachable!());

    assert_eq!(shrunk.to_string(), format!("{hosts}{needed}"));
    assert_eq!(late.steps.len(), 6);
}
