//! `/networks`: the cluster's networks, this node's local networks, and the predefined networks.

mod members;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::extract::{Extension, Path};
use axum::http::StatusCode;
use swarm_client::{ClientError, Consistency, ContainerChange, RefusalCode, TaskFilter};
use swarm_types::labels::{self, Kind};
use swarm_types::lookup::{self, Match, Miss};
use swarm_types::spec::Annotations;
use swarm_types::spec::task::NetworkTarget;
use swarm_types::{Network, Timestamp};
use tokio::time::{Instant, sleep};

use super::{Api, Shared};
use crate::http::ApiError;
use crate::http::body::Json;
use crate::http::path::Version;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::read::{self, Networks};
use crate::schema::network::{self as wire, Created, Disconnect, Pruned};
use crate::schema::{Connect, decode};
use crate::view::filter::Filters;
use crate::view::json::{self, NetworkNames};

/// How long the last tasks of a network may take to end: `docker stack rm` removes the network
/// right after the services, and does not try again.
const TASKS_END: Duration = Duration::from_secs(60);
/// Time between two tries.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const KEYS: &[&str] = &["dangling", "driver", "id", "label", "name", "scope", "type"];

/// Networks that a service's spec may name.
pub(crate) async fn known(api: &Api) -> Result<Networks, ApiError> {
    let networks = api.client.networks(Consistency::Linearizable).await?.value;
    Ok(Networks(networks.into_iter().map(|it| (it.id, it.spec.annotations.name)).collect()))
}

/// Names of networks, as far as this node knows them.
pub(crate) async fn names(api: &Api) -> NetworkNames {
    let (local, cluster) = tokio::join!(api.client.bridge_networks(), cluster(api));
    let networks = local.unwrap_or_default().into_iter().chain(cluster.unwrap_or_default());
    networks.map(|it| (it.id, it.spec.annotations.name)).collect()
}

/// The cluster's networks; on a worker those that it has itself.
async fn cluster(api: &Api) -> Result<Vec<Network>, ApiError> {
    match api.client.networks(Consistency::Stale).await {
        Ok(networks) => Ok(networks.value),
        Err(error) if error.is_in_the_way() => Ok(api.client.local_networks().await?),
        Err(error) => Err(error.into()),
    }
}

/// The networks of the cluster and of this node.
async fn all(api: &Api) -> Result<Vec<wire::Network>, ApiError> {
    let mut networks = predefined(api).await?;
    networks.extend(api.client.bridge_networks().await?.iter().map(json::local_network));
    networks.extend(cluster(api).await?.iter().map(json::cluster_network));
    Ok(networks)
}

/// The networks that every node has. They have no record, and exist from the start of the daemon.
async fn predefined(api: &Api) -> Result<Vec<wire::Network>, ApiError> {
    let (link, gateway) = api.client.default_bridge().await?;
    let node = api.node.clone();
    let mtu = tokio::task::spawn_blocking(move || node.bridge_mtu()).await.ok().flatten();
    Ok(json::node_networks(api.started, &link, &gateway, mtu))
}

/// The network as Docker answers at that version.
fn answer(mut network: wire::Network, version: Version) -> wire::Network {
    if version.0 < 48 {
        network.enable_ipv4 = None;
    }
    // Docker has `null` for the empty maps of a network of the cluster, until the node is on it.
    if network.scope == "swarm" && network.containers.as_ref().is_none_or(BTreeMap::is_empty) {
        network.containers = None;
        network.labels = network.labels.filter(|labels| !labels.is_empty());
    }
    network
}

pub(crate) async fn list(Extension(api): Shared, query: Query, version: Version) -> Outcome {
    let filters = query.filters(KEYS)?;
    filters.word("type", "", &["builtin", "custom"])?;
    let names = filters.expressions("name")?;
    let ids = filters.expressions("id")?;
    let dangling = filters.flag("dangling")?;
    let used = if dangling.is_some() { used(&api).await? } else { BTreeSet::new() };
    let networks = all(&api).await?.into_iter().filter(|it| {
        let is_used = is_predefined(it) || used.contains(&it.id) || used.contains(&it.name);
        let labels = it.labels.clone().unwrap_or_default();
        dangling.is_none_or(|dangling| dangling != is_used)
            && names.matches(&it.name)
            && ids.matches(&it.id)
            && matches(it, &filters)
            && !super::outlives_stack(
                &Annotations::of(Kind::Network, String::new(), labels),
                &filters,
            )
    });
    reply::json(&networks.map(|it| answer(it, version)).collect::<Vec<_>>())
}

fn is_predefined(network: &wire::Network) -> bool {
    json::node_network_id(&network.name).is_some_and(|id| id == network.id)
}

/// The networks that are in use by a service, a task, or a container of this node.
async fn used(api: &Api) -> Result<BTreeSet<String>, ApiError> {
    let mut used = used_here(api).await?;
    let (services, tasks) = match api.client.services(Consistency::Stale).await {
        Ok(services) => {
            let tasks = api.client.tasks(&TaskFilter::default(), Consistency::Stale).await?;
            (services.value, tasks.value)
        }
        Err(error) if error.is_in_the_way() => return Ok(used),
        Err(error) => return Err(error.into()),
    };
    let targets = services.iter().flat_map(|row| &row.service.spec.task.networks);
    let named = targets.filter_map(|it| match it.target {
        NetworkTarget::Network(id) => Some(id),
        _ => None,
    });
    let attached = tasks.iter().filter(|task| !task.status.state.is_terminal());
    let attached = attached.flat_map(|task| task.networks.iter().map(|it| it.network));
    used.extend(named.chain(attached).map(|id| id.to_string()));
    Ok(used)
}

/// The networks that this node's containers use, including stopped containers.
async fn used_here(api: &Api) -> Result<BTreeSet<String>, ApiError> {
    let containers = api.client.containers().await?;
    let requests = containers.into_iter().filter_map(|it| it.container?.settings);
    Ok(requests.flat_map(|request| request.networks).map(|it| it.network).collect())
}

fn matches(network: &wire::Network, filters: &Filters) -> bool {
    let kind = if is_predefined(network) { "builtin" } else { "custom" };
    filters.any("driver", |driver| network.driver == driver)
        && filters.any("scope", |scope| network.scope == scope)
        && filters.any("type", |wanted| wanted == kind)
        && filters.labels("label", network.labels.as_ref().unwrap_or(&BTreeMap::new()))
}

pub(crate) async fn inspect(
    Extension(api): Shared,
    Path(name): Path<String>,
    query: Query,
    version: Version,
) -> Outcome {
    query.strict_flag("verbose")?;
    let scope = query.text("scope");
    if scope == "swarm" && json::node_network_id(&name).is_some() {
        let network = pick(&predefined(&api).await?, &name)?.clone();
        return reply::json(&answer(for_services(network), version));
    }
    let mut networks = all(&api).await?;
    networks.retain(|network| scope.is_empty() || network.scope == scope);
    let network = members::with_members(&api, pick(&networks, &name)?.clone()).await?;
    reply::json(&answer(network, version))
}

/// Selects a network by id, name or unique start of an id. Of a local network and a network of the
/// cluster with the same name, the local one is meant.
fn pick<'a>(networks: &'a [wire::Network], wanted: &str) -> Result<&'a wire::Network, ApiError> {
    let named = networks.iter().find(|it| it.name == wanted).map(|it| &it.id);
    let matches = |it: &&wire::Network| Match::of(wanted, &it.id, named == Some(&it.id));
    match lookup::find(networks, matches) {
        Ok((network, _)) => Ok(network),
        Err(Miss::Unknown) => Err(ApiError::not_found("network", wanted)),
        Err(Miss::Ambiguous(count)) => {
            Err(ApiError::invalid(format!("network {wanted} is ambiguous ({count} matches found)")))
        }
    }
}

/// A network of each node as the cluster knows it: `docker service create --network host` looks it
/// up there, and names its id in the service.
fn for_services(network: wire::Network) -> wire::Network {
    wire::Network { id: network.name.clone(), scope: "swarm".to_owned(), ..network }
}

pub(crate) async fn create(Extension(api): Shared, body: Json) -> Outcome {
    // `docker network create` always sends these options. `docker stack deploy` never does.
    let is_by_hand = body.0["IPAM"]["Options"].is_object();
    let body: wire::Network = decode(&body.0)?;
    let is_of_cluster = body.scope == "swarm" || body.ingress;
    let is_of_node = body.scope == "local";
    let mut spec = read::network(body)?;
    // In a swarm the managers give out the addresses, so that two nodes never use the same one.
    let is_local_macvlan = spec.is_macvlan()
        && !is_of_cluster
        && (is_of_node || api.client.info().await?.state == swarm_client::LocalState::Inactive);
    spec.attachable |= spec.is_macvlan() && !is_of_cluster && !is_local_macvlan;
    let name = &spec.annotations.name;
    let driver = &spec.driver.name;
    if json::node_network_id(name).is_some() {
        let text = format!("operation is not permitted on predefined {name} network");
        return Err(ApiError::new(StatusCode::FORBIDDEN, text));
    }
    match driver.as_str() {
        "overlay" => {}
        "macvlan"
            if !is_local_macvlan && !is_of_cluster && !api.client.info().await?.is_manager =>
        {
            return Err(ApiError::invalid(
                "cannot create a macvlan network on a worker: create it on a manager, or add --scope local \
                 and an --ip-range that no other node uses",
            ));
        }
        "macvlan" if !is_local_macvlan => {}
        "" if is_of_cluster => {}
        "" | "bridge" if name.trim().is_empty() => {
            return Err(ApiError::invalid(format!("invalid name: {name}")));
        }
        "" | "bridge" | "macvlan" => {
            let warnings = labels::check(Kind::Network, &spec.annotations.labels);
            let mut warnings = warnings.map_err(ApiError::invalid)?;
            warnings.extend(spec.bridge_name_warning());
            let warning = warnings.join("; ");
            let network = api.client.create_bridge_network(&spec).await.map_err(in_use)?;
            return reply::created(&Created { id: network.id.to_string(), warning });
        }
        "host" | "null" => {
            let text = format!("only one instance of \"{driver}\" network is allowed");
            return Err(ApiError::new(StatusCode::FORBIDDEN, text));
        }
        _ => {
            let text = format!(
                "not supported yet: Driver {driver}: use bridge for containers of this node, and overlay \
                 for services"
            );
            return Err(ApiError::not_supported(text));
        }
    }
    if is_by_hand {
        spec.annotations.outlive_stack();
    } else if let Some(id) = omitted_from_stack(&api, &spec.annotations).await? {
        let warning = format!("network {} exists, and keeps its settings", spec.annotations.name);
        return reply::created(&Created { id, warning });
    }
    let created = api.client.create_network(&spec).await.map_err(no_manager)?;
    let warning = created.warnings.join("; ");
    reply::created(&Created { id: created.network.id.to_string(), warning })
}

/// The id of the network that `docker stack deploy` wants to create only because the list of its stack
/// omits that network.
async fn omitted_from_stack(api: &Api, wanted: &Annotations) -> Result<Option<String>, ApiError> {
    if wanted.stack().is_empty() || wanted.fields.outlives_stack {
        return Ok(None);
    }
    let networks = api.client.networks(Consistency::Linearizable).await.map_err(no_manager)?.value;
    let is_omitted = |it: &Annotations| {
        it.name == wanted.name && it.stack() == wanted.stack() && it.fields.outlives_stack
    };
    Ok(networks.iter().find(|it| is_omitted(&it.spec.annotations)).map(|it| it.id.to_string()))
}

/// Docker answers with 403 if a node in no swarm is asked to create a network of the cluster.
fn no_manager(error: ClientError) -> ApiError {
    let is_alone = error.refusal_code() == Some(RefusalCode::NoManager);
    let error = ApiError::from(error);
    if is_alone { ApiError { status: StatusCode::FORBIDDEN, ..error } } else { error }
}

/// Docker answers with 403 if a local network or its subnet is in use.
fn in_use(error: ClientError) -> ApiError {
    let is_in_use = error.is_in_the_way();
    let error = ApiError::from(error);
    if is_in_use { ApiError { status: StatusCode::FORBIDDEN, ..error } } else { error }
}

/// The network of this node that `wanted` means; `None` if it means another network.
async fn find_local(api: &Api, wanted: &str) -> Result<Option<Network>, ApiError> {
    let networks = api.client.bridge_networks().await?;
    let matches =
        |it: &Network| Match::of(wanted, it.id.as_str(), it.spec.annotations.name == wanted);
    let (network, how) = match lookup::find(networks, matches) {
        Ok(found) => found,
        Err(Miss::Unknown) => return Ok(None),
        Err(Miss::Ambiguous(_)) => return pick(&all(api).await?, wanted).map(|_| None),
    };
    // Only the start of an id needs the networks of the cluster, which may have no quorum.
    let is_meant =
        how != Match::IdPrefix || pick(&all(api).await?, wanted)?.id == network.id.as_str();
    Ok(is_meant.then_some(network))
}

/// Adds a network to a container of this node that belongs to no service, also while it runs.
pub(crate) async fn connect(
    Extension(api): Shared,
    Path(name): Path<String>,
    body: Json,
) -> Outcome {
    let Connect { container, endpoint_config } = decode(&body.0)?;
    let change = ContainerChange::Connect(read::endpoint(name.clone(), endpoint_config)?);
    if let Err(error) = super::containers::change::change(&api, &container, change).await {
        // The node refuses an unknown network as invalid, because `docker run` would answer a 404 with a pull.
        if error.status == StatusCode::BAD_REQUEST {
            pick(&all(&api).await?, &name)?;
        }
        return Err(error);
    }
    reply::done()
}

pub(crate) async fn disconnect(
    Extension(api): Shared,
    Path(name): Path<String>,
    body: Json,
) -> Outcome {
    let Disconnect { container } = decode(&body.0)?;
    super::containers::change::change(&api, &container, ContainerChange::Disconnect(name)).await?;
    reply::done()
}

pub(crate) async fn remove(Extension(api): Shared, Path(name): Path<String>) -> Outcome {
    if let Some(network) = find_local(&api, &name).await? {
        api.client.remove_bridge_network(network.id).await.map_err(in_use)?;
        return reply::no_content();
    }
    let of_node = json::node_networks(api.started, "", "", None);
    let is_of_node = of_node.iter().any(|it| it.name == name || it.id == name);
    let network = match api.client.network(&name, Consistency::Linearizable).await {
        Ok(network) => network.value,
        Err(_) if is_of_node => {
            let text = format!("{name} is a pre-defined network and cannot be removed");
            return Err(ApiError::new(StatusCode::FORBIDDEN, text));
        }
        // Without a cluster there are only the networks of this node.
        Err(error) if error.is_in_the_way() => return Err(ApiError::not_found("network", &name)),
        Err(error) => return Err(error.into()),
    };
    let deadline = Instant::now() + TASKS_END;
    loop {
        match api.client.remove_network(network.id).await {
            // Docker's API has no field for warnings.
            Ok(_) => return reply::no_content(),
            Err(error)
                if error.refusal_code() == Some(RefusalCode::TasksEnd)
                    && Instant::now() < deadline =>
            {
                sleep(RETRY_INTERVAL).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Removes networks that no service, task or rollback needs.
pub(crate) async fn prune(Extension(api): Shared, query: Query) -> Outcome {
    let filters = query.filters(&["label", "label!", "until"])?;
    let until = filters.until(Timestamp::now())?;
    let mut removed = Vec::new();
    let is_meant = |network: &Network| {
        filters.prunes(&network.spec.annotations.labels)
            && until.is_none_or(|until| network.meta.wall_created_at() < until)
    };
    let used = used_here(&api).await?;
    for network in api.client.bridge_networks().await? {
        let name = &network.spec.annotations.name;
        if is_meant(&network)
            && !used.contains(name)
            && api.client.remove_bridge_network(network.id).await.is_ok()
        {
            removed.push(name.clone());
        }
    }
    let networks = match api.client.networks(Consistency::Linearizable).await {
        Ok(networks) => networks.value,
        // A worker has only networks that its tasks use, and removes them with the tasks. An error
        // would end `docker system prune` before it removes images.
        Err(error) if error.is_in_the_way() => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    for network in networks {
        if network.spec.is_implicit() || !is_meant(&network) {
            continue;
        }
        match api.client.prune_network(network.id).await {
            Ok(()) => removed.push(network.spec.annotations.name.clone()),
            Err(error) if error.is_in_the_way() || error.is_missing() => {}
            Err(error) => return Err(error.into()),
        }
    }
    api.pruned("network", 0);
    reply::json(&Pruned { networks_deleted: removed })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_network_wins_over_the_id_prefix_of_another() {
        let networks =
            [("db1", "local"), ("db2", "other"), ("x", "db"), ("y", "local")].map(|(id, name)| {
                wire::Network { id: id.into(), name: name.into(), ..wire::Network::default() }
            });
        for (wanted, expected) in [
            ("db", Ok("x")),
            ("local", Ok("db1")),
            ("d", Err(StatusCode::BAD_REQUEST)),
            ("z", Err(StatusCode::NOT_FOUND)),
        ] {
            let found = pick(&networks, wanted).map(|it| it.id.as_str());
            assert_eq!(found.map_err(|error| error.status), expected, "{wanted}");
        }
    }
}
