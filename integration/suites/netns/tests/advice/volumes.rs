//! Advice about volumes.

use std::fs;

use node_test::Ran;

use crate::{CREATE, Rig, SLEEP, advised};

#[test]
#[ignore = "needs root"]
fn advice_about_volumes_ends_the_problem() {
    Rig::play(
        2,
        &[
            ("one of several copies", one_of_several_copies),
            ("scopes", scopes),
            ("lost volume", lost_volume),
            ("files restored by hand", files_restored_by_hand),
            ("volumes on two nodes", volumes_on_two_nodes),
            ("excluded node", excluded_node),
            ("stale copy on a manager", stale_copy_on_a_manager),
            ("backups", backups),
            ("dump", dump),
            ("older copy", older_copy),
            ("copy on each node", copy_on_each_node),
            ("label of a volume without a service", label_without_a_service),
            ("changed options", changed_options),
            ("paused target", paused_target),
            ("host that has joined again", host_that_has_joined_again),
            ("removed node", removed_node),
        ],
    );
}

fn mount_ambiguous(rig: &Rig, name: &str) {
    rig.create_volume(name, "w1");
    rig.create_volume(name, "w2");
    rig.mount(name);
}

fn one_of_several_copies(rig: &Rig) {
    mount_ambiguous(rig, "twice");
    rig.follow("m1", "doctor", "volume adopt twice", &[("NODE", "w2")]);
    rig.runs("twice", "w2");
}

fn scopes(rig: &Rig) {
    mount_ambiguous(rig, "cache");
    rig.follow("m1", "doctor", "--scope per-node cache", &[]);
    rig.runs("cache", "w");

    rig.follow("m1", "volume reset --force cache", "--scope single", &[]);
    rig.run("volume reset --force cache");

    rig.run("volume update --label-add swarm.backup.keep=last=1 cache");
    rig.follow("m1", "volume update --scope per-node cache", "--label-rm", &[]);
    rig.run("volume update --scope per-node cache");
}

/// Deletes the copy on a node while the service of the same name is stopped.
fn wipe(rig: &Rig, name: &str, node: &str) {
    rig.run(&format!("service scale {name}=0"));
    let is_unused = |ran: &Ran| ran.stdout.lines().any(|it| it == name);
    rig.until(node, "volume ls -q --filter dangling=true", is_unused);
    fs::remove_dir_all(rig.0.volume_dir(node).join(name)).unwrap();
    rig.run(&format!("service scale -d {name}=1"));
}

fn files_restored_by_hand(rig: &Rig) {
    rig.start("copied", "w1");
    wipe(rig, "copied", "w1");
    let doctor = rig.until("m1", "doctor", |ran| ran.advice("volume adopt copied").is_some());
    rig.create_volume("copied", "w2");

    let _ = rig.run_advised("m1", &doctor, "volume adopt copied", &[("NODE", "w2")]).ok();

    rig.runs("copied", "w2");
}

fn lost_volume(rig: &Rig) {
    rig.start("wiped", "w1");
    wipe(rig, "wiped", "w1");

    rig.follow("m1", "doctor", "volume reset wiped", &[]);
    rig.runs("wiped", "w");
}

fn volumes_on_two_nodes(rig: &Rig) {
    rig.start("left", "w1");
    rig.create_volume("right", "w2");
    let mounts = "--mount source=left,target=/l --mount source=right,target=/r";
    let create = format!("{CREATE} --name both {mounts} {SLEEP}");
    let refused = rig.on("m1", &create);
    assert!(refused.refusal().contains("a service that mounts only volume right"), "{refused}");

    rig.mount("right");
    rig.runs("right", "w2");
    let _ = rig.run_advised("m1", &refused, "volume move", &[]).ok();

    rig.run(&create);
    rig.runs("both", "w1");
}

fn excluded_node(rig: &Rig) {
    rig.create_volume("pinned", "w1");
    let mount = "--constraint node.hostname==w2 --mount source=pinned,target=/data";
    let unknown = rig.on("m1", &format!("{CREATE} --name pinned {mount} {SLEEP}"));
    assert!(unknown.refusal().contains("give the volume another name"), "{unknown}");
    rig.mount("pinned");
    rig.runs("pinned", "w1");

    let update = "service update -d --constraint-add node.hostname==w2 pinned";
    rig.follow("m1", update, "volume move", &[("NODE", "w2")]);

    rig.run(update);
    rig.runs("pinned", "w2");

    let swap = "--constraint-rm node.hostname==w2 --constraint-add node.hostname==w1";
    let update = format!("service update -d {swap} --replicas 1 pinned");
    let refused = rig.on("m1", &update);
    rig.run("service scale pinned=0");
    rig.retry("m1", &advised(&refused, "volume reset", &[]));
    rig.run(&update);
    rig.runs("pinned", "w1");
}

fn stale_copy_on_a_manager(rig: &Rig) {
    rig.start("unused", "w1");
    rig.run("service rm unused");
    for line in ["volume rm unused", "volume prune -af"] {
        rig.create_volume("unused", "m1");

        let _ = rig.run_advised("m1", &rig.on("m1", line), "volume rm", &[("NODE", "m1")]).ok();

        let copies = ["m1", "w1"].map(|node| rig.0.volume_dir(node).join("unused").exists());
        assert_eq!(copies, [false, true], "{line}");
    }
}

fn backups(rig: &Rig) {
    rig.start("saved", "w1");
    let row = |node: &str| rig.0.volume_dir(node).join("saved/_data/row");
    let [repository, env] =
        ["repository", "env"].map(|it| rig.0.dir().join(it).display().to_string());
    fs::create_dir(&repository).unwrap();
    fs::write(&env, "RESTIC_PASSWORD=correct-horse\n").unwrap();
    fs::write(row("w1"), "one").unwrap();

    let refused = rig.on("m1", "volume backup saved");
    let values = [("ADDRESS", repository.as_str()), ("SECRET", "first")];
    let set_up = || rig.run_advised("m1", &refused, "--backup-repository", &values);
    let _ = rig.run_advised("m1", &set_up(), "secret create", &[("FILE", env.as_str())]).ok();
    let _ = set_up().ok();
    rig.run("volume backup saved");

    rig.follow("m1", "volume failover saved", "volume move", &[("NODE", "w2")]);
    rig.runs("saved", "w2");
    assert_eq!(fs::read_to_string(row("w2")).unwrap(), "one");

    wipe(rig, "saved", "w2");
    rig.follow("m1", "doctor", "volume restore saved", &[("NODE", "w2")]);
    rig.runs("saved", "w2");
    assert_eq!(fs::read_to_string(row("w2")).unwrap(), "one");

    rig.run(&format!("secret create second {env}"));
    let values = [("--backup-secret", "--backup-secret second")];
    rig.follow("m1", "secret rm first", "--backup-secret", &values);
    rig.run("secret rm first");
}

fn paused_target(rig: &Rig) {
    rig.start("moved", "w1");
    rig.run("node update --availability pause w2");

    rig.follow("m1", "volume move moved w2", "--availability active", &[]);

    rig.run("volume move moved w2");
}

/// Two nodes are called w2 from here on.
fn host_that_has_joined_again(rig: &Rig) {
    rig.start("former", "w2");
    rig.create_volume("former", "w1");
    rig.run("volume adopt --force former w1");
    let tasks = rig.on("m1", "service ps --format {{.Node}}:{{.CurrentState}} former");
    assert!(tasks.ok().contains("w1:Running") && !tasks.ok().contains("w2:Running"), "{tasks}");
    rig.runs("former", "w1");
    let _ = rig.on("w2", "leave --force").ok();
    rig.join("w2");
    let ready = |ran: &Ran| ran.stdout.matches("Ready").count() == 3;
    rig.until("m1", "node ls --format {{.Status}}", |ran| {
        ready(ran) && ran.stdout.contains("Down")
    });

    let stale = "volume former on ";
    let mut doctor = rig.until("m1", "doctor", |ran| ran.stdout.contains(stale));
    doctor.stdout = doctor.stdout.split_once(stale).unwrap().1.to_owned();
    // The adopted copy is unrelated, so this one is the last with the earlier data.
    let refused = rig.run_advised("m1", &doctor, "volume rm", &[]);
    assert!(refused.refusal().contains("may be the last copy"), "{refused}");
    let _ = rig.run_advised("m1", &refused, "volume rm --yes", &[]).ok();

    let copies = ["w1", "w2"].map(|node| rig.0.volume_dir(node).join("former").exists());
    assert_eq!(copies, [true, false]);
}

/// Needs the repository of [`backups`].
fn dump(rig: &Rig) {
    rig.start("dumped", "w1");
    let dumps = rig.0.volume_dir("w1").join("dumped/_data/dumps");
    fs::create_dir(&dumps).unwrap();
    fs::write(dumps.join("all"), "rows").unwrap();
    rig.run("volume update --label-add swarm.backup.before=true dumped");
    rig.run("volume update --label-add swarm.backup.path=dumps dumped");
    rig.run("volume backup dumped");
    wipe(rig, "dumped", "w1");

    rig.follow("m1", "doctor", "--as dumped-dump", &[("NODE", "w2")]);

    let dump = rig.0.volume_dir("w2").join("dumped-dump/_data/dumps/all");
    assert_eq!(fs::read_to_string(dump).unwrap(), "rows");
}

fn older_copy(rig: &Rig) {
    rig.start("older", "w1");
    rig.create_volume("older", "w2");
    wipe(rig, "older", "w1");
    let offer = "different copy (w2) with `swarm volume adopt older";
    let doctor = rig.until("m1", "doctor", |ran| ran.stdout.contains(offer));

    let _ = rig.run_advised("m1", &doctor, "volume adopt older", &[("NODE", "w2")]).ok();

    rig.runs("older", "w2");
}

fn copy_on_each_node(rig: &Rig) {
    let tar = rig.path("volume.tar");
    for (name, line) in [
        ("imported", format!("volume import -i {tar} imported")),
        ("shipped", "volume move shipped w2".to_owned()),
    ] {
        rig.start(name, "w1");
        let _ = fs::remove_file(&tar);
        rig.run(&format!("volume export -o {tar} {name}"));
        let updated = rig.on("m1", &format!("volume update --scope per-node {name}"));
        assert!(updated.stderr.contains("with an empty volume"), "{updated}");

        rig.follow("m1", &line, "--scope single", &[]);

        rig.retry("m1", &line);
    }
}

fn changed_options(rig: &Rig) {
    rig.start("tuned", "w1");
    let mount = "source=tuned,target=/data,volume-driver=local,volume-opt=type=tmpfs,\
                 volume-opt=device=tmpfs";
    let refused = rig.on("m1", &format!("service update -d --mount-add {mount} tuned"));
    assert!(refused.to_string().contains("cannot get a driver or options"), "{refused}");

    rig.run("service rm tuned");
    // The task ends a moment after its service.
    rig.retry("w1", &advised(&refused, "volume rm tuned", &[]));

    rig.retry(
        "m1",
        &format!("{CREATE} --name tuned --constraint node.hostname==w1 --mount {mount} {SLEEP}"),
    );
    rig.runs("tuned", "w1");
    assert!(rig.on("w1", "volume inspect tuned").ok().contains("tmpfs"));
}

fn removed_node(rig: &Rig) {
    rig.start("orphan", "w1");
    let removal = rig.on("m1", "node rm --force w1");
    rig.follow("w1", "info", "leave", &[]);
    rig.join("w1");

    // The node reports its volumes a moment after it has joined.
    rig.retry("m1", &advised(&removal, "volume adopt", &[("VOLUME", "orphan")]));

    rig.runs("orphan", "w1");
}

fn label_without_a_service(rig: &Rig) {
    let label = "swarm.backup.keep=all";
    let refused = rig.on("m1", &format!("volume create --label {label} labeled"));
    rig.start("labeled", "w1");

    let add = format!("--label-add {label} labeled");
    let _ = rig.run_advised("m1", &refused, "--label-add", &[("--label-add", add.as_str())]).ok();

    assert!(rig.on("m1", "volume inspect labeled").ok().contains("swarm.backup.keep"));
}
