//! The credential helpers that have failed during this command.
//!
//! `credsStore: desktop` often outlives Docker Desktop, and a key ring is locked in an SSH session. The
//! command continues without the helper's logins, and names the helper again if a registry denies access.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::Context;
use serde_json::Value;
use swarm_client::ClientError;
use swarm_proto::RefusalCode;
use swarm_types::fault::{Fault, TaskFault};
use tempfile::TempDir;
use zeroize::Zeroizing;

use crate::output::{self, Printer};

/// For each helper, the registries for which it has failed. Logins are read in many places of one command,
/// also in tasks that have no printer.
static FAILED: Mutex<BTreeMap<String, BTreeSet<String>>> = Mutex::new(BTreeMap::new());

fn failed() -> MutexGuard<'static, BTreeMap<String, BTreeSet<String>>> {
    FAILED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether the helper has already failed for that registry. Each attempt can take half a minute.
pub(super) fn is_known(helper: &str, registry: &str) -> bool {
    failed().get(helper).is_some_and(|registries| registries.contains(registry))
}

/// Records a failure, and warns of the first one of each helper.
pub(super) fn report(helper: &str, registry: &str, why: &anyhow::Error) {
    let mut failed = failed();
    if !failed.contains_key(helper) {
        Printer::new().warn(format_args!(
            "Continuing without the logins of the credential helper {helper}: {why:#}"
        ));
    }
    failed.entry(helper.to_owned()).or_default().insert(registry.to_owned());
}

/// A line for each failed helper, each after a line break.
fn lines() -> String {
    let file = output::config_path().unwrap_or_default();
    let line = |(helper, registries): (&String, &BTreeSet<String>)| {
        format!(
            "\nThe credential helper {helper} gave no login for {}: fix it, or remove it from {} and \
             run `swarm login`.",
            Vec::from_iter(registries.iter().map(String::as_str)).join(", "),
            file.display()
        )
    };
    failed().iter().map(line).collect()
}

/// Adds the failed helpers to an error if a registry has denied access.
pub(crate) fn explain(error: anyhow::Error) -> anyhow::Error {
    let code = error.downcast_ref::<ClientError>().and_then(ClientError::refusal_code);
    let lines = lines();
    if code == Some(RefusalCode::RegistryDenied) && !lines.is_empty() {
        anyhow::anyhow!("{error:#}{lines}")
    } else {
        error
    }
}

/// The text to append to the message of a `fault`; empty unless a registry has denied a task its image.
pub(crate) fn advice(fault: &Fault) -> String {
    let mut causes = fault.chain().cloned().map(TaskFault::from);
    if causes.any(|it| matches!(it, TaskFault::ImageDenied { .. })) {
        lines()
    } else {
        String::new()
    }
}

/// A folder for `DOCKER_CONFIG` that is like the user's, but lacks the failed helpers. Docker fails with them.
/// `None` if no helper has failed.
pub(crate) fn config_without_failed_helpers() -> anyhow::Result<Option<TempDir>> {
    let helpers = Vec::from_iter(failed().keys().cloned());
    if helpers.is_empty() {
        return Ok(None);
    }
    let Some(file) = output::config_path() else { return Ok(None) };
    let copy = copy_without(&file, &helpers);
    copy.map(Some).with_context(|| format!("copy {} without its credential helper", file.display()))
}

fn copy_without(file: &Path, helpers: &[String]) -> anyhow::Result<TempDir> {
    let text = Zeroizing::new(std::fs::read(file)?);
    // Serde's message may quote a secret.
    let config = serde_json::from_slice::<serde_json::Map<String, Value>>(&text).ok();
    let mut config = config.context("not a valid Docker config file")?;
    let has_failed = |name: &Value| helpers.iter().any(|it| name == it);
    config.retain(|key, value| key != "credsStore" || !has_failed(value));
    if let Some(Value::Object(by_registry)) = config.get_mut("credHelpers") {
        by_registry.retain(|_, name| !has_failed(name));
    }
    // The copy has the logins of the file, so only its owner may read it.
    let mut private = tempfile::NamedTempFile::new()?;
    serde_json::to_writer(&mut private, &config)?;
    let dir = tempfile::tempdir()?;
    private.persist(dir.path().join("config.json"))?;
    // Docker keeps its plugins, contexts and builders beside the file.
    let file = std::path::absolute(file)?;
    for entry in std::fs::read_dir(file.parent().unwrap_or(&file))? {
        let entry = entry?;
        if entry.path() != file {
            std::os::unix::fs::symlink(entry.path(), dir.path().join(entry.file_name()))?;
        }
    }
    Ok(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_for_docker_lacks_only_the_failed_helpers() {
        let own = tempfile::tempdir().unwrap();
        let file = own.path().join("config.json");
        let config = r#"{"auths":{"a.io":{}},"credHelpers":{"b.io":"gone","c.io":"ecr"},"credsStore":"gone"}"#;
        std::fs::write(&file, config).unwrap();
        std::fs::create_dir(own.path().join("cli-plugins")).unwrap();

        let copy = copy_without(&file, &["gone".to_owned()]).unwrap();

        let text = std::fs::read_to_string(copy.path().join("config.json")).unwrap();
        assert_eq!(text, r#"{"auths":{"a.io":{}},"credHelpers":{"c.io":"ecr"}}"#);
        assert!(copy.path().join("cli-plugins").is_dir());
    }
}
