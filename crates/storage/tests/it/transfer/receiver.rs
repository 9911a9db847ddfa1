//! A hostile sender against [`receive`].

use std::fs;
use std::os::unix::fs::symlink;

use swarm_storage::transfer::{Pass, receive};
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::process::Command;

use crate::transfer::fixture::{Folders, sh};

/// Sends `d/f` and asks the receiver to follow a link in place of `d`.
async fn send_through_link(folders: &Folders) {
    let (mut socket, child_socket) = UnixStream::pair().unwrap();
    let child_socket = child_socket.into_std().unwrap();
    child_socket.set_nonblocking(false).unwrap();
    let script = r#"exec rsync -logptDHAXdRI --numeric-ids --inplace --no-implied-dirs \
        --timeout=30 --blocking-io \
        --rsh="sh -c 'exec 4<&0; cat <&4 >&3 & exec cat <&3'" d/f peer:/ 3>&1 1>&2"#;
    let mut sender = Command::new("sh")
        .args(["-c", script])
        .current_dir(&folders.source)
        .stdout(std::os::fd::OwnedFd::from(child_socket))
        .spawn()
        .unwrap();
    let (mut near, far) = tokio::io::duplex(1 << 16);
    let relay = async move { tokio::io::copy_bidirectional(&mut socket, &mut near).await };
    let _ = tokio::join!(receive(&folders.target, Pass::FinalUpdate, far), relay, sender.wait());
}

#[tokio::test]
#[ignore = "needs root"]
async fn receive_through_link_writes_nothing_outside() {
    let folders = Folders::new();
    sh(folders.root.path(), "mkdir host source/d; echo safe > host/f; echo evil > source/d/f");
    symlink(folders.root.path().join("host"), folders.target.join("d")).unwrap();

    send_through_link(&folders).await;

    assert_eq!(fs::read_to_string(folders.root.path().join("host/f")).unwrap(), "safe\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn receive_of_hostile_bytes_removes_nothing() {
    let folders = Folders::new();
    sh(folders.root.path(), "echo 1 > host; ln host other; ln -s .. target/up");
    sh(&folders.target, "echo 1 > a; ln a b");
    let cases: [(Pass, &[u8], bool); 3] = [
        (Pass::Unlink, b"../host\0./up/host\0-delete\0\0", true),
        (Pass::Unlink, b"./a\0", false),
        (Pass::Final, b"--delete /\n", false),
    ];

    for (pass, bytes, is_ok) in cases {
        let (mut near, far) = tokio::io::duplex(1 << 16);
        near.write_all(bytes).await.unwrap();
        near.shutdown().await.unwrap();

        assert_eq!(receive(&folders.target, pass, far).await.is_ok(), is_ok, "{bytes:?}");
        sh(folders.root.path(), "test -f host; test -f target/a");
    }
}
