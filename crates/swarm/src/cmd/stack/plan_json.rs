//! The plan of a deploy as the event of `--format json`.

use serde_json::{Value, json};
use swarm_types::object::deployment::{DataEffect, DataEffectKind, PlannedObject};

use super::plan::Plan;
use crate::flags::show_values::ShowValues;
use crate::output::Event;
use crate::view::deployment::action;

impl Plan {
    /// The event with the facts of [`Self::summary`].
    pub(super) fn event(&self, stack: &str, builds: &[&str], values: ShowValues) -> Event<'static> {
        let object = |it: &PlannedObject| {
            json!({
                "Kind": it.kind,
                "Name": it.name,
                "Action": action(it.action),
                "Changes": self.settings(it, values),
                "ReplacedTasks": it.replaced_tasks.len(),
                "ReplacedBinds": it.replaced_binds,
                "RunsJob": it.runs_job,
                "Starts": it.starts,
            })
        };
        let rehearsal = self.rehearsal.as_ref().map(|fork| json!({ "Fork": fork }));
        Event::Plan(json!({
            "Stack": stack,
            "Changed": self.is_change(),
            "Builds": builds,
            "Objects": Vec::from_iter(self.outcome.objects.iter().map(object)),
            "Data": Vec::from_iter(self.outcome.data_effects.iter().map(data)),
            "BlockedBy": self.outcome.blocked_by,
            "Rehearsal": rehearsal,
        }))
    }
}

fn data(it: &DataEffect) -> Value {
    let effect = match it.kind {
        DataEffectKind::Interrupted => "interrupted",
        DataEffectKind::StartsEmpty | DataEffectKind::Emptied => "starts empty",
        DataEffectKind::LeftBehind => "left behind",
        DataEffectKind::Unprotected => "unprotected",
        DataEffectKind::Adopted => "adopted",
        DataEffectKind::Taken => "taken",
    };
    json!({ "Effect": effect, "Service": it.service, "Data": it.data })
}
