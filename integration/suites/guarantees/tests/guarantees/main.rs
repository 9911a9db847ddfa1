//! The judge of `docs/concepts/guarantees.md`. `README.md` says how to run and extend it.
//!
//! The [`operator`] draws a [`script`], and the [`judge`] runs it on [`hosts`]. The checks are in
//! [`data`], [`writers`], [`releases`], [`pulls`], [`plans`], [`outcomes`], [`alerts`], [`forecasts`], [`isolation`],
//! [`undo`], [`space`], [`remedies`], [`rehearsals`] and [`healing`]. They read only the output of commands, the alerts,
//! the disks and the reports of the [`witnesses`].

#![cfg(test)]

mod actions;
mod alerts;
mod checkout;
mod data;
mod faults;
mod forecasts;
mod healing;
mod hosts;
mod images;
mod isolation;
mod judge;
mod long;
mod members;
mod operator;
mod outcomes;
mod plans;
mod project;
mod pulls;
mod registry;
mod rehearsals;
mod releases;
mod remedies;
mod scene;
mod script;
mod service;
mod shrink;
mod space;
mod stack;
mod stops;
mod undo;
mod unrecorded;
mod violation;
mod witnesses;
mod writers;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use testkit::Wait;

use script::Script;

/// Polls until `look` succeeds. Returns its last error after the limit.
fn within<T, E>(limit: Duration, look: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    Wait::at_most(limit).every(limit / 200).slowing_to(limit / 20).poll(look)
}

/// Whether a text has this name as a whole word: `shop_db.1` names `shop_db`, and `shop_db2` doesn't.
fn names(text: &str, name: &str) -> bool {
    let is_part = |it: char| it.is_alphanumeric() || "_-".contains(it);
    text.match_indices(name).any(|(start, _)| {
        !text[..start].ends_with(is_part) && !text[start + name.len()..].starts_with(is_part)
    })
}

/// The scripts in a folder of this package.
fn scripts(folder: &str) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder)).unwrap();
    entries.map(|it| it.unwrap().path()).filter(|it| it.is_file()).collect()
}

/// Runs scripts. None may show a violation.
fn replay(paths: impl IntoIterator<Item = PathBuf>) {
    let mut errors = Vec::new();
    for path in paths {
        let text = fs::read_to_string(&path).unwrap();
        let name = path.display();
        println!("script {name}");
        let findings = judge::run(&Script::parse(&text), None).findings;
        errors.extend(findings.iter().map(|it| format!("{name}: {}", it.violation)));
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
#[ignore = "needs root"]
fn short_scripts_keep_the_guarantees() {
    match std::env::var_os("SWARM_JUDGE_SCRIPT") {
        Some(path) => replay([path.into()]),
        None => replay(scripts("scripts")),
    }
}

#[test]
fn each_script_parses() {
    for path in &scripts("scripts") | &scripts("scripts/long") {
        assert!(!Script::parse(&fs::read_to_string(path).unwrap()).steps.is_empty());
    }
}

#[test]
fn each_long_script_has_a_test() {
    let replayed = long::recorded::TESTS.iter().copied().map(long::recorded::path);

    assert_eq!(BTreeSet::from_iter(replayed), scripts("scripts/long"));
}
