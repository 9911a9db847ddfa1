//! Nodes get images from each other.

use std::fs;

use netns_test::Cluster;
use node_test::{Ran, until};
use testbed::{Config, Format, Front, Layers, Registry, busybox};

const CREATE: &str =
    "service create --network host --restart-condition none --stop-grace-period 0s";

fn swarm(cluster: &Cluster, node: &str, line: &str) -> Ran {
    cluster.swarm(node, &line.split_whitespace().collect::<Vec<_>>())
}

/// Each name gives another digest.
fn image(name: &str) -> testbed::Image {
    busybox(name, &Config { env: vec![format!("NAME={name}")], ..Config::default() }, Layers::Gzip)
}

/// Loads an image on one node, and returns its `REPOSITORY@DIGEST`.
fn load(cluster: &Cluster, node: &str, repository: &str) -> String {
    let path = cluster.dir().join("image.tar");
    let image = image(&format!("{repository}:1"));
    image.write(Format::Oci, fs::File::create(&path).unwrap()).unwrap();
    let _ = swarm(cluster, node, &format!("image load -i {}", path.display())).ok();
    format!("{repository}@{}", image.digest())
}

fn has(cluster: &Cluster, node: &str, image: &str) -> bool {
    swarm(cluster, node, &format!("image inspect {image}")).code == Some(0)
}

fn until_copies(cluster: &Cluster, nodes: &[&str], image: &str, count: usize) {
    until("the image has its copies", || {
        let holders: Vec<_> = nodes.iter().filter(|node| has(cluster, node, image)).collect();
        if holders.len() == count { Ok(()) } else { Err(format!("{holders:?}")) }
    });
}

#[test]
#[ignore = "needs root"]
fn story_worker_without_a_registry_gets_only_the_images_that_it_may_have() {
    let cluster = Cluster::up(1);
    let kept = load(&cluster, "m1", "kept");
    let _ = swarm(&cluster, "m1", &format!("{CREATE} -d --name kept --replicas 0 kept:1")).ok();
    // The registry listens on the loopback address of m1, which w1 does not reach.
    let dir = tempfile::tempdir().unwrap();
    let login = Front { login: Some(("ann".into(), "pw".into())), ..Front::default() };
    let (open, strict) = cluster.netns("m1").run(|| {
        let open = Registry::start(dir.path(), &Front::default());
        for name in ["public", "private"] {
            image(&format!("{name}:1")).push(&open.host(), name, "1").unwrap();
        }
        (open, Registry::start(dir.path(), &login))
    });
    let auths = format!(r#"{{"auths":{{"{}":{{"auth":"YW5uOnB3"}}}}}}"#, strict.host());
    fs::write(dir.path().join("config.json"), auths).unwrap();
    let run = |name: &str, node: &str, image: &str| {
        let line = format!(
            "{CREATE} --name {name} --constraint node.hostname=={node} --with-registry-auth {image} sleep 999"
        );
        let words: Vec<_> =
            ["exec", "m1", "--", "swarm"].into_iter().chain(line.split(' ')).collect();
        let output = cluster.command(&words).env("DOCKER_CONFIG", dir.path()).output().unwrap();
        assert!(output.status.success(), "{name}: {output:?}");
    };

    let _ = load(&cluster, "w1", "built");
    run("built", "m1", "built:1");
    let public = format!("{}/public:1", open.host());
    let private = format!("{}/private", strict.host());
    run("first", "m1", &public);
    run("second", "w1", &public);
    run("owner", "m1", &format!("{private}:1"));

    let private = format!("{private}@{}", image("private:1").digest());
    let thief = format!(
        "{CREATE} -d --name thief --no-resolve-image --constraint node.hostname==w1 {private}"
    );
    let _ = swarm(&cluster, "m1", &thief).ok();
    until("the task is rejected", || {
        let tasks = swarm(&cluster, "m1", "service ps thief");
        if tasks.stdout.contains("Rejected") { Ok(()) } else { Err(tasks.to_string()) }
    });
    assert!(has(&cluster, "m1", &private) && !has(&cluster, "w1", &private));

    until_copies(&cluster, &["m1", "w1"], &kept, 2);
    let _ = swarm(&cluster, "w1", "image prune --all --force").ok();
    assert!(has(&cluster, "w1", &kept));
    let removed = swarm(&cluster, "w1", &format!("image rm {kept}"));
    assert!(removed.refusal().contains("a service needs it"), "{removed}");
}

mod long {
    use std::net::TcpListener;

    use super::*;

    fn until_logged(cluster: &Cluster, node: &str, text: &str) {
        until(text, || {
            let log = fs::read_to_string(cluster.dir().join(node).join("daemon.log")).unwrap();
            if log.contains(text) { Ok(()) } else { Err(log) }
        });
    }

    #[test]
    #[ignore = "needs root"]
    fn node_refuses_a_changed_layer_of_a_peer() {
        let cluster = Cluster::up(1);
        let image = load(&cluster, "w1", "built");
        let blobs =
            cluster.dir().join("w1/containerd/io.containerd.content.v1.content/blobs/sha256");
        let blobs = fs::read_dir(blobs).unwrap().map(|it| it.unwrap().path());
        let layer = blobs.max_by_key(|it| it.metadata().unwrap().len()).unwrap();
        let original = fs::read(&layer).unwrap();
        let mut changed = original.clone();
        // The time in the header of gzip: the layer still unpacks, so only its digest shows the change.
        changed[4] ^= 1;
        fs::write(&layer, changed).unwrap();
        let create = format!("{CREATE} --constraint node.hostname==m1");

        let _ = swarm(&cluster, "m1", &format!("{create} -d --name first built:1 sleep 999")).ok();

        until_logged(&cluster, "m1", "cannot copy an image from a node");
        assert!(!has(&cluster, "m1", &image));
        fs::write(&layer, original).unwrap();
        let _ = swarm(&cluster, "m1", &format!("{create} --name second built:1 sleep 999")).ok();
    }

    #[test]
    #[ignore = "needs root"]
    fn node_pulls_by_itself_when_the_puller_dies() {
        let cluster = Cluster::up(1);
        let dir = tempfile::tempdir().unwrap();
        let registry = cluster.netns("m1").run(|| {
            let registry = Registry::start(dir.path(), &Front::default());
            image("app:1").push(&registry.host(), "app", "1").unwrap();
            registry
        });
        // For w1 the registry never answers.
        let host = registry.host();
        let _silent = cluster.netns("w1").run(|| TcpListener::bind(&host)).unwrap();
        let name = format!("{host}/app@{}", image("app:1").digest());
        for (node, text) in [("w1", "pulls"), ("m1", "waits for the pull of another node")] {
            let flags = format!("-d --no-resolve-image --constraint node.hostname=={node}");
            let line = format!("{CREATE} {flags} --name on-{node} {name} sleep 999");
            let _ = swarm(&cluster, "m1", &line).ok();
            until_logged(&cluster, node, text);
        }

        let _ = cluster.dev(&["kill", "w1"]).ok();

        // The deadline of this wait is shorter than that of a node for another node's pull.
        until_copies(&cluster, &["m1"], &name, 1);
    }

    #[test]
    #[ignore = "needs root"]
    fn late_node_gets_a_loaded_image_after_its_first_holder_is_lost() {
        let cluster = Cluster::up(3);
        let _ = swarm(&cluster, "w3", "leave").ok();
        let _ = swarm(&cluster, "m1", "node rm --force w3");
        let image = load(&cluster, "w1", "built");
        let _ = swarm(
            &cluster,
            "m1",
            &format!("{CREATE} -d --name app --replicas 0 built:1 sleep 999"),
        )
        .ok();
        until_copies(&cluster, &["m1", "w1", "w2"], &image, 2);

        let _ = cluster.dev(&["kill", "w1"]).ok();
        until_copies(&cluster, &["m1", "w2"], &image, 2);
        let token = swarm(&cluster, "m1", "join-token worker");
        let join = token.ok().lines().find_map(|line| line.strip_prefix("    swarm ")).unwrap();
        let _ = swarm(&cluster, "w3", join).ok();

        let _ = swarm(
            &cluster,
            "m1",
            "service update --constraint-add node.hostname==w3 --replicas 1 app",
        )
        .ok();
        assert!(has(&cluster, "w3", &image));
    }
}

#[test]
#[ignore = "needs root"]
fn manager_reads_metadata_from_a_registry_and_its_own_node_but_not_from_a_worker() {
    let cluster = Cluster::up(1);
    let image = |name: &str, port: u16| {
        let exposed = vec!["80/tcp".to_owned(), format!("{port}/tcp")];
        busybox(name, &Config { exposed, ..Config::default() }, Layers::Gzip)
    };
    let dir = tempfile::tempdir().unwrap();
    let registry = cluster.netns("m1").run(|| {
        let registry = Registry::start(dir.path(), &Front::default());
        image("pushed:1", 81).push(&registry.host(), "pushed", "1").unwrap();
        registry
    });
    for (node, name, port) in [("m1", "local:1", 82), ("w1", "remote:1", 83)] {
        let path = dir.path().join("image.tar");
        image(name, port).write(Format::Oci, fs::File::create(&path).unwrap()).unwrap();
        let _ = swarm(&cluster, node, &format!("image load -i {}", path.display())).ok();
    }
    let create = |image: &str| {
        let flags = "-d --name web --label swarm.https=web.internal --no-resolve-image";
        swarm(&cluster, "m1", &format!("service create {flags} {image}"))
    };

    let pushed = format!("{}/pushed:1", registry.host());
    for (image, port) in [(pushed.as_str(), 81), ("local:1", 82)] {
        let created = create(image);
        assert!(created.refusal().contains(&format!("several ports [80, {port}]")), "{created}");
    }
    assert!(!has(&cluster, "m1", &pushed), "the manager has pulled the image");

    for image in ["remote:1".to_owned(), format!("{}/missing:1", registry.host())] {
        let unread = create(&image);
        assert!(unread.code == Some(0) && unread.stderr.contains("cannot read image"), "{unread}");
        let _ = swarm(&cluster, "m1", "service rm web").ok();
    }
}

#[test]
#[ignore = "needs root"]
fn manager_reads_a_private_image_with_the_login_of_the_spec() {
    let cluster = Cluster::up(0);
    let dir = tempfile::tempdir().unwrap();
    let login = Front { login: Some(("ann".into(), "pw".into())), ..Front::default() };
    let strict = cluster.netns("m1").run(|| {
        let open = Registry::start(dir.path(), &Front::default());
        let config =
            Config { exposed: vec!["80/tcp".into(), "81/tcp".into()], ..Config::default() };
        busybox("web:1", &config, Layers::Gzip).push(&open.host(), "web", "1").unwrap();
        Registry::start(dir.path(), &login)
    });
    let create = |auth: &str| {
        let auths = format!(r#"{{"auths":{{"{}":{{"auth":"{auth}"}}}}}}"#, strict.host());
        fs::write(dir.path().join("config.json"), auths).unwrap();
        let line = format!(
            "exec m1 -- swarm service create -d --name web --replicas 0 --label swarm.https=web.internal \
             --no-resolve-image --with-registry-auth {}/web:1",
            strict.host()
        );
        let words = Vec::from_iter(line.split(' '));
        let output = cluster.command(&words).env("DOCKER_CONFIG", dir.path()).output().unwrap();
        String::from_utf8(output.stderr).unwrap()
    };

    // The logins are ann:pw and ann:old.
    let read = create("YW5uOnB3");
    let unread = create("YW5uOm9sZA==");

    assert!(read.contains("several ports [80, 81]"), "{read}");
    assert!(unread.contains("cannot read image") && !unread.contains("YW5u"), "{unread}");
}
