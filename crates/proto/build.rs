//! Generates messages and services from `/proto`, without `protoc`.

use std::error::Error;
use std::path::{Path, PathBuf};

use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorSet};
use syn::{Item, ItemTrait, ReturnType, TraitItem, parse_quote};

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
const BOXED: [&str; 41] = [
    "Annotations.fields",
    "Change.change.abort",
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
    "Change.change.set_backup_status",
    "Change.change.set_certificate",
    "Change.change.set_cluster",
    "Change.change.set_folder_tie",
    "Change.change.set_rehearsal",
    "Change.change.set_user",
    "Change.change.update_cluster",
    "CreateTask.template.attachment",
    "DeferRemoval.removal",
    "OpenSession.description",
    "ReportVolumes.pool",
    "ReviseService.spec",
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
    "VolumeOptions.fields",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=../../proto");
    let files = protox::compile(FILES, ["../../proto"])?;
    let services = files.file.iter().flat_map(|file| &file.service);
    let calls = services.flat_map(|service| {
        service.method.iter().map(|method| format!("{}/{}", service.name(), method.name()))
    });
    let calls = format!("&{:?}", calls.collect::<Vec<_>>());
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("calls.rs"), calls)?;
    let mut specs = protox::Compiler::new(["../../proto"])?;
    specs.include_imports(true).open_file("resources.proto")?;
    std::fs::write(out.join("specs.binpb"), specs.encode_file_descriptor_set())?;
    let mut all = protox::Compiler::new(["../../proto"])?;
    all.include_imports(true).open_files(FILES)?;
    std::fs::write(out.join("all.binpb"), all.encode_file_descriptor_set())?;
    std::fs::write(out.join("schema.txt"), schema(&files))?;
    let mut build =
        tonic_prost_build::configure().btree_map(".").skip_debug([".swarm.v1.Sensitive"]);
    for part in BOXED {
        build = build.boxed(format!(".swarm.v1.{part}"));
    }
    // Clones of these fields share their bytes.
    for part in ["endpoints", "services"] {
        build = build.bytes(format!(".swarm.v1.NetworkUpdate.{part}"));
    }
    let mut config = tonic_prost_build::Config::new();
    config.enable_type_names();
    build.bytes(".swarm.v1.BuilderBytes.data").compile_fds_with_config(files, config)?;
    use_native_async(&out.join("swarm.v1.rs"))
}

/// All messages and enums in the form of `/proto/levels`. A call is a message whose field 1 is its request.
fn schema(files: &FileDescriptorSet) -> String {
    let mut lines = Vec::new();
    for file in &files.file {
        define("", &file.message_type, &file.enum_type, &mut lines);
        for service in &file.service {
            lines.extend(service.method.iter().map(|it| {
                format!("/swarm.v1.{}/{}{}", service.name(), it.name(), member(1, it.input_type()))
            }));
        }
    }
    lines.join("\n")
}

fn define(
    prefix: &str,
    messages: &[DescriptorProto],
    enums: &[EnumDescriptorProto],
    lines: &mut Vec<String>,
) {
    for it in enums {
        let values: String = it.value.iter().map(|value| member(value.number(), "")).collect();
        lines.push(format!("{prefix}{}{values}", it.name()));
    }
    for it in messages {
        let fields: String =
            it.field.iter().map(|it| member(it.number(), it.type_name())).collect();
        lines.push(format!("{prefix}{}{fields}", it.name()));
        define(&format!("{prefix}{}.", it.name()), &it.nested_type, &it.enum_type, lines);
    }
}

fn member(number: i32, type_name: &str) -> String {
    match type_name.strip_prefix(".swarm.v1.") {
        Some(inner) => format!(" {number}={inner}"),
        None => format!(" {number}"),
    }
}

/// Rewrites the server traits in a generated file, so that they are implemented without
/// `#[async_trait]`. The lifetime bounds of that macro make rustc prove anew for each method that the
/// server's whole state is `Send`, which more than quadruples the compile time of `node-services`
/// (rust-lang/rust#157595).
fn use_native_async(path: &Path) -> Result<(), Box<dyn Error>> {
    let mut file = syn::parse_file(&std::fs::read_to_string(path)?)?;
    for item in &mut file.items {
        let Item::Mod(module) = item else { continue };
        for item in module.content.iter_mut().flat_map(|(_, items)| items) {
            if let Item::Trait(server) = item {
                return_send_futures(server);
            }
        }
    }
    Ok(std::fs::write(path, prettyplease::unparse(&file))?)
}

/// Turns each `async fn call(..) -> T` into `fn call(..) -> impl Future<Output = T> + Send`.
fn return_send_futures(server: &mut ItemTrait) {
    server.attrs.retain(|attribute| !attribute.path().is_ident("async_trait"));
    for item in &mut server.items {
        if let TraitItem::Fn(method) = item
            && let ReturnType::Type(_, output) = &mut method.sig.output
            && method.sig.asyncness.take().is_some()
        {
            *output = parse_quote!(impl Future<Output = #output> + Send);
        }
    }
}
