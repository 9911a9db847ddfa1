use std::time::Duration;

use swarm_types::proxy::{DIAL_TIMEOUT, retry_time};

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
    let route = |(at, (host, path, service)): (usize, &(&str, &str, &str))| v1::ProxyRoute {
        name: at.to_string(),
        host: (*host).to_owned(),
        path: (*path).to_owned(),
        service: service.as_bytes().to_vec(),
        ..Default::default()
    };
    let service = |id: &str| v1::ProxyService { id: id.into(), ..Default::default() };
    let services = vec![service("web"), service("idle")];
    let routes = routes.iter().enumerate().map(route).collect();
    let text = render(
        &v1::ProxyConfig { routes, services, ..Default::default() },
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
        ("1-http", json!([{"url": format!("http://{RELAY}")}])),
    ] {
        let service = file["http"]["routers"][router]["service"].as_str().unwrap();
        assert_eq!(file["http"]["services"][service]["loadBalancer"]["servers"], expected);
    }
}

#[test]
fn each_task_gets_requests_with_its_own_scheme() {
    let mut network = network();
    network.endpoints.get_mut(&[10, 0, 0, 5].into()).unwrap().speaks_tls = true;
    let services = vec![v1::ProxyService { id: "web".into(), ..Default::default() }];
    let config = v1::ProxyConfig { services, ..Default::default() };

    let text = render(&config, &network, &KeyPair::default());

    let file: Value = serde_json::from_str(&text).unwrap();
    for scheme in SCHEMES {
        let balancer = &file["http"]["services"][format!("web-{scheme}")]["loadBalancer"];
        let plain = format!("{scheme}://10.0.0.2:80");
        assert_eq!(balancer["servers"], json!([{"url": plain}, {"url": "https://10.0.0.5:8080"}]));
        let transport = balancer["serversTransport"].as_str().unwrap();
        assert_eq!(file["http"]["serversTransports"][transport]["insecureSkipVerify"], true);
    }
}

#[test]
fn longer_path_wins_also_against_grpc_of_a_shorter_one() {
    let (_, file) = rendered(&[("a.example", "/a", "web"), ("a.example", "/ab", "idle")]);

    let routers = &file["http"]["routers"];
    let order = ["0-http", "0-h2c", "1-http", "1-h2c"];
    let priorities = order.map(|name| routers[name]["priority"].as_u64().unwrap());
    assert!(priorities.is_sorted_by(|a, b| a < b), "{priorities:?}");
    let expected = r#"Host("a.example") && PathRegexp("^/+a(/|$)")"#;
    assert_eq!(routers["0-http"]["rule"], expected);
}

#[test]
fn slashes_are_merged_only_on_a_host_with_several_routes() {
    let routes = [("a.example", "", "web"), ("a.example", "/a", "web"), ("b.example", "/a", "web")];
    let (_, file) = rendered(&routes);

    let http = &file["http"];
    let merges = |router: &str| {
        let mut chain = http["routers"][router]["middlewares"].as_array().unwrap().iter();
        chain.any(|it| http["middlewares"][it.as_str().unwrap()] == middlewares::merge_slashes())
    };
    assert_eq!(["0-http", "1-h2c", "2-http"].map(merges), [true, true, false]);
}

#[test]
fn text_of_a_route_is_neither_a_rule_nor_a_template() {
    let (text, file) = rendered(&[(r#"a") || Host("{{{ env }}"#, "", "web")]);

    assert!(!text.contains("{{"), "{text}");
    let expected = r#"Host("a\") || Host(\"{{{ env }}")"#;
    assert_eq!(file["http"]["routers"]["0-http"]["rule"], expected);
}

#[test]
fn retries_are_limited_by_attempts_and_not_by_a_timeout() {
    for tasks in [1, 2, 100] {
        let limit = retry_time(tasks as u64);
        let retry = &middlewares::retry(tasks)["retry"];

        let attempts = u32::try_from(retry["attempts"].as_u64().unwrap()).unwrap();
        let interval = retry["initialInterval"].as_str().unwrap().strip_suffix("ms").unwrap();
        // Traefik lets the interval grow to twice its initial value.
        let pause = 2 * Duration::from_millis(interval.parse().unwrap());
        assert!(attempts * DIAL_TIMEOUT + (attempts - 1) * pause <= limit, "{retry}");
        assert_eq!(retry["timeout"], Value::Null);
    }
}

#[test]
fn only_plain_requests_to_tasks_have_a_response_timeout() {
    let (_, file) = rendered(&[]);

    let http = &file["http"];
    let timeout = |service: &str| {
        let transport = http["services"][service]["loadBalancer"]["serversTransport"].as_str()?;
        http["serversTransports"][transport]["forwardingTimeouts"]["responseHeaderTimeout"].as_str()
    };
    assert_eq!(
        ["web-http", "web-h2c", "idle-http"].map(timeout),
        [Some("45000ms"), Some("0ms"), None]
    );
}

#[test]
fn service_whose_users_are_missing_is_closed() {
    let options = v1::RouteOptions { basic_auth: Some("users".into()), ..Default::default() };
    let service =
        v1::ProxyService { id: "web".into(), options: Some(options), ..Default::default() };
    let config = v1::ProxyConfig { services: vec![service], ..Default::default() };

    let text = render(&config, &network(), &KeyPair::default());

    let file: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(file["http"]["services"]["web-http"]["loadBalancer"]["servers"], json!([]));
}

/// Wildcard routes with every option. `size` is the length of each list that they depend on.
fn crowded(routes: usize, size: usize) -> usize {
    let list = |item: &dyn Fn(usize) -> String| Vec::from_iter((0..size).map(item));
    let options = v1::RouteOptions {
        allow: list(&|n| format!("10.1.{n}.0/24")),
        basic_auth: Some("users".into()),
        forward_auth: Some(v1::ForwardAuth {
            headers: list(&|n| format!("remote-{n}")),
            ..Default::default()
        }),
        headers: (0..size).map(|n| (format!("x-{n}"), "value".to_owned())).collect(),
        ..Default::default()
    };
    let route = |n: usize| v1::ProxyRoute {
        name: n.to_string(),
        host: "*.example.com".into(),
        path: format!("/{n}"),
        service: "web".into(),
        ..Default::default()
    };
    let users = list(&|n| format!("user{n}:hash")).join("\n").into_bytes();
    let service =
        v1::ProxyService { id: "web".into(), options: Some(options), ..Default::default() };
    let config = v1::ProxyConfig {
        routes: (0..routes).map(route).collect(),
        services: vec![service],
        trusted_proxies: list(&|n| format!("10.2.{n}.0/24")),
        reserved_hosts: list(&|n| format!("host{n}.example.com")),
        users: [("users".to_owned(), v1::Sensitive { value: users })].into(),
        ..Default::default()
    };
    let mut network = network();
    let task = network.endpoints.values().next().unwrap().clone();
    for host in (0..=u8::MAX).take(size) {
        network.endpoints.insert([10, 0, 1, host].into(), task.clone());
    }
    render(&config, &network, &KeyPair::default()).len()
}

#[test]
fn bytes_per_route_do_not_depend_on_names_users_ranges_or_tasks() {
    let bytes_of_100_routes = |size| crowded(200, size) - crowded(100, size);

    let few = bytes_of_100_routes(2);
    let many = bytes_of_100_routes(200);

    // The hashes in the names of middlewares can differ in length.
    assert!(many.abs_diff(few) < few / 100, "{few} {many}");
    assert!(many < 100 * 6000, "{many}");
}
