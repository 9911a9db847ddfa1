//! Renders Traefik's dynamic configuration. Pure.
//!
//! The planner's static configuration defines the entry points `http` and `https`. See
//! <https://doc.traefik.io/traefik/reference/routing-configuration/other-providers/file/>.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use serde_json::{Map, Value, json};
use swarm_net::ClusterNetwork;
use swarm_proto::v1;
use swarm_types::object::certificate::KeyPair;
use swarm_types::proxy::CHALLENGE_PATH;

use super::challenges;

/// Matches gRPC, but not gRPC-Web, which works over HTTP/1.
const GRPC: &str = r#"HeaderRegexp("Content-Type", "^application/grpc($|[+;])")"#;

/// The file for Traefik. Equal input gives equal text.
pub(super) fn render(
    config: &v1::ProxyConfig,
    network: &ClusterNetwork,
    fallback: &KeyPair,
) -> String {
    let (mut routers, mut services) = (Map::new(), Map::new());
    let challenge = format!("PathPrefix({})", quoted(CHALLENGE_PATH));
    routers.insert(
        "challenge".to_owned(),
        json!({"entryPoints": ["http"], "rule": challenge, "priority": 2, "service": "challenge"}),
    );
    routers.insert(
        "redirect".to_owned(),
        json!({
            "entryPoints": ["http"], "rule": r#"PathPrefix("/")"#, "priority": 1,
            "middlewares": ["redirect"], "service": "noop@internal",
        }),
    );
    services.insert("challenge".to_owned(), balancer("http", &[challenges::ADDRESS]));

    let backends = backends(network);
    for (number, route) in config.routes.iter().enumerate() {
        let id = String::from_utf8_lossy(&route.service);
        let tasks = backends.get(&*id).map_or(&[][..], Vec::as_slice);
        let rule = rule(route);
        // The longest path wins. Traefik speaks one protocol to a service, so gRPC has its own.
        let priority = 2 * route.path.len() + 1;
        for (scheme, rule, priority) in
            [("h2c", format!("{rule} && {GRPC}"), priority + 1), ("http", rule, priority)]
        {
            let service = format!("{id}-{scheme}");
            let router = json!({
                "entryPoints": ["https"], "rule": rule, "priority": priority, "tls": {},
                "middlewares": ["retry"], "service": service,
            });
            routers.insert(format!("{number}-{scheme}"), router);
            services.entry(service).or_insert_with(|| balancer(scheme, tasks));
        }
    }

    let middlewares = json!({
        "redirect": {"redirectScheme": {"scheme": "https", "port": "443", "permanent": true}},
        // Traefik repeats only requests that it could not send. This covers about 3 s in which a
        // task has crashed and is still listed.
        "retry": {"retry": {"attempts": 20, "initialInterval": "100ms"}},
    });
    let certificates = config
        .certificates
        .iter()
        .map(|it| pair(&it.chain, it.key.as_ref().map_or(&[][..], |key| key.value.as_slice())));
    let file = json!({
        "http": {"routers": routers, "services": services, "middlewares": middlewares},
        "tls": {
            "certificates": Value::from_iter(certificates),
            // Without it, Traefik makes an RSA key at each reload, which takes seconds on a busy node.
            "stores": {"default": {"defaultCertificate": pair(&fallback.chain, fallback.key.expose())}},
        },
    });
    // Traefik runs the file as a Go template. Two opening braces can only be within a string.
    format!("{file:#}\n").replace("{{", r"{\u007b")
}

/// The addresses of the serving tasks, by service. A task whose port is unknown has none.
fn backends(network: &ClusterNetwork) -> BTreeMap<&str, Vec<SocketAddrV4>> {
    let mut backends = BTreeMap::<&str, Vec<SocketAddrV4>>::new();
    for (address, endpoint) in network.endpoints.iter().filter(|(_, it)| it.serving) {
        if let Some((service, port)) = endpoint.service.as_deref().zip(endpoint.ports.first()) {
            backends.entry(service).or_default().push(SocketAddrV4::new(*address, port.target));
        }
    }
    backends
}

fn rule(route: &v1::ProxyRoute) -> String {
    let (host, path) = (quoted(&route.host), &route.path);
    if path.is_empty() {
        return format!("Host({host})");
    }
    let (exact, below) = (quoted(path), quoted(&format!("{path}/")));
    format!("Host({host}) && (Path({exact}) || PathPrefix({below}))")
}

/// An argument in a rule. Rules have the syntax of Go, which reads the strings of JSON.
fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

/// Without servers, Traefik answers 503.
fn balancer(scheme: &str, servers: &[SocketAddrV4]) -> Value {
    let servers = servers.iter().map(|address| json!({"url": format!("{scheme}://{address}")}));
    json!({"loadBalancer": {"servers": Value::from_iter(servers)}})
}

/// Traefik takes the PEM in place of a file's name. So chain and key always change together.
fn pair(chain: &str, key: &[u8]) -> Value {
    json!({"certFile": chain, "keyFile": String::from_utf8_lossy(key)})
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The service `web` has tasks that serve, that stop, and whose port is unknown.
    fn network() -> ClusterNetwork {
        let task = |serving: bool, ports: &[u16]| {
            let port = |port: &u16| json!({"protocol": "tcp", "target": port, "published": 0});
            json!({
                "node_addr": "192.0.2.1", "task": "t", "service": "web", "names": [],
                "running": true, "awaits_health": false,
                "serving": serving, "ports": Value::from_iter(ports.iter().map(port)),
            })
        };
        let network = json!({
            "id": "n", "name": "swarm-proxy", "vni": 1, "subnet": "10.0.0.0/20",
            "gateway": "10.0.0.1", "mtu": 1450, "internal": false, "ingress": false, "services": {},
            "encrypted": false, "ipv6": false, "data_path": {"addr": "192.0.2.1", "port": 4789},
            "endpoints": {
                "10.0.0.2": task(true, &[80]), "10.0.0.3": task(false, &[80]),
                "10.0.0.4": task(true, &[]), "10.0.0.5": task(true, &[8080]),
            },
        });
        serde_json::from_str(&network.to_string()).unwrap()
    }

    fn rendered(routes: &[(&str, &str, &str)]) -> (String, Value) {
        let route = |(host, path, service): &(&str, &str, &str)| v1::ProxyRoute {
            host: (*host).to_owned(),
            path: (*path).to_owned(),
            service: service.as_bytes().to_vec(),
        };
        let routes = routes.iter().map(route).collect();
        let text = render(
            &v1::ProxyConfig { routes, ..Default::default() },
            &network(),
            &KeyPair::default(),
        );
        let file = serde_json::from_str(&text).unwrap();
        (text, file)
    }

    #[test]
    fn route_leads_to_the_serving_tasks_with_a_known_port() {
        let (_, file) = rendered(&[("a.example", "", "web"), ("b.example", "", "idle")]);

        for (router, expected) in [
            ("0-http", json!([{"url": "http://10.0.0.2:80"}, {"url": "http://10.0.0.5:8080"}])),
            ("0-h2c", json!([{"url": "h2c://10.0.0.2:80"}, {"url": "h2c://10.0.0.5:8080"}])),
            ("1-http", json!([])),
        ] {
            let service = file["http"]["routers"][router]["service"].as_str().unwrap();
            assert_eq!(file["http"]["services"][service]["loadBalancer"]["servers"], expected);
        }
    }

    #[test]
    fn longer_path_wins_also_against_grpc_of_a_shorter_one() {
        let (_, file) = rendered(&[("a.example", "/a", "web"), ("a.example", "/ab", "idle")]);

        let routers = &file["http"]["routers"];
        let order = ["0-http", "0-h2c", "1-http", "1-h2c"];
        let priorities = order.map(|name| routers[name]["priority"].as_u64().unwrap());
        assert!(priorities.is_sorted_by(|a, b| a < b), "{priorities:?}");
        let expected = r#"Host("a.example") && (Path("/a") || PathPrefix("/a/"))"#;
        assert_eq!(routers["0-http"]["rule"], expected);
    }

    #[test]
    fn text_of_a_route_is_neither_a_rule_nor_a_template() {
        let (text, file) = rendered(&[(r#"a") || Host("{{{ env }}"#, "", "web")]);

        assert!(!text.contains("{{"), "{text}");
        let expected = r#"Host("a\") || Host(\"{{{ env }}")"#;
        assert_eq!(file["http"]["routers"]["0-http"]["rule"], expected);
    }
}
