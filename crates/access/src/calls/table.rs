//! The permissions of each role: a table of all calls.
//!
//! A test compares it with the proto files, and writes `docs/reference/roles.md`.

use swarm_proto::v1;
use swarm_types::Role::{Admin, Deployer, Viewer};

use super::{Call, filter};
use crate::Action::{Build, Change, Read, UseImage};
use crate::answers::{self, list, of_tasks, one};
use crate::requests;

/// Every call of a node's API.
#[rustfmt::skip]
pub static CALLS: &[Call] = &[
    // Services, stacks and tasks.
    Call::new("Control/CreateService", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::CreateServiceRequest| {
            requests::infer_stack(cx, it.spec.as_mut().and_then(|it| it.annotations.as_mut()))
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::CreateServiceResponse| {
            one(cx, &mut it.service, answers::service)
        })),
    Call::new("Control/UpdateService", Deployer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::UpdateServiceResponse| {
            one(cx, &mut it.service, answers::service)
        })),
    Call::new("Control/RollbackService", Deployer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::UpdateServiceResponse| {
            one(cx, &mut it.service, answers::service)
        })),
    Call::new("Control/RemoveService", Deployer),
    Call::new("Control/RestartTask", Deployer),
    Call::new("Control/GetService", Viewer)
        .answer(|cx, bytes| filter(bytes, |it| answers::service_with_progress(cx, it))),
    Call::new("Control/ListServices", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListServicesResponse| {
            list(cx, &mut it.services, answers::listed_service)
        })),
    Call::new("Control/DeployStack", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::DeployStackRequest| {
            requests::deploy(cx, it)
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::DeployStackResponse| {
            one(cx, &mut it.deployment, answers::deployment)
        })),
    Call::new("Control/RollbackStack", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::RollbackStackRequest| {
            cx.authorize(Change(&it.stack))
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::DeployStackResponse| {
            one(cx, &mut it.deployment, answers::deployment)
        })),
    Call::new("Control/ForgetDeployments", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ForgetDeploymentsRequest| {
            cx.authorize(Change(&it.stack))
        })),
    Call::new("Control/RemoveStackServices", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::RemoveStackServicesRequest| {
            cx.authorize(Change(&it.stack))
        })),
    Call::new("Control/StopStack", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::StackRunStateRequest| {
            cx.authorize(Change(&it.stack))
        })),
    Call::new("Control/StartStack", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::StackRunStateRequest| {
            cx.authorize(Change(&it.stack))
        })),
    Call::new("Control/ListDeployments", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListDeploymentsResponse| {
            list(cx, &mut it.deployments, answers::deployment)
        })),
    Call::new("Control/ListTasks", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListTasksResponse| answers::tasks(cx, it))),
    Call::new("Control/GetTask", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::GetTaskResponse| {
            one(cx, &mut it.task, answers::task)
        })),
    Call::new("Control/ExplainTask", Viewer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ExplainTaskRequest| requests::read_task(cx, &it.id))),
    Call::new("Control/ListMoves", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListMovesResponse| {
            of_tasks(cx, &mut it.moves, |it| &it.task)
        })),
    Call::new("Control/Watch", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::WatchResponse| answers::events(cx, it))),
    Call::new("Control/ListHistory", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListHistoryResponse| {
            list(cx, &mut it.entries, answers::history_entry)
        })),
    Call::new("Control/ForecastLoss", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ForecastLossResponse| answers::forecast(cx, it))),
    Call::new("Control/ListProblems", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListProblemsResponse| answers::problems(cx, it))),
    Call::new("Control/ListRoutes", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListRoutesResponse| {
            list(cx, &mut it.routes, answers::route)
        })),
    // Secrets, configs and networks.
    Call::new("Control/CreateSecret", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::CreateSecretRequest| {
            requests::infer_external(cx, it.spec.as_mut().and_then(|it| it.annotations.as_mut()))
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::CreateSecretResponse| {
            one(cx, &mut it.secret, answers::secret)
        })),
    Call::new("Control/UpdateSecret", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::UpdateSecretRequest| {
            requests::change_secret(cx, &it.id)
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::UpdateSecretResponse| {
            one(cx, &mut it.secret, answers::secret)
        })),
    Call::new("Control/RotateSecret", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::RotateSecretRequest| {
            requests::change_secret(cx, &it.id)
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::RotateSecretResponse| {
            one(cx, &mut it.secret, answers::secret)
        })),
    Call::new("Control/RemoveSecret", Deployer),
    Call::new("Control/GetSecret", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::GetSecretResponse| {
            one(cx, &mut it.secret, answers::secret)
        })),
    Call::new("Control/ListSecrets", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListSecretsResponse| {
            list(cx, &mut it.secrets, answers::secret)
        })),
    Call::new("Control/CreateConfig", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::CreateConfigRequest| {
            requests::infer_external(cx, it.spec.as_mut().and_then(|it| it.annotations.as_mut()))
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::CreateConfigResponse| {
            one(cx, &mut it.config, answers::config)
        })),
    Call::new("Control/UpdateConfig", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::UpdateConfigRequest| {
            requests::change_config(cx, &it.id)
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::UpdateConfigResponse| {
            one(cx, &mut it.config, answers::config)
        })),
    Call::new("Control/RotateConfig", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::RotateConfigRequest| {
            requests::change_config(cx, &it.id)
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::RotateConfigResponse| {
            one(cx, &mut it.config, answers::config)
        })),
    Call::new("Control/RemoveConfig", Deployer),
    Call::new("Control/GetConfig", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::GetConfigResponse| {
            one(cx, &mut it.config, answers::config)
        })),
    Call::new("Control/ListConfigs", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListConfigsResponse| {
            list(cx, &mut it.configs, answers::config)
        })),
    Call::new("Control/CreateNetwork", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::CreateNetworkRequest| {
            requests::infer_external(cx, it.spec.as_mut().and_then(|it| it.annotations.as_mut()))
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::CreateNetworkResponse| {
            one(cx, &mut it.network, answers::network)
        })),
    Call::new("Control/RemoveNetwork", Deployer),
    Call::new("Control/GetNetwork", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::GetNetworkResponse| {
            one(cx, &mut it.network, answers::network)
        })),
    Call::new("Control/ListNetworks", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListNetworksResponse| {
            list(cx, &mut it.networks, answers::network)
        })),
    Call::new("NodeLocal/Networks", Viewer)
        .request(|_, bytes| filter(bytes, |it: &mut v1::ListLocalNetworksRequest| {
            it.open_bridge = false;
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListLocalNetworksResponse| {
            list(cx, &mut it.networks, answers::network);
            list(cx, &mut it.local, |cx, it| answers::show(cx, "", it));
        })),
    Call::new("NodeLocal/CreateNetwork", Admin),
    Call::new("NodeLocal/RemoveNetwork", Admin),
    // Volumes. An adoption can take any volume of a node.
    Call::new("Control/ListVolumes", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListVolumesResponse| {
            list(cx, &mut it.volumes, answers::volume)
        })),
    Call::new("Control/SetVolumeScope", Deployer),
    Call::new("Control/ResetVolume", Deployer),
    Call::new("Control/RemoveVolume", Deployer),
    Call::new("Control/UpdateVolumeLabels", Deployer),
    Call::new("Control/CancelVolumeOperation", Deployer),
    Call::new("Control/StartVolumeOperation", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::StartVolumeOperationRequest| {
            it.stack.clear();
            requests::use_volume(cx, &it.volume)
        })),
    Call::new("Control/AdoptVolume", Admin),
    Call::new("Tasks/ListVolumes", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListLocalVolumesResponse| {
            list(cx, &mut it.volumes, answers::local_volume)
        })),
    Call::new("Volumes/List", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListLocalVolumesResponse| {
            list(cx, &mut it.volumes, answers::local_volume)
        })),
    Call::new("Tasks/RemoveVolume", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::RemoveNodeVolumeRequest| {
            requests::use_volume(cx, &it.name)
        })),
    Call::new("Volumes/Remove", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::RemoveLocalVolumeRequest| {
            requests::use_volume(cx, &it.name)
        })),
    Call::new("Tasks/ExportVolume", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ExportVolumeRequest| {
            requests::use_volume(cx, &it.name)
        })),
    Call::new("Tasks/ImportVolume", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ImportVolumeRequest| {
            requests::import_volume(cx, it)
        })),
    Call::new("Tasks/ListSnapshots", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ListSnapshotsRequest| {
            requests::use_volume(cx, &it.volume)
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListSnapshotsResponse| {
            list(cx, &mut it.snapshots, answers::snapshot)
        })),
    Call::new("Volumes/Create", Admin)
        .alternative("a volume is created when a service mounts it"),
    // The containers of tasks, and plain containers.
    Call::new("Tasks/List", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListLocalTasksResponse| answers::local_tasks(cx, it))),
    Call::new("Tasks/Logs", Viewer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::LogsRequest| requests::logs(cx, it))),
    Call::new("Tasks/ListLogs", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListLogsResponse| answers::stored_logs(cx, it))),
    Call::new("Tasks/Stats", Viewer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::StatsRequest| requests::read_tasks(cx, &it.tasks)))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::StatsResponse| {
            of_tasks(cx, &mut it.tasks, |it| &it.task)
        })),
    Call::new("Tasks/Usage", Viewer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::UsageRequest| requests::usage(cx, it))),
    Call::new("Tasks/AccessLog", Viewer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::AccessLogRequest| cx.authorize(Read(&it.stack)))),
    Call::new("Tasks/Exec", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ExecRequest| requests::exec(cx, it))),
    Call::new("Tasks/Signal", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::SignalRequest| requests::enter(cx, &it.task))),
    Call::new("Files/Stat", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::StatFileRequest| requests::enter(cx, &it.container))),
    Call::new("Files/Read", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ReadFilesRequest| {
            requests::enter(cx, &it.container)
        })),
    Call::new("Files/Changes", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::FileChangesRequest| {
            requests::enter(cx, &it.container)
        })),
    Call::new("Files/Write", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::WriteFilesRequest| requests::write_files(cx, it))),
    Call::new("Files/Size", Viewer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ContainerSizeRequest| {
            requests::read_task(cx, &it.container)
        })),
    Call::new("Files/Commit", Admin),
    Call::new("Containers/List", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListContainersResponse| {
            list(cx, &mut it.containers, |cx, it| answers::show(cx, "", it))
        })),
    Call::new("Containers/Wait", Viewer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::WaitRequest| requests::read_task(cx, &it.container))),
    Call::new("Containers/Create", Admin)
        .alternative("a deployer runs one-off commands with `swarm run --like SERVICE`"),
    Call::new("Containers/Change", Admin),
    Call::new("Containers/Attach", Admin),
    Call::new("Events/List", Viewer)
        .request(|_, bytes| filter(bytes, |it: &mut v1::ListLocalEventsRequest| it.since_ns = None))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListLocalEventsResponse| {
            answers::local_events(cx, it)
        })),
    Call::new("Attachments/List", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListAttachmentsResponse| {
            it.attachments.retain(|_| cx.reads(""))
        })),
    Call::new("Attachments/Attach", Admin),
    Call::new("Attachments/Detach", Admin),
    // Images. Nodes start the image that has a tag, so only admins give tags.
    Call::new("Images/List", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListImagesResponse| {
            it.images.retain(|_| cx.reads("") || cx.caller.rights.role == Deployer);
            answers::foreign(cx, it)
        })),
    Call::new("Images/Inspect", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::InspectImageResponse| answers::foreign(cx, it))),
    Call::new("Images/Resolve", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ResolveRequest| {
            cx.authorize(UseImage(&it.reference))
        })),
    Call::new("Tasks/FindImage", Deployer),
    Call::new("Images/Load", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::LoadRequest| requests::load_images(cx, it))),
    Call::new("Images/Pull", Admin)
        .alternative("nodes pull the images of services by themselves"),
    Call::new("Images/ListCopies", Admin),
    Call::new("Images/ListTags", Admin),
    Call::new("Images/Push", Admin),
    Call::new("Images/Tag", Admin),
    Call::new("Images/Remove", Admin),
    Call::new("Images/Save", Admin),
    Call::new("Images/Login", Admin),
    Call::new("Images/Build", Deployer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::BuildRequest| requests::build(cx, it))),
    Call::new("Images/BuildInfo", Deployer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::BuildInfoResponse| {
            it.refusal = cx.authorize(Build).err().map(|it| it.to_string()).unwrap_or_default();
        })),
    // BuildKit's protocol names no stack.
    Call::new("Images/ConnectBuilder", Admin)
        .alternative("deployers build with `swarm up --build`"),
    Call::new("Images/BuildCache", Admin),
    // Nodes and the cluster.
    Call::new("Control/ListNodes", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListNodesResponse| {
            list(cx, &mut it.nodes, answers::node)
        })),
    Call::new("Control/GetNode", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::GetNodeResponse| {
            one(cx, &mut it.node, answers::node)
        })),
    Call::new("Control/GetCluster", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::GetClusterResponse| {
            one(cx, &mut it.cluster, answers::foreign)
        })),
    Call::new("NodeLocal/Info", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::InfoResponse| {
            it.denies_host_access = !cx.caller.is_admin();
            one(cx, &mut it.cluster, answers::foreign)
        })),
    Call::new("NodeLocal/Version", Viewer),
    Call::new("NodeLocal/Metrics", Viewer)
        .request(|cx, bytes| filter(bytes, |_: &mut v1::MetricsRequest| cx.authorize(Read("")))),
    Call::new("Tasks/CheckBinds", Admin),
    Call::new("Tasks/CheckNode", Admin)
        .alternative("ask an admin to run `swarm doctor`"),
    Call::new("Control/UpdateNode", Admin),
    Call::new("Control/RemoveNode", Admin),
    Call::new("Control/TransferLeadership", Admin),
    Call::new("Control/UpdateCluster", Admin),
    Call::new("Control/GetUnlockKey", Admin),
    Call::new("Control/RotateUnlockKey", Admin),
    Call::new("Control/RequestBackup", Admin),
    Call::new("Control/GetBackupKey", Admin),
    Call::new("Control/RotateBackupKey", Admin),
    Call::new("Control/TakeOverRepository", Admin),
    Call::new("Control/GetJoinToken", Admin),
    Call::new("Control/RotateJoinToken", Admin),
    Call::new("Control/CreateUser", Admin),
    Call::new("Control/ListUsers", Admin),
    Call::new("Control/UpdateUser", Admin),
    Call::new("Control/RemoveUser", Admin),
    Call::new("Control/CreateAlert", Admin),
    Call::new("Control/ListAlerts", Admin),
    Call::new("Control/RemoveAlert", Admin),
    Call::new("Control/TestAlert", Admin),
    Call::new("NodeLocal/Init", Admin),
    Call::new("NodeLocal/Join", Admin),
    Call::new("NodeLocal/Leave", Admin),
    Call::new("NodeLocal/Unlock", Admin),
    Call::new("NodeLocal/Backup", Admin),
    Call::new("NodeLocal/Restore", Admin),
    // A session has the rights of its caller.
    Call::new("NodeLocal/OpenPage", Viewer),
    Call::new("NodeLocal/EndPageSessions", Viewer),
];
