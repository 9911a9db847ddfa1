//! Advice about stacks and their deployments.

use std::fs;
use std::process::Stdio;

use netns_test::Repository;
use node_test::Ran;

use crate::Rig;

#[test]
#[ignore = "needs root"]
fn advice_about_stacks_ends_the_problem() {
    Rig::play(
        1,
        &[
            ("first deployment", first_deployment),
            ("unknown revision", unknown_revision),
            ("changed service", changed_service),
            ("failed deployment", failed_deployment),
            ("external objects", external_objects),
            ("superseded deployment", superseded_deployment),
            ("deployment that rolls back", deployment_that_rolls_back),
            ("partial rollback", partial_rollback),
            ("running migration", running_migration),
            ("migration on a lost node", migration_on_a_lost_node),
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
        "stack rollback --revision 9 short",
        "stack rollback --revision 1 short",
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
    rig.runs("mixed_web", "");
}

fn external_objects(rig: &Rig) {
    let text = "
services: {web: {image: 'busybox:test', networks: [n], secrets: [s], configs: [c], deploy: {replicas: 0}}}
networks: {n: {external: true}}
secrets: {s: {external: true}}
configs: {c: {external: true}}";
    let file = rig.write("external.yaml", text);
    let deploy = format!("stack deploy -c {file} external");
    let missing = [
        ("network", "-d overlay n".to_owned()),
        ("secret", format!("s {file}")),
        ("config", format!("c {file}")),
    ];

    for _ in &missing {
        let refused = rig.on("m1", &deploy);
        let is_advised = |it: &&(&str, String)| refused.advice(it.0).is_some();
        let (kind, rest) = missing.iter().find(is_advised).unwrap_or_else(|| panic!("{refused}"));
        let create = format!("create {rest}");
        let _ = rig.run_advised("m1", &refused, kind, &[("create", create.as_str())]).ok();
    }

    rig.run(&deploy);
}

fn superseded_deployment(rig: &Rig) {
    let text = "services: {web: {image: 'busybox:test', deploy: {placement: {constraints: [node.labels.a==b]}}}}";
    let first = format!("stack deploy -c {} twice", rig.write("pending.yaml", text));
    let first = rig.command("m1", &first).stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
    let running = rig.until("m1", "stack status twice", |ran| ran.advice("--wait").is_some());
    rig.run(&format!("stack {} --detach", deploy(rig, "twice", "sleep 1000000")));
    let superseded =
        Ran::new("the first deploy".to_owned(), &first.unwrap().wait_with_output().unwrap());
    assert!(superseded.refusal().contains("was superseded"), "{superseded}");

    for advising in [superseded, running] {
        let followed = rig.run_advised("m1", &advising, "stack status --wait", &[]);

        assert!(followed.stderr.contains("Revision 2 of stack twice is complete"), "{followed}");
    }
}

fn deployment_that_rolls_back(rig: &Rig) {
    start(rig, "back");
    rig.run(&format!("stack {} --detach", deploy(rig, "back", "false")));
    let says = |ran: &Ran, text: &str| ran.to_string().contains(text);
    let rolling = rig.until("m1", "stack status back", |ran| says(ran, "failed and rolls back"));

    let followed = rig.run_advised("m1", &rolling, "stack status --wait", &[]);

    assert!(followed.refusal().contains("was rolled back"), "{followed}");
    rig.runs("back_web", "");
}

/// The second image writes to its volume, and fails.
fn partial_rollback(rig: &Rig) {
    rig.load_next_image();
    let _ = Repository::set_up(&rig.0);
    let deploy = |tag: &str, script: &str| {
        let text = format!(
            "volumes: {{data: }}
services: {{db: {{image: 'busybox:{tag}', command: [sh, -c, '{script}'], stop_signal: KILL, volumes: ['data:/data'],
  deploy: {{update_config: {{monitor: 2s}}, placement: {{constraints: [node.role==manager]}}}}}}}}"
        );
        rig.on("m1", &format!("stack deploy -c {} part", rig.write("part.yaml", &text)))
    };
    let row = rig.row("m1", "part_data");
    let _ = deploy("test", "exec sleep 1000000").ok();
    fs::write(&row, "old").unwrap();
    rig.run("volume backup part_data");
    let failed = deploy("next", "echo new >/data/row; false");
    assert!(failed.refusal().contains("failed and was not rolled back for"), "{failed}");

    let returned = rig.run_advised("m1", &failed, "stack rollback", &[]);
    assert_eq!(
        (returned.code, fs::read_to_string(&row).unwrap().trim()),
        (Some(0), "new"),
        "{returned}"
    );
    let snapshots = rig.snapshots("part_data");
    let values = [("ID", snapshots[0].as_str())];
    let _ = rig.run_advised("m1", &returned, "volume restore", &values).ok();

    rig.runs("part_db", "m1");
    assert_eq!(fs::read_to_string(&row).unwrap(), "old");
}

/// Starts a migration on w1 that never ends. Returns the command that deploys one that does.
fn start_migration(rig: &Rig, stack: &str) -> String {
    let deploy = |command: &str, role: &str| {
        let text = format!(
            "services:
  migrate: {{image: 'busybox:test', command: '{command}', stop_signal: KILL,
    deploy: {{mode: replicated-job, placement: {{constraints: [node.role=={role}]}}}}}}
  app: {{image: 'busybox:test', depends_on: {{migrate: {{condition: service_completed_successfully}}}},
    deploy: {{replicas: 0}}}}"
        );
        format!("stack deploy -c {} {stack}", rig.write("migration.yaml", &text))
    };
    rig.run(&(deploy("sleep 1000000", "worker") + " --detach"));
    let ps = format!("service ps --format {{{{.CurrentState}}}} {stack}_migrate");
    rig.until("m1", &ps, |ran| ran.stdout.starts_with("Running"));
    deploy("true", "manager")
}

fn running_migration(rig: &Rig) {
    let deploy = start_migration(rig, "stuck");

    rig.follow("m1", &format!("{deploy} --progress-deadline 1s"), "service rm", &[]);

    rig.run(&deploy);
}

fn migration_on_a_lost_node(rig: &Rig) {
    let deploy = start_migration(rig, "lost");
    let _ = rig.0.dev(&["kill", "--all", "w1"]).ok();

    rig.follow("m1", &format!("{deploy} --progress-deadline 1s"), "node rm", &[]);

    rig.run(&deploy);
}
