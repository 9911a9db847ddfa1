//! Renders Traefik's dynamic configuration. Pure.
//!
//! Text and work are linear in the number of routes: a router only names the middlewares and the balancer
//! of its service, which are rendered once.
//!
//! The planner's static configuration defines the entry points `http`, `https` and `relay`. See
//! <https://doc.traefik.io/traefik/reference/routing-configuration/other-providers/file/>.

mod own_routers;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::str::from_utf8;
use std::time::Duration;

use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use swarm_net::ClusterNetwork;
use swarm_proto::v1;
use swarm_types::object::certificate::KeyPair;
use swarm_types::proxy::{DIAL_TIMEOUT, RELAY, RESPONSE_TIMEOUT};

use super::middlewares::{self, TARGET_HEADER};
use super::{outcome, paths};

/// Matches gRPC, but not gRPC-Web, which works over HTTP/1.
const GRPC: &str = r#"HeaderRegexp("Content-Type", "^application/grpc($|[+;])")"#;
/// Matches requests that a trusted proxy has forwarded. Traefik removes this header from other requests.
const FORWARDED: &str = r#"HeaderRegexp("X-Forwarded-For", ".")"#;
/// Matches requests whose TLS has ended at a trusted proxy. Traefik overwrites this header in other requests.
const OFFLOADED: &str = r#"HeaderRegexp("X-Forwarded-Proto", "(?i)^(https|wss)$")"#;
/// Traefik uses one protocol per service, so gRPC needs a second service.
const SCHEMES: [&str; 2] = ["http", "h2c"];
/// A reserved name wins against a wildcard with the longest path.
const RESERVED_PRIORITY: usize = 5_000;
/// The routes of an exact name win against its reservation.
const EXACT_PRIORITY: usize = 10_000;
/// Challenges and the health path win against all routes.
const TOP_PRIORITY: usize = 20_000;
/// A task may close an idle connection just as a request is sent, and that request must not be repeated.
/// So the proxy closes first. A busy route still reuses its connections.
const IDLE_TIMEOUT: Duration = Duration::from_millis(100);
/// HTTP/2 announces the end of a connection, so gRPC keeps Traefik's default.
const GRPC_IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// The file for Traefik. Equal input gives equal text.
pub(super) fn render(
    config: &v1::ProxyConfig,
    network: &ClusterNetwork,
    fallback: &KeyPair,
) -> String {
    let mut http = Http { shared_hosts: paths::shared_hosts(config), ..Http::default() };
    http.add_own_routers(&config.health_path);
    for (index, host) in config.reserved_hosts.iter().enumerate() {
        http.reserve_host(index, host, &config.trusted_proxies);
    }
    let mut logins = BTreeMap::new();
    for (secret, users) in &config.users {
        logins.insert(secret, http.add_middleware(middlewares::basic_auth(&users.value)));
    }
    let backends = backends(config, network);
    let mut targets = BTreeMap::new();
    for service in &config.services {
        let options = service.options.clone().unwrap_or_default();
        let login = options.basic_auth.as_ref().map(|secret| logins.get(secret));
        let is_closed = service.is_closed || login == Some(None);
        let id = String::from_utf8_lossy(&service.id).into_owned();
        let tasks = match backends.get(&*id) {
            Some(tasks) if !is_closed => tasks.as_slice(),
            _ => &[],
        };
        let target = Target {
            id,
            auth_service: String::from_utf8_lossy(&service.auth_service).into_owned(),
            is_closed,
            is_sticky: options.sticky,
            has_error_limit: service.has_error_limit,
            response_timeout: options
                .response_timeout_ns
                .map_or(RESPONSE_TIMEOUT, Duration::from_nanos),
            options: http.add_options(&options, login.flatten(), &config.trusted_proxies),
            tasks,
        };
        http.add_service(&target);
        targets.insert(&service.id, target);
    }
    for route in &config.routes {
        if let Some(target) = targets.get(&route.service) {
            http.add_route(route, target, &config.trusted_proxies);
        }
    }
    let Http { routers, services, middlewares, transports, .. } = http;
    let certificates = config
        .certificates
        .iter()
        .map(|it| pair(&it.chain, it.key.as_ref().map_or(&[][..], |key| key.value.as_slice())));
    let mut file = json!({
        "http": {"routers": routers, "services": services, "middlewares": middlewares},
        "tls": {
            "certificates": Value::from_iter(certificates),
            // Without it, Traefik makes an RSA key at each reload, which takes seconds on a busy node.
            "stores": {"default": {"defaultCertificate": pair(&fallback.chain, fallback.key.expose())}},
        },
    });
    // Traefik refuses the file if a section is empty.
    if !transports.is_empty() {
        file["http"]["serversTransports"] = transports.into();
    }
    // Traefik runs the file as a Go template. Two opening braces can only be within a string.
    format!("{file:#}\n").replace("{{", r"{\u007b")
}

/// The name of the route of a router. Traefik's metrics name only routers.
pub(super) fn route_name(router: &str) -> &str {
    router.split_once('-').map_or(router, |(name, _)| name)
}

/// A service with routes.
struct Target<'c> {
    id: String,
    /// The id of the service for forward auth.
    auth_service: String,
    is_closed: bool,
    is_sticky: bool,
    has_error_limit: bool,
    /// Zero for no limit.
    response_timeout: Duration,
    options: OptionMiddlewares,
    /// Empty if its routes are closed. Their routers stay, or a shorter path would get the requests.
    tasks: &'c [Backend],
}

impl Target<'_> {
    /// The name of Traefik's service.
    fn name(&self, scheme: &str) -> String {
        format!("{}-{scheme}", self.id)
    }

    /// Whether requests wait for a task, and then pass the relay.
    fn is_awaited(&self) -> bool {
        self.tasks.is_empty() && !self.is_closed
    }

    /// The last middlewares before the tasks. `outcome` follows the wait, and spans all attempts.
    fn delivery(&self, scheme: &str, outcome: Option<Value>) -> Vec<Value> {
        if self.is_awaited() {
            let target = middlewares::relay_target(&self.name(scheme));
            [target, middlewares::await_task(&self.id)].into_iter().chain(outcome).collect()
        } else {
            let attempts = [middlewares::report_abort(), middlewares::retry(self.tasks.len())];
            outcome.into_iter().chain(attempts).collect()
        }
    }
}

/// A task that gets requests. During an update, the tasks of a service can differ in port and scheme.
#[derive(Clone, Copy)]
pub(super) struct Backend {
    address: SocketAddrV4,
    speaks_tls: bool,
}

impl Backend {
    /// With TLS, the handshake chooses between HTTP/1.1 and HTTP/2.
    fn url(&self, scheme: &str) -> String {
        format!("{}://{}", if self.speaks_tls { "https" } else { scheme }, self.address)
    }
}

/// The names of the middlewares for a service's options, which all of its routers share.
struct OptionMiddlewares {
    headers: Option<String>,
    /// The allow list for direct clients.
    allow: Option<String>,
    /// The allow list for requests that a trusted proxy has forwarded.
    allow_forwarded: Option<String>,
    basic_auth: Option<String>,
    forward_auth: Option<String>,
    compress: Option<String>,
}

/// The section `http` of the file.
#[derive(Default)]
struct Http {
    routers: Map<String, Value>,
    services: Map<String, Value>,
    middlewares: Map<String, Value>,
    transports: Map<String, Value>,
    /// See [`paths::shared_hosts`].
    shared_hosts: BTreeSet<String>,
}

/// A router of Traefik.
struct Router<'r> {
    entry_point: &'r str,
    rule: String,
    priority: usize,
    service: &'r str,
}

impl Http {
    fn add_router(&mut self, name: String, router: Router<'_>, chain: Vec<String>) {
        let Router { entry_point, rule, priority, service } = router;
        let mut router = json!({"entryPoints": [entry_point], "rule": rule, "priority": priority, "service": service});
        if entry_point == "https" {
            router["tls"] = json!({});
        }
        if !chain.is_empty() {
            router["middlewares"] = chain.into();
        }
        self.routers.insert(name, router);
    }

    /// Adds a middleware and returns its name. The name is a hash, so equal middlewares share one entry.
    fn add_middleware(&mut self, middleware: Value) -> String {
        let digest = Sha256::digest(middleware.to_string());
        let name =
            format!("m{:x}", digest.iter().fold(0_u128, |low, it| (low << 8) | u128::from(*it)));
        self.middlewares.insert(name.clone(), middleware);
        name
    }

    fn add_middlewares(&mut self, middlewares: impl IntoIterator<Item = Value>) -> Vec<String> {
        middlewares.into_iter().map(|it| self.add_middleware(it)).collect()
    }

    /// `login` is the middleware with the users of `options.basic_auth`.
    fn add_options(
        &mut self,
        options: &v1::RouteOptions,
        login: Option<&String>,
        proxies: &[String],
    ) -> OptionMiddlewares {
        let mut add = |middleware| self.add_middleware(middleware);
        let has_allow_list = !options.allow.is_empty();
        OptionMiddlewares {
            headers: (!options.headers.is_empty())
                .then(|| add(json!({"headers": {"customResponseHeaders": options.headers}}))),
            allow: has_allow_list.then(|| add(middlewares::allow(&options.allow, &[]))),
            allow_forwarded: has_allow_list
                .then(|| add(middlewares::allow(&options.allow, proxies))),
            basic_auth: login.cloned(),
            forward_auth: options
                .forward_auth
                .as_ref()
                .map(middlewares::forward_auth)
                .map(&mut add),
            compress: options.compress.then(|| add(middlewares::compress())),
        }
    }

    /// Adds the middlewares that depend on the route, and returns all that its router passes.
    fn add_chain(
        &mut self,
        route: &v1::ProxyRoute,
        target: &Target<'_>,
        scheme: &str,
        allow: Option<&String>,
    ) -> Vec<String> {
        let options = &target.options;
        let mut chain = Vec::new();
        if route.has_access_log {
            chain.push(self.add_middleware(middlewares::log_path()));
        }
        // An auth service may have rules for paths, as routes have.
        if self.shared_hosts.contains(&route.host) || options.forward_auth.is_some() {
            chain.push(self.add_middleware(middlewares::merge_slashes()));
        }
        chain.extend(options.headers.clone());
        if !route.redirect_to.is_empty() {
            chain.push(self.add_middleware(middlewares::redirect(&route.redirect_to)));
        }
        chain.extend(allow.cloned());
        if !target.is_closed {
            chain.extend(options.basic_auth.clone());
            if let Some(forward_auth) = &options.forward_auth {
                let auth_target = middlewares::auth_target(&target.auth_service, &route.host);
                chain.push(self.add_middleware(auth_target));
                chain.push(forward_auth.clone());
                chain.push(self.add_middleware(middlewares::relay_target("")));
            }
        }
        chain.extend(options.compress.clone());
        let outcome = (target.has_error_limit && !target.is_closed)
            .then(|| outcome::middleware(scheme == "h2c"));
        chain.extend(self.add_middlewares(target.delivery(scheme, outcome)));
        chain
    }

    /// Adds the settings for connections to tasks, and returns their name. A named transport inherits
    /// nothing from the static configuration, and would keep only two idle connections to a task.
    fn add_transport(&mut self, target: &Target<'_>, scheme: &str) -> String {
        let is_grpc = scheme == "h2c";
        // A gRPC stream may send its headers with the first message, at any time.
        let response_timeout = if is_grpc { Duration::ZERO } else { target.response_timeout };
        let millis = |time: Duration| format!("{}ms", time.as_nanos().div_ceil(1_000_000));
        let name = format!("{scheme}-{}", millis(response_timeout));
        let transport = json!({
            "maxIdleConnsPerHost": 200,
            // No certificate names the address of a task. That address identifies it, with or without TLS.
            "insecureSkipVerify": true,
            "disableHTTP2": !is_grpc,
            "forwardingTimeouts": {
                "dialTimeout": millis(DIAL_TIMEOUT),
                "idleConnTimeout": millis(if is_grpc { GRPC_IDLE_TIMEOUT } else { IDLE_TIMEOUT }),
                "responseHeaderTimeout": millis(response_timeout),
            },
        });
        self.transports.insert(name.clone(), transport);
        name
    }

    /// Adds the balancers of a service, and their routers at the relay.
    fn add_service(&mut self, target: &Target<'_>) {
        for scheme in SCHEMES {
            let mut service = if target.is_awaited() {
                balancer([format!("{scheme}://{RELAY}")])
            } else {
                balancer(target.tasks.iter().map(|task| task.url(scheme)))
            };
            // The hop to the relay needs no limit, because the next one has it.
            if !target.tasks.is_empty() {
                service["loadBalancer"]["serversTransport"] =
                    self.add_transport(target, scheme).into();
            }
            if target.is_sticky && !target.tasks.is_empty() {
                service["loadBalancer"]["sticky"] = json!({"cookie": {
                    "name": format!("swarm-{}", target.name(scheme)),
                    "secure": true, "httpOnly": true, "sameSite": "lax",
                }});
            }
            let name = target.name(scheme);
            let rule = format!("Header({}, {})", quoted(TARGET_HEADER), quoted(&name));
            let router = Router { entry_point: "relay", rule, priority: 1, service: &name };
            let chain =
                [vec![middlewares::relay_target("")], target.delivery(scheme, None)].concat();
            let chain = self.add_middlewares(chain);
            self.add_router(format!("relay-{name}"), router, chain);
            self.services.insert(name, service);
        }
    }

    fn add_route(&mut self, route: &v1::ProxyRoute, target: &Target<'_>, proxies: &[String]) {
        let of_host = if route.host.starts_with('*') { 2 } else { EXACT_PRIORITY };
        for scheme in SCHEMES {
            let service = &target.name(scheme);
            let mut add = |suffix: &str, entry_point, condition: Option<&str>| {
                let grpc = (scheme == "h2c").then_some(GRPC);
                let rule = grpc
                    .into_iter()
                    .chain(condition)
                    .fold(rule(route), |all, it| all + " && " + it);
                // The longest path wins, and then the router with more conditions.
                let of_conditions =
                    2 * usize::from(grpc.is_some()) + usize::from(condition.is_some());
                let priority = of_host + 4 * route.path.len() + of_conditions;
                let allow = match condition {
                    Some(_) => &target.options.allow_forwarded,
                    None => &target.options.allow,
                };
                let chain = self.add_chain(route, target, scheme, allow.as_ref());
                let router = Router { entry_point, rule, priority, service };
                let name = format!("{}-{scheme}{suffix}", route.name);
                self.add_router(name.clone(), router, chain);
                if route.has_access_log {
                    self.routers[&name]["observability"] = json!({"accessLogs": true});
                }
            };
            add("", "https", None);
            if !proxies.is_empty() {
                add("-offloaded", "http", Some(OFFLOADED));
                if target.options.allow.is_some() {
                    add("-forwarded", "https", Some(FORWARDED));
                }
            }
        }
    }
}

/// The serving tasks, by service, with those of its predecessors. A task whose port is unknown is left out.
pub(super) fn backends<'a>(
    config: &'a v1::ProxyConfig,
    network: &'a ClusterNetwork,
) -> BTreeMap<&'a str, Vec<Backend>> {
    let mut backends = BTreeMap::<&str, Vec<Backend>>::new();
    for (address, endpoint) in network.endpoints.iter().filter(|(_, it)| it.serving) {
        if let Some((service, port)) = endpoint.service.as_deref().zip(endpoint.ports.first()) {
            let address = SocketAddrV4::new(*address, port.target);
            let backend = Backend { address, speaks_tls: endpoint.speaks_tls };
            backends.entry(service).or_default().push(backend);
        }
    }
    for (service, predecessor) in successions(config) {
        if let Some(tasks) = backends.get(predecessor).cloned() {
            backends.entry(service).or_default().extend(tasks);
        }
    }
    backends
}

/// The id of each service with that of each of its predecessors.
pub(super) fn successions(config: &v1::ProxyConfig) -> impl Iterator<Item = (&str, &str)> {
    config.services.iter().flat_map(|service| {
        service.predecessors.iter().filter_map(|predecessor| {
            Some((from_utf8(&service.id).ok()?, from_utf8(predecessor).ok()?))
        })
    })
}

fn rule(route: &v1::ProxyRoute) -> String {
    let host = format!("Host({})", quoted(&route.host));
    if route.path.is_empty() {
        return host;
    }
    format!("{host} && PathRegexp({})", quoted(&paths::pattern(&route.path)))
}

/// An argument in a rule. Rules have the syntax of Go, which reads the strings of JSON.
fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

/// Without servers, Traefik answers 503.
fn balancer(urls: impl IntoIterator<Item = String>) -> Value {
    let servers = urls.into_iter().map(|url| json!({"url": url}));
    json!({"loadBalancer": {"servers": Value::from_iter(servers)}})
}

/// Traefik takes the PEM in place of a file's name. So chain and key always change together.
fn pair(chain: &str, key: &[u8]) -> Value {
    json!({"certFile": chain, "keyFile": String::from_utf8_lossy(key)})
}

#[cfg(test)]
mod tests;
