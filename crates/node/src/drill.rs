//! The beginning and the end of a drill on a node. Neither its state, its keys nor its data may pass
//! for those of the original cluster.

use swarm_crypto::backup::generate_passphrase;
use swarm_crypto::ca::RootCa;
use swarm_runtime::Runtime;
use swarm_state::State;
use swarm_types::spec::cluster::{CaConfig, ClusterSpec};
use swarm_types::text::with_causes;
use swarm_types::volume_names::is_stale_name;
use swarm_types::{Cluster, IdSource, Timestamp};

use crate::NodeError;
use crate::backup::BackupError;
use crate::new_cluster::{NetworkSettings, first_cluster};

/// Prepares the state of a backup for a restore with or without `--drill`.
pub(crate) fn prepare(
    state: &mut State,
    is_drill: bool,
    now: Timestamp,
) -> Result<(), BackupError> {
    let before = state.snapshot();
    let original = before.cluster().ok_or(BackupError::Empty)?;
    if !is_drill {
        return if original.is_drill { Err(BackupError::OfDrill) } else { Ok(()) };
    }
    let drill = found(original, now).map_err(|error| BackupError::Refused(with_causes(&error)))?;
    state.begin_drill(drill).map_err(|error| BackupError::Refused(error.to_string()))
}

/// Founds a cluster as `swarm init` does. It inherits only the fields that are named here, so a key
/// that is added to [`Cluster`] does not reach a drill by default.
///
/// The id is new too, because it is the audience of the OIDC tokens with which CI jobs log in.
fn found(original: &Cluster, now: Timestamp) -> Result<Cluster, NodeError> {
    let mut ids = IdSource::system();
    let id = ids.draw();
    let root = RootCa::generate(now).map_err(NodeError::certificates)?;
    let node_cert_expiry = original.spec.ca.node_cert_expiry;
    let ca = CaConfig { node_cert_expiry, ..CaConfig::default() };
    let spec = ClusterSpec { ca, ..original.spec.clone() };
    let new = first_cluster(id, spec, &NetworkSettings::default(), &root, &mut ids)?;
    Ok(Cluster {
        epoch: original.epoch,
        level: original.level,
        address_pools: original.address_pools.clone(),
        subnet_size: original.subnet_size,
        data_path_port: original.data_path_port,
        vni_base: original.vni_base,
        backup_requests: original.backup_requests,
        backup_key: original.backup_key.is_some().then(generate_passphrase),
        ..new
    })
}

/// Renames the copies of a drill whose tasks have ended, and returns a message for each failure.
///
/// They have a higher generation than the original's copies. If this host joined the original, its
/// managers would take them for newer data. A second restore would skip their volumes.
pub(crate) async fn set_aside_copies(runtime: &Runtime) -> Vec<String> {
    let copies = match runtime.storage().reported_volumes().await {
        Ok(copies) => copies,
        Err(error) => {
            return vec![format!(
                "the volumes keep the data of the drill: {}",
                with_causes(&error)
            )];
        }
    };
    let mut messages = Vec::new();
    for copy in copies.iter().filter(|it| !is_stale_name(&it.name)) {
        let (name, Some(mark)) = (&copy.name, copy.mark) else { continue };
        if let Err(error) = runtime.storage().set_aside_copy(name, mark.id).await {
            let why = with_causes(&error);
            messages.push(format!("volume {name} keeps the data of the drill: {why}"));
        }
    }
    messages
}

#[cfg(test)]
mod tests;
