//! Where a release comes from: its commit, and the message of its author.

use std::fmt;
use std::str::FromStr;

use crate::spec::service::ServiceSpec;
use crate::spec::task::TaskRuntime;

/// Label of a service: the [`Commit`] from which its image was built.
pub const COMMIT_LABEL: &str = "swarm.build.commit";
/// Label of a service's containers: the digest of its build, as Docker Compose sets it.
pub const BUILD_LABEL: &str = "com.docker.compose.image";
/// Label of the images that `swarm up` builds, with its value. Their tags may name a rejected build.
pub const BUILDER_LABEL: (&str, &str) = ("com.docker.compose.image.builder", "swarm");

/// Characters of a subject or a message.
pub const MAX_TEXT_CHARS: usize = 200;
/// Digits of a commit in tables, as Git abbreviates by default.
const SHORT_DIGITS: usize = 7;
const DIRTY: &str = "+dirty";

/// The origin of a revision, as the client reports it. Managers cannot verify it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Provenance {
    /// The commit of the compose files; `None` outside of a Git checkout.
    pub commit: Option<Commit>,
    /// The first line of that commit's message.
    pub subject: String,
    /// The text of `--message`.
    pub message: String,
}

/// The state of a Git checkout. As text, it is the id, and then `+dirty` unless the tree was clean.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Commit {
    /// 7 to 64 hexadecimal digits.
    pub id: String,
    /// The tree had changed or untracked files.
    pub is_dirty: bool,
}

impl Commit {
    /// The form for tables, such as `4f1c9a0+dirty`.
    #[must_use]
    pub fn short(&self) -> String {
        format!("{:.SHORT_DIGITS$}{}", self.id, self.suffix())
    }

    const fn suffix(&self) -> &'static str {
        if self.is_dirty { DIRTY } else { "" }
    }
}

impl fmt::Display for Commit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.id, self.suffix())
    }
}

/// A text that is not a [`Commit`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a commit must have 7 to 64 hexadecimal digits, and may end with +dirty")]
pub struct InvalidCommit;

impl FromStr for Commit {
    type Err = InvalidCommit;

    fn from_str(text: &str) -> Result<Self, InvalidCommit> {
        let id = text.strip_suffix(DIRTY).unwrap_or(text);
        let is_valid =
            (SHORT_DIGITS..=64).contains(&id.len()) && id.bytes().all(|it| it.is_ascii_hexdigit());
        is_valid.then(|| Self { id: id.to_owned(), is_dirty: id != text }).ok_or(InvalidCommit)
    }
}

/// Whether a text may be a subject or a message: one line of at most [`MAX_TEXT_CHARS`] characters.
#[must_use]
pub fn is_valid_text(text: &str) -> bool {
    text.chars().count() <= MAX_TEXT_CHARS && !text.contains(char::is_control)
}

impl Provenance {
    /// Whether all parts are within their bounds.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.commit.iter().all(|it| it.to_string().parse::<Commit>().as_ref() == Ok(it))
            && is_valid_text(&self.subject)
            && is_valid_text(&self.message)
    }
}

impl ServiceSpec {
    /// The digest of the build that the service runs. `None` if its image comes from a registry, or if a
    /// user has replaced the build by another image.
    #[must_use]
    pub fn build_digest(&self) -> Option<&str> {
        let digest = self.task.container()?.labels.get(BUILD_LABEL)?;
        self.image().split_once('@').map(|it| it.1).filter(|it| it == digest)
    }

    /// The commit of that build.
    #[must_use]
    pub fn build_commit(&self) -> Option<&Commit> {
        self.build_digest().and(self.annotations.fields.commit.as_ref())
    }

    /// Takes over the image of `source`, with its platforms, its metadata and the labels of its build.
    pub fn take_image(&mut self, source: &Self) {
        self.set_build_commit(source.annotations.fields.commit.clone());
        self.task.placement.platforms.clone_from(&source.task.placement.platforms);
        if let (TaskRuntime::Container(container), Some(source)) =
            (&mut self.task.runtime, source.task.container())
        {
            container.image.clone_from(&source.image);
            container.inspected.clone_from(&source.inspected);
            container.labels.remove(BUILD_LABEL);
            let digest = source.labels.get(BUILD_LABEL);
            container.labels.extend(digest.map(|it| (BUILD_LABEL.to_owned(), it.clone())));
        }
    }

    /// Sets [`COMMIT_LABEL`] and its field, or removes them.
    pub fn set_build_commit(&mut self, commit: Option<Commit>) {
        let labels = &mut self.annotations.labels;
        labels.remove(COMMIT_LABEL);
        labels.extend(commit.iter().map(|it| (COMMIT_LABEL.to_owned(), it.to_string())));
        self.annotations.fields.commit = commit;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_is_hexadecimal_and_may_be_dirty() {
        for (text, short) in [
            ("4f1c9a02be", Some("4f1c9a0")),
            ("4f1c9a02be+dirty", Some("4f1c9a0+dirty")),
            ("4f1c9a", None),
            ("main+dirty", None),
            ("4f1c9a02be+dirty+dirty", None),
        ] {
            let commit = text.parse::<Commit>().ok();

            assert_eq!(commit.as_ref().map(Commit::short).as_deref(), short, "{text}");
            assert!(commit.is_none_or(|it| it.to_string() == text));
        }
    }
}
