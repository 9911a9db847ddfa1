//! Chooses the node that a command calls: the socket of this host, a host by ssh, or a context.

pub(crate) mod binds;
pub(crate) mod managers;
pub(crate) mod store;

use std::path::PathBuf;

use anyhow::bail;
use clap::builder::CommandExt;
use swarm_client::{Client, SshHost, UserContext};

use crate::global_options::{DEFAULT_SOCKET, Global};
use store::{Context, DEFAULT, Logins, Store};

/// Which daemon a command calls, declared as `#[command(add = Calls::Nothing)]`. The declaration of
/// a group is the default of its commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Calls {
    /// The one that `--socket`, `--host` or the context names.
    #[default]
    AnyNode,
    /// The node whose membership it changes. A context won't do, because it may reach any manager.
    OneNode,
    /// The one on this host, because it also uses the host's files or programs.
    ThisHost,
    /// It takes the same flags but connects by itself, because its cluster may not exist yet.
    OnItsOwn,
    /// None. It refuses `--host`, `--context` and, unless it declares that flag, `--socket`.
    Nothing,
}

impl CommandExt for Calls {}

/// The node that a command calls.
#[derive(Debug)]
pub(crate) enum Target {
    Socket(PathBuf),
    /// Logins to the managers of one cluster, with the name of their context if it is stored.
    Ssh(Option<String>, Logins),
    /// A user's context. An exported one has no name, and is not saved after a renewal.
    User(Option<String>, UserContext),
}

impl Target {
    /// The target of the options, or else of `swarm context use`.
    pub(crate) fn of(global: &Global) -> anyhow::Result<Self> {
        Self::choose(global.socket.path.clone(), global.host.as_deref(), global.context.as_deref())
    }

    pub(crate) fn choose(
        socket: Option<PathBuf>,
        host: Option<&str>,
        context: Option<&str>,
    ) -> anyhow::Result<Self> {
        // A CI system passes a missing secret as an empty value. That must not choose another cluster.
        match (socket, host, context) {
            (Some(socket), None, None) => Ok(Self::Socket(socket)),
            (None, Some(host), None) => Self::of_host(host),
            (None, None, Some(context)) => Self::of_context(context),
            (None, None, None) => {
                Self::of_context(&Store::find().map_or(DEFAULT.to_owned(), |it| it.current()))
            }
            _ => bail!(
                "the cluster is ambiguous: give only one of --socket, --host and --context, or set \
                 only one of SWARM_SOCKET, SWARM_HOST and SWARM_CONTEXT"
            ),
        }
    }

    fn of_host(host: &str) -> anyhow::Result<Self> {
        match host.split_once("://") {
            Some(("unix", path)) => Ok(Self::Socket(path.into())),
            Some(("ssh", _)) => match host.parse::<SshHost>() {
                Ok(host) => Ok(Self::Ssh(None, host.into())),
                Err(why) => bail!("invalid --host: {why}"),
            },
            _ => bail!(
                "invalid --host: expected ssh://USER@HOST or unix://PATH; for a manager's port, use \
                 `swarm context create`"
            ),
        }
    }

    fn of_context(text: &str) -> anyhow::Result<Self> {
        let (name, context) = match Context::import(text) {
            Some(exported) => (None, exported?),
            None if text == DEFAULT => return Ok(Self::Socket(DEFAULT_SOCKET.into())),
            None => (Some(text.to_owned()), Store::open()?.load(text)?),
        };
        Ok(match context {
            Context::Ssh(logins) => Self::Ssh(name, logins),
            Context::User(context) => Self::User(name, context),
        })
    }

    /// The name of the stored context that this target is from.
    fn context_name(&self) -> Option<&str> {
        match self {
            Self::Socket(_) => None,
            Self::Ssh(name, _) | Self::User(name, _) => name.as_deref(),
        }
    }

    /// A client for `command`, such as `service ls`.
    pub(crate) async fn connect(self, command: &str, calls: Calls) -> anyhow::Result<Client> {
        let is_local = matches!(self, Self::Socket(_));
        if !is_local && calls == Calls::ThisHost {
            bail!(
                "`swarm {command}` works only on the node itself: log in there; for this host, use \
                 `swarm --context default {command}`"
            );
        }
        let is_cluster = match &self {
            Self::Socket(_) => false,
            Self::Ssh(_, logins) => logins.hosts.len() > 1,
            Self::User(..) => true,
        };
        if is_cluster && calls == Calls::OneNode {
            bail!(
                "`swarm {command}` acts on one node, but a context names a cluster: use \
                 `swarm -H ssh://USER@HOST {command}`, or `swarm --context default {command}` for \
                 this host"
            );
        }
        let context = self.context_name().map(str::to_owned);
        let client = match self {
            Self::Socket(path) => Client::unix(&path),
            Self::Ssh(name, logins) => managers::log_in(name.as_deref(), &logins).await?.1,
            Self::User(name, context) => Client::of_user(context, move |renewed| {
                if let Some((store, name)) = Store::find().zip(name.as_deref()) {
                    // A context that cannot be saved is renewed again by the next command.
                    let _ = store.update(name, renewed);
                }
            }),
        };
        Ok(client.for_command(command).in_context(context))
    }
}
