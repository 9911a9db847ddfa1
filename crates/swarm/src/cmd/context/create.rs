//! `swarm context create NAME --token TOKEN MANAGER`, `... --oidc-user USER --ca-digest DIGEST MANAGER`,
//! `... ssh://USER@HOST`
//!
//! The key is made here, and is sent nowhere.

use std::io::Read;

use anyhow::{Context as _, bail, ensure};
use swarm_client::{SshHost, UserContext, UserProof};
use swarm_crypto::ca::UserSecret;
use swarm_types::Sensitive;
use zeroize::Zeroizing;

use crate::cmd::join::with_port;
use crate::output::Printer;
use crate::remote::store::{Context, Store};

/// Maximum size of a token on stdin, in bytes.
const MAX_TOKEN: u64 = 32 << 10;

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm context create prod --token SWMUSR-1-... m1.example:2377
  swarm context create prod --oidc-user ci --ca-digest DIGEST m1.example:2377 <token.jwt
  swarm context create prod ssh://admin@m1.example")]
pub(crate) struct Create {
    /// Token from `swarm user create`; - reads stdin
    #[arg(long, conflicts_with_all = ["oidc_user", "ca_digest"])]
    token: Option<String>,
    /// Log in as this user for 15 minutes, with the OIDC token on stdin
    #[arg(long, value_name = "USER", requires = "ca_digest")]
    oidc_user: Option<String>,
    /// Digest of the cluster's root certificate, from `swarm user create`
    #[arg(long, value_name = "DIGEST", requires = "oidc_user")]
    ca_digest: Option<String>,
    /// Name of the context on this machine
    name: String,
    /// A manager as HOST[:PORT], or ssh://[USER@]HOST[:PORT]
    address: String,
}

pub(super) async fn run(args: Create, store: &Store, out: &mut Printer) -> anyhow::Result<()> {
    let Create { token, oidc_user, ca_digest, name, address } = args;
    store.check_free(&name)?;
    let context = if address.starts_with("ssh://") {
        ensure!(
            token.is_none() && oidc_user.is_none(),
            "an ssh address takes no token: leave it out"
        );
        Context::Ssh(address.parse::<SshHost>()?.into())
    } else {
        let (digest, proof) = proof(token, oidc_user.zip(ca_digest))?;
        Context::User(UserContext::create(&with_port(address), &digest, proof).await?)
    };
    store.save(&name, &context)?;
    out.line(&name)?;
    out.note(format_args!(
        "Use it with `swarm --context {name} COMMAND` or `swarm context use {name}`."
    ));
    Ok(())
}

/// The digest of the root, and the proof for the manager.
fn proof(
    token: Option<String>,
    oidc: Option<(String, String)>,
) -> anyhow::Result<(String, UserProof)> {
    match (token, oidc) {
        (Some(token), _) => {
            let token = if token == "-" { read_token()? } else { Zeroizing::new(token) };
            let (digest, secret) = UserSecret::from_token(token.trim())?;
            Ok((digest, UserProof::Token(secret)))
        }
        (None, Some((user, digest))) => {
            let token = Sensitive::new(read_token()?.trim().into());
            Ok((digest, UserProof::Oidc { user, token }))
        }
        (None, None) => {
            bail!("a manager needs --token or --oidc-user: `swarm user create` prints them")
        }
    }
}

fn read_token() -> anyhow::Result<Zeroizing<String>> {
    let mut text = Zeroizing::new(String::new());
    std::io::stdin().take(MAX_TOKEN).read_to_string(&mut text).context("read the token")?;
    ensure!(!text.trim().is_empty(), "no token on stdin: pipe it into this command");
    Ok(text)
}
