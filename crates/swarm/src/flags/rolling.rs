//! Flags for updates and roll-backs.
//!
//! Both have the same six flags. If a spec has no block of update settings yet, the first flag
//! creates it with the defaults.

use std::time::Duration;

use swarm_types::spec::service::{FailureAction, ServiceSpec, UpdateConfig, UpdateOrder};

use super::choices::one_of;
use super::grammar;

#[derive(clap::Args, Clone, PartialEq, Debug, Default)]
pub(crate) struct Rolling {
    #[command(flatten)]
    update: UpdateFlags,
    #[command(flatten)]
    rollback: RollbackFlags,
}

#[derive(clap::Args, Clone, PartialEq, Debug, Default)]
struct UpdateFlags {
    /// Number of tasks to update at the same time; 0 means all [default: 1]
    #[arg(long, value_name = "N", value_parser = grammar::count::<u64>, allow_hyphen_values = true)]
    update_parallelism: Option<u64>,
    /// Delay between updates of tasks [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration, allow_hyphen_values = true)]
    update_delay: Option<Duration>,
    /// How long to watch a new task for failures [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration, allow_hyphen_values = true)]
    update_monitor: Option<Duration>,
    /// Action when an update fails: pause, continue, rollback [default: pause]
    #[arg(
        long,
        value_name = "ACTION",
        value_parser = one_of(&ACTIONS),
        hide_possible_values = true
    )]
    update_failure_action: Option<FailureAction>,
    /// Failure rate to tolerate during an update, 0 to 1 [default: 0]
    #[arg(long, value_name = "RATIO", value_parser = grammar::ratio, allow_hyphen_values = true)]
    update_max_failure_ratio: Option<u32>,
    /// Whether to stop the old task or start the new one first: stop-first, start-first [default:
    /// stop-first; start-first with the label swarm.https and no writable mount]
    #[arg(long, value_name = "ORDER", value_parser = one_of(&ORDERS), hide_possible_values = true)]
    update_order: Option<UpdateOrder>,
}

#[derive(clap::Args, Clone, PartialEq, Debug, Default)]
struct RollbackFlags {
    /// Number of tasks to roll back at the same time; 0 means all [default: 1]
    #[arg(long, value_name = "N", value_parser = grammar::count::<u64>, allow_hyphen_values = true)]
    rollback_parallelism: Option<u64>,
    /// Delay between roll-backs of tasks [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration, allow_hyphen_values = true)]
    rollback_delay: Option<Duration>,
    /// How long to watch a new task for failures [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = grammar::duration, allow_hyphen_values = true)]
    rollback_monitor: Option<Duration>,
    /// Action when a roll-back fails: pause, continue [default: pause]
    #[arg(
        long,
        value_name = "ACTION",
        value_parser = one_of(&ROLLBACK_ACTIONS),
        hide_possible_values = true
    )]
    rollback_failure_action: Option<FailureAction>,
    /// Failure rate to tolerate during a roll-back, 0 to 1 [default: 0]
    #[arg(long, value_name = "RATIO", value_parser = grammar::ratio, allow_hyphen_values = true)]
    rollback_max_failure_ratio: Option<u32>,
    /// Whether to stop the old task or start the new one first: stop-first, start-first [default:
    /// stop-first]
    #[arg(long, value_name = "ORDER", value_parser = one_of(&ORDERS), hide_possible_values = true)]
    rollback_order: Option<UpdateOrder>,
}

/// The values of the six flags, for updates or for roll-backs.
struct RollingValues {
    parallelism: Option<u64>,
    delay: Option<Duration>,
    monitor: Option<Duration>,
    failure_action: Option<FailureAction>,
    max_failure_millionths: Option<u32>,
    order: Option<UpdateOrder>,
}

impl Rolling {
    /// Whether any of the flags was given.
    pub(crate) fn is_given(&self) -> bool {
        self.update.given().is_any() || self.rollback.given().is_any()
    }

    /// Applies the given flags.
    pub(crate) fn apply(self, spec: &mut ServiceSpec) {
        // The order depends on the routes, which other flags have set as labels.
        swarm_types::labels::derive(spec);
        let order = spec.default_update_order();
        self.update.given().apply(&mut spec.update, order);
        self.rollback.given().apply(&mut spec.rollback, order);
    }
}

impl UpdateFlags {
    const fn given(&self) -> RollingValues {
        RollingValues {
            parallelism: self.update_parallelism,
            delay: self.update_delay,
            monitor: self.update_monitor,
            failure_action: self.update_failure_action,
            max_failure_millionths: self.update_max_failure_ratio,
            order: self.update_order,
        }
    }
}

impl RollbackFlags {
    const fn given(&self) -> RollingValues {
        RollingValues {
            parallelism: self.rollback_parallelism,
            delay: self.rollback_delay,
            monitor: self.rollback_monitor,
            failure_action: self.rollback_failure_action,
            max_failure_millionths: self.rollback_max_failure_ratio,
            order: self.rollback_order,
        }
    }
}

impl RollingValues {
    const fn is_any(&self) -> bool {
        self.parallelism.is_some()
            || self.delay.is_some()
            || self.monitor.is_some()
            || self.failure_action.is_some()
            || self.max_failure_millionths.is_some()
            || self.order.is_some()
    }

    fn apply(self, config: &mut Option<UpdateConfig>, order: UpdateOrder) {
        if !self.is_any() {
            return;
        }
        let old = config.take().unwrap_or(UpdateConfig { order, ..UpdateConfig::default() });
        let old = match self.monitor {
            Some(monitor) => old.with_monitor(monitor),
            None => old,
        };
        *config = Some(UpdateConfig {
            parallelism: self.parallelism.unwrap_or(old.parallelism),
            delay: self.delay.unwrap_or(old.delay),
            failure_action: self.failure_action.unwrap_or(old.failure_action),
            max_failure_millionths: self
                .max_failure_millionths
                .unwrap_or(old.max_failure_millionths),
            order: self.order.unwrap_or(old.order),
            ..old
        });
    }
}

const ACTIONS: [(&str, FailureAction); 3] = [
    ("pause", FailureAction::Pause),
    ("continue", FailureAction::Continue),
    ("rollback", FailureAction::Rollback),
];

/// A roll-back cannot be rolled back.
const ROLLBACK_ACTIONS: [(&str, FailureAction); 2] = [ACTIONS[0], ACTIONS[1]];

const ORDERS: [(&str, UpdateOrder); 2] =
    [("stop-first", UpdateOrder::StopFirst), ("start-first", UpdateOrder::StartFirst)];
