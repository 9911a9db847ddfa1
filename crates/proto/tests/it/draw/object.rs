//! Objects.

use swarm_types::cdi::CdiDevice;
use swarm_types::history::*;
use swarm_types::object::alert::*;
use swarm_types::object::certificate::*;
use swarm_types::object::cluster::*;
use swarm_types::object::deployment::*;
use swarm_types::object::folder::{FolderTie, HostFolder};
use swarm_types::object::host_facts::{
    CrashingContainer, DiskUse, ExposedPort, HostFacts, OomKill,
};
use swarm_types::object::job::*;
use swarm_types::object::lease::VolumeLease;
use swarm_types::object::node::*;
use swarm_types::object::old_copy::{LostWrites, OldCopy};
use swarm_types::object::page_session::PageSession;
use swarm_types::object::pool::{HistoryShortfall, PoolReport};
use swarm_types::object::revision::{Revision, RevisionKind};
use swarm_types::object::service::*;
use swarm_types::object::space::{HolderKind, SpaceHolder};
use swarm_types::object::spare_copy::{SpareCopies, SpareCopy, SpareRole};
use swarm_types::object::storage::Storage;
use swarm_types::object::task::*;
use swarm_types::object::user::*;
use swarm_types::object::volume::*;
use swarm_types::object::volume_folder::{ReportedFolder, VolumeFolder};
use swarm_types::object::volume_image::*;
use swarm_types::object::volume_operation::*;
use swarm_types::object::volume_restore::{Restore, StackRestore};
use swarm_types::problem::Severity;
use swarm_types::provenance::{Commit, Provenance};
use swarm_types::rehearsal::{JobRun, Outcome, Phase, Rehearsal, Success, Trigger, Verdict};
use swarm_types::route::requests::{RequestWatch, Tally};
use swarm_types::timeline::Position;
use swarm_types::verdict::{PastFailure, TaskVerdict};
use swarm_types::{
    ClockReading, Config, Meta, Network, Object, Principal, Reason, Secret, ServiceKind, TaskState,
};
use swarm_types::{ContainerPrincipal, Rights, Role, Stacks};

use super::{Choices, Draw, cases, fields};

fields! {
    Meta {
        version, spec_version, decided_version, created_at, updated_at, created_ahead_secs,
        updated_ahead_secs, offsets
    }
    ClockReading { now, ahead }
    Cluster {
        internal_root, acme_account, is_drill, former_unmanaged_volumes, restored, backup_requests,
        id, meta, spec, root_ca, epoch, level, address_pools, subnet_size, data_path_port,
        vni_base, data_path_keys, key_clock, unlock_key, backup_key, repository_owner, repository,
        backup_key_needs_export, stacks_without_defaults, removed_nodes
    }
    Alert { id, name, kind, faults_only, url, delivery, sent }
    Delivery { since, error }
    SentProblem { key, severity, text, incident }
    Certificate { id, meta, annotations, issued, attempts, unused_since }
    Issued { pair, names, not_before, not_after, source, source_id }
    Attempts { inputs_hash, checks, orders, last_at, retry_at, fault }
    KeyPair { chain, key }
    AcmeAccount { key, thumbprint, root_digest }
    RepositoryStatus { state, fault }
    ClusterBackupStatus { last, attempt, check, served_requests, images }
    ImageAttempt { snapshot, ended_at, fault }
    RestorePoint { node, backup, index, written_at }
    SavedBackup { snapshot, taken_at, clock_ahead, content_hash, keys_hash }
    Attempt { ended_at, fault, keys_hash }
    RootCa {
        cert, key, digest, worker_token, manager_token, rotation, last_forced_rotation,
        cross_signed
    }
    RootRotation { cert, key, cross_signed }
    DataPathKey { key, generation, created_at }
    ContainerPrincipal { name, rights }
    Rights { role, stacks, networks, ports, hostnames, may_build }
    RemovedNode { node, until }
    User { id, meta, annotations, rights, expires_at, oidc, token, keys }
    OidcIdentity { issuer, subject }
    PageSession { user, key, manager, account, token_hash, csrf_hash, expires_at }
    UserToken { hash, expires_at }
    UserKey { fingerprint, token, expires_at }
    Node {
        id, meta, spec, description, status, role, key_fingerprint, manager_key, revoked_at,
        session, attachments, volumes, pool, unreported_since
    }
    NodeDescription {
        hostname, platform, nano_cpus, memory_bytes, generic, devices, engine_version, engine_labels,
        plugins, tls, data_path_addr, underlay_mtu, warnings, host, peer_port, level, outbound_addr
    }
    HostFacts {
        tcp_ports, udp_ports, subnets, drops_forwarded, encrypts, worn_key, nearly_full_disks,
        certificate_expires_at, is_renewal_overdue,
        has_memory_pressure, free_memory_bytes, oom_kills, exposed_ports, crashing_containers
    }
    CrashingContainer { name }
    OomKill { container, cause }
    ExposedPort { port, protocol, is_ipv6 }
    DiskUse { dir, percent_used }
    CdiDevice { kind, name, units }
    Plugin { kind, name }
    TlsInfo { trust_root, issuer_subject, issuer_public_key }
    NodeStatus {
        state, fault, addr, hostname_taken, stopped_at, host_stops, down_at, returned_at, activated_at
    }
    NodeSession { id, manager, boot_id, opened_at }
    NodeAttachment { network, address }
    Service {
        id, meta, spec, kind, is_awaited, revisions, endpoint, job, deployer, predecessors, removal,
        run_state, started_at, holds
    }
    Storage { volume, subpath, path, server }
    PendingRemoval { after, deadline, origin }
    Revision {
        number, kind, spec, spec_version, scales, author, index, created_at, image_order, rollback_target,
        restored, rollout, has_completed, service_kind, update
    }
    Endpoint { ports, virtual_ips }
    VirtualIp { network, address }
    UpdateStatus { state, started_at, completed_at, cause, obstacle, warnings }
    JobStatus {
        iteration, last_execution, scheduled_until, queued, skipped, missed, last_missed, completions,
        clock_ahead, last_run, gaps
    }
    RunResult { iteration, outcome, ended_at, failures, succeeded_at }
    Gap { after, until }
    Rehearsal {
        id, stack, trigger, version, phase, deadline, progress_deadline, keeps_fork, started_at, data_at,
        empty_volumes, migrations, checks, outcome, last_success, earlier_failure
    }
    Outcome { verdict, cause, service, task, ended_at }
    Success { verdict, ended_at, took, data_at, empty_volumes }
    JobRun { name, took, has_succeeded }
    FolderTie { stack, service, node, hostname, folders, image, known_as }
    HostFolder { path, target, is_writable, is_device }
    Task {
        id, meta, template, slot, node, desired, desired_reason, status, replaces, start_after, ran_at,
        networks, generic, volumes, job_iteration, earlier_attempts, earlier_starts, is_move,
        primary, outlives_primary, needs_folders, desired_since, verdict, earlier_failures,
        data_hostname, has_deployer
    }
    PastFailure { created_at, ended_at, run, is_crash }
    Template { service, spec_version, service_annotations, endpoint, global, spec }
    TaskStatus {
        state, at, message, fault, container, ports, applied_at, stopping, unhealthy, revision, warnings,
        interruption, lease_index, restarts, has_exited, readiness
    }
    ContainerStatus {
        id, pid, exit_code, out_of_memory, image_id, image
    }
    NetworkAttachment { network, addresses, aliases }
    Network { id, meta, spec, ipam, vnis, driver_options }
    Secret { id, meta, spec, internal }
    Config { id, meta, spec }
    Volume {
        id, meta, annotations, stack, scope, slot, anonymous_path, node, removed_hostname,
        generation, copy, images, activity, declared, former_stacks, folder
    }
    Deployment {
        id, meta, annotations, revision, principal, caller, is_first, is_rollback, target_revision,
        progress_deadline, services, versions, status, provenance, retains_all_specs, waives_restore_point
    }
    Provenance { commit, subject, message }
    Commit { id, is_dirty }
    DeployedService { name, action, spec, before, keeps_scale, failure_action, kind, deployer, is_declared }
    VersionChange { name, before, after }
    DeploymentStatus { state, services, progress, progressed_at, failures }
    ServiceStatus { state, drained_at, is_irreversible, is_undone, watch, completed_at, lagging_volumes }
    RequestWatch { baseline, counts_from, rolled_out_at, has_ended, warning }
    Tally { requests, errors }
    DeploymentFailure { fault, service, task, is_of_rollback, warnings }
    VolumeActivity {
        operation, standby_round, outcomes, last_backup, standby, old_copies,
        orphaned_writer, lineage, min_retention, damaged_snapshot, quorum_returned_at, is_retired,
        retry_delay, failed_targets, spare, min_history, snapshot, release_point, backup_group,
        leaves_pool, gave_way_at, round_times
    }
    ReleasePoint { first, last, warning }
    OrphanedWriter { service, lease_ends_at }
    Operation {
        id, kind, phase, node, copy, restore, snapshot, new_volume, is_scheduled, force, started_at,
        stopping_since, progress, failover_began_as, by_deployer, nodes, reported,
        group, data_revision, at_rest
    }
    PhaseResult { phase, pauses, age, snapshots, positions, warnings }
    OperationProgress { bytes, total_bytes, rate, expected_pause }
    OperationOutcome { id, kind, ended_at, fault, warnings, pause }
    Position { volume, generation, time }
    BackupRecord { snapshot, taken_at, position, is_partial, revision, at_rest }
    StandbyCopy { node, name, snapshot, round_started_at, taken_at, clock_ahead, position }
    OldCopy {
        generation, name, left_at, reason, lost_writes, replaced_by, cause, revision, rewound_to, continued_from
    }
    Restore { source, position, owner, old_copy, needs_pool, max_pause, stack }
    RestoreSource { volume, kind, id, node, taken_at }
    StackRestore { name, revision, taken_at, is_before_release, progress_deadline, principal, caller, stopped }
    StackRevision { deployment, number }
    PoolReport { size, used, room, is_full, is_tight, fault, unavailable, histories, holders }
    SpaceHolder { kind, volume, snapshot, bytes }
    HistoryShortfall { volume, name, fault, is_cut, oldest }
    LostWrites { node, since, until }
    CopyMark { volume, generation, id, revision }
    RequiredCopy { volume, generation, copy, needs_pool, log, folder }
    VolumeFolder { path, mount }
    ReportedFolder { mount, is_unmounted, emptied_under }
    ReportedVolume { name, is_unmanaged, stack, scope, mark, images, has_container_writer, announced_pause, is_pooled, is_empty, log, log_damage, missing_log, busy_log, folder }
    VolumeMount { name, target }
    TaskVolume { mount, copy, image_guard, lease }
    VolumeLease { duration, index }
    ImageOrder { epoch, index }
    ImageRecord { service, writer, image, order, checkpoint, predecessors, targets, known_as }
    Predecessor { image, checkpoint }
    ImageGuard { service, image, order, is_shared, inherited, removed, targets, known_as }
}

cases! {
    HolderKind [
        |_| HolderKind::Volume, |_| HolderKind::History, |_| HolderKind::SetAside,
        |_| HolderKind::Spare, |_| HolderKind::Other,
    ]
    NodeState [
        |_| NodeState::Unknown, |_| NodeState::Down, |_| NodeState::Ready,
        |_| NodeState::Disconnected,
    ]
    TaskVerdict [
        |_| TaskVerdict::Pending, |from| TaskVerdict::Healthy { at: from.draw() },
        |from| TaskVerdict::Failed { at: from.draw() },
    ]
    AlertKind [|_| AlertKind::Json, |_| AlertKind::Text, |_| AlertKind::Heartbeat]
    Severity [|_| Severity::Fault, |_| Severity::Warning]
    SourceKind [
        |_| SourceKind::Local, |_| SourceKind::Backup, |_| SourceKind::Current,
        |_| SourceKind::Folder,
    ]
    SpareRole [
        |from| SpareRole::Moved { copy: from.draw(), at: from.draw() },
        |from| SpareRole::Expired(from.draw::<u64>().max(1)),
        |from| SpareRole::FailedOver { generation: from.draw(), snapshot: "1".to_owned() },
        |from| SpareRole::Restored(from.draw()),
        |from| SpareRole::Unused(from.draw()), |from| SpareRole::Unfinished(from.draw()),
    ]
    SpareCopy [|from| {
        let copy = SpareCopy::new(from.draw(), from.draw());
        SpareCopy { awaits_round: !copy.is_moved() && from.draw(), ..copy }
    }]
    SpareCopies [|from| from.draw::<Vec<SpareCopy>>().into_iter().collect()]
    StopNotice [|_| StopNotice::Daemon, |_| StopNotice::Host]
    Reason [
        |_| Reason::Removable, |_| Reason::History, |_| Reason::Orphaned, |_| Reason::NeverAssigned,
        |_| Reason::Allocated, |_| Reason::NotAllocated, |_| Reason::ServiceRemoved,
        |_| Reason::ScaledDown, |_| Reason::SlotUnused, |_| Reason::SlotEmpty,
        |_| Reason::TaskEnded, |_| Reason::NodeInvalid, |_| Reason::NodeUnfit, |_| Reason::Updated,
        |_| Reason::RunDue, |_| Reason::RunAgain, |_| Reason::ClientGone, |_| Reason::Superseded,
        |_| Reason::Paused, |_| Reason::Update, |_| Reason::NotReplaced, |_| Reason::MayStart,
        |_| Reason::Placed, |_| Reason::VolumeMounted, |_| Reason::NoNode, |_| Reason::Uneven,
        |_| Reason::Restarted, |_| Reason::AttachTimeout, |_| Reason::VolumeOperation,
        |_| Reason::PrimaryEnded, |_| Reason::Proxy, |_| Reason::DependencyAway, |_| Reason::Drained,
        |_| Reason::VerdictDue, |_| Reason::StackStopped, |_| Reason::StackStarted,
        |_| Reason::RunEnded, |_| Reason::RunTimedOut,
    ]
    Interruption [|_| Interruption::Shutdown, |_| Interruption::Lease, |_| Interruption::Lost]
    RunOutcome [
        |_| RunOutcome::Succeeded, |_| RunOutcome::Failed, |_| RunOutcome::TimedOut,
        |_| RunOutcome::Replaced, |_| RunOutcome::Interrupted,
    ]
    Gaps [|_| Gaps::default(), |from| Gaps::before(from.draw()).with(from.draw())]
    RepositoryState [
        |_| RepositoryState::Unclaimed, |_| RepositoryState::Owned, |_| RepositoryState::Forced,
        |_| RepositoryState::Foreign, |_| RepositoryState::Missing,
    ]
    OperationKind [
        |_| OperationKind::Move, |_| OperationKind::Backup, |_| OperationKind::Check,
        |_| OperationKind::Restore, |_| OperationKind::RestoreAs, |_| OperationKind::Import,
        |_| OperationKind::Standby, |_| OperationKind::Failover, |_| OperationKind::Cleanup,
        |_| OperationKind::Convert, |_| OperationKind::Snapshot,
        |_| OperationKind::Expire,
    ]
    OperationPhase [
        |_| OperationPhase::Copying, |_| OperationPhase::Stopping, |_| OperationPhase::Finishing,
        |_| OperationPhase::Preparing, |_| OperationPhase::Freezing,
    ]
    RunState [|_| RunState::Started, |_| RunState::Stopped, |_| RunState::Starting]
    UpdateState [
        |_| UpdateState::Updating, |_| UpdateState::Paused, |_| UpdateState::Completed,
        |_| UpdateState::RollbackStarted, |_| UpdateState::RollbackPaused,
        |_| UpdateState::RollbackCompleted,
    ]
    Object [
        |from| Object::Cluster(from.draw()),
        |from| Object::Node(from.draw()),
        |from| Object::Service(from.draw()),
        |from| Object::Task(from.draw()),
        |from| Object::Network(from.draw()),
        |from| Object::Secret(from.draw()),
        |from| Object::Config(from.draw()),
        |from| Object::Volume(from.draw()),
        |from| Object::Deployment(from.draw()),
        |from| Object::User(from.draw()),
        |from| Object::Certificate(from.draw()),
    ]
    Trigger [|_| Trigger::Release, |_| Trigger::Backup]
    Phase [
        |_| Phase::Starting, |_| Phase::Ready, |_| Phase::Releasing, |_| Phase::Checking,
        |_| Phase::Cleaning, |_| Phase::Ended,
    ]
    Verdict [|_| Verdict::Verified, |_| Verdict::Started, |_| Verdict::Failed, |_| Verdict::CannotRehearse]
    CertificateSource [
        |_| CertificateSource::Acme, |_| CertificateSource::Internal, |_| CertificateSource::Secret,
    ]
    ServiceKind [|_| ServiceKind::Undecided, |_| ServiceKind::Server, |_| ServiceKind::OneShot, |_| ServiceKind::Periodic]
    Principal [
        |_| Principal::LocalAdmin,
        |from| Principal::User(from.draw()),
        |from| Principal::Container(from.draw()),
    ]
    Role [|_| Role::Viewer, |_| Role::Deployer, |_| Role::Admin]
    Stacks [
        |_| Stacks::All,
        |from| Stacks::Only(from.draw()),
    ]
    DeployAction [
        |_| DeployAction::Keep,
        |_| DeployAction::Await,
        |_| DeployAction::Create,
        |_| DeployAction::Update,
        |_| DeployAction::Remove,
    ]
    DeploymentState [
        |_| DeploymentState::Running,
        |_| DeploymentState::Completed,
        |_| DeploymentState::RollingBack,
        |_| DeploymentState::RolledBack,
        |_| DeploymentState::NotRolledBack,
        |_| DeploymentState::Failed,
        |_| DeploymentState::Superseded,
    ]
    RolloutState [
        |_| RolloutState::Unchanged,
        |_| RolloutState::InProgress,
        |_| RolloutState::Healthy,
        |_| RolloutState::Failed,
        |_| RolloutState::RollingBack,
        |_| RolloutState::RolledBack,
        |_| RolloutState::Retained,
        |_| RolloutState::Cancelled,
    ]
    RevisionKind [
        |_| RevisionKind::Release, |_| RevisionKind::Adjustment, |_| RevisionKind::Restart,
        |_| RevisionKind::Revival, |_| RevisionKind::Rotation, |_| RevisionKind::Rollback,
        |_| RevisionKind::RollForward,
    ]
    VolumeScope [|_| VolumeScope::Single, |_| VolumeScope::PerNode]
    CurrentCopy [
        |_| CurrentCopy::Initial,
        |_| CurrentCopy::Empty,
        |from| CurrentCopy::Adopted(from.draw()),
        |from| CurrentCopy::Recorded { id: from.draw(), revision: from.draw() },
    ]
}

impl Draw for TaskState {
    fn draw(from: &mut Choices) -> Self {
        Self::ALL[from.below(Self::ALL.len())]
    }
}
