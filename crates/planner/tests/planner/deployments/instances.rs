//! Replicas and second stacks write to the same data only if the user has declared it shared.

use swarm_planner::{ReplacedBinds, check_volume_writers, scope_change, update_labels};
use swarm_types::NodeId;
use swarm_types::object::volume::{COMPOSE_RULES, RULES_LABEL, SCOPE_LABEL, VolumeScope};
use swarm_types::problem::ProblemKind;
use swarm_types::spec::Driver;
use swarm_types::spec::mount::{Mount, MountKind, VolumeOptions};
use swarm_types::spec::service::UpdateOrder;
use swarm_types::spec::stack::IMAGE_LABEL;
use swarm_types::volume_policy::{SHARED_FOLDERS_LABEL, SHARED_LABEL};

use super::folders::{cluster, on};
use super::writers::{has_problem, verdict, writer};
use super::*;

/// The service `db` of a project under the rules of `swarm up`. `mount` is the source of its mount at `/data`,
/// in which `STACK` is the project's name, and then options that are separated by spaces.
pub(super) fn project(name: &str, image: &str, mount: &str) -> StackSpec {
    let mut words = mount.split(' ');
    let source = words.next().expect("a source").replace("STACK", name);
    let image = image.replace("STACK", name);
    let mut db = writer(&format!("{name}_db"), &image, &source);
    let labels = [(NAMESPACE_LABEL, name), (RULES_LABEL, COMPOSE_RULES), (IMAGE_LABEL, &image)];
    db.spec.annotations.labels = labels.map(|(key, value)| (key.into(), value.into())).into();
    if source.starts_with('/') {
        first_mount(&mut db.spec).kind = MountKind::Bind;
    }
    words.for_each(|word| set(&mut db.spec, word));
    StackSpec { name: name.to_owned(), ..stack([db]) }
}

pub(super) fn first_mount(spec: &mut ServiceSpec) -> &mut Mount {
    &mut container(spec).mounts[0]
}

fn volume(spec: &mut ServiceSpec) -> &mut VolumeOptions {
    first_mount(spec).volume.get_or_insert_default()
}

fn set(spec: &mut ServiceSpec, option: &str) {
    let (key, value) = option.split_once('=').unwrap_or((option, "true"));
    let value = value.to_owned();
    match key {
        "ro" => first_mount(spec).read_only = true,
        "shared" => drop(volume(spec).labels.insert(SHARED_LABEL.into(), value)),
        "scope" => drop(volume(spec).labels.insert(SCOPE_LABEL.into(), value)),
        "subpath" => volume(spec).subpath = value,
        "folders" => drop(spec.annotations.labels.insert(SHARED_FOLDERS_LABEL.into(), value)),
        "docker-rules" => drop(spec.annotations.labels.remove(RULES_LABEL)),
        "host" => spec.task.placement.constraints.push(format!("node.hostname{value}")),
        "per-host" => spec.task.placement.max_replicas = value.parse().expect("a number"),
        "replicas" => {
            spec.mode = ServiceMode::Replicated { replicas: value.parse().expect("a number") }
        }
        "global" => spec.mode = ServiceMode::Global,
        "start-first" => {
            spec.update.as_mut().expect("an update config").order = UpdateOrder::StartFirst
        }
        "job" => {
            let tasks = value.parse().expect("a number");
            spec.mode =
                ServiceMode::ReplicatedJob { max_concurrent: tasks, total_completions: tasks };
            spec.task.restart.condition = RestartCondition::None;
            spec.update = None;
            spec.rollback = None;
        }
        "device" | "nfs" => {
            let options = match value.split_once(':') {
                Some((host, path)) => ["nfs".into(), format!("addr={host}"), format!(":{path}")],
                None => ["none".into(), "bind".into(), value],
            };
            let options =
                ["type", "o", "device"].map(String::from).into_iter().zip(options).collect();
            volume(spec).driver = Some(Driver { name: "local".to_owned(), options });
        }
        _ => panic!("unknown option {option}"),
    }
}

/// Three hosts, and the project `s` after `swarm up` on the first one.
fn running(image: &str, mount: &str) -> (Rig, [NodeId; 3]) {
    let (mut rig, nodes) = cluster();
    rig.submit(&project("s", image, mount), on(nodes[0]));
    assert_eq!(rig.finish(), DeploymentState::Completed, "{mount}");
    (rig, nodes)
}

/// Admits an update of `s_db` as Docker's API does.
fn update_by_docker(rig: &mut Rig, option: &str) -> Result<DeployPlan, Rejection> {
    let stored = rig.service("s_db");
    let mut spec = stored.spec.clone();
    set(&mut spec, option);
    let policy = &ConflictPolicy { allow_second_writer: true, ..ConflictPolicy::default() };
    let view = &rig.world.view();
    let images = &Default::default();
    let cx = AdmissionContext {
        view,
        caller: &rig.caller,
        policy,
        images,
        binds: &ReplacedBinds::new(),
        now: rig.world.now,
    };
    admit(cx, Submission::UpdateService(stored.id, stored.meta.spec_version, spec), &mut rig.ids)
}

#[test]
fn replicas_need_a_declaration_in_every_kind_of_request() {
    for (mount, is_refused) in [
        ("pg", true),
        ("pg shared=false", true),
        ("pg scope=single docker-rules", true),
        ("{{.Service.Name}}", true),
        ("/srv/pg", true),
        ("/srv/pg docker-rules", true),
        ("/srv/pg host===n1", true),
        ("/srv/pg host=!=n1 per-host=2", true),
        ("/srv/pg folders=/other", true),
        ("/srv/{{.Service.Name}}", true),
        ("/srv/{{.Node.Hostname}}", true),
        ("pg device=/srv/pg", true),
        ("pg{{.Task.Slot}} device=/srv/pg", true),
        ("pg device=/srv/pg{{.Task.Slot}}", true),
        ("pg nfs=nas:/pg per-host=1 docker-rules", true),
        ("pg shared", false),
        ("pg folders=/data", false),
        ("pg ro", false),
        ("pg scope=per-node", false),
        ("pg{{.Task.Slot}}", false),
        ("", false),
        ("/srv/pg folders=/other,/data/", false),
        ("/srv/pg ro", false),
        ("/srv/pg{{.Task.Slot}}", false),
        ("/srv/{{.Task.ID}}", false),
        ("pg{{.Task.Slot}} device=/srv/pg{{.Task.Slot}}", false),
        ("/srv/pg host=!=n2 per-host=1", false),
        ("/var/run", false),
        ("/srv/agent.sock", false),
        ("pg device=/srv/pg shared", false),
        ("pg nfs=nas:/pg shared", false),
    ] {
        let expected = if is_refused { "refused" } else { "silent" };
        let two = project("s", "db:1", &format!("{mount} replicas=2"));
        let job = project("s", "db:1", &format!("{mount} job=2"));
        let (mut empty, nodes) = cluster();
        let create = Submission::CreateService(empty.ids.draw(), two.services[0].spec.clone());
        let (mut rig, _) = running("db:1", mount);

        let answers = [
            ("first deploy", empty.plan(&two, on(nodes[0]))),
            ("job", empty.plan(&job, on(nodes[0]))),
            ("create", empty.admit(create)),
            ("edit", rig.plan(&two, DeployOptions::default())),
            ("scale", rig.plan_update("s_db", |it| set(it, "replicas=2"))),
        ];
        let by_docker = update_by_docker(&mut rig, "replicas=2");

        for (request, answer) in answers {
            assert_eq!(verdict(&answer), expected, "{request}: {mount}");
        }
        assert_eq!(verdict(&by_docker), if is_refused { "warned" } else { "silent" }, "{mount}");
        rig.propose(&by_docker.unwrap());
        assert_eq!(has_problem(&rig, ProblemKind::SecondWriter), is_refused, "{mount}");
    }
}

#[test]
fn existing_replicas_may_shrink_or_stay_but_not_grow_or_return() {
    let (mut rig, _) = running("db:1", "pg");
    let plan = update_by_docker(&mut rig, "replicas=3").unwrap();
    rig.propose(&plan);

    for (replicas, expected) in [(4, "refused"), (3, "silent"), (2, "silent")] {
        let plan = rig.plan_update("s_db", |spec| {
            set(spec, &format!("replicas={replicas}"));
            container(spec).image = "db:2".to_owned();
        });
        assert_eq!(verdict(&plan), expected, "{replicas}");
    }
    rig.update("s_db", |it| set(it, "replicas=1"));
    let stored = rig.service("s_db");
    let rollback = rig.admit(Submission::RollBackService(stored.id, stored.meta.spec_version));
    assert_eq!(verdict(&rollback), "refused");
}

#[test]
fn declaration_cannot_be_withdrawn_under_running_replicas() {
    for (declared, plain) in [
        ("pg shared", "pg"),
        ("pg ro", "pg"),
        ("pg scope=per-node", "pg scope=single"),
        ("/srv/pg folders=/data", "/srv/pg"),
    ] {
        let (mut rig, nodes) = running("db:1", &format!("{declared} replicas=2"));

        let two = rig.plan(&project("s", "db:1", &format!("{plain} replicas=2")), on(nodes[0]));
        let one = rig.plan(&project("s", "db:1", plain), on(nodes[0]));

        assert_eq!([verdict(&two), verdict(&one)], ["refused", "silent"], "{declared}");
    }
}

#[test]
fn volume_update_leaves_no_undeclared_replicas() {
    for (replicas, is_refused) in [(2, true), (1, false)] {
        let view = running("db:1", &format!("pg shared replicas={replicas}")).0.world.view();
        let volume = view.volume_by_name("pg").unwrap();
        let unshared = update_labels(&view, volume, &[].into(), &[SHARED_LABEL.to_owned()]);
        assert_eq!(unshared.is_err_and(|it| it.to_string().contains("two writers")), is_refused);

        let view =
            running("db:1", &format!("pg scope=per-node replicas={replicas}")).0.world.view();
        let change = scope_change(&view, view.volume_by_name("pg").unwrap(), VolumeScope::Single);
        assert_eq!(check_volume_writers(&view, "pg", &change).is_err(), is_refused);
    }
}

#[test]
fn second_stack_may_not_run_the_same_image_on_the_same_files() {
    // The second column is `=` if both projects come from the same files.
    for (first, second, images, node, expected) in [
        ("pg", "=", ["db:1", "db:1"], 0, "refused"),
        ("pg", "=", ["db:1", "docker.io/library/db:2"], 1, "refused"),
        ("pg", "=", ["db:1", "mirror.example/team/db:1"], 0, "refused"),
        ("pg", "=", ["db:1", "db/backup:1"], 0, "warned"),
        ("pg", "=", ["STACK-db", "STACK-db"], 0, "refused"),
        ("pg docker-rules", "=", ["db:1", "db:1"], 0, "refused"),
        ("pg subpath=a", "pg", ["db:1", "db:1"], 0, "refused"),
        ("/srv/pg", "=", ["db:1", "db:1"], 0, "refused"),
        ("/srv/pg", "=", ["STACK-db", "STACK-db"], 0, "refused"),
        ("/srv/pg{{.Task.Slot}} replicas=2", "=", ["db:1", "db:1"], 0, "refused"),
        ("STACK{{.Task.Slot}} device=/srv/{{.Task.Slot}}", "=", ["db:1", "db:1"], 0, "refused"),
        ("pg device=/srv/pg", "pg", ["db:1", "db:1"], 0, "refused"),
        ("/srv/pg", "/srv/pg/data", ["db:1", "db:1"], 0, "refused"),
        ("/srv/pg host===n1", "=", ["db:1", "db:1"], 0, "refused"),
        ("/srv/pg docker-rules", "=", ["db:1", "db:1"], 1, "refused"),
        ("/srv/pg", "/srv/pg global", ["db:1", "db:1"], 1, "refused"),
        ("/srv/pg", "own device=/srv/pg", ["db:1", "db:1"], 0, "refused"),
        ("STACK_pg device=/srv/pg", "=", ["db:1", "db:1"], 0, "refused"),
        ("STACK_pg nfs=nas:/pg", "=", ["db:1", "db:1"], 1, "refused"),
        ("pg", "=", ["db:1", "backup:1"], 0, "warned"),
        ("pg subpath=a", "pg subpath=b", ["db:1", "db:1"], 0, "warned"),
        ("STACK_pg", "=", ["db:1", "db:1"], 0, "silent"),
        ("pg shared", "=", ["db:1", "db:1"], 0, "silent"),
        ("pg scope=per-node", "=", ["db:1", "db:1"], 0, "silent"),
        ("pg", "pg ro", ["db:1", "db:1"], 0, "silent"),
        ("pg job=1", "=", ["init:ends", "init:ends"], 0, "silent"),
        ("/srv/pg", "=", ["db:1", "db:1"], 1, "silent"),
        ("/srv/pg", "=", ["db:1", "backup:1"], 0, "silent"),
        ("/srv/{{.Service.Name}}", "=", ["db:1", "db:1"], 0, "silent"),
        ("/srv/pg", "/srv/pg2", ["db:1", "db:1"], 0, "silent"),
        ("/srv/pg folders=/data", "=", ["db:1", "db:1"], 0, "silent"),
        ("/srv/pg host===n1", "/srv/pg host===n2", ["db:1", "db:1"], 0, "silent"),
        ("STACK_pg nfs=nas:/pg", "STACK_pg nfs=other:/pg", ["db:1", "db:1"], 0, "silent"),
    ] {
        let (mut rig, nodes) = running(images[0], first);
        let second = if second == "=" { first } else { second };

        let plan = rig.plan(&project("t", images[1], second), on(nodes[node]));

        assert_eq!(verdict(&plan), expected, "{first}, {second}, {images:?}");
        plan.iter().for_each(|it| rig.propose(it));
        assert_eq!(has_problem(&rig, ProblemKind::SecondWriter), expected == "warned", "{second}");
    }
}

#[test]
fn second_of_two_concurrent_deploys_on_the_same_data_is_planned_again() {
    for (mount, is_refused) in [
        ("pg", true),
        ("/srv/pg", true),
        ("STACK_pg nfs=nas:/pg", true),
        ("STACK_pg", false),
        ("/srv/STACK", false),
        ("pg shared", false),
    ] {
        let (mut rig, nodes) = cluster();
        let files = project("t", "db:1", mount);
        let late = rig.plan(&files, on(nodes[0])).unwrap();
        rig.submit(&project("s", "db:1", mount), on(nodes[0]));

        let group = Group { request: rig.ids.draw(), expect: late.expect, changes: late.changes };
        let result = rig.world.apply(vec![group]).results.remove(0);

        assert_eq!(result.is_err(), is_refused, "{mount}");
        if is_refused {
            assert_eq!(verdict(&rig.plan(&files, on(nodes[0]))), "refused", "{mount}");
        }
    }
}

#[test]
fn later_change_does_not_bring_two_stacks_together() {
    let same: fn(&mut ServiceSpec) = |it| container(it).image = "db:2".to_owned();
    let writes: fn(&mut ServiceSpec) = |it| first_mount(it).read_only = false;
    let starts: fn(&mut ServiceSpec) = |it| set(it, "replicas=1");
    for source in ["pg", "/srv/pg"] {
        for (image, option, edit) in [
            ("backup:1", "replicas=1", same),
            ("db:1", "ro", writes),
            ("db:1", "replicas=0", starts),
        ] {
            let (mut rig, nodes) = running("db:1", source);
            rig.submit(&project("t", image, &format!("{source} {option}")), on(nodes[0]));

            assert_eq!(verdict(&rig.plan_update("t_db", edit)), "refused", "{source} {option}");
        }
    }
}

#[test]
fn new_writer_waits_for_a_task_that_an_update_has_not_replaced() {
    for (former, new, node, waits) in [
        ("/srv/pg", "/srv/pg", 0, true),
        ("/srv/pg", "/srv/pg/data", 0, true),
        ("/srv/pg", "own device=/srv/pg", 0, true),
        ("s_pg nfs=nas:/pg", "t_pg nfs=nas:/pg", 1, true),
        ("/srv/pg", "/srv/pg", 1, false),
        ("/srv/pg", "/srv/pg ro", 0, false),
        ("/srv/pg folders=/data", "/srv/pg", 0, false),
    ] {
        let (mut rig, nodes) = running("db:1", former);
        rig.submit(&project("s", "db:missing", "/srv/new"), on(nodes[0]));
        rig.pass(5);

        rig.submit(&project("t", "db:2", new), on(nodes[node]));
        rig.pass(10);

        assert_eq!(rig.started("db:2").is_empty(), waits, "{former}, {new}");
        rig.update("s_db", |it| container(it).image = "db:3".to_owned());
        rig.pass(30);
        assert_eq!(rig.running(), ["db:2", "db:3"], "{former}, {new}");
    }
}

#[test]
fn new_writer_waits_on_a_nested_folder_only_if_the_outer_one_is_at_a_volume() {
    // Only the image of the new writer may have a `VOLUME`.
    for (former, new, declared, waits) in [
        ("/srv/app", "/srv/app/redis", "/data", false),
        ("/srv/app/redis", "/srv/app", "", false),
        ("/srv/app/redis", "/srv/app", "/data", true),
        ("/srv/app", "/srv/app", "", true),
    ] {
        let (mut rig, nodes) = cluster();
        let old_image = rig.push("app:1", &[], &[]);
        let new_image = rig.push("db:2", &Vec::from_iter(declared.split_whitespace()), &[]);
        rig.submit(&project("s", &old_image, former), on(nodes[0]));
        assert_eq!(rig.finish(), DeploymentState::Completed, "{former}");
        rig.submit(&project("s", "app:missing", "/srv/new"), on(nodes[0]));
        rig.pass(5);

        rig.submit(&project("t", &new_image, new), on(nodes[0]));
        rig.pass(10);

        assert_eq!(rig.started("db:2").is_empty(), waits, "{former}, {new}, {declared}");
    }
}

#[test]
fn successor_on_a_file_server_waits_for_the_end_of_a_stopping_task() {
    for is_removed in [false, true] {
        let (mut rig, nodes) = running("db:1", "pg nfs=nas:/pg");
        let old = rig.world.wanted_in(rig.service("s_db").id, 1).id;
        let mut files = project("s", "db:1", "pg nfs=nas:/pg replicas=0");
        let mut new = project("s", "db:2", "pg nfs=nas:/pg").services.remove(0);
        new.spec.annotations.name = "s_new".to_owned();
        files.services.truncate(usize::from(!is_removed));
        files.services.push(new);
        let state = |rig: &Rig| rig.world.wanted_in(rig.service("s_new").id, 1).status.state;

        rig.submit(&files, on(nodes[0]));
        rig.world.settle();
        assert_eq!(state(&rig), TaskState::New, "{is_removed}");

        rig.world.report(old, TaskState::Shutdown);
        rig.pass(10);
        assert_eq!(rig.running(), ["db:2"], "{is_removed}");
    }
}

#[test]
fn service_holds_only_the_storage_that_it_has_not_left() {
    let (mut rig, nodes) = running("db:1", "/srv/pg");
    let held =
        |rig: &Rig| Vec::from_iter(rig.service("s_db").holds.iter().map(|it| it.to_string()));
    assert_eq!(held(&rig), ["/srv/pg"]);

    rig.submit(&project("s", "db:missing", "/srv/new"), on(nodes[0]));
    rig.pass(5);
    assert_eq!(held(&rig), ["/srv/new", "/srv/pg"]);

    rig.update("s_db", |it| container(it).image = "db:2".to_owned());
    rig.pass(30);
    assert_eq!(held(&rig), ["/srv/new"]);
}

#[test]
fn declaration_cannot_be_withdrawn_under_the_replicas_of_another_stack() {
    let (mut rig, nodes) = running("app:1", "pg shared");
    rig.submit(&project("t", "web:1", "pg replicas=2"), on(nodes[0]));

    let plan = rig.plan(&project("s", "app:1", "pg shared=false"), on(nodes[0]));

    assert_eq!(verdict(&plan), "refused");
}

#[test]
fn global_reader_does_not_allow_replicas() {
    let mut files = project("s", "db:1", "pg replicas=2");
    let mut agent = project("s", "backup:1", "pg ro global").services.remove(0);
    agent.spec.annotations.name = "s_agent".to_owned();
    files.services.push(agent);

    assert_eq!(verdict(&cluster().0.plan(&files, DeployOptions::default())), "refused");
}

#[test]
fn stopped_server_does_not_start_again_beside_another_stack() {
    let (mut rig, nodes) = running("db:ends", "pg job=1");
    rig.submit(&project("t", "db:1", "pg"), on(nodes[0]));

    let again = DeployOptions { run_ended: true, ..on(nodes[0]) };
    let plan = rig.plan(&project("s", "db:ends", "pg job=1"), again);

    assert_eq!(verdict(&plan), "refused");
}

#[test]
fn refusal_offers_both_ways_out() {
    for (mount, declaration) in [
        ("pg", "`swarm volume update --label-add swarm.volume.shared=true pg`"),
        ("pg device=/srv/pg", "give the volume the label swarm.volume.shared=true"),
        ("/srv/pg", "give service s_db the label swarm.shared-folders=/data"),
        ("/srv/pg folders=/cache", "the label swarm.shared-folders=/cache,/data"),
    ] {
        let (mut rig, _) = running("db:1", mount);

        let error = rig.plan_update("s_db", |it| set(it, "replicas=2")).unwrap_err().to_string();

        for part in ["{{.Task.Slot}}", "never for a database", declaration] {
            assert!(error.contains(part), "{error}");
        }
    }
}

#[test]
fn start_first_update_overlaps_only_on_a_shared_folder() {
    for (mount, most_running) in
        [("/srv/pg", 1), ("pg device=/srv/pg", 1), ("/srv/pg ro", 2), ("/srv/pg folders=/data", 2)]
    {
        let (mut rig, nodes) = running("db:1", mount);

        let plan = rig.submit(&project("s", "db:2", &format!("{mount} start-first")), on(nodes[0]));
        let mut most = 0;
        for _ in 0..30 {
            rig.pass(1);
            let view = rig.world.view();
            most =
                most.max(view.tasks().filter(|it| it.status.state == TaskState::Running).count());
        }

        assert_eq!(most, most_running, "{mount}");
        assert_eq!(rig.started("db:2").len(), 1);
        assert_eq!(plan.warnings.concat().contains("stops first"), most_running == 1, "{mount}");
    }
}

/// Adds a copy of the first service, as `extends` makes it.
pub(super) fn with_copy(mut files: StackSpec, edit: impl FnOnce(&mut ServiceSpec)) -> StackSpec {
    let mut copy = files.services[0].clone();
    copy.spec.annotations.name = "s_db-test".to_owned();
    edit(&mut copy.spec);
    files.services.push(copy);
    files
}

#[test]
fn two_services_of_one_file_may_not_run_the_same_server_on_the_same_data() {
    type Edit = fn(&mut ServiceSpec);
    let same: Edit = |_| {};
    let cases: [(&str, &str, Edit, &str); 15] = [
        ("pg", "/data", same, "refused"),
        ("/srv/pg", "/data", same, "refused"),
        ("pg nfs=nas:/pg", "/data", same, "refused"),
        ("pg scope=per-node", "/data", same, "refused"),
        ("/srv/pg", "/data", |it| first_mount(it).source.push_str("/data"), "refused"),
        ("pg", "", same, "silent"),
        ("pg shared", "/data", same, "silent"),
        ("/srv/pg folders=/data", "/data", same, "silent"),
        ("", "/data", same, "silent"),
        ("pg", "/data", |it| container(it).command.push("/cron.sh".into()), "silent"),
        ("pg", "/data", |it| container(it).args.push("worker".into()), "silent"),
        ("pg", "/data", |it| set(it, "ro"), "silent"),
        ("pg", "/data", |it| set(it, "replicas=0"), "silent"),
        ("pg subpath=a", "/data", |it| set(it, "subpath=b"), "silent"),
        ("/srv/pg host===n0", "/data", |it| it.task.placement.constraints[0].push('x'), "silent"),
    ];
    for (number, (mount, declared, edit, expected)) in cases.into_iter().enumerate() {
        let (mut rig, nodes) = cluster();
        let image = rig.push("db:1", &Vec::from_iter(declared.split_whitespace()), &[]);
        let files = with_copy(project("s", &image, mount), edit);

        let first = rig.plan(&files, on(nodes[0]));
        rig.submit(&project("s", &image, mount), on(nodes[0]));
        rig.finish();
        let later = rig.plan(&files, on(nodes[0]));

        assert_eq!([verdict(&first), verdict(&later)], [expected; 2], "case {number}: {mount}");
    }
}

#[test]
fn variable_or_tag_gives_an_application_another_role_but_not_a_database() {
    for (port, expected) in [(5432, "refused"), (6379, "refused"), (8000, "silent")] {
        let (mut rig, nodes) = cluster();
        let files = project("s", &rig.push("app:1", &["/data"], &[port]), "pg");
        let other_tag = rig.push("app:cron", &["/data"], &[port]);
        let by_tag = with_copy(files.clone(), |it| container(it).image = other_tag);
        let by_variable = with_copy(files, |it| container(it).env.push("ROLE=cron".to_owned()));

        for files in [by_tag, by_variable] {
            assert_eq!(verdict(&rig.plan(&files, on(nodes[0]))), expected, "{port}");
        }
    }
}

#[test]
fn other_options_give_a_database_no_other_role() {
    for (port, original, copy, expected) in [
        (5432, "", "postgres -c fsync=off", "refused"),
        (5432, "postgres -c work_mem=1GB", "", "refused"),
        (3306, "--port=3306", "--datadir=/data --port=3307", "refused"),
        (6379, "redis-server", "/usr/bin/redis-server --save 60 1", "refused"),
        (5432, "", "pg_basebackup -D /backup", "silent"),
        (5432, "postgres", "sh /backup.sh", "silent"),
        (8000, "", "--worker", "silent"),
    ] {
        let words = |line: &str| Vec::from_iter(line.split_whitespace().map(str::to_owned));
        for mount in ["pg", "/srv/pg"] {
            let (mut rig, nodes) = cluster();
            let mut files = project("s", &rig.push("db:1", &["/data"], &[port]), mount);
            container(&mut files.services[0].spec).args = words(original);
            let files = with_copy(files, |it| container(it).args = words(copy));

            let plan = rig.plan(&files, on(nodes[0]));

            assert_eq!(verdict(&plan), expected, "`{original}` and `{copy}` on {mount}");
        }
    }
}

#[test]
fn members_of_a_cluster_may_share_settings_and_logs_at_a_volume() {
    for (target, expected) in [
        ("/var/lib/kafka/data", "refused"),
        ("/etc/kafka/secrets", "silent"),
        ("/docker-entrypoint-initdb.d", "silent"),
        ("/logs", "silent"),
    ] {
        let (mut rig, nodes) = cluster();
        let mut files = project("s", &rig.push("kafka:1", &[target], &[9092]), "/srv/shared");
        first_mount(&mut files.services[0].spec).target = target.to_owned();
        let files = with_copy(files, |it| container(it).env.push("BROKER_ID=2".to_owned()));

        assert_eq!(verdict(&rig.plan(&files, on(nodes[0]))), expected, "{target}");
    }
}

#[test]
fn copy_of_a_server_is_told_both_ways_out_but_a_rename_to_prune() {
    let (mut rig, nodes) = cluster();
    let files = project("s", &rig.push("db:1", &["/data"], &[]), "pg");
    rig.submit(&files, on(nodes[0]));
    rig.finish();
    let mut files = with_copy(files, |_| {});

    let copied = rig.plan(&files, on(nodes[0])).unwrap_err().to_string();
    files.services.remove(0);
    let renamed =
        rig.plan(&files, DeployOptions { prune: false, ..on(nodes[0]) }).unwrap_err().to_string();

    assert!(copied.contains("another name") && copied.contains(SHARED_LABEL), "{copied}");
    assert!(renamed.contains("--prune"), "{renamed}");
    assert!(rig.plan(&files, on(nodes[0])).is_ok());
}
