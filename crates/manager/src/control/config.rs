//! Configs: create, list, get, update their labels, remove.

use swarm_planner::{Version, rotation};
use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::spec::VERSION_OF_LABEL;
use swarm_types::spec::secret::ConfigSpec;
use swarm_types::validate::validate;
use swarm_types::{
    Change, Config, ConfigId, Expect, Expected, IdSource, Meta, ObjectId, RequestId,
};
use tonic::Status;

use super::versions::{name_of, use_version};
use super::{Control, invalid, object_id};

impl Control {
    pub(super) async fn create_config(
        &self,
        request: RequestId,
        spec: Option<v1::ConfigSpec>,
    ) -> Result<v1::CreateConfigResponse, Status> {
        let spec: ConfigSpec = field::part(spec, "spec").map_err(invalid)?;
        let spec = validate(spec, &mut IdSource::system()).map_err(invalid)?.into_inner();
        let id: ConfigId = request.created();
        let config = Config { id, meta: Meta::default(), spec };
        let expect = vec![Expect { object: ObjectId::Config(id), what: Expected::Absent }];
        self.change(request, expect, Change::CreateConfig(Box::new(config))).await?;
        Ok(v1::CreateConfigResponse { config: Some(stored(&self.core.raft.snapshot(), id)?) })
    }

    pub(super) async fn configs(
        &self,
        request: v1::ListConfigsRequest,
    ) -> Result<v1::ListConfigsResponse, Status> {
        let view = self.view(request.stale).await?;
        Ok(v1::ListConfigsResponse {
            configs: view.snapshot.configs().map(|it| without_data(it)).collect(),
            applied_index: view.index(),
            age_ms: view.age_ms,
        })
    }

    pub(super) async fn config(
        &self,
        request: v1::GetConfigRequest,
    ) -> Result<v1::GetConfigResponse, Status> {
        let id: ConfigId = object_id(&request.id)?;
        let view = self.view(request.stale).await?;
        let config = view.snapshot.config(&id).ok_or_else(|| not_found(id))?;
        Ok(v1::GetConfigResponse {
            config: Some(config.as_ref().into()),
            applied_index: view.index(),
            age_ms: view.age_ms,
        })
    }

    pub(super) async fn update_config(
        &self,
        request: RequestId,
        id: ConfigId,
        update: v1::UpdateConfigRequest,
    ) -> Result<v1::UpdateConfigResponse, Status> {
        let mut spec: ConfigSpec = field::part(update.spec, "spec").map_err(invalid)?;
        let snapshot = self.view(false).await?.snapshot;
        // A repeated request gets the first answer, even if the config has changed since.
        if snapshot.request(&request).is_none() {
            let stored = snapshot.config(&id).ok_or_else(|| not_found(id))?;
            if spec.data.is_empty() {
                spec.data.clone_from(&stored.spec.data);
            }
            spec = validate(spec, &mut IdSource::system()).map_err(invalid)?.into_inner();
        }
        let what = Expected::SpecVersion(update.spec_version);
        let expect = vec![Expect { object: ObjectId::Config(id), what }];
        self.change(request, expect, Change::UpdateConfig(id, Box::new(spec))).await?;
        Ok(v1::UpdateConfigResponse { config: Some(stored(&self.core.raft.snapshot(), id)?) })
    }

    /// Gives the name of a config to a version with other data.
    pub(super) async fn rotate_config(
        &self,
        request: RequestId,
        id: ConfigId,
        rotate: v1::RotateConfigRequest,
    ) -> Result<v1::RotateConfigResponse, Status> {
        let snapshot = self.view(false).await?.snapshot;
        let name = name_of(&snapshot.config(&id).ok_or_else(|| not_found(id))?.spec.annotations);
        let mut spec: ConfigSpec = field::part(rotate.spec, "spec").map_err(invalid)?;
        name.clone_into(&mut spec.annotations.name);
        spec.annotations.labels.remove(VERSION_OF_LABEL);
        let spec = validate(spec, &mut IdSource::system()).map_err(invalid)?.into_inner();
        let has_data =
            |it: &Config| it.spec.data == spec.data && it.spec.templating == spec.templating;
        let all = snapshot.configs().map(|it| Version {
            id: it.id,
            annotations: &it.spec.annotations,
            is_wanted: has_data(it),
        });
        let rotation = rotation(&spec.annotations, &all.collect::<Vec<_>>(), Change::RenameConfig);
        let rotation = rotation.ok_or_else(|| not_found(id))?;
        let create = |id| {
            let config = Config { id, meta: Meta::default(), spec };
            Change::CreateConfig(Box::new(config))
        };
        let follow = |id| use_version(&snapshot, name, ObjectId::Config(id));
        let next = self.rotate(request, rotation, create, follow).await?;
        let config = Some(stored(&self.core.raft.snapshot(), next)?);
        Ok(v1::RotateConfigResponse { config })
    }

    pub(super) async fn remove_config(
        &self,
        request: RequestId,
        id: ConfigId,
    ) -> Result<v1::RemoveConfigResponse, Status> {
        let name = |snapshot: &Snapshot| {
            let config = snapshot.config(&id).ok_or_else(|| not_found(id))?;
            Ok(format!("config {}", config.spec.annotations.name))
        };
        let removal = (ObjectId::Config(id), Change::RemoveConfig(id));
        let warnings = self.remove_unneeded(request, removal, name).await?;
        Ok(v1::RemoveConfigResponse { warnings })
    }
}

fn not_found(id: ConfigId) -> Status {
    Status::not_found(format!("config {id} not found"))
}

/// The config after a change.
fn stored(snapshot: &Snapshot, id: ConfigId) -> Result<v1::Config, Status> {
    let config = snapshot.config(&id).ok_or_else(|| {
        Status::aborted(format!("config {id} was changed, and removed right after that"))
    })?;
    Ok(config.as_ref().into())
}

fn without_data(it: &Config) -> v1::Config {
    let ConfigSpec { annotations, data: _, templating } = &it.spec;
    let spec = v1::ConfigSpec {
        annotations: Some(annotations.into()),
        data: Vec::new(),
        templating: templating.as_ref().map(Into::into),
    };
    v1::Config { id: field::put_id(it.id), meta: Some((&it.meta).into()), spec: Some(spec) }
}
