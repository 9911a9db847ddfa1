//! What a user can do about a problem or a fault, and what each choice destroys.
//!
//! [`Advice`] alone decides the order, so `swarm doctor`, the page, alerts and failure messages all lead
//! with the same remedy.

use std::fmt;
use std::ops::Deref;

/// What a remedy destroys, or takes out of use. The least destructive comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Loss {
    /// No data and no protection.
    Nothing,
    /// No data now, but a later failure costs more.
    Protection,
    /// Snapshots, or copies that no service uses.
    OldData,
    /// The writes since a snapshot, a standby round or a backup.
    RecentWrites,
    /// All data of a volume.
    VolumeData,
    /// The data of all volumes on a node.
    NodeData,
}

impl Loss {
    /// The word in JSON output.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::Protection => "protection",
            Self::OldData => "old_data",
            Self::RecentWrites => "recent_writes",
            Self::VolumeData => "volume_data",
            Self::NodeData => "node_data",
        }
    }
}

/// One way to end a problem. `Display` prints the action, and then its cost in parentheses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Remedy {
    /// What to do, with commands in backticks.
    pub action: String,
    /// What it destroys.
    pub loss: Loss,
    /// That loss in words, such as `service cache starts empty`; empty for [`Loss::Nothing`].
    pub cost: String,
}

impl Remedy {
    /// A remedy that destroys nothing.
    #[must_use]
    pub fn harmless(action: impl Into<String>) -> Self {
        Self::losing(Loss::Nothing, action, "")
    }

    /// A remedy that destroys something, which `cost` puts in words.
    #[must_use]
    pub fn losing(loss: Loss, action: impl Into<String>, cost: impl Into<String>) -> Self {
        Self { action: action.into(), loss, cost: cost.into() }
    }
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.cost.is_empty() {
            f.write_str(&self.action)
        } else {
            write!(f, "{} ({})", self.action, self.cost)
        }
    }
}

/// The remedies for one problem or fault, least destructive first; may be empty.
///
/// It dereferences to its one-line form, for messages. A string converts to one harmless remedy, so advice
/// that names a destructive command must be built with [`Remedy::losing`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Advice {
    remedies: Box<[Remedy]>,
    line: Box<str>,
}

impl Advice {
    /// Remedies with the same loss keep their order. Those without an action are dropped.
    #[must_use]
    pub fn of(remedies: impl IntoIterator<Item = Remedy>) -> Self {
        let mut remedies = Vec::from_iter(remedies);
        remedies.retain(|remedy| !remedy.action.is_empty());
        remedies.sort_by_key(|remedy| remedy.loss);
        let line = Vec::from_iter(remedies.iter().map(Remedy::to_string)).join("; or ");
        Self { remedies: remedies.into(), line: line.into() }
    }

    /// Its remedies, least destructive first.
    #[must_use]
    pub fn remedies(&self) -> &[Remedy] {
        &self.remedies
    }

    /// All remedies on one line.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.line
    }

    /// Removes all remedies.
    pub fn clear(&mut self) {
        *self = Self::default();
    }
}

impl Deref for Advice {
    type Target = str;

    fn deref(&self) -> &str {
        &self.line
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.line)
    }
}

impl PartialEq<&str> for Advice {
    fn eq(&self, line: &&str) -> bool {
        self.as_str() == *line
    }
}

impl From<Remedy> for Advice {
    fn from(remedy: Remedy) -> Self {
        Self::of([remedy])
    }
}

impl From<String> for Advice {
    fn from(action: String) -> Self {
        Remedy::harmless(action).into()
    }
}

impl From<&String> for Advice {
    fn from(action: &String) -> Self {
        action.as_str().into()
    }
}

impl From<&str> for Advice {
    fn from(action: &str) -> Self {
        Remedy::harmless(action).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_leads_with_the_least_destructive_remedy() {
        let advice = Advice::of([
            Remedy::losing(Loss::VolumeData, "reset it", "db starts empty"),
            Remedy::harmless("start w1"),
            Remedy::losing(Loss::RecentWrites, "restore it", "loses an hour"),
            Remedy::harmless("adopt it"),
        ]);

        assert_eq!(
            advice,
            "start w1; or adopt it; or restore it (loses an hour); or reset it (db starts empty)"
        );
    }

    #[test]
    fn empty_text_is_no_remedy() {
        assert_eq!(Advice::from(""), Advice::default());
    }
}
