//! The cluster: get without its keys and tokens, update, and the key that unlocks managers.

use swarm_crypto::UnlockKey;
use swarm_crypto::ca::wanted_tls_info;
use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::spec::cluster::{CaConfig, ClusterSpec};
use swarm_types::validate::validate;
use swarm_types::{
    Change, ClockReading, Cluster, Expect, Expected, IdSource, ObjectId, Principal, RequestId,
    Sensitive, Timestamp,
};
use tonic::Status;

use super::outcome::was_applied;
use super::read::cluster;
use super::{Control, backup, invalid, root_rotation};
use crate::access::Access;
use crate::errors::RETRY_AFTER;
use crate::leader::cluster_backup::schedule;

impl Control {
    pub(super) async fn cluster(
        &self,
        request: v1::GetClusterRequest,
    ) -> Result<v1::GetClusterResponse, Status> {
        let view = self.view(request.stale).await?;
        Ok(v1::GetClusterResponse {
            cluster: Some(cluster_view(&view.snapshot, self.core.raft.clock())?),
            applied_index: view.index(),
            age_ms: view.age_ms,
        })
    }

    pub(crate) async fn update_cluster(
        &self,
        request: RequestId,
        update: v1::UpdateClusterRequest,
    ) -> Result<v1::UpdateClusterResponse, Status> {
        let mut spec: ClusterSpec = field::part(update.spec, "spec").map_err(invalid)?;
        let warnings = swarm_types::labels::parse(&mut spec).map_err(invalid)?;
        let spec = validate(spec, &mut IdSource::system()).map_err(invalid)?;
        let snapshot = self.view(false).await?.snapshot;
        // A retry must not be checked against the settings that it has written.
        if was_applied(&snapshot, request)? {
            let cluster = Some(cluster_view(&snapshot, self.core.raft.clock())?);
            return Ok(v1::UpdateClusterResponse { cluster, warnings });
        }
        backup::check_settings(&snapshot, spec.backup.as_ref()).await?;
        // That check takes seconds. `spec_version` refuses the update if the settings have changed.
        let snapshot = self.core.raft.snapshot();
        let old = cluster(&snapshot)?;
        let root_ca = root_rotation::requested(old, &spec.ca, Timestamp::now())?;
        let spec = served(&old.spec, (*spec).clone())?;
        let mut services = snapshot.services();
        services
            .try_for_each(|it| swarm_planner::check_heartbeat(&it.spec, spec.heartbeat_period))
            .map_err(invalid)?;
        let object = ObjectId::Cluster(old.id);
        let mut expect = vec![Expect { object, what: Expected::SpecVersion(update.spec_version) }];
        let mut changes = vec![Change::UpdateCluster(Box::new(spec.clone()))];
        let unlock_key = match (spec.autolock, old.unlock_key.expose().is_empty()) {
            (true, true) => Some(UnlockKey::generate().text()),
            (false, false) => Some(Sensitive::default()),
            (true, false) | (false, true) => None,
        };
        if unlock_key.is_some() || root_ca.is_some() || spec.backup != old.spec.backup {
            // The settings and the unlock key must change together. Otherwise managers could be
            // locked with a key that no user knows.
            let what = Expected::Decided(old.meta.decided_version);
            expect.push(Expect { object, what });
            let unlock_key = unlock_key.unwrap_or_else(|| old.unlock_key.clone());
            let root_ca = root_ca.unwrap_or_else(|| old.root_ca.clone());
            let mut next = Cluster { spec, unlock_key, root_ca, ..old.clone() };
            backup::apply_settings(&mut next, old.spec.backup.as_ref());
            changes.push(Change::SetCluster(Box::new(next)));
        }
        self.change_all(request, expect, changes).await?;
        let snapshot = self.core.raft.snapshot();
        let cluster = Some(cluster_view(&snapshot, self.core.raft.clock())?);
        Ok(v1::UpdateClusterResponse { cluster, warnings })
    }

    /// Reads the unlock key. The local admin needs no quorum, because the other managers may be locked.
    pub(crate) async fn unlock_key(
        &self,
        request: v1::GetUnlockKeyRequest,
    ) -> Result<v1::UnlockKeyResponse, Status> {
        let is_host_admin =
            self.access == Access::Local && self.principal.principal == Principal::LocalAdmin;
        let mut warnings = Vec::new();
        match self.view(false).await {
            Ok(_) => {}
            Err(error) if is_host_admin && !error.metadata().contains_key(RETRY_AFTER) => {
                warnings.push(format!(
                    "the unlock key of this manager may be outdated: {}",
                    error.message()
                ));
            }
            Err(error) => return Err(error),
        }
        let key = Some((&cluster(&self.core.raft.snapshot())?.unlock_key).into());
        if request.wait_for_managers {
            warnings.extend(self.core.wait_for_key_files().await);
        }
        Ok(v1::UnlockKeyResponse { key, warnings })
    }

    pub(crate) async fn rotate_unlock_key(
        &self,
        request: RequestId,
    ) -> Result<v1::UnlockKeyResponse, Status> {
        let snapshot = self.view(false).await?.snapshot;
        if !was_applied(&snapshot, request)? {
            let old = cluster(&snapshot)?;
            if !old.spec.autolock {
                return Err(Status::failed_precondition(
                    "cannot rotate because autolock is not turned on: \
                     `swarm update --autolock` turns it on",
                ));
            }
            let next = Cluster { unlock_key: UnlockKey::generate().text(), ..old.clone() };
            let what = Expected::Decided(old.meta.decided_version);
            let expect = vec![Expect { object: ObjectId::Cluster(old.id), what }];
            self.change(request, expect, Change::SetCluster(Box::new(next))).await?;
        }
        let key = Some((&cluster(&self.core.raft.snapshot())?.unlock_key).into());
        Ok(v1::UnlockKeyResponse { key, warnings: Vec::new() })
    }
}

/// The cluster without its secrets.
fn cluster_view(snapshot: &Snapshot, clock: ClockReading) -> Result<v1::ClusterView, Status> {
    let cluster = cluster(snapshot)?;
    let tls = wanted_tls_info(&cluster.root_ca).ok().as_ref().map(Into::into);
    let clock_ahead_ms = u64::try_from(clock.ahead.lead().as_millis()).unwrap_or(u64::MAX);
    Ok(v1::ClusterView {
        tls,
        clock_ahead_ms,
        backup: schedule::view(snapshot, clock.now),
        ..cluster.into()
    })
}

/// The new settings without any key. Fails if they contain unsupported ones. Docker's settings for
/// snapshots are stored for its clients but have no effect: a snapshot is written when the log
/// reaches a certain size.
fn served(old: &ClusterSpec, new: ClusterSpec) -> Result<ClusterSpec, Status> {
    let refused = |field: &str| Err(Status::unimplemented(format!("not supported yet: {field}")));
    match () {
        () if new.ca.external_cas != old.ca.external_cas => refused("CAConfig.ExternalCAs"),
        () if new.default_log_driver != old.default_log_driver => refused("TaskDefaults.LogDriver"),
        () => {
            // The certificate authority stores the key, so remove it here.
            let signing_key = Sensitive::default();
            Ok(ClusterSpec { ca: CaConfig { signing_key, ..new.ca }, ..new })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarm_types::spec::cluster::ExternalCa;
    use tonic::Code;

    use super::*;
    use crate::testing::World;

    fn control(world: &World) -> Control {
        Control::new(world.core.clone(), Access::Local)
    }

    fn stored(world: &World) -> Cluster {
        world.core.raft.snapshot().cluster().unwrap().as_ref().clone()
    }

    fn update(world: &World, edit: impl FnOnce(&mut ClusterSpec)) -> v1::UpdateClusterRequest {
        let Cluster { mut spec, meta, .. } = stored(world);
        edit(&mut spec);
        v1::UpdateClusterRequest {
            request_id: Vec::new(),
            spec_version: meta.spec_version,
            spec: Some((&spec).into()),
        }
    }

    #[tokio::test]
    async fn settings_change_once_and_only_on_those_that_were_seen() {
        let mut world = World::new().await;
        let control = control(&world);
        let seen = update(&world, |spec| {
            spec.task_history_limit = 2;
            spec.heartbeat_period = Duration::from_secs(3);
            spec.ca.node_cert_expiry = Duration::from_secs(7200);
            spec.raft.election_timeout = Duration::from_secs(5);
            spec.raft.snapshot_interval = 9;
        });
        let request = world.request();

        let first = control.update_cluster(request, seen.clone()).await.unwrap();
        let again = control.update_cluster(request, seen.clone()).await.unwrap();
        let late = control.update_cluster(world.request(), seen.clone()).await.unwrap_err();

        assert_eq!(first, again);
        assert_eq!(Some((&stored(&world).spec).into()), seen.spec);
        assert_eq!(late.code(), Code::FailedPrecondition);
        assert!(late.message().contains("out of sequence"), "{late}");
    }

    #[tokio::test]
    async fn autolock_draws_a_key_keeps_it_and_drops_it() {
        let mut world = World::new().await;
        let control = control(&world);
        let set = |on: bool| move |spec: &mut ClusterSpec| spec.autolock = on;
        let key = |world: &World| stored(world).unlock_key;
        assert!(key(&world).expose().is_empty());

        let on = update(&world, set(true));
        control.update_cluster(world.request(), on).await.unwrap();
        let drawn = key(&world);
        let same = update(&world, |spec| spec.task_history_limit = 1);
        control.update_cluster(world.request(), same).await.unwrap();

        assert!(UnlockKey::parse(&drawn).is_ok());
        assert_eq!(key(&world), drawn);
        assert_eq!(
            control.unlock_key(Default::default()).await.unwrap().key,
            Some((&drawn).into())
        );
        let off = update(&world, set(false));
        control.update_cluster(world.request(), off).await.unwrap();
        assert!(key(&world).expose().is_empty());
    }

    #[tokio::test]
    async fn the_unlock_key_is_replaced_once_per_request_and_only_under_autolock() {
        let mut world = World::new().await;
        let control = control(&world);
        let refused = control.rotate_unlock_key(world.request()).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
        let on = update(&world, |spec| spec.autolock = true);
        control.update_cluster(world.request(), on).await.unwrap();
        let before = stored(&world).unlock_key;
        let request = world.request();

        let first = control.rotate_unlock_key(request).await.unwrap();
        let again = control.rotate_unlock_key(request).await.unwrap();

        assert_eq!(first, again);
        assert_eq!(first.key, Some((&stored(&world).unlock_key).into()));
        assert_ne!(stored(&world).unlock_key, before);
    }

    #[tokio::test]
    async fn only_the_hosts_admin_reads_the_unlock_key_without_a_quorum() {
        let world = World::new().await;
        world.core.raft.shutdown().await;

        let local = control(&world).unlock_key(Default::default()).await.unwrap();
        let remote = Control::new(world.core.clone(), Access::Certificate);

        assert!(local.warnings.concat().contains("may be outdated"), "{:?}", local.warnings);
        assert!(remote.unlock_key(Default::default()).await.is_err());
    }

    #[tokio::test]
    async fn unsupported_setting_is_refused_by_name() {
        let mut world = World::new().await;
        let control = control(&world);
        let external = ExternalCa {
            protocol: "cfssl".into(),
            url: "https://ca".into(),
            ..ExternalCa::default()
        };
        let requested: [(v1::UpdateClusterRequest, &str, Code); 4] = [
            (
                update(&world, |it| it.ca.external_cas.push(external)),
                "ExternalCAs",
                Code::Unimplemented,
            ),
            (
                update(&world, |it| it.ca.signing_cert = "a root without its key".into()),
                "SigningCAKey",
                Code::InvalidArgument,
            ),
            (
                update(&world, |it| it.ca.node_cert_expiry = Duration::from_secs(59)),
                "NodeCertExpiry",
                Code::InvalidArgument,
            ),
            (
                update(&world, |it| it.annotations.name = "other".into()),
                "Name",
                Code::InvalidArgument,
            ),
        ];
        let before = stored(&world);

        for (request, word, code) in requested {
            let refused = control.update_cluster(world.request(), request).await.unwrap_err();
            assert_eq!(refused.code(), code, "{refused}");
            assert!(refused.message().contains(word), "{refused}");
        }

        assert_eq!(stored(&world), before);
    }
}
