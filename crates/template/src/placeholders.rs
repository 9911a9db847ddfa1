//! Placeholders in a service's spec. The node expands them for each task. The managers expand them
//! once with sample values, to refuse invalid ones.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use swarm_types::Task;

use crate::{Budget, Functions, Template, eval};

impl Budget {
    /// For all texts of one spec together.
    pub const SPEC: Self = Self { work: 4 << 20, output: 256 << 10 };
    /// For all templated secrets and configs of one task together.
    pub const FILES: Self = Self { work: 16 << 20, output: 8 << 20 };
    /// For a name that the managers expand for each task.
    const NAME: Self = Self { work: 256 << 10, output: 255 };
}

/// Expands texts with the same values, within one budget.
#[derive(Debug)]
pub struct Expander {
    values: Value,
    budget: Cell<Budget>,
}

impl Expander {
    /// Replaces the placeholders in a text.
    ///
    /// # Errors
    ///
    /// A message for users: the template is malformed, a value that it uses does not exist, or the budget
    /// is spent.
    pub fn fill(&self, text: &str) -> Result<String, String> {
        let filled = self.fill_with(text, &Functions::placeholders())?;
        // Admission refuses these in a spec, and `printf "%c"` can make them.
        let is_new = |it: &char| !"\t\n".contains(*it) && !text.contains(*it);
        match BTreeSet::from_iter(filled.chars().filter(|it| it.is_control()))
            .into_iter()
            .find(is_new)
        {
            Some(it) => Err(format!("template: the result has the control character {it:?}")),
            None => Ok(filled),
        }
    }

    /// The same for a file, which has more functions, and may have control characters.
    ///
    /// # Errors
    ///
    /// As [`Self::fill`].
    pub fn fill_with(&self, text: &str, functions: &Functions<'_>) -> Result<String, String> {
        if !text.contains("{{") {
            return Ok(text.to_owned());
        }
        let template = Template::parse(text).map_err(|error| error.to_string())?;
        let mut budget = self.budget.get();
        budget.work = budget.work.saturating_sub(text.len());
        let rendered = eval::render(&template.nodes, &self.values, functions, &mut budget);
        self.budget.set(budget);
        rendered.map_err(|error| error.to_string())
    }

    /// The same for `KEY=VALUE`; only the value is looked at.
    ///
    /// # Errors
    ///
    /// As [`Self::fill`].
    pub fn fill_value(&self, pair: &str) -> Result<String, String> {
        match pair.split_once('=') {
            Some((key, value)) => Ok(format!("{key}={}", self.fill(value)?)),
            None => Ok(pair.to_owned()),
        }
    }

    /// What is left of the budget.
    #[must_use]
    pub fn remaining(&self) -> Budget {
        self.budget.get()
    }
}

/// Values of the placeholders.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Placeholders {
    /// Id of the service.
    pub service_id: String,
    /// Its name.
    pub service_name: String,
    /// Its labels.
    pub service_labels: BTreeMap<String, String>,
    /// Id of the node.
    pub node_id: String,
    /// Its host name.
    pub node_hostname: String,
    /// Its operating system, such as `linux`.
    pub node_os: String,
    /// Its processor, as `uname -m` says it.
    pub node_architecture: String,
    /// Id of the task.
    pub task_id: String,
    /// Its name.
    pub task_name: String,
    /// Its slot; the node's id for tasks without one.
    pub task_slot: String,
}

impl Placeholders {
    /// Returns the values of a task. Those of its node are empty, except for the id.
    #[must_use]
    pub fn of(task: &Task) -> Self {
        let text = |id: Option<String>| id.unwrap_or_default();
        let service = &task.template.service_annotations;
        let node_id = text(task.node.map(|node| node.to_string()));
        let slot = if task.template.global { node_id.clone() } else { task.slot.to_string() };
        Self {
            service_id: text(task.service().map(|service| service.to_string())),
            service_name: service.name.clone(),
            service_labels: service.labels.clone(),
            node_id,
            task_id: task.id.to_string(),
            task_name: task.name(),
            task_slot: slot,
            ..Self::default()
        }
    }

    /// Expands a host name or the name of a volume, to at most 255 bytes.
    ///
    /// # Errors
    ///
    /// As [`Expander::fill`].
    pub fn fill(&self, name: &str) -> Result<String, String> {
        if name.contains("{{") {
            self.expander(Budget::NAME).fill(name)
        } else {
            Ok(name.to_owned())
        }
    }

    /// An expander for several texts.
    #[must_use]
    pub fn expander(&self, budget: Budget) -> Expander {
        Expander { values: self.facts(), budget: Cell::new(budget) }
    }

    fn facts(&self) -> Value {
        json!({
            "Service": {
                "ID": self.service_id,
                "Name": self.service_name,
                "Labels": self.service_labels,
            },
            "Node": {
                "ID": self.node_id,
                "Hostname": self.node_hostname,
                "Platform": { "Architecture": self.node_architecture, "OS": self.node_os },
            },
            "Task": { "ID": self.task_id, "Name": self.task_name, "Slot": self.task_slot },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(text: &str) -> Result<String, String> {
        let it = Placeholders {
            service_name: "web".to_owned(),
            service_labels: [("tier".to_owned(), "db".to_owned())].into(),
            task_slot: "7".to_owned(),
            ..Placeholders::default()
        };
        it.expander(Budget::SPEC).fill_value(text)
    }

    #[test]
    fn the_value_of_a_pair_is_filled_in_and_its_key_is_not() {
        let text = "A={{.Service.Name}}-{{.Task.Slot}}-{{index .Service.Labels \"tier\"}}";
        assert_eq!(filled(text).unwrap(), "A=web-7-db");
        assert_eq!(filled("{{.Nope}}").unwrap(), "{{.Nope}}");
    }

    #[test]
    fn texts_of_one_expander_share_its_budget() {
        let labels = (0..990).map(|n| (n.to_string(), "x".repeat(20))).collect();
        let values = Placeholders { service_labels: labels, ..Placeholders::default() };
        for text in ["{{range .Service.Labels}}{{end}}", "{{printf \"%1000d\" 1}}"] {
            let expander = values.expander(Budget::SPEC);

            let expanded = (0..1000).take_while(|_| expander.fill(text).is_ok()).count();

            assert!((10..300).contains(&expanded), "{text}: {expanded}");
        }
    }

    #[test]
    fn unknown_placeholder_is_refused_with_known_names() {
        let refusal = filled("A={{.Service.Nme}}").unwrap_err();
        assert!(refusal.contains("Nme") && refusal.contains("ID, Labels, Name"), "{refusal}");
        assert!(filled("A={{").is_err());
    }
}
