//! The long tier: random scripts, the slow recorded ones, and databases under cuts.

mod cuts;
pub(crate) mod recorded;

use std::time::{Duration, Instant};

use crate::judge::{self, Finding};
use crate::operator;
use crate::script::Script;
use crate::shrink::shrink;

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

#[test]
#[ignore = "needs root"]
fn random_operator_breaks_no_guarantee() {
    let first = setting("SWARM_JUDGE_SEED").unwrap_or_else(|| rand::random_range(0..1_000_000_000));
    let end = Instant::now() + Duration::from_secs(setting("SWARM_JUDGE_SECONDS").unwrap_or(60));
    let mut steps = 0;
    let mut commands = 0;
    let mut unsuccessful = 0;
    let mut summary = String::new();
    let mut earliest = None;

    for seed in (first..).take_while(|it| *it == first || Instant::now() < end) {
        println!("seed {seed}");
        let script = operator::draw(seed);
        let outcome = judge::run(&script, None);
        for finding in outcome.findings {
            let step = steps + finding.steps;
            let name = finding.violation.to_string();
            let line = format!("seed {seed}, step {step}: {}\n", name.lines().next().unwrap());
            print!("{line}");
            summary += &line;
            earliest.get_or_insert((seed, script.clone(), finding));
        }
        steps += outcome.steps;
        commands += outcome.commands;
        unsuccessful += outcome.unsuccessful;
        println!("{steps} steps so far; {unsuccessful} of {commands} commands did not exit with 0");
    }

    println!("{summary}");
    if let Some((seed, script, finding)) = earliest {
        panic!("seed {seed}: {}\n{}", finding.violation, shortest(&script, &finding));
    }
    assert!(unsuccessful * 2 < commands, "most commands were refused or failed");
}

fn shortest(script: &Script, finding: &Finding) -> Script {
    // The steps that run at the deadline need up to two more minutes.
    let seconds = setting("SWARM_JUDGE_SHRINK_SECONDS").unwrap_or(480);
    let deadline = Instant::now() + Duration::from_secs(seconds);
    shrink(script, finding, deadline, |shorter| {
        let mut violations =
            judge::run(shorter, Some(deadline)).findings.into_iter().map(|it| it.violation);
        violations.any(|it| it.check == finding.violation.check)
    })
}
