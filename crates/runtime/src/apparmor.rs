//! Loads the default `AppArmor` profile of containers into the kernel.
//!
//! The profile includes no file of the host. A host that cannot load it runs containers without it.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use swarm_types::apparmor::{DEFAULT, PROFILES_FILE, is_listed};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

const PROFILE: &str = include_str!("apparmor.profile");
const PARSERS: [&str; 2] = ["/usr/sbin/apparmor_parser", "/sbin/apparmor_parser"];
/// With a newer set of features, some kernels refuse Unix sockets to containers.
const ABI: &str = "/etc/apparmor.d/abi/3.0";
const PARSER_TIMEOUT: Duration = Duration::from_secs(20);

/// Why the profile cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The kernel has no `AppArmor`, or it is turned off.
    #[error("this kernel does not use AppArmor")]
    Disabled,
    /// The program that loads profiles is not installed.
    #[error("apparmor_parser is missing")]
    NoParser,
    /// The parser refuses the profile, or does not run.
    #[error("apparmor_parser failed: {0}")]
    Parser(String),
}

/// The kernel's list of profiles; `None` without `AppArmor`.
pub(crate) fn loaded_profiles() -> Option<String> {
    let enabled = fs::read_to_string("/sys/module/apparmor/parameters/enabled").ok()?;
    enabled.starts_with('Y').then(|| fs::read_to_string(PROFILES_FILE).ok())?
}

/// Checks that this host can compile the profile. Loads nothing.
///
/// # Errors
///
/// The reason for which containers would get no profile.
pub async fn check() -> Result<(), LoadError> {
    parse("--skip-kernel-load").await
}

/// Loads the profile. This replaces an earlier version's profile, even for running containers.
pub(crate) async fn load() {
    match parse("--replace").await {
        Ok(()) | Err(LoadError::Disabled) => {}
        Err(error) => tracing::warn!(%error, "cannot load the AppArmor profile of containers"),
    }
}

/// Loads the profile if the kernel lacks it: an admin can install the parser late, or unload all profiles.
pub(crate) async fn load_if_missing() {
    if loaded_profiles().is_some_and(|it| !is_listed(&it, DEFAULT)) && parser().is_some() {
        load().await;
    }
}

/// The name of the profile; `None` if it cannot be loaded.
pub async fn default_profile() -> Option<&'static str> {
    load_if_missing().await;
    loaded_profiles().filter(|it| is_listed(it, DEFAULT)).map(|_| DEFAULT)
}

fn parser() -> Option<&'static str> {
    PARSERS.into_iter().find(|it| Path::new(it).exists())
}

async fn parse(action: &str) -> Result<(), LoadError> {
    loaded_profiles().ok_or(LoadError::Disabled)?;
    let mut command = Command::new(parser().ok_or(LoadError::NoParser)?);
    command.args([action, "--skip-cache"]).kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let abi = if Path::new(ABI).exists() { format!("abi \"{ABI}\",\n") } else { String::new() };
    let run = async {
        let mut child = command.spawn()?;
        if let Some(mut input) = child.stdin.take() {
            input.write_all((abi + PROFILE).as_bytes()).await?;
        }
        child.wait_with_output().await
    };
    let why = match tokio::time::timeout(PARSER_TIMEOUT, run).await {
        Ok(Ok(output)) if output.status.success() => return Ok(()),
        Ok(Ok(output)) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no end after {} s", PARSER_TIMEOUT.as_secs()),
    };
    Err(LoadError::Parser(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_for_own_processes_also_covers_their_stacked_label() {
        let rules = Vec::from_iter(PROFILE.lines().filter(|line| line.contains("peer=")));
        let of = |peer: &str| {
            let suffix = format!("peer={peer},");
            Vec::from_iter(rules.iter().filter_map(|rule| rule.strip_suffix(&suffix)))
        };

        let plain = of(DEFAULT);

        assert_eq!(of(&format!("{DEFAULT}//&unconfined")), plain);
        assert_eq!(rules.len(), 2 * plain.len(), "a rule names another peer");
    }
}
