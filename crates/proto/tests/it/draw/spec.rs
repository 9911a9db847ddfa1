//! Specs.

use swarm_types::cdi::DeviceRequest;
use swarm_types::fork::Fork;
use swarm_types::image_metadata::{ImageMetadata, InspectedImage, Uncompared};
use swarm_types::labels::LabelFields;
use swarm_types::object::host_facts::OomCause;
use swarm_types::readiness::{ReadinessCheck, ReadinessStatus};
use swarm_types::route::requests::ErrorLimit;
use swarm_types::route::{ForwardAuth, HostName, OwnCertificate, Route, RouteOptions, Scheme};
use swarm_types::schedule::{Overlap, ScheduleSpec};
use swarm_types::spec::cluster::*;
use swarm_types::spec::container::*;
use swarm_types::spec::mount::*;
use swarm_types::spec::network::*;
use swarm_types::spec::node::*;
use swarm_types::spec::quota::StackQuota;
use swarm_types::spec::secret::*;
use swarm_types::spec::service::*;
use swarm_types::spec::task::*;
use swarm_types::spec::{Annotations, Driver};
use swarm_types::volume_policy::{Retention, VolumePolicy};

use super::{Choices, Draw, cases, fields};

impl<T: Draw> Draw for Uncompared<T> {
    fn draw(from: &mut Choices) -> Self {
        Self(from.draw())
    }
}

fields! {
    Annotations { name, labels, fields }
    ReadinessCheck { command, interval }
    ReadinessStatus { passes, is_stale, transitions, changed_at }
    ErrorLimit { basis_points, watch }
    LabelFields {
        readiness,
        max_unavailable, is_rehearsal_check,
        stack, outlives_stack, compose_names, version_of, predefined, file_image, commit, routes, schedule,
        job_timeout, shares_names, keeps_unhealthy, keeps_binds, compose_volumes, scope, policy,
        waived_constraints, error_limit, has_access_log, route_options, shared_folders,
        placeholder_binds, macvlan_parents, fork, starts_empty
    }
    Fork { source, allows_outbound }
    Route { host, path, port, scheme, certificate, redirect_to }
    RouteOptions { allow, basic_auth, forward_auth, headers, compress, sticky, response_timeout }
    ForwardAuth { service, path, headers }
    OwnCertificate { chain, key }
    ScheduleSpec { line, zone, overlap }
    VolumePolicy { schedule, is_backup_off, verify, retention, before, service, path, history, standby, auto_failover, max_pause, rate_limit, is_shared, log }
    Retention { within, last, hourly, daily, weekly, monthly, yearly }
    Driver { name, options }
    ServiceSpec { annotations, task, mode, update, rollback, endpoint, depends_on }
    Dependency { service, condition, restart }
    UpdateConfig {
        parallelism, delay, failure_action, monitor, names_default_monitor, max_failure_millionths, order
    }
    EndpointSpec { mode, ports }
    PortConfig { name, protocol, target, published, mode, host_ip }
    TaskSpec {
        runtime, resources, restart, placement, networks, log_driver, force_update, references
    }
    ContainerRef { id }
    Resources { limits, reservations, swap_bytes, memory_swappiness }
    Limits { nano_cpus, memory_bytes, pids }
    Reservations { nano_cpus, memory_bytes, generic }
    RestartPolicy { condition, delay, max_attempts, window, replace_lost }
    Placement { constraints, preferences, max_replicas, platforms }
    Platform { architecture, os }
    NetworkAttachmentConfig { target, aliases, addresses, driver_options }
    ContainerSpec {
        device_requests, inspected,
        image, labels, command, args, hostname, env, dir, user, groups, privileges, init,
        stop_signal, tty, open_stdin, read_only, mounts, stop_grace_period, healthcheck, hosts,
        dns, secrets, configs, isolation, sysctls, capability_add, capability_drop, ulimits,
        oom_score_adj, pull, shutdown_delay, stop_after_disconnect, privileged, devices, ipc, pid, userns_mode,
        network_mode, shm_size_bytes, api_role, attached, target_task, domain_name, container_name, literal_env
    }
    InspectedImage { reference, metadata }
    ImageMetadata { volumes, ports, has_health_check, start_period, is_tool }
    Device { source, target, permissions }
    DeviceRequest { driver, count, ids, capabilities }
    PullOptions { registry_auth }
    Privileges { credential_spec, selinux, seccomp, apparmor_profile, no_new_privileges }
    SeLinuxContext { disable, user, role, kind, level }
    HealthConfig { test, interval, timeout, retries, start_period, start_interval }
    DnsConfig { nameservers, search, options }
    Ulimit { name, soft, hard }
    Mount {
        kind, source, target, read_only, consistency, bind, volume, image_subpath, tmpfs
    }
    BindOptions {
        propagation, non_recursive, create_mountpoint, read_only_non_recursive,
        read_only_force_recursive
    }
    VolumeOptions { no_copy, labels, subpath, driver, fields }
    TmpfsOptions { size_bytes, mode, options }
    NetworkSpec {
        annotations, driver, ipv6, internal, attachable, ingress, ipam, config_from
    }
    IpamSpec { driver, configs }
    IpamConfig { subnet, range, gateway, reserved }
    NodeSpec { annotations, role, membership, availability, public_addr }
    SecretSpec { annotations, data, templating, driver }
    ConfigSpec { annotations, data, templating }
    SecretReference { id, name, target }
    ConfigReference { id, name, target }
    FileTarget { name, uid, gid, mode }
    StackQuota {
        services, tasks, volumes, files, megabytes, networks, addresses, pool_percent, cpu_percent,
        memory_percent, stop_seconds, routes
    }
    ClusterSpec {
        annotations, task_history_limit, raft, heartbeat_period, node_stop_grace,
        network_key_period, rebalance, ca, default_log_driver, autolock, backup, https, stack_quota,
        no_rebalance_on_return, encrypt_networks
    }
    HttpsConfig {
        acme_email, acme_server, acme_ca, acme_skip_check, proxy_image, proxy_constraints, ui_host,
        trusted_proxies, proxy_protocol_from, proxy_health_path, proxy_drain_delay, proxy_read_timeout,
        proxy_ipv6
    }
    BackupConfig { repository, secret }
    RaftConfig {
        snapshot_interval, keep_old_snapshots, log_entries_for_slow_followers, election_tick,
        heartbeat_tick, election_timeout
    }
    CaConfig { node_cert_expiry, external_cas, signing_cert, signing_key, force_rotate }
    ExternalCa { protocol, url, options, ca_cert }
}

cases! {
    HostName [|from| format!("h{}.example", from.byte()).parse().unwrap()]
    Overlap [|_| Overlap::Skip, |_| Overlap::Queue, |_| Overlap::Replace]
    Scheme [|_| Scheme::Http, |_| Scheme::Https]
    ServiceMode [
        |from| ServiceMode::Replicated { replicas: from.draw() },
        |_| ServiceMode::Global,
        |from| ServiceMode::ReplicatedJob {
            max_concurrent: from.draw(), total_completions: from.draw()
        },
        |_| ServiceMode::GlobalJob,
    ]
    FailureAction [
        |_| FailureAction::Pause, |_| FailureAction::Continue, |_| FailureAction::Rollback,
    ]
    UpdateOrder [|_| UpdateOrder::StopFirst, |_| UpdateOrder::StartFirst]
    DependencyCondition [
        |_| DependencyCondition::Started, |_| DependencyCondition::Healthy,
        |_| DependencyCondition::Completed,
    ]
    EndpointMode [|_| EndpointMode::Vip, |_| EndpointMode::DnsRr]
    Protocol [|_| Protocol::Tcp, |_| Protocol::Udp, |_| Protocol::Sctp]
    PublishMode [|_| PublishMode::Ingress, |_| PublishMode::Host]
    TaskRuntime [
        |from| TaskRuntime::Container(from.draw()),
        |from| TaskRuntime::Attachment(from.draw()),
        |from| TaskRuntime::Generic { kind: from.draw(), payload: from.draw() },
    ]
    ResourceReference [
        |from| ResourceReference::Secret(from.draw()),
        |from| ResourceReference::Config(from.draw()),
    ]
    GenericResource [
        |from| GenericResource::Named { kind: from.draw(), value: from.draw() },
        |from| GenericResource::Discrete { kind: from.draw(), value: from.draw() },
    ]
    RestartCondition [
        |_| RestartCondition::None, |_| RestartCondition::OnFailure, |_| RestartCondition::Any,
    ]
    PlacementPreference [|from| PlacementPreference::Spread { descriptor: from.draw() }]
    NetworkTarget [
        |_| NetworkTarget::Host,
        |_| NetworkTarget::None,
        |from| NetworkTarget::Network(from.draw()),
    ]
    Isolation [|_| Isolation::Default, |_| Isolation::Process, |_| Isolation::HyperV]
    CredentialSpec [
        |from| CredentialSpec::Config(from.draw()),
        |from| CredentialSpec::File(from.draw()),
        |from| CredentialSpec::Registry(from.draw()),
    ]
    Seccomp [
        |_| Seccomp::Default, |_| Seccomp::Unconfined, |from| Seccomp::Custom(from.draw()),
    ]
    MountKind [
        |_| MountKind::Bind, |_| MountKind::Volume, |_| MountKind::Tmpfs,
        |_| MountKind::NamedPipe, |_| MountKind::Cluster, |_| MountKind::Image,
    ]
    Consistency [
        |_| Consistency::Default, |_| Consistency::Full, |_| Consistency::Cached,
        |_| Consistency::Delegated,
    ]
    Propagation [
        |_| Propagation::RPrivate, |_| Propagation::Private, |_| Propagation::RShared,
        |_| Propagation::Shared, |_| Propagation::RSlave, |_| Propagation::Slave,
    ]
    OomCause [|_| OomCause::Limit, |_| OomCause::Host]
    NodeRole [|_| NodeRole::Worker, |_| NodeRole::Manager]
    Membership [|_| Membership::Pending, |_| Membership::Accepted]
    Availability [
        |_| Availability::Active, |_| Availability::Pause, |_| Availability::Drain,
    ]
}
