//! All endpoints of the API, in one table: what is served, what differs from Docker, and what is
//! refused. The router and `docs/reference/docker-compatibility.md` are made of it.

use axum::Router;
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::routing::{MethodFilter, MethodRouter, on};
use swarm_types::{Config, Secret};

use crate::api::{
    build, cluster, containers, disk_usage, events, images, info, logs, networks, nodes, payloads,
    registry, services, system, tasks, volumes,
};
use crate::http::ApiError;

/// How closely an endpoint matches Docker's behavior.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Support {
    /// As Docker's.
    Served,
    /// Served, with this difference.
    Differs(&'static str),
    /// Answered with status 501 and this reason.
    Refused(&'static str),
}

/// An endpoint of Docker's API.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Endpoint {
    /// Such as `GET`.
    pub method: &'static str,
    /// Without the version; names stand in braces.
    pub path: &'static str,
    /// How closely it matches Docker's behavior.
    pub support: Support,
}

/// An endpoint and its handler.
struct Route {
    endpoint: Endpoint,
    answer: MethodRouter,
}

impl Route {
    fn differs(mut self, how: &'static str) -> Self {
        self.endpoint.support = Support::Differs(how);
        self
    }

    /// For a handler that refuses by itself.
    fn refuses(mut self, why: &'static str) -> Self {
        self.endpoint.support = Support::Refused(why);
        self
    }
}

fn served<H, T>(method: &'static str, path: &'static str, handler: H) -> Route
where
    H: Handler<T, ()>,
    T: 'static,
{
    let filter = match method {
        "DELETE" => MethodFilter::DELETE,
        "HEAD" => MethodFilter::HEAD,
        "POST" => MethodFilter::POST,
        "PUT" => MethodFilter::PUT,
        _ => MethodFilter::GET,
    };
    let endpoint = Endpoint { method, path, support: Support::Served };
    Route { endpoint, answer: on(filter, handler) }
}

fn get<H: Handler<T, ()>, T: 'static>(path: &'static str, handler: H) -> Route {
    served("GET", path, handler)
}

fn post<H: Handler<T, ()>, T: 'static>(path: &'static str, handler: H) -> Route {
    served("POST", path, handler)
}

fn delete<H: Handler<T, ()>, T: 'static>(path: &'static str, handler: H) -> Route {
    served("DELETE", path, handler)
}

fn refused(method: &'static str, path: &'static str, why: &'static str) -> Route {
    let refuse = move || async move {
        let text = format!("not supported yet: {method} {path} ({why})");
        Err::<(), _>(ApiError::not_supported(text))
    };
    served(method, path, refuse).refuses(why)
}

fn node_routes() -> Vec<Route> {
    vec![
        get("/_ping", system::ping),
        get("/version", system::version),
        get("/info", info::info).differs("what only the Docker Engine has is empty"),
        get("/events", events::events)
            .differs("none for the mounts and networks of tasks; past events for admins only"),
        post("/auth", registry::login),
        get("/distribution/{name}/json", images::distribution::inspect),
        get("/system/df", disk_usage::disk_usage).differs("images count compressed"),
        get("/plugins", system::plugins).differs("there are no plugins to show"),
        get("/plugins/{name}/json", system::plugin).differs("no plugin is found"),
        delete("/plugins/{name}", system::plugin).differs("no plugin is found"),
        refused("GET", "/plugins/privileges", "Swarm has no plugins"),
        refused("POST", "/plugins/create", "Swarm has no plugins"),
        refused("POST", "/plugins/pull", "Swarm has no plugins"),
        post("/build", build::build)
            .differs("BuildKit builds, with its output; limits of CPU and memory are refused"),
        post("/build/prune", build::prune)
            .differs("removes the whole cache; with filters, nothing"),
        post("/session", build::buildkit::session),
        post("/grpc", build::buildkit::grpc)
            .differs("an image with several platforms or with attestations needs `--push`"),
    ]
}

fn swarm_routes() -> Vec<Route> {
    vec![
        get("/swarm", cluster::inspect)
            .differs("join tokens for admins only; the `docker` command of others is refused"),
        post("/swarm/init", cluster::init),
        post("/swarm/join", cluster::join),
        post("/swarm/leave", cluster::leave),
        post("/swarm/update", cluster::update),
        get("/swarm/unlockkey", cluster::unlock_key),
        post("/swarm/unlock", cluster::unlock),
        get("/nodes", nodes::list),
        get("/nodes/{id}", nodes::inspect),
        delete("/nodes/{id}", nodes::remove),
        post("/nodes/{id}/update", nodes::update),
        get("/services", services::list),
        post("/services/create", services::create)
            .differs("refuses to publish a port that a process of a node uses"),
        get("/services/{id}", services::inspect)
            .differs("the defaults of `TaskTemplate` are always filled in"),
        delete("/services/{id}", services::remove),
        post("/services/{id}/update", services::update).differs("as `POST /services/create`"),
        get("/services/{id}/logs", logs::of_service),
        get("/secrets", payloads::list::<Secret>),
        post("/secrets/create", payloads::create::<Secret>),
        get("/secrets/{id}", payloads::inspect::<Secret>),
        delete("/secrets/{id}", payloads::remove::<Secret>),
        post("/secrets/{id}/update", payloads::update::<Secret>)
            .differs("with other data, it rotates the secret"),
        get("/configs", payloads::list::<Config>),
        post("/configs/create", payloads::create::<Config>),
        get("/configs/{id}", payloads::inspect::<Config>),
        delete("/configs/{id}", payloads::remove::<Config>),
        post("/configs/{id}/update", payloads::update::<Config>)
            .differs("with other data, it rotates the config"),
        get("/tasks", tasks::list),
        get("/tasks/{id}", tasks::inspect),
        get("/tasks/{id}/logs", logs::of_task),
    ]
}

fn container_routes() -> Vec<Route> {
    const REPLACED: &str = "a service starts another container";
    const OWN: &str = "not for containers of services";
    const NEAR: &str = "on the container's node only";
    vec![
        get("/containers/json", containers::list::list),
        post("/containers/create", containers::create::create)
            .differs("what is not supported is refused by name"),
        get("/containers/{id}/json", containers::inspect),
        get("/containers/{id}/logs", containers::logs),
        get("/containers/{id}/stats", containers::stats::stats),
        get("/containers/{id}/top", containers::top::top)
            .differs("on the container's node only; options of `ps` for admins only"),
        post("/containers/{id}/exec", containers::exec::create),
        post("/exec/{id}/start", containers::exec::start)
            .differs("a terminal gets Ctrl-D when its client leaves"),
        post("/exec/{id}/resize", containers::exec::resize),
        get("/exec/{id}/json", containers::exec::inspect),
        post("/containers/{id}/start", containers::change::start).differs(OWN),
        post("/containers/{id}/stop", containers::replace::stop).differs(REPLACED),
        post("/containers/{id}/restart", containers::replace::restart).differs(REPLACED),
        post("/containers/{id}/kill", containers::replace::kill).differs(REPLACED),
        post("/containers/{id}/pause", containers::change::pause).differs(OWN),
        post("/containers/{id}/unpause", containers::change::unpause).differs(OWN),
        post("/containers/{id}/rename", containers::change::rename).differs(OWN),
        post("/containers/{id}/update", containers::update::update)
            .differs("not for containers of services"),
        delete("/containers/{id}", containers::replace::remove)
            .differs("of a service with force only; the service starts another container"),
        delete("/containers/{id}/{alias}", containers::change::unlink)
            .differs("removes only the link, so it needs `link=1`"),
        post("/containers/{id}/attach", containers::attach::attach).differs(OWN),
        get("/containers/{id}/attach/ws", containers::attach::by_websocket)
            .differs("not for containers of services; a message has at most 1 MiB"),
        post("/containers/{id}/resize", containers::change::resize).differs(OWN),
        post("/containers/{id}/wait", containers::wait)
            .differs("for a container of a service, until it has exited"),
        get("/containers/{id}/changes", containers::archive::changes).differs(NEAR),
        get("/containers/{id}/export", containers::archive::export).differs(NEAR),
        served("HEAD", "/containers/{id}/archive", containers::archive::stat).differs(NEAR),
        get("/containers/{id}/archive", containers::archive::read).differs(NEAR),
        served("PUT", "/containers/{id}/archive", containers::archive::write).differs(NEAR),
        post("/containers/prune", containers::prune)
            .differs("containers of services go with their tasks"),
        post("/commit", containers::commit::commit).differs(NEAR),
    ]
}

fn network_routes() -> Vec<Route> {
    const OWN: &str = "not for containers of services";
    vec![
        get("/networks", networks::list),
        post("/networks/create", networks::create).differs("bridge, overlay and macvlan only"),
        post("/networks/prune", networks::prune),
        get("/networks/{id}", networks::inspect).differs("without services and `Status`"),
        delete("/networks/{id}", networks::remove),
        post("/networks/{id}/connect", networks::connect).differs(OWN),
        post("/networks/{id}/disconnect", networks::disconnect).differs(OWN),
    ]
}

fn storage_routes() -> Vec<Route> {
    vec![
        get("/images/json", images::list::list),
        post("/images/create", images::pull::create).differs("imports from no URL"),
        post("/images/load", images::archive::load).differs("the node's own platform only"),
        get("/images/get", images::archive::save_all),
        post("/images/prune", images::prune),
        get("/images/{name}/json", images::inspect),
        get("/images/{name}/get", images::archive::save_one),
        get("/images/{name}/history", images::history).differs("layers count compressed"),
        post("/images/{name}/tag", images::tag),
        post("/images/{name}/push", images::push::push),
        delete("/images/{name}", images::remove),
        refused("GET", "/images/search", "ask the registry"),
        get("/volumes", volumes::list),
        post("/volumes/create", volumes::create),
        post("/volumes/prune", volumes::prune),
        get("/volumes/{name}", volumes::inspect),
        delete("/volumes/{name}", volumes::remove),
        refused("PUT", "/volumes/{name}", "cluster volumes only"),
    ]
}

fn all() -> impl Iterator<Item = Route> {
    [node_routes(), swarm_routes(), container_routes(), network_routes(), storage_routes()]
        .into_iter()
        .flatten()
}

/// Every endpoint that the API knows.
#[must_use]
pub fn endpoints() -> Vec<Endpoint> {
    all().map(|route| route.endpoint).collect()
}

/// Answers every endpoint; any other path is not found. Requests need [`crate::api::Shared`].
pub(crate) fn router() -> Router {
    let nothing = || async { ApiError::new(StatusCode::NOT_FOUND, "page not found") };
    let router =
        all().fold(Router::new(), |router, route| router.route(route.endpoint.path, route.answer));
    router.fallback(nothing).method_not_allowed_fallback(nothing).with_state(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_have_no_duplicates() {
        let mut endpoints = endpoints();
        let count = endpoints.len();
        endpoints.sort_by_key(|it| (it.path, it.method));
        endpoints.dedup_by_key(|it| (it.path, it.method));

        assert_eq!(endpoints.len(), count);
    }
}
