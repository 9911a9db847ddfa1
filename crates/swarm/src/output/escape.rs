//! Escapes the control characters that a template takes from its data, and keeps the template's own.

use serde_json::Value;
use swarm_template::{Functions, RenderError, Template, UNSET};
use swarm_types::text::printable;

pub(super) fn render(
    template: &Template,
    data: &Value,
    functions: &Functions<'_>,
) -> Result<String, RenderError> {
    let raw = template.render(data, functions)?;
    let text = printable(&raw);
    if text == raw {
        return Ok(text);
    }
    // `json` escapes escaped data again. So only a template with control characters gets such data.
    let styled = template.render(&escaped(data), functions).ok();
    Ok(styled.filter(|it| printable(it) != *it).unwrap_or(text))
}

fn escaped(value: &Value) -> Value {
    let name = |key: &str| if key == UNSET { key.to_owned() } else { printable(key) };
    match value {
        Value::String(text) => Value::String(printable(text)),
        Value::Array(items) => Value::Array(items.iter().map(escaped).collect()),
        Value::Object(fields) => {
            Value::Object(fields.iter().map(|(key, it)| (name(key), escaped(it))).collect())
        }
        other => other.clone(),
    }
}
