//! Named volumes, from their first use to their removal.

use std::collections::BTreeMap;
use std::fs::{File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, mkfifoat};
use swarm_runtime::{ContainerConfig, Error, Mount, Unpacking};
use swarm_storage::volumes::{self, NewVolume};
use testbed::{Config, Format, Layers, busybox};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use crate::world::{TIMEOUT, WAIT, World, shell};

fn volume(name: &str, target: &str) -> Mount {
    Mount::Volume {
        name: name.into(),
        target: target.into(),
        read_only: false,
        no_copy: false,
        subpath: String::new(),
        driver: String::new(),
        labels: BTreeMap::new(),
        options: BTreeMap::new(),
    }
}

fn part(name: &str, target: &str, part: &str) -> Mount {
    match volume(name, target) {
        Mount::Volume { name, target, driver, labels, options, .. } => Mount::Volume {
            name,
            target,
            read_only: true,
            no_copy: true,
            subpath: part.into(),
            driver,
            labels,
            options,
        },
        other => other,
    }
}

async fn ran(world: &World, id: &str, mounts: Vec<Mount>, script: &str) -> String {
    let script = format!("{{ {script}; }} 2>&1; echo done");
    let config = ContainerConfig { mounts, ..shell(id, &script) };
    world.runtime.create(&config).await.unwrap();
    world.runtime.start(id).await.unwrap();
    let output = world.output_with(id, "done").await;
    world.runtime.wait(id).await.unwrap();
    output
}

#[tokio::test]
#[ignore = "needs root"]
async fn copy_into_a_volume_fails_if_its_container_stops_meanwhile() {
    let world = World::with_busybox().await;
    let mounts = vec![volume("data", "/data")];
    let config = ContainerConfig { mounts, ..shell("db", "exec sleep 600") };
    world.runtime.create(&config).await.unwrap();
    world.runtime.start("db").await.unwrap();
    let mut header = tar::Header::new_gnu();
    header.set_size(2048);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, "file", &[1_u8; 2048][..]).unwrap();
    let archive = archive.into_inner().unwrap();
    let whole = || std::io::Cursor::new(archive.clone());
    let how = Unpacking::default();
    world.runtime.write_files("db", "/data", how, whole()).await.unwrap();

    // The pipe is smaller than the first part, so the copy has begun before the stop.
    let (mut sender, receiver) = tokio::io::duplex(64);
    let (first, rest) = archive.split_at(1024);
    let send = async {
        sender.write_all(first).await.unwrap();
        world.runtime.stop("db", None, std::time::Duration::ZERO).await.unwrap();
        sender.write_all(rest).await.unwrap();
        sender.shutdown().await.unwrap();
    };
    let copy = world.runtime.write_files("db", "/data", how, receiver);
    let (copied, ()) = timeout(TIMEOUT, futures::future::join(copy, send)).await.unwrap();

    let Err(Error::Io { source, .. }) = copied else { panic!("{copied:?}") };
    assert!(source.to_string().contains("stopped during the copy"), "{source}");
    world.runtime.write_files("db", "/data", how, whole()).await.unwrap();
    world.runtime.remove("db").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn volume_outlives_containers_and_is_not_removed_in_use() {
    let world = World::with_busybox().await;
    ran(&world, "first", vec![volume("data", "/data")], "echo kept > /data/file").await;

    let in_use = world.runtime.storage().remove_volume("data").await;
    assert!(
        matches!(in_use, Err(volumes::Error::VolumeInUse { ref container, .. }) if container == "first")
    );
    world.runtime.remove("first").await.unwrap();
    let second = ran(&world, "second", vec![volume("data", "/other")], "cat /other/file").await;
    world.runtime.remove("second").await.unwrap();

    assert_eq!(second, "kept\ndone\n");
    let found = world.runtime.storage().volumes().await.unwrap();
    assert_eq!(found.iter().map(|it| it.name.as_str()).collect::<Vec<_>>(), ["data"]);
    assert!(found[0].mountpoint.join("file").exists());
    world.runtime.storage().remove_volume("data").await.unwrap();
    assert!(!found[0].mountpoint.exists());
    let gone = world.runtime.storage().remove_volume("data").await;
    assert!(matches!(gone, Err(volumes::Error::VolumeMissing { .. })));
}

#[tokio::test]
#[ignore = "needs root"]
async fn empty_volume_gets_image_files_unless_nocopy() {
    let world = World::with_busybox().await;
    let script = "ls /a | grep -c busybox; stat -c %a-%u /a; ls /b /c | grep -c busybox";
    let bare = Mount::Volume {
        name: "bare".into(),
        target: "/usr/bin".into(),
        read_only: false,
        no_copy: true,
        subpath: String::new(),
        driver: String::new(),
        labels: BTreeMap::new(),
        options: BTreeMap::new(),
    };
    let mounts = vec![volume("copied", "/bin"), volume("empty", "/not/in/the/image"), bare];
    ran(&world, "fill", mounts, "true").await;

    let mounts = vec![volume("copied", "/a"), volume("empty", "/b"), volume("bare", "/c")];
    let output = ran(&world, "look", mounts, script).await;

    assert_eq!(output, "1\n755-0\n0\ndone\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn subpath_mount_exposes_only_subpath() {
    let world = World::with_busybox().await;
    let script = "mkdir -p /data/in/side; echo part > /data/in/side/file; ln -s /etc /data/out";
    ran(&world, "writer", vec![volume("data", "/data")], script).await;

    let parts = vec![part("data", "/part", "in/side"), part("data", "/one", "in/side/file")];
    let output =
        ran(&world, "reader", parts, "cat /part/file /one; touch /part/x || echo fixed").await;
    let out = ContainerConfig { mounts: vec![part("data", "/x", "out")], ..shell("out", "true") };
    world.runtime.create(&out).await.unwrap();
    let refused = world.runtime.start("out").await.unwrap_err();

    assert!(output.starts_with("part\npart\n") && output.contains("fixed\n"), "{output}");
    assert!(matches!(refused, Error::Volume(volumes::Error::BadVolume { .. })), "{refused:?}");
    world.runtime.remove("reader").await.unwrap();
    world.runtime.remove("out").await.unwrap();
    let left = world.dir().join("volumes/.subpaths");
    assert_eq!(std::fs::read_dir(left).unwrap().count(), 0);
    assert!(
        !std::fs::read_to_string("/proc/self/mountinfo")
            .unwrap()
            .contains(&*world.dir().join("volumes").to_string_lossy())
    );
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_image_s_volumes_go_with_their_container() {
    let world = World::empty().await;
    let config =
        Config { cmd: vec!["/bin/sh".into()], volumes: vec!["/cache".into()], ..Config::default() };
    let mut archive = Vec::new();
    busybox("busybox:test", &config, Layers::Plain).write(Format::Oci, &mut archive).unwrap();
    world.load(&archive).await.unwrap();

    let output = ran(
        &world,
        "own",
        vec![volume("", "/mine")],
        "echo x > /cache/x; echo y > /mine/y; grep -c /volumes/ /proc/self/mountinfo",
    )
    .await;

    let found = world.runtime.storage().volumes().await.unwrap();
    assert_eq!(output, "2\ndone\n");
    assert_eq!(found.len(), 2);
    assert!(
        found
            .iter()
            .all(|it| it.name.len() == 64 && it.labels.contains_key("com.docker.volume.anonymous"))
    );
    world.runtime.remove("own").await.unwrap();
    assert_eq!(world.runtime.storage().volumes().await.unwrap(), []);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_volume_with_a_device_is_mounted_while_it_is_used() {
    let world = World::with_busybox().await;
    let options = [("type", "tmpfs"), ("device", "tmpfs"), ("o", "size=4m,uid=5")];
    let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let wanted = NewVolume { name: "fast".into(), options, ..NewVolume::default() };
    let made = world.runtime.storage().create_volume(&wanted).await.unwrap();
    let mounted = || {
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
        mounts.contains(&*made.mountpoint.to_string_lossy())
    };
    assert!(!mounted());

    let mounts = || vec![volume("fast", "/fast")];
    let output = ran(
        &world,
        "one",
        mounts(),
        "df -k /fast | tail -n1 | awk '{print $2}'; stat -c %u /fast; echo x > /fast/x",
    )
    .await;
    let shared = ran(&world, "two", mounts(), "cat /fast/x").await;

    assert_eq!((output.as_str(), shared.as_str()), ("4096\n5\ndone\n", "x\ndone\n"));
    world.runtime.remove("one").await.unwrap();
    assert!(mounted());
    world.runtime.remove("two").await.unwrap();
    assert!(!mounted());
    world.runtime.storage().remove_volume("fast").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_directory_that_its_user_prepared_keeps_its_owner_and_mode() {
    let world = World::with_busybox().await;
    let dir = tempfile::tempdir().unwrap();
    for (name, options, copied) in [("free", "bind", 1), ("fixed", "bind,ro", 0)] {
        let prepared = dir.path().join(name);
        std::fs::create_dir(&prepared).unwrap();
        chown(&prepared, Some(33), Some(34)).unwrap();
        std::fs::set_permissions(&prepared, Permissions::from_mode(0o2770)).unwrap();
        let device = prepared.display().to_string();
        let options = [("type", "none"), ("device", &*device), ("o", options)];
        let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let wanted = NewVolume { name: name.into(), options, ..NewVolume::default() };
        world.runtime.storage().create_volume(&wanted).await.unwrap();

        let mounts = vec![volume(name, "/bin")];
        let config = ContainerConfig { mounts, ..shell(name, "true") };
        world.runtime.create(&config).await.unwrap();

        let found = std::fs::metadata(&prepared).unwrap();
        assert_eq!((found.uid(), found.gid(), found.mode() & 0o7777), (33, 34, 0o2770), "{name}");
        let files = std::fs::read_dir(&prepared).unwrap().take(1).count();
        assert_eq!(files, copied, "{name}");
        world.runtime.remove(name).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_refused_container_leaves_nothing_mounted() {
    let world = World::with_busybox().await;
    let options = [("type", "tmpfs"), ("device", "tmpfs")];
    let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let wanted = NewVolume { name: "fast".into(), options, ..NewVolume::default() };
    let made = world.runtime.storage().create_volume(&wanted).await.unwrap();
    let broken = NewVolume {
        name: "broken".into(),
        options: [("type", "nothing"), ("device", "none")]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
        ..NewVolume::default()
    };
    world.runtime.storage().create_volume(&broken).await.unwrap();
    let mounts = vec![volume("fast", "/fast"), volume("broken", "/broken")];
    let config = ContainerConfig { mounts, ..shell("refused", "true") };

    assert!(world.runtime.create(&config).await.is_err());

    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    assert!(!mounts.contains(&*made.mountpoint.to_string_lossy()));

    // The source of `--volumes-from` was removed with its volume, after the node had looked it up.
    let mounts = vec![volume("gone", "/data")];
    let required_volumes = vec!["gone".to_owned()];
    let heir = ContainerConfig { mounts, required_volumes, ..shell("heir", "true") };
    let refused = world.runtime.create(&heir).await;
    assert!(matches!(refused, Err(Error::Volume(volumes::Error::BadVolume { .. }))), "{refused:?}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_refused_container_leaves_no_volume_of_its_own_and_may_be_asked_again() {
    let world = World::with_busybox().await;
    let absent = |source: &Path| Mount::Bind {
        source: source.into(),
        target: "/x".into(),
        read_only: false,
        options: Default::default(),
    };
    let source = world.dir().join("later");
    let config = ContainerConfig {
        mounts: vec![volume("", "/own"), absent(&source)],
        ..shell("again", "echo done")
    };
    let refused = world.runtime.create(&config).await;
    assert!(refused.is_err());
    assert_eq!(world.runtime.storage().volumes().await.unwrap(), []);

    std::fs::create_dir(&source).unwrap();
    world.runtime.create(&config).await.unwrap();
    world.runtime.create(&config).await.unwrap();

    assert_eq!(world.runtime.storage().volumes().await.unwrap().len(), 1);
    world.runtime.remove("again").await.unwrap();
    world.runtime.remove("again").await.unwrap();
    assert_eq!(world.runtime.storage().volumes().await.unwrap(), []);
}

/// A FIFO without a reader. Programs that open it for writing block until this is dropped.
struct Unread(PathBuf);

impl Drop for Unread {
    fn drop(&mut self) {
        // It stays open for who comes late: a runtime ends after the last of its threads.
        std::mem::forget(File::options().read(true).write(true).open(&self.0));
    }
}

/// As when the server of a mounted volume is gone.
#[tokio::test]
#[ignore = "needs root"]
async fn a_volume_that_hangs_holds_up_no_other() {
    let world = World::with_busybox().await;
    let wanted = NewVolume { name: "hangs".into(), ..NewVolume::default() };
    let made = world.runtime.storage().create_volume(&wanted).await.unwrap();
    // The copy writes this marker first.
    let mark = made.mountpoint.with_file_name("filling");
    mkfifoat(CWD, &mark, Mode::RWXU).unwrap();
    let server = Unread(mark);
    let mounts = vec![volume("hangs", "/bin")];
    let runtime = world.runtime.clone();
    let config = ContainerConfig { mounts, ..shell("stuck", "true") };
    let stuck = tokio::spawn(async move { runtime.create(&config).await });

    let others = async {
        // Where the image is mounted to fill a volume from it.
        WAIT.eventually("the image is mounted", || world.dir().join("volumes/.image").exists())
            .await;
        ran(&world, "other", vec![volume("data", "/data")], "true").await;
        world.runtime.remove("other").await.unwrap();
        world.runtime.storage().remove_volume("data").await.unwrap();
    };
    timeout(TIMEOUT, others).await.expect("they wait for it");

    assert!(!stuck.is_finished());
    drop(server);
    assert!(stuck.await.unwrap().is_err());
}
