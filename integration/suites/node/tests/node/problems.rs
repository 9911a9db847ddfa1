//! The list of problems, and the commands for alerts.

use std::net::TcpListener;
use std::{fs, thread};

use node_test::{Node, receive_request, until};
use serde_json::Value;

#[test]
#[ignore = "needs root"]
fn story_doctor_lists_broken_services_and_a_test_reaches_the_webhook() {
    let node = Node::ready();
    node.serve("crash", &[], &["sh", "-c", "exit 3"]);
    node.serve("picky", &["--constraint", "node.labels.disk==ssd"], &["sleep", "1000"]);

    until("doctor lists both services", || {
        let doctor = node.swarm(&["doctor"]);
        let problems = ["crash is in a crash loop", "picky runs 0 of 1 tasks: no suitable node"];
        let has_all = problems.iter().all(|it| doctor.stdout.contains(it));
        if has_all && doctor.code == Some(1) { Ok(()) } else { Err(doctor.to_string()) }
    });
    let _ = node.swarm(&["service", "rm", "crash", "picky"]).ok();
    assert!(!node.swarm(&["doctor"]).stdout.contains("service"));

    let listener = node.netns().run(|| TcpListener::bind("127.0.0.1:9400")).unwrap();
    let file = node.dir().join("url").display().to_string();
    fs::write(&file, "http://127.0.0.1:9400/hunter2\n").unwrap();
    let create = || node.swarm(&["alert", "create", "ops", "--url-file", &file]);
    assert_eq!(create().ok(), "ops");
    assert!(create().refusal().contains("alert ops exists"));
    let test = |status: &str| {
        thread::scope(|scope| {
            let request = scope.spawn(|| receive_request(&listener, status));
            (node.swarm(&["alert", "test"]), request.join().unwrap())
        })
    };

    let (passed, (head, body)) = test("200 OK");
    let body: Value = serde_json::from_str(&body).unwrap();
    assert!(passed.ok() == "ops" && head.starts_with("POST /hunter2 "), "{head}");
    assert!(body["text"].as_str().unwrap().starts_with("[ops] TEST"), "{body}");
    assert_eq!(body["text"], body["content"]);

    let (failed, _) = test("404 Not Found");
    let listed = node.swarm(&["alert", "ls"]);
    assert!(failed.refusal().contains("answers 404") && listed.ok().contains("answers 404"));
    let shown = format!("{failed}{listed}{}{}", node.swarm(&["history"]), node.log());
    assert!(!shown.contains("hunter2"), "{shown}");
    let _ = node.swarm(&["alert", "rm", "ops"]).ok();
    assert!(node.swarm(&["alert", "ls"]).rows().is_empty());
}
