//! Messages as a viewer gets them. `list.txt` decides for each field, and is the only place that does.
//!
//! A message is not edited: the listed fields are copied to a new one. So a field that nobody has
//! thought about stays behind. Which objects a caller gets at all is decided in `answers`.
//!
//! Plans and the history hide the same values from every user, because they end up in the logs of CI systems.

mod image;
mod list;

use std::collections::HashMap;
use std::sync::LazyLock;

use prost::{Message, Name};
use prost_reflect::{
    DescriptorError, DescriptorPool, DynamicMessage, MapKey, MessageDescriptor, ReflectMessage,
    Value,
};
use swarm_proto::records::{decode_object, encode_object};
use swarm_proto::v1;
use swarm_types::fault::Fault;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Cluster, Object, Principal};

use crate::{Caller, Denied};
use list::Rule;

/// Stands for a value that the caller may not see.
pub const HIDDEN: &str = "<hidden>";
const PACKAGE: &str = "swarm.v1.";

static SCHEMA: LazyLock<Result<DescriptorPool, DescriptorError>> =
    LazyLock::new(|| DescriptorPool::decode(swarm_proto::DESCRIPTORS));

/// The visible part of one encoded message in the answer to `call`.
pub(crate) fn answer(caller: &Caller, call: &str, encoded: &[u8]) -> Result<Vec<u8>, Denied> {
    Reader::of(caller).encoded(answer_of(call)?, encoded)
}

/// Replaces a message with its visible part.
pub(crate) fn reduce<T: Name + Default>(caller: &Caller, message: &mut T) -> Result<(), Denied> {
    *message = Reader::of(caller).typed(message)?;
    Ok(())
}

/// A service's spec as a viewer sees it; `None` if no part can be shown.
#[must_use]
pub fn service_for_viewer(spec: &ServiceSpec) -> Option<ServiceSpec> {
    Reader::VIEWER.typed(&v1::ServiceSpec::from(spec)).ok()?.try_into().ok()
}

/// An object of the changelog with only those values in its spec that a viewer sees; `None` if no part can
/// be shown.
#[must_use]
pub fn object_for_viewer(object: &Object) -> Option<Object> {
    match object {
        // Viewers get no record of the cluster, but they get its spec.
        Object::Cluster(cluster) => {
            let spec = Reader::VIEWER.typed(&v1::ClusterSpec::from(&cluster.spec)).ok()?;
            let spec = spec.try_into().ok()?;
            Some(Object::Cluster(Cluster { spec, ..Cluster::clone(cluster) }.into()))
        }
        // The list has no entry for users, whose settings are only names and rights.
        Object::User(_) => Some(object.clone()),
        _ => {
            let record = message_named("Record").ok()?;
            decode_object(&Reader::VIEWER.encoded(record, &encode_object(object)).ok()?).ok()
        }
    }
}

fn schema() -> Result<&'static DescriptorPool, Denied> {
    SCHEMA.as_ref().map_err(Denied::unreadable)
}

fn unknown() -> Denied {
    Denied::unreadable("its message is unknown")
}

fn message_named(name: &str) -> Result<MessageDescriptor, Denied> {
    schema()?.get_message_by_name(&format!("{PACKAGE}{name}")).ok_or_else(unknown)
}

/// The message with which `SERVICE/METHOD` answers.
fn answer_of(call: &str) -> Result<MessageDescriptor, Denied> {
    let (service, method) = call.split_once('/').ok_or_else(unknown)?;
    let service = schema()?.get_service_by_name(&format!("{PACKAGE}{service}"));
    let service = service.ok_or_else(unknown)?;
    let method = service.methods().find(|it| it.name() == method).ok_or_else(unknown)?;
    Ok(method.output())
}

/// The name of a message in the list.
fn entry_of(message: &MessageDescriptor) -> &str {
    message.full_name().trim_start_matches(PACKAGE)
}

/// Copies what one caller may see.
#[derive(Clone, Copy)]
struct Reader {
    /// Whether it sees the values of labels that are not Swarm's own.
    sees_labels: bool,
}

impl Reader {
    const VIEWER: Self = Self { sees_labels: false };

    /// Labels are the configuration of tools such as Traefik, which get their role from `swarm.api`.
    fn of(caller: &Caller) -> Self {
        Self { sees_labels: matches!(caller.principal, Principal::Container(_)) }
    }

    fn typed<T: Name + Default>(self, message: &T) -> Result<T, Denied> {
        let schema = schema()?.get_message_by_name(&T::full_name()).ok_or_else(unknown)?;
        let visible = self.encoded(schema, &message.encode_to_vec())?;
        T::decode(visible.as_slice()).map_err(Denied::unreadable)
    }

    fn encoded(self, schema: MessageDescriptor, encoded: &[u8]) -> Result<Vec<u8>, Denied> {
        let whole = DynamicMessage::decode(schema, encoded).map_err(Denied::unreadable)?;
        Ok(self.message(&whole).encode_to_vec())
    }

    fn message(self, whole: &DynamicMessage) -> DynamicMessage {
        let schema = whole.descriptor();
        let mut visible = DynamicMessage::new(schema.clone());
        for (field, value) in whole.fields() {
            let rule = list::rule(entry_of(&schema), field.name());
            if let Some(value) = self.field(rule, value, whole) {
                visible.set_field(&field, value);
            }
        }
        visible
    }

    /// The result has the type of `value`. It is `None` if the rule doesn't fit that type.
    fn field(self, rule: Rule, value: &Value, parent: &DynamicMessage) -> Option<Value> {
        Some(match (rule, value) {
            (Rule::Omitted, _) => return None,
            (Rule::Shown, _) => self.shown(value),
            (Rule::WithLabels, _) => Self { sees_labels: true }.shown(value),
            (Rule::Whole, _) => value.clone(),
            (Rule::Masked, Value::String(text)) => Value::String(mask(text).to_owned()),
            (Rule::WithoutOutput, Value::String(_)) => {
                Value::String(without_output(parent.transcode_to().ok()?))
            }
            (Rule::Record, Value::Bytes(record)) => {
                Value::Bytes(self.encoded(message_named("Record").ok()?, record).ok()?.into())
            }
            (Rule::ImageConfig, Value::Bytes(json)) => {
                Value::Bytes(image::config(self, json).into())
            }
            (_, Value::List(items)) => {
                let items: Vec<&str> = items.iter().map(Value::as_str).collect::<Option<_>>()?;
                Value::List(words(rule, &items)?.into_iter().map(Value::String).collect())
            }
            (_, Value::Map(pairs)) => Value::Map(self.pairs(rule, pairs)?),
            _ => return None,
        })
    }

    fn shown(self, value: &Value) -> Value {
        match value {
            Value::Message(message) => Value::Message(self.message(message)),
            Value::List(items) => Value::List(items.iter().map(|it| self.shown(it)).collect()),
            Value::Map(pairs) => {
                Value::Map(pairs.iter().map(|(key, it)| (key.clone(), self.shown(it))).collect())
            }
            scalar => scalar.clone(),
        }
    }

    fn pairs(self, rule: Rule, pairs: &HashMap<MapKey, Value>) -> Option<HashMap<MapKey, Value>> {
        let mut visible = HashMap::new();
        for (key, value) in pairs {
            let value = self.value_of(rule, key.as_str()?, value.as_str()?);
            visible.insert(key.clone(), Value::String(value.to_owned()));
        }
        Some(visible)
    }

    /// The value of one key in a map of texts.
    fn value_of<'a>(self, rule: Rule, key: &str, value: &'a str) -> &'a str {
        let is_listed = |entry| list::rule(entry, key) == Rule::Shown;
        let is_label = || is_listed("labels") || (self.sees_labels && !key.starts_with("swarm."));
        let is_shown = match rule {
            Rule::Labels => is_label(),
            Rule::Options => is_listed("options"),
            Rule::Attributes => is_listed("attributes") || is_label(),
            _ => false,
        };
        if is_shown { value } else { mask(value) }
    }
}

fn mask(text: &str) -> &'static str {
    if text.is_empty() { "" } else { HIDDEN }
}

/// Applies a rule to a list of texts; `None` if it is not a rule for lists.
fn words(rule: Rule, words: &[&str]) -> Option<Vec<String>> {
    // One placeholder for all words, because their number tells something too.
    let masked = |words: &[&str]| Vec::from_iter(words.first().map(|_| HIDDEN.to_owned()));
    Some(match (rule, words) {
        (Rule::Environment, _) => words.iter().copied().map(variable).collect(),
        (Rule::HealthTest, [kind @ ("NONE" | "CMD" | "CMD-SHELL"), command @ ..]) => {
            [vec![(*kind).to_owned()], masked(command)].concat()
        }
        (Rule::Masked | Rule::HealthTest, _) => masked(words),
        _ => return None,
    })
}

/// A slip such as `TOKEN: abc==` puts a variable's value into its name, so only a usual name is shown.
#[must_use]
pub fn is_variable_name(text: &str) -> bool {
    text.chars().all(|it| it.is_alphanumeric() || "_.-".contains(it))
}

fn variable(pair: &str) -> String {
    match pair.split_once('=') {
        Some((name, value)) if is_variable_name(name) => format!("{name}={}", mask(value)),
        None if is_variable_name(pair) => pair.to_owned(),
        _ => HIDDEN.to_owned(),
    }
}

/// The text of a problem quotes its fault, with what another program printed.
fn without_output(problem: v1::Problem) -> String {
    let v1::Problem { mut text, object, fault, .. } = problem;
    let Some(fault) = fault.map(Fault::from) else { return text };
    for output in fault.chain().map(|it| &it.output).filter(|it| !it.is_empty()) {
        let without = text.replace(&format!(": {output}"), "");
        if without == text {
            // The text has a shortened form of the output, so none of it is safe.
            return format!("{object}: {}", fault.without_output());
        }
        text = without;
    }
    text
}
