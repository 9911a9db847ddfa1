//! Traefik and Portainer's agent: their stack files, and what both ask the API to find services.
//! Busybox stands for their programs.

use std::collections::BTreeMap;

use docker_test::Docker;
use mkimage::{Config, Format, Layers};
use netns_test::Cluster;
use node_test::until;
use serde_json::{Value, json};

const FOLDER: &str = env!("CARGO_MANIFEST_DIR");
/// Serves the host name of its container.
const SERVER: &str = "mkdir /www && hostname > /www/index.html && exec httpd -f -h /www";

#[test]
#[ignore = "needs root"]
fn traefik_and_portainer_find_the_services_of_a_swarm() {
    let cluster = Cluster::up(1);
    let [manager, worker] =
        ["m1", "w1"].map(|node| Docker::at(&cluster.dir().join(node).join("run/docker.sock")));
    for (name, script) in [
        ("traefik:v3.7", "sleep 100000"),
        ("traefik/whoami:v1.11", SERVER),
        ("portainer/agent:lts", "sleep 100000"),
        ("portainer/portainer-ce:lts", "sleep 100000"),
    ] {
        load(&cluster, name, script);
    }

    traefik(&manager);
    deploy(&manager, "tests/docker/portainer.yml", "portainer", &["1/1", "2/2"]);
    let agents = [agent(&manager), agent(&worker)];
    for (docker, name) in [(&manager, "tasks.agent"), (&worker, "tasks.portainer_agent")] {
        until("the agents find each other by name", || {
            let found =
                docker.run(&["exec", &container(docker, "portainer_agent"), "nslookup", name]);
            let all = agents.iter().all(|address| found.stdout.contains(address));
            if all { Ok(()) } else { Err(found.to_string()) }
        });
    }
    console(&manager);
    from_a_form(&manager);
}

/// An image that ignores its arguments and runs a script.
fn load(cluster: &Cluster, name: &str, script: &str) {
    let entrypoint = ["/bin/sh", "-c", script].map(str::to_owned).to_vec();
    let config = Config { entrypoint, ..Config::default() };
    let archive = tempfile::NamedTempFile::new().unwrap();
    let image = testbed::busybox(name, &config, Layers::Plain);
    image.write(Format::DockerArchive, archive.as_file()).unwrap();
    let _ = cluster.dev(&["image", "load", archive.path().to_str().unwrap()]).ok();
}

/// Deploys a stack file and waits until its services have these replicas.
fn deploy(docker: &Docker, file: &str, name: &str, replicas: &[&str]) {
    let file = format!("{FOLDER}/{file}");
    let _ = docker.run(&["stack", "deploy", "--detach", "--compose-file", &file, name]).ok();
    until("the services of the stack run", || {
        let services = docker.run(&["stack", "services", "--format", "{{.Replicas}}", name]);
        let mut running: Vec<&str> = services.stdout.lines().collect();
        running.sort_unstable();
        if running == replicas { Ok(()) } else { Err(services.to_string()) }
    });
}

fn get(docker: &Docker, path: &str) -> Value {
    let answer = docker.ask("GET", path, "");
    assert_eq!(answer.status, 200, "{path}: {}", String::from_utf8_lossy(&answer.body));
    answer.json()
}

fn filters(filters: &Value) -> String {
    filters.to_string().bytes().map(|byte| format!("%{byte:02X}")).collect()
}

fn rows(list: &Value) -> &[Value] {
    list.as_array().unwrap_or_else(|| panic!("no list: {list}"))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("no text: {value}"))
}

/// The container of a service on the node.
fn container(docker: &Docker, service: &str) -> String {
    let label = format!("label=com.docker.swarm.service.name={service}");
    docker.run(&["ps", "--quiet", "--filter", &label]).ok().to_owned()
}

fn traefik(docker: &Docker) {
    deploy(docker, "../../../docs/examples/traefik/compose.yaml", "edge", &["1/1", "2/2"]);
    let create = ["service", "create", "--quiet", "--name", "each", "--network", "edge"];
    let rest = ["--endpoint-mode", "dnsrr", "--replicas", "2", "--label", "traefik.enable=true"];
    let rest = [&rest[..], &["--update-monitor", "1s"]].concat();
    let _ = docker.run(&[&create[..], &rest[..], &["traefik/whoami:v1.11"]].concat()).ok();

    let peers = docker.run(&["network", "inspect", "edge", "--format", "{{len .Peers}}"]);
    assert_eq!(peers.ok(), "2", "both nodes have tasks on the network");
    let proxy = container(docker, "edge_traefik");
    // The label swarm.api: read of the example makes Traefik a viewer.
    let pid = docker.run(&["inspect", "--format", "{{.State.Pid}}", &proxy]);
    let readers = Docker::at(format!("/proc/{}/root/var/run/docker.sock", pid.ok()).as_ref());
    only_reads(&readers, &proxy);
    // Old releases of Traefik speak 1.24; the present ones take the newest version.
    for version in ["v1.24", "v1.52"] {
        let found = provide(&readers, version);
        let counts: Vec<_> = found.iter().map(|(name, at)| (name.as_str(), at.len())).collect();
        assert_eq!(counts, [("each", 2), ("edge_whoami", 1)], "{found:?}");
        for address in found.values().flatten() {
            let page = format!("http://{address}/");
            let answer = docker.run(&["exec", &proxy, "wget", "-q", "-O", "-", &page]);
            assert_eq!(answer.ok().len(), 12, "{answer}");
        }
    }
}

/// A taken-over Traefik changes nothing and learns no secret.
fn only_reads(docker: &Docker, container: &str) {
    for (method, path) in [
        ("POST", "/volumes/create".to_owned()),
        ("POST", format!("/containers/{container}/exec")),
        ("DELETE", "/services/edge_whoami".to_owned()),
        ("GET", "/v1.47/swarm/unlockkey".to_owned()),
        ("GET", format!("/containers/{container}/archive?path=/")),
        ("GET", "/images/traefik:v3.7/get".to_owned()),
    ] {
        assert_eq!(docker.ask(method, &path, r#"{"Cmd": ["id"]}"#).status, 403, "{method} {path}");
    }
    assert!(!String::from_utf8_lossy(&docker.ask("GET", "/swarm", "").body).contains("SWMTKN"));
}

/// The addresses on the network `edge` to which Traefik forwards the requests for each service.
fn provide(docker: &Docker, version: &str) -> BTreeMap<String, Vec<String>> {
    let ask = |path: &str| get(docker, &format!("/{version}{path}"));
    let scope = filters(&json!({ "scope": { "swarm": true } }));
    let networks = ask(&format!("/networks?filters={scope}"));
    let edge = rows(&networks).iter().find(|it| it["Name"] == "edge").unwrap();
    let address = |it: &Value| text(it).split('/').next().unwrap_or_default().to_owned();
    let mut found = BTreeMap::new();
    for service in rows(&ask("/services")) {
        let spec = &service["Spec"];
        if spec["Labels"]["traefik.enable"] != "true" {
            continue;
        }
        let addresses = if spec["Labels"]["traefik.swarm.lbswarm"] == "true" {
            let all = rows(&service["Endpoint"]["VirtualIPs"]).iter();
            all.filter(|it| it["NetworkID"] == edge["Id"]).map(|it| address(&it["Addr"])).collect()
        } else {
            assert_eq!(spec["EndpointSpec"]["Mode"], "dnsrr");
            let id = text(&service["ID"]);
            let of = json!({ "desired-state": { "running": true }, "service": { id: true } });
            let tasks = ask(&format!("/tasks?filters={}", filters(&of)));
            let running = rows(&tasks).iter().filter(|it| it["Status"]["State"] == "running");
            let mut addresses = Vec::new();
            for task in running {
                let node = ask(&format!("/nodes/{}", text(&task["NodeID"])));
                assert!(!text(&node["Status"]["Addr"]).is_empty());
                let on = rows(&task["NetworksAttachments"]).iter();
                let on = on.filter(|it| it["Network"]["ID"] == edge["Id"]);
                addresses.extend(on.flat_map(|it| rows(&it["Addresses"])).map(address));
            }
            addresses
        };
        found.insert(text(&spec["Name"]).to_owned(), addresses);
    }
    found
}

/// Makes the calls by which an agent identifies itself when it starts. Returns the address that it
/// announces to the others.
fn agent(docker: &Docker) -> String {
    let info = get(docker, "/info");
    let node = text(&info["Swarm"]["NodeID"]);
    if info["Swarm"]["ControlAvailable"] == true {
        assert_eq!(get(docker, &format!("/nodes/{node}"))["ManagerStatus"]["Leader"], true);
    }
    let id = container(docker, "portainer_agent");
    let own = docker.run(&["exec", &id, "hostname"]);
    let own = get(docker, &format!("/containers/{}/json", own.ok()));
    assert_eq!(own["Config"]["Labels"]["com.docker.swarm.service.name"], "portainer_agent");
    let mut addresses = Vec::new();
    for (_, settings) in own["NetworkSettings"]["Networks"].as_object().unwrap() {
        let network = get(docker, &format!("/networks/{}", text(&settings["NetworkID"])));
        if network["Scope"] == "swarm" && network["Ingress"] == false {
            addresses.push(text(&settings["IPAddress"]).to_owned());
        }
    }
    assert_eq!(addresses.len(), 1, "{own}");

    // It joins these lists of all nodes, and shows the files in volumes.
    let containers = get(docker, "/containers/json?all=1");
    let images = get(docker, "/images/json");
    for container in rows(&containers) {
        assert!(rows(&images).iter().any(|it| it["Id"] == container["ImageID"]), "{container}");
    }
    assert!(!rows(&get(docker, "/networks")).is_empty());
    assert_eq!(get(docker, "/plugins"), json!([]));
    for volume in rows(&get(docker, "/volumes")["Volumes"]) {
        let files = format!("/var/lib/docker/volumes/{}/_data", text(&volume["Name"]));
        let _ = docker.run(&["exec", &id, "test", "-d", &files]).ok();
    }
    addresses.remove(0)
}

/// A command in a container, started as the agent does for a browser: without a host.
fn console(docker: &Docker) {
    let id = container(docker, "portainer_agent");
    let command = json!({ "AttachStdout": true, "AttachStdin": true, "Tty": true, "Cmd": ["id"] });
    let created = docker.ask("POST", &format!("/containers/{id}/exec"), &command.to_string());
    let exec = created.json()["Id"].clone();
    let body = r#"{"Tty":true,"Detach":false}"#;
    let head = format!(
        "POST /exec/{}/start HTTP/1.1\r\nHost: \r\nContent-Length: {}\r\nConnection: Upgrade\r\n\
         Content-Type: application/json\r\nUpgrade: tcp\r\n\r\n",
        text(&exec),
        body.len()
    );
    let answer = docker.send((head + body).as_bytes());
    let output = String::from_utf8_lossy(&answer.body);
    assert!(answer.status == 101 && output.starts_with("uid=0"), "{}{output}", answer.head);
}

/// A service as Portainer's form makes it: with the networks outside of the template.
fn from_a_form(docker: &Docker) {
    let service = json!({
        "Name": "form",
        "TaskTemplate": {
            "ContainerSpec": {
                "Mounts": [], "Image": "traefik/whoami:v1.11", "Env": [], "Labels": {},
                "Configs": [], "Secrets": []
            },
            "Placement": { "Constraints": [], "Preferences": [] },
            "Resources": { "Limits": {}, "Reservations": {} },
            "RestartPolicy": {
                "Condition": "any", "Delay": 5_000_000_000_u64, "MaxAttempts": 0, "Window": 0
            }
        },
        "Mode": { "Replicated": { "Replicas": 1 } },
        "EndpointSpec": { "Ports": [] },
        "Labels": {},
        "Networks": [{ "Target": "edge" }],
        "UpdateConfig": {
            "Parallelism": 1, "Delay": 0, "FailureAction": "pause", "Order": "stop-first"
        }
    });
    let created = docker.ask("POST", "/services/create", &service.to_string());
    assert_eq!(created.status, 201, "{}", String::from_utf8_lossy(&created.body));
    until("the service has a virtual address", || {
        let made = get(docker, "/services/form");
        let count = made["Endpoint"]["VirtualIPs"].as_array().map(Vec::len);
        if count == Some(1) { Ok(()) } else { Err(made.to_string()) }
    });
}
