//! Finds the cluster of the user's context, and saves a context for a new cluster.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use swarm_client::{Client, Consistency, LocalState, NewUser, UserContext, UserProof};
use swarm_crypto::ca::UserSecret;
use swarm_types::{Rights, Role, Stacks};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::host::Host;
use crate::global_options::{DEFAULT_SOCKET, Global};
use crate::output::Printer;
use crate::remote::store::{Context, Store};
use crate::remote::{Calls, Target};

/// The name of a new cluster's context without `--new`.
const NAME: &str = "cluster";
/// How long a manager may take to accept a connection from this machine.
const CONNECT_DEADLINE: Duration = Duration::from_secs(2);

/// The cluster to join; `None` if the user has none. A chosen cluster that does not answer is an error,
/// and never a reason to create another.
pub(super) async fn connect(new: Option<&str>, global: &Global) -> anyhow::Result<Option<Client>> {
    let target = match new {
        None => Target::of(global)?,
        Some(name) => {
            anyhow::ensure!(
                global.socket.path.is_none()
                    && global.host.is_none()
                    && global.context.as_deref().is_none_or(|it| it == name),
                "the cluster is ambiguous: give --new without --socket, --host and --context, and \
                 unset SWARM_SOCKET, SWARM_HOST and SWARM_CONTEXT"
            );
            let store = Store::open()?;
            if !store.names().iter().any(|it| it == name) {
                return store.check_free(name).map(|()| None);
            }
            Target::choose(None, None, Some(name))?
        }
    };
    let socket = Path::new(DEFAULT_SOCKET);
    let is_default = matches!(&target, Target::Socket(path) if path == socket);
    if is_default && socket.try_exists().is_ok_and(|exists| !exists) {
        return Ok(None);
    }
    let client = target.connect("node add", Calls::AnyNode).await?;
    let info =
        client.info().await.context("cannot join the current cluster (--new creates another)")?;
    Ok((!is_default || info.state != LocalState::Inactive).then_some(client))
}

/// Saves an admin's context for the cluster of `manager`, and makes it the current one. Returns its name.
pub(super) async fn save(
    name: Option<&str>,
    manager: &Host,
    global: &Global,
    out: &mut Printer,
) -> anyhow::Result<String> {
    let store = Store::open()?;
    let name = name.map_or_else(|| free_name(NAME, &store.names()), str::to_owned);
    store.check_free(&name)?;
    let (context, how) = match register_admin(manager).await? {
        Some(admin) => {
            let how = format!("as the user {} at {}", admin.user, admin.address);
            (Context::User(admin), how)
        }
        None => {
            if !manager.session.is_root() {
                manager.session.run("usermod --append --groups swarm \"$SUDO_USER\"").await?;
                out.warn(format_args!(
                    "{manager}: added the login to the group swarm, which has the rights of root"
                ));
            }
            let url = manager.session.url.clone();
            let how =
                format!("through {url}, because this machine cannot reach the manager's port");
            (Context::Ssh(url), how)
        }
    };
    store.save(&name, &context)?;
    store.set_current(&name)?;
    out.note(format_args!("Saved the context {name}: later commands call this cluster {how}"));
    if global.socket.path.is_some() || global.host.is_some() || global.context.is_some() {
        out.note(
            "SWARM_SOCKET, SWARM_HOST and SWARM_CONTEXT override this context while they are set",
        );
    }
    Ok(name)
}

/// Lets a stored context learn of the new managers now, and not only at its next renewal.
pub(super) async fn refresh(name: Option<&str>, global: &Global) -> anyhow::Result<()> {
    let target = if name.is_some() { Target::choose(None, None, name) } else { Target::of(global) };
    match target? {
        Target::User(Some(name), context) if context.is_renewable => {
            Store::open()?.update(&name, &context.renewed().await?)
        }
        _ => Ok(()),
    }
}

/// Creates an admin with a key of this machine; `None` if this machine cannot reach the manager's port.
async fn register_admin(manager: &Host) -> anyhow::Result<Option<UserContext>> {
    let client = &manager.client;
    let advertised: SocketAddr =
        client.info().await?.address.parse().context("read the manager's address")?;
    let Some(address) = open_address(manager, advertised.port()).await else { return Ok(None) };
    // A new token for an existing user would revoke the key of another machine.
    let users = client.list_users(Consistency::Linearizable).await?.value;
    let name = free_name("admin", &Vec::from_iter(users.iter().map(|it| it.name().to_owned())));
    let user = NewUser {
        name,
        rights: Rights::new(Role::Admin, Stacks::All),
        expires_at: None,
        oidc: None,
    };
    let secret = UserSecret::generate();
    let saved = client.create_user(&user, Some(&secret)).await?;
    let context = UserContext::create(&address, &saved.root_digest, UserProof::Token(secret)).await;
    // Behind a jump host, the address may be that of another machine.
    if context.is_err() {
        client.remove_user(saved.user.id).await?;
    }
    Ok(context.ok())
}

/// `HOST:PORT` at which the manager accepts a connection. The name in its URL may be known only to ssh.
async fn open_address(manager: &Host, port: u16) -> Option<String> {
    let name = manager.session.url.name();
    let other = manager.session.server_address.as_deref().filter(|it| *it != name);
    for host in std::iter::once(name).chain(other) {
        let address =
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        if let Ok(Ok(_)) = timeout(CONNECT_DEADLINE, TcpStream::connect(&address)).await {
            return Some(address);
        }
    }
    None
}

/// The first of `base`, `base-2` and so on that is not taken.
fn free_name(base: &str, taken: &[String]) -> String {
    let mut name = base.to_owned();
    let mut number = 1;
    while taken.contains(&name) {
        number += 1;
        name = format!("{base}-{number}");
    }
    name
}
