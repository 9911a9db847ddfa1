//! What each call of the node's services asks for.

/// How a call is checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Call {
    /// It gives no power over the host.
    Free,
    /// Refused for clients in containers. The text describes the call in the error message.
    OfHost(&'static str),
    /// Its first message decides.
    CreateContainer,
    ChangeContainer,
    AttachToContainer,
    Exec,
    StatFile,
    ReadFiles,
    WriteFiles,
    FileChanges,
    Commit,
    CreateService,
    UpdateService,
    DeployStack,
    CreateVolume,
    CreateSecret,
    UpdateSecret,
    RotateSecret,
}

use Call::{Free, OfHost};

/// Containers may not read tokens or keys of the cluster: with them, a container could escape its
/// limits.
const CLUSTER: Call = OfHost("a change of the nodes of the swarm");
const KEYS: Call = OfHost("a key, token or setting of the swarm");
/// Nodes start the image that has the right name, also for containers with power over the host.
const IMAGES: Call = OfHost(IMAGE_NAME);
pub(super) const IMAGE_NAME: &str = "an image with a name of your choice";
/// The new content would reach all services that use the object.
const CONTENT: Call = OfHost(NEW_CONTENT);
pub(super) const NEW_CONTENT: &str = "new content for the files of services";
const ATTACHMENTS: Call = OfHost("an attachment of another program");
const VOLUMES: Call = OfHost("a change of a volume of the swarm");
const PAGE: Call = OfHost("the web page");
/// It connects from the host to any address.
const CHECK: Call = OfHost("a check of a node");

/// All calls of the services on the node's socket.
const CALLS: &[(&str, Call, &[&str])] = &[
    ("Containers", Call::CreateContainer, &["Create"]),
    ("Containers", Call::ChangeContainer, &["Change"]),
    ("Containers", Call::AttachToContainer, &["Attach"]),
    ("Containers", Free, &["List", "Wait"]),
    ("Files", Call::StatFile, &["Stat"]),
    ("Files", Call::ReadFiles, &["Read"]),
    ("Files", Call::WriteFiles, &["Write"]),
    ("Files", Call::FileChanges, &["Changes"]),
    ("Files", Call::Commit, &["Commit"]),
    ("Tasks", Call::Exec, &["Exec"]),
    ("Tasks", Free, &["Logs", "Stats", "Usage", "List", "Signal", "FindImage"]),
    ("Tasks", Free, &["ListVolumes"]),
    ("Tasks", VOLUMES, &["RemoveVolume", "ExportVolume", "ImportVolume", "ListSnapshots"]),
    ("Tasks", CHECK, &["CheckNode"]),
    ("Tasks", IMAGES, &["LoadImages"]),
    ("Images", Free, &["List", "Pull", "Push", "Resolve", "Remove", "Inspect", "Save", "Login"]),
    ("Images", IMAGES, &["Load", "Tag"]),
    ("Volumes", Call::CreateVolume, &["Create"]),
    ("Volumes", Free, &["List", "Remove"]),
    ("Attachments", Free, &["List"]),
    ("Attachments", ATTACHMENTS, &["Attach", "Detach"]),
    ("NodeLocal", Free, &["Info", "Metrics", "Version"]),
    // The subnet of such a network has no route on the host.
    ("NodeLocal", Free, &["Networks", "CreateNetwork", "RemoveNetwork"]),
    ("NodeLocal", CLUSTER, &["Init", "Join", "Leave"]),
    ("NodeLocal", KEYS, &["Unlock", "Backup", "Restore"]),
    ("NodeLocal", PAGE, &["OpenPage"]),
    ("Control", Call::CreateService, &["CreateService"]),
    ("Control", Call::UpdateService, &["UpdateService"]),
    ("Control", Call::DeployStack, &["DeployStack"]),
    // It creates services again, also those with host access.
    ("Control", OfHost("a rollback of a stack"), &["RollbackStack"]),
    ("Control", Free, &["ListDeployments", "ForgetDeployments"]),
    ("Control", Free, &["RollbackService", "RemoveService", "RestartTask"]),
    ("Control", Free, &["GetService", "ListServices", "GetTask", "ListTasks", "ExplainTask"]),
    ("Control", Free, &["GetNode", "ListNodes", "TransferLeadership", "GetCluster"]),
    ("Control", Free, &["ListMoves", "Watch", "ListHistory"]),
    ("Control", CLUSTER, &["UpdateNode", "RemoveNode"]),
    ("Control", KEYS, &["UpdateCluster", "GetUnlockKey", "RotateUnlockKey"]),
    ("Control", KEYS, &["GetJoinToken", "RotateJoinToken"]),
    ("Control", KEYS, &["GetBackupKey", "RotateBackupKey"]),
    ("Control", Free, &["CreateConfig", "ListConfigs", "GetConfig", "UpdateConfig"]),
    ("Control", Free, &["RemoveConfig", "ListSecrets", "GetSecret", "RemoveSecret"]),
    ("Control", Call::CreateSecret, &["CreateSecret"]),
    ("Control", Call::UpdateSecret, &["UpdateSecret"]),
    ("Control", Call::RotateSecret, &["RotateSecret"]),
    ("Control", CONTENT, &["RotateConfig"]),
    ("Control", Free, &["CreateNetwork", "ListNetworks", "GetNetwork", "RemoveNetwork"]),
    ("Control", Free, &["ListVolumes"]),
    ("Control", VOLUMES, &["SetVolumeScope", "AdoptVolume", "ResetVolume", "RemoveVolume"]),
    ("Control", VOLUMES, &["UpdateVolumeLabels", "StartVolumeOperation", "CancelVolumeOperation"]),
];

/// How the call with this path in its request is checked. Unknown calls are refused to clients in containers.
pub(super) fn call(path: &str) -> Call {
    let name = path.strip_prefix("/swarm.v1.").unwrap_or_default();
    let (service, method) = name.split_once('/').unwrap_or_default();
    let mut calls = CALLS.iter();
    let found = calls.find(|(of, _, methods)| *of == service && methods.contains(&method));
    found.map_or(OfHost("this call"), |(_, call, _)| *call)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Services that only other nodes can call.
    const OF_NODES: [&str; 6] = ["Ca", "Dispatcher", "Managers", "Peers", "Raft", "Relay"];

    #[test]
    fn the_table_has_every_call_of_the_socket_once() {
        let listed = CALLS.iter().flat_map(|(service, _, methods)| {
            methods.iter().map(move |method| format!("{service}/{method}"))
        });
        let listed: Vec<String> = listed.collect();
        let of_nodes = |call: &str| OF_NODES.iter().any(|it| call.starts_with(&format!("{it}/")));
        let all = swarm_proto::CALLS.iter().filter(|call| !of_nodes(call));
        let all: BTreeSet<String> = all.map(ToString::to_string).collect();

        assert_eq!(listed.len(), all.len(), "a call is listed twice");
        assert_eq!(listed.into_iter().collect::<BTreeSet<_>>(), all);
    }

    #[test]
    fn unknown_calls_are_for_the_host() {
        for path in ["/swarm.v1.Containers/New", "/swarm.v2.Control/ListServices", "/", "List"] {
            assert_eq!(call(path), OfHost("this call"), "{path}");
        }
        assert_eq!(call("/swarm.v1.Control/ListServices"), Free);
        assert_eq!(call("/swarm.v1.Control/GetJoinToken"), KEYS);
    }
}
