//! The values of the options that all commands share.

use std::convert::Infallible;
use std::path::PathBuf;

use crate::output::Format;

/// Default path of the node's socket.
pub(crate) const DEFAULT_SOCKET: &str = "/run/swarm/swarm.sock";

/// Options that all commands share.
#[derive(clap::Args, Debug)]
pub(crate) struct Global {
    /// Socket of the node's daemon [default: /run/swarm/swarm.sock]
    #[arg(long, global = true, env = "SWARM_SOCKET", value_name = "PATH")]
    pub(crate) socket: Option<PathBuf>,
    /// Node to call, as ssh://[USER@]HOST[:PORT]; put it before the command
    #[arg(long, short = 'H', env = "SWARM_HOST", hide_env_values = true, value_name = "URL")]
    pub(crate) host: Option<String>,
    /// Context to use, or the output of `swarm context export`; put it before the command
    #[arg(long, env = "SWARM_CONTEXT", hide_env_values = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Output format: table, `table TEMPLATE`, json, raw, or a Go template
    #[arg(long, global = true, value_name = "FORMAT", value_parser = parse_format)]
    pub(crate) format: Option<Format>,
    /// Print only ids, and no progress
    #[arg(long, short, global = true)]
    pub(crate) quiet: bool,
}

impl Global {
    /// Returns the path of the node's socket.
    pub(crate) fn socket(&self) -> PathBuf {
        let of_host = || Some(self.host.as_deref()?.strip_prefix("unix://")?.into());
        self.socket.clone().or_else(of_host).unwrap_or_else(|| DEFAULT_SOCKET.into())
    }
}

fn parse_format(text: &str) -> Result<Format, Infallible> {
    Ok(Format::parse(text))
}
