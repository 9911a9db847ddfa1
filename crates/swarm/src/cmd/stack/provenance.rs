//! Asks Git for the commit of a folder, which names a release.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use swarm_types::provenance::{Commit, MAX_TEXT_CHARS, Provenance, is_valid_text};
use tokio::process::Command;

use crate::output::Printer;

/// `git status` reads each file of a fresh checkout.
const GIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The flag that describes a release.
#[derive(clap::Args, Debug)]
pub(crate) struct Message {
    /// Describe the release in the list of revisions [default: the subject of the Git commit]
    #[arg(long, value_name = "TEXT", value_parser = parse_message)]
    message: Option<String>,
}

/// The present commit of a checkout.
struct Head {
    commit: Commit,
    subject: String,
}

impl Message {
    /// The provenance of a release whose files are in `folder`.
    pub(crate) async fn provenance(&self, folder: &Path, out: &mut Printer) -> Provenance {
        let head = head(folder).await.unwrap_or_else(|why| {
            out.warn(format_args!("the release records no commit: {why}"));
            None
        });
        let (commit, subject) = head.map(|it| (it.commit, it.subject)).unzip();
        let message = self.message.clone().unwrap_or_default();
        Provenance { commit, subject: subject.unwrap_or_default(), message }
    }
}

fn parse_message(text: &str) -> Result<String, String> {
    let expected = || format!("expected one line of at most {MAX_TEXT_CHARS} characters");
    is_valid_text(text).then(|| text.to_owned()).ok_or_else(expected)
}

/// The commit of the checkout that has `folder`; `None` without one, or if Git cannot read it.
pub(crate) async fn commit(folder: &Path) -> Option<Commit> {
    head(folder).await.ok()?.map(|it| it.commit)
}

/// `None` outside of a checkout.
async fn head(folder: &Path) -> Result<Option<Head>, String> {
    let Ok(folder) = &folder.canonicalize() else { return Ok(None) };
    if !folder.ancestors().any(|it| it.join(".git").exists()) {
        return Ok(None);
    }
    let (log, status) = tokio::try_join!(
        git(folder, &["log", "-1", "--no-show-signature", "--format=%H %s"]),
        git(folder, &["status", "--porcelain", "--untracked-files=normal"])
    )?;
    let (id, subject) = log.split_once(' ').unwrap_or((&log, ""));
    let commit: Commit = id.parse().map_err(|_| "git printed no commit")?;
    let subject = subject.trim().replace(char::is_control, " ");
    let subject = subject.chars().take(MAX_TEXT_CHARS).collect();
    Ok(Some(Head { commit: Commit { is_dirty: !status.is_empty(), ..commit }, subject }))
}

async fn git(folder: &Path, arguments: &[&str]) -> Result<String, String> {
    let mut git = Command::new("git");
    // Otherwise `git status` writes the index, which may belong to another user.
    git.arg("--no-optional-locks").args(arguments).current_dir(folder);
    let output = git.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(GIT_TIMEOUT, output).await;
    let output = output.map_err(|_| format!("git took over {} s", GIT_TIMEOUT.as_secs()))?;
    let output = output.map_err(|why| format!("cannot run git: {why}"))?;
    if !output.status.success() {
        let why = String::from_utf8_lossy(&output.stderr);
        return Err(why.lines().next().unwrap_or("git failed").to_owned());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
