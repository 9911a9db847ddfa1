//! A principal at the time of one call.

use swarm_types::{Principal, Rights, Role};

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
