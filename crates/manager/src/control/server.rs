//! The calls of the control API, with their access checks.

use swarm_proto::v1;
use swarm_types::{Config, ConfigId, NetworkId, Secret, SecretId, ServiceId, UserId};
use tonic::{Request, Response, Status};

use super::change_call::{by_id, created, named, unnamed};
use super::removal::removal;
use super::retry::retry;
use super::{Control, object_id, watch};

type Answer<T> = Result<Response<T>, Status>;

impl v1::control_server::Control for Control {
    async fn create_service(
        &self,
        request: Request<v1::CreateServiceRequest>,
    ) -> Answer<v1::CreateServiceResponse> {
        let call = self.call(request, |it| created::<ServiceId>(&it.request_id));
        call.run(|id, _, request| async move {
            self.copies_all_fields(request.like.as_deref()).await?;
            self.create(id, request).await
        })
        .await
    }

    async fn update_service(
        &self,
        request: Request<v1::UpdateServiceRequest>,
    ) -> Answer<v1::UpdateServiceResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        call.run(|id, service, request| self.update(id, service, request)).await
    }

    async fn rollback_service(
        &self,
        request: Request<v1::RollbackServiceRequest>,
    ) -> Answer<v1::UpdateServiceResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        let call = call.with_stored_specs();
        call.run(|id, service, request| self.roll_back(id, service, request)).await
    }

    async fn deploy_stack(
        &self,
        request: Request<v1::DeployStackRequest>,
    ) -> Answer<v1::DeployStackResponse> {
        let dry_run = request.get_ref().dry_run;
        let call = self.call(request, |it| unnamed(&it.request_id));
        call.replicated(!dry_run).run(|id, _, request| self.deploy(id, request)).await
    }

    async fn rollback_stack(
        &self,
        request: Request<v1::RollbackStackRequest>,
    ) -> Answer<v1::DeployStackResponse> {
        let dry_run = request.get_ref().dry_run;
        let call = self.call(request, |it| named(&it.request_id, it.stack.clone()));
        let call = call.with_stored_specs().replicated(!dry_run);
        call.run(|id, _, request| self.roll_back_stack(id, request)).await
    }

    async fn choose_states(
        &self,
        request: Request<v1::ChooseStatesRequest>,
    ) -> Answer<v1::ChooseStatesResponse> {
        self.caller(&request)?;
        self.choice(request.into_inner()).await.map(Response::new)
    }

    async fn restore_stack(
        &self,
        request: Request<v1::RestoreStackRequest>,
    ) -> Answer<v1::RestoreStackResponse> {
        let dry_run = request.get_ref().dry_run;
        let call = self.call(request, |it| named(&it.request_id, it.stack.clone()));
        let call = call.with_stored_specs().replicated(!dry_run);
        call.run(|id, _, request| self.start_stack_restore(id, request)).await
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
        let call = self.call(request, |it| named(&it.request_id, it.stack.clone()));
        call.run(|id, stack, _| self.forget(id, stack)).await
    }

    async fn start_rehearsal(
        &self,
        request: Request<v1::StartRehearsalRequest>,
    ) -> Answer<v1::RehearsalResponse> {
        let writes = request.get_ref().data.is_some();
        let call = self.call(request, |it| unnamed(&it.request_id));
        let call = call.with_stored_specs().replicated(writes);
        call.run(|id, _, request| self.begin_rehearsal(id, request)).await
    }

    async fn rehearse_release(
        &self,
        request: Request<v1::RehearseReleaseRequest>,
    ) -> Answer<v1::RehearsalResponse> {
        let call = self.call(request, |it| unnamed(&it.request_id));
        call.run(|id, _, request| self.release_on_fork(id, request)).await
    }

    async fn list_rehearsals(
        &self,
        request: Request<v1::ListRehearsalsRequest>,
    ) -> Answer<v1::ListRehearsalsResponse> {
        self.caller(&request)?;
        self.rehearsals(request.into_inner()).await.map(Response::new)
    }

    async fn remove_stack_services(
        &self,
        request: Request<v1::RemoveStackServicesRequest>,
    ) -> Answer<v1::RemoveServiceResponse> {
        let call = self.call(request, |it| named(&it.request_id, it.stack.clone()));
        call.run(|id, stack, _| self.remove_services_of(id, stack)).await
    }

    async fn stop_stack(
        &self,
        request: Request<v1::StackRunStateRequest>,
    ) -> Answer<v1::StackRunStateResponse> {
        let call = self.call(request, |it| named(&it.request_id, it.stack.clone()));
        call.run(|id, stack, _| self.stop_services_of(id, stack)).await
    }

    async fn start_stack(
        &self,
        request: Request<v1::StackRunStateRequest>,
    ) -> Answer<v1::StackRunStateResponse> {
        let call = self.call(request, |it| named(&it.request_id, it.stack.clone()));
        call.run(|id, stack, _| self.start_services_of(id, stack)).await
    }

    async fn create_user(
        &self,
        request: Request<v1::CreateUserRequest>,
    ) -> Answer<v1::UserResponse> {
        let call = self.call(request, |it| created::<UserId>(&it.request_id));
        call.run(|id, user, request| self.create_user(id, user, request)).await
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
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        call.run(|id, user, it| retry(move || self.update_user(id, user, it.clone()))).await
    }

    async fn remove_user(
        &self,
        request: Request<v1::RemoveUserRequest>,
    ) -> Answer<v1::RemoveUserResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        call.run(|id, user, _| self.remove_user(id, user)).await
    }

    async fn restart_task(
        &self,
        request: Request<v1::RestartTaskRequest>,
    ) -> Answer<v1::RestartTaskResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        call.run(|id, task, request| self.restart_task(id, task, request.force)).await
    }

    async fn remove_service(
        &self,
        request: Request<v1::RemoveServiceRequest>,
    ) -> Answer<v1::RemoveServiceResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        call.run(|id, service, _| self.remove(id, service)).await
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
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        call.run(|id, node, request| self.update_node(id, node, request)).await
    }

    async fn remove_node(
        &self,
        request: Request<v1::RemoveNodeRequest>,
    ) -> Answer<v1::RemoveNodeResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        call.run(|id, node, it| retry(move || self.remove_node(id, node, it.force))).await
    }

    async fn transfer_leadership(
        &self,
        request: Request<v1::TransferLeadershipRequest>,
    ) -> Answer<v1::TransferLeadershipResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        call.replicated(false).run(|_, node, _| self.transfer_leadership(node)).await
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
        self.changelog(request.into_inner()).await.map(Response::new)
    }

    async fn forecast_loss(
        &self,
        request: Request<v1::ForecastLossRequest>,
    ) -> Answer<v1::ForecastLossResponse> {
        self.caller(&request)?;
        self.forecast(request.into_inner()).await.map(Response::new)
    }

    async fn list_problems(
        &self,
        request: Request<v1::ListProblemsRequest>,
    ) -> Answer<v1::ListProblemsResponse> {
        self.caller(&request)?;
        Ok(Response::new(self.problems().await))
    }

    async fn list_routes(
        &self,
        request: Request<v1::ListRoutesRequest>,
    ) -> Answer<v1::ListRoutesResponse> {
        self.caller(&request)?;
        self.routes(request.into_inner()).await.map(Response::new)
    }

    async fn create_alert(
        &self,
        request: Request<v1::CreateAlertRequest>,
    ) -> Answer<v1::CreateAlertResponse> {
        let call = self.call(request, |it| unnamed(&it.request_id));
        call.run(|id, _, request| self.add_alert(id, request)).await
    }

    async fn list_alerts(
        &self,
        request: Request<v1::ListAlertsRequest>,
    ) -> Answer<v1::ListAlertsResponse> {
        self.caller(&request)?;
        self.alerts(request.into_inner()).await.map(Response::new)
    }

    async fn remove_alert(
        &self,
        request: Request<v1::RemoveAlertRequest>,
    ) -> Answer<v1::RemoveAlertResponse> {
        let call =
            self.call(request, |it| named(&it.request_id, it.name.escape_debug().to_string()));
        call.run(|id, name, _| self.drop_alert(id, name)).await
    }

    async fn test_alert(
        &self,
        request: Request<v1::TestAlertRequest>,
    ) -> Answer<v1::TestAlertResponse> {
        self.caller(&request)?;
        self.send_test(request.into_inner()).await.map(Response::new)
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
        let call = self.call(request, |it| unnamed(&it.request_id));
        call.run(|id, _, it| retry(move || self.update_cluster(id, it.clone()))).await
    }

    async fn get_unlock_key(
        &self,
        request: Request<v1::GetUnlockKeyRequest>,
    ) -> Answer<v1::UnlockKeyResponse> {
        self.caller(&request)?;
        self.unlock_key(request.into_inner()).await.map(Response::new)
    }

    async fn rotate_unlock_key(
        &self,
        request: Request<v1::RotateUnlockKeyRequest>,
    ) -> Answer<v1::UnlockKeyResponse> {
        let call = self.call(request, |it| unnamed(&it.request_id));
        call.run(|id, _, _| retry(move || self.rotate_unlock_key(id))).await
    }

    async fn request_backup(
        &self,
        request: Request<v1::RequestBackupRequest>,
    ) -> Answer<v1::RequestBackupResponse> {
        let call = self.call(request, |it| unnamed(&it.request_id));
        call.run(|id, _, _| self.count_backup_request(id)).await
    }

    async fn get_backup_key(
        &self,
        request: Request<v1::GetBackupKeyRequest>,
    ) -> Answer<v1::BackupKeyResponse> {
        self.caller(&request)?;
        self.backup_key().await.map(Response::new)
    }

    async fn rotate_backup_key(
        &self,
        request: Request<v1::RotateBackupKeyRequest>,
    ) -> Answer<v1::BackupKeyResponse> {
        let call = self.call(request, |it| unnamed(&it.request_id));
        call.run(|id, _, _| retry(move || self.rotate_backup_key(id))).await
    }

    async fn confirm_backup_key(
        &self,
        request: Request<v1::ConfirmBackupKeyRequest>,
    ) -> Answer<v1::ConfirmBackupKeyResponse> {
        let call = self.call(request, |it| unnamed(&it.request_id));
        call.run(|id, _, it| retry(move || self.confirm_backup_key(id, it.key.clone()))).await
    }

    async fn take_over_repository(
        &self,
        request: Request<v1::TakeOverRepositoryRequest>,
    ) -> Answer<v1::TakeOverRepositoryResponse> {
        let call = self.call(request, |it| unnamed(&it.request_id));
        call.replicated(false).run(|_, _, _| retry(|| self.take_over())).await
    }

    async fn get_join_token(
        &self,
        request: Request<v1::GetJoinTokenRequest>,
    ) -> Answer<v1::JoinTokenResponse> {
        self.caller(&request)?;
        self.join_token(request.get_ref().role).await.map(Response::new)
    }

    async fn rotate_join_token(
        &self,
        request: Request<v1::RotateJoinTokenRequest>,
    ) -> Answer<v1::JoinTokenResponse> {
        let call = self.call(request, |it| unnamed(&it.request_id));
        call.run(|id, _, it| retry(move || self.rotate_join_token(id, it.role))).await
    }

    async fn create_config(
        &self,
        request: Request<v1::CreateConfigRequest>,
    ) -> Answer<v1::CreateConfigResponse> {
        let call = self.call(request, |it| created::<ConfigId>(&it.request_id));
        let done = call.run(|id, _, request| self.create_payload::<Config>(id, request.spec));
        Ok(done.await?.map(|it| v1::CreateConfigResponse { config: Some(it) }))
    }

    async fn list_configs(
        &self,
        request: Request<v1::ListConfigsRequest>,
    ) -> Answer<v1::ListConfigsResponse> {
        self.caller(&request)?;
        let view = self.view(request.get_ref().stale).await?;
        let configs = view.payloads::<Config>();
        let applied_index = view.index();
        let age_ms = view.age_ms;
        Ok(Response::new(v1::ListConfigsResponse { configs, applied_index, age_ms }))
    }

    async fn get_config(
        &self,
        request: Request<v1::GetConfigRequest>,
    ) -> Answer<v1::GetConfigResponse> {
        self.caller(&request)?;
        let id = object_id(&request.get_ref().id)?;
        let view = self.view(request.get_ref().stale).await?;
        let config = Some(view.payload::<Config>(id)?);
        let applied_index = view.index();
        Ok(Response::new(v1::GetConfigResponse { config, applied_index, age_ms: view.age_ms }))
    }

    async fn update_config(
        &self,
        request: Request<v1::UpdateConfigRequest>,
    ) -> Answer<v1::UpdateConfigResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        let done = call.run(|id, config, it| {
            self.update_payload::<Config>(id, config, it.spec_version, it.spec)
        });
        Ok(done.await?.map(|it| v1::UpdateConfigResponse { config: Some(it) }))
    }

    async fn rotate_config(
        &self,
        request: Request<v1::RotateConfigRequest>,
    ) -> Answer<v1::RotateConfigResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        let done =
            call.run(|id, config, request| self.rotate_payload::<Config>(id, config, request.spec));
        Ok(done.await?.map(|it| v1::RotateConfigResponse { config: Some(it) }))
    }

    async fn remove_config(
        &self,
        request: Request<v1::RemoveConfigRequest>,
    ) -> Answer<v1::RemoveConfigResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        let done =
            call.run(|id, config, it| self.remove_payload::<Config>(id, config, removal(it.prune)));
        Ok(done.await?.map(|warnings| v1::RemoveConfigResponse { warnings }))
    }

    async fn create_secret(
        &self,
        request: Request<v1::CreateSecretRequest>,
    ) -> Answer<v1::CreateSecretResponse> {
        let call = self.call(request, |it| created::<SecretId>(&it.request_id));
        let done = call.run(|id, _, request| self.create_payload::<Secret>(id, request.spec));
        Ok(done.await?.map(|it| v1::CreateSecretResponse { secret: Some(it) }))
    }

    async fn list_secrets(
        &self,
        request: Request<v1::ListSecretsRequest>,
    ) -> Answer<v1::ListSecretsResponse> {
        self.caller(&request)?;
        let view = self.view(request.get_ref().stale).await?;
        let secrets = view.payloads::<Secret>();
        let applied_index = view.index();
        let age_ms = view.age_ms;
        Ok(Response::new(v1::ListSecretsResponse { secrets, applied_index, age_ms }))
    }

    async fn get_secret(
        &self,
        request: Request<v1::GetSecretRequest>,
    ) -> Answer<v1::GetSecretResponse> {
        self.caller(&request)?;
        let id = object_id(&request.get_ref().id)?;
        let view = self.view(request.get_ref().stale).await?;
        let secret = Some(view.payload::<Secret>(id)?);
        let applied_index = view.index();
        Ok(Response::new(v1::GetSecretResponse { secret, applied_index, age_ms: view.age_ms }))
    }

    async fn update_secret(
        &self,
        request: Request<v1::UpdateSecretRequest>,
    ) -> Answer<v1::UpdateSecretResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        let done = call.run(|id, secret, it| {
            self.update_payload::<Secret>(id, secret, it.spec_version, it.spec)
        });
        Ok(done.await?.map(|it| v1::UpdateSecretResponse { secret: Some(it) }))
    }

    async fn rotate_secret(
        &self,
        request: Request<v1::RotateSecretRequest>,
    ) -> Answer<v1::RotateSecretResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        let done =
            call.run(|id, secret, request| self.rotate_payload::<Secret>(id, secret, request.spec));
        Ok(done.await?.map(|it| v1::RotateSecretResponse { secret: Some(it) }))
    }

    async fn remove_secret(
        &self,
        request: Request<v1::RemoveSecretRequest>,
    ) -> Answer<v1::RemoveSecretResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        let done =
            call.run(|id, secret, it| self.remove_payload::<Secret>(id, secret, removal(it.prune)));
        Ok(done.await?.map(|warnings| v1::RemoveSecretResponse { warnings }))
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
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        call.run(|id, volume, request| self.change_scope(id, volume, request.scope)).await
    }

    async fn adopt_volume(
        &self,
        request: Request<v1::AdoptVolumeRequest>,
    ) -> Answer<v1::ChangeVolumeResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        call.run(|id, volume, request| self.adopt(id, volume, request)).await
    }

    async fn reset_volume(
        &self,
        request: Request<v1::ResetVolumeRequest>,
    ) -> Answer<v1::ChangeVolumeResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        call.run(|id, volume, request| self.reset(id, volume, request.force)).await
    }

    async fn remove_volume(
        &self,
        request: Request<v1::RemoveVolumeRequest>,
    ) -> Answer<v1::ChangeVolumeResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        call.run(|id, volume, _| self.forget_volume(id, volume)).await
    }

    async fn update_volume_labels(
        &self,
        request: Request<v1::UpdateVolumeLabelsRequest>,
    ) -> Answer<v1::ChangeVolumeResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        call.run(|id, volume, request| self.update_labels(id, volume, request)).await
    }

    async fn start_volume_operation(
        &self,
        request: Request<v1::StartVolumeOperationRequest>,
    ) -> Answer<v1::StartVolumeOperationResponse> {
        let call = self.call(request, |it| unnamed(&it.request_id));
        call.run(|id, _, request| self.start_operation(id, request)).await
    }

    async fn cancel_volume_operation(
        &self,
        request: Request<v1::CancelVolumeOperationRequest>,
    ) -> Answer<v1::ChangeVolumeResponse> {
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        call.run(|id, volume, _| self.cancel_operation(id, volume)).await
    }

    async fn create_network(
        &self,
        request: Request<v1::CreateNetworkRequest>,
    ) -> Answer<v1::CreateNetworkResponse> {
        let call = self.call(request, |it| created::<NetworkId>(&it.request_id));
        call.run(|id, _, request| self.create_network(id, request.spec)).await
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
        let call = self.call(request, |it| by_id(&it.request_id, &it.id));
        call.run(|id, network, it| self.remove_network(id, network, removal(it.prune))).await
    }
}
