//! Advice about an import that fails after its upload.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::ops::ControlFlow;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Command, Stdio};
use std::thread;

use netns_test::Cluster;
use node_test::{Ran, until};

use crate::{HOST, Rig, advised, output};

/// Start of the name of the uploaded copy of the volume `data`.
const UPLOAD: &str = "data.incoming-";

#[test]
#[ignore = "needs root"]
fn advice_removes_an_upload_that_is_left() {
    let rig = Rig(Cluster::up(1));
    let failed = import(&rig, || ControlFlow::Break(()));
    assert!(failed.refusal().contains("the uploaded copy stays on w1"), "{failed}");
    assert!(upload(&rig).is_some());

    let inspected = rig.run_advised("m1", &failed, "volume inspect", &[]);
    assert!(!inspected.stdout.contains("import"), "{inspected}");
    let _ = rig.run_advised("m1", &failed, "volume rm", &[]).ok();

    assert_eq!(upload(&rig), None);
}

#[test]
#[ignore = "needs root"]
fn advice_repeats_a_failed_import() {
    let rig = Rig(Cluster::up(1));
    rig.0.load_image();
    let failed = import(&rig, || {
        // The node reports the removal before it answers.
        rig.run(&format!("volume rm --node w1 {}", upload(&rig).unwrap()));
        ControlFlow::Continue(())
    });
    assert!(failed.refusal().contains("does not have the copy"), "{failed}");
    rig.mount("data");
    let doctor = rig.until("m1", "doctor", |ran| ran.advice("volume import").is_some());

    let again = advised(&doctor, "volume import", &[("NODE", "w1")]);
    let _ = rig.with_input("m1", &again, File::open(rig.path("data.tar")).unwrap().into()).ok();

    rig.runs("data", "w1");
    assert_eq!(fs::read_to_string(rig.row("w1", "data")).unwrap(), "imported");
}

/// The name of the uploaded copy on w1.
fn upload(rig: &Rig) -> Option<String> {
    let entries = fs::read_dir(rig.0.volume_dir("w1")).unwrap();
    let mut names = entries.map(|it| it.unwrap().file_name().into_string().unwrap());
    names.find(|name| name.starts_with(UPLOAD))
}

/// Imports the volume `data` to w1, through a relay to m1. `after_upload` runs before m1 gets the
/// request that starts the operation. If it breaks, the command cannot reach m1 any more.
fn import(rig: &Rig, after_upload: impl FnOnce() -> ControlFlow<()>) -> Ran {
    let tar = rig.path("data.tar");
    let socket = rig.path("relay.sock");
    rig.write("row", "imported");
    let _ = output(Command::new("tar").args(["-cf", &tar, "row"]).current_dir(rig.0.dir())).ok();
    let daemon = UnixStream::connect(rig.socket("m1")).unwrap();
    let listener = UnixListener::bind(&socket).unwrap();
    listener.set_nonblocking(true).unwrap();
    let mut command = rig.command(HOST, &format!("volume import --node w1 -i {tar} data"));
    command.env("SWARM_SOCKET", &socket).stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = command.spawn().unwrap();
    let (client, _) =
        until("the command connects", || listener.accept().map_err(|why| why.to_string()));
    drop(listener);
    relay(client, daemon, after_upload);
    Ran::new(format!("{command:?}"), &child.wait_with_output().unwrap())
}

/// Copies both directions. The first request that names the uploaded copy starts the operation.
fn relay(
    mut client: UnixStream,
    mut daemon: UnixStream,
    after_upload: impl FnOnce() -> ControlFlow<()>,
) {
    let mut from = daemon.try_clone().unwrap();
    let mut to = client.try_clone().unwrap();
    thread::spawn(move || io::copy(&mut from, &mut to));
    let mut after_upload = Some(after_upload);
    let mut sent = Vec::new();
    let mut buffer = [0; 4096];
    while let Ok(length @ 1..) = client.read(&mut buffer) {
        sent.extend_from_slice(&buffer[..length]);
        let is_uploaded = String::from_utf8_lossy(&sent).contains(UPLOAD);
        let breaks = after_upload.take_if(|_| is_uploaded).is_some_and(|run| run().is_break());
        if breaks || daemon.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    for stream in [client, daemon] {
        let _ = stream.shutdown(Shutdown::Both);
    }
}
