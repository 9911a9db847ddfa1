//! `swarm user update USER [--role ROLE] [--stack-add STACK] [--rotate] ...`
//!
//! Prints the user's name, or the command with the new token.

use std::collections::BTreeSet;
use std::fmt::Display;

use anyhow::{bail, ensure};
use swarm_client::Client;
use swarm_crypto::ca::UserSecret;
use swarm_types::{Rights, Role, Stacks};

use super::{Lifetime, print_token, role};
use crate::output::Printer;

#[derive(clap::Args, Debug, Default)]
#[command(after_help = "Examples:
  swarm user update ann --stack-add blog --port-add 8080
  swarm user update ann --hostname-add shop.example.com
  swarm user update ann --rotate")]
pub(crate) struct Update {
    /// Role: viewer, deployer or admin. Only a deployer keeps its grants
    #[arg(long, value_parser = role(), hide_possible_values = true)]
    role: Option<Role>,
    /// Replace the list of stacks; may be repeated
    #[arg(long, value_delimiter = ',')]
    stack: Vec<String>,
    /// Add a stack, or a pattern such as 'shop-pr-*'
    #[arg(long, value_name = "STACK", value_delimiter = ',')]
    stack_add: Vec<String>,
    /// Remove a stack
    #[arg(long, value_name = "STACK", value_delimiter = ',')]
    stack_rm: Vec<String>,
    /// Let the user use all stacks
    #[arg(long, conflicts_with_all = ["stack", "stack_add", "stack_rm"])]
    all_stacks: bool,
    /// Let the user's services join a network of another stack
    #[arg(long, value_name = "NETWORK", value_delimiter = ',')]
    network_add: Vec<String>,
    /// Withdraw a network; running services keep it
    #[arg(long, value_name = "NETWORK", value_delimiter = ',')]
    network_rm: Vec<String>,
    /// Let the user's services publish a port
    #[arg(long, value_name = "PORT", value_delimiter = ',')]
    port_add: Vec<u16>,
    /// Withdraw a port; running services keep it
    #[arg(long, value_name = "PORT", value_delimiter = ',')]
    port_rm: Vec<u16>,
    /// Let the user's services serve HTTPS under a name, or under all of *.DOMAIN
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    hostname_add: Vec<String>,
    /// Withdraw a host name; running services keep it
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    hostname_rm: Vec<String>,
    /// Let the user build the images of its stacks on the managers; --build=false withdraws that
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    build: Option<bool>,
    /// End the access after this time from now, such as 90d or 12h, or never
    #[arg(long, value_name = "DURATION", value_parser = Lifetime::parse)]
    expires: Option<Lifetime>,
    /// Revoke the user's key, and print a token for a new one
    #[arg(long)]
    rotate: bool,
    /// User by name or id
    #[arg(value_name = "USER")]
    name: String,
}

pub(super) async fn run(args: Update, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let mut user = client.user(&args.name).await?;
    user.rights = args.apply(user.rights)?;
    user.expires_at = args.expires.map_or(user.expires_at, Lifetime::end);
    let secret = args.rotate.then(UserSecret::generate);
    let saved = client.update_user(&user, secret.as_ref()).await?;
    match secret {
        Some(secret) => print_token(&saved, &secret, out),
        None => Ok(out.line(&args.name)?),
    }
}

impl Update {
    fn apply(&self, old: Rights) -> anyhow::Result<Rights> {
        let role = self.role.unwrap_or(old.role);
        let mut rights = match role {
            Role::Deployer => Rights { role, ..old.clone() },
            Role::Viewer => Rights::new(role, old.stacks),
            Role::Admin => Rights::admin(),
        };
        if !self.stack.is_empty() {
            rights.stacks = Stacks::Only(self.stack.iter().cloned().collect());
        } else if self.all_stacks {
            rights.stacks = Stacks::All;
        } else if old.role == Role::Admin && role != Role::Admin {
            bail!("the former admin has no stacks: give --stack STACK or --all-stacks");
        }
        match &mut rights.stacks {
            Stacks::Only(names) => edit(names, &self.stack_add, &self.stack_rm, "stack")?,
            Stacks::All => ensure!(
                self.stack_add.is_empty() && self.stack_rm.is_empty(),
                "the user has all stacks: limit it with --stack STACK"
            ),
        }
        edit(&mut rights.networks, &self.network_add, &self.network_rm, "network")?;
        edit(&mut rights.ports, &self.port_add, &self.port_rm, "port")?;
        edit(&mut rights.hostnames, &self.hostname_add, &self.hostname_rm, "host name")?;
        rights.may_build = self.build.unwrap_or(rights.may_build);
        Ok(rights)
    }
}

/// Fails for the removal of a missing entry: after a typo, the user would keep the right.
fn edit<T: Ord + Clone + Display>(
    all: &mut BTreeSet<T>,
    add: &[T],
    remove: &[T],
    kind: &str,
) -> anyhow::Result<()> {
    for entry in remove {
        ensure!(all.remove(entry), "the user has no {kind} {entry}: see `swarm user ls`");
    }
    all.extend(add.iter().cloned());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_never_grants_more_than_it_names() {
        let shop = || vec!["shop".to_owned()];
        let demote = |stack| Update { role: Some(Role::Deployer), stack, ..Update::default() };

        let limited = demote(shop()).apply(Rights::admin()).unwrap();

        assert_eq!(
            limited,
            Rights::new(Role::Deployer, Stacks::Only(shop().into_iter().collect()))
        );
        assert!(demote(Vec::new()).apply(Rights::admin()).is_err());
        assert!(Update { port_rm: vec![80], ..Update::default() }.apply(limited).is_err());
        let of_all = Rights::new(Role::Viewer, Stacks::All);
        assert!(Update { stack_rm: shop(), ..Update::default() }.apply(of_all).is_err());
    }
}
