//! Collects the counts of requests that the nodes of the proxy report.
//!
//! A manager passes the reports of its nodes to all other managers. So each one answers for the whole
//! cluster, and a new leader has the series. A lost message is not repeated: rates stay right without it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prost::Message;
use swarm_crypto::Credentials;
use swarm_planner::RequestSeries;
use swarm_proto::v1::managers_client::ManagersClient;
use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::route::requests::{MAX_REPORTED_ROUTES, RequestCounts};
use swarm_types::{ClusterTime, NodeId, ServiceId};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tonic::Status;
use tonic::transport::Channel;

use crate::Core;

/// Interval between two calls to the other managers.
const SHARE_INTERVAL: Duration = Duration::from_millis(500);
/// How long such a call may take.
const SHARE_TIMEOUT: Duration = Duration::from_secs(1);

/// Service and address of a route.
type RouteKey = (ServiceId, String);

/// The counts of one manager.
#[derive(Debug)]
pub(crate) struct Requests {
    series: Mutex<Arc<RequestSeries>>,
    /// Reports from this manager's nodes since the last call to the other managers.
    unshared: Mutex<BTreeMap<RouteKey, RequestCounts>>,
}

impl Requests {
    pub(crate) fn new(now: ClusterTime) -> Self {
        Self { series: Mutex::new(Arc::new(RequestSeries::new(now))), unshared: Mutex::default() }
    }

    /// The present series. Drop it soon: a concurrent write has to copy it.
    pub(crate) fn series(&self) -> Arc<RequestSeries> {
        Arc::clone(&lock(&self.series))
    }

    /// Takes the report of a node. Counts can roll a release back, so the node must run the proxy.
    pub(crate) fn report(
        &self,
        view: &Snapshot,
        node: NodeId,
        routes: &[Vec<u8>],
    ) -> Result<(), Status> {
        if routes.len() > MAX_REPORTED_ROUTES {
            return Err(Status::invalid_argument(format!(
                "more than {MAX_REPORTED_ROUTES} routes"
            )));
        }
        if !view.tasks_on_node(&node).any(|task| task.template.is_proxy() && task.may_run()) {
            return Err(Status::failed_precondition("this node does not run the proxy"));
        }
        let routes = routes.iter().filter_map(|it| v1::RouteRequests::decode(&it[..]).ok());
        for (route, counts) in routes.filter_map(decode) {
            if exists(view, route.0, &route.1) {
                lock(&self.unshared).entry(route).or_default().merge(&counts);
            }
        }
        Ok(())
    }

    /// Adds counts that a manager has accepted from its nodes.
    pub(crate) fn record(&self, routes: Vec<v1::RouteRequests>, now: ClusterTime) {
        let mut series = lock(&self.series);
        for (route, counts) in routes.into_iter().filter_map(decode) {
            Arc::make_mut(&mut series).record(route, &counts, now);
        }
    }

    /// Moves the new reports into the series, and returns them for the other managers.
    fn flush(&self, view: &Snapshot, now: ClusterTime) -> Vec<v1::RouteRequests> {
        let unshared = std::mem::take(&mut *lock(&self.unshared)).into_iter();
        let routes =
            Vec::from_iter(unshared.map(|((service, address), counts)| v1::RouteRequests {
                service: field::put_id(service),
                address,
                counts: Some((&counts).into()),
            }));
        self.record(routes.clone(), now);
        Arc::make_mut(&mut lock(&self.series)).expire(now, |id, address| exists(view, id, address));
        routes
    }
}

/// Records and shares the reports of this manager's nodes, until the manager stops.
pub(crate) async fn run(core: Arc<Core>, credentials: Credentials) {
    core.stopping.run_until_cancelled(share(&core, &credentials)).await;
}

async fn share(core: &Core, credentials: &Credentials) {
    let mut channels = BTreeMap::<NodeId, Channel>::new();
    let mut ticks = interval(SHARE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let routes = core.requests.flush(&core.raft.snapshot(), core.raft.now());
        for routes in routes.chunks(MAX_REPORTED_ROUTES) {
            let others = core.managers().into_iter().filter(|(node, _)| *node != core.node);
            let calls = Vec::from_iter(others.filter_map(|(node, _)| {
                let connect = || core.manager_channel(node, credentials)?.ok();
                Some(send(node, channels.remove(&node).or_else(connect)?, routes.to_vec()))
            }));
            channels = futures::future::join_all(calls).await.into_iter().flatten().collect();
        }
    }
}

/// Returns the channel unless the call has failed: the address or a certificate may have changed.
async fn send(
    node: NodeId,
    channel: Channel,
    routes: Vec<v1::RouteRequests>,
) -> Option<(NodeId, Channel)> {
    let mut client = ManagersClient::new(channel.clone());
    let call = client.share_requests(v1::ShareRequestsRequest { routes });
    let late = |_| Err(Status::deadline_exceeded("no answer in time"));
    if let Err(error) = timeout(SHARE_TIMEOUT, call).await.unwrap_or_else(late) {
        tracing::debug!(%node, %error, "cannot send request counts to a manager");
        return None;
    }
    Some((node, channel))
}

fn decode(route: v1::RouteRequests) -> Option<(RouteKey, RequestCounts)> {
    let service = field::id(&route.service, "service").ok()?;
    Some(((service, route.address), route.counts?.try_into().ok()?))
}

fn exists(view: &Snapshot, service: ServiceId, address: &str) -> bool {
    let mut routes =
        view.service(&service).into_iter().flat_map(|it| &it.spec.annotations.fields.routes);
    routes.any(|it| address.strip_prefix(it.host.as_str()) == Some(it.path.as_str()))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
