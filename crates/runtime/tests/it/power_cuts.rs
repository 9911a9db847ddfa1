//! Images on a disk that loses its power.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use futures::{StreamExt, TryStreamExt};
use mkimage::Tree;
use swarm_runtime::{Auth, Commit, ContainerConfig, Import, Platform, Spare};
use testbed::{Config, Format, Image, Layers, Tenant, busybox_tree};

use crate::mock::{Content, Mock};
use crate::world::{WAIT, World, shell};

const FILES: usize = 400;
const WAYS: [&str; 5] = ["load", "pull", "copy", "import", "commit"];
/// A cut after the journal was committed, as it is every 5 s. Files then exist without their data.
const LATE_CUT: &str = "shutdown -f";
const IMMEDIATE_CUT: &str = "shutdown";

/// A containerd whose root is on a loop device.
struct Host {
    world: World,
    root: PathBuf,
}

impl Host {
    async fn new() -> Self {
        let mut world = World::of(Tenant::alone()).await;
        let root = world.tenant.containerd().socket().with_file_name("root");
        File::create(root.with_extension("img")).unwrap().set_len(1 << 31).unwrap();
        run(Command::new("mkfs.ext4").arg("-q").arg(root.with_extension("img")));
        world.tenant.containerd_mut().reboot_with(|| mount(&root));
        world.containers().await;
        Self { world, root }
    }

    async fn cut_power(&mut self, cut: &str) {
        run(Command::new("xfs_io").args(["-x", "-c", cut]).arg(&self.root));
        self.world.tenant.containerd_mut().reboot_with(|| mount(&self.root));
        self.world.containers().await;
    }

    async fn output(&self, id: &str, image: &str, script: &str) -> String {
        let config = ContainerConfig { image: image.into(), ..shell(id, script) };
        self.world.runtime.create(&config).await.unwrap();
        self.world.runtime.start(id).await.unwrap();
        self.world.output_with(id, "done").await
    }

    /// The number of files in `/data` that have the text, as a container sees them.
    async fn intact_files(&self, image: &str, text: &str) -> usize {
        let output = self.output("reader", image, "cat /data/*/*; echo done").await;
        self.world.runtime.remove("reader").await.unwrap();
        output.lines().filter(|line| *line == text).count()
    }

    /// Gets an image whose files have the name of the way as their text. Returns its reference.
    async fn get_image(&self, way: &str) -> String {
        let runtime = &self.world.runtime;
        let name = format!("{way}:1");
        match way {
            "load" => drop(self.world.load(&archive(way)).await.unwrap()),
            "pull" => {
                let mock = Mock::good(Content::of(&image(way))).await;
                runtime.pull(&mock.name(), &Auth::default(), |_| {}).await.unwrap();
                return mock.name();
            }
            "copy" => return self.copy_from_peer(way).await,
            "import" => {
                let wanted = Import {
                    name: Some(name.clone()),
                    config: serde_json::json!({}),
                    comment: String::new(),
                    platform: Platform::here(),
                };
                // The archive's largest member is its only layer.
                let flat = Image::build(&name, &Config::default(), vec![flat(way)], Layers::Plain);
                let members = flat.unwrap().members(Format::Oci).unwrap();
                let tar = members.into_values().max_by_key(Vec::len).unwrap();
                runtime.import(tar.as_slice(), wanted).await.unwrap();
            }
            "commit" => {
                let script = "for file in /data/*/*; do echo commit >$file.new; done; echo done";
                self.output("writer", "load:1", script).await;
                let config = serde_json::json!({});
                let wanted = Commit { name: name.clone(), config, ..Commit::default() };
                runtime.commit("writer", &wanted).await.unwrap();
            }
            _ => panic!("unknown way {way}"),
        }
        name
    }

    async fn copy_from_peer(&self, text: &str) -> String {
        let peer = World::empty().await;
        peer.load(&archive(text)).await.unwrap();
        let names = [format!("{text}:1")];
        let held = peer.runtime.held_images(&names).await.unwrap().remove(0).unwrap();
        let source = |digest: &str| {
            let runtime = peer.runtime.clone();
            let name = names[0].clone();
            let digest = digest.to_owned();
            let blob = async move { runtime.image_blob(&name, &digest).await };
            futures::stream::once(blob).map_err(std::io::Error::other).try_flatten().boxed()
        };
        self.world.runtime.copy_image(&names[0], &held, &source).await.unwrap();
        format!("{text}@{}", held.digest)
    }
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn mount(root: &Path) {
    // This also unmounts the disk in the mount namespaces of other tests.
    fs::remove_dir_all(root).unwrap();
    fs::create_dir(root).unwrap();
    let disk = root.with_extension("img");
    let devices = || run(Command::new("losetup").arg("--associated").arg(&disk));
    WAIT.until("the disk is released", || devices().is_empty());
    run(Command::new("mount").args(["-o", "loop"]).arg(&disk).arg(root));
}

fn with_files(mut tree: Tree, text: &str) -> Tree {
    for index in 0..FILES {
        tree.add_file(&format!("/data/{}/{index}", index % 7), 0o644, format!("{text}\n").into());
    }
    tree
}

fn flat(text: &str) -> Tree {
    with_files(busybox_tree(), text)
}

/// containerd unpacks the lowest layer into a bind mount, and the others into an overlay.
fn image(text: &str) -> Image {
    let trees = vec![busybox_tree(), with_files(Tree::skeleton(), text)];
    Image::build(&format!("{text}:1"), &Config::default(), trees, Layers::Plain).unwrap()
}

fn archive(text: &str) -> Vec<u8> {
    let mut archive = Vec::new();
    image(text).write(Format::Oci, &mut archive).unwrap();
    archive
}

async fn images_survive(cut: &str, foreign_dirty_bytes: usize) {
    let mut host = Host::new().await;
    for way in WAYS {
        fs::write(host.root.join(way), vec![1; foreign_dirty_bytes]).unwrap();
        let name = host.get_image(way).await;

        host.cut_power(cut).await;

        assert_eq!(host.intact_files(&name, way).await, FILES, "{way}");
        let names = [name];
        let saved = host.world.runtime.archive_of(&names).await.unwrap();
        saved.write(tokio::io::sink()).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn images_survive_a_cut_seconds_later() {
    images_survive(LATE_CUT, 0).await;
}

/// Beside so much unwritten data, each file of a layer is synced alone.
#[tokio::test]
#[ignore = "needs root"]
async fn images_survive_an_immediate_cut_beside_a_busy_writer() {
    images_survive(IMMEDIATE_CUT, 64 << 20).await;
}

/// Version 0.9.0 can have left such a layer.
#[tokio::test]
#[ignore = "needs root"]
async fn layer_with_empty_files_is_replaced_after_its_image_is_removed() {
    let host = Host::new().await;
    let name = host.get_image("load").await;
    let snapshots = host.root.join("io.containerd.snapshotter.v1.overlayfs");
    let empty = ["-path", "*/fs/data/*", "-type", "f", "-exec", "truncate", "-s0", "{}", "+"];
    run(Command::new("find").arg(snapshots).args(empty));
    assert_eq!(host.intact_files(&name, "load").await, 0);

    host.world.runtime.remove_image(&name, Spare::Startable).await.unwrap();
    host.get_image("load").await;

    assert_eq!(host.intact_files(&name, "load").await, FILES);
}
