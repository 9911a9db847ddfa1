//! The options that choose the daemon to call.

use std::path::PathBuf;

/// Default path of the node's socket.
pub(crate) const DEFAULT_SOCKET: &str = "/run/swarm/swarm.sock";

/// `--socket`. Unlike the other options here, it may also follow the command.
#[derive(clap::Args, Debug)]
pub(crate) struct Socket {
    /// Socket of the node's daemon [default: /run/swarm/swarm.sock]
    #[arg(id = "socket", long, global = true, display_order = 0)]
    #[arg(env = "SWARM_SOCKET", value_name = "PATH")]
    pub(crate) path: Option<PathBuf>,
}

/// Options of all commands that call a daemon.
#[derive(clap::Args, Debug)]
pub(crate) struct Global {
    #[command(flatten)]
    pub(crate) socket: Socket,
    /// Node to call, as ssh://[USER@]HOST[:PORT]; put it before the command
    #[arg(long, short = 'H', env = "SWARM_HOST", hide_env_values = true, value_name = "URL")]
    pub(crate) host: Option<String>,
    /// Context to use, or the output of `swarm context export`; put it before the command
    #[arg(long, env = "SWARM_CONTEXT", hide_env_values = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
}

impl Global {
    /// Returns the path of the node's socket.
    pub(crate) fn socket(&self) -> PathBuf {
        let of_host = || Some(self.host.as_deref()?.strip_prefix("unix://")?.into());
        self.socket.path.clone().or_else(of_host).unwrap_or_else(|| DEFAULT_SOCKET.into())
    }
}
