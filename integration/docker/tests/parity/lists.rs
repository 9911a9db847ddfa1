//! The differences that do not fail the suite: those on purpose, and known faults.
//!
//! Each entry names one case that shows it. The entry is stale if that case ran and no difference matched.

use std::collections::BTreeSet;
use std::fs;

use regex::Regex;

use crate::case;
use crate::diff::Difference;

const FAULTS: &str = "known-faults.txt";
const FAULTS_HEAD: &str = "\
# Differences from Docker that are faults and not yet fixed: CASE: CALL PATH: SWARM != DOCKER
# Each line matches only this exact text. `SWARM_PARITY_WRITE=1` writes the file; review what it adds.
";

pub(crate) struct Lists {
    /// Why Swarm differs on purpose, as Markdown.
    pub(crate) reasons: Vec<String>,
    /// A case, and a pattern for the start of a difference.
    on_purpose: Vec<(String, Regex)>,
    pub(crate) faults: Vec<Difference>,
}

fn entry(line: &str) -> Difference {
    let (case, text) =
        line.trim_start().split_once(": ").unwrap_or_else(|| panic!("no case: {line}"));
    Difference { case: case.to_owned(), text: text.to_owned() }
}

impl Lists {
    pub(crate) fn read() -> Self {
        let (on_purpose, faults) = (crate::read("on-purpose.txt"), crate::read(FAULTS));
        let (patterns, reasons): (Vec<&str>, Vec<&str>) =
            case::lines(&on_purpose).partition(|line| line.starts_with(' '));
        let compile = |it: Difference| (it.case, Regex::new(&format!("^(?:{})", it.text)).unwrap());
        Self {
            reasons: reasons.into_iter().map(str::to_owned).collect(),
            on_purpose: patterns.into_iter().map(entry).map(compile).collect(),
            faults: case::lines(&faults).map(entry).collect(),
        }
    }

    /// The cases that the entries name.
    pub(crate) fn cases(&self) -> impl Iterator<Item = &String> {
        self.on_purpose.iter().map(|(case, _)| case).chain(self.faults.iter().map(|it| &it.case))
    }

    fn is_on_purpose(&self, difference: &Difference) -> bool {
        self.on_purpose.iter().any(|(_, pattern)| pattern.is_match(&difference.text))
    }

    pub(crate) fn has(&self, difference: &Difference) -> bool {
        self.faults.iter().any(|it| it.text == difference.text) || self.is_on_purpose(difference)
    }

    /// A line for each stale entry.
    pub(crate) fn stale(&self, ran: &[&str], differences: &[Difference]) -> String {
        let texts: BTreeSet<&str> = differences.iter().map(|it| it.text.as_str()).collect();
        let on_purpose = self.on_purpose.iter().filter(|(case, pattern)| {
            ran.contains(&case.as_str()) && !texts.iter().any(|text| pattern.is_match(text))
        });
        let faults = self.faults.iter();
        let faults = faults.filter(|it| ran.contains(&&*it.case) && !texts.contains(&*it.text));
        let on_purpose =
            on_purpose.map(|(case, it)| format!("stale in on-purpose.txt: {case}: {it}\n"));
        let faults = faults.map(|it| format!("stale in {FAULTS}: {}: {}\n", it.case, it.text));
        on_purpose.chain(faults).collect()
    }

    /// Replaces the known faults of the cases that ran, also in the file.
    pub(crate) fn record_faults(&mut self, ran: &[&str], differences: &[Difference]) {
        self.faults.retain(|fault| !ran.contains(&fault.case.as_str()));
        for difference in differences {
            if !self.has(difference) {
                self.faults.push(difference.clone());
            }
        }
        self.faults.sort_by(|one, other| one.text.cmp(&other.text));
        let lines: String =
            self.faults.iter().map(|it| format!("{}: {}\n", it.case, it.text)).collect();
        fs::write(crate::file(FAULTS), FAULTS_HEAD.to_owned() + &lines).unwrap();
        crate::documentation::write(self);
    }
}

#[test]
fn entries_name_cases_that_exist() {
    let blocks = case::read_all(&crate::file("cases"));
    let names: BTreeSet<&String> =
        blocks.iter().flat_map(|it| &it.cases).map(|it| &it.name).collect();

    let lists = Lists::read();

    let unknown: Vec<&String> = lists.cases().filter(|case| !names.contains(case)).collect();
    assert!(unknown.is_empty(), "{unknown:?}");
}
