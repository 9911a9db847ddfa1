//! Requests that no well-behaved client sends, and the answers that clients rely on.

use docker_test::Docker;
use node_test::Node;
use serde_json::json;

#[test]
#[ignore = "needs root"]
fn every_request_gets_an_answer() {
    let node = Node::founded();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));

    headers(&docker);
    statuses(&docker);
    malformed(&docker);
}

fn headers(docker: &Docker) {
    let ping = docker.ask("GET", "/_ping", "");
    assert_eq!((ping.status, &ping.body[..]), (200, &b"OK"[..]));
    for header in ["api-version: 1.52", "swarm: active/manager", "ostype: linux", "server: docker/"]
    {
        assert!(ping.head.contains(header), "{}", ping.head);
    }
    let head = docker.ask("HEAD", "/_ping", "");
    assert_eq!((head.status, head.body.len()), (200, 0));
    assert_eq!(docker.ask("OPTIONS", "/anything", "").status, 200);
}

fn statuses(docker: &Docker) {
    for (method, path, body, status, words) in [
        ("GET", "/v1.23/info", "", 400, "too old"),
        ("GET", "/v2.0/info", "", 400, "too new"),
        ("GET", "/no/such/path", "", 404, "page not found"),
        ("PATCH", "/services", "", 404, "page not found"),
        ("GET", "/v1.41/services/nope", "", 404, "service nope not found"),
        ("GET", "/nodes/nope", "", 404, "node nope not found"),
        ("GET", "/tasks/nope", "", 404, "task nope not found"),
        ("GET", "/containers/nope/json", "", 404, "No such container: nope"),
        (
            "GET",
            "/services?filters=%7B%22nope%22%3A%5B%22x%22%5D%7D",
            "",
            400,
            "invalid filter 'nope'",
        ),
        ("GET", "/services?status=maybe", "", 400, "status"),
        ("POST", "/services/create", "{}", 400, "image"),
        (
            "POST",
            "/services/create",
            r#"{"TaskTemplate":{"PluginSpec":{"Name":"x"}}}"#,
            501,
            "TaskTemplate.PluginSpec",
        ),
        ("POST", "/services/create", r#"{"Name":3}"#, 400, "Name"),
        ("POST", "/containers/create", r#"{"Image":"nope:1"}"#, 404, "No such image"),
        ("POST", "/build", "", 400, "Cannot locate specified Dockerfile"),
        ("POST", "/swarm/init", "{}", 503, "already part of a swarm"),
    ] {
        let answer = docker.ask(method, path, body);
        let message = answer.json()["message"].as_str().unwrap_or_default().to_owned();
        assert_eq!(answer.status, status, "{method} {path}: {message}");
        assert!(
            message.to_lowercase().contains(&words.to_lowercase()),
            "{method} {path}: {message}"
        );
        assert!(answer.head.contains("content-type: application/json\r\n"), "{}", answer.head);
    }
}

/// Each is refused, and the next request is served as if nothing had been.
fn malformed(docker: &Docker) {
    let body = |length: usize, kind: &str, body: &str| {
        format!(
            "POST /services/create HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\
             Content-Type: {kind}\r\nContent-Length: {length}\r\n\r\n{body}"
        )
    };
    let long = "x".repeat(5 << 20);
    for (request, status) in [
        ("nonsense\r\n\r\n".to_owned(), 400),
        (format!("GET /{} HTTP/1.1\r\nHost: x\r\n\r\n", "x".repeat(100_000)), 414),
        (body(1, "application/json", "{"), 400),
        (body(4, "application/json", "{}{}"), 400),
        (body(2, "text/plain", "{}"), 400),
        (body(long.len(), "application/json", &long), 413),
    ] {
        let answer = docker.send(request.as_bytes());
        let excerpt = &request[..request.len().min(60)];
        assert!(answer.status == status || answer.status == 431, "{excerpt}: {}", answer.head);
    }
    assert_eq!(docker.ask("GET", "/services", "").json(), json!([]));
}
