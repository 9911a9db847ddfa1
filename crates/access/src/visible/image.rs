//! Applies the list to the JSON configuration of an image.

use serde_json::{Map, Value};

use super::list::{self, Rule};
use super::{Reader, words};

/// The visible part of the document. It is an empty object if the document is not valid.
pub(super) fn config(reader: Reader, document: &[u8]) -> Vec<u8> {
    let members: Map<String, Value> = serde_json::from_slice(document).unwrap_or_default();
    object(reader, "image", &members).to_string().into_bytes()
}

fn object(reader: Reader, entry: &str, members: &Map<String, Value>) -> Value {
    let visible = members.iter().filter_map(|(name, value)| {
        let rule = list::rule(entry, name);
        let value = match (rule, value) {
            (Rule::Shown, _) => value.clone(),
            (Rule::Object, Value::Object(inner)) => {
                object(reader, &format!("{entry}.{name}"), inner)
            }
            (Rule::Labels, Value::Object(pairs)) => labels(reader, pairs),
            (_, Value::Array(items)) => {
                let items: Vec<&str> = items.iter().map(Value::as_str).collect::<Option<_>>()?;
                Value::from(words(rule, &items)?)
            }
            _ => return None,
        };
        Some((name.clone(), value))
    });
    Value::Object(visible.collect())
}

fn labels(reader: Reader, pairs: &Map<String, Value>) -> Value {
    let visible = pairs.iter().filter_map(|(key, value)| {
        Some((key.clone(), Value::from(reader.value_of(Rule::Labels, key, value.as_str()?))))
    });
    Value::Object(visible.collect())
}
