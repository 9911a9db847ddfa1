use super::*;
use crate::sockets::{Protocol, Sockets};

fn volume(name: &str, target: &str, subpath: &str) -> Mount {
    Mount::Volume {
        name: name.into(),
        target: target.into(),
        read_only: false,
        no_copy: false,
        subpath: subpath.into(),
        driver: String::new(),
        labels: Default::default(),
        options: Default::default(),
    }
}

fn planned(mounts: Vec<Mount>, declared: &[&str]) -> Result<Plan, Error> {
    let config = ContainerConfig { id: "c1".into(), mounts, ..ContainerConfig::default() };
    planned_as(&config, declared)
}

fn planned_as(config: &ContainerConfig, declared: &[&str]) -> Result<Plan, Error> {
    let volumes = declared.iter().map(|path| (*path).to_owned()).collect();
    let image = ImageConfig { volumes, ..ImageConfig::default() };
    let options = Options {
        volume_dir: "/v".into(),
        bind_aliases: [("/var/lib/docker/volumes".into(), "/v".into())].into(),
        api_sources: [("/var/run/docker.sock".into(), Protocol::Docker)].into(),
        sockets: Some(Sockets::resume(Path::new("/nonexistent"), Path::new("swarm"))),
        control_sockets: vec!["/run/own.sock".into()],
        ..Options::default()
    };
    plan(config, &image, &options)
}

fn bind(source: &str) -> Mount {
    Mount::Bind {
        source: source.into(),
        target: "/a".into(),
        read_only: false,
        options: Default::default(),
    }
}

#[test]
fn volumes_come_from_their_places() {
    let plan = planned(vec![volume("data", "/a", ""), volume("data", "/b", "x/y")], &[]).unwrap();

    let sources: Vec<&Source> = plan.mounts.iter().map(|mount| &mount.source).collect();
    assert_eq!(sources[0], &Source::Volume("/v/data/_data".into()));
    assert_eq!(sources[1], &Source::Volume("/v/.subpaths/c1/1".into()));
    assert_eq!(plan.volumes[0].filled_from.as_deref(), Some("/a"));
    assert_eq!(plan.volumes[1].filled_from, None);
    assert_eq!(plan.stored_volumes().len(), 2);
}

#[test]
fn an_image_s_volumes_are_the_container_s_own_unless_something_is_mounted_there() {
    let first = planned(vec![volume("data", "/a/", "")], &["/a", "/b", "c", "/"]).unwrap();
    let again = planned(vec![], &["/b"]).unwrap();

    assert_eq!(first.volumes.len(), 2);
    assert_eq!(first.volumes[1].volume, again.volumes[0].volume);
    let name = &again.volumes[0].volume.name;
    assert!(
        name.len() == 64 && name.starts_with(&swarm_types::spec::mount::anonymous_prefix("c1"))
    );
    assert!(again.volumes[0].volume.labels.contains_key(ANONYMOUS_LABEL));
}

#[test]
fn folder_among_the_files_replaces_a_volume_of_the_image() {
    let files = vec![File { source: "/run/0".into(), target: "/a".into() }];
    let config = ContainerConfig { files, ..ContainerConfig::default() };

    let plan = planned_as(&config, &["/a", "/b"]).unwrap();

    assert_eq!(Vec::from_iter(plan.mounts.iter().map(|it| it.target.as_str())), ["/b"]);
}

#[test]
fn places_and_parts_stay_where_they_belong() {
    assert_eq!(clean_target("/a/./b/../c//"), Some("/a/c".into()));
    assert_eq!(clean_target("/../../x"), Some("/x".into()));
    for none in ["", "/", "a", "/..", "/a/.."] {
        assert_eq!(clean_target(none), None, "{none}");
    }
    assert!(planned(vec![volume("data", "/a", "../x")], &[]).is_err());
    assert!(planned(vec![volume("data", "/a", ""), volume("other", "/a/", "")], &[]).is_err());
    assert!(planned(vec![bind("relative")], &[]).is_err());
}

#[test]
fn alias_replaces_bind_source() {
    for (source, expected) in
        [("/var/lib/docker/volumes", "/v"), ("/var/run/docker.sock/x", "/var/run/docker.sock/x")]
    {
        let plan = planned(vec![bind(source)], &[]).unwrap();

        assert_eq!(plan.binds[0].path, Path::new(expected));
        assert!(matches!(&plan.mounts[0].source, Source::Bind(it, _) if it == Path::new(expected)));
    }
}

#[test]
fn mount_of_the_api_becomes_a_socket_of_the_container() {
    let config = ContainerConfig {
        id: "c1".into(),
        mounts: vec![bind("//var/run/docker.sock")],
        api_access: ApiAccess::Read,
        ..ContainerConfig::default()
    };

    let plan = planned_as(&config, &[]).unwrap();

    let own = PathBuf::from("/nonexistent/api/c1/docker.sock");
    assert_eq!(plan.sockets[0].path, own);
    assert_eq!(plan.mounts[0].source, Source::Bind(own, BindOptions::default()));
    assert_eq!(plan.forbidden, [Path::new("/run/own.sock")]);
    assert!(planned(config.mounts, &[]).unwrap().forbidden.is_empty());
}
