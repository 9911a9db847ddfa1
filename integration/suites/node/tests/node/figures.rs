//! `/metrics`, as Prometheus reads it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::path::Path;

use node_test::{Node, Stream, until};

/// Every sample of the page by its name with labels. Refuses what Prometheus would refuse.
fn samples(node: &Node) -> BTreeMap<String, f64> {
    let page = node.page(9300, "/metrics").unwrap();
    let (head, body) = page.split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.0 200") && head.contains("version=0.0.4"), "{head}");
    let mut helped = BTreeSet::new();
    let mut typed = BTreeMap::new();
    let mut samples = BTreeMap::new();
    for line in body.lines() {
        if let Some(help) = line.strip_prefix("# HELP ") {
            let (name, text) = help.split_once(' ').unwrap();
            assert!(helped.insert(name) && !text.is_empty(), "{line}");
        } else if let Some(kind) = line.strip_prefix("# TYPE ") {
            let (name, kind) = kind.split_once(' ').unwrap();
            assert!(["gauge", "counter", "histogram"].contains(&kind), "{line}");
            assert_eq!(kind == "counter", name.ends_with("_total"), "{line}");
            assert!(helped.contains(name) && typed.insert(name, kind).is_none(), "{line}");
        } else {
            let (series, value) = line.rsplit_once(' ').unwrap();
            let name = series.split('{').next().unwrap();
            let part = ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end));
            let family = part.filter(|of| typed.get(of) == Some(&"histogram")).unwrap_or(name);
            assert!(family.starts_with("swarm_") && typed.contains_key(family), "{line}");
            let value = value.parse().unwrap();
            assert_eq!(samples.insert(series.to_owned(), value), None, "{line}");
        }
    }
    samples
}

#[test]
#[ignore = "needs root"]
fn manager_exports_prometheus_metrics() {
    let node = Node::ready_with(&["--metrics-addr", "127.0.0.1:9300"]);
    let before = samples(&node);
    for (counter, outcomes) in [
        ("swarm_dispatcher_reports_total", ["committed", "refused", "failed"]),
        ("swarm_scheduler_decisions_total", ["applied", "refused", "unknown"]),
    ] {
        for outcome in outcomes {
            let series = format!("{counter}{{outcome=\"{outcome}\"}}");
            assert!(before.contains_key(&series), "{series} is not in {before:?}");
        }
    }
    let mount = "source=data,target=/data,volume-label=swarm.volume.scope=single,\
                 volume-label=swarm.volume.shared=true";
    node.serve(
        "web",
        &["--replicas", "2", "--network", "host", "--mount", mount],
        &["sleep", "100000"],
    );
    let _ = node.running("web", 2);
    // The metrics of jobs need a schedule and a run that has ended.
    let job =
        ["service", "create", "--name", "job", "--schedule", "0 0 29 2 *", "--network", "host"];
    let _ = node.swarm(&[&job[..], &["busybox:test", "true"]].concat()).ok();
    let _ = node.swarm(&["service", "run", "job"]).ok();
    // The metrics of backups need a volume and a repository.
    let folder = tempfile::tempdir().unwrap();
    let repository = folder.path().to_str().unwrap();
    let env_file = folder.path().join("env");
    // The state of a deployment needs a stack.
    let compose = folder.path().join("compose.yaml");
    let text = "services: {idle: {image: 'busybox:test', deploy: {replicas: 0}}}";
    std::fs::write(&compose, text).unwrap();
    let _ = node.swarm(&["stack", "deploy", "-c", compose.to_str().unwrap(), "shop"]).ok();
    std::fs::write(&env_file, "RESTIC_PASSWORD=secret").unwrap();
    let _ = node.swarm(&["secret", "create", "env", env_file.to_str().unwrap()]).ok();
    let _ =
        node.swarm(&["update", "--backup-repository", repository, "--backup-secret", "env"]).ok();

    let grown = |names: &[&str]| {
        let now = samples(&node);
        let value = |of: &BTreeMap<String, f64>, name: &str| of.get(name).copied().unwrap_or(0.0);
        let still: Vec<_> =
            names.iter().filter(|name| value(&now, name) <= value(&before, name)).collect();
        if still.is_empty() { Ok(now) } else { Err(format!("{still:?} in {now:?}")) }
    };
    let now = until("everything is counted", || {
        grown(&[
            "swarm_raft_commit_seconds_count",
            "swarm_raft_commit_seconds_bucket{le=\"+Inf\"}",
            "swarm_raft_commit_seconds_sum",
            "swarm_raft_log_sync_seconds_count",
            "swarm_scheduler_round_seconds_count",
            "swarm_scheduler_decisions_total{outcome=\"applied\"}",
            "swarm_dispatcher_heartbeats_total",
            "swarm_dispatcher_assignments_total",
            "swarm_dispatcher_reports_total{outcome=\"committed\"}",
            "swarm_objects{kind=\"service\"}",
            "swarm_deployment_state{stack=\"shop\",state=\"completed\"}",
            "swarm_job_last_success_timestamp_seconds{stack=\"\",service=\"job\"}",
            "swarm_tasks{state=\"running\"}",
        ])
    });

    let of_task = "{stack=\"\",service=\"web\",task=\"web.2\"}";
    assert!(now[&format!("swarm_task_memory_bytes{of_task}")] > 0.0);
    assert_eq!(now[&format!("swarm_task_restarts_total{of_task}")], 0.0);
    assert!(now["swarm_certificate_expiry_timestamp_seconds{certificate=\"root\"}"] > 1.8e9);
    assert_eq!(now["swarm_raft_quorum"], 1.0);
    texts_name_metrics(&now);
    let no_backup = "{kind=\"no_backup\",severity=\"warning\",stack=\"\",object=\"data\"}";
    assert_eq!(now[&format!("swarm_problem{no_backup}")], 1.0);
    assert_eq!(now["swarm_dispatcher_sessions"], 1.0);
    assert!(now["swarm_dispatcher_reports_queued"] >= 0.0);
    assert_eq!(now["swarm_raft_leader_changes_total"], 1.0);
    assert_eq!(now["swarm_raft_leader"], 1.0);
    assert!(now["swarm_raft_commit_seconds_sum"] < 60.0);
}

#[test]
#[ignore = "needs root"]
fn restarts_and_kills_for_lack_of_memory_are_counted_by_task() {
    let node = Node::ready_with(&["--metrics-addr", "127.0.0.1:9300"]);
    let flags = [
        "--network",
        "host",
        "--limit-memory",
        "16M",
        "--label",
        "com.docker.stack.namespace=shop",
    ];
    node.serve("shop_greedy", &flags, &["dd", "if=/dev/zero", "of=/dev/null", "bs=64M"]);

    let of_task = "{stack=\"shop\",service=\"shop_greedy\",task=\"shop_greedy.1\"}";
    until("two tasks in its place ran out of memory", || {
        let now = samples(&node);
        let counted = ["swarm_task_restarts_total", "swarm_task_oom_kills_total"]
            .map(|name| now.get(&format!("{name}{of_task}")).copied().unwrap_or_default());
        if counted.iter().all(|count| *count >= 2.0) { Ok(()) } else { Err(format!("{counted:?}")) }
    });
}

/// Each metric is in the documentation, and each that alerts and dashboard use exists.
fn texts_name_metrics(samples: &BTreeMap<String, f64>) {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs");
    let read = |file: &str| std::fs::read_to_string(docs.join(file)).unwrap();
    let names: BTreeSet<&str> = samples.keys().filter_map(|it| it.split('{').next()).collect();

    let documented = read("reference/metrics.md");
    for name in &names {
        let histogram = ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end));
        let name = histogram.unwrap_or(name).strip_prefix("swarm_").unwrap();
        let forms = [format!("`{name}`"), format!("`{name}{{")];
        assert!(forms.iter().any(|form| documented.contains(form)), "{name} is not in metrics.md");
    }
    for file in ["examples/monitoring/rules.yml", "examples/monitoring/dashboard.json"] {
        let text = read(file);
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        for name in words.filter(|word| word.starts_with("swarm_")) {
            assert!(names.contains(name), "{file} uses {name}, which is not in {names:?}");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn metrics_reflect_role_change() {
    let node = Node::start_with(&["--metrics-addr", "127.0.0.1:9300"]);
    let answers = |head: &str| {
        let page = node.page(9300, "/metrics").map_err(|error| error.to_string())?;
        if page.starts_with(head) { Ok(page) } else { Err(page) }
    };

    let _ = until("the page is there", || answers("HTTP/1.0 200"));

    // A manager that takes the connection and never answers.
    let silent = node.netns().run(|| TcpListener::bind("127.0.0.1:9301")).unwrap();
    let token = format!("SWMTKN-1-{}-{}", "0".repeat(50), "0".repeat(25));
    let joins = Stream::start(node.command(&["join", "--token", &token, "127.0.0.1:9301"]));
    let page = until("it waits to be let in", || answers("HTTP/1.0 503"));

    assert!(page.ends_with("changing its role or cluster: try again in a few seconds\n"), "{page}");
    drop(silent);
    let _ = until("it was not let in", || answers("HTTP/1.0 200"));
    drop(joins);
}
