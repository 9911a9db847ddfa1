//! Bounds for each text, list and spec, and the characters that a text may have.
//!
//! The check walks the protocol's description of the spec. So a new field gets the default bounds
//! automatically.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost::Message;
use prost_reflect::{DescriptorError, DescriptorPool, DynamicMessage, Value};
use swarm_proto::v1;

use super::size_error::{Excess, SizeError};

/// Bytes of one spec, without the data of a secret or config.
const MAX_SPEC: usize = 256 << 10;
/// Bytes of a text by default: `PATH_MAX`.
const MAX_TEXT: usize = 4096;
/// Bytes of an argument or variable: `MAX_ARG_STRLEN` of execve(2), without the final zero.
const MAX_ARGUMENT: usize = (128 << 10) - 1;
/// Bytes of the value of a label or option.
const MAX_VALUE: usize = 64 << 10;
/// Bytes of the labels and options of a volume. The volume of each slot has a copy.
const MAX_VOLUME: usize = 16 << 10;
/// Items of a list by default.
const MAX_ITEMS: usize = 1000;

/// The control characters of a text with several lines.
const LINES: &[&str] = &["\t", "\n", "\r\n"];

static SCHEMA: LazyLock<Result<DescriptorPool, DescriptorError>> =
    LazyLock::new(|| DescriptorPool::decode(swarm_proto::SPEC_DESCRIPTORS));

/// Maximum length of a list. Lists that cost time per task or node get a low limit. A port range counts as
/// one item per port.
fn max_items(field: &str) -> usize {
    match field {
        "preferences" => 32,
        "networks" | "aliases" | "constraints" | "platforms" | "generic" => 64,
        "mounts" | "depends_on" => 256,
        "env" | "args" => 4096,
        "ports" => 16_384,
        _ => MAX_ITEMS,
    }
}

/// Checks a message of the type `name`.
///
/// # Errors
///
/// Names the path of the field and its limit. It never has the value, which may be secret.
pub(crate) fn check(name: &str, message: &impl Message) -> Result<(), SizeError> {
    let bytes = message.encoded_len();
    if bytes > MAX_SPEC {
        return Err(SizeError::TooLarge { bytes, limit: MAX_SPEC });
    }
    let schema = SCHEMA.as_ref().map_err(|error| SizeError::Schema { why: error.to_string() })?;
    let descriptor = schema.get_message_by_name(name).ok_or(SizeError::UnknownSpec)?;
    let reflected = DynamicMessage::decode(descriptor, &*message.encode_to_vec())
        .map_err(|error| SizeError::Undecodable { why: error.to_string() })?;
    // The outermost message is in no field.
    check_value("", &Value::Message(reflected))
        .map_err(|found| SizeError::Field { field: found.path.join("."), excess: found.excess })
}

/// The bounds of a mount, for the labels of `volume update`.
pub(crate) fn check_volume_labels(labels: &BTreeMap<String, String>) -> Result<(), SizeError> {
    let volume = Some(v1::VolumeOptions { labels: labels.clone(), ..Default::default() });
    check("swarm.v1.Mount", &v1::Mount { volume, ..Default::default() })
}

/// Checks a value and everything in it. The name of its `field` selects the limits. The error has the path
/// below that field.
fn check_value(field: &str, value: &Value) -> Result<(), FieldExcess> {
    match value {
        // `fields` holds the parsed form of labels. Admission derives it again, so the input doesn't
        // matter.
        Value::Message(_) if field == "fields" => Ok(()),
        Value::Message(options) if field == "volume" && options.encoded_len() > MAX_VOLUME => {
            Err(Excess::VolumeBytes { limit: MAX_VOLUME }.into())
        }
        Value::Message(message) => message.fields().try_for_each(|(child, value)| {
            check_value(child.name(), value).map_err(|found| found.within(child.name()))
        }),
        Value::List(items) => {
            check_count(field, items.len())?;
            items.iter().try_for_each(|item| check_value(field, item))
        }
        Value::Map(entries) => {
            check_count(field, entries.len())?;
            entries.iter().try_for_each(|(key, value)| {
                check_text(key.as_str().unwrap_or_default(), MAX_TEXT, &[])?;
                // A map's values have no field name. "value" selects the limit for labels and options
                // below.
                check_value("value", value)
            })
        }
        Value::String(text) => {
            let checked = match field {
                "env" | "command" | "args" | "test" => check_text(text, MAX_ARGUMENT, LINES),
                "value" => check_text(text, MAX_VALUE, LINES),
                "aliases" => check_text(text, 255, &[]),
                _ => check_text(text, MAX_TEXT, &[]),
            };
            checked.map_err(FieldExcess::from)
        }
        _ => Ok(()),
    }
}

/// Checks the length of the list or map in this field.
pub(crate) fn check_count(field: &str, count: usize) -> Result<(), Excess> {
    let max = max_items(field);
    if count > max { Err(Excess::Items { count, limit: max }) } else { Ok(()) }
}

/// Refuses more than `max` bytes. Also refuses control characters outside the `allowed` sequences, because
/// Docker's clients print text unescaped.
fn check_text(text: &str, max: usize, allowed: &[&str]) -> Result<(), Excess> {
    if text.len() > max {
        return Err(Excess::TextBytes { bytes: text.len(), limit: max });
    }
    for (at, character) in text.char_indices() {
        if character.is_control()
            && !allowed.iter().any(|sequence| text[at..].starts_with(sequence))
        {
            return Err(Excess::ControlCharacter { character });
        }
    }
    Ok(())
}

/// An excess, and the fields that lead to it, outermost first.
struct FieldExcess {
    path: Vec<String>,
    excess: Excess,
}

impl FieldExcess {
    fn within(mut self, field: &str) -> Self {
        self.path.insert(0, field.to_owned());
        self
    }
}

impl From<Excess> for FieldExcess {
    fn from(excess: Excess) -> Self {
        Self { path: Vec::new(), excess }
    }
}
