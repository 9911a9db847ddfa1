//! Credentials of `swarm login` and `docker login`, from `config.json` in `$DOCKER_CONFIG` or
//! `~/.docker`.
//!
//! The order is Docker's: the credential helper of the registry, then the helper for all
//! registries, then the file itself. Without a login no credentials are sent. Public images need
//! none, so a [failing helper](failures) only causes a warning.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE;
use serde::{Deserialize, Serialize};
use swarm_types::Sensitive;
use swarm_types::image::ImageRef;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use zeroize::Zeroizing;

use crate::output;

mod failures;
mod save;

pub(crate) use failures::{advice, config_without_failed_helpers, explain};
pub(crate) use save::{forget, header, keep};

/// Limit for a credential helper. It may ask a key ring, but not a person.
const HELPER_TIMEOUT: Duration = Duration::from_secs(30);
/// Text with which a helper reports that it has no login for a registry.
const NOT_FOUND: &str = "credentials not found";
/// The key of Docker Hub's credentials in the file.
const HUB: &str = "https://index.docker.io/v1/";

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Config {
    auths: BTreeMap<String, Entry>,
    cred_helpers: BTreeMap<String, String>,
    creds_store: String,
}

/// Credentials for one registry. The file and the daemon use the same fields.
#[derive(Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase", default)]
struct Entry {
    #[serde(skip_serializing_if = "unset")]
    username: Zeroizing<String>,
    #[serde(skip_serializing_if = "unset")]
    password: Zeroizing<String>,
    #[serde(skip_serializing_if = "unset")]
    auth: Zeroizing<String>,
    #[serde(skip_serializing_if = "unset")]
    identitytoken: Zeroizing<String>,
    #[serde(skip_serializing_if = "unset")]
    registrytoken: Zeroizing<String>,
}

fn unset(text: &str) -> bool {
    text.is_empty()
}

/// Answer of a credential helper.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    username: Zeroizing<String>,
    secret: Zeroizing<String>,
}

/// Returns the credentials for an image's registry, in the format of Docker's X-Registry-Auth
/// header. Empty if there are none.
///
/// # Errors
///
/// When the image's name or the file is malformed.
pub(crate) async fn of_image(image: &str) -> anyhow::Result<Sensitive> {
    let image: ImageRef = image.parse().with_context(|| format!("image name {image:?}"))?;
    of_registry(image.domain()).await
}

fn read_config() -> anyhow::Result<Config> {
    let Some(path) = output::config_path() else { return Ok(Config::default()) };
    let text = match std::fs::read(&path) {
        Ok(text) => Zeroizing::new(text),
        Err(why) if why.kind() == std::io::ErrorKind::NotFound => return Ok(Config::default()),
        Err(why) => return Err(why).with_context(|| format!("read {}", path.display())),
    };
    // Serde's message may quote the file, and with it a secret.
    match serde_json::from_slice(&text) {
        Ok(config) => Ok(config),
        Err(why) => bail!("{} line {}: not a valid Docker config file", path.display(), why.line()),
    }
}

/// As [`of_image`], for `HOST[:PORT]` or `docker.io`.
pub(crate) async fn of_registry(domain: &str) -> anyhow::Result<Sensitive> {
    let config = read_config()?;
    let entry = find(config, domain).await;
    if entry == Entry::default() {
        return Ok(Sensitive::default());
    }
    let json = Zeroizing::new(serde_json::to_vec(&entry)?);
    Ok(Sensitive::new(BASE64_URL_SAFE.encode(&*json).into_bytes()))
}

async fn find(mut config: Config, domain: &str) -> Entry {
    let server = server(domain);
    let helper = config.cred_helpers.get(server).or_else(|| config.cred_helpers.get(domain));
    let helper = helper.unwrap_or(&config.creds_store);
    if !helper.is_empty() && !failures::is_known(helper, domain) {
        let response = tokio::time::timeout(HELPER_TIMEOUT, ask(helper, server)).await;
        let response =
            response.with_context(|| format!("docker-credential-{helper} does not answer"));
        match response.and_then(|found| found) {
            Ok(Some(entry)) => return entry,
            Ok(None) => {}
            Err(why) => failures::report(helper, domain, &why),
        }
    }
    let key = config.auths.keys().find(|key| *key == server || host(key) == server).cloned();
    key.and_then(|key| config.auths.remove(&key)).unwrap_or_default()
}

/// Returns the key of a registry's credentials in the file.
fn server(domain: &str) -> &str {
    if domain == "docker.io" { HUB } else { domain }
}

/// Older files use URLs as keys, newer ones use hosts.
fn host(key: &str) -> &str {
    let bare = key.strip_prefix("https://").or_else(|| key.strip_prefix("http://")).unwrap_or(key);
    bare.split('/').next().unwrap_or(bare)
}

/// Asks a credential helper. Returns `None` if it has no login. Dropping the future kills the
/// helper.
async fn ask(helper: &str, server: &str) -> anyhow::Result<Option<Entry>> {
    let (done, helper_output) = run_helper(helper, "get", server.as_bytes()).await?;
    if !done {
        let text = String::from_utf8_lossy(&helper_output);
        ensure!(text.contains(NOT_FOUND), "docker-credential-{helper}: {}", text.trim());
        return Ok(None);
    }
    let Ok(answer) = serde_json::from_slice::<Answer>(&helper_output) else {
        bail!("docker-credential-{helper} did not return valid credentials")
    };
    Ok(Some(if answer.username.as_str() == "<token>" {
        Entry { identitytoken: answer.secret, ..Entry::default() }
    } else {
        Entry { username: answer.username, password: answer.secret, ..Entry::default() }
    }))
}

/// Runs a credential helper. Returns whether it succeeded, and its output.
async fn run_helper(
    helper: &str,
    action: &str,
    input: &[u8],
) -> anyhow::Result<(bool, Zeroizing<Vec<u8>>)> {
    let named = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    ensure!(helper.bytes().all(named), "{helper:?} is not a valid credential helper name");
    let program = format!("docker-credential-{helper}");
    let mut command = Command::new(&program);
    command.arg(action).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.kill_on_drop(true).spawn().with_context(|| format!("run {program}"))?;
    if let Some(mut stdin) = child.stdin.take() {
        // A helper may answer without reading its input.
        let _ = stdin.write_all(input).await;
    }
    let output = child.wait_with_output().await.with_context(|| format!("run {program}"))?;
    Ok((output.status.success(), Zeroizing::new(output.stdout)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(json: &str) -> Entry {
        serde_json::from_str(json).unwrap()
    }

    async fn found(config: &str, domain: &str) -> Entry {
        find(serde_json::from_str(config).unwrap(), domain).await
    }

    #[tokio::test]
    async fn the_registry_is_found_under_every_name_docker_gives_it() {
        let config = r#"{"auths": {
            "https://index.docker.io/v1/": {"auth": "aHVi"},
            "r.io:5000": {"auth": "bmV3"},
            "https://old.io/v2/": {"identitytoken": "t"}
        }, "credHelpers": {}, "HttpHeaders": {}}"#;
        for (domain, expected) in [
            ("docker.io", r#"{"auth":"aHVi"}"#),
            ("r.io:5000", r#"{"auth":"bmV3"}"#),
            ("old.io", r#"{"identitytoken":"t"}"#),
            ("r.io", "{}"),
        ] {
            let found = found(config, domain).await;
            assert!(found == entry(expected), "{domain}");
            assert_eq!(serde_json::to_string(&found).unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn unrunnable_credential_helper_falls_back_to_the_file() {
        for helper in ["no-such-helper", "../../bin/sh", "a b"] {
            let config =
                format!(r#"{{"credsStore": "{helper}", "auths": {{"r.io": {{"auth": "eA=="}}}}}}"#);
            assert!(found(&config, "r.io").await == entry(r#"{"auth":"eA=="}"#), "{helper}");
            assert!(failures::is_known(helper, "r.io"), "{helper}");
        }
    }
}
