//! Stacks and their deployments.

use swarm_types::fork::{ForkRequest, ForkRoute, ForkRoutes};
use swarm_types::object::deployment::{
    DataEffect, DataEffectKind, DeployAction, DeployedService, Deployment, DeploymentFailure,
    DeploymentState, DeploymentStatus, DeploymentView, PlannedObject, ReleaseStage, RolloutState,
    ServiceStatus, ServiceView, VersionChange,
};
use swarm_types::provenance::{Commit, Provenance};
use swarm_types::spec::stack::{
    DeployOptions, EarlierImage, StackNetwork, StackServiceSpec, StackSpec, TagLookup,
};

use crate::codec::{mirror, words};

words! {
    DataEffectKind { Interrupted, StartsEmpty, LeftBehind, Unprotected, Adopted, Taken, Emptied }
    DeployAction { Keep, Await, Create, Update, Remove }
    DeploymentState {
        Running, Completed, RollingBack, RolledBack, NotRolledBack, Failed, Superseded
    }
    ReleaseStage { Pending, Started, Serving }
    RolloutState {
        Unchanged, InProgress, Healthy, Failed, RollingBack, RolledBack, Retained, Cancelled
    }
}

mirror!(Deployment {
    id: id,
    meta: need,
    annotations: need,
    revision: same,
    principal: need,
    caller: same,
    provenance: filled,
    is_first: same,
    retains_all_specs: same,
    waives_restore_point: same,
    is_rollback: same,
    target_revision: same,
    services: list,
    versions: list,
    status: need,
} as { progress_deadline_ns = progress_deadline: span });
mirror!(Provenance { commit: maybe, subject: same, message: same });
mirror!(Commit { id: same, is_dirty: same });
mirror!(DeployedService {
    name: same,
    action: word,
    spec: maybe,
    before: maybe,
    keeps_scale: same,
    failure_action: word,
    kind: word,
    deployer: same,
    is_declared: same,
});
mirror!(VersionChange { name: same, before: need, after: need });
mirror!(DeploymentStatus { state: word, services: list, progress: same, failures: list }
    as { progressed_at_ns = progressed_at: time });
mirror!(ServiceStatus { state: word, is_irreversible: same, is_undone: same, watch: maybe, lagging_volumes: same }
    as { drained_at_ns = drained_at: time, completed_at_ns = completed_at: maybe_time });
mirror!(DeploymentFailure {
    fault: fault,
    service: same,
    warnings: same,
    task: maybe_id,
    is_of_rollback: same,
});
mirror!(DataEffect { kind: word, service: same, data: same });
mirror!(PlannedObject {
    kind: same,
    name: same,
    action: word,
    runs_job: same,
    starts: same,
    spec: maybe,
    replaced_tasks: ids,
    replaced_binds: same,
    changed_labels: same,
    held_back: same,
});
mirror!(DeploymentView {
    id: id,
    stack: same,
    fork_source: same,
    revision: same,
    caller: same,
    provenance: filled,
    build_commits: list,
    is_first: same,
    is_rollback: same,
    target_revision: same,
    state: word,
    failures: list,
    services: list,
    drifted_services: same,
    offers_data_rollback: same,
    undo_revision: same,
    data_undo_revision: same,
    stopped_services: same,
    lost_images: same,
    index: same,
} as { created_at_ns = created_at: time });
mirror!(ServiceView {
    name: same,
    action: word,
    state: word,
    is_irreversible: same,
    is_job: same,
    is_periodic: same,
    old_image: same,
    new_image: same,
    old_commit: maybe,
    new_commit: maybe,
    serving: same,
    ready: same,
    desired: same,
    waits_for: maybe_fault,
    warning: same,
});
mirror!(StackSpec {
    name: same,
    networks: list,
    secrets: list,
    configs: list,
    services: list,
    inactive_services: same,
    external_volumes: same,
    images_from: same,
    data_from: maybe,
    fork_routes: maybe,
    provenance: filled,
});
mirror!(ForkRequest { fork: need, states: list, revision: maybe } as {
    taken_at_ns = taken_at: time
});
mirror!(ForkRoutes { routes: list, login: same, allow: same });
mirror!(ForkRoute { service: same, address: same, port: maybe_port });
mirror!(StackNetwork { id: id, spec: need, is_external: same });
mirror!(StackServiceSpec {
    spec: need,
    keeps_scale: same,
    keeps_image: same,
    names_failure_action: same,
    move_to: same,
    tag_lookup: maybe
});
mirror!(TagLookup { pulls: same, earlier: list });
mirror!(EarlierImage { digest: same, changed_platforms: list });
mirror!(DeployOptions {
    prune: same,
    run_ended: same,
    is_partial: same,
    waives_restore_point: same,
    node: maybe_id,
    failure_action: word,
} as { progress_deadline_ns = progress_deadline: span });
