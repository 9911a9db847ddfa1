//! Routes and the ports of images. `integration/docker/https` tests them with a proxy.

use mkimage::{Config, Layers};
use node_test::{Node, until};
use testbed::busybox;

#[test]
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

    node.serve_image("web", &label, "web:1", &["sleep", "1000"]);
    shows("{{.Name}} {{.Port}} {{.Issuer}}", "web.internal 8080 internal");
    node.running("web", 1);

    let updated = node.swarm(&["service", "update", "--image", "web:2", "web"]);
    assert!(updated.refusal().contains("several ports [80, 81]"), "{updated}");
    shows("{{.Port}}", "8080");

    node.serve("bare", &["--label", "swarm.https=bare.internal"], &["sleep", "1000"]);
    shows("{{.Error}}", "the image exposes no port: set the label swarm.https.port");
    node.update("bare", &["--label-add", "swarm.https.port=80"]);
    node.running("bare", 1);
}
