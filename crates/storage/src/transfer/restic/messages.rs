//! Classifies the error output of restic.
//!
//! restic 0.14 exits with 1 for nearly every failure, and with 0 after it skipped a damaged
//! snapshot. So the texts decide, not the exit code.

use std::ops::ControlFlow;

use serde_json::Value;

use super::Repository;
use crate::transfer::Error;
use crate::transfer::lines::Excerpt;

/// How the backends say that a file or a bucket does not exist, in lower case.
const NOT_FOUND: [&str; 8] = [
    "does not exist",
    "doesn't exist",
    "no such file or directory",
    "object not found",
    "container not found",
    "blobnotfound",
    "containernotfound",
    ": 404",
];
const DAMAGE: [&str; 11] = [
    "repository contains errors",
    "ciphertext verification failed",
    "nonce is invalid",
    "streampack: readfull: unexpected eof",
    "invalid data returned",
    "is damaged",
    "not found in repository",
    "not found in index",
    "index is not complete",
    "packs from index missing",
    "already contains",
];
const PACK_DAMAGE: [&str; 3] = ["does not exist", "unexpected file size", "does not match"];
/// restic 0.18 would retry for 15 minutes, also with wrong keys.
const MAX_OPEN_RETRIES: u32 = 3;

/// A later variant overrides an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Failure {
    SkippedFile,
    Locked,
    Unreachable,
    NoRepository,
    Damaged,
    WrongPassword,
}

/// The error output of one run.
pub(super) struct Messages<'a> {
    repository: &'a Repository,
    excerpt: Excerpt,
    failure: Option<Failure>,
    open_retries: u32,
}

impl<'a> Messages<'a> {
    pub(super) fn new(repository: &'a Repository) -> Self {
        Self { repository, excerpt: Excerpt::default(), failure: None, open_retries: 0 }
    }

    /// Records a line. Breaks if restic must be killed now.
    pub(super) fn push(&mut self, line: &str) -> ControlFlow<()> {
        let json: Value = serde_json::from_str(line).unwrap_or_default();
        if json["message_type"] == "error" {
            // A backup would go on, and save an incomplete snapshot.
            let item = json["item"].as_str().unwrap_or("a file");
            let cause = json["error"]["message"].as_str().map(str::to_owned).or_else(|| {
                let code = i32::try_from(json["error"]["Err"].as_i64()?).ok()?;
                Some(std::io::Error::from_raw_os_error(code).to_string())
            });
            let cause = cause.as_deref().unwrap_or("read error");
            self.record(&format!("cannot save all files: {cause} at {item}"));
            self.failure = self.failure.max(Some(Failure::SkippedFile));
            return ControlFlow::Break(());
        }
        let text = json["message"].as_str().unwrap_or(line).lines().next().unwrap_or_default();
        if text.starts_with("Is there a repository") || text.starts_with(&self.repository.address) {
            return ControlFlow::Continue(());
        }
        self.record(text.trim_start_matches("Fatal: "));
        let text = text.to_lowercase();
        if text.starts_with("stat(<config/>) returned error") {
            self.open_retries += 1;
            let lacks_bucket = text.contains("bucket does not exist");
            if lacks_bucket || self.open_retries >= MAX_OPEN_RETRIES {
                let failure =
                    if lacks_bucket { Failure::NoRepository } else { Failure::Unreachable };
                self.failure = Some(failure);
                return ControlFlow::Break(());
            }
        }
        self.failure = self.failure.max(classify(&text));
        // restic would go on, and retry each damaged file for minutes.
        if self.has_failure() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    fn record(&mut self, text: &str) {
        self.excerpt.push(&self.repository.environment.redact(text));
    }

    /// Whether the run failed, whatever its exit code.
    pub(super) fn has_failure(&self) -> bool {
        self.failure.is_some()
    }

    /// The error of a failed run. `fallback` is its text if restic printed nothing.
    pub(super) fn error(&self, fallback: impl ToString) -> Error {
        let address = self.repository.address.clone();
        let message = self.excerpt.or(fallback);
        match self.failure {
            Some(Failure::WrongPassword) => Error::WrongPassword { address },
            Some(Failure::Damaged) => Error::Damaged { address, message },
            Some(Failure::Locked) => Error::Locked { address },
            Some(Failure::NoRepository) => Error::NoRepository { address },
            Some(Failure::Unreachable) => Error::Unreachable { address, message },
            Some(Failure::SkippedFile) | None => Error::Program { program: "restic", message },
        }
    }

    /// The error of a run that exceeded its time limit.
    pub(super) fn timeout(&mut self, cause: &str) -> Error {
        self.excerpt.push(cause);
        self.repository.unreachable(self.excerpt.or(cause))
    }
}

fn classify(text: &str) -> Option<Failure> {
    let has = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    if text.starts_with("load(<data/") && (has(&NOT_FOUND) || text.contains("file is too short")) {
        Some(Failure::Damaged)
    } else if text.contains("returned error, retrying") {
        None
    } else if text.starts_with("fatal: wrong password") {
        Some(Failure::WrongPassword)
    } else if text.contains("repository is already locked") {
        Some(Failure::Locked)
    } else if has(&DAMAGE) || (text.starts_with("pack ") && has(&PACK_DAMAGE)) {
        Some(Failure::Damaged)
    } else if text.starts_with("fatal: ") && text.contains("unable to open config file") {
        // Some servers say that an unknown access key "does not exist".
        let is_missing = has(&NOT_FOUND) && !text.contains("access key");
        Some(if is_missing { Failure::NoRepository } else { Failure::Unreachable })
    } else if text.starts_with("fatal: unable to open repo") {
        Some(Failure::Unreachable)
    } else if text.starts_with("ignoring error") {
        Some(Failure::SkippedFile)
    } else if !text.starts_with("fatal: ")
        && has(&["could not load snapshot", "failed to load snapshot"])
    {
        // A listing takes no lock, so `forget` may remove a snapshot meanwhile.
        (!has(&NOT_FOUND)).then_some(Failure::SkippedFile)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines are those of restic 0.14.
    #[test]
    fn zeroed_and_truncated_packs_are_damage() {
        for cause in ["nonce is invalid", "streampack: readfull: unexpected eof"] {
            let text = format!("ignoring error for /f: {cause}");

            assert_eq!(classify(&text), Some(Failure::Damaged), "{cause}");
        }
    }

    #[test]
    fn classify_open_failure_is_missing_only_if_storage_says_so() {
        for (cause, expected) in [
            ("stat: the specified key does not exist.", Failure::NoRepository),
            ("<config/> does not exist", Failure::NoRepository),
            ("stat: access denied.", Failure::Unreachable),
            ("stat: the aws access key id you provided does not exist", Failure::Unreachable),
            ("dial tcp: lookup s3.example: no such host", Failure::Unreachable),
            ("dial tcp 10.0.0.1:4040: connect: connection refused", Failure::Unreachable),
        ] {
            let text = format!("fatal: unable to open config file: {cause}");
            assert_eq!(classify(&text), Some(expected), "{cause}");
        }
    }
}
