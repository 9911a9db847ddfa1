//! `/swarm`

use axum::extract::Extension;
use axum::http::header::USER_AGENT;
use axum::http::{HeaderMap, StatusCode};
use swarm_client::{Joining, Leaving, LocalState, NewCluster};
use swarm_types::Sensitive;
use swarm_types::spec::node::{Availability, NodeRole};

use super::{Api, Shared};
use crate::http::ApiError;
use crate::http::body::Json;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::read::{self, ReadError};
use crate::schema::cluster::{Init, Join, Unlock};
use crate::schema::decode;
use crate::view::json;

/// Listen address that clients send by default.
const ANY_ADDRESS: &str = "0.0.0.0:2377";

pub(crate) async fn inspect(Extension(api): Shared, headers: HeaderMap) -> Outcome {
    let cluster = api.client.cluster().await?;
    // `docker swarm join-token` would print a command with an empty token.
    let agent = headers.get(USER_AGENT);
    let needs_tokens = agent.is_some_and(|it| it.as_bytes().starts_with(b"Docker-Client/"));
    // Dashboards see the swarm without its tokens.
    let tokens = if needs_tokens || api.is_admin() { Some(tokens(&api).await?) } else { None };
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

pub(crate) async fn init(Extension(api): Shared, body: Json) -> Outcome {
    let body: Init = decode(&body.0)?;
    let advertise = body.advertise_addr;
    let listen = listen(body.listen_addr);
    let data_path = body.data_path_addr;
    // Without a cluster there is nothing to take over, and Docker founds one as usual.
    if body.force_new_cluster && api.client.info().await?.state != LocalState::Inactive {
        if body.data_path_port != 0 {
            let hint = " (a forced new cluster keeps its port)";
            return Err(ReadError::Unsupported { field: "DataPathPort".to_owned(), hint }.into());
        }
        let founded = api.client.force_new(&advertise, &listen, &data_path).await?;
        return reply::json(&founded.node.as_str());
    }
    let mut spec = read::cluster(body.spec);
    spec.autolock |= body.auto_lock_managers;
    let new = NewCluster {
        advertise,
        listen,
        data_path,
        data_path_port: body.data_path_port,
        availability: availability(&body.availability)?,
        spec,
        address_pools: body.default_addr_pool,
        mask_length: body.subnet_size,
    };
    let founded = api.client.init_with(&new).await?;
    api.events.await_cluster().await;
    reply::json(&founded.node.as_str())
}

pub(crate) async fn join(Extension(api): Shared, body: Json) -> Outcome {
    let body: Join = decode(&body.0)?;
    let joining = Joining {
        token: Sensitive::new(body.join_token.into_bytes()),
        managers: body.remote_addrs,
        advertise: body.advertise_addr,
        listen: listen(body.listen_addr),
        data_path: body.data_path_addr,
        availability: availability(&body.availability)?,
    };
    if joining.managers.is_empty() {
        return Err(ApiError::invalid("at least 1 RemoteAddr is required to join"));
    }
    api.client.join(&joining).await?;
    reply::done()
}

fn listen(address: String) -> String {
    if address == ANY_ADDRESS { String::new() } else { address }
}

fn availability(text: &str) -> Result<Availability, ReadError> {
    if text.is_empty() { Ok(Availability::default()) } else { read::availability(text) }
}

pub(crate) async fn leave(Extension(api): Shared, query: Query) -> Outcome {
    let leaving = if query.flag("force") { Leaving::Forced } else { Leaving::WorkerOnly };
    if api.client.info().await?.state == LocalState::Inactive {
        let text = "This node is not part of a swarm";
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text));
    }
    if let Some(counted) = api.client.leave(leaving).await? {
        tracing::warn!("{counted}");
    }
    reply::done()
}

pub(crate) async fn update(Extension(api): Shared, query: Query, body: Json) -> Outcome {
    let version = query.version()?;
    let mut spec = read::cluster(decode(&body.0)?);
    let rotates_key = query.strict_flag("rotateManagerUnlockKey")?;
    let rotated = [
        (query.strict_flag("rotateWorkerToken")?, Rotated::Token(NodeRole::Worker)),
        (query.strict_flag("rotateManagerToken")?, Rotated::Token(NodeRole::Manager)),
        // A spec that turns autolock off discards the key, so none is left to rotate.
        (rotates_key && spec.autolock, Rotated::UnlockKey),
    ];
    let mut cluster = api.client.cluster().await?;
    if rotates_key && !spec.autolock && !cluster.spec.autolock {
        return Err(ApiError::invalid("cannot rotate because autolock is not turned on"));
    }
    super::keep::cluster(&mut spec, &cluster.spec);
    if spec != cluster.spec {
        cluster.meta.spec_version = version;
        api.client.update_cluster(&cluster, &spec).await?;
    }
    for (_, what) in rotated.into_iter().filter(|(is_requested, _)| *is_requested) {
        rotate(&api, what).await?;
    }
    if rotates_key || spec.autolock != cluster.spec.autolock {
        // This response has no warnings, but the manager logs them.
        api.client.wait_for_key_files().await;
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

pub(crate) async fn unlock_key(Extension(api): Shared) -> Outcome {
    let (key, warnings) = api.client.unlock_key().await?;
    if let Some(why) = warnings.first() {
        let text = format!("{why}; `swarm unlock-key` shows it anyway");
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text));
    }
    reply::json(&Unlock { unlock_key: String::from_utf8_lossy(key.expose()).into_owned() })
}

pub(crate) async fn unlock(Extension(api): Shared, body: Json) -> Outcome {
    let info = api.client.info().await?;
    if info.state != LocalState::Locked {
        if !info.is_manager {
            // The node refuses this call, and says whether it is a worker or in no swarm.
            api.client.cluster().await?;
        }
        return Err(ApiError::new(StatusCode::CONFLICT, "swarm is not locked"));
    }
    let Unlock { unlock_key } = decode(&body.0)?;
    api.client.unlock(&Sensitive::new(unlock_key.into_bytes())).await?;
    reply::done()
}
