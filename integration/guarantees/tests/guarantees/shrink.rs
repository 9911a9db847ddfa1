//! Makes a failing script shorter, by delta debugging.

use std::time::Instant;

use crate::judge::Finding;
use crate::script::Script;

/// Returns the shortest part of the script that still `fails`, as far as it gets until the deadline.
pub(crate) fn shrink(
    script: &Script,
    finding: &Finding,
    deadline: Instant,
    fails: impl Fn(&Script) -> bool,
) -> Script {
    let mut best = script.clone();
    best.steps.truncate(finding.position + 1);
    let attempt = |best: &mut Script, keep: &dyn Fn(usize, Option<&str>) -> bool| {
        let kept = best.steps.iter().enumerate().filter(|(index, it)| keep(*index, it.stack()));
        let shorter = Script { shape: best.shape, steps: kept.map(|it| it.1.clone()).collect() };
        let is_better =
            shorter.steps.len() < best.steps.len() && Instant::now() < deadline && fails(&shorter);
        if is_better {
            *best = shorter;
        }
        is_better
    };
    // Most violations need neither the other stacks nor the faults.
    let own = finding.stack.as_deref();
    let _ = attempt(&mut best, &|_, stack| stack == own)
        || attempt(&mut best, &|_, stack| stack == own || stack.is_none());
    let mut size = best.steps.len();
    while size > 1 {
        size = size.div_ceil(2);
        for start in (0..best.steps.len()).step_by(size).rev() {
            attempt(&mut best, &|index, _| !(start..start + size).contains(&index));
        }
    }
    best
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
