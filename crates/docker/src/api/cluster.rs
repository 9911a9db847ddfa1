//! `/swarm`

use axum::extract::State;
use axum::http::header::USER_AGENT;
use axum::http::{HeaderMap, StatusCode};
use serde_json::json as object;
use swarm_client::{Joining, Leaving, LocalState, NewCluster};
use swarm_types::Sensitive;
use swarm_types::spec::node::{Availability, NodeRole};

use super::{Api, Shared};
use crate::http::ApiError;
use crate::http::body::Json;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::read::{self, Object};
use crate::view::json;

/// Listen address that clients send by default.
const ANY_ADDRESS: &str = "0.0.0.0:2377";

pub(crate) async fn inspect(State(api): Shared, headers: HeaderMap) -> Outcome {
    let cluster = api.client.cluster().await?;
    // `docker swarm join-token` would print a command with an empty token.
    let agent = headers.get(USER_AGENT);
    let needs_tokens = agent.is_some_and(|it| it.as_bytes().starts_with(b"Docker-Client/"));
    let tokens = match tokens(&api).await {
        Ok(tokens) => Some(tokens),
        // Dashboards see the swarm without its tokens.
        Err(error) if error.status == StatusCode::FORBIDDEN && !needs_tokens => None,
        Err(error) => return Err(error),
    };
    reply::json(&json::cluster(
        &cluster,
        tokens.as_ref().map(|[worker, manager]| [worker, manager]),
    ))
}

async fn tokens(api: &Api) -> Result<[Sensitive; 2], ApiError> {
    let worker = api.client.join_token(NodeRole::Worker).await?;
    let manager = api.client.join_token(NodeRole::Manager).await?;
    Ok([worker.token, manager.token])
}

pub(crate) async fn init(State(api): Shared, body: Json) -> Outcome {
    let body = body.object()?;
    let (advertise, listen) = (body.text("AdvertiseAddr")?, listen(&body)?);
    let data_path = body.text("DataPathAddr")?;
    if body.flag("ForceNewCluster")? {
        body.refuse("DataPathPort", " (a forced new cluster keeps its port)")?;
        let founded = api.client.force_new(&advertise, &listen, &data_path).await?;
        return reply::json(&founded.node.as_str().into());
    }
    let mut spec = read::cluster(&body.object("Spec")?)?;
    spec.autolock |= body.flag("AutoLockManagers")?;
    let new = NewCluster {
        advertise,
        listen,
        data_path,
        data_path_port: body.integer("DataPathPort")?,
        availability: availability(&body)?,
        spec,
        address_pools: body.texts("DefaultAddrPool")?,
        mask_length: body.integer("SubnetSize")?,
    };
    let founded = api.client.init_with(&new).await?;
    api.events.await_cluster().await;
    reply::json(&founded.node.as_str().into())
}

pub(crate) async fn join(State(api): Shared, body: Json) -> Outcome {
    let body = body.object()?;
    let joining = Joining {
        token: Sensitive::new(body.text("JoinToken")?.into_bytes()),
        managers: body.texts("RemoteAddrs")?,
        advertise: body.text("AdvertiseAddr")?,
        listen: listen(&body)?,
        data_path: body.text("DataPathAddr")?,
        availability: availability(&body)?,
    };
    if joining.managers.is_empty() {
        return Err(ApiError::invalid("at least 1 RemoteAddr is required to join"));
    }
    api.client.join(&joining).await?;
    reply::done()
}

fn listen(body: &Object<'_>) -> Result<String, ApiError> {
    let listen = body.text("ListenAddr")?;
    Ok(if listen == ANY_ADDRESS { String::new() } else { listen })
}

fn availability(body: &Object<'_>) -> Result<Availability, ApiError> {
    Ok(read::availability(body)?.unwrap_or_default())
}

pub(crate) async fn leave(State(api): Shared, query: Query) -> Outcome {
    let leaving = if query.flag("force") { Leaving::Forced } else { Leaving::WorkerOnly };
    if api.client.info().await?.state == LocalState::Inactive {
        let text = "This node is not part of a swarm";
        return Err(ApiError::new(axum::http::StatusCode::SERVICE_UNAVAILABLE, text));
    }
    if let Some(counted) = api.client.leave(leaving).await? {
        tracing::warn!("{counted}");
    }
    reply::done()
}

pub(crate) async fn update(State(api): Shared, query: Query, body: Json) -> Outcome {
    let version = query.version()?;
    let mut spec = read::cluster(&body.object()?)?;
    let rotated = [
        (query.strict_flag("rotateWorkerToken")?, Rotated::Token(NodeRole::Worker)),
        (query.strict_flag("rotateManagerToken")?, Rotated::Token(NodeRole::Manager)),
        (query.strict_flag("rotateManagerUnlockKey")?, Rotated::UnlockKey),
    ];
    let mut cluster = api.client.cluster().await?;
    // Docker's clients do not know these settings.
    spec.raft.election_timeout = cluster.spec.raft.election_timeout;
    spec.node_stop_grace = cluster.spec.node_stop_grace;
    spec.network_key_period = cluster.spec.network_key_period;
    spec.rebalance = cluster.spec.rebalance;
    spec.backup.clone_from(&cluster.spec.backup);
    if spec != cluster.spec {
        cluster.meta.spec_version = version;
        api.client.update_cluster(&cluster, &spec).await?;
    }
    for (_, what) in rotated.into_iter().filter(|(is_requested, _)| *is_requested) {
        rotate(&api, what).await?;
    }
    reply::done()
}

#[derive(Clone, Copy)]
enum Rotated {
    Token(NodeRole),
    UnlockKey,
}

async fn rotate(api: &Api, what: Rotated) -> Result<(), ApiError> {
    match what {
        Rotated::Token(role) => drop(api.client.rotate_join_token(role).await?),
        Rotated::UnlockKey => drop(api.client.rotate_unlock_key().await?),
    }
    Ok(())
}

pub(crate) async fn unlock_key(State(api): Shared) -> Outcome {
    let key = api.client.unlock_key().await?;
    reply::json(&object!({ "UnlockKey": String::from_utf8_lossy(key.expose()) }))
}

pub(crate) async fn unlock(State(api): Shared, body: Json) -> Outcome {
    if api.client.info().await?.state != LocalState::Locked {
        return Err(ApiError::new(axum::http::StatusCode::CONFLICT, "swarm is not locked"));
    }
    let key = Sensitive::new(body.object()?.text("UnlockKey")?.into_bytes());
    api.client.unlock(&key).await?;
    reply::done()
}
