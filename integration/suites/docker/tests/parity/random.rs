//! Random sequences of the steps in `random.txt`.

use std::env;

use docker_test::Release;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use regex::{Captures, Regex};

use crate::case::{self, Block, Case, STEP_SEPARATOR};
use crate::daemon::Pair;
use crate::diff::Difference;
use crate::on_purpose::OnPurpose;

const STEPS: usize = 40;
/// Maximum number of shorter sequences that are played after a failure.
const MAX_SHRINK_RUNS: usize = 60;

/// Draws lines, and in each line one alternative of each `((A|B))`.
fn draw(lines: &[&str], seed: u64) -> Vec<String> {
    let mut random = StdRng::seed_from_u64(seed);
    let choice = Regex::new(r"\(\((.*?)\)\)").unwrap();
    let mut draw_line = |_| {
        let line = lines[random.random_range(0..lines.len())];
        let choose = |found: &Captures<'_>| {
            let alternatives: Vec<&str> = found[1].split('|').collect();
            alternatives[random.random_range(0..alternatives.len())].to_owned()
        };
        choice.replace_all(line, choose).into_owned()
    };
    (0..STEPS).map(&mut draw_line).collect()
}

/// Removes ever smaller runs of lines as long as the sequence still fails.
fn shrink(mut lines: Vec<String>, mut fails: impl FnMut(&[String]) -> bool) -> Vec<String> {
    let mut size = lines.len().div_ceil(2);
    let mut runs = 0;
    while size > 0 {
        let mut end = lines.len();
        while end > 0 && runs < MAX_SHRINK_RUNS {
            let start = end.saturating_sub(size);
            let shorter = [&lines[..start], &lines[end..]].concat();
            runs += 1;
            if fails(&shorter) {
                lines = shorter;
            }
            end = start;
        }
        size /= 2;
    }
    lines
}

fn first_unlisted(pair: &Pair, on_purpose: &OnPurpose, lines: &[String]) -> Option<Difference> {
    let steps = lines.iter().flat_map(|line| line.split(STEP_SEPARATOR)).map(str::to_owned);
    let case = Case { name: "random".to_owned(), steps: steps.collect() };
    let differences = pair.compare(&[&Block { is_long: false, cases: vec![case] }]);
    differences.into_iter().find(|it| !on_purpose.has(it))
}

#[test]
fn shrinking_keeps_only_the_lines_that_fail_together() {
    let lines = (0..STEPS).map(|number| number.to_string()).collect();

    let has = |lines: &[String], wanted| lines.iter().any(|line| line == wanted);
    let shortest = shrink(lines, |lines| has(lines, "7") && has(lines, "31"));

    assert_eq!(shortest, ["7", "31"]);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn random_sequences_get_the_answers_of_docker() {
        let number = |name| env::var(name).ok().map(|it| it.parse::<u64>().unwrap());
        let first = number("SWARM_PARITY_SEED").unwrap_or_else(|| rand::random::<u32>().into());
        let text = crate::read("random.txt");
        let on_purpose = OnPurpose::read();
        let lines: Vec<&str> = case::lines(&text).collect();
        let pair = Pair::start(Release::Stable);

        for seed in first..first + number("SWARM_PARITY_SEQUENCES").unwrap_or(2) {
            println!("SWARM_PARITY_SEED={seed}");
            let sequence = draw(&lines, seed);
            let Some(mut found) = first_unlisted(&pair, &on_purpose, &sequence) else { continue };
            println!("{}", found.text);
            let place = found.place().to_owned();
            let shortest = shrink(sequence, |shorter| {
                let again =
                    first_unlisted(&pair, &on_purpose, shorter).filter(|it| it.place() == place);
                again.map(|again| found = again).is_some()
            });
            panic!("{}\nas a case:\nseed-{seed}: {}", found.text, shortest.join(STEP_SEPARATOR));
        }
    }
}
