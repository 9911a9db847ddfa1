//! The events that a deploy prints with `--format json`. `docs/reference/json.md` describes their shapes.
//!
//! The last event, the result, repeats what the earlier ones have said, so that a script needs only one line.
//!
//! One document at the end would be lost if the runner is killed, and couldn't start a smoke test early.

use std::time::Duration;

use serde_json::{Value, json};
use swarm_client::{ClientError, RefusalCode};
use swarm_types::Timestamp;
use swarm_types::object::deployment::DeploymentView;
use swarm_types::problem::Problem;

use crate::view::{self, moment};

/// Something that happens during a deploy.
#[derive(Debug)]
pub(crate) enum Event<'a> {
    Warning(&'a str),
    Note(&'a str),
    /// The fields of a plan.
    Plan(Value),
    /// The fields of a restore's plan.
    RestorePlan(Value),
    /// The volumes have their restored copies.
    Restored(Value),
    /// The fields of a rehearsal. They are printed only if they have changed.
    Rehearsal(Value),
    /// The current state of the deployment. It is printed only if it has changed.
    Deployment(&'a DeploymentView),
    Serving {
        revision: u64,
        after: Duration,
    },
    /// A problem of a stack that matches its files.
    Problem(&'a Problem),
    /// Clients reach a service at this address.
    Address {
        service: &'a str,
        address: &'a str,
    },
}

/// What the result needs from the earlier events.
#[derive(Debug, Default)]
pub(super) struct Events {
    stack: Value,
    rehearsal: Value,
    deployment: Value,
    serving_after: Option<Duration>,
    addresses: Vec<Value>,
}

impl Events {
    /// The object to print for an event; `None` if the event says nothing new.
    pub(super) fn record(&mut self, event: Event<'_>, elapsed: Duration) -> Option<Value> {
        Some(match event {
            Event::Warning(text) => stamped("warning", json!({ "Message": text }), elapsed),
            Event::Note(text) => stamped("note", json!({ "Message": text }), elapsed),
            Event::Plan(plan) => {
                self.stack = plan["Stack"].clone();
                stamped("plan", plan, elapsed)
            }
            Event::RestorePlan(plan) => {
                self.stack = plan["Stack"].clone();
                stamped("restore-plan", plan, elapsed)
            }
            Event::Restored(fields) => stamped("restored", fields, elapsed),
            Event::Rehearsal(fields) => {
                if fields == self.rehearsal {
                    return None;
                }
                self.stack = fields["Stack"].clone();
                self.rehearsal = fields.clone();
                stamped("rehearsal", fields, elapsed)
            }
            Event::Deployment(deployment) => {
                let fields = view::deployment::json(deployment);
                if fields == self.deployment {
                    return None;
                }
                self.stack = deployment.stack.as_str().into();
                self.deployment = fields.clone();
                stamped("deployment", fields, elapsed)
            }
            Event::Serving { revision, after } => {
                self.serving_after = Some(after);
                stamped("serving", json!({ "Revision": revision }), after)
            }
            Event::Problem(problem) => {
                let fields = json!({
                    "Kind": problem.kind.as_str(),
                    "Object": problem.object,
                    "Problem": problem.text,
                    "Fix": problem.advice.as_str(),
                    "Remedies": view::incidents::remedy_objects(&problem.advice),
                    "Fault": problem.fault.as_ref().map(view::fault),
                });
                stamped("problem", fields, elapsed)
            }
            Event::Address { service, address } => {
                let fields = json!({ "Service": service, "Address": address });
                self.addresses.push(fields.clone());
                stamped("address", fields, elapsed)
            }
        })
    }

    /// The last event.
    pub(super) fn result(
        self,
        code: u8,
        error: Option<&anyhow::Error>,
        elapsed: Duration,
    ) -> Value {
        let message = error.map(|it| format!("{it:#}")).filter(|it| !it.is_empty());
        let refusal = error.and_then(|it| it.downcast_ref::<ClientError>()?.refusal_code());
        let fields = json!({
            "ExitCode": code,
            "Error": message,
            "Refusal": refusal.map(RefusalCode::as_str),
            "Stack": self.stack,
            "Verdict": self.rehearsal["Verdict"],
            "Revision": self.deployment["Revision"],
            "State": self.deployment["State"],
            "Failures": self.deployment["Failures"].as_array().cloned().unwrap_or_default(),
            "ServingAfter": self.serving_after.map(seconds),
            "Addresses": self.addresses,
        });
        stamped("result", fields, elapsed)
    }
}

/// Adds the keys that every event has.
fn stamped(kind: &str, mut fields: Value, elapsed: Duration) -> Value {
    fields["Type"] = kind.into();
    fields["Time"] = moment::nine_digits(Timestamp::now()).into();
    fields["Elapsed"] = seconds(elapsed).into();
    fields
}

/// Seconds, rounded to milliseconds.
fn seconds(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 1000.0).round() / 1000.0
}
