//! The beginning and the end of a drill on a node. Neither its state nor its data may pass for those
//! of the original cluster.

use swarm_runtime::Runtime;
use swarm_state::State;
use swarm_types::text::with_causes;
use swarm_types::volume_names::is_stale_name;

use crate::backup::BackupError;

/// Prepares the state of a backup for a restore with or without `--drill`.
pub(crate) fn prepare(state: &mut State, is_drill: bool) -> Result<(), BackupError> {
    if is_drill {
        state.begin_drill().map_err(|error| BackupError::Refused(error.to_string()))
    } else if state.snapshot().is_drill() {
        Err(BackupError::OfDrill)
    } else {
        Ok(())
    }
}

/// Renames the copies of a drill whose tasks have ended, and returns a message for each failure.
///
/// They have a higher generation than the original's copies. If this host joined the original, its
/// managers would take them for newer data. A second restore would skip their volumes.
pub(crate) async fn set_aside_copies(runtime: &Runtime) -> Vec<String> {
    let copies = match runtime.reported_volumes().await {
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
        if let Err(error) = runtime.set_aside_copy(name, mark.id).await {
            let why = with_causes(&error);
            messages.push(format!("volume {name} keeps the data of the drill: {why}"));
        }
    }
    messages
}
