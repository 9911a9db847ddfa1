//! A task that cannot go on says why, and harms neither the daemon nor other tasks.

use std::fs;

use node_test::{Node, until};

const SERVER: [&str; 2] = ["httpd", "-f"];

#[test]
#[ignore = "needs root"]
fn retried_error_shows_in_the_task_until_the_step_succeeds() {
    let node = Node::ready();
    // The task's lease cannot be written.
    let leases = node.dir().join("state/net/leases");
    fs::remove_dir_all(&leases).unwrap();
    fs::write(&leases, "").unwrap();

    node.serve("web", &[], &SERVER);

    let stuck = node.history_when("the task shows its error", "web", |rows| {
        rows.iter().any(|it| it.current == "Preparing" && it.error.contains("Not a directory"))
    });
    fs::remove_file(&leases).unwrap();
    fs::create_dir(&leases).unwrap();
    let running = &node.running("web", 1)[0];
    assert_eq!((&running.id, running.error.as_str()), (&stuck[0].id, ""));
}

#[test]
#[ignore = "needs root"]
fn story_daemon_starts_despite_broken_links_and_records_of_containers() {
    let node = Node::ready();
    node.serve("broken", &[], &SERVER);
    let _ = node.running("broken", 1);
    let links = node.netns().run(|| fs::read_to_string("/proc/thread-self/net/dev")).unwrap();
    let mut names = links.lines().filter_map(|it| it.trim().split(':').next());
    let port =
        names.find(|it| it.starts_with("sw") && !it.contains('-') && it.len() == 15).unwrap();
    node.kill_daemon();
    // No bridge takes another bridge as its port.
    node.netns().ip(&format!("link delete {port}"));
    node.netns().ip(&format!("link add {port} type bridge"));
    fs::write(node.dir().join("state/net/leases/torn"), [0xff]).unwrap();
    fs::create_dir(node.dir().join("state/containers/unreadable")).unwrap();

    node.start_daemon();

    node.serve("web", &["-p", "8080:80"], &SERVER);
    until("another service answers", || node.page(8080, "/").map_err(|it| it.to_string()));
    assert!(node.log().contains("cannot repair the link"), "{}", node.log());
}
