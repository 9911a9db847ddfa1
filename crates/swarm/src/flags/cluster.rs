//! Flags of `init` and `update` for the cluster's settings.

use std::time::Duration;

use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::spec::quota::StackQuota;

use super::grammar;

/// Settings of the cluster. A missing flag leaves its setting unchanged.
#[derive(clap::Args, Debug, Default, PartialEq)]
pub(crate) struct ClusterFlags {
    /// Number of stopped tasks to keep per slot; a negative number keeps all
    #[arg(long, value_name = "INT", allow_negative_numbers = true)]
    task_history_limit: Option<i64>,
    /// Interval at which nodes report to the managers
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration)]
    dispatcher_heartbeat: Option<Duration>,
    /// Time without a leader after which managers elect a new one; 0 picks it by the delay between
    /// them
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration)]
    election_timeout: Option<Duration>,
    /// How long the tasks of a node keep running after its daemon was stopped; 0s means 2m
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration)]
    node_stop_grace: Option<Duration>,
    /// Interval at which encrypted networks get new keys; 0s means 12h
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration)]
    network_key_period: Option<Duration>,
    /// Number of tasks that may move at the same time to nodes with fewer tasks; 0 turns that off
    #[arg(long, value_name = "N", value_parser = grammar::count::<u32>)]
    rebalance: Option<u32>,
    /// Spread replicas without data once when a node joins or returns; on by default
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    rebalance_on_return: Option<bool>,
    /// Limit of each stack for deployers, such as tasks=5000; `swarm info` lists the limits
    #[arg(long, value_name = "RESOURCE=N", value_delimiter = ',')]
    stack_quota: Vec<String>,
    /// Lifetime of the nodes' certificates; applies from their next renewal on
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration)]
    cert_expiry: Option<Duration>,
    /// Has no effect; stored for Docker's tools
    #[arg(long, value_name = "UINT")]
    max_snapshots: Option<u64>,
    /// Has no effect; stored for Docker's tools
    #[arg(long, value_name = "UINT")]
    snapshot_interval: Option<u64>,
    /// External certificate authority (not supported yet)
    #[arg(long, value_name = "EXTERNAL-CA")]
    external_ca: Vec<String>,
}

impl ClusterFlags {
    /// Whether no flag was given.
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns a warning for each given flag that has no effect.
    pub(crate) fn warnings(&self) -> Vec<&'static str> {
        let messages = [
            (self.max_snapshots, "--max-snapshots has no effect: only the newest snapshot is kept"),
            (
                self.snapshot_interval,
                "--snapshot-interval has no effect: the size of the log decides when snapshots are made",
            ),
        ];
        messages
            .into_iter()
            .filter(|(given, _)| given.is_some())
            .map(|(_, messages)| messages)
            .collect()
    }

    /// Applies the flags to the settings.
    ///
    /// # Errors
    ///
    /// When a flag is invalid or not supported yet.
    pub(crate) fn apply(&self, spec: &mut ClusterSpec) -> anyhow::Result<()> {
        anyhow::ensure!(self.external_ca.is_empty(), "not supported yet: --external-ca");
        if let Some(count) = self.max_snapshots {
            spec.raft.keep_old_snapshots = count;
        }
        if let Some(entries) = self.snapshot_interval {
            spec.raft.snapshot_interval = entries;
        }
        if let Some(limit) = self.task_history_limit {
            spec.task_history_limit = limit;
        }
        if let Some(period) = self.dispatcher_heartbeat {
            spec.heartbeat_period = period;
        }
        if let Some(timeout) = self.election_timeout {
            spec.raft.election_timeout = timeout;
        }
        if let Some(grace) = self.node_stop_grace {
            spec.node_stop_grace = grace;
        }
        if let Some(period) = self.network_key_period {
            spec.network_key_period = period;
        }
        if let Some(tasks) = self.rebalance {
            spec.rebalance = tasks;
        }
        if let Some(is_on) = self.rebalance_on_return {
            spec.no_rebalance_on_return = !is_on;
        }
        if let Some(expiry) = self.cert_expiry {
            spec.ca.node_cert_expiry = expiry;
        }
        self.stack_quota.iter().try_for_each(|pair| set_limit(&mut spec.stack_quota, pair))
    }
}

fn set_limit(quota: &mut StackQuota, pair: &str) -> anyhow::Result<()> {
    let invalid = format!(
        "invalid --stack-quota {pair:?}: expected RESOURCE=NUMBER, with a resource from \
             {quota}"
    );
    let (resource, amount) = pair.split_once('=').unwrap_or((pair, ""));
    let limit = quota.amounts_mut().into_iter().find(|(name, _)| *name == resource);
    let (Some((_, limit)), Ok(amount)) = (limit, amount.parse()) else { anyhow::bail!(invalid) };
    *limit = amount;
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: ClusterFlags,
    }

    fn flags(args: &[&str]) -> ClusterFlags {
        let line = std::iter::once("swarm").chain(args.iter().copied());
        Line::try_parse_from(line).unwrap().flags
    }

    #[test]
    fn each_flag_changes_its_setting_and_no_other() {
        let set = |edit: fn(&mut ClusterSpec)| {
            let mut spec = ClusterSpec::default();
            edit(&mut spec);
            spec
        };
        assert!(flags(&[]).is_empty());
        for (args, expected) in [
            (["--task-history-limit", "-1"], set(|it| it.task_history_limit = -1)),
            (
                ["--dispatcher-heartbeat", "3s"],
                set(|it| it.heartbeat_period = Duration::from_secs(3)),
            ),
            (
                ["--election-timeout", "5s"],
                set(|it| it.raft.election_timeout = Duration::from_secs(5)),
            ),
            (["--node-stop-grace", "5m"], set(|it| it.node_stop_grace = Duration::from_secs(300))),
            (
                ["--network-key-period", "1h"],
                set(|it| it.network_key_period = Duration::from_secs(3600)),
            ),
            (["--stack-quota", "tasks=7"], set(|it| it.stack_quota.tasks = 7)),
            (["--rebalance-on-return", "false"], set(|it| it.no_rebalance_on_return = true)),
            (["--rebalance", "2"], set(|it| it.rebalance = 2)),
            (["--cert-expiry", "2h"], set(|it| it.ca.node_cert_expiry = Duration::from_secs(7200))),
            (["--max-snapshots", "3"], set(|it| it.raft.keep_old_snapshots = 3)),
            (["--snapshot-interval", "9"], set(|it| it.raft.snapshot_interval = 9)),
        ] {
            let mut spec = ClusterSpec::default();

            flags(&args).apply(&mut spec).unwrap();

            assert_eq!(spec, expected, "{args:?}");
            assert!(!flags(&args).is_empty());
        }
    }

    #[test]
    fn ineffective_flags_are_named_in_warning() {
        let mut spec = ClusterSpec::default();
        let external = flags(&["--external-ca", "protocol=cfssl,url=https://ca"]);
        let refusal = external.apply(&mut spec).unwrap_err().to_string();
        assert!(refusal.contains("--external-ca"), "{refusal}");

        let warnings = flags(&["--snapshot-interval", "9", "--cert-expiry", "2h"]).warnings();
        assert!(warnings.len() == 1 && warnings[0].starts_with("--snapshot-interval"));
    }
}
