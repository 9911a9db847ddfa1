//! Advice about services, jobs and the settings of the cluster.

use std::fs;

use crate::{CREATE, Rig, SLEEP, advised};

#[test]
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
        ],
    );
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
