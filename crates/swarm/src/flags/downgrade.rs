//! `--allow-downgrade`

use swarm_client::Client;
use swarm_types::object::deployment::PlannedObject;

/// Flag for a database whose files a newer image has changed.
#[derive(clap::Args, Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Downgrade {
    /// Start an older image of a database on files that a newer one has changed, which may damage them
    #[arg(long)]
    pub(crate) allow_downgrade: bool,
}

impl Downgrade {
    /// Returns the client with this setting.
    pub(crate) fn apply(self, client: &Client) -> Client {
        client.allowing_downgrades(self.allow_downgrade)
    }
}

/// The `result` of a command that has changed a stack. It is an error if the managers have held back a database.
pub(crate) fn conclude(
    objects: &[PlannedObject],
    result: anyhow::Result<()>,
) -> anyhow::Result<()> {
    let held = objects.iter().map(|it| it.held_back.as_str()).filter(|it| !it.is_empty());
    let held = Vec::from_iter(held).join("\n");
    match result {
        _ if held.is_empty() => result,
        Ok(()) => anyhow::bail!(held),
        Err(error) => anyhow::bail!("{error:#}\n{held}"),
    }
}
