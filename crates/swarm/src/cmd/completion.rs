//! `swarm completion bash|zsh|fish`

use crate::flags::choices::one_of;
use crate::output::Printer;

/// A script for each shell. Each calls `swarm complete`, so it stays valid after an upgrade.
const SCRIPTS: [(&str, &str); 3] = [
    ("bash", include_str!("completion/swarm.bash")),
    ("zsh", include_str!("completion/swarm.zsh")),
    ("fish", include_str!("completion/swarm.fish")),
];

#[derive(clap::Args, Debug)]
#[command(after_help = "Example, for this shell only:\n  source <(swarm completion bash)")]
pub(crate) struct Completion {
    /// Shell that the script is for
    #[arg(
        value_parser = one_of(&SCRIPTS),
        value_name = "bash|zsh|fish",
        hide_possible_values = true
    )]
    script: &'static str,
}

pub(crate) fn run(args: &Completion, out: &mut Printer) -> anyhow::Result<()> {
    Ok(out.bytes(args.script.as_bytes())?)
}
