//! The question about the backup of a volume.

use swarm_client::{Client, ClientError, Consistency, VolumeOperation};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::text::format_duration;
use swarm_types::volume_policy::DEFAULT_MAX_PAUSE;

use super::{Question, Refusal, Write, names};

pub(super) async fn back_up(client: &Client, id: &str) -> Result<Question, Refusal> {
    let volumes = client.cluster_volumes(Consistency::Linearizable).await?.value;
    let listed = volumes.iter().find(|it| it.volume.id.as_str() == id);
    let listed =
        listed.ok_or_else(|| ClientError::not_found("volume", id, std::iter::empty::<&str>()))?;
    let (volume, name) = (&listed.volume, listed.volume.name());
    let policy = volume.policy();
    let mut effects = vec![format!(
        "Node {} will save the volume in the backup repository, together with the other volumes of \
         its services.",
        listed.hostname
    )];
    if policy.before.is_some() {
        effects.push("The command of the label swarm.backup.before runs first.".to_owned());
    }
    if !listed.services.is_empty() {
        let pause = format_duration(policy.max_pause.unwrap_or(DEFAULT_MAX_PAUSE));
        effects.push(format!("Tasks of {} may pause for up to {pause}.", names(&listed.services)));
    }
    Ok(Question {
        title: format!("Back up {name}"),
        effects,
        version: volume.generation,
        write: Write::StartOperation(VolumeOperation::new(OperationKind::Backup, name)),
    })
}
