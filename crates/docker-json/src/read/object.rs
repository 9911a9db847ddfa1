//! Reads JSON objects as Go's decoder does: keys match in any case, `null` counts as absent, and
//! unknown keys are ignored.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};
use swarm_types::text::grammar::InvalidValue;

/// A field that cannot be read. Names the field as Docker's API does.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReadError {
    /// The value has another type, or is out of range.
    #[error("invalid request body: {field}: expected {expected}")]
    Invalid {
        /// The field with those around it, such as `TaskTemplate.ContainerSpec.Env`.
        field: String,
        /// The expected type or range.
        expected: String,
    },
    /// The value has the right type, and breaks a rule. The text is Docker's.
    #[error(transparent)]
    Refused(#[from] InvalidValue),
    /// Docker has the field, this version does not serve it.
    #[error("not supported yet: {field}{hint}")]
    Unsupported {
        /// The field with those around it.
        field: String,
        /// Advice for the user, in parentheses; may be empty.
        hint: &'static str,
    },
}

type Result<T> = std::result::Result<T, ReadError>;

/// An object of a request. An absent one has no fields.
#[derive(Clone, Debug, Default)]
pub struct Object<'a> {
    fields: Option<&'a Map<String, Value>>,
    path: String,
}

impl<'a> Object<'a> {
    /// The whole body of a request; an empty body is an empty object.
    ///
    /// # Errors
    ///
    /// [`ReadError::Invalid`] for any other JSON value.
    pub fn root(value: &'a Value) -> Result<Self> {
        match value {
            Value::Null => Ok(Self::default()),
            Value::Object(fields) => Ok(Self { fields: Some(fields), path: String::new() }),
            _ => Err(invalid("the body", "an object")),
        }
    }

    /// As [`Self::root`], for the part of a body at `path`.
    pub fn at(value: &'a Value, path: &str) -> Result<Self> {
        let root = Self::root(value).map_err(|_| invalid(path, "an object"))?;
        Ok(Self { path: path.to_owned(), ..root })
    }

    /// Whether the request had the object.
    pub(crate) fn is_there(&self) -> bool {
        self.fields.is_some()
    }

    fn value(&self, key: &str) -> Option<&'a Value> {
        let fields = self.fields?;
        let folded = || fields.iter().find(|(it, _)| it.eq_ignore_ascii_case(key));
        let value = fields.get(key).or_else(|| folded().map(|(_, value)| value));
        value.filter(|value| !value.is_null())
    }

    fn field(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    pub fn invalid(&self, key: &str, expected: impl Into<String>) -> ReadError {
        invalid(&self.field(key), expected)
    }

    fn read<T>(
        &self,
        key: &str,
        expected: &str,
        read: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>> {
        let Some(value) = self.value(key) else { return Ok(None) };
        read(value).map(Some).ok_or_else(|| self.invalid(key, expected))
    }

    /// Refuses a field that Docker has and that asks for something here.
    pub fn refuse(&self, key: &str, hint: &'static str) -> Result<()> {
        let asks = match self.value(key) {
            None | Some(Value::Bool(false)) => false,
            Some(Value::String(text)) => !text.is_empty(),
            Some(Value::Array(items)) => !items.is_empty(),
            Some(Value::Object(fields)) => !fields.is_empty(),
            Some(Value::Number(number)) => number.as_f64() != Some(0.0),
            Some(_) => true,
        };
        if asks { Err(self.unsupported(key, hint)) } else { Ok(()) }
    }

    pub fn unsupported(&self, key: &str, hint: &'static str) -> ReadError {
        ReadError::Unsupported { field: self.field(key), hint }
    }

    pub fn text(&self, key: &str) -> Result<String> {
        let text = self.read(key, "a string", Value::as_str)?;
        Ok(text.unwrap_or_default().to_owned())
    }

    pub fn flag(&self, key: &str) -> Result<bool> {
        Ok(self.some_flag(key)?.unwrap_or_default())
    }

    pub(crate) fn some_flag(&self, key: &str) -> Result<Option<bool>> {
        self.read(key, "true or false", Value::as_bool)
    }

    /// An integer that fits; `None` when it is absent.
    pub(crate) fn some_integer<T: TryFrom<i128>>(&self, key: &str) -> Result<Option<T>> {
        let whole = |value: &Value| {
            let whole = value.as_i64().map(i128::from).or_else(|| value.as_u64().map(i128::from));
            whole.and_then(|whole| T::try_from(whole).ok())
        };
        self.read(key, "an integer in range", whole)
    }

    pub fn integer<T: TryFrom<i128> + Default>(&self, key: &str) -> Result<T> {
        Ok(self.some_integer(key)?.unwrap_or_default())
    }

    /// Integers that fit, such as the size of a terminal.
    pub fn integers<T: TryFrom<u64>>(&self, key: &str) -> Result<Vec<T>> {
        let one = |value: &Value| T::try_from(value.as_u64()?).ok();
        let all = |value: &Value| value.as_array()?.iter().map(one).collect();
        Ok(self.read(key, "an array of integers in range", all)?.unwrap_or_default())
    }

    pub(crate) fn some_float(&self, key: &str) -> Result<Option<f64>> {
        self.read(key, "a number", Value::as_f64)
    }

    /// A duration in nanoseconds; `None` when it is absent.
    pub(crate) fn some_duration(&self, key: &str) -> Result<Option<Duration>> {
        let nanos = |value: &Value| value.as_u64().map(Duration::from_nanos);
        self.read(key, "nanoseconds, not negative", nanos)
    }

    pub(crate) fn duration(&self, key: &str) -> Result<Duration> {
        Ok(self.some_duration(key)?.unwrap_or_default())
    }

    /// Bytes, in base64.
    pub fn bytes(&self, key: &str) -> Result<Vec<u8>> {
        let decode = |value: &Value| STANDARD.decode(value.as_str()?).ok();
        Ok(self.read(key, "base64", decode)?.unwrap_or_default())
    }

    pub fn texts(&self, key: &str) -> Result<Vec<String>> {
        Ok(self.read(key, "an array of strings", texts)?.unwrap_or_default())
    }

    pub(crate) fn text_lists(&self, key: &str) -> Result<Vec<Vec<String>>> {
        let lists = |value: &Value| value.as_array()?.iter().map(texts).collect();
        Ok(self.read(key, "an array of arrays of strings", lists)?.unwrap_or_default())
    }

    /// A map of strings, such as labels. Its keys are taken as they are.
    pub fn map(&self, key: &str) -> Result<BTreeMap<String, String>> {
        let pair = |(key, value): (&String, &Value)| {
            let value = if value.is_null() { "" } else { value.as_str()? };
            Some((key.clone(), value.to_owned()))
        };
        let map = |value: &'a Value| value.as_object()?.iter().map(pair).collect();
        Ok(self.read(key, "an object of strings", map)?.unwrap_or_default())
    }

    /// The object under a key; one without fields when it is absent.
    pub fn object(&self, key: &str) -> Result<Self> {
        let fields = self.read(key, "an object", Value::as_object)?;
        Ok(Self { fields, path: self.field(key) })
    }

    /// The object under a key; `None` when it is absent.
    pub(crate) fn some_object(&self, key: &str) -> Result<Option<Self>> {
        let object = self.object(key)?;
        Ok(object.is_there().then_some(object))
    }

    pub fn objects(&self, key: &str) -> Result<Vec<Self>> {
        let path = self.field(key);
        let one =
            |value: &'a Value| Some(Self { fields: Some(value.as_object()?), path: path.clone() });
        let objects = |value: &'a Value| value.as_array()?.iter().map(one).collect();
        Ok(self.read(key, "an array of objects", objects)?.unwrap_or_default())
    }

    /// One of the words that `name` gives to `all`; `None` when it is absent or empty.
    pub fn word<T: Copy>(
        &self,
        key: &str,
        all: &[T],
        name: impl Fn(T) -> &'static str,
    ) -> Result<Option<T>> {
        let text = self.text(key)?;
        if text.is_empty() {
            return Ok(None);
        }
        let known = all.iter().find(|it| name(**it) == text);
        known.copied().map(Some).ok_or_else(|| {
            let words: Vec<&str> = all.iter().map(|it| name(*it)).collect();
            self.invalid(key, format!("one of {}, not {text:?}", words.join(", ")))
        })
    }
}

fn texts(value: &Value) -> Option<Vec<String>> {
    let one = |value: &Value| match value {
        Value::Null => Some(String::new()),
        other => other.as_str().map(str::to_owned),
    };
    value.as_array()?.iter().map(one).collect()
}

fn invalid(field: &str, expected: impl Into<String>) -> ReadError {
    ReadError::Invalid { field: field.to_owned(), expected: expected.into() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_match_in_any_case_and_null_counts_as_absent() {
        let body = json!({ "image": "web", "Env": null, "Labels": { "Case": "Kept" }, "N": 7 });
        let body = Object::root(&body).unwrap();

        assert_eq!(body.text("Image").unwrap(), "web");
        assert_eq!(body.texts("Env").unwrap(), Vec::<String>::new());
        assert_eq!(body.map("Labels").unwrap()["Case"], "Kept");
        assert_eq!(body.integer::<u16>("N").unwrap(), 7);
        assert!(!body.object("Resources").unwrap().is_there());
    }

    #[test]
    fn a_field_of_another_type_is_named_with_those_around_it() {
        let body = json!({ "TaskTemplate": { "ForceUpdate": -1, "Networks": [{ "Target": 3 }] } });
        let task = Object::root(&body).unwrap().object("TaskTemplate").unwrap();

        let refusal = task.integer::<u64>("ForceUpdate").unwrap_err().to_string();
        assert!(refusal.contains("TaskTemplate.ForceUpdate"), "{refusal}");
        let networks = task.objects("Networks").unwrap();
        let refusal = networks[0].text("Target").unwrap_err().to_string();
        assert!(refusal.contains("TaskTemplate.Networks.Target"), "{refusal}");
        assert!(Object::root(&json!([])).is_err());
    }

    #[test]
    fn only_fields_that_ask_for_something_are_refused() {
        let body = json!({ "A": "", "B": [], "C": {}, "D": false, "E": 0, "F": "x" });
        let body = Object::root(&body).unwrap();

        for key in ["A", "B", "C", "D", "E", "G"] {
            assert_eq!(body.refuse(key, ""), Ok(()));
        }
        assert!(body.refuse("F", "").unwrap_err().to_string().contains("not supported yet: F"));
    }
}
