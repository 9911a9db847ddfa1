//! Forks: stacks that start on copies of another stack's data. See `docs/decisions/0023-stack-restore.md`.
//!
//! A user deploys production's files unchanged. So admission first rewrites every spec of a fork: [`files`]
//! leaves out what only the source may have, and [`names`] and [`payloads`] give the fork its own objects.
//! [`check_service`] then refuses what still leads out of the fork, or into it. [`copies`] creates the volumes.

pub(crate) mod copies;
pub(crate) mod files;
mod names;
mod payloads;

use swarm_state::Snapshot;
use swarm_types::spec::service::ServiceSpec;

use crate::facts::isolation;

/// Refuses a spec that breaks the isolation of a fork.
pub(crate) fn check_service(view: &Snapshot, spec: &ServiceSpec) -> Result<(), String> {
    let refusal = if spec.annotations.fields.fork.is_some() {
        isolation::breach(view, &spec.annotations, &spec.task).map(|breach| {
            format!("{breach}: remove that setting in an override file, or leave this service out")
        })
    } else {
        isolation::crossing(view, &spec.annotations, &spec.task).map(|breach| {
            format!("{breach}: reach the fork with `swarm exec` or `swarm port-forward`")
        })
    };
    refusal.map_or(Ok(()), Err)
}
