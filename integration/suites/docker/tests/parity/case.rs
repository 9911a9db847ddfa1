//! Reads the files of cases.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// One line of a file.
#[derive(Clone, Debug)]
pub(crate) struct Case {
    /// `FILE/NAME`.
    pub(crate) name: String,
    pub(crate) steps: Vec<String>,
}

/// A case that starts on empty daemons, and the indented cases that continue it.
#[derive(Clone, Debug)]
pub(crate) struct Block {
    pub(crate) is_long: bool,
    pub(crate) cases: Vec<Case>,
}

pub(crate) const STEP_SEPARATOR: &str = " ;; ";

/// The lines that are neither empty nor comments.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.trim().is_empty() && !line.trim_start().starts_with('#'))
}

pub(crate) fn read_all(folder: &Path) -> Vec<Block> {
    let files: BTreeSet<_> = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path()).collect();
    let parse_file = |path: &Path| {
        parse(path.file_stem().unwrap().to_str().unwrap(), &fs::read_to_string(path).unwrap())
    };
    let blocks: Vec<Block> = files.iter().flat_map(|path| parse_file(path)).collect();
    let mut names = BTreeSet::new();
    for case in blocks.iter().flat_map(|block| &block.cases) {
        assert!(names.insert(&case.name), "two cases have the name {}", case.name);
    }
    blocks
}

fn parse(file: &str, text: &str) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    for line in lines(text) {
        let (head, steps) = line.split_once(": ").unwrap_or_else(|| panic!("no name: {line}"));
        let name = format!("{file}/{}", head.trim_start().trim_start_matches("long "));
        let case = Case { name, steps: steps.split(STEP_SEPARATOR).map(str::to_owned).collect() };
        match blocks.last_mut() {
            Some(block) if line.starts_with(' ') => block.cases.push(case),
            _ => blocks.push(Block { is_long: head.starts_with("long "), cases: vec![case] }),
        }
    }
    blocks
}
