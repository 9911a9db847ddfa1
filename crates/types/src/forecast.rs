//! The effect of losing a host. `swarm_planner::forecast` computes it.

/// The cluster after the loss of one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Forecast {
    /// Number of managers that vote.
    pub voters: u64,
    /// Number of those that would still answer.
    pub voters_left: u64,
    /// The services that run or have data on the node. The worst effect comes first.
    pub services: Vec<ServiceForecast>,
}

impl Forecast {
    /// Whether the managers could still replace tasks.
    #[must_use]
    pub const fn keeps_quorum(&self) -> bool {
        self.voters_left > self.voters / 2
    }
}

/// One service after the loss.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServiceForecast {
    /// Its name.
    pub name: String,
    /// Its stack; empty without one.
    pub stack: String,
    /// What happens without a command.
    pub effect: LossEffect,
    /// Where its tasks go, or why they cannot; for people.
    pub detail: String,
    /// The writes that exist only on the node, for people; empty for none.
    pub data_loss: String,
}

/// The effect of a node's loss on a service. The worst comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LossEffect {
    /// It waits for the host or for a person.
    Stops,
    /// It goes on with a standby copy.
    FailsOver,
    /// It runs, but a service that it needs stops or fails over.
    Impaired,
    /// It serves with fewer tasks.
    Degraded,
    /// Other nodes take its tasks.
    Moves,
    /// It has no task there, and the services that it needs keep serving.
    Unaffected,
}

impl LossEffect {
    /// The word in output.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Stops => "stops",
            Self::FailsOver => "fails-over",
            Self::Impaired => "impaired",
            Self::Degraded => "degraded",
            Self::Moves => "moves",
            Self::Unaffected => "unaffected",
        }
    }
}
