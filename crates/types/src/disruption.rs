//! Members: the slots of a service that have volumes of their own, as the servers of a replicated database do.
//! `docs/reference/volumes.md` has the rules of their disruption budget.

use crate::notice::Notice;
use crate::signal;
use crate::spec::mount::MountKind;
use crate::spec::service::{ServiceMode, ServiceSpec};
use crate::spec::task::TaskSpec;

/// Label with the number of members that may be unavailable after a voluntary disruption.
pub const MAX_UNAVAILABLE_LABEL: &str = "swarm.disruption.max-unavailable";
/// Begins the error of a request that the budget refuses.
pub const BUDGET_EXCEEDED: &str = "disruption budget exceeded";

/// Whether a request may exceed the disruption budget.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Disruption {
    /// The managers refuse the request if too many members would be unavailable.
    WithinBudget,
    /// The user has given `--force`.
    Forced,
}

impl TaskSpec {
    /// True if the name of a volume has `{{.Task.Slot}}`.
    #[must_use]
    pub fn has_slot_volumes(&self) -> bool {
        let mut mounts = self.container().into_iter().flat_map(|it| &it.mounts);
        mounts.any(|it| {
            it.kind == MountKind::Volume
                && it.source.split_once("{{").is_some_and(|(_, rest)| rest.contains(".Task.Slot"))
        })
    }

    /// False for the signals with which programs reload their settings or reopen their logs, unless one is
    /// the stop signal. `name` may also be a number.
    #[must_use]
    pub fn is_interrupted_by(&self, name: &str) -> bool {
        let is_sent = |other: &str| signal::number(other) == signal::number(name);
        !["HUP", "USR1", "USR2", "CONT", "WINCH"].into_iter().any(is_sent)
            || self.container().is_some_and(|it| is_sent(&it.stop_signal))
    }
}

impl ServiceSpec {
    /// As [`TaskSpec::has_slot_volumes`].
    #[must_use]
    pub fn has_slot_volumes(&self) -> bool {
        self.task.has_slot_volumes()
    }

    /// True for two or more replicas with `{{.Task.Slot}}` in the name of a volume.
    #[must_use]
    pub fn has_members(&self) -> bool {
        self.member_count() > 0
    }

    /// The number of replicas if they are members; otherwise 0.
    #[must_use]
    pub fn member_count(&self) -> u64 {
        match self.mode {
            ServiceMode::Replicated { replicas: count @ 2.. } if self.has_slot_volumes() => count,
            _ => 0,
        }
    }

    /// The value of [`MAX_UNAVAILABLE_LABEL`], or its default.
    #[must_use]
    pub fn max_unavailable(&self) -> u64 {
        self.annotations.fields.max_unavailable.unwrap_or(1)
    }

    /// The number of tasks with which the service counts as serving. Members need a majority, unless
    /// their budget allows fewer.
    #[must_use]
    pub fn min_serving_tasks(&self) -> u64 {
        let members = self.member_count();
        members.saturating_sub(self.max_unavailable()).clamp(1, members / 2 + 1)
    }

    /// The warning for a budget that no number of replicas would put into effect.
    pub(crate) fn unused_budget(&self) -> Option<Notice> {
        let applies =
            matches!(self.mode, ServiceMode::Replicated { .. }) && self.has_slot_volumes();
        (self.annotations.fields.max_unavailable.is_some() && !applies).then(|| {
            Notice::about(&self.annotations.name, |name| format!(
                "label {MAX_UNAVAILABLE_LABEL} has no effect on service {name}: it needs replicas with \
                 {{{{.Task.Slot}}}} in the name of a volume"
            ))
        })
    }
}
