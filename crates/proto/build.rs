//! Generates messages and services from `/proto`, without `protoc`.

use std::error::Error;
use std::path::PathBuf;

const FILES: [&str; 11] = [
    "ca.proto",
    "changes.proto",
    "containers.proto",
    "control.proto",
    "dispatcher.proto",
    "files.proto",
    "node.proto",
    "peers.proto",
    "raft.proto",
    "records.proto",
    "relay.proto",
];

/// Large parts of small messages. Most of them are also boxed in `swarm-types`.
const BOXED: [&str; 32] = [
    "Change.change.add_page_session",
    "Change.change.assign_task",
    "Change.change.create_alert",
    "Change.change.create_cluster",
    "Change.change.create_config",
    "Change.change.create_deployment",
    "Change.change.create_network",
    "Change.change.create_node",
    "Change.change.create_secret",
    "Change.change.create_service",
    "Change.change.create_task",
    "Change.change.create_user",
    "Change.change.create_volume",
    "Change.change.observe_task",
    "Change.change.open_session",
    "Change.change.origin",
    "Change.change.set_certificate",
    "Change.change.set_cluster",
    "Change.change.set_user",
    "Change.change.update_cluster",
    "CreateTask.template.attachment",
    "OpenSession.description",
    "RollbackService.status",
    "SetDeploymentStatus.status",
    "SetEndpoint.endpoint",
    "SetUpdateStatus.status",
    "SetVolumeActivity.activity",
    "Task.template.own",
    "TaskRuntime.runtime.container",
    "UpdateConfigObject.spec",
    "UpdateSecret.spec",
    "UpdateService.spec",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=../../proto");
    let files = protox::compile(FILES, ["../../proto"])?;
    let services = files.file.iter().flat_map(|file| &file.service);
    let calls = services.flat_map(|service| {
        service.method.iter().map(|method| format!("{}/{}", service.name(), method.name()))
    });
    let calls = format!("&{:?}", calls.collect::<Vec<_>>());
    std::fs::write(PathBuf::from(std::env::var("OUT_DIR")?).join("calls.rs"), calls)?;
    let mut build =
        tonic_prost_build::configure().btree_map(".").skip_debug([".swarm.v1.Sensitive"]);
    for part in BOXED {
        build = build.boxed(format!(".swarm.v1.{part}"));
    }
    // Clones of these fields share their bytes.
    for part in ["endpoints", "services"] {
        build = build.bytes(format!(".swarm.v1.NetworkUpdate.{part}"));
    }
    build.compile_fds(files)?;
    Ok(())
}
