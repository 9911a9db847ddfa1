//! Groups the options in the help of commands that have many.

use clap::{Arg, Command};

/// The most options that a help lists without groups.
const MAX_UNGROUPED: usize = 10;

/// Groups the options of each command that has many.
pub(super) fn grouped(command: Command) -> Command {
    let command = command.mut_subcommands(grouped);
    if has_many_options(&command) { command.mut_args(headed) } else { command }
}

fn has_many_options(command: &Command) -> bool {
    let options = command.get_arguments().filter(|arg| !arg.is_positional());
    options.filter(|arg| !arg.is_hide_set() && !arg.is_global_set()).count() > MAX_UNGROUPED
}

fn headed(arg: Arg) -> Arg {
    match heading(arg.get_id().as_str()) {
        Some(heading) if !arg.is_positional() => arg.help_heading(heading),
        _ => arg,
    }
}

/// Returns the group of an option. Common options have none and come first.
fn heading(id: &str) -> Option<&'static str> {
    let list = id.strip_suffix("_add").or_else(|| id.strip_suffix("_rm")).unwrap_or(id);
    Some(match list {
        "hostname" if list != id => "HTTPS",
        "workdir"
        | "user"
        | "hostname"
        | "entrypoint"
        | "tty"
        | "read_only"
        | "init"
        | "stop_signal"
        | "stop_grace_period"
        | "shutdown_delay"
        | "stop_after_disconnect"
        | "isolation"
        | "credential_spec"
        | "container_label"
        | "group"
        | "sysctl"
        | "cap"
        | "cap_drop"
        | "stop_timeout"
        | "security_opt"
        | "privileged"
        | "device"
        | "pid"
        | "ipc" => "Container",
        "network"
        | "network_mode"
        | "endpoint_mode"
        | "host"
        | "dns"
        | "dns_option"
        | "dns_search"
        | "add_host"
        | "network_alias"
        | "port"
        | "allow_port_conflict" => "Network",
        "memory" | "memory_swap" | "memory_swappiness" | "oom_score_adj" | "ulimit" | "cpus"
        | "pids_limit" | "shm_size" | "generic_resource" | "gpus" => "Resources",
        "constraint" | "placement_pref" | "replicas_max_per_node" => "Placement",
        "log_driver" | "log_opt" => "Logging",
        "no_healthcheck" => "Health check",
        "containerd"
        | "containerd_namespace"
        | "cgroup_parent"
        | "memory_reserve"
        | "max_concurrent_starts"
        | "log_retention_size"
        | "cdi_spec_dirs"
        | "state_dir"
        | "pool_dir"
        | "pool_free_space"
        | "run_dir" => "Host",
        "task_history_limit"
        | "rebalance"
        | "rebalance_on_return"
        | "stack_quota"
        | "dispatcher_heartbeat"
        | "cert_expiry"
        | "max_snapshots"
        | "snapshot_interval"
        | "external_ca" => "Swarm settings",
        "data_path_addr"
        | "encrypt_networks"
        | "data_path_port"
        | "default_addr_pool"
        | "default_addr_pool_mask_length" => "Overlay networks",
        "builder_image" | "builder_idle_timeout" | "build_cache_limit" => "Builds",
        "ui_host" | "trusted_proxy" => "HTTPS",
        _ if list.starts_with("acme_") || list.starts_with("proxy_") => "HTTPS",
        _ if list.starts_with("limit_") || list.starts_with("reserve_") => "Resources",
        _ if list.starts_with("restart_") => "Restart policy",
        _ if list.starts_with("health_") => "Health check",
        _ if list.starts_with("schedule") => "Schedule",
        _ if list.starts_with("update_") => "Update",
        _ if list.starts_with("rollback_") => "Roll-back",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::options::Cli;

    fn check(command: &Command, path: &str) {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        assert!(help.contains("Examples:") || !has_many_options(command), "{path}");
        for below in command.get_subcommands() {
            check(below, format!("{path} {}", below.get_name()).trim());
        }
    }

    #[test]
    fn commands_with_more_than_ten_options_have_examples() {
        check(&Cli::command(), "");
    }

    #[test]
    fn options_are_grouped_and_common_ones_come_first() {
        let mut command = Cli::whole();
        command.build();
        let service = command.find_subcommand_mut("service").unwrap();
        let help = service.find_subcommand_mut("create").unwrap().render_long_help().to_string();

        let at = |text: &str| help.find(text).unwrap_or_else(|| panic!("no {text} in {help}"));
        let order = ["\nOptions:", "--replicas ", "\nHealth check:", "--health-cmd", "\nExamples:"];
        assert!(order.map(at).is_sorted(), "{help}");
    }
}
