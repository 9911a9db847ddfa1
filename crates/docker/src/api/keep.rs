//! Preserves the fields that Docker's API cannot express, because its updates replace the whole spec.
//!
//! This file names each field of each struct in a spec, so a new field does not compile until it is listed:
//!
//! - `carried`: `swarm_docker_json` shows the field and reads it back, or managers derive it from labels.
//! - `retained`: an update takes the field from the stored spec.
//! - `by_hand`: the code below the list decides.

use swarm_types::apparmor;
use swarm_types::spec::cluster::{CaConfig, ClusterSpec, ExternalCa, RaftConfig};
use swarm_types::spec::container::{
    ContainerSpec, DnsConfig, HealthConfig, Privileges, PullOptions, SeLinuxContext, Ulimit,
};
use swarm_types::spec::mount::{BindOptions, Mount, TmpfsOptions, VolumeOptions};
use swarm_types::spec::node::NodeSpec;
use swarm_types::spec::secret::{
    ConfigReference, ConfigSpec, FileTarget, SecretReference, SecretSpec,
};
use swarm_types::spec::service::{EndpointSpec, PortConfig, ServiceSpec, UpdateConfig};
use swarm_types::spec::task::{
    Limits, NetworkAttachmentConfig, Placement, Platform, Reservations, Resources, RestartPolicy,
    TaskRuntime, TaskSpec,
};
use swarm_types::spec::{Annotations, Driver};

/// Destructures the stored struct without `..`, and copies its `retained` fields to the new one.
macro_rules! keep {
    ($name:ident: $stored:expr => $new:expr;
        retained: $($retained:ident)*; $(by_hand: $($by_hand:ident)*;)? carried: $($carried:ident)*) => {
        let $name { $($retained,)* $($($by_hand: _,)*)? $($carried: _,)* } = &$stored;
        $($new.$retained.clone_from($retained);)*
    };
}

/// Destructures structs of which this module copies no field.
macro_rules! carried {
    ($($name:ident { $($field:ident)* })*) => {
        $(const _: fn($name) = |$name { $($field: _),* }| ();)*
    };
}

carried! {
    Annotations { name labels fields }
    Driver { name options }
    EndpointSpec { mode ports }
    Resources { limits reservations swap_bytes memory_swappiness }
    Limits { nano_cpus memory_bytes pids }
    Reservations { nano_cpus memory_bytes generic }
    Placement { constraints preferences max_replicas platforms }
    Platform { architecture os }
    SeLinuxContext { disable user role kind level }
    HealthConfig { test interval timeout retries start_period start_interval }
    DnsConfig { nameservers search options }
    Ulimit { name soft hard }
    Mount { kind source target read_only consistency bind volume image_subpath tmpfs }
    BindOptions {
        propagation non_recursive create_mountpoint read_only_non_recursive read_only_force_recursive
    }
    VolumeOptions { no_copy labels subpath driver fields }
    TmpfsOptions { size_bytes mode options }
    SecretReference { id name target }
    ConfigReference { id name target }
    FileTarget { name uid gid mode }
    SecretSpec { annotations data templating driver }
    ConfigSpec { annotations data templating }
    CaConfig { node_cert_expiry external_cas signing_cert signing_key force_rotate }
    ExternalCa { protocol url options ca_cert }
    // Managers keep the login if an update has none.
    PullOptions { registry_auth }
    // `read::node` keeps `membership` and `public_addr`.
    NodeSpec { annotations role membership availability public_addr }
}

pub(super) fn cluster(new: &mut ClusterSpec, stored: &ClusterSpec) {
    keep! { ClusterSpec: stored => new;
        retained: node_stop_grace https network_key_period rebalance backup stack_quota
            no_rebalance_on_return encrypt_networks;
        by_hand: raft;
        carried: annotations task_history_limit heartbeat_period ca default_log_driver autolock
    }
    keep! { RaftConfig: stored.raft => new.raft;
        retained: election_timeout;
        carried: snapshot_interval keep_old_snapshots log_entries_for_slow_followers election_tick
            heartbeat_tick
    }
}

pub(super) fn service(new: &mut ServiceSpec, stored: &ServiceSpec) {
    keep! { ServiceSpec: stored => new;
        retained: depends_on;
        by_hand: task endpoint update rollback;
        carried: annotations mode
    }
    for (new, stored) in [(&mut new.update, &stored.update), (&mut new.rollback, &stored.rollback)]
    {
        let both = new.as_mut().zip(stored.as_ref());
        let Some((new, stored)) = both.filter(|(new, it)| new.monitor == it.monitor) else {
            continue;
        };
        keep! { UpdateConfig: stored => new;
            retained: names_default_monitor;
            carried: parallelism delay failure_action monitor max_failure_millionths order
        }
    }
    task(&mut new.task, &stored.task);
    // Two ports can differ only in their address, so each stored port counts once.
    let mut unmatched = stored.endpoint.ports.clone();
    for port in &mut new.endpoint.ports {
        let key = |it: &PortConfig| (it.protocol, it.target, it.published, it.mode);
        let Some(index) = unmatched.iter().position(|it| key(it) == key(port)) else { continue };
        keep! { PortConfig: unmatched.remove(index) => port;
            retained: host_ip;
            carried: name protocol target published mode
        }
    }
}

fn task(new: &mut TaskSpec, stored: &TaskSpec) {
    keep! { TaskSpec: stored => new;
        retained: references;
        by_hand: runtime restart networks;
        carried: resources placement log_driver force_update
    }
    keep! { RestartPolicy: stored.restart => new.restart;
        retained: replace_lost;
        carried: condition delay max_attempts window
    }
    for network in &mut new.networks {
        let Some(same) = stored.networks.iter().find(|it| it.target == network.target) else {
            continue;
        };
        keep! { NetworkAttachmentConfig: same => network;
            retained: addresses;
            carried: target aliases driver_options
        }
    }
    if let (TaskRuntime::Container(new), Some(stored)) = (&mut new.runtime, stored.container()) {
        container(new, stored);
    }
}

fn container(new: &mut ContainerSpec, stored: &ContainerSpec) {
    keep! { ContainerSpec: stored => new;
        retained: shutdown_delay stop_after_disconnect privileged devices device_requests network_mode ipc
            pid userns_mode shm_size_bytes domain_name attached target_task inspected;
        by_hand: privileges;
        carried: image labels command args hostname env dir user groups init stop_signal tty open_stdin
            read_only mounts stop_grace_period healthcheck hosts dns secrets configs isolation sysctls
            capability_add capability_drop ulimits oom_score_adj pull api_role container_name literal_env
    }
    let profile = stored.privileges.apparmor_profile.as_str();
    let is_hidden = ![apparmor::DEFAULT, apparmor::UNCONFINED].contains(&profile);
    if is_hidden && new.privileges.apparmor_profile.is_empty() {
        keep! { Privileges: stored.privileges => new.privileges;
            retained: apparmor_profile;
            carried: credential_spec selinux seccomp no_new_privileges
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_keeps_fixed_addresses_and_the_address_of_each_port() {
        let mut update = ServiceSpec::default();
        update.task.networks = vec![NetworkAttachmentConfig::default()];
        update.endpoint.ports = vec![PortConfig::default(); 2];
        let mut stored = update.clone();
        stored.task.networks[0].addresses = vec!["10.0.0.9".to_owned()];
        stored.endpoint.ports[0].host_ip = Some([127, 0, 0, 1].into());
        stored.endpoint.ports[1].host_ip = Some([10, 0, 0, 1].into());

        service(&mut update, &stored);

        assert_eq!(update, stored);
    }
}
