//! Generates `docs/reference/faults.md` from the tables.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;

use super::{Entry, TABLES};

fn row(entry: &Entry) -> String {
    let Entry { code, meaning, fields, .. } = entry;
    let meaning = meaning.concat().trim().replace('|', "\\|");
    let fields = Vec::from_iter(fields.iter().map(|field| format!("`{field}`"))).join(", ");
    format!("| `{code}` | {meaning} | {fields} |")
}

#[test]
fn documentation_lists_each_fault() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/faults.md");
    let written = std::fs::read_to_string(&path).unwrap();
    let mut expected = written.split("\n## ").next().unwrap().to_owned();
    for (heading, entries) in TABLES {
        writeln!(expected, "\n## {heading}\n\n| code | meaning | details |\n|---|---|---|")
            .unwrap();
        entries.iter().for_each(|entry| writeln!(expected, "{}", row(entry)).unwrap());
    }
    match std::env::var_os("SWARM_WRITE_DOCS") {
        Some(_) => std::fs::write(&path, &expected).unwrap(),
        None => assert_eq!(written, expected, "run this test with SWARM_WRITE_DOCS=1"),
    }
}

/// A reader sees only the code, and not the table that it came from.
#[test]
fn codes_are_unique_and_explained() {
    let mut seen = BTreeSet::new();
    for Entry { code, meaning, .. } in TABLES.iter().flat_map(|(_, entries)| *entries) {
        assert!(seen.insert(code), "{code} is declared twice");
        assert!(code.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'_')), "{code}");
        assert!(!meaning.is_empty(), "{code} has no doc comment");
    }
}

#[test]
fn every_table_is_listed() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/fault");
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let code: String = files.filter_map(|file| std::fs::read_to_string(file).ok()).collect();

    let declared = code.lines().filter(|line| *line == "faults! {").count();

    assert_eq!(TABLES.len(), declared, "add the table to fault::TABLES");
}

/// Managers decode a stored fault by its code, and hash it with their own wording. With other words than the last
/// release, they would refuse its backups, and stop beside its managers. `scripts/formats --record` adds new codes.
#[test]
fn released_faults_keep_their_wording() {
    let path =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../integration/suites/formats/faults.txt");
    let line = |entry: &Entry| {
        let letters = entry.wording.bytes().filter(|it| !it.is_ascii_whitespace() && *it != b'\\');
        let sum = letters.fold(0_u32, |sum, it| sum.wrapping_mul(31).wrapping_add(it.into()));
        format!("{} {sum:08x}", entry.code)
    };
    let current = BTreeSet::from_iter(TABLES.iter().flat_map(|(_, entries)| *entries).map(line));
    let released = std::fs::read_to_string(&path).unwrap();

    let reworded = Vec::from_iter(released.lines().filter(|it| !current.contains(*it)));

    assert_eq!(reworded, [""; 0], "keep these rows, or give the new wording a new code");
    if std::env::var_os("SWARM_RECORD_FAULTS").is_some() {
        std::fs::write(&path, Vec::from_iter(current).join("\n") + "\n").unwrap();
    }
}
