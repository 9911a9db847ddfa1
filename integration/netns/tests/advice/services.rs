//! Advice about services, jobs and the settings of the cluster.

use std::fs;

use crate::{CREATE, Rig, SLEEP};

#[test]
fn advice_about_services_ends_the_problem() {
    Rig::play(
        0,
        &[
            ("run of a service", run_of_a_service),
            ("running job", running_job),
            ("failed job", failed_job),
            ("hanging job", hanging_job),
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

    let _ = rig.obey("m1", &doctor, "service run reader", &[]).ok();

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
