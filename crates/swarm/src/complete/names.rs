//! Names of the objects of the cluster, read from the manager that the command would ask.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap_complete::CompletionCandidate;
use swarm_client::{Client, ClientError, Consistency, PayloadApi, TaskFilter};
use swarm_types::text::natural_cmp;
use swarm_types::{Config, Secret};
use tokio::time::timeout;

use crate::global_options::DEFAULT_SOCKET;
use crate::view::{short_name, task_table};

/// How long a user waits for names after a TAB.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// A kind of objects.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Service,
    /// `SERVICE=`, for the number of replicas.
    Scale,
    Task,
    Node,
    Network,
    Config,
    Secret,
    Volume,
    Image,
    Stack,
}

/// Returns the socket that the line names, or else that of the environment.
pub(super) fn socket(words: &[OsString]) -> PathBuf {
    let given = words.iter().position(|word| word == "--socket").and_then(|at| words.get(at + 1));
    let from_environment = || std::env::var_os("SWARM_SOCKET");
    given.cloned().or_else(from_environment).unwrap_or_else(|| DEFAULT_SOCKET.into()).into()
}

/// Returns the names of all objects of these kinds. None without an answer: completion shows no errors.
pub(super) fn names(kinds: &[Kind], socket: &Path) -> Vec<CompletionCandidate> {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
        return Vec::new();
    };
    let all = async {
        let client = Client::unix(socket);
        let mut all = Vec::new();
        for kind in kinds {
            all.extend(of(*kind, &client).await.unwrap_or_default());
        }
        all
    };
    let mut all =
        runtime.block_on(async { timeout(LOOKUP_TIMEOUT, all).await }).unwrap_or_default();
    all.sort_by(|a, b| natural_cmp(a, b));
    all.dedup();
    all.into_iter().map(CompletionCandidate::new).collect()
}

async fn of(kind: Kind, client: &Client) -> Result<Vec<String>, ClientError> {
    let stale = Consistency::Stale;
    Ok(match kind {
        Kind::Service => services(client).await?,
        Kind::Scale => services(client).await?.iter().map(|name| format!("{name}=")).collect(),
        Kind::Task => {
            let tasks = client.tasks(&TaskFilter::default(), stale).await?.value;
            let live = tasks.iter().filter(|task| !task.status.state.is_terminal());
            live.map(task_table::name).collect()
        }
        Kind::Node => {
            let nodes = client.nodes(stale).await?.value;
            let hosts = nodes.iter().map(|node| task_table::host(node).to_owned());
            hosts.chain(["self".to_owned()]).collect()
        }
        Kind::Network => {
            let networks = client.networks(stale).await?.value;
            networks.into_iter().map(|it| it.spec.annotations.name).collect()
        }
        Kind::Config => {
            let configs = Config::list(client, stale).await?.value;
            configs.into_iter().map(|it| it.spec.annotations.name).collect()
        }
        Kind::Secret => {
            let secrets = Secret::list(client, stale).await?.value;
            secrets.into_iter().map(|it| it.spec.annotations.name).collect()
        }
        Kind::Volume => {
            // A worker knows only its own volumes.
            let tracked =
                client.cluster_volumes(stale).await.map(|it| it.value).unwrap_or_default();
            let local = client.volumes().await?.into_iter().map(|it| it.name);
            local.chain(tracked.into_iter().map(|it| it.volume.annotations.name)).collect()
        }
        Kind::Image => client.images().await?.iter().map(|it| short_name(&it.name)).collect(),
        Kind::Stack => client.stacks().await?.into_keys().collect(),
    })
}

async fn services(client: &Client) -> Result<Vec<String>, ClientError> {
    let rows = client.services(Consistency::Stale).await?.value;
    Ok(rows.into_iter().map(|row| row.service.spec.annotations.name).collect())
}
