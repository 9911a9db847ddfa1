//! What a first build meets: a node without the builder's image, and old settings of Docker.

use std::fs;
use std::net::TcpListener;

use node_test::{Node, Stream};
use testbed::{Front, Registry};

use super::builder::BUILDS;
use super::{Rig, SLEEPER, assert_fails_with};

#[test]
#[ignore = "needs root"]
fn build_reports_that_it_waits_for_the_builders_image() {
    let rig = Rig::on(Node::ready_with(&["--builder-image", "127.0.0.1:5000/builder:1"]));
    let _silent = rig.node.netns().run(|| TcpListener::bind("127.0.0.1:5000").unwrap());
    rig.project("");

    let output = Stream::start(rig.command(BUILDS[1]));

    output.until(&["Pulling the builder's image 127.0.0.1:5000/builder:1"]);
    output.until(&["waiting for the registry"]);
}

#[test]
#[ignore = "needs root"]
fn stale_credential_helper_stops_no_build() {
    let rig = Rig::start(&[]);
    let dir = rig.node.dir().join("registry");
    fs::create_dir(&dir).unwrap();
    let login = Front { login: Some(("ann".into(), "pw".into())), ..Front::default() };
    let registries = rig.node.netns().run(|| {
        let open = Registry::start(&dir, &Front::default());
        let image = testbed::busybox("base:1", &mkimage::Config::default(), mkimage::Layers::Gzip);
        image.push(&open.host(), "base", "1").unwrap();
        [open, Registry::start(&dir, &login)]
    });
    let [public, private] = registries.each_ref().map(|it| format!("{}/base:1", it.host()));
    fs::write(rig.node.dir().join("docker/config.json"), r#"{"credsStore":"desktop"}"#).unwrap();
    let commands = |image: &str| {
        rig.write("Dockerfile", &format!("FROM {image}\nRUN true"));
        rig.write(
            "compose.yaml",
            &format!("name: shop\nservices: {{app: {{build: ., {SLEEPER}}}}}"),
        );
        rig.write(
            "pulled.yaml",
            &format!("name: other\nservices: {{app: {{image: '{image}', {SLEEPER}}}}}"),
        );
        let name = format!("web{}", image.replace(['.', ':', '/'], ""));
        [
            "swarm up --build".to_owned(),
            "swarm up -f pulled.yaml".to_owned(),
            format!("swarm service create --name {name} --with-registry-auth {image} sleep 1000"),
            format!("swarm run --rm {image} true"),
            format!("swarm image pull {image}"),
        ]
    };

    for line in commands(&private) {
        assert_fails_with(
            &rig.run(&line),
            "The credential helper desktop gave no login for 127.0.0.1:",
        );
    }
    for line in commands(&public) {
        let ran = rig.run(&line);

        let _ = ran.ok();
        assert_eq!(ran.stderr.matches("credential helper desktop").count(), 1, "{ran}");
    }

    rig.write("Dockerfile", &format!("FROM {public}\nRUN echo 403 Forbidden; false"));
    let ran = rig.run("swarm up --build");
    assert_fails_with(&ran, "did not complete successfully");
    assert!(!ran.stderr.contains("The credential helper desktop gave no login"), "{ran}");
}
