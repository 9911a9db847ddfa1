//! The permissions of each role: a table of all calls.
//!
//! A test compares it with the proto files, and writes `docs/reference/roles.md`.

use swarm_proto::v1;
use swarm_types::Role::{Admin, Deployer, Viewer};

use super::{Call, filter};
use crate::Action::{Build, Change, Read, UseImage};
use crate::answers::{self, list, of_tasks, one};
use crate::audit::{self, Subject, of};
use crate::requests;

/// Every call of a node's API.
#[rustfmt::skip]
pub static CALLS: &[Call] = &[
    // Services, stacks and tasks.
    Call::new("Control/CreateService", Deployer)
        .audit(audit::create_service)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::CreateServiceRequest| {
            requests::infer_stack(cx, it.spec.as_mut().and_then(|it| it.annotations.as_mut()))
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::CreateServiceResponse| {
            one(cx, &mut it.service, answers::service)
        })),
    Call::new("Control/UpdateService", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::UpdateServiceRequest| names.service(&it.id)))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::UpdateServiceResponse| {
            one(cx, &mut it.service, answers::service)
        })),
    Call::new("Control/RollbackService", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::RollbackServiceRequest| names.service(&it.id)))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::UpdateServiceResponse| {
            one(cx, &mut it.service, answers::service)
        })),
    Call::new("Control/RemoveService", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::RemoveServiceRequest| names.service(&it.id))),
    Call::new("Control/RestartTask", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::RestartTaskRequest| names.container(&it.id))),
    Call::new("Control/GetService", Viewer)
        .answer(|cx, bytes| filter(bytes, |it| answers::service_with_progress(cx, it))),
    Call::new("Control/ListServices", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListServicesResponse| {
            list(cx, &mut it.services, answers::listed_service)
        })),
    Call::new("Control/DeployStack", Deployer)
        .audit(audit::deploy)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::DeployStackRequest| {
            requests::deploy(cx, it)
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::DeployStackResponse| {
            one(cx, &mut it.deployment, answers::deployment)
        })),
    Call::new("Control/RollbackStack", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::RollbackStackRequest| audit::stack_change(names, it.stack, it.dry_run)))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::RollbackStackRequest| {
            cx.authorize(Change(&it.stack))
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::DeployStackResponse| {
            one(cx, &mut it.deployment, answers::deployment)
        })),
    // The manager leaves out the volumes and deployments that the caller may not read.
    Call::new("Control/ChooseStates", Deployer).unlogged(),
    Call::new("Control/RestoreStack", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::RestoreStackRequest| audit::stack_change(names, it.stack, it.dry_run)))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::RestoreStackRequest| {
            cx.authorize(Change(&it.stack))
        })),
    Call::new("Control/ForgetDeployments", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::ForgetDeploymentsRequest| names.stack(it.stack)))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ForgetDeploymentsRequest| {
            cx.authorize(Change(&it.stack))
        })),
    Call::new("Control/StartRehearsal", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::StartRehearsalRequest| {
            names.stack(it.stack).with(if it.data.is_none() { "dry run" } else { "" })
        }))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::StartRehearsalRequest| {
            cx.authorize(Change(&it.stack))
        })),
    Call::new("Control/RehearseRelease", Deployer)
        .audit(|_, bytes| of(bytes, |it: v1::RehearseReleaseRequest| {
            Subject::new(it.deploy.and_then(|it| it.stack).unwrap_or_default().name)
        }))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::RehearseReleaseRequest| {
            requests::deploy(cx, it.deploy.get_or_insert_default())
        })),
    Call::new("Control/ListRehearsals", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListRehearsalsResponse| {
            it.rehearsals.retain(|rehearsal| cx.reads(&rehearsal.stack))
        })),
    Call::new("Control/RemoveStackServices", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::RemoveStackServicesRequest| names.stack(it.stack)))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::RemoveStackServicesRequest| {
            cx.authorize(Change(&it.stack))
        })),
    Call::new("Control/StopStack", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::StackRunStateRequest| names.stack(it.stack)))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::StackRunStateRequest| {
            cx.authorize(Change(&it.stack))
        })),
    Call::new("Control/StartStack", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::StackRunStateRequest| names.stack(it.stack)))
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
        .audit(|_, bytes| of(bytes, |it: v1::CreateSecretRequest| {
            audit::spec(it.spec.and_then(|it| it.annotations))
        }))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::CreateSecretRequest| {
            requests::infer_external(cx, it.spec.as_mut().and_then(|it| it.annotations.as_mut()))
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::CreateSecretResponse| {
            one(cx, &mut it.secret, answers::secret)
        })),
    Call::new("Control/UpdateSecret", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::UpdateSecretRequest| names.secret(&it.id)))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::UpdateSecretRequest| {
            requests::change_secret(cx, &it.id)
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::UpdateSecretResponse| {
            one(cx, &mut it.secret, answers::secret)
        })),
    Call::new("Control/RotateSecret", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::RotateSecretRequest| names.secret(&it.id)))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::RotateSecretRequest| {
            requests::change_secret(cx, &it.id)
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::RotateSecretResponse| {
            one(cx, &mut it.secret, answers::secret)
        })),
    Call::new("Control/RemoveSecret", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::RemoveSecretRequest| names.secret(&it.id))),
    Call::new("Control/GetSecret", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::GetSecretResponse| {
            one(cx, &mut it.secret, answers::secret)
        })),
    Call::new("Control/ListSecrets", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListSecretsResponse| {
            list(cx, &mut it.secrets, answers::secret)
        })),
    Call::new("Control/CreateConfig", Deployer)
        .audit(|_, bytes| of(bytes, |it: v1::CreateConfigRequest| {
            audit::spec(it.spec.and_then(|it| it.annotations))
        }))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::CreateConfigRequest| {
            requests::infer_external(cx, it.spec.as_mut().and_then(|it| it.annotations.as_mut()))
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::CreateConfigResponse| {
            one(cx, &mut it.config, answers::config)
        })),
    Call::new("Control/UpdateConfig", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::UpdateConfigRequest| names.config(&it.id)))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::UpdateConfigRequest| {
            requests::change_config(cx, &it.id)
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::UpdateConfigResponse| {
            one(cx, &mut it.config, answers::config)
        })),
    Call::new("Control/RotateConfig", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::RotateConfigRequest| names.config(&it.id)))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::RotateConfigRequest| {
            requests::change_config(cx, &it.id)
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::RotateConfigResponse| {
            one(cx, &mut it.config, answers::config)
        })),
    Call::new("Control/RemoveConfig", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::RemoveConfigRequest| names.config(&it.id))),
    Call::new("Control/GetConfig", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::GetConfigResponse| {
            one(cx, &mut it.config, answers::config)
        })),
    Call::new("Control/ListConfigs", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListConfigsResponse| {
            list(cx, &mut it.configs, answers::config)
        })),
    Call::new("Control/CreateNetwork", Deployer)
        .audit(|_, bytes| of(bytes, |it: v1::CreateNetworkRequest| {
            audit::spec(it.spec.and_then(|it| it.annotations))
        }))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::CreateNetworkRequest| {
            requests::infer_external(cx, it.spec.as_mut().and_then(|it| it.annotations.as_mut()))
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::CreateNetworkResponse| {
            one(cx, &mut it.network, answers::network)
        })),
    Call::new("Control/RemoveNetwork", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::RemoveNetworkRequest| names.network(&it.id))),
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
    Call::new("NodeLocal/CreateNetwork", Admin)
        .audit(|_, bytes| of(bytes, |it: v1::CreateLocalNetworkRequest| {
            audit::spec(it.spec.and_then(|it| it.annotations))
        })),
    Call::new("NodeLocal/RemoveNetwork", Admin)
        .audit(|names, bytes| of(bytes, |it: v1::RemoveLocalNetworkRequest| names.network(&it.network))),
    // Volumes. An adoption can take any volume of a node.
    Call::new("Control/ListVolumes", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListVolumesResponse| {
            list(cx, &mut it.volumes, answers::volume)
        })),
    Call::new("Control/SetVolumeScope", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::SetVolumeScopeRequest| names.volume(&it.id))),
    Call::new("Control/ResetVolume", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::ResetVolumeRequest| names.volume(&it.id))),
    Call::new("Control/RemoveVolume", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::RemoveVolumeRequest| names.volume(&it.id))),
    Call::new("Control/UpdateVolumeLabels", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::UpdateVolumeLabelsRequest| names.volume(&it.id))),
    Call::new("Control/CancelVolumeOperation", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::CancelVolumeOperationRequest| names.volume(&it.id))),
    Call::new("Control/StartVolumeOperation", Deployer)
        .audit(audit::volume_operation)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::StartVolumeOperationRequest| {
            requests::volume_operation(cx, it)
        })),
    Call::new("Control/AdoptVolume", Admin)
        .audit(|names, bytes| of(bytes, |it: v1::AdoptVolumeRequest| names.volume(&it.id))),
    Call::new("Tasks/ListVolumes", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListLocalVolumesResponse| {
            list(cx, &mut it.volumes, answers::local_volume)
        })),
    Call::new("Volumes/List", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListLocalVolumesResponse| {
            list(cx, &mut it.volumes, answers::local_volume)
        })),
    Call::new("Tasks/RemoveVolume", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::RemoveNodeVolumeRequest| {
            names.node_volume(it.name, &it.node)
        }))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::RemoveNodeVolumeRequest| {
            requests::remove_volume(cx, it)
        })),
    Call::new("Volumes/Remove", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::RemoveLocalVolumeRequest| names.named_volume(it.name)))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::RemoveLocalVolumeRequest| {
            requests::remove_copy(cx, &it.name, None)
        })),
    Call::new("Tasks/ExportVolume", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::ExportVolumeRequest| names.node_volume(it.name, &it.node)))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ExportVolumeRequest| {
            requests::use_volume(cx, &it.name)
        })),
    Call::new("Tasks/ImportVolume", Deployer)
        .audit(audit::import_volume)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ImportVolumeRequest| {
            requests::import_volume(cx, it)
        })),
    Call::new("Tasks/ListSnapshots", Deployer).unlogged()
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ListSnapshotsRequest| {
            requests::use_volume(cx, &it.volume)
        }))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListSnapshotsResponse| {
            list(cx, &mut it.snapshots, answers::snapshot)
        })),
    Call::new("Tasks/ListVolumeHistory", Deployer).unlogged()
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListVolumeHistoryResponse| {
            list(cx, &mut it.snapshots, answers::history_snapshot)
        })),
    Call::new("Tasks/PurgeHistory", Admin)
        .audit(|names, bytes| of(bytes, |it: v1::PurgeHistoryRequest| names.node_volume(it.volume, &it.node))),
    Call::new("Volumes/Create", Admin)
        .audit(|_, bytes| of(bytes, |it: v1::CreateLocalVolumeRequest| Subject::new(it.name)))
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
        .request(|cx, bytes| filter(bytes, |it: &mut v1::AccessLogRequest| requests::access_log(cx, &it.stack))),
    Call::new("Tasks/Exec", Deployer)
        .audit(audit::exec)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ExecRequest| requests::exec(cx, it))),
    Call::new("Tasks/Signal", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::SignalRequest| names.container(&it.task).with(it.signal)))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::SignalRequest| requests::enter(cx, &it.task))),
    Call::new("Files/Stat", Deployer).unlogged()
        .request(|cx, bytes| filter(bytes, |it: &mut v1::StatFileRequest| requests::enter(cx, &it.container))),
    Call::new("Files/Read", Deployer)
        .audit(|names, bytes| of(bytes, |it: v1::ReadFilesRequest| {
            names.container(&it.container).with(it.path.unwrap_or_else(|| "/".into()))
        }))
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ReadFilesRequest| {
            requests::enter(cx, &it.container)
        })),
    Call::new("Files/Changes", Deployer).unlogged()
        .request(|cx, bytes| filter(bytes, |it: &mut v1::FileChangesRequest| {
            requests::enter(cx, &it.container)
        })),
    Call::new("Files/Write", Deployer)
        .audit(audit::write_files)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::WriteFilesRequest| requests::write_files(cx, it))),
    Call::new("Files/Size", Viewer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ContainerSizeRequest| {
            requests::read_task(cx, &it.container)
        })),
    Call::new("Files/Commit", Admin)
        .audit(|names, bytes| of(bytes, |it: v1::CommitRequest| names.container(&it.container).with(it.name))),
    Call::new("Containers/List", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListContainersResponse| {
            list(cx, &mut it.containers, |cx, it| answers::show(cx, "", it))
        })),
    Call::new("Containers/Wait", Viewer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::WaitRequest| requests::read_task(cx, &it.container))),
    Call::new("Containers/Create", Admin)
        .audit(audit::create_container)
        .alternative("a deployer runs one-off commands with `swarm run --like SERVICE`"),
    Call::new("Containers/Change", Admin)
        .audit(audit::change_container),
    Call::new("Containers/Attach", Admin)
        .audit(audit::attach),
    Call::new("Events/List", Viewer)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ListLocalEventsRequest| requests::local_events(cx, it)))
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListLocalEventsResponse| {
            answers::local_events(cx, it)
        })),
    Call::new("Attachments/List", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListAttachmentsResponse| {
            if !cx.reads("") {
                it.attachments.clear();
            }
        })),
    Call::new("Attachments/Attach", Admin)
        .audit(audit::attach_network),
    Call::new("Attachments/Detach", Admin)
        .audit(|_, bytes| of(bytes, |it: v1::DetachContainerRequest| Subject::new(it.container))),
    // Images. Nodes start the image that has a tag, so only admins give tags.
    Call::new("Images/List", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::ListImagesResponse| {
            if !cx.reads("") && cx.caller.rights.role != Deployer {
                it.images.clear();
            }
            answers::foreign(cx, it)
        })),
    Call::new("Images/Inspect", Viewer)
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::InspectImageResponse| answers::foreign(cx, it))),
    Call::new("Images/Resolve", Deployer).unlogged()
        .request(|cx, bytes| filter(bytes, |it: &mut v1::ResolveRequest| {
            cx.authorize(UseImage(&it.reference))
        })),
    Call::new("Tasks/FindImage", Deployer).unlogged(),
    Call::new("Images/Load", Deployer)
        .audit(audit::load_images)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::LoadRequest| requests::load_images(cx, it))),
    Call::new("Images/Pull", Admin)
        .audit(|_, bytes| of(bytes, |it: v1::PullRequest| audit::image(&it.reference)))
        .alternative("nodes pull the images of services automatically"),
    Call::new("Images/ListCopies", Admin).unlogged(),
    Call::new("Images/ListTags", Admin).unlogged(),
    Call::new("Images/Push", Admin)
        .audit(|_, bytes| of(bytes, |it: v1::PushRequest| audit::image(&it.reference))),
    Call::new("Images/Tag", Admin)
        .audit(|_, bytes| of(bytes, |it: v1::TagImageRequest| Subject::new(it.reference).with(it.name))),
    Call::new("Images/Remove", Admin)
        .audit(|_, bytes| of(bytes, |it: v1::RemoveImageRequest| Subject::new(it.reference))),
    Call::new("Images/Save", Admin)
        .audit(|_, bytes| of(bytes, |it: v1::SaveImagesRequest| Subject::new(it.references.join(", ")))),
    Call::new("Images/Login", Admin)
        .audit(|_, bytes| of(bytes, |it: v1::LoginRequest| audit::image(&it.registry))),
    Call::new("Images/Build", Deployer)
        .audit(audit::build)
        .request(|cx, bytes| filter(bytes, |it: &mut v1::BuildRequest| requests::build(cx, it))),
    Call::new("Images/BuildInfo", Deployer).unlogged()
        .answer(|cx, bytes| filter(bytes, |it: &mut v1::BuildInfoResponse| {
            it.refusal = cx.authorize(Build).err().map(|it| it.to_string()).unwrap_or_default();
        })),
    // BuildKit's protocol names no stack.
    Call::new("Images/ConnectBuilder", Admin)
        .alternative("deployers build with `swarm up --build`"),
    Call::new("Images/BuildCache", Admin)
        .audit(audit::build_cache),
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
    Call::new("Tasks/AuditLog", Admin).unlogged(),
    Call::new("Tasks/CheckBinds", Admin).unlogged(),
    Call::new("Tasks/CheckNode", Admin).unlogged()
        .alternative("ask an admin to run `swarm doctor`"),
    Call::new("Control/UpdateNode", Admin)
        .audit(audit::update_node),
    Call::new("Control/RemoveNode", Admin)
        .audit(|names, bytes| of(bytes, |it: v1::RemoveNodeRequest| names.node(&it.id))),
    Call::new("Control/TransferLeadership", Admin)
        .audit(|names, bytes| of(bytes, |it: v1::TransferLeadershipRequest| names.node(&it.id))),
    Call::new("Control/UpdateCluster", Admin),
    Call::new("Control/GetUnlockKey", Admin),
    Call::new("Control/RotateUnlockKey", Admin),
    Call::new("Control/RequestBackup", Admin),
    Call::new("Control/GetBackupKey", Admin),
    Call::new("Control/RotateBackupKey", Admin),
    Call::new("Control/ConfirmBackupKey", Admin),
    Call::new("Control/TakeOverRepository", Admin),
    Call::new("Control/GetJoinToken", Admin)
        .audit(|_, bytes| of(bytes, |it: v1::GetJoinTokenRequest| audit::token(it.role))),
    Call::new("Control/RotateJoinToken", Admin)
        .audit(|_, bytes| of(bytes, |it: v1::RotateJoinTokenRequest| audit::token(it.role))),
    Call::new("Control/CreateUser", Admin)
        .audit(|_, bytes| of(bytes, |it: v1::CreateUserRequest| {
            Subject::new(it.name).with(audit::role(it.rights))
        })),
    Call::new("Control/ListUsers", Admin).unlogged(),
    Call::new("Control/UpdateUser", Admin)
        .audit(|names, bytes| of(bytes, |it: v1::UpdateUserRequest| {
            names.user(&it.id).with(audit::role(it.rights))
        })),
    Call::new("Control/RemoveUser", Admin)
        .audit(|names, bytes| of(bytes, |it: v1::RemoveUserRequest| names.user(&it.id))),
    Call::new("Control/CreateAlert", Admin)
        .audit(|_, bytes| of(bytes, |it: v1::CreateAlertRequest| Subject::new(it.name))),
    Call::new("Control/ListAlerts", Admin).unlogged(),
    Call::new("Control/RemoveAlert", Admin)
        .audit(|_, bytes| of(bytes, |it: v1::RemoveAlertRequest| Subject::new(it.name))),
    Call::new("Control/TestAlert", Admin)
        .audit(|_, bytes| of(bytes, |it: v1::TestAlertRequest| Subject::new(it.name))),
    Call::new("NodeLocal/Init", Admin)
        .audit(|_, bytes| of(bytes, |it: v1::InitRequest| {
            audit::flag(it.force_new_cluster, "force new cluster")
        })),
    Call::new("NodeLocal/Join", Admin),
    Call::new("NodeLocal/Leave", Admin),
    Call::new("NodeLocal/Unlock", Admin),
    Call::new("NodeLocal/Backup", Admin),
    Call::new("NodeLocal/Restore", Admin),
    // A session has the rights of its caller.
    Call::new("NodeLocal/OpenPage", Viewer).always_logged(),
    Call::new("NodeLocal/EndPageSessions", Viewer).always_logged(),
];
