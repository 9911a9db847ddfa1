//! Routes and the ports of images. `integration/suites/docker/https` tests them with a proxy.

use mkimage::{Config, Layers};
use node_test::{Node, until};
use testbed::busybox;

#[test]
#[ignore = "needs root"]
fn image_gives_the_port_of_a_route_and_an_update_to_several_ports_fails() {
    let node = Node::ready();
    for (name, ports) in [("web:1", &["8080/tcp", "53/udp"]), ("web:2", &["80/tcp", "81/tcp"])] {
        let config = Config { exposed: ports.map(String::from).into(), ..Config::default() };
        node.load(&busybox(name, &config, Layers::Plain));
    }
    let label = ["--label", "swarm.https=web.internal"];
    let shows = |format: &str, expected: &str| {
        until(expected, || {
            let listed = node.swarm(&["route", "ls", "--format", format]);
            if listed.stdout.contains(expected) { Ok(()) } else { Err(listed.to_string()) }
        });
    };

    node.serve_image("web", &label, "web:1", &["httpd", "-f", "-p", "8080"]);
    shows("{{.Name}} {{.Port}} {{.Issuer}}", "web.internal 8080 internal");
    node.running("web", 1);

    let updated = node.swarm(&["service", "update", "--image", "web:2", "web"]);
    assert!(updated.refusal().contains("several ports [80, 81]"), "{updated}");
    shows("{{.Port}}", "8080");

    node.serve("bare", &[], &["httpd", "-f"]);
    let route = ["--label-add", "swarm.https=bare.internal"];
    let routed = node.swarm(&[&["service", "update"][..], &route, &["bare"]].concat());
    let refusal = "the image exposes no port; set the label swarm.https.port";
    assert!(routed.refusal().contains(refusal), "{routed}");
    node.update("bare", &[&route[..], &["--label-add", "swarm.https.port=80"]].concat());
    node.running("bare", 1);
}

/// Waits until a task of the service has this text in its error.
fn explains(node: &Node, service: &str, text: &str) {
    node.history_when(text, service, |rows| {
        rows.iter().any(|row| row.current == "Starting" && row.error.contains(text))
    });
}

#[test]
#[ignore = "needs root"]
fn routed_task_runs_once_a_sidecar_opens_its_port_also_after_a_restart_of_the_daemon() {
    let node = Node::ready();
    let route = ["--label", "swarm.https=web.internal", "--label", "swarm.https.port=80"];
    node.serve("web", &route, &["httpd", "-f", "-p", "127.0.0.1:81"]);
    explains(&node, "web", "waiting for port 80: the task listens on 127.0.0.1:81;");

    node.kill_daemon();
    node.start_daemon();
    explains(&node, "web", "waiting for port 80");
    node.serve("front", &["--network-mode", "service:web"], &["httpd", "-f"]);

    assert_eq!(node.running("web", 1)[0].error, "");
    assert_eq!(node.history("web").len(), 1);
}

#[test]
#[ignore = "needs root"]
fn release_whose_routed_port_stays_closed_fails_and_keeps_the_old_task() {
    let node = Node::ready();
    let _ = node.swarm(&["update", "--proxy-constraint", "node.role==worker"]).ok();
    let file = node.dir().join("compose.yaml").display().to_string();
    let deploy = |address: &str, port: u16, flag: &str| {
        let text = format!(
            "services: {{web: {{image: 'busybox:test', command: httpd -f -p {address}, stop_signal: KILL, \
             deploy: {{labels: {{swarm.https: shop.internal, swarm.https.port: '{port}'}}}}}}}}"
        );
        std::fs::write(&file, text).unwrap();
        node.swarm(&["up", "-f", &file, "-p", "shop", flag])
    };
    let _ = deploy("80", 80, "--detach").ok();
    // Without `--detach`, the command would also wait for the proxy.
    until("the first revision is complete", || {
        let listed = node.swarm(&["stack", "status", "--all", "shop"]);
        if listed.stdout.contains("complete") { Ok(()) } else { Err(listed.to_string()) }
    });
    let good = node.running("shop_web", 1).remove(0).id;

    for (address, port, listener) in [("127.0.0.1:80", 80, "127.0.0.1:80;"), ("80", 81, ":80;")] {
        let failed = deploy(address, port, "--progress-deadline=5s");

        let text = failed.to_string();
        assert_eq!(failed.code, Some(1), "{text}");
        assert!(text.contains(&format!("waiting for port {port}: ")), "{text}");
        assert!(text.contains(listener) && text.contains("was rolled back"), "{text}");
        assert_eq!(node.running("shop_web", 1)[0].id, good);
    }
}

#[test]
#[ignore = "needs root"]
fn health_check_of_the_image_replaces_the_port_probe_and_the_monitor_period() {
    let node = Node::ready();
    let healthcheck = ["CMD", "true"].map(String::from).into();
    node.load(&busybox("web:1", &Config { healthcheck, ..Config::default() }, Layers::Plain));
    let route = ["--label", "swarm.https=web.internal", "--label", "swarm.https.port=80"];
    let flags = [&route[..], &["--replicas", "2", "--update-monitor", "1h"]].concat();
    node.serve_image("web", &flags, "web:1", &["sleep", "1000"]);
    let old = node.running("web", 2);

    node.update("web", &["--force"]);

    node.history_when("both tasks are replaced", "web", |rows| {
        rows.iter().filter(|row| row.runs() && old.iter().all(|it| it.id != row.id)).count() == 2
    });
}
