//! `swarm user create NAME --role ROLE [--stack STACK | --all-stacks] [--expires DURATION]`
//!
//! Prints the command that connects the user's machine, or the one that logs a CI job in.

use swarm_client::{Client, NewUser, SavedUser};
use swarm_crypto::ca::UserSecret;
use swarm_types::object::user::OidcIdentity;
use swarm_types::{Rights, Role, Stacks};

use super::{Lifetime, print_token, role};
use crate::output::Printer;

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm user create ann --role deployer --stack shop --expires 90d
  swarm user create ci --role deployer --stack shop --oidc-issuer \
https://token.actions.githubusercontent.com --oidc-subject repo:acme/shop:ref:refs/heads/main")]
pub(crate) struct Create {
    /// Role: viewer, deployer or admin
    #[arg(long, value_parser = role(), hide_possible_values = true)]
    role: Role,
    /// Stack that a viewer or deployer may use, or a pattern such as 'shop-pr-*'; may be repeated
    #[arg(long, value_delimiter = ',')]
    stack: Vec<String>,
    /// Let a viewer or deployer use all stacks
    #[arg(long, conflicts_with = "stack")]
    all_stacks: bool,
    /// Let a deployer's services join this network of another stack; may be repeated
    #[arg(long, value_delimiter = ',')]
    network: Vec<String>,
    /// Let a deployer's services publish this port; may be repeated
    #[arg(long, value_delimiter = ',')]
    port: Vec<u16>,
    /// Let a deployer's services serve HTTPS under this name, or under all of *.DOMAIN; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    hostname: Vec<String>,
    /// Let a deployer build the images of its stacks on the managers
    #[arg(long)]
    build: bool,
    /// End the access after this time, such as 90d or 12h
    #[arg(long, value_name = "DURATION", default_value = "never", value_parser = Lifetime::parse)]
    expires: Lifetime,
    /// Accept OIDC tokens of this issuer, and make no token
    #[arg(long, value_name = "URL", requires = "oidc_subject")]
    oidc_issuer: Option<String>,
    /// Exact subject of the OIDC tokens
    #[arg(long, value_name = "SUBJECT", requires = "oidc_issuer")]
    oidc_subject: Option<String>,
    /// Name of the user
    name: String,
}

pub(super) async fn run(args: Create, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let stacks = if !args.stack.is_empty() {
        Stacks::Only(args.stack.into_iter().collect())
    } else if args.all_stacks || args.role == Role::Admin {
        Stacks::All
    } else {
        anyhow::bail!("the user has no stacks: give --stack STACK or --all-stacks")
    };
    let networks = args.network.into_iter().collect();
    let ports = args.port.into_iter().collect();
    let hostnames = args.hostname.into_iter().collect();
    let rights = Rights {
        networks,
        ports,
        hostnames,
        may_build: args.build,
        ..Rights::new(args.role, stacks)
    };
    let oidc = args.oidc_issuer.zip(args.oidc_subject);
    let oidc = oidc.map(|(issuer, subject)| OidcIdentity { issuer, subject });
    let secret = oidc.is_none().then(UserSecret::generate);
    let user = NewUser { name: args.name, rights, expires_at: args.expires.end(), oidc };
    let saved = client.create_user(&user, secret.as_ref()).await?;
    match secret {
        Some(secret) => print_token(&saved, &secret, out),
        None if out.quiet() => Ok(out.line(saved.user.id)?),
        None => print_oidc_login(&saved, out),
    }
}

fn print_oidc_login(saved: &SavedUser, out: &mut Printer) -> anyhow::Result<()> {
    let SavedUser { user, root_digest, cluster, manager } = saved;
    out.line(format_args!(
        "In the CI job, request an OIDC token with the audience {cluster}, and pipe it into:\n"
    ))?;
    Ok(out.line(format_args!(
        "    swarm context create prod --oidc-user {} --ca-digest {root_digest} {manager}\n",
        user.name()
    ))?)
}
