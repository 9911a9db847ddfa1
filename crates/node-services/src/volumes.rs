//! `Volumes`: the node's named volumes, backed by the runtime.
//!
//! In a cluster, the managers decide whether a named volume may be deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_proto::v1::ReleaseVolumeResponse as Released;
use swarm_proto::v1::volumes_server;
use swarm_proto::{RefusalCode, v1};
use swarm_runtime::{Error, Status as ContainerStatus};
use swarm_storage::volumes::{self, LastSnapshot, NewVolume, Volume};
use swarm_types::defaults::ANONYMOUS_LABEL;
use swarm_types::labels::{Kind, check};
use swarm_types::object::volume::ReportedVolume;
use swarm_types::text::{human_duration, with_causes};
use swarm_types::{TaskId, TaskState};
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status};

use crate::{LocalNode, nanos};

/// How long a change of a volume waits until the managers know of it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the node measures the sizes of all its volumes.
const MEASURE_TIMEOUT: Duration = Duration::from_millis(1500);

/// The node's named volumes.
#[derive(Debug)]
pub(crate) struct Volumes(pub(crate) LocalNode);

impl volumes_server::Volumes for Volumes {
    async fn create(
        &self,
        request: Request<v1::CreateLocalVolumeRequest>,
    ) -> Result<Response<v1::CreateLocalVolumeResponse>, Status> {
        let v1::CreateLocalVolumeRequest { name, driver, labels, options } = request.into_inner();
        let wanted = NewVolume {
            name,
            driver,
            labels: labels.into_iter().collect(),
            options: options.into_iter().collect(),
        };
        check(Kind::LocalVolume, &wanted.labels).map_err(Status::invalid_argument)?;
        let made = self.0.runtime.storage().create_volume(&wanted).await;
        let volume = made.map_err(|error| match error {
            volumes::Error::BadVolume { name, why } => {
                Status::invalid_argument(format!("create {name}: {why}"))
            }
            error => refused(error),
        })?;
        report(&self.0, &volume).await;
        Ok(Response::new(v1::CreateLocalVolumeResponse { volume: Some(to_proto(volume)) }))
    }

    async fn list(
        &self,
        _: Request<v1::ListLocalVolumesRequest>,
    ) -> Result<Response<v1::ListLocalVolumesResponse>, Status> {
        list(&self.0).await.map(Response::new)
    }

    async fn remove(
        &self,
        request: Request<v1::RemoveLocalVolumeRequest>,
    ) -> Result<Response<v1::RemoveLocalVolumeResponse>, Status> {
        remove(&self.0, request.get_ref(), Consent::None).await.map(Response::new)
    }
}

/// Lists the volumes with their marks and the number of their containers.
pub(crate) async fn list(local: &LocalNode) -> Result<v1::ListLocalVolumesResponse, Status> {
    let volumes = local.runtime.storage().volumes().await.map_err(refused)?;
    let users = local.runtime.volume_users().await.map_err(refused)?;
    let mut copies = local.runtime.storage().reported_volumes().await.map_err(refused)?;
    for name in local.runtime.storage().pool_report().unwrap_or_default().unavailable {
        copies.extend(local.runtime.storage().stored_volume(&name).await.map_err(refused)?);
    }
    let marks: BTreeMap<_, _> =
        copies.into_iter().filter_map(|it| Some((it.name, it.mark?))).collect();
    let all_users = Vec::from_iter(users.values().flatten().cloned());
    let stopped = BTreeSet::from_iter(terminal_tasks(local, &all_users).await);
    let listed = |volume: Volume| {
        let own = users.get(&volume.name).map_or(&[][..], Vec::as_slice);
        let stopped_tasks = own.iter().filter(|id| stopped.contains(*id)).count();
        v1::LocalVolume {
            containers: u32::try_from(own.len()).unwrap_or(u32::MAX),
            stopped_tasks: u32::try_from(stopped_tasks).unwrap_or(u32::MAX),
            mark: marks.get(&volume.name).map(Into::into),
            ..to_proto(volume)
        }
    };
    Ok(v1::ListLocalVolumesResponse { volumes: volumes.into_iter().map(listed).collect() })
}

/// Adds the sizes that the node can measure within [`MEASURE_TIMEOUT`].
pub(crate) async fn add_sizes(local: &LocalNode, volumes: &mut [v1::LocalVolume]) {
    // A disk that hangs blocks the measurement beyond its own limit.
    let sizes = timeout(MEASURE_TIMEOUT * 3 / 2, local.runtime.volume_sizes(MEASURE_TIMEOUT)).await;
    let Ok(Ok(sizes)) = sizes else { return };
    for volume in volumes {
        let size = sizes.get(&volume.name);
        (volume.size_bytes, volume.content_bytes) = size.map(|it| (it.disk, it.content)).unzip();
    }
}

/// What the user has agreed to lose with a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Consent {
    None,
    /// The last copy of some data. A volume with history still gets a last snapshot.
    LastCopy,
    /// That snapshot, and with `is_confirmed` also what the managers ask about.
    Purge {
        is_confirmed: bool,
    },
}

/// Deletes a volume, unless a container uses it or the cluster needs it. Stopped tasks give way.
pub(crate) async fn remove(
    local: &LocalNode,
    request: &v1::RemoveLocalVolumeRequest,
    consent: Consent,
) -> Result<v1::RemoveLocalVolumeResponse, Status> {
    // A caller that leaves halfway must not leave a `removed` snapshot of a volume that still exists.
    let node = local.clone();
    let request = request.clone();
    let work = async move { delete(&node, &request, consent).await };
    let done = local.tracker.spawn(local.stopping.clone().run_until_cancelled_owned(work)).await;
    let stopping = || Err(Status::unavailable("the daemon of this node is stopping"));
    done.ok().flatten().unwrap_or_else(stopping)
}

async fn delete(
    local: &LocalNode,
    request: &v1::RemoveLocalVolumeRequest,
    consent: Consent,
) -> Result<v1::RemoveLocalVolumeResponse, Status> {
    let runtime = &local.runtime;
    let name = &request.name;
    let volume = runtime.storage().volume(name).await.map_err(refused)?;
    let copy = runtime.storage().stored_volume(name).await.map_err(refused)?;
    // Check first: the managers forget the volume when they release its current copy.
    let stopped = stopped_tasks(local, &users_of(local, name).await?).await;
    // Read them again: the agent may have deleted a container, and forgotten its task, in between.
    let mut users = users_of(local, name).await?;
    users.retain(|id| !stopped.contains(id));
    if volume.is_some() && !users.is_empty() {
        return Err(in_use(local, name, &users).await);
    }
    let mut warnings = Vec::new();
    if let Some(copy) = copy {
        let is_named = volume.as_ref().is_some_and(is_named);
        let released = release(local, &copy, request.prune, is_named, consent);
        warnings = if matches!(consent, Consent::Purge { .. })
            || is_damaged_old_copy(local, &copy).await
        {
            released.await?.warnings
        } else {
            with_last_snapshot(local, name, released).await?
        };
    }
    match runtime.storage().remove_volume_despite(name, &stopped).await {
        Err(volumes::Error::VolumeMissing { .. }) if request.force => {}
        removed => removed.map_err(refused)?,
    }
    if let Some(volume) = &volume {
        report(local, volume).await;
    }
    Ok(v1::RemoveLocalVolumeResponse { warnings })
}

/// A copy with a damaged log can have no last snapshot. It needs none if the managers say that it isn't current.
async fn is_damaged_old_copy(local: &LocalNode, copy: &ReportedVolume) -> bool {
    if copy.log_damage.is_none() {
        return false;
    }
    let Ok(Some(member)) = local.member().await else { return false };
    let current = member.volumes.current_copies().await;
    current.is_ok_and(|names| !names.contains(&copy.name))
}

/// Takes the last snapshot of a volume with history before the managers forget the volume, so that a
/// failure changes nothing. Adds to the warnings of `release`.
async fn with_last_snapshot(
    local: &LocalNode,
    name: &str,
    release: impl Future<Output = Result<Released, Status>>,
) -> Result<Vec<String>, Status> {
    let purge = format!("an admin can delete it permanently with `swarm volume rm --purge {name}`");
    let taken = local.runtime.storage().take_last_snapshot(name).await.map_err(|error| {
        let cause = with_causes(&error);
        Status::failed_precondition(format!(
            "cannot keep volume {name} in its history: {cause}; {purge}"
        ))
    })?;
    let mut released = release.await;
    let Some(LastSnapshot { volume, id, period }) = taken else { return Ok(released?.warnings) };
    if let Ok(Released { warnings, is_stale: false, .. }) = &mut released {
        warnings.push(format!(
            "volume {name} stays restorable for {}: run `swarm volume restore --snapshot {:.12} \
             {name}`; {purge}",
            human_duration(period).to_lowercase(),
            id.as_str()
        ));
    } else if let Err(error) = local.runtime.storage().discard_history(volume, id).await {
        tracing::warn!(volume = name, %error, "cannot delete a needless snapshot");
    }
    Ok(released?.warnings)
}

/// The ids of the containers that have the volume, running or not.
async fn users_of(local: &LocalNode, name: &str) -> Result<Vec<String>, Status> {
    let mut users = local.runtime.volume_users().await.map_err(refused)?;
    Ok(users.remove(name).unwrap_or_default())
}

/// The containers among `users` that belong to stopped tasks. They only stay for their service's task history:
/// they never start again, and a user cannot remove them.
async fn stopped_tasks(local: &LocalNode, users: &[String]) -> Vec<String> {
    let mut stopped = Vec::new();
    for id in terminal_tasks(local, users).await {
        // A task can end before its container does, as after a failed stop.
        match local.runtime.status(&id).await {
            Ok(ContainerStatus::Running { .. } | ContainerStatus::Paused { .. }) => {}
            Ok(_) | Err(Error::NotFound { .. }) => stopped.push(id),
            Err(error) => {
                tracing::warn!(container = id, %error, "cannot read a container's status")
            }
        }
    }
    stopped
}

/// The containers among `users` whose tasks are in a terminal state.
async fn terminal_tasks(local: &LocalNode, users: &[String]) -> Vec<String> {
    let Ok(Some(member)) = local.member().await else { return Vec::new() };
    let tasks = member.tasks.borrow();
    let is_terminal = |id: &&String| {
        let known = id.parse::<TaskId>().ok().and_then(|id| tasks.get(&id));
        known.is_some_and(|it| it.task.status.state.is_terminal())
    };
    users.iter().filter(is_terminal).cloned().collect()
}

/// Fails if the volume must stay. An anonymous one stays only if a service has adopted it.
async fn release(
    local: &LocalNode,
    copy: &ReportedVolume,
    is_prune: bool,
    is_named: bool,
    consent: Consent,
) -> Result<Released, Status> {
    let is_confirmed = matches!(consent, Consent::LastCopy | Consent::Purge { is_confirmed: true });
    let answer = match local.member().await? {
        Some(member) => member.volumes.release(copy, is_prune, is_confirmed).await,
        None if local.is_standalone() => {
            return release_standalone(copy, is_prune).map(|()| Released::default());
        }
        None => Err(Status::unavailable("the agent of this node does not run")),
    };
    match answer {
        Ok(Released { refusal: Some(why), is_unconfirmed: true, .. }) => {
            Err(RefusalCode::Unconfirmed.on(Status::failed_precondition(why)))
        }
        Ok(Released { refusal: Some(why), .. }) => Err(Status::failed_precondition(why)),
        Ok(released) => Ok(released),
        Err(_) if !is_named && copy.mark.is_none() => Ok(Released::default()),
        Err(_) => release_without_managers(copy, is_prune).map(|()| Released::default()),
    }
}

fn release_standalone(copy: &ReportedVolume, is_prune: bool) -> Result<(), Status> {
    if is_prune && copy.mark.is_some() {
        return Err(Status::failed_precondition(format!(
            "volume {0} has the data of a service from an earlier cluster: remove it with `swarm \
             volume rm {0}`",
            copy.name
        )));
    }
    Ok(())
}

fn release_without_managers(copy: &ReportedVolume, is_prune: bool) -> Result<(), Status> {
    if is_prune {
        return Err(Status::unavailable(
            "named volumes stay: no manager answers, so this node cannot tell which ones services \
             need; try again when a manager answers",
        ));
    }
    if copy.mark.is_some() {
        return Err(Status::failed_precondition(format!(
            "volume {} may have the only copy of a service's data, and no manager answers: try again \
             when a manager answers, or after `swarm leave --force`",
            copy.name
        )));
    }
    Ok(())
}

/// Lets the managers know of a changed volume before the user's next command. After a failure, the
/// agent reports the change later.
async fn report(local: &LocalNode, changed: &Volume) {
    if is_named(changed) {
        report_all(local).await;
    }
}

/// As [`report`], for a change that another program may have made.
pub(crate) async fn report_all(local: &LocalNode) {
    let report = async { local.member().await.ok()??.volumes.report().await.ok() };
    let _ = timeout(REPORT_TIMEOUT, report).await;
}

fn is_named(volume: &Volume) -> bool {
    !volume.labels.contains_key(ANONYMOUS_LABEL)
}

fn to_proto(volume: Volume) -> v1::LocalVolume {
    v1::LocalVolume {
        name: volume.name,
        driver: volume.driver,
        mountpoint: volume.mountpoint.display().to_string(),
        labels: volume.labels.into_iter().collect(),
        options: volume.options.into_iter().collect(),
        created_at_ns: nanos(volume.created_at),
        ..v1::LocalVolume::default()
    }
}

/// Docker's text, with the ids that `docker ps` shows: scripts read them from it.
async fn in_use(local: &LocalNode, name: &str, users: &[String]) -> Status {
    let shown = |id: &String| id.parse::<TaskId>().map_or_else(|_| id.clone(), |id| id.to_hex());
    let ids: Vec<String> = users.iter().map(shown).collect();
    let advice = task_advice(local, users).await.unwrap_or_default();
    Status::failed_precondition(format!(
        "remove {name}: volume is in use - [{}]{advice}",
        ids.join(", ")
    ))
}

/// Names a task among the containers, a running one first. Users cannot remove its container.
async fn task_advice(local: &LocalNode, users: &[String]) -> Option<String> {
    let member = local.member().await.ok()??;
    let tasks = member.tasks.borrow();
    let found = users.iter().filter_map(|id| tasks.get(&id.parse::<TaskId>().ok()?));
    let task = found.map(|it| &it.task).min_by_key(|it| it.status.state.is_terminal())?;
    let name = task.name();
    let service = &task.template.service_annotations.name;
    Some(if task.desired == TaskState::Remove {
        format!("; task {name} of service {service} is being removed: try again when it is gone")
    } else if !task.wanted() || task.status.state.is_terminal() {
        format!("; task {name} is stopping: try again in a moment")
    } else {
        format!(
            "; task {name} mounts it: first deploy {service} without that mount, or run `swarm service \
             rm {service}`"
        )
    })
}

pub(crate) fn refused(error: impl Into<Error>) -> Status {
    use volumes::Error::{BadVolume, Pool, VolumeInUse, VolumeMissing};
    let error = error.into();
    let code = match &error {
        Error::Volume(BadVolume { .. }) => Code::InvalidArgument,
        Error::Volume(VolumeMissing { .. }) => Code::NotFound,
        Error::Volume(VolumeInUse { .. } | Pool(_)) => Code::FailedPrecondition,
        Error::Unavailable { .. } => Code::Unavailable,
        Error::TimedOut { .. } => Code::DeadlineExceeded,
        _ => Code::Internal,
    };
    Status::new(code, with_causes(&error))
}

#[cfg(test)]
mod tests {
    use swarm_types::object::volume::CopyMark;
    use swarm_types::{CopyId, VolumeId};

    use super::*;

    #[test]
    fn service_volumes_are_retained_when_managers_are_unreachable() {
        let mark = CopyMark { volume: VolumeId::MIN, generation: 1, id: CopyId::MIN, revision: 0 };
        for (mark, is_prune, standalone, cut_off) in [
            (None, false, true, true),
            (None, true, true, false),
            (Some(mark), false, true, false),
            (Some(mark), true, false, false),
        ] {
            let copy = ReportedVolume { mark, ..ReportedVolume::default() };

            assert_eq!(release_standalone(&copy, is_prune).is_ok(), standalone);
            assert_eq!(release_without_managers(&copy, is_prune).is_ok(), cut_off);
        }
    }
}
