use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::PathBuf;

use super::*;
use swarm_storage::volumes::NewVolume;

struct World {
    _dir: tempfile::TempDir,
    volumes: PathBuf,
    layers: Vec<PathBuf>,
}

impl World {
    /// An image of two layers and the volume `data`.
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let volumes = dir.path().join("volumes");
        let layers: Vec<PathBuf> =
            ["2", "1"].map(|name| dir.path().join("snapshots").join(name).join("fs")).into();
        for layer in &layers {
            fs::create_dir_all(layer.join("srv/www")).unwrap();
        }
        fs::write(layers[0].join("srv/www/top"), "2").unwrap();
        fs::write(layers[1].join("srv/www/bottom"), "1").unwrap();
        let wanted = NewVolume { name: "data".into(), ..NewVolume::default() };
        store::create(&volumes, &wanted).unwrap();
        Self { _dir: dir, volumes, layers }
    }

    fn fill(&self, target: &str) -> io::Result<()> {
        self.fill_for(target, None)
    }

    fn fill_for(&self, target: &str, filler: Option<String>) -> io::Result<()> {
        let lower: Vec<_> = self.layers.iter().map(|it| it.display().to_string()).collect();
        let options = vec!["index=off".into(), format!("lowerdir={}", lower.join(":"))];
        let rootfs = Mount { r#type: "overlay".into(), options, ..Mount::default() };
        let filling = Filling { volume: "data".into(), target: target.into(), filler };
        fill(&self.volumes, 0, &[rootfs], &[filling])
    }

    fn found(&self) -> Vec<String> {
        let entries = fs::read_dir(store::data(&self.volumes, "data")).unwrap().flatten();
        let mut names: Vec<String> =
            entries.map(|entry| entry.file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }
}

#[test]
#[ignore = "needs root"]
fn empty_volume_gets_files_of_all_layers() {
    let world = World::new();

    world.fill("/srv/www").unwrap();

    assert_eq!(world.found(), ["bottom", "top"]);
    assert!(!world.volumes.join("data").join(MARK).exists());
    // The mount is private.
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
    assert!(!mounts.contains(world.volumes.to_str().unwrap()));
}

#[test]
#[ignore = "needs root"]
fn a_volume_with_files_is_left_alone_unless_filling_was_cut_off() {
    let world = World::new();
    fs::write(store::data(&world.volumes, "data").join("own"), "x").unwrap();
    world.fill("/srv/www").unwrap();
    assert_eq!(world.found(), ["own"]);

    File::create(world.volumes.join("data").join(MARK)).unwrap();
    world.fill("/srv/www").unwrap();

    assert_eq!(world.found(), ["bottom", "own", "top"]);
}

#[test]
#[ignore = "needs root"]
fn links_are_followed_within_the_image_only() {
    let world = World::new();
    symlink("/srv/www", world.layers[0].join("inside")).unwrap();
    symlink("/../../../../../../etc", world.layers[0].join("outside")).unwrap();
    world.fill("/outside").unwrap();
    world.fill("/nothing").unwrap();
    world.fill("/srv/www/top").unwrap();
    assert_eq!(world.found(), Vec::<String>::new());

    world.fill("/inside").unwrap();

    assert_eq!(world.found(), ["bottom", "top"]);
}

/// A step such as `empty5` starts a service whose image has that folder, with that owner. The rule follows
/// Compose 5.5 with Docker 26.1. `cut` interrupts a copy.
#[test]
#[ignore = "needs root"]
fn later_start_keeps_the_owner_of_an_empty_volume() {
    for (steps, expected) in [
        ("chown empty0 empty0", "1000 755"),
        ("empty5 chown empty5", "1000 755"),
        ("chmod empty5", "0 777"),
        ("chown files5", "1000 755 1000"),
        ("empty0 empty5", "5 755"),
        ("empty5 empty0", "0 755"),
        ("empty0 empty5 empty0", "5 755"),
        ("empty0 files5", "5 755 5"),
        ("files5 empty0", "5 755 5"),
        ("chown plain", "0 755"),
        ("chown cut files5", "5 755 5"),
    ] {
        let world = World::new();
        for (name, user) in [("empty0", 0), ("empty5", 5), ("files5", 5)] {
            let folder = world.layers[0].join(name);
            fs::create_dir(&folder).unwrap();
            fs::set_permissions(&folder, fs::Permissions::from_mode(0o755)).unwrap();
            chown(folder, Some(user), None).unwrap();
        }
        fs::write(world.layers[0].join("files5/file"), "").unwrap();
        chown(world.layers[0].join("files5/file"), Some(5), None).unwrap();
        let data = store::data(&world.volumes, "data");

        for step in steps.split(' ') {
            match step {
                "chown" => chown(&data, Some(1000), None).unwrap(),
                "chmod" => fs::set_permissions(&data, fs::Permissions::from_mode(0o777)).unwrap(),
                "cut" => fs::write(world.volumes.join("data").join(MARK), SETS_OWNER).unwrap(),
                "plain" => world.fill("/empty0").unwrap(),
                folder => world.fill_for(&format!("/{folder}"), Some(folder.into())).unwrap(),
            }
        }

        let top = data.metadata().unwrap();
        let file = data.join("file").metadata().map(|it| format!(" {}", it.uid()));
        let found = format!("{} {:o}{}", top.uid(), top.mode() & 0o777, file.unwrap_or_default());
        assert_eq!(found, expected, "{steps}");
    }
}
