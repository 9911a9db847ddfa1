//! The operations that a cut can hit.

use serde_json::Value;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Operation {
    Move,
    Backup,
    Restore,
    Standby,
    Failover,
    /// A failover while the source is cut off, and its tasks still write.
    ForcedFailover,
}

impl Operation {
    /// The first one converts the volumes, and a backup precedes the restore.
    pub(crate) const ALL: [Self; 6] = [
        Self::Standby,
        Self::Move,
        Self::Backup,
        Self::Restore,
        Self::Failover,
        Self::ForcedFailover,
    ];

    pub(crate) const fn has_target(self) -> bool {
        !matches!(self, Self::Backup | Self::Restore)
    }

    pub(crate) const fn is_failover(self) -> bool {
        matches!(self, Self::Failover | Self::ForcedFailover)
    }

    /// Its last outcome in the status of a volume; null without one.
    pub(crate) fn outcome(self, status: &Value) -> Value {
        let kind = match self {
            Self::Move => "move",
            Self::Backup => "backup",
            Self::Restore => "restore",
            Self::Standby => "standby copy",
            Self::Failover | Self::ForcedFailover => "failover",
        };
        let mut outcomes = status["Outcomes"].as_array().into_iter().flatten();
        outcomes.find(|it| it["Kind"] == kind).cloned().unwrap_or_default()
    }
}
