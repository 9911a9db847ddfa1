//! Ordinary commands start no second server on the data of a database.

use std::fs;

use node_test::{Node, Ran, Stream, until};
use testbed::{Config, Layers};

/// Holds a lock until 3 s after its stop signal, and records each start.
const SERVER: &str = "mkdir /data/lock || echo second >> /data/log; echo start >> /data/log; \
                      trap 'sleep 3; rmdir /data/lock; exit' TERM; sleep ${T:-100} & wait";
const COMMON: &str =
    "network_mode: none, deploy: {update_config: {monitor: 2s}, rollback_config: {monitor: 1ms}}";

fn node() -> Node {
    let node = Node::founded();
    let cmd = ["sh", "-c", SERVER].map(str::to_owned).to_vec();
    node.load(&testbed::busybox("db:1", &Config { cmd, ..Config::default() }, Layers::Plain));
    node
}

fn server(name: &str, mount: &str) -> String {
    format!("{name}: {{image: 'db:1', volumes: ['{mount}'], {COMMON}}}")
}

fn deploy(node: &Node, services: &str, line: &str) -> Ran {
    let text = format!("services: {{{services}}}\nvolumes: {{data: }}");
    fs::write(node.dir().join("compose.yaml"), text).unwrap();
    let mut command = node.command(&Vec::from_iter(line.split(' ')));
    Ran::new(line.to_owned(), &command.current_dir(node.dir()).output().unwrap())
}

#[test]
#[ignore = "needs root"]
fn story_renamed_service_needs_prune_and_never_overlaps_its_predecessor() {
    let node = node();
    for (stack, mount) in [("a", "data:/data"), ("b", "./folder:/data")] {
        let up = format!("up -p {stack}");
        let renamed = server("pg", mount);
        let _ = deploy(&node, &server("db", mount), &up).ok();

        for line in [&up, &format!("stack deploy -c compose.yaml {stack}")] {
            let ran = deploy(&node, &renamed, line);
            assert!(ran.refusal().contains(&format!("--prune to remove {stack}_db")), "{ran}");
        }
        let bad = format!(
            "{renamed}, bad: {{image: 'db:1', command: 'false', depends_on: [pg], {COMMON}}}"
        );
        let failed = deploy(&node, &bad, &format!("{up} --prune"));
        assert!(failed.refusal().contains("rolled back"), "{failed}");
        let _ = deploy(&node, &renamed, &format!("{up} --prune")).ok();

        let log = node.inside(&format!("{stack}_pg"), "cat /data/log");
        assert_eq!(log.ok(), ["start"; 4].join("\n"), "{mount}");
    }
}

#[test]
#[ignore = "needs root"]
fn replicas_and_second_projects_need_a_declaration() {
    let node = node();
    fs::write(node.dir().join("fixed.yaml"), "volumes: {data: {name: fixed}}").unwrap();
    let up = |stack: &str, services: &str| {
        deploy(&node, services, &format!("up -p {stack} -f compose.yaml -f fixed.yaml"))
    };
    for (stack, mount) in [("a", "data:/data"), ("b", "./folder:/data")] {
        let db = server("db", mount);
        let replicas = db.replace("deploy: {", "deploy: {replicas: 2, ");
        let start_first = db.replace("update_config: {", "update_config: {order: start-first, ");
        let log = || node.inside(&format!("{stack}_db.1"), "cat /data/log").ok().to_owned();
        let _ = up(stack, &db).ok();

        for ran in [up(stack, &replicas), up("staging", &db)] {
            assert!(ran.refusal().contains("would have two writers"), "{ran}");
        }
        let _ = up(stack, &start_first.replace("image:", "environment: [T=99], image:")).ok();
        assert_eq!(log(), "start\nstart", "{mount}");

        let declared = replicas.replace("image:", "labels: {swarm.shared-folders: /data}, image:");
        let _ = up(stack, &declared).ok();
        assert!(log().contains("second"), "the test notices a second writer");
    }
    assert_eq!(node.swarm(&["service", "ls", "-q"]).ok().lines().count(), 2);
}

#[test]
#[ignore = "needs root"]
fn up_refuses_a_mistyped_external_volume_and_finds_one_from_before_the_cluster() {
    let node = node();
    let up = |name: &str| {
        let text = format!("volumes: {{data: {{external: true, name: {name}}}}}");
        fs::write(node.dir().join("external.yaml"), text).unwrap();
        deploy(&node, &server("db", "data:/data"), "up -p s -f compose.yaml -f external.yaml")
    };
    let _ = node.swarm(&["leave", "--force"]).ok();
    let _ = node.swarm(&["volume", "create", "pgdata"]).ok();
    let _ = node.swarm(&["init"]).ok();

    let mistyped = up("pgdta");
    let _ = up("pgdata").ok();

    assert!(mistyped.refusal().contains("did you mean pgdata?"), "{mistyped}");
    assert_eq!(node.swarm(&["volume", "ls", "-q"]).ok(), "pgdata");
}

#[test]
#[ignore = "needs root"]
fn run_like_refuses_the_command_of_a_running_writer() {
    let node = node();
    let reader = format!(
        "reader: {{image: 'db:1', volumes: ['data:/data:ro'], command: [sh, -c, 'sleep $$T'], environment: [T=100], {COMMON}}}"
    );
    let services = [server("db", "data:/data"), server("host", "./folder:/data"), reader];
    let _ = deploy(&node, &services.join(","), "up -p s").ok();
    let run = |service, words: &[&str]| node.swarm(&[&["run", "--like", service], words].concat());

    for (service, words) in [
        ("s_db", &[][..]),
        ("s_db", &["sh", "-c", SERVER]),
        ("s_db", &["--entrypoint", "/bin/sh", "--", "-c", SERVER]),
        ("s_host", &[]),
    ] {
        let ran = run(service, words);
        assert!(ran.refusal().contains(&format!("two writers: service {service}")), "{ran}");
    }

    assert_eq!(run("s_db", &["cat", "/data/log"]).ok(), "start");
    let _ = run("s_reader", &["-e", "T=0"]).ok();
    assert_eq!(node.swarm(&["service", "ls", "-q"]).ok().lines().count(), 3);

    let _ =
        node.swarm(&["volume", "update", "--label-add", "swarm.volume.shared=true", "s_data"]).ok();
    let _ = run("s_db", &["-e", "T=0", "--entrypoint", "/bin/sh", "--", "-c", SERVER]).ok();
}

#[test]
#[ignore = "needs root"]
fn story_stopped_server_does_not_start_beside_its_own_command() {
    let node = node();
    for (stack, mount) in [("a", "data:/data"), ("b", "./folder:/data")] {
        let db = server("db", mount);
        let up = format!("up -p {stack}");
        let start = || node.swarm(&["stack", "start", stack]);
        let _ = deploy(&node, &db, &up).ok();
        let _ = node.swarm(&["stack", "stop", stack]).ok();
        let _by_hand = Stream::start(node.command(&["run", "--like", &format!("{stack}_db")]));
        until("the server runs by hand", || {
            let tasks = node.swarm(&["stack", "ps", stack]).to_string();
            if tasks.contains("Running") { Ok(()) } else { Err(tasks) }
        });

        let refused = start();
        for ran in [&refused, &deploy(&node, &db, &up)] {
            assert!(ran.refusal().contains("would have two writers"), "{ran}");
        }
        let _ = refused.follow("service rm", |words| node.swarm(words)).ok();
        let _ = start().ok();

        let log = node.inside(&format!("{stack}_db"), "cat /data/log");
        assert_eq!(log.ok(), ["start"; 3].join("\n"), "{mount}");
    }
}

#[test]
#[ignore = "needs root"]
fn stopped_task_gives_way_to_volume_rm_but_a_stopped_container_does_not() {
    let node = node();
    for mount in ["data:/data", "./folder:/data"] {
        let _ = deploy(&node, &server("db", mount), "up -p s --yes").ok();
    }
    // The first revision keeps the volume for a rollback.
    let kept = node.swarm(&["volume", "rm", "s_data"]);
    let _ = kept.follow("stack forget", |words| node.swarm(words)).ok();
    let run = "run --name plain --network none -v s_data:/data db:1 true";
    let _ = node.swarm(&Vec::from_iter(run.split(' '))).ok();

    let refused = node.swarm(&["volume", "rm", "s_data"]);
    let _ = node.docker("rm plain", &[]).ok();
    let removed = node.swarm(&["volume", "rm", "s_data"]);

    assert!(refused.refusal().contains("volume is in use"), "{refused}");
    assert!(!refused.refusal().contains("service rm"), "{refused}");
    assert_eq!(removed.ok(), "s_data");
}

#[test]
#[ignore = "needs root"]
fn story_plain_container_on_a_volume_in_use_gets_a_warning_and_is_listed() {
    let node = node();
    let _ = deploy(&node, &server("db", "data:/data"), "up -p s").ok();

    for (mount, is_writer) in [("s_data:/data:ro", false), ("s_data:/data", true)] {
        let ran =
            node.swarm(&["run", "-d", "--network", "none", "-v", mount, "db:1", "sleep", "99"]);
        assert_eq!(ran.to_string().contains("second writer"), is_writer, "{ran}");
    }

    until("doctor lists the container", || {
        let report = node.swarm(&["doctor"]).to_string();
        if report.contains("service s_db and a container on") { Ok(()) } else { Err(report) }
    });
}

#[test]
#[ignore = "needs root"]
fn story_renamed_service_goes_on_with_its_anonymous_volume_by_the_advised_name() {
    let node = node();
    let _ = deploy(&node, &server("db", "/data"), "up -p s").ok();
    let is_listed =
        || node.swarm(&["doctor"]).to_string().contains("s_db.1.data is not mounted by any");

    let ran = deploy(&node, &server("pg", "/data"), "up -p s --prune --yes");
    assert!(ran.to_string().contains("call the volume `db.1.data`") && is_listed(), "{ran}");

    fs::write(node.dir().join("named.yaml"), "volumes: {db.1.data: }").unwrap();
    let renamed = server("pg", "db.1.data:/data");
    let _ = deploy(&node, &renamed, "up -p s -y -f compose.yaml -f named.yaml").ok();
    assert_eq!(node.inside("s_pg", "cat /data/log").ok(), "start\nstart");
    assert!(!is_listed());
}
