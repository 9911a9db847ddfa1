//! `swarm login [-u USER] [--password-stdin] [REGISTRY]`, `swarm logout [REGISTRY]`
//!
//! Both use Docker's file, so a login of Docker also works for Swarm, and the other way round.

use std::io::{BufRead, IsTerminal, Read};

use anyhow::{Context, ensure};
use swarm_client::Client;
use zeroize::Zeroizing;

use crate::credentials;
use crate::output::Printer;
use crate::terminal;

/// Maximum length of a user name or password.
const MAX_CREDENTIAL_BYTES: u64 = 64 << 10;
/// The registry of image names that contain none.
const HUB: &str = "docker.io";

#[derive(clap::Args, Debug)]
pub(crate) struct Login {
    /// User name [default: ask for it]
    #[arg(long, short, value_name = "USER")]
    username: Option<String>,
    /// Read the password from stdin
    #[arg(long, requires = "username")]
    password_stdin: bool,
    /// Registry as HOST[:PORT] [default: Docker Hub]
    #[arg(value_name = "REGISTRY")]
    registry: Option<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct Logout {
    /// Registry as HOST[:PORT] [default: Docker Hub]
    #[arg(value_name = "REGISTRY")]
    registry: Option<String>,
}

pub(crate) async fn run(args: Login, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let registry = registry(args.registry.as_deref());
    let user = match args.username {
        Some(user) => user,
        None => {
            ensure!(std::io::stdin().is_terminal(), "{NO_TERMINAL}");
            out.prompt("Username: ");
            line()?.as_str().to_owned()
        }
    };
    let password = if args.password_stdin { all()? } else { prompt_user(out)? };
    ensure!(!user.is_empty() && !password.is_empty(), "user name and password are required");
    client.login(registry, &credentials::header(&user, &password)?).await?;
    if let Some(file) = credentials::keep(registry, &user, &password).await? {
        out.warn(format_args!("the password is stored unencrypted in {}", file.display()));
    }
    out.line("Login Succeeded")?;
    Ok(())
}

pub(crate) async fn forget(args: Logout, out: &mut Printer) -> anyhow::Result<()> {
    let registry = registry(args.registry.as_deref());
    if credentials::forget(registry).await? {
        out.line(format_args!("Removing login credentials for {registry}"))?
    } else {
        out.line(format_args!("Not logged in to {registry}"))?
    }
    Ok(())
}

const NO_TERMINAL: &str =
    "there is no terminal to prompt for the password: pass --username and --password-stdin";

/// Returns the registry's host. Users may also give a URL.
fn registry(given: Option<&str>) -> &str {
    let host = given.unwrap_or(HUB);
    let host = host.split_once("://").map_or(host, |(_, rest)| rest);
    match host.split('/').next().unwrap_or_default() {
        "" | "index.docker.io" | "registry-1.docker.io" => HUB,
        host => host,
    }
}

fn prompt_user(out: &mut Printer) -> anyhow::Result<Zeroizing<String>> {
    ensure!(std::io::stdin().is_terminal(), "{NO_TERMINAL}");
    out.prompt("Password: ");
    let hidden = terminal::Hidden::enter()?;
    let password = line();
    drop(hidden);
    out.prompt("\n");
    password
}

fn line() -> anyhow::Result<Zeroizing<String>> {
    let mut line = Zeroizing::new(String::with_capacity(1024));
    std::io::stdin().lock().take(MAX_CREDENTIAL_BYTES).read_line(&mut line)?;
    Ok(Zeroizing::new(line.trim_end_matches(['\r', '\n']).to_owned()))
}

/// Reads stdin to its end. Drops one line break at the end.
fn all() -> anyhow::Result<Zeroizing<String>> {
    let mut text = Zeroizing::new(String::with_capacity(1024));
    std::io::stdin()
        .lock()
        .take(MAX_CREDENTIAL_BYTES)
        .read_to_string(&mut text)
        .context("read the password")?;
    Ok(Zeroizing::new(text.trim_end_matches(['\r', '\n']).to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_is_named_by_its_host() {
        for (given, expected) in [
            (None, "docker.io"),
            (Some("https://index.docker.io/v1/"), "docker.io"),
            (Some("r.io:5000"), "r.io:5000"),
            (Some("https://r.io/v2/"), "r.io"),
        ] {
            assert_eq!(registry(given), expected, "{given:?}");
        }
    }
}
