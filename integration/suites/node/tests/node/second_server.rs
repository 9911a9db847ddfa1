//! The node's own rule of one writer. Docker's API, plain containers and symbolic links get past the managers.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};

use mkimage::App;
use node_test::{Node, Ran, until};
use testbed::{Config, Layers};

/// The node's reason for not starting a second server. The name of the first one follows.
const REFUSAL: &str = "belongs to the database server ";
/// PostgreSQL's own reason.
const SHARED_MEMORY: &str = "pre-existing shared memory block";
const DB: &str = "image: 'postgres:15', network_mode: none, \
                  environment: {INITDB_OPTIONS: --wal-segsize=1 --no-sync}, \
                  deploy: {restart_policy: {delay: 1s}, update_config: {monitor: 1ms}}";

fn postgres_node() -> Node {
    let node = Node::founded();
    node.load(&App::Postgres.image("postgres:15", Layers::Plain).unwrap());
    node
}

/// A node with `app:1`, which has `VOLUME /data` and sleeps.
fn busybox_node() -> Node {
    let node = Node::founded();
    let cmd = ["sleep", "600"].map(str::to_owned).to_vec();
    let config = Config { cmd, volumes: vec!["/data".to_owned()], ..Config::default() };
    node.load(&testbed::busybox("app:1", &config, Layers::Plain));
    node
}

fn up(node: &Node, services: &str) -> Ran {
    let text = format!("services: {{{services}}}\nvolumes: {{pg: }}");
    fs::write(node.dir().join("compose.yaml"), text).unwrap();
    let mut command = node.command(&["up", "-p", "shop", "--yes"]);
    Ran::new("up".to_owned(), &command.current_dir(node.dir()).output().unwrap())
}

/// Creates a folder to which every user may write, and returns its path.
fn folder(node: &Node, name: &str) -> String {
    let path = node.dir().join(name);
    fs::create_dir(&path).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o777)).unwrap();
    path.display().to_string()
}

/// Runs a statement as soon as the server in the task or container answers.
fn sql(node: &Node, container: &str, statement: &str) -> String {
    until("PostgreSQL answers", || {
        let ran = node.swarm(&["exec", container, "psql", "-Atc", statement]);
        if ran.code == Some(0) { Ok(ran.stdout.trim().to_owned()) } else { Err(ran.to_string()) }
    })
}

fn fill(node: &Node, container: &str) {
    sql(node, container, "CREATE TABLE orders AS SELECT generate_series(1, 300) AS id");
}

fn rows(node: &Node, container: &str) -> String {
    sql(node, container, "SELECT count(*) FROM orders")
}

#[track_caller]
fn assert_refused(run: &Ran) {
    assert!(run.code == Some(125) && run.stderr.contains(REFUSAL), "{run}");
}

fn await_refusal(node: &Node, service: &str, first: &str) {
    until("the node refuses a second server", || {
        let tasks = node.swarm(&["service", "ps", "--no-trunc", service]).to_string();
        if tasks.contains(&format!("{REFUSAL}{first}")) { Ok(()) } else { Err(tasks) }
    });
}

fn ipc_namespace(node: &Node, container: &str) -> String {
    node.docker("exec", &[container, "readlink", "/proc/self/ns/ipc"]).ok().to_owned()
}

#[test]
#[ignore = "needs root"]
fn story_second_postgres_is_refused_and_the_first_restarts_after_a_crash() {
    let node = postgres_node();
    let _ = up(&node, &format!("db: {{{DB}, volumes: ['pg:/data']}}")).ok();
    fill(&node, "shop_db.1");
    let run = "run --network none -v shop_pg:/data";

    let create = "service create -d --no-resolve-image --name copy --restart-condition none \
                  --mount source=shop_pg,target=/data postgres:15";
    let _ = node.docker(create, &[]).ok();
    await_refusal(&node, "copy", "shop_db.1");
    node.kill_daemon();
    node.start_daemon();
    let plain = node.docker(&format!("{run} postgres:15"), &[]);
    assert_refused(&plain);
    let repair =
        node.docker("run --network none -v shop_pg:/mnt -e PGDATA=/mnt/pg postgres:15", &[]);
    assert_refused(&repair);
    let private = node.docker(&format!("{run} --ipc private --init postgres:15"), &[]);
    assert_refused(&private);
    let script =
        node.docker(&format!("{run} --entrypoint sh postgres:15 /usr/bin/start-postgres"), &[]);
    assert!(script.refusal().contains(SHARED_MEMORY), "{script}");

    // This container keeps the namespace, with the shared memory of the killed server.
    let _ = node.docker(&format!("{run} -d --entrypoint sleep postgres:15 600"), &[]).ok();
    sql(&node, "shop_db.1", "INSERT INTO orders VALUES (301)");
    node.process(&node.running("shop_db", 1)[0].id).kill();
    let _ = node.history_when("db is replaced", "shop_db", |it| it.len() > 1 && it[0].runs());
    assert_eq!(rows(&node, "shop_db.1"), "301");
}

#[test]
#[ignore = "needs root"]
fn stack_start_beside_a_repair_warns_and_postgres_waits_for_its_end() {
    let node = postgres_node();
    let _ = up(&node, &format!("db: {{{DB}, volumes: ['pg:/data']}}")).ok();
    fill(&node, "shop_db.1");
    let _ = node.swarm(&["stack", "stop", "shop"]).ok();
    let _ =
        node.docker("run -d --name repair --network none -v shop_pg:/data postgres:15", &[]).ok();
    sql(&node, "repair", "INSERT INTO orders VALUES (301)");

    let start = node.swarm(&["stack", "start", "--detach", "shop"]);

    assert!(start.to_string().contains("service shop_db and a container on"), "{start}");
    await_refusal(&node, "shop_db", "repair");
    let _ = node.docker("stop repair", &[]).ok();
    assert_eq!(rows(&node, "shop_db.1"), "301");
}

#[test]
#[ignore = "needs root"]
fn copy_by_extends_is_refused_by_the_plan() {
    let node = postgres_node();
    let db = format!("db: {{{DB}, volumes: ['pg:/data']}}");

    let ran =
        up(&node, &format!("{db}, db-test: {{extends: db, environment: {{POSTGRES_DB: test}}}}"));

    assert!(ran.refusal().contains("both run the same server"), "{ran}");
    assert_eq!(node.swarm(&["service", "ls", "-q"]).ok(), "");
}

/// The managers know only the first path. With the second one, the node is on its own, and either of its rules may
/// apply: `old` can start before the task of `db` gets the order to stop.
#[test]
#[ignore = "needs root"]
fn server_on_the_former_folder_of_another_gets_all_its_rows() {
    for former in ["./pg15", "./link"] {
        let node = postgres_node();
        folder(&node, "pg15");
        folder(&node, "pg16");
        symlink("pg15", node.dir().join("link")).unwrap();
        // It keeps serving for 5 s after the order to stop.
        let slow = "entrypoint: [sh, -c, 'start-postgres & trap \"sleep 5; psql -c \\\"INSERT INTO \
                    orders VALUES (301)\\\"; kill -INT $$!; wait; exit\" INT; wait']";
        let _ = up(&node, &format!("db: {{{DB}, {slow}, volumes: ['./pg15:/data']}}")).ok();
        fill(&node, "shop_db.1");

        let upgrade = format!(
            "db: {{{DB}, volumes: ['./pg16:/data']}}, old: {{{DB}, volumes: ['{former}:/data']}}"
        );
        let ran = up(&node, &upgrade);

        assert_eq!(rows(&node, "shop_old.1"), "301", "{former}: {ran}");
        if former == "./pg15" {
            let _ = ran.ok();
            assert_eq!(node.history("shop_old").len(), 1, "it has waited, and was never refused");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn task_waits_for_a_stopping_task_whose_folder_the_managers_dont_recognize() {
    let node = postgres_node();
    let data = folder(&node, "pg15");
    folder(&node, "pg16");
    let link = node.dir().join("link");
    symlink(&data, &link).unwrap();
    // After the order to stop, it keeps serving until the test lets it go.
    let slow = "stop_grace_period: 2m, entrypoint: [sh, -c, 'start-postgres & trap \"touch \
                /data/stopping; until [ -e /data/go ]; do sleep 0.1; done; psql -c \\\"INSERT INTO \
                orders VALUES (301)\\\"; kill -INT $$!; wait; exit\" INT; wait']";
    let _ = up(&node, &format!("db: {{{DB}, {slow}, volumes: ['./pg15:/data']}}")).ok();
    fill(&node, "shop_db.1");
    let create = format!(
        "service create -d --no-resolve-image --name old --mount type=bind,source={},target=/data \
         postgres:15",
        link.display()
    );

    std::thread::scope(|scope| {
        scope.spawn(|| up(&node, &format!("db: {{{DB}, volumes: ['./pg16:/data']}}")));
        until("db is stopping", || {
            fs::metadata(format!("{data}/stopping")).map_err(|it| it.to_string())
        });
        let _ = node.docker(&create, &[]).ok();
        until("the node delays the task", || {
            let tasks = node.swarm(&["service", "ps", "--no-trunc", "old"]).to_string();
            if tasks.contains("still writes to") { Ok(()) } else { Err(tasks) }
        });
        fs::write(format!("{data}/go"), "").unwrap();
    });

    assert_eq!(rows(&node, "old.1"), "301");
    assert_eq!(node.history("old").len(), 1, "it has waited, and was never refused");
}

#[test]
#[ignore = "needs root"]
fn task_waits_for_a_stopping_container_on_the_same_files_and_names_it() {
    let node = busybox_node();
    let data = folder(&node, "data");
    let link = node.dir().join("link");
    symlink(&data, &link).unwrap();
    let script = "trap 'touch /data/stopping' TERM; until [ -e /data/go ]; do sleep 0.1; done";
    let run = format!("run -d --name old --network none -v {data}:/data app:1 sh -c");
    let _ = node.docker(&run, &[script]).ok();
    let create = |name: &str, options: &str| {
        let line = format!(
            "service create -d --no-resolve-image --name {name} --mount \
             type=bind,source={},target=/data{options} app:1",
            link.display()
        );
        let _ = node.docker(&line, &[]).ok();
    };

    std::thread::scope(|scope| {
        scope.spawn(|| node.docker("stop -t 120 old", &[]));
        until("old is stopping", || {
            fs::metadata(format!("{data}/stopping")).map_err(|it| it.to_string())
        });
        create("new", "");
        create("reader", ",readonly");
        create("uploads", " --label swarm.shared-folders=/data");

        let _ = [node.running("reader", 1), node.running("uploads", 1)];
        until("the task names the container", || {
            let tasks = node.swarm(&["service", "ps", "--no-trunc", "new"]).to_string();
            if tasks.contains("container old still writes to") { Ok(()) } else { Err(tasks) }
        });
        fs::write(format!("{data}/go"), "").unwrap();
    });

    let _ = node.running("new", 1);
    assert_eq!(node.history("new").len(), 1);
}

#[test]
#[ignore = "needs root"]
fn only_writers_at_a_volume_of_their_image_share_an_ipc_namespace() {
    let node = busybox_node();
    let run = |name: &str, options: &str| {
        let line = format!("run -d --name {name} --network none {options} app:1");
        let _ = node.docker(&line, &[]).ok();
        ipc_namespace(&node, name)
    };
    let first = run("first", "-v pg:/data");
    let _ = node.docker("exec first touch /dev/shm/own", &[]).ok();
    let files = node.docker("volume inspect -f {{.Mountpoint}} pg", &[]).ok().to_owned();

    for (name, options, is_joined) in [
        ("same", "-v pg:/data", true),
        ("below", "-v pg:/data/pg", true),
        ("bind", &format!("-v {files}:/data"), true),
        ("inherited", "--volumes-from first", true),
        ("other", "-v other:/data", false),
        ("elsewhere", "-v pg:/backup", false),
        ("reader", "-v pg:/data:ro", false),
        ("private", "-v pg:/data --ipc private", false),
        ("shareable", "-v pg:/data --ipc shareable", false),
        ("sysctl", "-v pg:/data --sysctl kernel.shmmax=1000000", false),
    ] {
        assert_eq!(run(name, options) == first, is_joined, "{name}");
        assert_eq!(node.docker("exec", &[name, "ls", "/dev/shm"]).ok(), "", "{name}");
    }
    assert_ne!(run("system1", "-v /usr/share:/data"), run("system2", "-v /usr/share:/data"));

    let _ = node.docker("restart -t 0 first", &[]).ok();
    assert_eq!(ipc_namespace(&node, "first"), ipc_namespace(&node, "same"));

    let all = node.docker("ps -aq", &[]).ok().to_owned();
    let _ = node.docker("rm -f", &Vec::from_iter(all.lines())).ok();
    assert_eq!(fs::read_dir(node.dir().join("run/writers")).unwrap().count(), 0);
}

#[test]
#[ignore = "needs root"]
fn containers_that_start_at_once_share_one_ipc_namespace() {
    let node = busybox_node();
    let names = ["a", "b", "c", "d", "e", "f"].map(|it| format!("writer-{it}"));
    for name in &names {
        let _ = node
            .docker(&format!("create --name {name} --network none -v pg:/data app:1"), &[])
            .ok();
    }

    std::thread::scope(|scope| {
        for name in &names {
            scope.spawn(|| node.docker("start", &[name]).ok().to_owned());
        }
    });

    let all = names.map(|it| ipc_namespace(&node, &it));
    assert!(all.iter().all(|it| *it == all[0]), "{all:?}");
}
