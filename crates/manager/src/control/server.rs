//! The calls of the control API, with their access checks and audit log.

use futures::TryFutureExt;
use swarm_proto::v1;
use swarm_types::{
    Config, ConfigId, NetworkId, NodeId, Secret, SecretId, ServiceId, TaskId, UserId, VolumeId,
};
use tonic::{Request, Response};

use super::{Answer, Control, created, object_id, request_id, token, watch};
use crate::audit::Audit;

#[tonic::async_trait]
impl v1::control_server::Control for Control {
    async fn create_service(
        &self,
        request: Request<v1::CreateServiceRequest>,
    ) -> Answer<v1::CreateServiceResponse> {
        self.audited(
            "CreateService",
            request,
            |it| created::<ServiceId>(&it.request_id),
            |id, _, request| self.create(id, request),
        )
        .await
    }

    async fn update_service(
        &self,
        request: Request<v1::UpdateServiceRequest>,
    ) -> Answer<v1::UpdateServiceResponse> {
        self.audited(
            "UpdateService",
            request,
            |it| (request_id(&it.request_id), object_id::<ServiceId>(&it.id)),
            |id, service, request| self.update(id, service, request),
        )
        .await
    }

    async fn rollback_service(
        &self,
        request: Request<v1::RollbackServiceRequest>,
    ) -> Answer<v1::UpdateServiceResponse> {
        self.audited(
            "RollbackService",
            request,
            |it| (request_id(&it.request_id), object_id::<ServiceId>(&it.id)),
            |id, service, request| self.roll_back(id, service, request.spec_version),
        )
        .await
    }

    async fn deploy_stack(
        &self,
        request: Request<v1::DeployStackRequest>,
    ) -> Answer<v1::DeployStackResponse> {
        self.audited(
            "DeployStack",
            request,
            |it| {
                (
                    request_id(&it.request_id),
                    Ok(it.stack.as_ref().map(|it| it.name.clone()).unwrap_or_default()),
                )
            },
            |id, _, request| self.deploy(id, request),
        )
        .await
    }

    async fn rollback_stack(
        &self,
        request: Request<v1::RollbackStackRequest>,
    ) -> Answer<v1::DeployStackResponse> {
        self.audited(
            "RollbackStack",
            request,
            |it| (request_id(&it.request_id), Ok(it.stack.clone())),
            |id, _, request| self.roll_back_stack(id, request),
        )
        .await
    }

    async fn list_deployments(
        &self,
        request: Request<v1::ListDeploymentsRequest>,
    ) -> Answer<v1::ListDeploymentsResponse> {
        self.caller(&request)?;
        self.deployments(request.into_inner()).await.map(Response::new)
    }

    async fn forget_deployments(
        &self,
        request: Request<v1::ForgetDeploymentsRequest>,
    ) -> Answer<v1::ForgetDeploymentsResponse> {
        self.audited(
            "ForgetDeployments",
            request,
            |it| (request_id(&it.request_id), Ok(it.stack.clone())),
            |id, stack, _| self.forget(id, stack),
        )
        .await
    }

    async fn create_user(
        &self,
        request: Request<v1::CreateUserRequest>,
    ) -> Answer<v1::UserResponse> {
        self.audited(
            "CreateUser",
            request,
            |it| created::<UserId>(&it.request_id),
            |id, user, request| self.create_user(id, user, request),
        )
        .await
    }

    async fn list_users(
        &self,
        request: Request<v1::ListUsersRequest>,
    ) -> Answer<v1::ListUsersResponse> {
        self.caller(&request)?;
        self.users(request.into_inner()).await.map(Response::new)
    }

    async fn update_user(
        &self,
        request: Request<v1::UpdateUserRequest>,
    ) -> Answer<v1::UserResponse> {
        self.audited(
            "UpdateUser",
            request,
            |it| (request_id(&it.request_id), object_id::<UserId>(&it.id)),
            |id, user, request| self.update_user(id, user, request),
        )
        .await
    }

    async fn remove_user(
        &self,
        request: Request<v1::RemoveUserRequest>,
    ) -> Answer<v1::RemoveUserResponse> {
        self.audited(
            "RemoveUser",
            request,
            |it| (request_id(&it.request_id), object_id::<UserId>(&it.id)),
            |id, user, _| self.remove_user(id, user),
        )
        .await
    }

    async fn restart_task(
        &self,
        request: Request<v1::RestartTaskRequest>,
    ) -> Answer<v1::RestartTaskResponse> {
        self.audited(
            "RestartTask",
            request,
            |it| (request_id(&it.request_id), object_id::<TaskId>(&it.id)),
            |id, task, _| self.restart_task(id, task),
        )
        .await
    }

    async fn remove_service(
        &self,
        request: Request<v1::RemoveServiceRequest>,
    ) -> Answer<v1::RemoveServiceResponse> {
        self.audited(
            "RemoveService",
            request,
            |it| (request_id(&it.request_id), object_id::<ServiceId>(&it.id)),
            |id, service, _| self.remove(id, service),
        )
        .await
    }

    async fn get_service(
        &self,
        request: Request<v1::GetServiceRequest>,
    ) -> Answer<v1::GetServiceResponse> {
        self.caller(&request)?;
        self.service(request.into_inner()).await.map(Response::new)
    }

    async fn list_services(
        &self,
        request: Request<v1::ListServicesRequest>,
    ) -> Answer<v1::ListServicesResponse> {
        self.caller(&request)?;
        self.services(request.into_inner()).await.map(Response::new)
    }

    async fn list_tasks(
        &self,
        request: Request<v1::ListTasksRequest>,
    ) -> Answer<v1::ListTasksResponse> {
        self.caller(&request)?;
        self.tasks(request.into_inner()).await.map(Response::new)
    }

    async fn get_task(&self, request: Request<v1::GetTaskRequest>) -> Answer<v1::GetTaskResponse> {
        self.caller(&request)?;
        self.task(request.into_inner()).await.map(Response::new)
    }

    async fn list_nodes(
        &self,
        request: Request<v1::ListNodesRequest>,
    ) -> Answer<v1::ListNodesResponse> {
        self.caller(&request)?;
        self.nodes(request.into_inner()).await.map(Response::new)
    }

    async fn get_node(&self, request: Request<v1::GetNodeRequest>) -> Answer<v1::GetNodeResponse> {
        self.caller(&request)?;
        self.node(request.into_inner()).await.map(Response::new)
    }

    async fn update_node(
        &self,
        request: Request<v1::UpdateNodeRequest>,
    ) -> Answer<v1::UpdateNodeResponse> {
        self.audited(
            "UpdateNode",
            request,
            |it| (request_id(&it.request_id), object_id::<NodeId>(&it.id)),
            |id, node, request| self.update_node(id, node, request),
        )
        .await
    }

    async fn remove_node(
        &self,
        request: Request<v1::RemoveNodeRequest>,
    ) -> Answer<v1::RemoveNodeResponse> {
        self.audited(
            "RemoveNode",
            request,
            |it| (request_id(&it.request_id), object_id::<NodeId>(&it.id)),
            |id, node, request| self.remove_node(id, node, request.force),
        )
        .await
    }

    async fn transfer_leadership(
        &self,
        request: Request<v1::TransferLeadershipRequest>,
    ) -> Answer<v1::TransferLeadershipResponse> {
        self.audited(
            "TransferLeadership",
            request,
            |it| (request_id(&it.request_id), object_id::<NodeId>(&it.id)),
            |_, node, _| self.transfer_leadership(node),
        )
        .await
    }

    async fn explain_task(
        &self,
        request: Request<v1::ExplainTaskRequest>,
    ) -> Answer<v1::ExplainTaskResponse> {
        self.caller(&request)?;
        self.explain(request.into_inner()).await.map(Response::new)
    }

    async fn list_moves(
        &self,
        request: Request<v1::ListMovesRequest>,
    ) -> Answer<v1::ListMovesResponse> {
        self.caller(&request)?;
        self.moves(request.into_inner()).await.map(Response::new)
    }

    type WatchStream = watch::Events;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Answer<Self::WatchStream> {
        let caller = self.caller(&request)?;
        self.events(caller, &request.into_inner()).map(Response::new)
    }

    async fn list_history(
        &self,
        request: Request<v1::ListHistoryRequest>,
    ) -> Answer<v1::ListHistoryResponse> {
        self.caller(&request)?;
        self.history(request.into_inner()).await.map(Response::new)
    }

    async fn get_cluster(
        &self,
        request: Request<v1::GetClusterRequest>,
    ) -> Answer<v1::GetClusterResponse> {
        self.caller(&request)?;
        self.cluster(request.into_inner()).await.map(Response::new)
    }

    async fn update_cluster(
        &self,
        request: Request<v1::UpdateClusterRequest>,
    ) -> Answer<v1::UpdateClusterResponse> {
        self.audited(
            "UpdateCluster",
            request,
            |it| (request_id(&it.request_id), Ok("cluster")),
            |id, _, request| self.update_cluster(id, request),
        )
        .await
    }

    async fn get_unlock_key(
        &self,
        request: Request<v1::GetUnlockKeyRequest>,
    ) -> Answer<v1::UnlockKeyResponse> {
        let caller = self.caller(&request);
        let audit = Audit::reading("GetUnlockKey", &caller, &Ok("unlock key"));
        audit
            .end(async {
                caller?;
                self.unlock_key().await
            })
            .await
    }

    async fn rotate_unlock_key(
        &self,
        request: Request<v1::RotateUnlockKeyRequest>,
    ) -> Answer<v1::UnlockKeyResponse> {
        self.audited(
            "RotateUnlockKey",
            request,
            |it| (request_id(&it.request_id), Ok("unlock key")),
            |id, _, _| self.rotate_unlock_key(id),
        )
        .await
    }

    async fn get_backup_key(
        &self,
        request: Request<v1::GetBackupKeyRequest>,
    ) -> Answer<v1::BackupKeyResponse> {
        let caller = self.caller(&request);
        let audit = Audit::reading("GetBackupKey", &caller, &Ok("backup key"));
        audit
            .end(async {
                caller?;
                self.backup_key().await
            })
            .await
    }

    async fn rotate_backup_key(
        &self,
        request: Request<v1::RotateBackupKeyRequest>,
    ) -> Answer<v1::BackupKeyResponse> {
        self.audited(
            "RotateBackupKey",
            request,
            |it| (request_id(&it.request_id), Ok("backup key")),
            |id, _, _| self.rotate_backup_key(id),
        )
        .await
    }

    async fn get_join_token(
        &self,
        request: Request<v1::GetJoinTokenRequest>,
    ) -> Answer<v1::JoinTokenResponse> {
        let (caller, role) = (self.caller(&request), request.into_inner().role);
        let audit = Audit::reading("GetJoinToken", &caller, &token::role(role));
        audit
            .end(async {
                caller?;
                self.join_token(role).await
            })
            .await
    }

    async fn rotate_join_token(
        &self,
        request: Request<v1::RotateJoinTokenRequest>,
    ) -> Answer<v1::JoinTokenResponse> {
        self.audited(
            "RotateJoinToken",
            request,
            |it| (request_id(&it.request_id), token::role(it.role)),
            |id, _, request| self.rotate_join_token(id, request.role),
        )
        .await
    }

    async fn create_config(
        &self,
        request: Request<v1::CreateConfigRequest>,
    ) -> Answer<v1::CreateConfigResponse> {
        self.audited(
            "CreateConfig",
            request,
            |it| created::<ConfigId>(&it.request_id),
            |id, _, request| {
                self.create_payload::<Config>(id, request.spec)
                    .map_ok(|it| v1::CreateConfigResponse { config: Some(it) })
            },
        )
        .await
    }

    async fn list_configs(
        &self,
        request: Request<v1::ListConfigsRequest>,
    ) -> Answer<v1::ListConfigsResponse> {
        self.caller(&request)?;
        let view = self.view(request.get_ref().stale).await?;
        let (configs, applied_index, age_ms) =
            (view.payloads::<Config>(), view.index(), view.age_ms);
        Ok(Response::new(v1::ListConfigsResponse { configs, applied_index, age_ms }))
    }

    async fn get_config(
        &self,
        request: Request<v1::GetConfigRequest>,
    ) -> Answer<v1::GetConfigResponse> {
        self.caller(&request)?;
        let id = object_id(&request.get_ref().id)?;
        let view = self.view(request.get_ref().stale).await?;
        let (config, applied_index) = (Some(view.payload::<Config>(id)?), view.index());
        Ok(Response::new(v1::GetConfigResponse { config, applied_index, age_ms: view.age_ms }))
    }

    async fn update_config(
        &self,
        request: Request<v1::UpdateConfigRequest>,
    ) -> Answer<v1::UpdateConfigResponse> {
        self.audited(
            "UpdateConfig",
            request,
            |it| (request_id(&it.request_id), object_id::<ConfigId>(&it.id)),
            |id, config, it| {
                self.update_payload::<Config>(id, config, it.spec_version, it.spec)
                    .map_ok(|it| v1::UpdateConfigResponse { config: Some(it) })
            },
        )
        .await
    }

    async fn rotate_config(
        &self,
        request: Request<v1::RotateConfigRequest>,
    ) -> Answer<v1::RotateConfigResponse> {
        self.audited(
            "RotateConfig",
            request,
            |it| (request_id(&it.request_id), object_id::<ConfigId>(&it.id)),
            |id, config, request| {
                self.rotate_payload::<Config>(id, config, request.spec)
                    .map_ok(|it| v1::RotateConfigResponse { config: Some(it) })
            },
        )
        .await
    }

    async fn remove_config(
        &self,
        request: Request<v1::RemoveConfigRequest>,
    ) -> Answer<v1::RemoveConfigResponse> {
        self.audited(
            "RemoveConfig",
            request,
            |it| (request_id(&it.request_id), object_id::<ConfigId>(&it.id)),
            |id, config, _| {
                self.remove_payload::<Config>(id, config)
                    .map_ok(|warnings| v1::RemoveConfigResponse { warnings })
            },
        )
        .await
    }

    async fn create_secret(
        &self,
        request: Request<v1::CreateSecretRequest>,
    ) -> Answer<v1::CreateSecretResponse> {
        self.audited(
            "CreateSecret",
            request,
            |it| created::<SecretId>(&it.request_id),
            |id, _, request| {
                self.create_payload::<Secret>(id, request.spec)
                    .map_ok(|it| v1::CreateSecretResponse { secret: Some(it) })
            },
        )
        .await
    }

    async fn list_secrets(
        &self,
        request: Request<v1::ListSecretsRequest>,
    ) -> Answer<v1::ListSecretsResponse> {
        self.caller(&request)?;
        let view = self.view(request.get_ref().stale).await?;
        let (secrets, applied_index, age_ms) =
            (view.payloads::<Secret>(), view.index(), view.age_ms);
        Ok(Response::new(v1::ListSecretsResponse { secrets, applied_index, age_ms }))
    }

    async fn get_secret(
        &self,
        request: Request<v1::GetSecretRequest>,
    ) -> Answer<v1::GetSecretResponse> {
        self.caller(&request)?;
        let id = object_id(&request.get_ref().id)?;
        let view = self.view(request.get_ref().stale).await?;
        let (secret, applied_index) = (Some(view.payload::<Secret>(id)?), view.index());
        Ok(Response::new(v1::GetSecretResponse { secret, applied_index, age_ms: view.age_ms }))
    }

    async fn update_secret(
        &self,
        request: Request<v1::UpdateSecretRequest>,
    ) -> Answer<v1::UpdateSecretResponse> {
        self.audited(
            "UpdateSecret",
            request,
            |it| (request_id(&it.request_id), object_id::<SecretId>(&it.id)),
            |id, secret, it| {
                self.update_payload::<Secret>(id, secret, it.spec_version, it.spec)
                    .map_ok(|it| v1::UpdateSecretResponse { secret: Some(it) })
            },
        )
        .await
    }

    async fn rotate_secret(
        &self,
        request: Request<v1::RotateSecretRequest>,
    ) -> Answer<v1::RotateSecretResponse> {
        self.audited(
            "RotateSecret",
            request,
            |it| (request_id(&it.request_id), object_id::<SecretId>(&it.id)),
            |id, secret, request| {
                self.rotate_payload::<Secret>(id, secret, request.spec)
                    .map_ok(|it| v1::RotateSecretResponse { secret: Some(it) })
            },
        )
        .await
    }

    async fn remove_secret(
        &self,
        request: Request<v1::RemoveSecretRequest>,
    ) -> Answer<v1::RemoveSecretResponse> {
        self.audited(
            "RemoveSecret",
            request,
            |it| (request_id(&it.request_id), object_id::<SecretId>(&it.id)),
            |id, secret, _| {
                self.remove_payload::<Secret>(id, secret)
                    .map_ok(|warnings| v1::RemoveSecretResponse { warnings })
            },
        )
        .await
    }

    async fn list_volumes(
        &self,
        request: Request<v1::ListVolumesRequest>,
    ) -> Answer<v1::ListVolumesResponse> {
        self.caller(&request)?;
        self.volumes(request.into_inner()).await.map(Response::new)
    }

    async fn set_volume_scope(
        &self,
        request: Request<v1::SetVolumeScopeRequest>,
    ) -> Answer<v1::ChangeVolumeResponse> {
        self.audited(
            "SetVolumeScope",
            request,
            |it| (request_id(&it.request_id), object_id::<VolumeId>(&it.id)),
            |id, volume, request| self.change_scope(id, volume, request.scope),
        )
        .await
    }

    async fn adopt_volume(
        &self,
        request: Request<v1::AdoptVolumeRequest>,
    ) -> Answer<v1::ChangeVolumeResponse> {
        self.audited(
            "AdoptVolume",
            request,
            |it| (request_id(&it.request_id), object_id::<VolumeId>(&it.id)),
            |id, volume, request| self.adopt(id, volume, request),
        )
        .await
    }

    async fn reset_volume(
        &self,
        request: Request<v1::ResetVolumeRequest>,
    ) -> Answer<v1::ChangeVolumeResponse> {
        self.audited(
            "ResetVolume",
            request,
            |it| (request_id(&it.request_id), object_id::<VolumeId>(&it.id)),
            |id, volume, request| self.reset(id, volume, request.force),
        )
        .await
    }

    async fn remove_volume(
        &self,
        request: Request<v1::RemoveVolumeRequest>,
    ) -> Answer<v1::ChangeVolumeResponse> {
        self.audited(
            "RemoveVolume",
            request,
            |it| (request_id(&it.request_id), object_id::<VolumeId>(&it.id)),
            |id, volume, _| self.forget_volume(id, volume),
        )
        .await
    }

    async fn update_volume_labels(
        &self,
        request: Request<v1::UpdateVolumeLabelsRequest>,
    ) -> Answer<v1::ChangeVolumeResponse> {
        self.audited(
            "UpdateVolumeLabels",
            request,
            |it| (request_id(&it.request_id), object_id::<VolumeId>(&it.id)),
            |id, volume, request| self.update_labels(id, volume, request),
        )
        .await
    }

    async fn start_volume_operation(
        &self,
        request: Request<v1::StartVolumeOperationRequest>,
    ) -> Answer<v1::StartVolumeOperationResponse> {
        self.audited(
            "StartVolumeOperation",
            request,
            |it| (request_id(&it.request_id), Ok(it.volume.escape_debug().to_string())),
            |id, _, request| self.start_operation(id, request),
        )
        .await
    }

    async fn cancel_volume_operation(
        &self,
        request: Request<v1::CancelVolumeOperationRequest>,
    ) -> Answer<v1::ChangeVolumeResponse> {
        self.audited(
            "CancelVolumeOperation",
            request,
            |it| (request_id(&it.request_id), object_id::<VolumeId>(&it.id)),
            |id, volume, _| self.cancel_operation(id, volume),
        )
        .await
    }

    async fn create_network(
        &self,
        request: Request<v1::CreateNetworkRequest>,
    ) -> Answer<v1::CreateNetworkResponse> {
        self.audited(
            "CreateNetwork",
            request,
            |it| created::<NetworkId>(&it.request_id),
            |id, _, request| self.create_network(id, request.spec),
        )
        .await
    }

    async fn list_networks(
        &self,
        request: Request<v1::ListNetworksRequest>,
    ) -> Answer<v1::ListNetworksResponse> {
        self.caller(&request)?;
        self.networks(request.into_inner()).await.map(Response::new)
    }

    async fn get_network(
        &self,
        request: Request<v1::GetNetworkRequest>,
    ) -> Answer<v1::GetNetworkResponse> {
        self.caller(&request)?;
        self.network(request.into_inner()).await.map(Response::new)
    }

    async fn remove_network(
        &self,
        request: Request<v1::RemoveNetworkRequest>,
    ) -> Answer<v1::RemoveNetworkResponse> {
        self.audited(
            "RemoveNetwork",
            request,
            |it| (request_id(&it.request_id), object_id::<NetworkId>(&it.id)),
            |id, network, _| self.remove_network(id, network),
        )
        .await
    }
}
