//! Lists what is wrong in the cluster. `swarm doctor`, the page, metrics and alerts show this list.
//!
//! Each file judges one kind of object. Then [`causes`] links each problem to its root
//! cause. See `docs/decisions/0008-problems.md`.

mod busy_rounds;
mod causes;
mod certificates;
mod cluster;
mod dependencies;
mod drill;
mod expected;
mod failovers;
pub(crate) mod forecast;
mod history;
mod jobs;
mod logs;
mod members;
mod memory;
mod nodes;
pub(crate) mod observations;
mod pools;
mod proxy;
mod readiness;
mod repository;
mod requests;
mod services;
mod space;
mod survived;
mod unprotected;
mod verification;
mod volume_users;
mod volumes;
mod weak_links;
mod wording;

use swarm_state::Snapshot;
use swarm_types::problem::Problem;

use crate::volume_statuses;
use observations::Observations;

pub use cluster::cluster_backup_faults;

/// All problems: faults first, then by kind and object. Without a leader the state may be old, so the
/// list has only that problem.
#[must_use]
pub fn problems(view: &Snapshot, observed: &Observations) -> Vec<Problem> {
    if let Some(manager) = observed.leaderless {
        return vec![cluster::no_quorum(view, manager)];
    }
    let statuses = volume_statuses(view);
    let mut all = cluster::problems(view, observed);
    all.extend(nodes::problems(view, observed, &statuses));
    all.extend(volumes::problems(view, observed, &statuses));
    all.extend(history::problems(view, observed, &statuses));
    all.extend(verification::problems(view, observed));
    all.extend(busy_rounds::problems(view));
    all.extend(weak_links::problems(view, &statuses));
    all.extend(volume_users::second_writers(view, &statuses));
    all.extend(statuses.iter().filter_map(volume_users::unused));
    all.extend(volume_users::unrecorded(view));
    all.extend(members::problems(view, observed));
    all.extend(memory::problems(view));
    all.extend(readiness::problems(view, observed));
    all.extend(jobs::problems(view, observed));
    all.extend(unprotected::problems(view, observed, &statuses));
    all.extend(dependencies::problems(view));
    all.extend(requests::problems(view, observed));
    services::add_problems(view, observed, &statuses, &mut all);
    all.extend(certificates::problems(view, observed.wall_now()));
    // The failure of a rehearsal's fork is its result, which the record reports.
    all.retain(|problem| view.rehearsal_on(&problem.stack).is_none());
    expected::drop_symptoms(view, observed, &statuses, &mut all);
    repository::link(&mut all);
    drill::revise(view, &mut all);
    causes::link(view, observed, &statuses, &mut all);
    survived::downgrade(view, observed.now, &statuses, &mut all);
    all.sort_by(|a, b| (a.severity, a.kind, &a.object).cmp(&(b.severity, b.kind, &b.object)));
    all
}
