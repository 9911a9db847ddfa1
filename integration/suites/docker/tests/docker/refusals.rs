//! Requests for containers that cannot be carried out: Docker's status, and a message that says what to do.

use docker_test::Docker;
use node_test::Node;
use serde_json::{Value, json};
use testbed::Format;

#[test]
#[ignore = "needs root"]
fn a_refused_container_is_explained() {
    let node = Node::start();
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    let sleep = ["busybox:test", "sleep", "100000"];
    let run = ["run", "-d", "--name", "web", "-p", "41080:80"];
    let _ = docker.run(&[&run[..], &sleep].concat()).ok();
    for (name, flags) in [("same-port", ["-p", "41080:81"]), ("stopped", ["--label", "a=b"])] {
        let create = [&["create", "--name", name][..], &flags, &sleep].concat();
        let _ = docker.run(&create).ok();
    }
    let container = |change: Value| {
        let mut body = json!({ "Image": "busybox:test" });
        body.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        body.to_string()
    };
    let on_host = |host: Value| container(json!({ "HostConfig": host }));
    let create = "/containers/create";
    let options = json!({ "DriverOpts": { "com.docker.network.endpoint.ifname": "lan" } });
    let named_link = json!({ "EndpointsConfig": { "bridge": options } });

    for (path, body, status, words) in [
        (create, "{}".to_owned(), 400, "config cannot be empty"),
        (create, container(json!({ "Image": "nope:1" })), 404, "No such image: "),
        (create, container(json!({ "Env": "A=1" })), 400, "Env: expected an array"),
        (
            "/containers/create?name=web",
            container(json!({})),
            409,
            "is already in use by container",
        ),
        ("/containers/create?name=a%20b", container(json!({})), 400, "only [a-zA-Z0-9]"),
        (create, on_host(json!({ "CpusetCpus": "8000" })), 400, "CPUs are not available"),
        (create, on_host(json!({ "CpuRealtimePeriod": 1 })), 501, "leave out --cpu-rt-period"),
        (
            create,
            on_host(json!({ "VolumeDriver": "nfs", "Binds": ["v:/v"] })),
            400,
            "VolumeDriver nfs",
        ),
        (
            create,
            container(json!({ "NetworkingConfig": named_link })),
            400,
            "DriverOpts com.docker",
        ),
        (create, on_host(json!({ "NetworkMode": "nope" })), 400, "network nope not found"),
        (create, on_host(json!({ "NetworkMode": "container:nope" })), 400, "No such container"),
        (create, on_host(json!({ "Binds": ["/no/such:x"] })), 400, "must be absolute"),
        ("/containers/same-port/start", String::new(), 500, "port is already allocated; publish"),
        ("/containers/nope/start", String::new(), 404, "No such container: nope"),
        ("/containers/stopped/pause", String::new(), 409, "is not running"),
        ("/containers/stopped/kill", String::new(), 409, "is not running"),
        ("/containers/web/kill?signal=NOPE", String::new(), 400, "invalid signal: NOPE"),
        ("/containers/web/unpause", String::new(), 409, "is not paused"),
        ("/containers/stopped/rename?name=web", String::new(), 409, "already in use"),
        ("/containers/web/wait?condition=odd", String::new(), 400, "invalid condition"),
    ] {
        let answer = docker.ask("POST", path, &body);
        let message = answer.json()["message"].as_str().unwrap_or_default().to_owned();
        let found = format!("{path} {body}: {} {message}", answer.status);
        assert!(answer.status == status && message.contains(words), "{found}");
    }
    let running = docker.ask("DELETE", "/containers/web", "");
    assert_eq!(running.status, 409, "{running:?}");
    assert!(running.json()["message"].to_string().contains("force remove"), "{running:?}");

    // The addresses of the network, of its gateway and of broadcasts are not for containers.
    let _ = docker.run(&["network", "create", "--subnet", "10.9.0.0/29", "back"]).ok();
    for address in ["10.9.0.0", "10.9.0.1", "10.9.0.7"] {
        let refused = docker.run(&["network", "connect", "--ip", address, "back", "web"]);
        assert!(refused.refusal().contains(&format!("no free address {address}")), "{refused}");
    }
    let _ = docker.run(&["network", "connect", "--ip", "10.9.0.6", "back", "web"]).ok();

    // As in Docker, an unknown field does not refuse the container.
    let odd = docker.ask("POST", create, &on_host(json!({ "Memroy": 1 })));
    assert_eq!(odd.status, 201, "{odd:?}");
    assert!(odd.json()["Warnings"][0].to_string().contains("HostConfig.Memroy"), "{odd:?}");
    // None of the refused ones is left.
    assert_eq!(node.containers().len(), 4);
}
