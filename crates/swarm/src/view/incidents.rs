//! Incidents as text: a root cause, what to do, and its effects.

use swarm_types::problem::{Incident, Severity};

/// Maximum number of effects without advice that are listed.
const MAX_EFFECTS: usize = 20;

/// A line with the severity and the text, and one with the fix if there is one.
pub(crate) fn entry(severity: Severity, text: &str, fix: &str) -> Vec<String> {
    let mut lines = vec![format!("{:<8} {text}", severity.as_str())];
    lines.extend((!fix.is_empty()).then(|| format!("         fix: {fix}")));
    lines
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
        lines.extend(
            (!effect.advice.is_empty()).then(|| format!("           fix: {}", effect.advice)),
        );
    }
    if omitted > 0 {
        lines
            .push(format!("         and {omitted} more effects: see `swarm doctor --format json`"));
    }
    lines
}
