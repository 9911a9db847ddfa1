//! Sends the same calls to Swarm and to a real Docker Engine, and compares the answers.
//!
//! The cases are the text files in `cases/`; they hold no expected values. `README.md` describes their
//! steps and the settings of a run. A difference fails the suite unless `on-purpose.txt` has it.

#![cfg(test)]

mod case;
mod daemon;
mod diff;
mod documentation;
mod http;
mod mask;
mod on_purpose;
mod random;
mod session;

use std::path::{Path, PathBuf};
use std::{env, fs};

use docker_test::Release;
use regex::Regex;

use crate::case::Block;
use crate::daemon::Pair;
use crate::on_purpose::OnPurpose;

/// The file with the cases for [`Release::Newer`].
const NEWER: &str = "newer/";
/// The file with the cases that build. Other cases would see the builder's image and its cache.
const BUILDS: &str = "builds/";
/// The file with the cases of real clients, which need programs from conda-forge and PyPI.
const CLIENTS: &str = "clients/";

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/parity").join(name)
}

fn read(name: &str) -> String {
    fs::read_to_string(file(name)).unwrap_or_else(|why| panic!("read {name}: {why}"))
}

fn is_set(variable: &str) -> bool {
    env::var(variable).is_ok_and(|value| value == "1")
}

/// The blocks of this run; those of the fast part come first.
fn selected() -> Vec<Block> {
    let wanted = env::var("SWARM_PARITY").ok().map(|pattern| Regex::new(&pattern).unwrap());
    let mut blocks = case::read_all(&file("cases"));
    blocks.retain(|block| match &wanted {
        Some(wanted) => block.cases.iter().any(|case| wanted.is_match(&case.name)),
        None if block.cases[0].name.starts_with(CLIENTS) => false,
        None => !block.is_long || is_set("SWARM_PARITY_LONG"),
    });
    blocks.sort_by_key(|block| block.is_long);
    assert!(!blocks.is_empty(), "SWARM_PARITY matches no case");
    blocks
}

#[test]
#[ignore = "needs root"]
fn cases_get_the_answers_of_docker() {
    let blocks = selected();
    let on_purpose = OnPurpose::read();

    let (newer, stable): (Vec<&Block>, Vec<&Block>) =
        blocks.iter().partition(|block| block.cases[0].name.starts_with(NEWER));
    let (builds, stable): (Vec<&Block>, Vec<&Block>) =
        stable.into_iter().partition(|block| block.cases[0].name.starts_with(BUILDS));
    let mut differences = Vec::new();
    if !builds.is_empty() {
        differences.extend(Pair::start(Release::Stable).with_builder().compare(&builds));
    }
    for (release, blocks) in [(Release::Stable, stable), (Release::Newer, newer)] {
        if !blocks.is_empty() {
            differences.extend(Pair::start(release).compare(&blocks));
        }
    }

    let cases = blocks.iter().flat_map(|block| &block.cases);
    let ran: Vec<&str> = cases.map(|case| case.name.as_str()).collect();
    let unlisted: Vec<_> = differences.iter().filter(|it| !on_purpose.has(it)).collect();
    let report = diff::report(&unlisted) + &on_purpose.stale(&ran, &differences);
    println!("{} cases, {} differences, {} unlisted", ran.len(), differences.len(), unlisted.len());
    assert!(report.is_empty(), "Swarm's value != Docker's value:\n{report}");
}
