//! Operations on volumes, and the jobs of nodes.

use swarm_types::object::old_copy::{LostWrites, OldCopy};
use swarm_types::object::volume_job::{
    AnnouncedPause, BackupRepository, ImagePull, ObsoleteCopy, VolumeJob,
};
use swarm_types::object::volume_operation::{
    BackupRecord, Operation, OperationKind, OperationOutcome, OperationPhase, OperationProgress,
    OrphanedWriter, PhaseResult, ReleasePoint, StandbyCopy, VolumeActivity,
};
use swarm_types::object::volume_restore::{Restore, StackRestore};

use super::spare_copy;
use crate::codec::{mirror, offset, words};

words! {
    OperationKind {
        Move, Convert, Backup, Check, Expire, Restore, RestoreAs, Import, Standby, Failover, Cleanup,
        Snapshot
    }
    OperationPhase { Preparing, Freezing, Copying, Stopping, Finishing }
}

mirror!(VolumeActivity {
    operation: maybe,
    standby_round: maybe,
    snapshot: maybe,
    release_point: maybe,
    backup_group: same,
    outcomes: list,
    last_backup: maybe,
    lineage: same,
    min_retention: maybe,
    damaged_snapshot: same,
    is_retired: same,
    leaves_pool: same,
    standby: maybe,
    old_copies: list,
    failed_targets: ids,
    orphaned_writer: maybe,
} as {
    quorum_returned_at_ns = quorum_returned_at: maybe_time,
    retry_delay_ns = retry_delay: span,
    min_history_ns = min_history: maybe_span,
    gave_way_at_ns = gave_way_at: maybe_time,
    round_times_ns = round_times: spans,
} pair { moved_from, superseded = spare: spare_copy });
mirror!(OrphanedWriter { service: same } as { lease_ends_at_ns = lease_ends_at: maybe_time });
mirror!(ReleasePoint { first: same, last: same, warning: maybe_fault });
mirror!(Operation {
    id: id,
    kind: word,
    failover_began_as: maybe_word,
    group: same,
    data_revision: maybe,
    at_rest: maybe,
    nodes: ids,
    reported: maybe,
    phase: word,
    node: id,
    copy: same,
    snapshot: same,
    restore: maybe,
    new_volume: same,
    is_scheduled: same,
    by_deployer: same,
    force: same,
    progress: filled,
} as { started_at_ns = started_at: time, stopping_since_ns = stopping_since: maybe_time });
mirror!(Restore {
    source: need,
    position: maybe,
    owner: same,
    old_copy: maybe_id,
    needs_pool: same,
    stack: maybe,
} as { max_pause_ns = max_pause: maybe_span });
mirror!(StackRestore {
    name: same,
    revision: maybe,
    is_before_release: same,
    principal: need,
    caller: same,
    stopped: ids,
} as { taken_at_ns = taken_at: maybe_time, progress_deadline_ns = progress_deadline: span });
mirror!(OperationProgress { bytes: same, total_bytes: same, rate: same }
    as { expected_pause_ns = expected_pause: span });
mirror!(OperationOutcome { id: id, kind: word, fault: maybe_fault, warnings: faults }
    as { ended_at_ns = ended_at: time, pause_ns = pause: span });
mirror!(BackupRecord { snapshot: same, position: maybe, is_partial: same, revision: maybe, at_rest: maybe } as {
    taken_at_ns = taken_at: time,
});
mirror!(StandbyCopy { node: id, name: same, snapshot: same, position: maybe } as {
    taken_at_ns = taken_at: time,
    round_started_at_ns = round_started_at: time,
} pair { clock_ahead_ns, clock_behind_ns = clock_ahead: offset });
mirror!(OldCopy {
    generation: same,
    name: same,
    reason: same,
    lost_writes: maybe,
    replaced_by: maybe_id,
    cause: maybe_word,
    revision: maybe,
    continued_from: maybe,
} as { left_at_ns = left_at: time, rewound_to_ns = rewound_to: maybe_time });
mirror!(ObsoleteCopy { name: same, copy: maybe_id, snapshot: same, keep_as: maybe });
mirror!(LostWrites { node: id } as { since_ns = since: time, until_ns = until: time });
mirror!(VolumeJob {
    id: id,
    volumes: list,
    peer: maybe_id,
    peer_keys: same,
    peer_addr: same,
    is_receiver: same,
    images: list,
    repositories: list,
    repository_fault: maybe_fault,
});
mirror!(AnnouncedPause { node: id, volume: same, stacks: same, networks: ids }
    as { limit_ns = limit: span });
mirror!(ImagePull { image: same, registry_auth: need, owner: same });
mirror!(BackupRepository {
    address: same,
    env_file: need,
    writer: same,
    claims_address: same,
    claims_env_file: need
});
mirror!(PhaseResult { phase: word, snapshots: same, positions: list, warnings: faults }
    as { pauses_ns = pauses: spans, age_ns = age: span });
