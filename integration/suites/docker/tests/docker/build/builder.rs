//! The builder's life, and its cache.

use std::fs;

use node_test::{Node, Process, Stream, until};

use super::{Rig, assert_fails_with};

/// Each way to build the image `shop-app`.
pub(super) const BUILDS: [&str; 3] =
    ["docker build -t shop-app .", "classic build -t shop-app .", "swarm up --build --detach"];
const MIB: u64 = 1 << 20;

fn proc_file(pid: i32, name: &str) -> String {
    fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap_or_default().replace('\0', " ")
}

fn pids() -> impl Iterator<Item = i32> {
    fs::read_dir("/proc").unwrap().flatten().filter_map(|it| it.file_name().to_str()?.parse().ok())
}

fn parent(pid: i32) -> Option<i32> {
    proc_file(pid, "status").lines().find_map(|it| it.strip_prefix("PPid:\t")?.parse().ok())
}

/// The processes with that name in containers of the node. Their shims name its containerd.
pub(super) fn processes(node: &Node, name: &str) -> Vec<Process> {
    let is_shim = |pid| proc_file(pid, "cmdline").contains(node.dir().to_str().unwrap());
    pids()
        .filter(|&pid| proc_file(pid, "comm").trim_end() == name)
        .filter(|&pid| std::iter::successors(parent(pid), |&it| parent(it)).any(is_shim))
        .map(Process)
        .collect()
}

#[track_caller]
fn until_ended(node: &Node, name: &str) {
    until(&format!("no {name} runs"), || {
        processes(node, name).first().map_or(Ok(()), |it| Err(format!("{it:?}")))
    });
}

fn cache_bytes(rig: &Rig) -> u64 {
    let usage = rig.api().send(b"GET /v1.45/system/df?type=build-cache HTTP/1.0\r\n\r\n");
    assert_eq!(usage.status, 200, "{}", usage.json());
    let usage = usage.json();
    usage["BuildCache"].as_array().into_iter().flatten().filter_map(|it| it["Size"].as_u64()).sum()
}

/// A step that writes 16 MiB to a file in a cache mount of its own.
fn fill_cache(name: &str) -> String {
    format!(
        "RUN --mount=type=cache,id={name},target=/c dd if=/dev/zero of=/c/{name} bs=1M count=16"
    )
}

#[test]
#[ignore = "needs root"]
fn node_without_the_image_says_what_to_load() {
    const IMAGE: &str = "127.0.0.1:1/builder:1";
    let rig = Rig::on(Node::ready_with(&["--builder-image", IMAGE]));
    rig.project("RUN echo built >/out");

    for line in BUILDS {
        let ran = rig.run(line);
        assert_fails_with(&ran, IMAGE);
        assert_fails_with(&ran, "swarm image load");
    }

    rig.node.load_builder();
    let loaded = rig.ok("docker images --quiet moby/buildkit");
    rig.ok(&format!("docker tag {loaded} {IMAGE}"));
    rig.ok(BUILDS[0]);
    assert_eq!(rig.result("shop-app"), "built");
}

#[test]
#[ignore = "needs root"]
fn lists_and_cleanups_leave_the_builder_alone() {
    let rig = Rig::start(&[]);
    rig.project(&fill_cache("kept"));
    rig.ok("docker compose up --build --detach");
    let builders = processes(&rig.node, "buildkitd");
    assert_eq!(builders.len(), 1);

    rig.ok("docker compose down --volumes --remove-orphans");

    assert_eq!(rig.ok("docker ps --all --quiet"), "");
    assert_eq!(rig.ok("docker volume ls --quiet"), "");
    assert_eq!(rig.ok("docker info --format {{.Containers}}"), "0");
    for prune in ["container prune", "volume prune --all", "network prune", "image prune --all"] {
        rig.ok(&format!("docker {prune} --force"));
    }
    assert_eq!(processes(&rig.node, "buildkitd"), builders);
    assert_ne!(rig.find("kept"), "");
    assert_ne!(rig.ok("docker images --quiet moby/buildkit"), "");
}

#[test]
#[ignore = "needs root"]
fn builder_stops_only_when_idle_and_keeps_its_cache() {
    let rig = Rig::start(&["--builder-idle-timeout", "2s"]);
    rig.project("RUN sleep 6; cat /proc/sys/kernel/random/uuid >/out");
    assert!(processes(&rig.node, "buildkitd").is_empty());
    rig.ok("docker build -t first .");

    until_ended(&rig.node, "buildkitd");

    rig.ok("docker build -t second .");
    assert_eq!(rig.result("first"), rig.result("second"));
}

/// Calls `interrupt` with the client during a step of each kind of build.
fn leaves_nothing(interrupt: impl Fn(&Node, Stream)) {
    let rig = Rig::start(&["--builder-idle-timeout", "5s"]);
    let sleep = format!("sleep 9{:08}", rig.node.pid());
    let step = || pids().find(|&pid| proc_file(pid, "cmdline").contains(&sleep));
    let images = rig.ok("docker images --all --quiet");
    rig.project(&format!("RUN touch /half\nRUN {sleep}"));

    for line in BUILDS {
        let client = Stream::start(rig.command(line));
        until("the step runs", || step().ok_or_else(|| line.to_owned()));

        interrupt(&rig.node, client);

        until("the step ends", || step().map_or(Ok(()), |pid| Err(format!("{line}: {pid}"))));
        until_ended(&rig.node, "buildctl");
        until_ended(&rig.node, "buildkitd");
        assert_eq!(rig.ok("docker images --all --quiet"), images, "{line}");
    }
    rig.project("RUN echo whole >/out");
    rig.ok(BUILDS[0]);
    assert_eq!(rig.result("shop-app"), "whole");
}

#[test]
#[ignore = "needs root"]
fn killed_client_leaves_no_process_and_no_image() {
    leaves_nothing(|_, client| drop(client));
}

#[test]
#[ignore = "needs root"]
fn killed_builder_leaves_no_process_and_no_image() {
    leaves_nothing(|node, client| {
        processes(node, "buildkitd").into_iter().for_each(Process::kill);
        assert!(!client.ended().success());
    });
}

#[test]
#[ignore = "needs root"]
fn killed_daemon_leaves_no_process_and_no_image() {
    leaves_nothing(|node, client| {
        node.kill_daemon();
        assert!(!client.ended().success());
        node.start_daemon();
        until("the manager serves", || {
            let ran = node.swarm(&["service", "ls"]);
            if ran.code == Some(0) { Ok(()) } else { Err(ran.to_string()) }
        });
    });
}

#[test]
#[ignore = "needs root"]
fn cache_of_a_stopped_builder_is_counted_and_pruned() {
    let rig = Rig::start(&["--builder-idle-timeout", "2s"]);
    rig.project(&format!("{}\nRUN echo built >/out", fill_cache("filler")));

    // buildx prunes through `/grpc`, and the classic command by `POST /build/prune`.
    for (build, client) in [(BUILDS[0], "docker"), (BUILDS[2], "classic")] {
        rig.ok(build);
        until_ended(&rig.node, "buildkitd");
        assert!(cache_bytes(&rig) >= 16 * MIB, "{build}");

        rig.ok(&format!("{client} builder prune --all --force"));

        assert!(cache_bytes(&rig) < MIB, "{client}");
        assert_eq!(rig.find("filler"), "");
        assert_eq!(rig.result("shop-app"), "built");
    }
}

#[test]
#[ignore = "needs root"]
fn cache_shrinks_to_its_limit() {
    let rig = Rig::start(&["--build-cache-limit", "40m", "--builder-idle-timeout", "5s"]);

    for (number, line) in BUILDS.iter().enumerate() {
        rig.project(&fill_cache(&format!("filler{number}")));
        rig.ok(line);
        assert!(number > 0 || !rig.find("filler0").is_empty());
    }

    until("at most two of three files are left", || {
        let found = rig.find("filler?");
        if found.lines().count() <= 2 { Ok(()) } else { Err(found) }
    });
}

#[test]
#[ignore = "needs root"]
fn archive_of_a_context_writes_nothing_outside_it() {
    let rig = Rig::start(&[]);
    let outside = rig.dir.path().to_str().unwrap();
    let climb = format!("{}{outside}/escaped", "../".repeat(12));

    for name in ["link/escaped", climb.as_str()] {
        let mut archive = tar::Builder::new(Vec::new());
        let mut link = tar::Header::new_gnu();
        link.set_entry_type(tar::EntryType::Symlink);
        link.set_mode(0o777);
        link.set_uid(0);
        link.set_gid(0);
        link.set_size(0);
        archive.append_link(&mut link, "link", outside).unwrap();
        for path in ["Dockerfile", name] {
            let mut header = tar::Header::new_gnu();
            let text = "FROM busybox:test\n";
            // `set_path` refuses `..`.
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            header.set_size(text.len() as u64);
            header.set_cksum();
            archive.append(&header, text.as_bytes()).unwrap();
        }
        let body = archive.into_inner().unwrap();
        let head = format!("POST /build HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());

        let answer = rig.api().send(&[head.into_bytes(), body].concat());

        assert!(!rig.dir.path().join("escaped").exists(), "{name}: {}", answer.head);
    }
    rig.project("RUN true");
    rig.ok(BUILDS[1]);
}
