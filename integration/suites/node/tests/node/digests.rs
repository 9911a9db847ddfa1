//! Services run the build that a tag meant when they were deployed.

use node_test::{Node, until};
use testbed::{Config, Front, Layers, Registry, busybox};

/// Pushes a build to `app:1` and returns its digest. Its containers have `BUILD` in their
/// environment.
fn push(node: &Node, registry: &Registry, build: &str) -> String {
    let config = Config {
        cmd: vec!["sleep".into(), "100000".into()],
        env: vec![format!("BUILD={build}")],
        ..Config::default()
    };
    let image = busybox("app:1", &config, Layers::Gzip);
    node.netns().run(|| image.push(&registry.host(), "app", "1")).unwrap();
    image.digest()
}

/// Waits until the one task of `app` runs that build, and no other task before it; its id.
#[track_caller]
fn runs(node: &Node, build: &str) -> String {
    until(&format!("build {build} runs"), || {
        let rows = node.running("app", 1);
        let process = node.processes().into_iter().find(|(id, _)| *id == rows[0].id);
        let found = process.map(|(_, process)| process.environment()).unwrap_or_default();
        let is_there = found.contains(&format!("BUILD={build}"));
        if is_there { Ok(rows[0].id.clone()) } else { Err(format!("{found:?}")) }
    })
}

fn inspect(node: &Node, template: &str) -> String {
    node.swarm(&["service", "inspect", "-f", template, "app"]).ok().to_owned()
}

#[test]
#[ignore = "needs root"]
fn an_update_to_a_tag_that_was_pushed_again_runs_the_new_build() {
    const IMAGE: &str = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
    let node = Node::founded();
    let dir = node.dir().join("registry");
    std::fs::create_dir(&dir).unwrap();
    let registry = node.netns().run(|| Registry::start(&dir, &Front::default()));
    let name = format!("{}/app:1", registry.host());
    let first = push(&node, &registry, "1");
    let create = ["service", "create", "-d", "--name", "app", "--network", "host"];
    let grace = ["--stop-grace-period", "0s", "--restart-delay", "0s", "--update-monitor", "1s"];

    let created = node.swarm(&[&create[..], &grace, &[&name]].concat());
    assert!(created.ok().len() == 25 && created.stderr.is_empty(), "{created}");
    let task = runs(&node, "1");
    assert_eq!(inspect(&node, IMAGE), format!("{name}@{first}"));
    let platforms = inspect(&node, "{{json .Spec.TaskTemplate.Placement.Platforms}}");
    assert!(platforms.contains(r#""OS":"linux""#), "{platforms}");
    assert_eq!(node.swarm(&["service", "ls", "--format", "{{.Image}}"]).ok(), name);
    assert_eq!(node.swarm(&["service", "ps", "--format", "{{.Image}}", "app"]).ok(), name);

    // A forced update replaces the task and keeps the build, whatever the tag means by now.
    let second = push(&node, &registry, "2");
    node.update("app", &["--force"]);
    let _ = node.history_when("the task is replaced", "app", |rows| {
        rows.iter().any(|row| row.runs() && row.id != task)
    });
    let _ = runs(&node, "1");

    let updated = node.swarm(&["service", "update", "--image", &name, "app"]);
    assert_eq!(updated.ok(), "app");
    let _ = runs(&node, "2");
    assert_eq!(inspect(&node, IMAGE), format!("{name}@{second}"));

    let _ = node.swarm(&["service", "rollback", "-d", "app"]).ok();
    let _ = runs(&node, "1");
    assert_eq!(inspect(&node, IMAGE), format!("{name}@{first}"));

    // The registry has lost the tag, so the service keeps its digest.
    let tags = dir.join("images/docker/registry/v2/repositories/app/_manifests/tags");
    std::fs::remove_dir_all(tags).unwrap();
    let updated = node.swarm(&["service", "update", "-d", "--image", &name, "app"]);
    assert!(updated.ok() == "app" && updated.stderr.contains("current digest"), "{updated}");
    assert_eq!(inspect(&node, IMAGE), format!("{name}@{first}"));

    // Without the registry the change is made all the same.
    drop(registry);
    let quiet =
        node.swarm(&["service", "update", "-d", "--no-resolve-image", "--image", &name, "app"]);
    let alone = node.swarm(&["service", "update", "-d", "--image", &name, "app"]);
    let warning = format!("image {name} could not be accessed on a registry to record its digest");
    assert!(alone.ok() == "app" && alone.stderr.contains(&warning), "{alone}");
    assert!(quiet.ok() == "app" && !quiet.stderr.contains(&warning), "{quiet}");
    assert!(quiet.stderr.starts_with(&format!("the managers cannot read image {name}")), "{quiet}");
    assert_eq!(inspect(&node, IMAGE), name);
}

#[test]
#[ignore = "needs root"]
fn an_image_from_an_archive_runs_without_a_registry() {
    let node = Node::ready();

    let line = ["service", "create", "-d", "--name", "app", "--network", "host"];
    let created = node.swarm(&[&line[..], &["busybox:test", "sleep", "100000"]].concat());

    assert!(created.ok().len() == 25 && !created.stderr.contains("image"), "{created}");
    let _ = node.running("app", 1);
    let image = inspect(&node, "{{.Spec.TaskTemplate.ContainerSpec.Image}}");
    assert!(image.starts_with("busybox:test@sha256:"), "{image}");
}

#[test]
#[ignore = "needs root"]
fn command_that_needed_a_login_warns_unless_the_nodes_have_one() {
    let node = Node::founded();
    let dir = node.dir().join("registry");
    std::fs::create_dir(&dir).unwrap();
    let login = Front { login: Some(("ann".into(), "pw".into())), ..Front::default() };
    let [open, strict] =
        [Front::default(), login].map(|front| node.netns().run(|| Registry::start(&dir, &front)));
    let _ = push(&node, &open, "1");
    let auths = [&open, &strict].map(|it| format!(r#""{}":{{"auth":"YW5uOnB3"}}"#, it.host()));
    std::fs::create_dir(node.dir().join("docker")).unwrap();
    let config = format!(r#"{{"auths":{{{}}}}}"#, auths.join(","));
    std::fs::write(node.dir().join("docker/config.json"), config).unwrap();
    let [public, private] = [&open, &strict].map(|it| format!("{}/app:1", it.host()));
    let file = node.dir().join("stack.yml");
    let service = format!("{{image: '{private}', deploy: {{replicas: 0}}}}");
    std::fs::write(&file, format!("services: {{app: {service}}}")).unwrap();
    let file = file.display();

    for (line, warnings) in [
        (format!("service create -d --replicas 0 --name app {private}"), 1),
        (format!("service update -d --image {public} app"), 0),
        (format!("service update -d --image {private} app"), 1),
        (format!("service update -d --with-registry-auth --image {private} app"), 0),
        (format!("service update -d --image {private} app"), 0),
        (format!("stack deploy --detach -c {file} one"), 1),
        (format!("stack deploy --with-registry-auth -c {file} two"), 0),
        (format!("stack deploy --dry-run --with-registry-auth -c {file} two"), 0),
    ] {
        let ran = node.swarm(&Vec::from_iter(line.split(' ')));

        let found = ran.stderr.matches("run the command again with --with-registry-auth").count();
        assert_eq!((ran.code, found), (Some(0), warnings), "{line}: {ran}");
    }
}
