//! Incidents as text: a root cause, what to do, and its effects.

use serde_json::{Value, json};
use swarm_types::advice::Advice;
use swarm_types::problem::{Incident, Severity};

/// Maximum number of effects without advice that are listed.
const MAX_EFFECTS: usize = 20;

/// A line with the severity and the text, and one for each remedy.
pub(crate) fn entry(severity: Severity, text: &str, advice: &Advice) -> Vec<String> {
    let mut lines = vec![format!("{:<8} {text}", severity.as_str())];
    lines.extend(remedies(advice, 9));
    lines
}

/// A line for each remedy, least destructive first.
fn remedies(advice: &Advice, indent: usize) -> Vec<String> {
    let lines = advice.remedies().iter().enumerate().map(|(index, remedy)| {
        let label = if index == 0 { "fix" } else { " or" };
        format!("{:indent$}{label}: {remedy}", "")
    });
    lines.collect()
}

/// The [`entry`] of the root cause, and a line for each effect.
pub(crate) fn lines(incident: &Incident<'_>) -> Vec<String> {
    let mut lines = entry(incident.severity(), &incident.root.text, &incident.root.advice);
    let mut omitted = 0;
    for (index, effect) in incident.effects.iter().enumerate() {
        if index >= MAX_EFFECTS && effect.advice.is_empty() {
            omitted += 1;
            continue;
        }
        lines.push(format!("         effect: {}", effect.text));
        lines.extend(remedies(&effect.advice, 11));
    }
    if omitted > 0 {
        lines
            .push(format!("         and {omitted} more effects: see `swarm doctor --format json`"));
    }
    lines
}

/// The remedies for `--format`, least destructive first.
pub(crate) fn remedy_objects(advice: &Advice) -> Vec<Value> {
    let objects = advice.remedies().iter().map(|remedy| {
        json!({ "Action": remedy.action, "Loss": remedy.loss.as_str(), "Cost": remedy.cost })
    });
    objects.collect()
}
