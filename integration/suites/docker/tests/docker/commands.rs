//! The stock command line on a cluster of two nodes.

use docker_test::Docker;
use netns_test::Cluster;
use node_test::{Stream, until};
use serde_json::{Value, json};
use testbed::{Format, Layers};

#[test]
#[ignore = "needs root"]
fn story_docker_cli_drives_service_lifecycle() {
    let cluster = Cluster::up(1);
    cluster.load_image();
    let docker = Docker::at(&cluster.dir().join("m1/run/docker.sock"));

    a_tag_of_the_manager_runs_on_the_worker(&cluster);
    about_the_node(&docker);
    objects(&docker);
    a_job(&docker);
    a_service(&docker);
    its_containers(&docker);
    a_failing_check(&docker);
    a_stuck_replica(&docker);
    detached_commands(&docker);
    let worker = Docker::at(&cluster.dir().join("w1/run/docker.sock"));
    a_worker(&worker);
    an_update(&docker);
    long_and_incomplete_lines(&docker);
    the_end(&docker);
    a_container_reaches_a_service(&docker, &worker);
    a_promotion(&docker, &worker);
}

/// Docker's clients store no digest for an image that is in no registry.
fn a_tag_of_the_manager_runs_on_the_worker(cluster: &Cluster) {
    let archive = cluster.dir().join("image.tar");
    std::fs::write(&archive, testbed::busybox_archive(Format::DockerArchive, Layers::Plain))
        .unwrap();
    let _ = cluster
        .swarm("m1", &["image", "load", "--name", "site:1", "-i", archive.to_str().unwrap()])
        .ok();
    let create = "service create --name site --no-resolve-image --mode replicated-job --network host \
                  --constraint node.role==worker site:1 true";

    let created = cluster.swarm("m1", &create.split(' ').collect::<Vec<_>>());

    assert_eq!(created.code, Some(0), "{created}");
    let _ = cluster.swarm("m1", &["service", "rm", "site"]).ok();
}

fn about_the_node(docker: &Docker) {
    let version =
        docker.run(&["version", "--format", "{{.Server.APIVersion}} {{.Server.Version}}"]);
    assert_eq!(version.ok(), "1.52 29.0.0");
    let info = docker.run(&["info", "--format", "{{.Swarm.LocalNodeState}} {{.Swarm.Nodes}}"]);
    assert_eq!(info.ok(), "active 2");
    let nodes = docker.run(&["node", "ls"]);
    assert_eq!(nodes.rows().len(), 2, "{nodes}");
    assert!(nodes.ok().contains("Leader"), "{nodes}");
    let own = docker.run(&["node", "inspect", "self", "--format", "{{.Description.Hostname}}"]);
    assert_eq!(own.ok(), "m1");
}

/// Everything beside services: made, listed, shown and removed.
fn objects(docker: &Docker) {
    let file = std::env::temp_dir().join(format!("docker-test-{}", std::process::id()));
    std::fs::write(&file, "content").unwrap();
    for (kind, format) in [("secret", "{{.Spec.Name}}"), ("config", "{{.Spec.Name}}")] {
        let made = docker.run(&[kind, "create", "--label", "a=b", "thing", file.to_str().unwrap()]);
        assert_eq!(made.ok().len(), 25, "{made}");
        let listed = docker.run(&[kind, "ls", "--filter", "label=a", "--format", "{{.Name}}"]);
        assert_eq!(listed.ok(), "thing");
        assert_eq!(docker.run(&[kind, "inspect", "thing", "--format", format]).ok(), "thing");
        assert_eq!(docker.run(&[kind, "rm", "thing"]).ok(), "thing");
    }
    std::fs::remove_file(&file).unwrap();

    let made = docker.run(&["network", "create", "--driver", "overlay", "--attachable", "back"]);
    assert_eq!(made.ok().len(), 25, "{made}");
    let inspected = ["network", "inspect", "back", "--format", "{{.Scope}} {{.Attachable}}"];
    assert_eq!(docker.run(&inspected).ok(), "swarm true");
    let is_listed =
        |is_unused| dangling(docker, "network", is_unused).lines().any(|it| it == "back");
    assert!(is_listed(true) && !is_listed(false));
    assert_eq!(docker.run(&["network", "rm", "back"]).ok(), "back");

    assert_eq!(docker.run(&["volume", "create", "data"]).ok(), "data");
    assert_eq!(docker.run(&["volume", "ls", "--quiet"]).ok(), "data");
    assert_eq!(dangling(docker, "volume", true), "data");
    assert_eq!(docker.run(&["images", "--quiet", "--filter", "dangling=true"]).ok(), "");
    let create = ["service", "create", "--detach", "--quiet", "--name", "near", "--replicas", "0"];
    let made = docker.run(&[&create[..], &["--network", "host", "busybox:test"]].concat());
    assert_eq!(made.ok().len(), 25, "{made}");
    let networks = "{{range .Spec.TaskTemplate.Networks}}{{.Target}}{{end}}";
    assert_eq!(docker.run(&["service", "inspect", "near", "--format", networks]).ok(), "host");
    assert_eq!(docker.run(&["service", "rm", "near"]).ok(), "near");

    let usage = docker.run(&["system", "df", "--format", "{{.Type}} {{.TotalCount}} {{.Active}}"]);
    assert!(usage.ok().contains("Local Volumes 1 0"), "{usage}");
    assert_eq!(docker.run(&["volume", "rm", "data"]).ok(), "data");
    let _ = docker.run(&["system", "prune", "--force", "--filter", "until=24h"]).ok();
}

/// A worker shows its own containers, and says where to ask for the rest.
fn a_worker(docker: &Docker) {
    let listed = docker.run(&["ps", "--format", "{{.Names}}"]);
    let name = listed.ok().lines().next().unwrap_or_default().to_owned();
    assert!(name.starts_with("web."), "{listed}");
    assert_eq!(docker.run(&["exec", &name, "echo", "hi"]).ok(), "hi");
    assert_eq!(docker.run(&["logs", &name]).ok(), "begun 1");
    let refused = docker.run(&["service", "ls"]);
    assert!(refused.refusal().contains("not a swarm manager"), "{refused}");

    let _ = docker.run(&["commit", &name, "spare:1"]).ok();
    let pruned = docker.run(&["system", "prune", "--all", "--force"]);
    assert!(pruned.ok().contains("spare:1"), "{pruned}");
    assert!(pruned.ok().contains("Total reclaimed space"), "{pruned}");
}

/// The command line returns when it has seen each slot complete.
fn a_job(docker: &Docker) {
    let create = ["service", "create", "--name", "job", "--mode", "replicated-job"];
    let created = docker.run(&[&create[..], &["--replicas", "2", "busybox:test", "true"]].concat());
    assert!(created.ok().contains("job complete"), "{created}");
    let _ = docker.run(&["service", "update", "--force", "job"]).ok();

    let listed = docker.run(&["service", "ls", "--format", "{{.Mode}} {{.Replicas}}"]);
    assert_eq!(listed.ok(), "replicated job 0/2 (2/2 completed)");
    let iteration = "{{.JobStatus.JobIteration.Index}}";
    assert_eq!(docker.run(&["service", "inspect", "job", "--format", iteration]).ok(), "1");
    assert_eq!(docker.run(&["service", "rm", "job"]).ok(), "job");
}

fn a_service(docker: &Docker) {
    let create = ["service", "create", "--quiet", "--name", "web", "--replicas", "2"];
    let rest = ["--env", "A=1", "--update-monitor", "1s", "--stop-grace-period", "1s"];
    let what = ["busybox:test", "sh", "-c", "echo begun $A; sleep 100000"];
    let created = docker.run(&[&create[..], &rest[..], &what[..]].concat());
    assert_eq!(created.ok().len(), 25, "{created}");

    let listed = docker.run(&["service", "ls", "--format", "{{.Name}} {{.Mode}} {{.Replicas}}"]);
    assert_eq!(listed.ok(), "web replicated 2/2");
    let tasks = docker.run(&["service", "ps", "web", "--format", "{{.Name}} {{.DesiredState}}"]);
    assert_eq!(tasks.ok(), "web.1 Running\nweb.2 Running");
    let logs = docker.run(&["service", "logs", "--raw", "web"]);
    assert_eq!(logs.ok(), "begun 1\nbegun 1");
    let labelled = docker.run(&["service", "logs", "web"]);
    assert!(labelled.ok().contains("web.1.") && labelled.ok().contains("| begun 1"), "{labelled}");
}

fn its_containers(docker: &Docker) {
    let listed = docker.run(&["ps", "--no-trunc", "--format", "{{.ID}} {{.Names}} {{.Status}}"]);
    let row: Vec<&str> = listed.ok().lines().next().unwrap_or_default().split(' ').collect();
    let [id, name, up, ..] = row[..] else { panic!("{listed}") };
    assert_eq!((id.len(), up), (64, "Up"), "{listed}");
    let with = |filter: &str| docker.run(&["ps", "--no-trunc", "--quiet", "--filter", filter]);
    assert_eq!((with("network=bridge").ok(), with("network=host").ok()), (id, ""));
    for other in ["before", "since"].map(|key| with(&format!("{key}={name}"))) {
        assert_eq!(other.ok(), "");
    }

    let command = docker.run(&["ps", "--no-trunc", "--format", "{{.Command}}"]);
    assert!(command.ok().starts_with("\"sh -c 'echo begun $A; sleep 100000'\""), "{command}");

    let hostname = docker.run(&["exec", name, "hostname"]);
    assert_eq!(hostname.ok(), &id[..12]);
    let code = docker.run(&["exec", &id[..12], "sh", "-c", "echo out; echo err >&2; exit 7"]);
    assert_eq!((code.code, &*code.stdout, &*code.stderr), (Some(7), "out\n", "err\n"));
    // Docker's client takes whole seconds, so only the next one includes this event.
    let past = ["events", "--since", "0", "--until=-1s", "--format", "{{json .}}"];
    let kinds =
        ["event=exec_create", "event=exec_start", "event=exec_die"].map(|it| ["--filter", it]);
    let events = docker.run(&[&past[..], kinds.as_flattened()].concat()).objects();
    let step = |event: &Value| {
        let step = event["Action"].as_str()?.strip_prefix("exec_")?;
        let code = event["Actor"]["Attributes"]["exitCode"].as_str();
        Some(code.map_or_else(|| step.to_owned(), |code| format!("{step} {code}")))
    };
    let steps: Vec<String> = events.iter().filter_map(step).collect();
    let expected = "create: hostname, start: hostname, die 0, create: sh, start: sh, die 7";
    assert_eq!(steps.join(", "), expected);
    assert_eq!(docker.run(&["logs", name]).ok(), "begun 1");
    assert!(docker.run(&["top", name]).ok().contains("sleep 100000"));
    let stats = docker.run(&["stats", "--no-stream", "--format", "{{.Name}} {{.PIDs}}"]);
    assert!(stats.ok().contains(name), "{stats}");
    let inspected = docker.run(&["inspect", name, "--format", "{{.State.Status}}"]);
    assert_eq!(inspected.ok(), "running");
    let renamed = docker.run(&["rename", name, "other"]);
    assert!(renamed.refusal().contains("belongs to service web"), "{renamed}");
    let run = docker.run(&["run", "--rm", "busybox:test", "echo", "no service"]);
    assert_eq!(run.ok(), "no service");
}

/// A container can be looked at before its first successful health check.
fn a_failing_check(docker: &Docker) {
    let create = ["service", "create", "--detach", "--quiet", "--name", "sick"];
    let check = ["--health-cmd", "echo nope; exit 3", "--health-interval", "200ms"];
    let rest = ["--health-retries", "1000", "--constraint", "node.role==manager"];
    let what = ["busybox:test", "sleep", "100000"];
    let _ = docker.run(&[&create[..], &check, &rest, &what].concat()).ok();
    let starting = ["ps", "--filter", "health=starting", "--format", "{{.Names}} {{.Status}}"];
    let name = until("the container runs", || {
        let listed = docker.run(&starting);
        match listed.ok().split_once(' ') {
            Some((name, up)) if up.starts_with("Up ") && up.ends_with("(health: starting)") => {
                Ok(name.to_owned())
            }
            _ => Err(listed.to_string()),
        }
    });

    assert_eq!(docker.run(&["exec", &name, "echo", "in"]).ok(), "in");
    assert!(docker.run(&["top", &name]).ok().contains("sleep 100000"));
    let last =
        "{{.State.Health.Status}}{{range .State.Health.Log}} {{.ExitCode}} {{.Output}}{{end}}";
    until("a probe is shown", || match docker.run(&["inspect", &name, "--format", last]) {
        inspected if inspected.ok().starts_with("starting 3 nope") => Ok(()),
        inspected => Err(inspected.to_string()),
    });
    let task = docker.run(&["service", "ps", "--quiet", "--no-trunc", "sick"]);
    let inspected = docker.run(&["inspect", task.ok(), "--format", "{{.DesiredState}}"]);
    assert_eq!(inspected.ok(), "running", "the task, not its container");
    assert_eq!(docker.run(&["service", "rm", "sick"]).ok(), "sick");
}

/// The service replaces a container that a user ends. Only `docker kill` counts as a restart attempt.
fn a_stuck_replica(docker: &Docker) {
    let create = ["service", "create", "--detach", "--name", "stuck", "--stop-signal", "KILL"];
    let policy = ["--restart-max-attempts", "1", "--restart-delay", "1ms"];
    let host = ["--init", "--ulimit", "nofile=100:200", "--limit-pids", "50"];
    let more = ["--sysctl", "net.core.somaxconn=99", "--mount", "src=kept,dst=/kept"];
    let rest = ["--constraint", "node.role==manager", "busybox:test", "sleep", "100000"];
    let _ = docker.run(&[&create[..], &policy, &host, &more, &rest].concat()).ok();
    let other_than = |old: &str| {
        until("a new container runs", || {
            match docker.run(&["ps", "--filter", "name=stuck", "--format", "{{.Names}}"]) {
                new if new.ok().lines().count() == 1 && new.ok() != old => Ok(new.ok().to_owned()),
                listed => Err(listed.to_string()),
            }
        })
    };
    let mut name = other_than("");
    its_settings(docker, &name);

    for command in [&["restart"][..], &["kill"], &["stop"], &["rm", "--force"]] {
        assert_eq!(docker.run(&[command, &[&name]].concat()).ok(), name);
        let old = name;
        name = other_than(&old);
        assert_eq!(docker.run(&["rm", &old]).ok(), old);
    }
    assert_eq!(docker.run(&["service", "rm", "stuck"]).ok(), "stuck");
    until("only the tasks of web are left", || match docker.ask("GET", "/tasks", "").json() {
        Value::Array(tasks) if tasks.len() == 2 => Ok(()),
        tasks => Err(tasks.to_string()),
    });
}

/// The container of `stuck` is shown with the settings of its service.
fn its_settings(docker: &Docker, name: &str) {
    let inspected = docker.ask("GET", &format!("/containers/{name}/json"), "").json();
    let volume = docker.run(&["volume", "inspect", "kept", "--format", "{{.Mountpoint}}"]);
    for (field, expected) in [
        ("/HostConfig/Init", json!(true)),
        ("/HostConfig/Ulimits", json!([{ "Name": "nofile", "Soft": 100, "Hard": 200 }])),
        ("/HostConfig/PidsLimit", json!(50)),
        ("/HostConfig/Sysctls", json!({ "net.core.somaxconn": "99" })),
        ("/HostConfig/Mounts/0/Source", json!("kept")),
        ("/Config/StopSignal", json!("KILL")),
        ("/Mounts/0/Source", json!(volume.ok())),
    ] {
        assert_eq!(inspected.pointer(field), Some(&expected), "{field}");
    }
    assert_eq!(
        (dangling(docker, "volume", true), dangling(docker, "volume", false)),
        (String::new(), "kept".to_owned())
    );
}

/// Names of the volumes or networks that are unused, or of those in use.
fn dangling(docker: &Docker, kind: &str, is_unused: bool) -> String {
    let filter = format!("dangling={is_unused}");
    docker.run(&[kind, "ls", "--filter", &filter, "--format", "{{.Name}}"]).ok().to_owned()
}

/// The client of `service logs` needs each line in one frame.
fn long_and_incomplete_lines(docker: &Docker) {
    let create = ["service", "create", "--detach", "--name", "talk", "--stop-signal", "KILL"];
    let script = "printf '%040000d\\n' 7; printf panic; sleep 100000";
    let _ = docker.run(&[&create[..], &["busybox:test", "sh", "-c", script]].concat()).ok();

    let followed = Stream::start(docker.command(&["service", "logs", "--follow", "talk"]));

    let _ = followed.until(&["talk.1.", &format!("| {}7", "0".repeat(39_999))]);
    let _ = followed.until(&["talk.1.", "| panic"]);
    assert_eq!(docker.run(&["service", "rm", "talk"]).ok(), "talk");
}

/// Their exit code is known, on this node and on the other one.
fn detached_commands(docker: &Docker) {
    for task in running(docker) {
        let create = format!("/containers/{}/exec", task["ID"].as_str().unwrap());
        let created = docker.ask("POST", &create, r#"{"Cmd":["sh","-c","exit 3"]}"#).json();
        let exec = format!("/exec/{}", created["Id"].as_str().unwrap());
        let started = docker.ask("POST", &format!("{exec}/start"), r#"{"Detach":true}"#);
        assert_eq!(started.status, 200, "{}", started.head);

        let code = until("the command has ended", || {
            let inspected = docker.ask("GET", &format!("{exec}/json"), "").json();
            if inspected["Running"] == false {
                Ok(inspected["ExitCode"].clone())
            } else {
                Err(inspected.to_string())
            }
        });
        assert_eq!(code, 3, "{task}");
    }
}

fn running(docker: &Docker) -> Vec<Value> {
    let listed =
        docker.ask("GET", "/tasks?filters=%7B%22desired-state%22%3A%5B%22running%22%5D%7D", "");
    listed.json().as_array().cloned().unwrap_or_default()
}

/// Clients send the whole spec back. Unchanged parts must not replace tasks.
fn an_update(docker: &Docker) {
    let ids = || running(docker).iter().map(|task| task["ID"].to_string()).collect::<Vec<_>>();
    let before = ids();
    let _ = docker.run(&["service", "scale", "web=3"]).ok();
    let after = ids();
    assert!(before.iter().all(|id| after.contains(id)) && after.len() == 3, "{before:?} {after:?}");

    let update = ["service", "update", "--quiet", "--env-add", "A=2", "--update-parallelism", "0"];
    let _ = docker.run(&[&update[..], &["web"]].concat()).ok();
    let logs = docker.run(&["service", "logs", "--raw", "--tail", "1", "web"]);
    assert!(logs.ok().contains("begun 2"), "{logs}");
    let status = ["service", "inspect", "web", "--format", "{{.UpdateStatus.State}}"];
    assert_eq!(docker.run(&status).ok(), "completed");
    let back = docker.run(&["service", "rollback", "--quiet", "web"]);
    let _ = back.ok();
    // The command ends when the tasks run, which may be before the managers say so.
    until("the rollback is completed", || match docker.run(&status) {
        state if state.ok() == "rollback_completed" => Ok(()),
        state => Err(state.to_string()),
    });
}

fn the_end(docker: &Docker) {
    assert_eq!(docker.run(&["service", "rm", "web"]).ok(), "web");
    until("its tasks are gone", || match docker.ask("GET", "/tasks", "").json() {
        Value::Array(tasks) if tasks.is_empty() => Ok(()),
        tasks => Err(tasks.to_string()),
    });
}

/// A container of the worker joins an attachable network, on which a service of the manager runs.
fn a_container_reaches_a_service(manager: &Docker, worker: &Docker) {
    let overlay = ["network", "create", "--driver", "overlay"];
    let _ = manager.run(&[&overlay[..], &["--attachable", "open"]].concat()).ok();
    let _ = manager.run(&[&overlay[..], &["closed"]].concat()).ok();
    let create = ["service", "create", "--detach", "--name", "api", "--network", "open"];
    let place = ["--constraint", "node.role==manager", "--stop-grace-period", "0s"];
    let serve = ["busybox:test", "httpd", "-f", "-h", "/etc"];
    let _ = manager.run(&[&create[..], &place, &serve].concat()).ok();
    let run = |network: &str| {
        let ask = "for try in $(seq 50); do timeout 2 wget -qO- http://api/passwd && exit; sleep 1; done; exit 1";
        let ask = ["busybox:test", "sh", "-c", ask];
        worker.run(&[&["run", "--rm", "--network", network], &ask[..]].concat())
    };

    assert!(run("open").ok().starts_with("root:"));
    let refused = run("closed");
    assert!(refused.code != Some(0) && refused.stderr.contains("not attachable"), "{refused}");
}

/// The node answers while it becomes a manager.
fn a_promotion(manager: &Docker, worker: &Docker) {
    let _ = manager.run(&["node", "promote", "w1"]).ok();
    until("w1 is a manager", || {
        let info = worker.ask("GET", "/info", "");
        assert_eq!(info.status, 200, "{}", info.head);
        let swarm = info.json()["Swarm"].take();
        if swarm["ControlAvailable"] == true { Ok(()) } else { Err(swarm.to_string()) }
    });
}
