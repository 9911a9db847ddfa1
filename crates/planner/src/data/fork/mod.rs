//! Forks: stacks that start on copies of another stack's data. See `docs/decisions/0023-stack-restore.md`.
//!
//! A user deploys production's files unchanged. So admission first rewrites every spec of a fork: [`files`]
//! leaves out what only the source may have, and [`names`] and [`payloads`] give the fork its own objects.
//! Its only [`routes`] are those that an admin has asked for.
//! [`check_service`] then refuses what still leads out of the fork, or into it. [`copies`] creates the volumes,
//! from saved states or from the source's [`current`] data.

pub(crate) mod copies;
pub(crate) mod current;
pub(crate) mod files;
pub(crate) mod names;
mod payloads;
pub(crate) mod refusal;
mod routes;

use swarm_state::Snapshot;
use swarm_types::rehearsal::fork_name;
use swarm_types::spec::service::ServiceSpec;

use crate::data::fork::refusal::ForkRefusal;
use crate::facts::isolation;
use crate::facts::mounts::has_writable_bind;

/// Refuses a spec that breaks the isolation of a fork.
pub(crate) fn check_service(view: &Snapshot, spec: &ServiceSpec) -> Result<(), ForkRefusal> {
    let refusal = if let Some(fork) = &spec.annotations.fields.fork {
        isolation::breach(view, &spec.annotations, &spec.task).map(|breach| ForkRefusal::WayOut {
            breach,
            is_rehearsal: spec.annotations.stack() == fork_name(&fork.source),
            has_writable_bind: has_writable_bind(&spec.task),
        })
    } else {
        isolation::crossing(view, &spec.annotations, &spec.task)
            .map(|breach| ForkRefusal::WayIn { breach })
    };
    refusal.map_or(Ok(()), Err)
}
