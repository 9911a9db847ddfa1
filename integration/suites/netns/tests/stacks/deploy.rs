//! `swarm stack deploy` changes only what differs, and reports services that cannot run.

use netns_test::Cluster;
use node_test::{Stream, until};

use crate::files::Folder;

const FIRST: &str = "
services:
  web:
    image: busybox:test
    command: sleep 1000000
    networks: [front]
    configs: [motd]
    stop_signal: SIGKILL
    ports: ['8001:80']
    deploy: &quick {update_config: {monitor: 100ms}, rollback_config: {monitor: 100ms}}
  old: {image: 'busybox:test', command: sleep 1000000, deploy: *quick}
  api:
    image: busybox:test
    command: sleep 1000000
    depends_on: {web: {condition: service_started}}
    stop_signal: SIGKILL
    tty: true
    ports: ['8002:80']
    deploy: *quick
networks: {front: }
configs: {motd: {content: hello}}
";

#[test]
#[ignore = "needs root"]
fn deploy_writes_only_changed_objects() {
    let cluster = Cluster::up(1);
    cluster.load_image();
    let folder = Folder::new(&cluster, "m1");
    folder.write("a.yaml", FIRST);
    let deploy = ["stack", "deploy", "-c", "a.yaml"];

    let first = folder.swarm(&[&deploy[..], &["--detach=false", "s"]].concat());
    let created = [
        "Creating network s_default",
        "Creating network s_front",
        "Creating config s_motd",
        "Creating service s_api",
        "Creating service s_old",
        "Creating service s_web",
    ];
    let mut lines: Vec<&str> = first.ok().lines().collect();
    lines[..2].sort_unstable();
    assert_eq!(lines, created);
    // The file names no number of replicas.
    let _ = folder.swarm(&["service", "scale", "--detach", "s_api=2"]).ok();
    assert_eq!(folder.swarm(&[&deploy[..], &["s"]].concat()).ok(), "");
    assert_eq!(folder.swarm(&["stack", "ls", "--format", "{{.Name}} {{.Services}}"]).ok(), "s 3");

    folder.write(
        "a.yaml",
        &FIRST.replace(
            "  old: {image: 'busybox:test', command: sleep 1000000, deploy: *quick}\n",
            "",
        ),
    );
    folder.write("b.yaml", "services: {web: {environment: {A: 1}}}");
    let second = [&deploy[..], &["-c", "b.yaml", "--prune", "--detach=false", "s"]].concat();
    let second = folder.swarm(&second);
    let lines: Vec<&str> = second.ok().lines().collect();
    assert_eq!(lines[0], "Removing service s_old");
    assert!(lines.len() == 2 && lines[1] == "Updating service s_web", "{second}");

    what_happened_is_known(&folder);

    let _ = folder.swarm(&["stack", "rm", "s"]).ok();
    assert!(folder.swarm(&["stack", "ps", "s"]).refusal().contains("nothing found in stack"));
    for kind in ["service", "config"] {
        assert_eq!(folder.swarm(&[kind, "ls", "-q"]).ok(), "", "{kind}");
    }
    assert_eq!(folder.swarm(&["network", "ls", "--format", "{{.Name}}"]).ok(), "ingress");
}

/// After `s_api` was scaled to 2 tasks.
fn what_happened_is_known(folder: &Folder) {
    for (task, line) in [("s_web.1", "one"), ("s_api.2", "two"), ("s_web.1", "three")] {
        let script = format!("echo {line} >/proc/1/fd/1");
        let _ = folder.swarm(&["exec", task, "sh", "-c", &script]).ok();
    }
    until("the logs of all services are merged by time", || {
        let logs = folder.swarm(&["stack", "logs", "--raw", "s"]);
        if logs.ok().lines().eq(["one", "two", "three"]) { Ok(()) } else { Err(logs.to_string()) }
    });
    // `s_api` has a terminal.
    let followed = Stream::start(folder.command(&["stack", "logs", "-f", "s"]));
    let _ = followed.until(&["s_api.2.", "| two"]);
    let _ = folder.swarm(&["exec", "s_web.1", "sh", "-c", "echo four >/proc/1/fd/1"]).ok();
    let _ = followed.until(&["s_web.1.", "| four"]);

    let used = folder.swarm(&["stats", "--no-stream", "--format", "{{.Name}}", "s_api"]);
    let tasks: Vec<&str> = used.ok().lines().map(|name| &name[.."s_api.1".len()]).collect();
    assert_eq!(tasks, ["s_api.1", "s_api.2"], "{used}");

    let history = folder.swarm(&["history", "--since", "1d", "s_api"]);
    let lines: Vec<&str> = history.ok().lines().collect();
    assert!(lines[0].ends_with(" by root on m1"), "{history}");
    assert_eq!(lines[1..3], ["  service s_api: updated", "    replicas: 1 -> 2"]);
    assert!(lines.contains(&"  service s_api: created"), "{history}");
    let of_stack = folder.swarm(&["history", "s"]);
    assert!(of_stack.stderr.contains("use `swarm history --stack s`"), "{of_stack}");
    let deploys = of_stack.follow("history --stack", |words| folder.swarm(words));
    assert!(deploys.ok().contains("stack deploy"), "{deploys}");
    assert_eq!(folder.swarm(&["history", "--stack", "s", "--since", "0s"]).ok(), "");
    let filter = ["--filter", "service=s_api", "--filter", "type=service"];
    let past = [&["events", "--since", "1d", "--until", "0s"], &filter[..]].concat();
    let events = folder.swarm(&past);
    assert_eq!(events.ok().lines().count(), 2, "{events}");
    assert!(events.stdout.contains("replicas.new=2, replicas.old=1"), "{events}");
}

#[test]
#[ignore = "needs root"]
fn a_config_with_new_content_rolls_out_and_back() {
    let cluster = Cluster::up(0);
    cluster.load_image();
    let folder = Folder::new(&cluster, "m1");
    let deploy = |flag: &str| folder.swarm(&["stack", "deploy", "-c", "a.yaml", flag, "s"]);
    let read_motd = || folder.swarm(&["exec", "s_web.1", "cat", "/motd"]).ok().to_owned();
    folder.write("a.yaml", FIRST);
    let _ = deploy("--detach=false").ok();

    // The services also exchange their ports.
    let second = FIRST.replace("hello", "bye").replace("8001", "8000");
    folder.write("a.yaml", &second.replace("8002", "8001").replace("8000", "8002"));
    let planned = deploy("--dry-run");
    for line in [
        "config s_motd: updated",
        "  data of config s_motd: changed",
        "  tasks replaced: s_web.1",
        "service s_old: untouched",
    ] {
        assert!(planned.stdout.lines().any(|it| it == line), "{line}: {planned}");
    }
    assert_eq!((planned.code, read_motd().as_str()), (Some(2), "hello"));
    let _ = deploy("--detach=false").ok();
    assert_eq!((deploy("--dry-run").code, read_motd().as_str()), (Some(0), "bye"));

    let back = folder.swarm(&["stack", "rollback", "--detach=false", "s"]);
    assert!(back.ok().contains("Updating config s_motd"), "{back}");
    folder.write("a.yaml", FIRST);
    assert_eq!((deploy("--dry-run").code, read_motd().as_str()), (Some(0), "hello"));

    folder.write("motd", "later");
    let rotated = folder.swarm(&["config", "rotate", "s_motd", "motd"]);
    assert_eq!((rotated.ok(), read_motd().as_str()), ("s_web", "later"));
    let history = folder.swarm(&["history", "--format", "{{.Command}}", "--stack", "s"]);
    let commands = ["config rotate", "stack rollback", "stack deploy", "stack deploy"];
    assert_eq!(history.ok().lines().collect::<Vec<_>>(), commands);
    let history = folder.swarm(&["history", "--stack", "s"]);
    assert!(history.ok().contains("stack rollback by root on m1"), "{history}");

    old_versions_go(&folder);

    let _ = folder.swarm(&["config", "create", "page", "motd"]).ok();
    folder.write("a.yaml", &FIRST.replace("content: hello", "name: page, content: hello"));
    let refused = deploy("--detach=false");
    let why = "config page has different content and is not part of this stack";
    assert!(refused.refusal().contains(why), "{refused}");

    let text =
        "services: {a: {image: 'busybox:test', logging: {driver: fluentd}, deploy: {replicas: 0}}}";
    folder.write("a.yaml", text);
    let refused = deploy("--detach");
    assert!(refused.refusal().contains("LogDriver"), "{refused}");
    let rest = deploy("--ignore-unsupported");
    assert!(
        rest.ok().contains("Creating service s_a") && rest.stderr.contains("LogDriver"),
        "{rest}"
    );

    // Together they exceed one entry of the log.
    let mut text =
        "services: {a: {image: 'busybox:test', deploy: {replicas: 0}}}\nconfigs:\n".to_owned();
    for name in ["b", "c", "d", "e", "f"] {
        folder.write(name, &name.repeat(480_000));
        text += &format!("  {name}: {{file: {name}}}\n");
    }
    folder.write("a.yaml", &text);
    assert_eq!(deploy("--prune").ok().matches("Creating config").count(), 5);
    assert_eq!(deploy("--dry-run").code, Some(0));
}

/// After `s_motd` was rotated.
fn old_versions_go(folder: &Folder) {
    let names = |kind| folder.swarm(&[kind, "ls", "--format", "{{.Name}}"]).ok().to_owned();
    let state = ["service", "inspect", "--format", "{{.UpdateStatus.State}}", "s_web"];
    until("the update has completed", || match folder.swarm(&state) {
        state if state.ok() == "completed" => Ok(()),
        state => Err(state.to_string()),
    });
    assert!(names("config").contains("s_motd.v"));
    let without = FIRST.replace("configs: [motd]", "");
    folder.write("a.yaml", &without.replace("configs: {motd: {content: hello}}", ""));
    let _ = folder.swarm(&["stack", "deploy", "-c", "a.yaml", "s"]).ok();
    // The revisions hold their versions for a rollback.
    let held = folder.swarm(&["config", "rm", "s_motd.v2"]);
    assert_eq!(held.code, Some(1), "{held}");
    let _ = held.follow("stack forget", |words| folder.swarm(words)).ok();
    let _ = folder.swarm(&["stack", "deploy", "-c", "a.yaml", "s"]).ok();
    assert_eq!(names("config"), "s_motd");

    let _ = folder.swarm(&["secret", "create", "key", "motd"]).ok();
    let create = ["service", "create", "--detach", "--name", "idle", "--replicas", "0"];
    let _ = folder.swarm(&[&create[..], &["--secret", "key", "busybox:test"]].concat()).ok();
    let _ = folder.swarm(&["secret", "rotate", "--detach", "key", "a.yaml"]).ok();
    let _ = folder.swarm(&["service", "rm", "idle"]).ok();
    // The deploy of a stack leaves the versions of other objects alone.
    let _ = folder.swarm(&["stack", "deploy", "--detach", "-c", "a.yaml", "s"]).ok();
    assert_eq!(names("secret"), "key\nkey.v1");
    let _ = folder.swarm(&["secret", "rm", "key"]).ok();
    assert_eq!(names("secret"), "");
}

#[test]
#[ignore = "needs root"]
fn a_service_that_cannot_run_ends_the_wait_with_its_reason() {
    let cluster = Cluster::up(0);
    cluster.load_image();
    let folder = Folder::new(&cluster, "m1");
    let with = |command: &str| {
        format!(
            "services: {{web: {{image: 'busybox:test', command: {command}, deploy: {{update_config:
             {{monitor: 2s, failure_action: rollback}}, restart_policy: {{delay: 100ms}}}}}}}}"
        )
    };

    folder.write("compose.yaml", &with("sh -c 'exit 3'"));
    let failed = folder.swarm(&["up", "-p", "s"]);
    assert!(failed.refusal().contains("service s_web: a task failed 10 times: "), "{failed}");
    assert!(failed.refusal().contains("non-zero exit (3)"), "{failed}");
    let doctor = folder.swarm(&["doctor"]);
    let status = doctor.follow("stack status", |words| folder.swarm(words));
    assert!(status.refusal().contains("stays in place"), "{status}");
    let _ = status.follow("s_web", |words| folder.swarm(words)).ok();

    folder.write("compose.yaml", &with("sleep 1000000"));
    let _ = folder.swarm(&["up", "-p", "s"]).ok();
    folder.write("compose.yaml", &with("sh -c 'exit 4'"));
    let back = folder.swarm(&["up", "-p", "s"]);
    assert!(
        back.refusal().contains("service s_web: a task failed once: non-zero exit (4)"),
        "{back}"
    );
    assert!(back.refusal().ends_with("was rolled back: see `swarm service logs s_web`"), "{back}");
    assert_eq!(folder.swarm(&["stack", "status", "--wait", "s"]).code, Some(1));
    let _ = back.follow("service logs", |words| folder.swarm(words)).ok();
    let again = folder.swarm(&["stack", "rollback", "s"]);
    assert!(again.ok().is_empty() && again.stderr.contains("already runs revision 2"), "{again}");
    let revisions = again.follow("stack status --all", |words| folder.swarm(words));
    assert_eq!(revisions.ok().lines().count(), 4, "a header and three revisions: {revisions}");
    let _ = folder.swarm(&["down", "-p", "s"]).ok();

    // The first task must fail before the time is over, and stay the last one.
    let mut seconds = 1;
    let (error, late) = until("the wait ends after a task has failed", || {
        seconds *= 2;
        let name = format!("loop{seconds}");
        let limit = format!("{seconds}s");
        let create = ["service", "create", "--name", &name, "--timeout", &limit];
        let once = ["--restart-delay", "1h", "--update-monitor", "1h"];
        let what = ["busybox:test", "sh", "-c", "echo no database; exit 5"];
        let late = folder.swarm(&[&create[..], &once, &what].concat());
        let error = late.refusal().split_once(&format!("not all tasks run after {limit}"));
        let error = error.map(|it| it.1.to_owned()).filter(|it| it.contains("non-zero exit (5)"));
        error.map(|error| (error, late.to_string())).ok_or_else(|| late.to_string())
    });
    assert!(error.ends_with("Its last output:\n  no database"), "{late}");
}

#[test]
#[ignore = "needs root"]
fn a_job_completes_before_a_service_that_waits_for_it_and_a_schedule_is_not_waited_for() {
    let cluster = Cluster::up(0);
    cluster.load_image();
    let folder = Folder::new(&cluster, "m1");
    let text = "
services:
  api:
    image: busybox:test
    command: sleep 1000000
    depends_on: {migrate: {condition: service_completed_successfully}}
    restart: always
  migrate: {image: 'busybox:test', command: 'true', deploy: {mode: replicated-job, replicas: 2}}
  nightly:
    image: busybox:test
    command: 'true'
    deploy: {mode: replicated-job, labels: {swarm.schedule: 0 3 * * *}}
";
    folder.write("compose.yaml", text);

    for runs in [2, 4] {
        let _ = folder.swarm(&["up", "-p", "s"]).ok();

        let listed = folder.swarm(&["service", "ls", "--format", "{{.Name}} {{.Replicas}}"]);
        let expected = "s_api 1/1\ns_migrate 0/2 (2/2 completed)\ns_nightly 0/1 (0/1 completed)";
        assert_eq!(listed.ok(), expected);
        let tasks = folder.swarm(&["service", "ps", "-q", "s_migrate"]);
        assert_eq!(tasks.ok().lines().count(), runs, "{tasks}");
    }

    // The migration of the next release fails, so the old task keeps serving.
    let failing = text.replacen("command: 'true'", "command: 'false', restart: 'no'", 1);
    folder.write("compose.yaml", &failing.replace("sleep 1000000", "sleep 2000000"));
    let failed = folder.swarm(&["up", "-p", "s"]);
    assert!(failed.refusal().contains("service s_migrate: a task failed"), "{failed}");
    let running = ["service", "ps", "-q", "--filter", "desired-state=running", "s_api"];
    let command = folder.swarm(&["exec", folder.swarm(&running).ok(), "cat", "/proc/1/cmdline"]);
    assert!(command.ok().contains("1000000"), "{command}");
}

#[test]
#[ignore = "needs root"]
fn privileged_service_gets_what_its_file_says() {
    let cluster = Cluster::up(1);
    cluster.load_image();
    let folder = Folder::new(&cluster, "m1");
    let text = "services: {a: {image: 'busybox:test', command: sleep 1000000, privileged: true,
        devices: ['/dev/null:/dev/nothing:rw'], pid: host, shm_size: 8mb}}";
    folder.write("a.yaml", text);
    let deploy = ["stack", "deploy", "-c", "a.yaml", "--detach=false", "s"];
    let warned = folder.swarm(&deploy);
    assert_eq!(warned.code, Some(0), "{warned}");
    for setting in ["devices", "pid", "privileged", "shm_size"] {
        assert!(warned.stderr.contains(&format!("a: {setting} takes effect")), "{warned}");
    }
    let inside =
        |script: &str| folder.swarm(&["exec", "s_a.1", "sh", "-c", script]).ok().to_owned();
    assert_eq!(inside("df -k /dev/shm | tail -n 1 | awk '{print $2}'"), "8192");
    let capabilities = inside("grep CapEff /proc/self/status");
    assert!(!capabilities.ends_with("a80425fb"), "only the usual ones: {capabilities}");
    // The node's first process is seen, and its devices are there.
    assert_ne!(inside("cat /proc/1/comm"), "sleep");
    assert_eq!(inside("test -c /dev/kmsg && echo yes"), "yes");
}
