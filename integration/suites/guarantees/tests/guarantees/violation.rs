//! A broken guarantee.

use std::collections::BTreeSet;
use std::fmt;

#[derive(Clone, Debug)]
pub(crate) struct Violation {
    /// The guarantee and the check, such as `G1/rows-lost`.
    pub(crate) check: &'static str,
    /// Circumstances that tell the causes of one check apart.
    pub(crate) tags: BTreeSet<String>,
    pub(crate) evidence: String,
}

pub(crate) type Verdict = Result<(), Violation>;

impl Violation {
    pub(crate) fn new(check: &'static str, evidence: impl ToString) -> Self {
        Self { check, tags: BTreeSet::new(), evidence: evidence.to_string() }
    }

    pub(crate) fn tag(mut self, tag: &str) -> Self {
        self.tags.insert(tag.replace(' ', "-"));
        self
    }

    pub(crate) fn tag_if(self, applies: bool, tag: &str) -> Self {
        if applies { self.tag(tag) } else { self }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.check)?;
        self.tags.iter().try_for_each(|tag| write!(f, "+{tag}"))?;
        write!(f, ": {}", self.evidence)
    }
}
