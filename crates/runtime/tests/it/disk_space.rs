//! Images that do not fit on the disk.

use std::ffi::CString;
use std::io::Read as _;
use std::path::PathBuf;

use rustix::mount::{MountFlags, mount, mount_remount};
use serde_json::{Value, json};
use swarm_runtime::{Auth, Options, Runtime};
use testbed::Format;

use crate::mock::{Content, Mock};
use crate::pulls::{OCI, digest, image};
use crate::world::World;

/// A tar with one file of `size` zeros, as a zstd frame of a few kilobytes.
fn bomb(size: usize) -> (Vec<u8>, String) {
    const BLOCK: usize = 128 << 10;
    let mut tar = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(size as u64);
    header.set_mode(0o644);
    tar.append_data(&mut header, "zeros", std::io::repeat(0).take(size as u64)).unwrap();
    let tar = tar.into_inner().unwrap();
    // Magic, no content size, window of 1 MiB; then the header raw and runs of zeros.
    let mut frame = vec![0x28, 0xb5, 0x2f, 0xfd, 0x00, 0x50];
    let block = |last: usize, kind: usize, length: usize| {
        u32::try_from(length << 3 | kind << 1 | last).unwrap().to_le_bytes()[..3].to_vec()
    };
    frame.extend(block(0, 0, 512));
    frame.extend(&tar[..512]);
    let mut left = tar.len() - 512;
    while left > 0 {
        let length = left.min(BLOCK);
        left -= length;
        frame.extend(block(usize::from(left == 0), 1, length));
        frame.push(0);
    }
    (frame, digest(&tar))
}

/// A registry with an image of one layer.
async fn registry_with(layer: Vec<u8>, diff_id: &str) -> Mock {
    let members = image().members(Format::Oci).unwrap();
    let index: Value = serde_json::from_slice(&members["index.json"]).unwrap();
    let config = json!({
        "os": "linux", "architecture": index["manifests"][0]["platform"]["architecture"],
        "rootfs": { "type": "layers", "diff_ids": [diff_id] },
    });
    let config = serde_json::to_vec(&config).unwrap();
    let manifest = serde_json::to_vec(&json!({
        "schemaVersion": 2,
        "config": { "mediaType": "application/vnd.oci.image.config.v1+json",
            "digest": digest(&config), "size": config.len() },
        "layers": [{ "mediaType": "application/vnd.oci.image.layer.v1.tar+zstd",
            "digest": digest(&layer), "size": layer.len() }],
    }));
    let mut content = Content::default();
    content.manifest("1", OCI, &manifest.unwrap());
    content.blob(&digest(&config), config.clone());
    content.blob(&digest(&layer), layer);
    Mock::good(content).await
}

/// Mounts a file system in memory for containerd's layers.
fn give_disk(world: &World, size: &str) -> PathBuf {
    let socket = world.tenant.containerd().socket();
    let dir = socket.with_file_name("root/io.containerd.snapshotter.v1.overlayfs");
    let options = CString::new(format!("size={size}")).unwrap();
    mount("tmpfs", &dir, "tmpfs", MountFlags::empty(), options.as_c_str()).unwrap();
    std::fs::create_dir_all(dir.join("snapshots")).unwrap();
    dir
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_layer_that_would_fill_the_disk_is_refused_while_it_is_unpacked() {
    let world = World::alone().await;
    let disk = give_disk(&world, "96m");
    let options = Options { disk_reserve: 64 << 20, ..world.options.clone() };
    let runtime = Runtime::connect(options).await.unwrap();
    let (layer, diff_id) = bomb(128 << 20);
    assert!(layer.len() < 16 << 10);
    let blob = digest(&layer);
    let mock = registry_with(layer, &diff_id).await;
    let before = world.holdings();
    let auth = Auth::default();

    let refused = runtime.pull(&mock.name(), &auth, |_| {}).await.unwrap_err().to_string();

    let expected = format!("layer {blob} would leave less than 64 MiB free in {}", disk.display());
    assert!(refused.contains(&expected), "{refused}");
    assert_eq!(world.holdings(), before);
    // Another try does not fetch the layer.
    let again = runtime.pull(&mock.name(), &auth, |_| {}).await.unwrap_err().to_string();
    assert_eq!((again, mock.asked_for(&blob).len()), (refused, 1));
    // A larger disk is noticed at once.
    mount_remount(&disk, MountFlags::empty(), "size=512m").unwrap();
    runtime.pull(&mock.name(), &auth, |_| {}).await.unwrap();
}
