//! A broken guarantee, and the list of known failures.

use std::collections::BTreeSet;
use std::fmt;

#[derive(Clone, Debug)]
pub(crate) struct Violation {
    /// The guarantee and the check, such as `G1/rows-lost`.
    pub(crate) check: &'static str,
    /// Circumstances that tell the causes of one check apart.
    pub(crate) tags: BTreeSet<String>,
    pub(crate) evidence: String,
    /// Later checks would find it again. A wrong claim of one command is not lasting.
    pub(crate) is_lasting: bool,
}

pub(crate) type Verdict = Result<(), Violation>;

impl Violation {
    pub(crate) fn new(check: &'static str, evidence: impl ToString) -> Self {
        Self { check, tags: BTreeSet::new(), evidence: evidence.to_string(), is_lasting: true }
    }

    pub(crate) fn tag(mut self, tag: &str) -> Self {
        self.tags.insert(tag.replace(' ', "-"));
        self
    }

    pub(crate) fn tag_if(self, applies: bool, tag: &str) -> Self {
        if applies { self.tag(tag) } else { self }
    }

    /// The known failure with this check whose tags all apply.
    pub(crate) fn known_as(&self) -> Option<&'static str> {
        known_failures().find(|name| {
            let mut parts = name.split('+');
            parts.next() == Some(self.check) && parts.all(|tag| self.tags.contains(tag))
        })
    }
}

/// The names of the judge's known failures, as `CHECK+TAG+TAG`.
pub(crate) fn known_failures() -> impl Iterator<Item = &'static str> {
    let lines = include_str!("../../known-failures.txt").lines();
    lines.filter(|it| it.starts_with('G')).filter_map(|it| it.split(':').next())
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.check)?;
        self.tags.iter().try_for_each(|tag| write!(f, "+{tag}"))?;
        write!(f, ": {}", self.evidence)
    }
}
