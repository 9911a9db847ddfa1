//! Faults: what went wrong, as a stable code with typed details.
//!
//! Each subject, such as a task or a volume, has an enum of its faults, declared in one table with their
//! sentences and advice. Code branches on that enum, never on a sentence. [`Fault`] is the untyped form that is
//! stored, sent and printed. It includes the sentences, so an older client can print a code that it doesn't know.
//!
//! Text from another program is either classified once, by that program's adapter, or passed on as [`Output`].

mod access;
mod backup;
mod copy;
mod detail;
mod failover;
mod node;
mod operation;
mod placement;
#[cfg(test)]
mod reference;
mod rollout;
mod route;
mod table;
mod task;
mod task_warning;
mod volume;
mod words;

use std::collections::BTreeMap;
use std::{fmt, iter};

use crate::advice::{Advice, Remedy};

pub use access::{AccessFault, Denial};
pub use backup::{ClusterBackupFault, ProtectionFault};
pub use copy::CopyFault;
pub use detail::{Detail, Output};
pub use failover::FailoverFault;
pub use node::{HostFault, NodeFault};
pub use operation::{JobFault, OperationFault, OperationWarning};
pub use placement::{Filter, Refusals, Tie};
pub use rollout::RolloutFault;
pub use route::{CertificateFault, RouteFault};
pub use table::Entry;
pub use task::TaskFault;
pub use task_warning::TaskWarning;
pub use volume::VolumeFault;

/// All tables of faults, each with its heading in `docs/reference/faults.md`.
pub const TABLES: &[(&str, &[Entry])] = &[
    ("Tasks", TaskFault::ENTRIES),
    ("Permissions of mounts", AccessFault::ENTRIES),
    ("Warnings of tasks", TaskWarning::ENTRIES),
    ("Updates and deployments", RolloutFault::ENTRIES),
    ("Nodes", NodeFault::ENTRIES),
    ("Hosts", HostFault::ENTRIES),
    ("Routes", RouteFault::ENTRIES),
    ("Certificates", CertificateFault::ENTRIES),
    ("Volumes", VolumeFault::ENTRIES),
    ("Volume operations", OperationFault::ENTRIES),
    ("Volume operations on a node", JobFault::ENTRIES),
    ("Warnings of volume operations", OperationWarning::ENTRIES),
    ("Copies and the backup repository", CopyFault::ENTRIES),
    ("Volume backups and standby copies", ProtectionFault::ENTRIES),
    ("Failovers", FailoverFault::ENTRIES),
    ("Cluster backups", ClusterBackupFault::ENTRIES),
];

/// Limits for a fault that a node reports: its length with all causes, and the details and remedies of each.
const MAX_REPORTED_CHAIN: usize = 4;
const MAX_REPORTED_DETAILS: usize = 32;
const MAX_REPORTED_REMEDIES: usize = 4;
/// Maximum size of one of its texts, and of all texts together, in bytes.
const MAX_REPORTED_TEXT_BYTES: usize = 1024;
const MAX_REPORTED_BYTES: usize = 4096;

/// A fault of any subject, as it is stored and sent.
///
/// `Display` prints the text of the fault and of its causes, and then the output. It leaves out the advice.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Fault {
    /// The stable name, such as `non_zero_exit`. `docs/reference/faults.md` lists all codes. Empty for a
    /// [note](Self::note).
    pub code: String,
    /// The fields of the typed fault, by name.
    pub details: BTreeMap<String, String>,
    /// What failed, without the cause and the output.
    pub text: String,
    /// The remedies, least destructive first; may be empty.
    pub advice: Advice,
    /// What another program printed; may be empty. It can contain secrets, so viewers don't get it.
    pub output: String,
    /// The fault that led to this one.
    pub cause: Option<Box<Fault>>,
}

impl Fault {
    /// A sentence without a code, for a field that shows either progress or a fault.
    #[must_use]
    pub fn note(text: impl Into<String>) -> Self {
        Self { text: text.into(), ..Self::default() }
    }

    /// The fault as a message may quote it without carrying it, where redaction couldn't find its output.
    #[must_use]
    pub fn without_output(&self) -> Self {
        let cause = self.cause.as_ref().map(|cause| Box::new(cause.without_output()));
        Self { output: String::new(), cause, ..self.clone() }
    }

    /// This fault, and then its causes.
    pub fn chain(&self) -> impl Iterator<Item = &Self> {
        iter::successors(Some(self), |fault| fault.cause.as_deref())
    }

    /// The first advice in the chain; `None` without any.
    #[must_use]
    pub fn first_advice(&self) -> Option<&Advice> {
        self.chain().map(|fault| &fault.advice).find(|advice| !advice.is_empty())
    }

    /// That advice on one line; empty without any.
    #[must_use]
    pub fn best_advice(&self) -> &str {
        self.first_advice().map_or("", Advice::as_str)
    }

    /// The whole message on one line: `what failed: why; what to do`.
    #[must_use]
    pub fn with_advice(&self) -> String {
        match self.best_advice() {
            "" => self.to_string(),
            advice => format!("{self}; {advice}"),
        }
    }

    /// Cuts the fault to the size that a node may report, and applies `clean` to each of its texts first.
    #[must_use]
    pub fn limited(&self, clean: impl Fn(&mut String)) -> Self {
        let mut left = MAX_REPORTED_BYTES;
        let mut limit = |text: &String| {
            let mut text = text.clone();
            clean(&mut text);
            let most = text.len().min(MAX_REPORTED_TEXT_BYTES).min(left);
            let end = (0..=most).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
            left -= end;
            text[..end].to_owned()
        };
        let mut chain = Vec::new();
        for fault in self.chain().take(MAX_REPORTED_CHAIN) {
            let details = fault.details.iter().take(MAX_REPORTED_DETAILS);
            let remedies = fault.advice.remedies().iter().take(MAX_REPORTED_REMEDIES);
            chain.push(Self {
                code: limit(&fault.code),
                text: limit(&fault.text),
                details: details.map(|(name, value)| (limit(name), limit(value))).collect(),
                advice: Advice::of(remedies.map(|remedy| {
                    Remedy::losing(remedy.loss, limit(&remedy.action), limit(&remedy.cost))
                })),
                output: limit(&fault.output),
                cause: None,
            });
        }
        let link = |cause, fault| Self { cause: Some(Box::new(cause)), ..fault };
        chain.into_iter().rev().reduce(link).unwrap_or_default()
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
