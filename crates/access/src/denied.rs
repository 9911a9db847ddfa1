//! Refusals. Each one names the role, the missing right, and the command that grants it.

use std::fmt::Display;

use swarm_types::container_api::LABEL;
use swarm_types::{Principal, Role, Stacks};

use crate::Caller;

/// Why a caller may not do something, for people.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("permission denied: {}", .0.join("\npermission denied: "))]
pub struct Denied(Vec<String>);

/// A refusal ends after this number of causes, because it must fit into a header of the answer.
const MAX_CAUSES: usize = 8;

impl Denied {
    /// Joins the results of independent checks, so that the caller learns all missing rights at once.
    pub(crate) fn all(checks: impl IntoIterator<Item = Result<(), Self>>) -> Result<(), Self> {
        let mut causes = Vec::new();
        for cause in checks.into_iter().filter_map(Result::err).flat_map(|it| it.0) {
            if !causes.contains(&cause) {
                causes.push(cause);
            }
            if causes.len() == MAX_CAUSES {
                break;
            }
        }
        if causes.is_empty() { Ok(()) } else { Err(Self(causes)) }
    }

    /// Adds a further cause.
    #[must_use]
    pub fn and(mut self, cause: impl Display) -> Self {
        self.0.push(cause.to_string());
        self
    }

    /// The refusal of a request whose objects are unknown, so that it cannot be checked.
    pub(crate) fn unreadable(cause: impl Display) -> Self {
        Self(vec![format!("the request cannot be checked: {cause}")])
    }
}

/// What would allow a refused action.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Grant<'a> {
    Role(Role),
    Stack(&'a str),
    AllStacks,
    Builds,
    /// Names, separated by commas.
    Networks(&'a str),
    /// Numbers, separated by commas.
    Ports(&'a str),
    /// Host names, separated by commas.
    Hostnames(&'a str),
    /// The caller can change its request; the text says how.
    Advice(&'a str),
}

/// The action is for admins.
pub(crate) const ADMIN: Grant<'static> = Grant::Role(Role::Admin);

impl Caller {
    /// The refusal of `action`, a phrase that follows "may not".
    pub(crate) fn deny(&self, action: impl Display, grant: Grant<'_>) -> Denied {
        let stacks = match &self.rights.stacks {
            Stacks::All => "all stacks".to_owned(),
            Stacks::Only(names) if names.is_empty() => "no stack".to_owned(),
            Stacks::Only(names) => Vec::from_iter(names.iter().map(String::as_str)).join(", "),
        };
        let role = self.rights.role.as_str();
        let remedy = self.remedy(grant);
        Denied(vec![format!("{self} ({role} of {stacks}) may not {action}; {remedy}")])
    }

    fn remedy(&self, grant: Grant<'_>) -> String {
        let option = match grant {
            Grant::Advice(advice) => return advice.to_owned(),
            Grant::Role(role) => format!("--role {}", role.as_str()),
            Grant::Stack(stack) => format!("--stack-add {stack}"),
            Grant::AllStacks => "--all-stacks".to_owned(),
            Grant::Builds => "--build".to_owned(),
            Grant::Networks(names) => format!("--network-add {names}"),
            Grant::Ports(ports) => format!("--port-add {ports}"),
            Grant::Hostnames(names) => format!("--hostname-add {names}"),
        };
        match self.principal {
            Principal::User(_) => {
                format!(
                    "an admin can grant the right with `swarm user update {} {option}`",
                    self.name
                )
            }
            Principal::Container(_) | Principal::LocalAdmin => {
                format!("its label {LABEL} sets its role, and without the label it is an admin")
            }
        }
    }
}
