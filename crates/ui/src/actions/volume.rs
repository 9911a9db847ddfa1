//! The questions about the backup, the failover, the restore and the reset of a volume.

use swarm_client::{Client, ClientError, ClusterVolume, Consistency, VolumeOperation, Writers};
use swarm_types::advice::Loss;
use swarm_types::fault::VolumeFault;
use swarm_types::history::RestoreSource;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::text::human_duration;
use swarm_types::{NodeId, Timestamp};

use super::{Question, Refusal, Write, names};
use crate::cluster::{host, name};

pub(super) async fn read(client: &Client, id: &str) -> Result<ClusterVolume, ClientError> {
    let volumes = client.cluster_volumes(Consistency::Linearizable).await?.value;
    let listed = volumes.into_iter().find(|it| it.volume.id.as_str() == id);
    listed.ok_or_else(|| ClientError::not_found("volume", id, std::iter::empty::<&str>()))
}

pub(super) async fn back_up(client: &Client, id: &str) -> Result<Question, Refusal> {
    let listed = read(client, id).await?;
    let volume = &listed.volume;
    let name = listed.volume.name();
    let policy = volume.policy();
    let mut effects = vec![format!(
        "Node {} will save the volume in the backup repository, together with the other volumes of \
         its services.",
        listed.hostname
    )];
    if policy.before.is_some() {
        effects.push("The command of the label swarm.backup.before runs first.".to_owned());
    }
    if !listed.services.is_empty() && policy.path.is_none() {
        let services = names(&listed.services);
        effects.push(format!("Tasks of {services} may pause, within swarm.volume.max-pause."));
    }
    Ok(Question {
        title: format!("Back up {name}"),
        effects,
        version: volume.generation,
        write: Write::StartOperation(Box::new(VolumeOperation::new(OperationKind::Backup, name))),
    })
}

pub(super) async fn fail_over(client: &Client, id: &str) -> Result<Question, Refusal> {
    let listed = read(client, id).await?;
    let name = listed.volume.name();
    let standby = listed.volume.activity.standby.as_ref();
    let (node, standby) = listed.failover_node.zip(standby).ok_or_else(Refusal::outdated)?;
    let operation = VolumeOperation::new(OperationKind::Failover, name);
    let title = format!("Use the standby copy of {name}");
    use_older_copy(client, &listed, title, node, standby.wall_taken_at(), operation).await
}

pub(super) async fn restore(client: &Client, id: &str) -> Result<Question, Refusal> {
    let listed = read(client, id).await?;
    let name = listed.volume.name();
    let backup = listed.volume.activity.last_backup.as_ref();
    let (node, backup) = listed.restore_node.zip(backup).ok_or_else(Refusal::outdated)?;
    let operation = VolumeOperation {
        node: Some(node),
        source: Some(RestoreSource::backup(name, &backup.snapshot)),
        with_group: true,
        ..VolumeOperation::new(OperationKind::Restore, name)
    };
    let title = format!("Restore the last backup of {name}");
    use_older_copy(client, &listed, title, node, backup.taken_at, operation).await
}

/// True if the managers' advice for the volume ends with a reset.
pub(crate) fn offers_reset(listed: &ClusterVolume) -> bool {
    let Some(fault) = &listed.problem else { return false };
    fault.to_fault().advice.remedies().iter().any(|remedy| remedy.loss == Loss::VolumeData)
}

pub(super) fn reset(listed: &ClusterVolume) -> Result<Question, Refusal> {
    // The node may have returned since the page was shown.
    if !offers_reset(listed) {
        return Err(Refusal::outdated());
    }
    let volume = &listed.volume;
    let name = volume.name().to_owned();
    let mut effects = Vec::new();
    if !listed.services.is_empty() {
        effects.push(format!("Tasks of {} will start empty.", names(&listed.services)));
    }
    effects.push(format!("The cluster stops using the data of {name}, even if it comes back."));
    let mut writers = Writers::Refuse;
    if matches!(listed.problem, Some(VolumeFault::NodeDown { .. })) {
        writers = Writers::Stop;
        effects.push(format!(
            "Make sure that {} is off. If it is only cut off, its tasks still write there.",
            listed.hostname
        ));
    }
    Ok(Question {
        title: format!("Start {name} empty"),
        effects,
        version: volume.generation,
        write: Write::ResetVolume { id: volume.id, name, writers },
    })
}

/// The question before an operation that gives up the newest writes.
async fn use_older_copy(
    client: &Client,
    listed: &ClusterVolume,
    title: String,
    target: NodeId,
    taken_at: Timestamp,
    operation: VolumeOperation,
) -> Result<Question, Refusal> {
    let (nodes, rows) = tokio::try_join!(
        client.nodes(Consistency::Linearizable),
        client.services(Consistency::Linearizable)
    )?;
    let target = nodes.value.iter().find(|it| it.id == target).ok_or_else(Refusal::outdated)?;
    let old = &listed.hostname;
    let age = human_duration(Timestamp::now().since(taken_at)).to_lowercase();
    let writers = rows.value.iter().filter(|row| listed.services.iter().any(|it| it == name(row)));
    let mut specs = writers.map(|row| &row.service.spec.task);
    // The managers wait for the end of a lease. Without one, only the user knows that the writer has ended.
    let force =
        listed.volume.policy().auto_failover.is_none() && specs.any(|it| it.lease(None).is_none());
    let mut effects = vec![
        format!("The volume, its services and their other volumes will go to {}.", host(target)),
        format!("That copy was taken {age} ago. Later writes stay only on {old}."),
    ];
    if force {
        effects.push(format!(
            "Make sure that {old} is off. If it is only cut off, its tasks still write there."
        ));
    }
    let write = Write::StartOperation(Box::new(VolumeOperation { force, ..operation }));
    Ok(Question { title, effects, version: listed.volume.generation, write })
}
