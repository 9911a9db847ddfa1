//! The block copy, on honest and on hostile folders.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use swarm_storage::transfer::{Error, Progress, copy_blocks};

use crate::transfer::fixture::{Disk, Folders, describe, sh};

/// Returns the bytes written, and the skipped paths.
async fn copy(folders: &Folders, paths: &[&str]) -> Result<(u64, Vec<PathBuf>), Error> {
    let paths = Vec::from_iter(paths.iter().map(|it| Ok(PathBuf::from(it))));
    let skipped = Arc::new(Mutex::new(Vec::new()));
    let shared = Arc::clone(&skipped);
    let on_skipped = move |path: &Path| {
        shared.lock().unwrap().push(path.to_owned());
        Ok(())
    };
    let progress = Progress::default();
    let written =
        copy_blocks(&folders.source, &folders.target, paths.into_iter(), on_skipped, &progress)
            .await?;
    Ok((written, skipped.lock().unwrap().clone()))
}

#[tokio::test]
async fn only_differing_blocks_are_written() {
    let write = |at: u64| format!("printf XY | dd of=f bs=1 seek={at} conv=notrunc status=none");
    let cases = [
        (":".to_owned(), 0),
        (write(5), 4096),
        // Across the end of a block, of a buffer and of a segment.
        (write(4095), 8192),
        (write((128 << 10) - 1), 8192),
        (write((64 << 20) - 1), 8192),
        ("printf tail >> f".to_owned(), 4),
        ("truncate -s 5000 f".to_owned(), 0),
        ("truncate -s 0 f".to_owned(), 0),
    ];
    let folders = Folders::new();
    sh(&folders.source, "yes | head -c 65M > f");
    assert_eq!(copy(&folders, &["f"]).await.unwrap().0, 65 << 20);

    for (change, expected) in cases {
        sh(&folders.source, &change);

        let (written, skipped) = copy(&folders, &["./f"]).await.unwrap();

        assert_eq!((written, skipped.len()), (expected, 0), "{change}");
        sh(&folders.source, "cmp f ../target/f");
        let mtime = |folder: &Path| fs::metadata(folder.join("f")).unwrap().modified().unwrap();
        assert_eq!(mtime(&folders.source), mtime(&folders.target), "{change}");
    }
}

#[tokio::test]
async fn holes_stay_holes_and_are_not_read() {
    let folders = Folders::new();
    sh(&folders.target, "yes | head -c 4M > f");
    sh(&folders.source, "truncate -s 2M f; echo middle >> f; truncate -s 200G f");

    copy(&folders, &["f"]).await.unwrap();

    sh(&folders.source, "cmp -n 8M f ../target/f");
    let copy = fs::metadata(folders.target.join("f")).unwrap();
    assert!(copy.len() == 200 << 30 && copy.blocks() * 512 < 1 << 20, "{copy:?}");
}

#[tokio::test]
async fn links_and_special_files_are_skipped_on_both_sides() {
    let hostile = [
        "ln -s ../host/f f",
        "ln -s ../host/new f",
        r#"ln -s "$PWD/../host/f" f"#,
        "echo x > other; ln -s other f",
        "ln ../host/f f",
        "mkfifo f",
        "mkdir f",
    ];
    let hostile = hostile.map(|it| (it, "f")).into_iter().chain([
        ("ln -s ../host d", "d/f"),
        ("ln -s ../host d", "d/new"),
        (":", "../host/f"),
        (":", "/etc/passwd"),
    ]);
    for (script, path) in hostile {
        for side in ["source", "target"] {
            let folders = Folders::new();
            let root = folders.root.path();
            let honest = if side == "source" { &folders.target } else { &folders.source };
            sh(honest, "mkdir d; echo data | tee f d/f > d/new");
            sh(root, &format!("mkdir host; echo SECRET > host/f; cd {side}; {script}"));
            let before = describe(root);

            let copied = copy(&folders, &[path]).await.unwrap();

            assert_eq!(copied, (0, vec![PathBuf::from(path)]), "{script} in the {side}");
            assert_eq!(describe(root), before, "{script} in the {side}");
        }
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn devices_and_mounts_are_skipped_and_a_full_disk_fails() {
    let disk = Disk::tmpfs("size=1M");
    let mut folders = Folders::below(&disk.path);
    sh(&folders.source, "mknod zero c 1 5; head -c 600K /dev/urandom > big");

    assert_eq!(copy(&folders, &["zero"]).await.unwrap().1.len(), 1);
    let error = copy(&folders, &["big"]).await.unwrap_err().to_string();
    assert!(error.contains("No space left"), "{error}");

    sh(&folders.target, "rm big; mkdir disk");
    sh(&disk.path, "echo x > f");
    folders.source = disk.path.parent().unwrap().to_owned();
    assert_eq!(copy(&folders, &["disk/f"]).await.unwrap().1.len(), 1);
}
