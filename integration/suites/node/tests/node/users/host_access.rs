//! An admin's container, command or service with host access, next to a deployer's volume and task.

use std::fs;

use node_test::{Node, Ran};
use testbed::{Config, Layers};

use super::{FIRST, Laptop, words};

const RUN: &str = "run --rm --network none";
const VOLUME: &str = "-v blog_data:/data:ro";
const SCRIPT: [&str; 3] = ["busybox:test", "sh", "/data/script"];
const REFUSED: &str = "a deployer would get the host access of";

#[track_caller]
fn assert_refused(ran: &Ran, reason: &str) {
    // As in Docker, a command that does not start has the reason as its output.
    let text = format!("{}{}", ran.stdout, ran.stderr);
    assert!(ran.code != Some(0) && text.contains(REFUSED) && text.contains(reason), "{ran}");
}

#[test]
#[ignore = "needs root"]
fn deployer_gets_no_host_access_from_an_admins_container() {
    let ([manager, worker, other], _switch) = crate::roles::strangers();
    let _ = manager.swarm(&["init"]).ok();
    let token = manager.swarm(&words("join-token -q worker"));
    let _ = worker.swarm(&["join", "--token", token.ok(), FIRST]).ok();
    for node in [&manager, &worker] {
        node.load(&testbed::busybox("busybox:test", &Config::default(), Layers::Plain));
    }
    let host = tempfile::tempdir().unwrap();
    let bind = format!("-v {}:/host", host.path().display());
    let flags = "--network none --constraint node.role==worker --mount source=blog_data,target=/data \
                 --label com.docker.stack.namespace=blog";
    manager.serve("blog_web", &words(flags), &["sleep", "100000"]);
    let _ = manager.running("blog_web", 1);
    let task = worker.docker("ps -q", &[]).ok().to_owned();
    let _ =
        worker.docker("exec", &[&task, "sh", "-c", "echo touch /host/owned > /data/script"]).ok();

    // Without a deployer, nothing is refused.
    let _ = worker.docker(&format!("exec --privileged {task} true"), &[]).ok();
    let early = format!("create --name early --network none {bind} {VOLUME}");
    let _ = worker.docker(&early, &SCRIPT).ok();
    let dora = Laptop::of_user(&manager, other.netns(), "dora --role deployer --stack blog");

    assert_refused(&worker.docker("start early", &[]), "user dora may write to its volume");
    guide_shows_the_real_refusal(&worker);
    refuses_each_way(&worker, &task, &bind);
    let of_manager = manager.docker(&format!("{RUN} {bind} {VOLUME}"), &SCRIPT);
    assert_refused(&of_manager, "user dora may write");
    let first = format!("create --network none {bind} -v blog_new:/new busybox:test true");
    let _ = worker.docker(&first, &[]).ok();
    refuses_through_admins_tasks(&manager, &worker);
    // The worker has reported the new volume while those services started.
    let mount = "service update -d --mount-add source=blog_new,target=/new blog_web";
    dora.is_refused(mount, "belongs to no stack");
    let _ = dora.swarm("service update -d --env-add A=1 blog_web").ok();
    let service = format!(
        "service create -d --name backup --mount source=blog_data,target=/data,readonly \
         --mount type=bind,source={},target=/host",
        host.path().display()
    );
    let created = manager.swarm(&[words(&service), SCRIPT.to_vec()].concat());
    assert_refused(&created, "service blog_web (by user dora");

    let _ = manager.stop_daemon();
    assert_refused(&worker.docker("start early", &[]), "through volume blog_data");
    let _ = worker.docker(&format!("{RUN} {bind} -v own:/own busybox:test true"), &[]).ok();
    assert_eq!(fs::read_dir(host.path()).unwrap().count(), 0);
}

fn guide_shows_the_real_refusal(node: &Node) {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/guides/security.md");
    let guide = fs::read_to_string(path).unwrap();
    let example = guide.split("```").find_map(|it| it.strip_prefix("\n$ docker ")).unwrap();
    let (line, shown) = example.split_once('\n').unwrap();
    node.load(&testbed::busybox("busybox:latest", &Config::default(), Layers::Plain));

    let ran = node.docker(line, &[]);

    assert_refused(&ran, "`swarm volume export`");
    assert_eq!(ran.stderr.lines().next(), shown.lines().next());
}

fn refuses_each_way(node: &Node, task: &str, bind: &str) {
    let _ = node.docker("volume create -o type=none -o o=bind -o device=/etc etc", &[]).ok();
    let idle = |name: &str, flags: &str| {
        let line = format!("run -d --name {name} --network none {flags} busybox:test sleep 100000");
        let _ = node.docker(&line, &[]).ok();
    };
    idle("reader", VOLUME);
    idle("agent", bind);
    let before = node.docker("ps -aq", &[]).ok().to_owned();

    for flags in [
        format!("{bind} {VOLUME}"),
        format!("{bind} --volumes-from {task}"),
        format!("{bind} --pid container:{task}"),
        format!("{bind} --pid container:reader"),
        format!("{VOLUME} --volumes-from agent"),
        format!("{VOLUME} --pid container:agent"),
        format!("{VOLUME} --cap-add SYS_ADMIN"),
        format!("{VOLUME} --security-opt systempaths=unconfined"),
        format!("{VOLUME} -v etc:/host"),
    ] {
        assert_refused(&node.docker(&format!("{RUN} {flags}"), &SCRIPT), "user dora may");
    }
    for container in [task, "reader"] {
        let ran = node.docker(&format!("exec --privileged {container} true"), &[]);
        assert_refused(&ran, "(exec --privileged): user dora may");
    }

    assert_eq!(node.docker("ps -aq", &[]).ok(), before);
    let read = node.docker(&format!("{RUN} {VOLUME} busybox:test cat /data/script"), &[]);
    assert_eq!(read.ok(), "touch /host/owned");
}

/// The container has no host access of its own.
fn refuses_through_admins_tasks(manager: &Node, worker: &Node) {
    let serve = |name: &str, flags: &str| {
        manager.serve(name, &words(flags), &["sleep", "100000"]);
        let _ = manager.running(name, 1);
        worker.docker(&format!("ps -q --filter name={name}"), &[]).ok().to_owned()
    };
    let on_host = serve("onhost", "--network host --constraint node.role==worker");
    let primary = serve("primary", "--network none --constraint node.role==worker");
    serve("tracer", "--network none --pid service:primary --cap-add SYS_PTRACE");

    for flags in [
        format!("--network container:{on_host}"),
        format!("--network none --pid container:{primary}"),
    ] {
        let ran = worker.docker(&format!("run --rm {VOLUME} {flags}"), &SCRIPT);
        assert_refused(&ran, "user dora may write");
    }
}
