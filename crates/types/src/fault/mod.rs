//! Faults: what went wrong, as a stable code with typed details.
//!
//! Each subject, such as a task or a volume, has an enum of its faults, declared in one table with their
//! sentences and advice. Code branches on that enum, never on a sentence. [`Fault`] is the untyped form that is
//! stored, sent and printed. It includes the sentences, so an older client can print a code that it doesn't know.
//!
//! Text from another program is either classified once, by that program's adapter, or passed on as [`Output`].

mod detail;
mod table;

use std::collections::BTreeMap;
use std::{fmt, iter};

pub use detail::{Detail, Output};
pub use table::Entry;

/// A fault of any subject, as it is stored and sent.
///
/// `Display` prints the text of the fault and of its causes, and then the output. It leaves out the advice.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Fault {
    /// The stable name, such as `non_zero_exit`. `docs/reference/faults.md` lists all codes.
    pub code: String,
    /// The fields of the typed fault, by name.
    pub details: BTreeMap<String, String>,
    /// What failed, without the cause and the output.
    pub text: String,
    /// The one best thing to do, with commands in backticks; may be empty.
    pub advice: String,
    /// What another program printed; may be empty. It can contain secrets, so viewers don't get it.
    pub output: String,
    /// The fault that led to this one.
    pub cause: Option<Box<Fault>>,
}

impl Fault {
    /// This fault, and then its causes.
    pub fn chain(&self) -> impl Iterator<Item = &Self> {
        iter::successors(Some(self), |fault| fault.cause.as_deref())
    }

    /// The first advice in the chain; empty without any.
    #[must_use]
    pub fn best_advice(&self) -> &str {
        self.chain().map(|fault| fault.advice.as_str()).find(|it| !it.is_empty()).unwrap_or("")
    }

    /// The whole message on one line: `what failed: why; what to do`.
    #[must_use]
    pub fn with_advice(&self) -> String {
        match self.best_advice() {
            "" => self.to_string(),
            advice => format!("{self}; {advice}"),
        }
    }
}

/// Lets a [`Fault`] stand wherever a typed fault can.
impl From<&Self> for Fault {
    fn from(fault: &Self) -> Self {
        fault.clone()
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts = self.chain().map(|fault| fault.text.as_str());
        let outputs = self.chain().map(|fault| fault.output.as_str());
        let parts: Vec<&str> = texts.chain(outputs).filter(|part| !part.is_empty()).collect();
        f.write_str(&parts.join(": "))
    }
}
