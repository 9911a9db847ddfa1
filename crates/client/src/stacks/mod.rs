//! Stacks: services, networks, secrets and configs that have the same name in the label
//! [`swarm_compose::NAMESPACE_LABEL`].
//!
//! [`deploy`] sends the objects of a compose file in one request, and [`deployments`] follows the result.
//! [`remove`] uses one request for all services, and one for each other object. After an interruption,
//! the same command continues.

mod changelog;
mod deploy;
mod deployments;
mod rehearsal;
mod remove;
mod restore;
mod run_state;

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use swarm_types::spec::Annotations;

use crate::{Client, ClientError, Consistency, ServiceRow};

pub use changelog::{SpecChange, StackChange};
pub use deploy::{DeployOutcome, ImageLookup, WriteMode};
pub use rehearsal::{RehearsalOptions, RehearsalProgress};
pub use remove::StackRemoval;
pub use restore::{RestoreOutcome, RestoreStack};
pub use run_state::stack_state;

/// A step of a removal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StackStep {
    /// The object of this kind and name is removed.
    Remove(&'static str, String),
    /// A message for the user. The removal continues.
    Warn(String),
}

/// Why a stack was not removed or stopped. Earlier steps are not undone. The command can be repeated.
#[derive(Debug, thiserror::Error)]
pub enum StackError {
    /// Tasks did not end in time. The networks of a removed stack stay.
    #[error(
        "tasks have not stopped within {seconds} s: {tasks}; check the daemons of their nodes, \
         then run the command again"
    )]
    StillRunning {
        /// How long the command waited.
        seconds: u64,
        /// Names of the tasks and their nodes.
        tasks: String,
    },
    /// Another user has started the stack before all its tasks had ended.
    #[error("the stack was started again meanwhile")]
    Restarted,
    /// The cluster refused a step, or did not answer.
    #[error("{step}")]
    Failed {
        /// The step, such as `remove service shop_web`.
        step: String,
        /// The error.
        source: ClientError,
    },
}

impl StackError {
    /// For `map_err`: adds the name of the failed step.
    fn at(step: impl Into<String>) -> impl FnOnce(ClientError) -> Self {
        let step = step.into();
        move |source| Self::Failed { step, source }
    }
}

impl Client {
    /// Names of all stacks with at least one service, and their services.
    ///
    /// # Errors
    ///
    /// As [`Self::services`].
    pub fn stacks(&self) -> BoxFuture<'_, Result<BTreeMap<String, Vec<ServiceRow>>, ClientError>> {
        Box::pin(async move {
            let mut stacks = BTreeMap::<String, Vec<ServiceRow>>::new();
            for row in self.services(Consistency::Linearizable).await?.value {
                let name = row.service.spec.annotations.fields.stack.clone();
                if !name.is_empty() {
                    stacks.entry(name).or_default().push(row);
                }
            }
            Ok(stacks)
        })
    }

    /// The services of a stack by name; empty if the stack does not exist.
    ///
    /// # Errors
    ///
    /// As [`Self::services`].
    pub fn stack_services<'a>(
        &'a self,
        stack: &'a str,
    ) -> BoxFuture<'a, Result<Vec<ServiceRow>, ClientError>> {
        Box::pin(async move {
            let mut rows = self.services(Consistency::Linearizable).await?.value;
            rows.retain(|row| is_of(&row.service.spec.annotations, stack));
            rows.sort_by(|a, b| name(a).cmp(name(b)));
            Ok(rows)
        })
    }
}

fn name(row: &ServiceRow) -> &str {
    &row.service.spec.annotations.name
}

fn is_of(annotations: &Annotations, stack: &str) -> bool {
    !stack.is_empty() && annotations.stack() == stack
}
