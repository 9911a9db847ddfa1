//! `swarm join-token [--rotate] [-q] worker|manager`
//!
//! Prints the command with which a node joins; with `-q` only the token.

use std::fmt;

use swarm_client::{Client, JoinToken};
use swarm_types::Sensitive;
use swarm_types::spec::node::NodeRole;

use crate::flags::choices;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
pub(crate) struct Token {
    /// Replace the token first; nodes that already joined stay in the cluster
    #[arg(long)]
    rotate: bool,
    /// Role of the joining node: worker or manager
    #[arg(value_name = "ROLE", value_parser = choices::node_role(), hide_possible_values = true)]
    role: NodeRole,
}

pub(crate) async fn run(args: Token, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let role = args.role;
    let token = if args.rotate {
        client.rotate_join_token(role).await?
    } else {
        client.join_token(role).await?
    };
    if out.quiet() {
        return Ok(out.line(text(&token.token))?);
    }
    if args.rotate {
        out.line(format_args!("Successfully rotated {} join token.\n", role.as_str()))?;
    }
    Ok(out.line(Command { role, token: &token })?)
}

/// The command with which a node joins, in Docker's format.
pub(crate) struct Command<'a> {
    pub(crate) role: NodeRole,
    pub(crate) token: &'a JoinToken,
}

impl fmt::Display for Command<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = self.role.as_str();
        let token = text(&self.token.token);
        writeln!(f, "To add a {role} to this cluster, run the following command:\n")?;
        writeln!(f, "    swarm join --token {token} {}", self.token.manager)
    }
}

/// The user asked to see the token.
fn text(token: &Sensitive) -> &str {
    std::str::from_utf8(token.expose()).unwrap_or_default()
}
