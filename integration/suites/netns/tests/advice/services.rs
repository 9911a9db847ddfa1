//! Advice about services, jobs and the settings of the cluster.

use std::fs;

use netns_test::Cluster;
use testbed::{Format, Layers, busybox_archive};

use crate::{CREATE, Rig, SLEEP, advised};

#[test]
#[ignore = "needs root"]
fn advice_about_services_ends_the_problem() {
    Rig::play(
        0,
        &[
            ("run of a service", run_of_a_service),
            ("running job", running_job),
            ("failed job", failed_job),
            ("hanging job", hanging_job),
            ("rollback of a job", rollback_of_a_job),
            ("network for services only", network_for_services_only),
            ("settings of a forced cluster", settings_of_a_forced_cluster),
            ("short disconnect", short_disconnect),
            ("no autolock", no_autolock),
            ("repeated update", repeated_update),
            ("rotation during a pause", rotation_during_a_pause),
            ("repeated rotation", repeated_rotation),
            ("paused job", paused_job),
        ],
    );
}

#[test]
#[ignore = "needs root"]
fn advice_ends_a_blocked_drain() {
    let rig = Rig(Cluster::up(2));
    let archive = rig.path("busybox.tar");
    fs::write(&archive, busybox_archive(Format::DockerArchive, Layers::Plain)).unwrap();
    let load = |node: &str| rig.on(node, &format!("image load -i {archive}"));
    let _ = load("w1").ok();
    rig.run("node update --availability pause w2");
    rig.run(&format!(
        "{CREATE} --name web --constraint node.role==worker --restart-max-attempts 1 \
         --update-monitor 100ms --no-resolve-image {SLEEP}"
    ));
    rig.runs("web", "w1");
    rig.run("node update --availability active w2");
    let blocked = rig.on("m1", "node update --availability drain w1");
    assert!(blocked.refusal().contains("still serves on w1"), "{blocked}");
    let _ = load("w2").ok();

    assert!(rig.run_advised("m1", &blocked, "service ps", &[]).ok().contains("w2"));
    let _ = rig.run_advised("m1", &blocked, "update --force", &[]).ok();

    rig.run("node update --availability drain w1");
    rig.runs("web", "w2");
}

fn run_of_a_service(rig: &Rig) {
    rig.run(&format!("{CREATE} --name web --update-monitor 100ms {SLEEP}"));
    rig.runs("web", "m1");
    let task = || rig.on("m1", "service ps -q --filter desired-state=running web").ok().to_owned();
    let before = task();

    rig.follow("m1", "service run web", "service update", &[]);

    rig.runs("web", "m1");
    assert_ne!(task(), before);
}

fn running_job(rig: &Rig) {
    rig.run(&format!("{CREATE} --name long --mode replicated-job {SLEEP}"));
    let running = |run: u8| {
        let start = format!("{run}:Running");
        let ps = "service ps --format {{.Run}}:{{.CurrentState}}:{{.ID}} long";
        let ran = rig.until("m1", ps, |ran| ran.stdout.starts_with(&start));
        ran.stdout.lines().next().unwrap().rsplit(':').next().unwrap().to_owned()
    };
    // This job never ends.
    let detached = [("--force", "--force --detach")];
    running(0);

    rig.follow("m1", "service run long", "service update", &detached);
    let task = running(1);
    rig.follow("m1", &format!("task restart {task}"), "service update", &detached);

    running(2);
}

fn failed_job(rig: &Rig) {
    let dir = rig.0.dir().join("input");
    fs::create_dir(&dir).unwrap();
    rig.run(&format!(
        "service create -d --name reader --network host --mode replicated-job --restart-condition none \
         --mount type=bind,source={},target=/input busybox:test cat /input/file",
        dir.display()
    ));
    let doctor = rig.until("m1", "doctor", |ran| ran.advice("service run reader").is_some());
    fs::write(dir.join("file"), "").unwrap();

    let _ = rig.run_advised("m1", &doctor, "service run reader", &[]).ok();

    rig.until("m1", "doctor", |ran| !ran.stdout.contains("job reader"));
}

fn hanging_job(rig: &Rig) {
    let create = format!("{CREATE} --name hangs --schedule EACH_MINUTE {SLEEP}");
    let words = create.split(' ').map(|it| if it == "EACH_MINUTE" { "* * * * *" } else { it });
    let _ = rig.0.swarm("m1", &Vec::from_iter(words)).ok();
    // The schedule may have started a run already.
    let _ = rig.on("m1", "service run -d hangs");

    rig.follow("m1", "doctor", "--job-timeout", &[("1h", "1s")]);

    rig.until("m1", "doctor", |ran| ran.stdout.contains("the last run of job hangs timed out"));
}

fn short_disconnect(rig: &Rig) {
    rig.run("update --dispatcher-heartbeat 5s");
    let create = format!("{CREATE} --name shared --stop-after-disconnect 12s {SLEEP}");

    let values = [("--dispatcher-heartbeat", "--dispatcher-heartbeat 4s")];
    rig.follow("m1", &create, "--dispatcher-heartbeat", &values);

    rig.run(&create);
}

fn no_autolock(rig: &Rig) {
    rig.follow("m1", "unlock-key --rotate", "--autolock", &[]);
    rig.run("unlock-key --rotate");
}

fn rollback_of_a_job(rig: &Rig) {
    rig.run("service create --name once --network host --mode replicated-job busybox:test true");
    rig.run("service update --env-add A=1 once");
    let tasks = || rig.on("m1", "service ps -q once").ok().lines().count();
    let rolled_back = rig.on("m1", "service rollback once");
    let before = tasks();

    rig.run(&advised(&rolled_back, "service run", &[]));

    assert_eq!(tasks(), before + 1);
}

fn network_for_services_only(rig: &Rig) {
    rig.run("network create -d overlay closed");
    let run = |network: &str| format!("run --rm --network {network} busybox:test true");

    rig.follow("m1", &run("closed"), "--attachable", &[("--attachable", "--attachable open")]);

    rig.run(&run("open"));
}

fn settings_of_a_forced_cluster(rig: &Rig) {
    let values = [("update", "update --task-history-limit 7")];
    rig.follow("m1", "init --force-new-cluster --task-history-limit 7", "update", &values);
    let format = "{{.Swarm.Cluster.Spec.Orchestration.TaskHistoryRetentionLimit}}";
    assert_eq!(rig.on("m1", &format!("info --format {format}")).ok(), "7");
}

/// Creates a service with a config of the same name, and pauses an update to an image that no node has.
/// Returns the command of that update.
fn pause_update(rig: &Rig, name: &str, image: &str) -> String {
    rig.run(&format!("config create {name} {}", rig.write("text", "old")));
    let monitors = "--update-monitor 1s --rollback-monitor 1s";
    rig.run(&format!(
        "{CREATE} --name {name} --config {name} --update-failure-action pause {monitors} {SLEEP}"
    ));
    rig.runs(name, "m1");
    let update = format!("service update --no-resolve-image --image {image} {name}");
    let paused = rig.on("m1", &update);
    assert!(paused.refusal().contains("update paused"), "{paused}");
    update
}

fn repeated_update(rig: &Rig) {
    let repeated = rig.on("m1", &pause_update(rig, "retried", "busybox:next"));
    rig.load_next_image();

    let _ = rig.run_advised("m1", &repeated, "update --force", &[]).ok();

    assert_eq!(
        rig.on("m1", "exec retried env").ok().lines().filter(|it| *it == "NEXT=1").count(),
        1
    );
}

fn rotation_during_a_pause(rig: &Rig) {
    pause_update(rig, "rotated", "127.0.0.1:1/missing");
    let warned = rig.on("m1", &format!("config rotate rotated {}", rig.write("text", "new")));

    let _ = rig.run_advised("m1", &warned, "service rollback", &[]).ok();

    rig.until("m1", "exec rotated cat /rotated", |ran| ran.stdout == "new");
}

fn repeated_rotation(rig: &Rig) {
    let script = |text: &str| rig.write("script", text);
    rig.run(&format!("secret create twice {}", script("sleep 1000000")));
    let update = "--update-failure-action pause --update-monitor 3s --rollback-monitor 1s";
    rig.run(&format!(
        "{CREATE} --name twice --secret twice {update} busybox:test sh /run/secrets/twice"
    ));
    rig.runs("twice", "m1");

    let good = script("sleep 2000000");
    rig.run(&format!("secret rotate -d twice {good}"));
    assert_eq!(rig.on("m1", &format!("secret rotate twice {good}")).ok(), "twice");
    assert_eq!(rig.on("m1", "exec twice cat /run/secrets/twice").ok(), "sleep 2000000");

    let rotate = format!("secret rotate twice {}", script("exit 3"));
    let first = rig.on("m1", &rotate);
    let repeated = rig.on("m1", &rotate);
    assert!(first.refusal().contains("update paused"), "{first}");
    assert!(repeated.refusal().contains("update paused"), "{repeated}");

    let _ = rig.run_advised("m1", &repeated, "service rollback", &[]).ok();

    rig.until("m1", "exec twice cat /run/secrets/twice", |ran| ran.stdout == "sleep 2000000");
}

fn paused_job(rig: &Rig) {
    rig.run("service create --name all --network host --mode global-job busybox:test true");
    let _ = rig.on("m1", "service update -d --constraint-add node.labels.typo==1 all");

    rig.follow("m1", "doctor", "service rollback all", &[]);

    rig.run("service run all");
    rig.until("m1", "doctor", |ran| !ran.stdout.contains("job all"));
}
