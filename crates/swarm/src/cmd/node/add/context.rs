//! Finds the cluster of the user's context, saves a context for a new cluster, and adds new managers to it.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::Context as _;
use swarm_client::{Client, Consistency, LocalState, NewUser, UserContext, UserProof};
use swarm_crypto::ca::UserSecret;
use swarm_types::{Rights, Role, Stacks};

use super::address::Destination;
use super::host::{Host, Member};
use crate::global_options::{DEFAULT_SOCKET, Global};
use crate::output::Printer;
use crate::remote::managers::{self, first_open};
use crate::remote::store::{Context, Store};
use crate::remote::{Calls, Target};

/// The name of a new cluster's context without `--new`.
const NAME: &str = "cluster";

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
            allow_login(manager, out).await?;
            let url = manager.session.url.clone();
            let how =
                format!("through {url}, because this machine cannot reach the manager's port");
            (Context::Ssh(url.into()), how)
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

/// Adds a member to the managers of the stored context `name`.
pub(super) async fn add_manager(
    name: Option<&str>,
    member: &Member<'_>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let Some(name) = name else { return Ok(()) };
    let store = Store::open()?;
    let mut context = store.load(name)?;
    match &mut context {
        Context::Ssh(logins) => {
            let url = &member.host.session.url;
            if !logins.hosts.contains(url) {
                allow_login(member.host, out).await?;
                logins.hosts.push(url.clone());
                logins.cluster = client.info().await?.cluster.map(|it| it.to_string());
            }
        }
        Context::User(user) => {
            let node = client.node(member.node.as_str(), Consistency::Linearizable).await?.value;
            let Some(advertised) = node.peer_addr() else { return Ok(()) };
            let public = node.public_sockets(advertised);
            for address in public.iter().chain([&advertised]).map(ToString::to_string) {
                if !user.managers.contains(&address) {
                    user.managers.push(address);
                }
            }
        }
    }
    store.save(name, &context)
}

/// Saves the cluster's list of managers in the stored context `name`. Returns a client of that context,
/// unless it would need another login by ssh.
pub(super) async fn refresh(name: Option<&str>) -> anyhow::Result<Option<Client>> {
    let Some(name) = name else { return Ok(None) };
    let target = Target::choose(None, None, Some(name))?;
    if !matches!(target, Target::User(..)) {
        return Ok(None);
    }
    let client = target.connect("node add", Calls::AnyNode).await?;
    client.info().await?;
    managers::refresh(&client).await;
    Ok(Some(client))
}

/// Lets the login call the host's daemon without sudo.
async fn allow_login(host: &Host, out: &mut Printer) -> anyhow::Result<()> {
    if !host.session.is_root() {
        host.session.run("usermod --append --groups swarm \"$SUDO_USER\"").await?;
        out.warn(format_args!(
            "{host}: added the login to the group swarm, which has the rights of root"
        ));
    }
    Ok(())
}

/// Creates an admin with a key of this machine; `None` if this machine cannot reach the manager's port.
async fn register_admin(manager: &Host) -> anyhow::Result<Option<UserContext>> {
    let client = &manager.client;
    let Some(address) = open_address(manager).await? else { return Ok(None) };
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

/// `HOST:PORT` at which the manager accepts a connection from this machine.
async fn open_address(manager: &Host) -> anyhow::Result<Option<String>> {
    let info = manager.client.info().await?;
    let advertised: SocketAddr = info.address.parse().context("read the manager's address")?;
    let destination = Destination::of(&manager.session).await;
    let hosts = [
        // A name in DNS outlasts a change of the address. Other names may be known only to this machine.
        Some(destination.name.clone()).filter(|it| it.contains('.')),
        destination.address.map(|it| it.to_string()),
        info.public_address.map(|it| it.to_string()),
        manager.session.server_address.clone(),
        Some(destination.name),
    ];
    let port = advertised.port();
    let with_port = |host: String| {
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    };
    let addresses = Vec::from_iter(hosts.into_iter().flatten().map(with_port));
    Ok(first_open(&addresses).await.cloned())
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
