//! A principal at the time of one call.

use swarm_state::Snapshot;
use swarm_types::{Principal, Rights, Role, Stacks};

/// A principal with its present name and rights.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    /// The identity of the connection.
    pub principal: Principal,
    /// Name of the user or container; empty for the local admin.
    pub name: String,
    /// Its rights.
    pub rights: Rights,
}

impl Caller {
    /// A process with access to a socket of the host.
    #[must_use]
    pub const fn local_admin() -> Self {
        Self { principal: Principal::LocalAdmin, name: String::new(), rights: Rights::admin() }
    }

    /// Whether it may do everything.
    #[must_use]
    pub fn is_admin(&self) -> bool {
        self.rights.role == Role::Admin
    }

    /// The same caller, with its role for one more stack.
    #[must_use]
    pub fn with_stack(&self, stack: &str) -> Self {
        let mut caller = self.clone();
        if let Stacks::Only(stacks) = &mut caller.rights.stacks {
            stacks.insert(stack.to_owned());
        }
        caller
    }

    /// Whether the caller has made the latest deployment of a rehearsal's fork. The fork of another user, or of
    /// a schedule, may have copies of volumes and secrets that this caller may not read.
    #[must_use]
    pub fn has_deployed(&self, state: &Snapshot, fork: &str) -> bool {
        state.deployments_of(fork).last().is_some_and(|latest| latest.principal == self.principal)
    }

    /// The same caller, with its role for the forks of its own rehearsals, while they run or are kept. A stack
    /// that only has such a name is not included.
    #[must_use]
    pub fn with_rehearsals(&self, state: &Snapshot) -> Self {
        let mut caller = self.clone();
        for rehearsal in state.rehearsals() {
            let fork = rehearsal.fork();
            if (rehearsal.is_active() || rehearsal.keeps_fork)
                && self.rights.stacks.contains(&rehearsal.stack)
                && rehearsal.owns(state.fork_of(&fork))
                && self.has_deployed(state, &fork)
            {
                caller = caller.with_stack(&fork);
            }
        }
        caller
    }
}

/// As in the history, such as `user ann`.
impl std::fmt::Display for Caller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.principal {
            Principal::LocalAdmin => f.write_str("local socket"),
            Principal::User(_) => write!(f, "user {}", self.name),
            Principal::Container(_) => write!(f, "container {}", self.name),
        }
    }
}
