//! Keeps a stored context usable when managers come, go and fail.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use swarm_client::{Client, Info, SshHost};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::store::{Context, Logins, Store};

/// How long the exit of a command may wait for the list of managers.
const LIST_DEADLINE: Duration = Duration::from_secs(1);
/// How long a node may take to accept a connection from this machine.
const CONNECT_DEADLINE: Duration = Duration::from_secs(2);

/// The first `HOST:PORT` that accepts a connection from this machine. All are tried at once.
pub(crate) async fn first_open(addresses: &[String]) -> Option<&String> {
    let attempts = addresses.iter().map(|address| async move {
        let connected = timeout(CONNECT_DEADLINE, TcpStream::connect(address.as_str())).await;
        matches!(connected, Ok(Ok(_))).then_some(address)
    });
    let mut attempts: FuturesOrdered<_> = attempts.collect();
    while let Some(result) = attempts.next().await {
        if result.is_some() {
            return result;
        }
    }
    None
}

/// Saves the current managers in the user's context that `client` has connected with. If that fails, the
/// context keeps its list until the next command.
pub(crate) async fn refresh(client: &Client) {
    if let Some(name) = client.context()
        && client.dialed().is_some()
    {
        let _ = timeout(LIST_DEADLINE, save_list(name, client)).await;
    }
}

async fn save_list(name: &str, client: &Client) -> anyhow::Result<()> {
    let info = client.info().await?;
    let store = Store::open()?;
    let Context::User(context) = store.load(name)? else { return Ok(()) };
    // Another command may have given the name to a context of another cluster.
    let is_same_cluster = info.cluster == Some(context.certificate()?.cluster);
    let listed = info.managers_for_users;
    if is_same_cluster && !listed.is_empty() && listed != context.managers {
        store.update(name, &context.with_managers(listed))?;
    }
    Ok(())
}

/// Logs in to the first of the hosts that is a manager, or to the only host. The hosts are tried one at a
/// time, because ssh may ask questions. So the context `name` remembers which one has answered.
pub(crate) async fn log_in<'h>(
    name: Option<&str>,
    logins: &'h Logins,
) -> anyhow::Result<(&'h SshHost, Client)> {
    if let [only] = logins.hosts.as_slice() {
        return Ok((only, Client::ssh(only.clone()).await?));
    }
    let mut failures = Vec::new();
    // Only repairs work on such a manager, and the others may have a quorum.
    let mut without_leader = None;
    for (position, host) in logins.hosts.iter().enumerate() {
        match log_in_to_manager(host, logins.cluster.as_deref()).await {
            Ok((client, info)) if info.leader.is_none() => {
                without_leader.get_or_insert((host, client));
            }
            Ok((client, _)) => {
                if position > 0
                    && let Some(name) = name
                {
                    // Without the new order, the next command only takes longer.
                    let _ = try_first(name, host);
                }
                return Ok((host, client));
            }
            Err(error) => failures.push(format!("{error:#}")),
        }
    }
    without_leader.with_context(|| format!("cannot reach a manager: {}", failures.join("; ")))
}

async fn log_in_to_manager(
    host: &SshHost,
    cluster: Option<&str>,
) -> anyhow::Result<(Client, Info)> {
    let client = Client::ssh(host.clone()).await?;
    let info = client.info().await?;
    let is_member = info.cluster.is_some_and(|it| Some(it.as_str()) == cluster);
    ensure!(is_member, "{host} is not a manager of this cluster");
    Ok((client, info))
}

fn try_first(name: &str, host: &SshHost) -> anyhow::Result<()> {
    let store = Store::open()?;
    let Context::Ssh(mut logins) = store.load(name)? else { return Ok(()) };
    let position =
        logins.hosts.iter().position(|it| it == host).context("the context has changed")?;
    logins.hosts.rotate_left(position);
    store.save(name, &Context::Ssh(logins))
}
