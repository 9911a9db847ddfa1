//! Placeholders in a task's spec, filled in on its node.
//!
//! The placeholders are Docker's: service, node and task, in environment values, host name, mounts,
//! and labels and options of volumes. An unknown field is an error, not an empty text.

use std::collections::BTreeMap;

use serde_json::Value;
use swarm_template::{Budget, Expander, Functions};
use swarm_types::fault::{Output, TaskFault};
use swarm_types::{Sensitive, Task};

use super::ExecError;

/// Properties of the node that templates may use.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct NodeFacts {
    pub(crate) hostname: String,
    /// In the form of `uname -m`.
    pub(crate) architecture: String,
    pub(crate) os: String,
    pub(crate) memory_bytes: i64,
}

/// Fills in the secrets and configs of one task that are templates.
///
/// They have the placeholders of a spec, and also `secret "FILE"`, `config "FILE"` and `env
/// "NAME"`. These three read only references and variables of the same task.
pub(crate) struct PayloadTemplate<'a> {
    placeholders: Placeholders,
    sources: Sources<'a>,
}

/// What the functions of a [`PayloadTemplate`] read.
struct Sources<'a> {
    env: BTreeMap<&'a str, &'a str>,
    /// Contents by kind and target file.
    payloads: &'a BTreeMap<(&'static str, &'a str), &'a Sensitive>,
}

impl<'a> PayloadTemplate<'a> {
    pub(crate) fn new(
        task: &'a Task,
        node: &NodeFacts,
        payloads: &'a BTreeMap<(&'static str, &'a str), &'a Sensitive>,
    ) -> Self {
        let env = task.spec().container().map_or(&[][..], |spec| &spec.env);
        let env = env.iter().filter_map(|pair| pair.split_once('=')).collect();
        Self {
            placeholders: Placeholders::within(Budget::FILES, task, node),
            sources: Sources { env, payloads },
        }
    }

    /// The contents of a secret or config with its template filled in.
    ///
    /// # Errors
    ///
    /// [`TaskFault::TemplateFailed`]. The error has no reason if that could quote a secret.
    pub(crate) fn fill(
        &self,
        kind: &'static str,
        name: &str,
        data: &Sensitive,
    ) -> Result<Sensitive, ExecError> {
        let wrong = |why: &str| failed(&format!("{kind} {name}"), why);
        let text = str::from_utf8(data.expose()).map_err(|_| wrong("it is not UTF-8"))?;
        let sources = &self.sources;
        let functions = Functions::placeholders()
            .with("secret", |args| sources.payload("secret", args))
            .with("config", |args| sources.payload("config", args))
            .with("env", |args| sources.variable(args));
        let hides = |why: String| {
            if kind == "secret" || text.contains("secret") { wrong("") } else { wrong(&why) }
        };
        let values = self.placeholders.0.as_ref().ok_or_else(|| wrong("it has no service"))?;
        let filled = values.fill_with(text, &functions).map_err(hides)?;
        Ok(Sensitive::new(filled.into_bytes()))
    }
}

impl Sources<'_> {
    fn payload(&self, kind: &'static str, args: &[Value]) -> Result<Value, String> {
        let [Value::String(file)] = args else { return Err("wants a target file".to_owned()) };
        let found = self.payloads.get(&(kind, file.as_str()));
        let found = found.ok_or_else(|| format!("this task has no {kind} at {file}"))?;
        let text = str::from_utf8(found.expose());
        text.map(Value::from).map_err(|_| format!("{kind} {file} is not UTF-8"))
    }

    fn variable(&self, args: &[Value]) -> Result<Value, String> {
        let [Value::String(name)] = args else { return Err("wants a name".to_owned()) };
        Ok(self.env.get(name.as_str()).copied().unwrap_or_default().into())
    }
}

/// Template values of one task; `None` for a container of no service, whose texts are not templates.
pub(super) struct Placeholders(Option<Expander>);

impl Placeholders {
    pub(super) fn of(task: &Task, node: &NodeFacts) -> Self {
        Self::within(Budget::SPEC, task, node)
    }

    fn within(budget: Budget, task: &Task, node: &NodeFacts) -> Self {
        let values = task.service().map(|_| swarm_template::Placeholders {
            node_hostname: node.hostname.clone(),
            node_os: node.os.clone(),
            node_architecture: node.architecture.clone(),
            ..swarm_template::Placeholders::of(task)
        });
        Self(values.map(|it| it.expander(budget)))
    }

    /// The text with its placeholders filled in.
    pub(super) fn fill(&self, field: &'static str, text: &str) -> Result<String, ExecError> {
        let Some(values) = &self.0 else { return Ok(text.to_owned()) };
        values.fill(text).map_err(|why| failed(field, &why))
    }

    /// The same for `KEY=VALUE`. Only the value may have placeholders.
    pub(super) fn fill_value(&self, field: &'static str, pair: &str) -> Result<String, ExecError> {
        let Some(values) = &self.0 else { return Ok(pair.to_owned()) };
        values.fill_value(pair).map_err(|why| failed(field, &why))
    }
}

/// The reason is an output, because it may quote a value that viewers must not see.
fn failed(subject: &str, why: &str) -> ExecError {
    let output = Output(why.to_owned());
    ExecError::Refused(TaskFault::TemplateFailed { subject: subject.to_owned(), output })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::samples::task;

    fn filled(text: &str) -> Result<String, ExecError> {
        let node = NodeFacts {
            hostname: "n1".to_owned(),
            architecture: "x86_64".to_owned(),
            os: "linux".to_owned(),
            memory_bytes: 0,
        };
        Placeholders::of(&task(7, |_| {}), &node).fill_value("Env", text)
    }

    #[test]
    fn every_placeholder_is_known() {
        let all = "A={{.Service.Name}} {{.Task.Slot}} {{.Node.Hostname}} \
                   {{.Node.Platform.Architecture}}/{{.Node.Platform.OS}}";
        assert_eq!(filled(all).unwrap(), "A=web 7 n1 x86_64/linux");
        let task = task(7, |_| {});
        let name =
            format!("A=web.7.{} {} {}", task.id, task.node.unwrap(), task.service().unwrap());
        let ids = filled("A={{.Task.Name}} {{.Node.ID}} {{.Service.ID}}").unwrap();
        assert_eq!(ids, name);
        assert_eq!(filled("A={{.Task.ID}}").unwrap(), format!("A={}", task.id));
    }

    #[test]
    fn an_unknown_placeholder_is_an_error_and_a_key_is_no_template() {
        assert!(filled("A={{.Service.Nme}}").unwrap_err().in_full().contains("Nme"));
        assert!(filled("A={{").is_err());
        let for_viewers =
            filled("A={{.Service.Nme}}").unwrap_err().fault().to_fault().without_output();
        assert!(!format!("{for_viewers:?}").contains("Nme"), "{for_viewers:?}");
        assert_eq!(filled("{{.Task.ID}}").unwrap(), "{{.Task.ID}}");
    }
}
