//! Warnings and hints for the user, folded so that a large stack doesn't repeat one for each service.
//!
//! The code that reports a notice also names its subject. Notices that differ only in their subject become
//! one line.

use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of additional subjects that a line names.
const MAX_SUBJECTS: usize = 20;
/// Stands for the subject in a pattern. No name contains it.
const PLACEHOLDER: &str = "\0";

/// One sentence for the user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Notice {
    text: String,
    subject: String,
    /// The sentence without its subject.
    pattern: String,
}

impl Notice {
    /// A sentence about a service, a volume or another named thing. `sentence` words it for any name.
    pub fn about(subject: &str, sentence: impl Fn(&str) -> String) -> Self {
        let text = sentence(subject);
        Self { text, subject: subject.to_owned(), pattern: sentence(PLACEHOLDER) }
    }

    /// The sentence.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }
}

/// A sentence without a subject. Only its exact repetitions are folded.
impl From<String> for Notice {
    fn from(text: String) -> Self {
        Self { pattern: text.clone(), subject: String::new(), text }
    }
}

/// Notices in the order in which they were reported.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Notices(Vec<Notice>);

impl Notices {
    /// Adds a notice.
    pub fn push(&mut self, notice: impl Into<Notice>) {
        self.0.push(notice.into());
    }

    /// The notices that `known` lacks.
    #[must_use]
    pub fn without(mut self, known: &Self) -> Self {
        self.0.retain(|it| !known.0.contains(it));
        self
    }

    /// One line for each distinct notice: its first sentence, and the other subjects that it applies to.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let mut positions = BTreeMap::new();
        let mut seen = BTreeSet::new();
        let mut groups: Vec<(&Notice, Vec<&str>)> = Vec::new();
        for notice in self.0.iter().filter(|it| seen.insert((&it.pattern, &it.subject))) {
            let position = *positions.entry(&notice.pattern).or_insert(groups.len());
            match groups.get_mut(position) {
                Some((_, others)) => others.push(&notice.subject),
                None => groups.push((notice, Vec::new())),
            }
        }
        groups.iter().map(|(first, others)| line(&first.text, others)).collect()
    }
}

fn line(text: &str, others: &[&str]) -> String {
    let (named, unnamed) = others.split_at(others.len().min(MAX_SUBJECTS));
    let names = named.join(", ");
    match unnamed.len() {
        _ if named.is_empty() => text.to_owned(),
        0 => format!("{text} (same for {names})"),
        more => format!("{text} (same for {names} and {more} more)"),
    }
}

impl<N: Into<Notice>> Extend<N> for Notices {
    fn extend<I: IntoIterator<Item = N>>(&mut self, notices: I) {
        self.0.extend(notices.into_iter().map(Into::into));
    }
}

impl<N: Into<Notice>> FromIterator<N> for Notices {
    fn from_iter<I: IntoIterator<Item = N>>(notices: I) -> Self {
        Self(notices.into_iter().map(Into::into).collect())
    }
}

impl IntoIterator for Notices {
    type Item = Notice;
    type IntoIter = std::vec::IntoIter<Notice>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost(service: &str, path: &str) -> Notice {
        Notice::about(service, |service| format!("{service} loses {path}; see `ps {service}`"))
    }

    #[test]
    fn only_notices_that_differ_in_nothing_but_their_subject_are_folded() {
        let plain = || Notice::from("the disk is full".to_owned());
        let notices = Notices::from_iter([
            lost("a", "/data"),
            plain(),
            lost("b", "/logs"),
            lost("data", "/data"),
            lost("a", "/data"),
            plain(),
            lost("d", "/data"),
        ]);

        let expected = [
            "a loses /data; see `ps a` (same for data, d)",
            "the disk is full",
            "b loses /logs; see `ps b`",
        ];
        assert_eq!(notices.lines(), expected);
    }

    #[test]
    fn long_list_of_subjects_is_counted() {
        let notices = Notices::from_iter((1..=48).map(|it| lost(&format!("s{it}"), "/data")));

        let [line] = &notices.lines()[..] else { panic!("{notices:?}") };

        assert!(line.ends_with("s20, s21 and 27 more)"), "{line}");
    }
}
