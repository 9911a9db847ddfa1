//! The differences that do not fail the suite, from `on-purpose.txt`.
//!
//! Each entry names one case that shows it. The entry is stale if that case ran and no difference matched.

use std::collections::BTreeSet;

use regex::Regex;

use crate::case;
use crate::diff::Difference;

pub(crate) struct OnPurpose {
    /// Why Swarm differs, as Markdown.
    pub(crate) reasons: Vec<String>,
    /// A case, and a pattern for the start of a difference.
    entries: Vec<(String, Regex)>,
}

fn entry(line: &str) -> (String, Regex) {
    let (case, pattern) =
        line.trim_start().split_once(": ").unwrap_or_else(|| panic!("no case: {line}"));
    (case.to_owned(), Regex::new(&format!("^(?:{pattern})")).unwrap())
}

impl OnPurpose {
    pub(crate) fn read() -> Self {
        let text = crate::read("on-purpose.txt");
        let (entries, reasons): (Vec<&str>, Vec<&str>) =
            case::lines(&text).partition(|line| line.starts_with(' '));
        Self {
            reasons: reasons.into_iter().map(str::to_owned).collect(),
            entries: entries.into_iter().map(entry).collect(),
        }
    }

    pub(crate) fn has(&self, difference: &Difference) -> bool {
        self.entries.iter().any(|(_, pattern)| pattern.is_match(&difference.text))
    }

    /// A line for each stale entry.
    pub(crate) fn stale(&self, ran: &[&str], differences: &[Difference]) -> String {
        let stale = self.entries.iter().filter(|(case, pattern)| {
            ran.contains(&case.as_str()) && !differences.iter().any(|it| pattern.is_match(&it.text))
        });
        let lines = stale.map(|(case, it)| format!("stale in on-purpose.txt: {case}: {it}\n"));
        lines.collect::<Vec<_>>().concat()
    }
}

#[test]
fn entries_name_cases_that_exist() {
    let blocks = case::read_all(&crate::file("cases"));
    let names: BTreeSet<&String> =
        blocks.iter().flat_map(|it| &it.cases).map(|it| &it.name).collect();

    let OnPurpose { entries, .. } = OnPurpose::read();

    let unknown: Vec<_> = entries.iter().filter(|(case, _)| !names.contains(case)).collect();
    assert!(unknown.is_empty(), "{unknown:?}");
}
