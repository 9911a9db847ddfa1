//! Advice about stacks and their deployments.

use crate::Rig;

#[test]
fn advice_about_stacks_ends_the_problem() {
    Rig::play(
        0,
        &[
            ("first deployment", first_deployment),
            ("unknown revision", unknown_revision),
            ("changed service", changed_service),
            ("failed deployment", failed_deployment),
        ],
    );
}

/// What follows `stack` in the command that deploys the service `web` with that command.
fn deploy(rig: &Rig, stack: &str, command: &str) -> String {
    let text = format!(
        "services: {{web: {{image: 'busybox:test', command: '{command}', stop_signal: KILL, \
         deploy: {{update_config: {{monitor: 2s}}}}}}}}"
    );
    format!("deploy -c {} {stack}", rig.write("compose.yaml", &text))
}

#[track_caller]
fn start(rig: &Rig, stack: &str) {
    rig.run(&format!("stack {} --detach=false", deploy(rig, stack, "sleep 1000000")));
}

fn first_deployment(rig: &Rig) {
    let deploy = deploy(rig, "first", "sleep 1000000") + " --detach";
    let refused = rig.on("m1", "stack status first");
    let detached = rig.run_advised("m1", &refused, "stack deploy", &[("deploy", deploy.as_str())]);
    let _ = rig.run_advised("m1", &detached, "stack status --wait", &[]).ok();

    rig.follow("m1", "stack rollback first", "stack rm", &[("rm", "rm first")]);

    assert!(!rig.on("m1", "service ls").ok().contains("first_web"));
}

fn unknown_revision(rig: &Rig) {
    start(rig, "short");
    for line in [
        "stack status --revision 9 short",
        "stack rollback --to-revision 9 short",
        "stack rollback --to-revision 1 short",
    ] {
        let listed = rig.run_advised("m1", &rig.on("m1", line), "stack status --all", &[]);
        assert!(listed.rows().iter().any(|it| it.starts_with("1 ")), "{listed}");
    }
}

fn changed_service(rig: &Rig) {
    start(rig, "changed");
    rig.run("service update -d --env-add A=1 changed_web");

    let listed =
        rig.run_advised("m1", &rig.on("m1", "stack status changed"), "stack services", &[]);

    assert!(listed.ok().contains("changed_web"), "{listed}");
}

fn failed_deployment(rig: &Rig) {
    start(rig, "mixed");
    let deploy = deploy(rig, "mixed", "false");
    let failed = rig.on("m1", &format!("stack {deploy} --detach=false --failure-action pause"));

    let _ = rig.run_advised("m1", &failed, "stack rollback", &[]).ok();

    rig.run("stack status --wait mixed");
    rig.runs("mixed_web", "m1");
}
