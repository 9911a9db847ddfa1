//! The plan keeps two database servers off the same data, whatever their images are called.

use swarm_types::spec::mount::{Mount, MountKind};

use super::folders::{cluster, on};
use super::instances::{first_mount, project, with_copy};
use super::writers::verdict;
use super::*;

#[test]
fn second_stack_is_refused_by_port_and_data_path() {
    let data: &[&str] = &["/data"];
    for (volumes, port, mount, args, expected) in [
        (data, 5432, "/srv/pg", &[][..], "refused"),
        (&[], 5432, "/srv/pg", &[], "refused"),
        (data, 5432, "/srv/pg/17", &[], "refused"),
        (data, 5432, "/srv/pg", &["sh", "-c", "chown -R db /data && exec postgres"], "refused"),
        (&["/other"], 5432, "/srv/pg", &["postgres", "-D", "/data"], "refused"),
        (&["/other"], 5432, "/srv/pg", &[], "silent"),
        (&[], 5432, "/srv", &[], "silent"),
        (data, 6379, "/srv/pg", &[], "silent"),
        (data, 5432, "/srv/pg", &["pg_dump", "postgres"], "silent"),
        (data, 5432, "/srv/pg ro", &[], "silent"),
        (data, 5432, "/srv/pg folders=/data", &[], "silent"),
        (data, 5432, "/srv/other", &[], "silent"),
    ] {
        let (mut rig, nodes) = cluster();
        let first = project("s", &rig.push("postgres:17", data, &[5432]), "/srv/pg");
        rig.submit(&first, on(nodes[0]));
        rig.finish();
        let mut second = project("t", &rig.push("postgis:17", volumes, &[port]), mount);
        container(&mut second.services[0].spec).args =
            args.iter().map(ToString::to_string).collect();

        let plan = rig.plan(&second, on(nodes[0]));

        assert_eq!(verdict(&plan), expected, "{volumes:?} {port} {mount} {args:?}");
    }
}

#[test]
fn rename_of_service_and_image_is_told_to_prune() {
    for mount in ["keys", "/srv/keys"] {
        let (mut rig, nodes) = cluster();
        let files = project("s", &rig.push("redis:7", &["/data"], &[6379]), mount);
        rig.submit(&files, on(nodes[0]));
        rig.finish();
        let valkey = rig.push("valkey:9", &[], &[6379]);
        let mut files = with_copy(files, |it| container(it).image = valkey);
        files.services.remove(0);

        let kept = rig.plan(&files, DeployOptions { prune: false, ..on(nodes[0]) });

        assert!(kept.unwrap_err().to_string().contains("--prune"), "{mount}");
        assert!(rig.plan(&files, on(nodes[0])).is_ok(), "{mount}");
    }
}

#[test]
fn copies_of_an_image_without_a_volume_may_share_only_auxiliary_paths() {
    for (target, expected) in
        [("/data", "refused"), ("/tls", "silent"), ("/var/run/redis", "silent")]
    {
        let (mut rig, nodes) = cluster();
        let mut files = project("s", &rig.push("redis:8", &[], &[6379]), "keys");
        first_mount(&mut files.services[0].spec).target = target.to_owned();
        let script = ["sh", "-c", "redis-server --port 6380"].map(String::from).to_vec();
        let files = with_copy(files, |it| container(it).args = script);

        assert_eq!(verdict(&rig.plan(&files, on(nodes[0]))), expected, "{target}");
    }
}

#[test]
fn servers_with_their_own_data_mounts_may_share_any_other() {
    let (mut rig, nodes) = cluster();
    let mut files = project("s", &rig.push("search:9", &[], &[9200]), "one");
    let own = first_mount(&mut files.services[0].spec).clone();
    let common = Mount { source: "snapshots".to_owned(), target: "/snapshots".to_owned(), ..own };
    container(&mut files.services[0].spec).mounts.push(common);
    let files = with_copy(files, |it| first_mount(it).source = "two".to_owned());

    assert_eq!(verdict(&rig.plan(&files, on(nodes[0]))), "silent");
}

#[test]
fn sidecar_whose_image_is_built_on_the_databases_may_mount_its_data() {
    for (is_tool, expected) in [(true, "silent"), (false, "refused")] {
        let (mut rig, nodes) = cluster();
        let files = project("s", &rig.push("postgres:17", &["/data"], &[5432]), "pg");
        let sidecar = rig.push("archiver:1", &["/data"], &[5432]);
        rig.registry.get_mut(&sidecar).unwrap().as_mut().unwrap().is_tool = is_tool;
        let files = with_copy(files, |it| container(it).image = sidecar);

        assert_eq!(verdict(&rig.plan(&files, on(nodes[0]))), expected);
    }
}

#[test]
fn database_without_a_volume_or_a_mount_gets_a_warning() {
    type Edit = fn(&mut ServiceSpec);
    let cases: [(u16, Edit, bool); 6] = [
        (6379, |it| container(it).mounts.clear(), true),
        (6379, |it| first_mount(it).target = "/etc/valkey".to_owned(), true),
        (6379, |_| {}, false),
        (
            6379,
            |it| {
                first_mount(it).kind = MountKind::Tmpfs;
                first_mount(it).source.clear();
            },
            false,
        ),
        (
            6379,
            |it| {
                container(it).mounts.clear();
                container(it).args.push("valkey-cli".to_owned());
            },
            false,
        ),
        (8000, |it| container(it).mounts.clear(), false),
    ];
    for (number, (port, edit, expected)) in cases.into_iter().enumerate() {
        let (mut rig, nodes) = cluster();
        let mut files = project("s", &rig.push("valkey:9", &[], &[port]), "keys");
        edit(&mut files.services[0].spec);

        let warnings = rig.plan(&files, on(nodes[0])).unwrap().warnings.concat();

        assert_eq!(warnings.contains("its database has no volume"), expected, "case {number}");
    }
}
