//! Operations on volumes, and the jobs of nodes.

use swarm_types::object::old_copy::{LostWrites, OldCopy, SupersededCopy};
use swarm_types::object::volume_job::{BackupRepository, ImagePull, ObsoleteCopy, VolumeJob};
use swarm_types::object::volume_operation::{
    BackupRecord, MovedCopy, Operation, OperationKind, OperationOutcome, OperationPhase,
    OperationProgress, OrphanedWriter, PhaseResult, StandbyCopy, VolumeActivity,
};

use crate::codec::{mirror, words};

words! {
    OperationKind {
        Move, Convert, Backup, Check, Expire, Restore, RestoreAs, Import, Standby, Failover, Cleanup
    }
    OperationPhase { Copying, Stopping, Finishing }
}

mirror!(VolumeActivity {
    operation: maybe,
    standby_round: maybe,
    outcomes: list,
    last_backup: maybe,
    lineage: same,
    min_retention: maybe,
    damaged_snapshot: same,
    is_retired: same,
    standby: maybe,
    moved_from: list,
    old_copies: list,
    superseded: list,
    failed_targets: ids,
    orphaned_writer: maybe,
} as { quorum_returned_at_ns = quorum_returned_at: maybe_time, retry_delay_ns = retry_delay: span });
mirror!(OrphanedWriter { service: same } as { lease_ends_at_ns = lease_ends_at: maybe_time });
mirror!(Operation {
    id: id,
    kind: word,
    failover_began_as: maybe_word,
    phase: word,
    node: id,
    copy: same,
    snapshot: same,
    new_volume: same,
    is_scheduled: same,
    by_deployer: same,
    force: same,
    progress: filled,
} as { started_at_ns = started_at: time, stopping_since_ns = stopping_since: maybe_time });
mirror!(OperationProgress { bytes: same, total_bytes: same, rate: same }
    as { expected_pause_ns = expected_pause: span });
mirror!(OperationOutcome { id: id, kind: word, fault: maybe_fault, warnings: faults }
    as { ended_at_ns = ended_at: time, pause_ns = pause: span });
mirror!(BackupRecord { snapshot: same, is_partial: same } as { taken_at_ns = taken_at: time });
mirror!(StandbyCopy { node: id, name: same, snapshot: same } as {
    taken_at_ns = taken_at: time,
    round_started_at_ns = round_started_at: time,
    clock_ahead_ns = clock_ahead: span
});
mirror!(MovedCopy { node: id, copy: id } as { moved_at_ns = moved_at: time });
mirror!(OldCopy { generation: same, name: same, reason: same, lost_writes: maybe }
    as { left_at_ns = left_at: time });
mirror!(SupersededCopy {
    node: id,
    generation: same,
    name: same,
    snapshot: same,
    awaits_round: same,
    is_unfinished: same
});
mirror!(ObsoleteCopy { name: same, copy: id, snapshot: same });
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
mirror!(ImagePull { image: same, registry_auth: need, owner: same });
mirror!(BackupRepository {
    address: same,
    env_file: need,
    writer: same,
    claims_address: same,
    claims_env_file: need
});
mirror!(PhaseResult { phase: word, snapshots: same, warnings: faults }
    as { pause_ns = pause: span, age_ns = age: span });
