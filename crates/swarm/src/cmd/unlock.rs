//! `swarm unlock`
//!
//! Asks for the unlock key on a terminal, without showing it. Otherwise reads it from stdin.

use std::io::IsTerminal;

use swarm_client::{Client, LocalState};

use crate::output::Printer;
use crate::{prompt, terminal};

#[derive(clap::Args, Debug)]
pub(crate) struct Unlock {}

pub(crate) async fn run(_: Unlock, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    match client.info().await?.state {
        LocalState::Locked => {}
        LocalState::Inactive => anyhow::bail!("this node is not part of a cluster"),
        _ => anyhow::bail!("this node is not locked"),
    }
    let key = if std::io::stdin().is_terminal() {
        prompt::ask("Enter unlock key: ", out)?
    } else {
        terminal::secret_line()?
    };
    Ok(client.unlock(&key).await?)
}
