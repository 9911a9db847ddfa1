//! Decodes JSON as Go's `encoding/json` does: keys match in any case, and `null` is a zero value.
//!
//! An error names the field as the request spelled it.

use std::cell::RefCell;
use std::fmt::Display;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{self, DeserializeOwned, Expected, IntoDeserializer, Unexpected, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::Value;

use crate::read::ReadError;

/// Decodes a body. Unknown fields are ignored.
pub fn decode<T: DeserializeOwned>(value: &Value) -> Result<T, ReadError> {
    decode_noting_unknown(value).map(|(decoded, _)| decoded)
}

/// As [`decode`]. Also returns the unknown fields, such as `HostConfig.Memroy`.
pub(crate) fn decode_noting_unknown<T: DeserializeOwned>(
    value: &Value,
) -> Result<(T, Vec<String>), ReadError> {
    let unknown = RefCell::default();
    let decoded = T::deserialize(Field { value, path: String::new(), unknown: &unknown })?;
    Ok((decoded, unknown.take()))
}

/// A value of the body, and the keys that lead to it.
struct Field<'a> {
    value: &'a Value,
    path: String,
    unknown: &'a RefCell<Vec<String>>,
}

impl<'a> Field<'a> {
    fn child(&self, key: &str, value: &'a Value) -> Self {
        let dot = if self.path.is_empty() || key.is_empty() { "" } else { "." };
        Self { value, path: format!("{}{dot}{key}", self.path), unknown: self.unknown }
    }

    /// Names this field in an error that names none yet.
    fn locate(&self, error: ReadError) -> ReadError {
        match error {
            ReadError::Invalid { field, expected } if field.is_empty() => {
                let field = if self.path.is_empty() { "the body" } else { &self.path };
                ReadError::Invalid { field: field.to_owned(), expected }
            }
            located => located,
        }
    }

    /// Decodes `null` as `zero`.
    fn or_zero<V: Visitor<'a>>(self, zero: Value, visitor: V) -> Result<V::Value, ReadError> {
        match self.value {
            Value::Null => {
                zero.deserialize_any(visitor).map_err(|error| self.locate(de::Error::custom(error)))
            }
            _ => self.deserialize_any(visitor),
        }
    }
}

impl<'a> Deserializer<'a> for Field<'a> {
    type Error = ReadError;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, ReadError> {
        let decoded = match self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(flag) => visitor.visit_bool(*flag),
            Value::Number(number) => match (number.as_i64(), number.as_u64()) {
                (Some(whole), _) => visitor.visit_i64(whole),
                (None, Some(whole)) => visitor.visit_u64(whole),
                (None, None) => visitor.visit_f64(number.as_f64().unwrap_or_default()),
            },
            Value::String(text) => visitor.visit_str(text),
            Value::Array(items) => {
                visitor.visit_seq(SeqDeserializer::new(items.iter().map(|it| self.child("", it))))
            }
            Value::Object(fields) => {
                let fields =
                    fields.iter().map(|(key, value)| (key.as_str(), self.child(key, value)));
                visitor.visit_map(MapDeserializer::new(fields))
            }
        };
        decoded.map_err(|error| self.locate(error))
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        if !self.value.is_object() && !self.value.is_null() {
            return Err(self.locate(de::Error::custom("an object")));
        }
        let mut known: Vec<(&str, Self)> = Vec::new();
        for (key, value) in self.value.as_object().into_iter().flatten() {
            let field = self.child(key, value);
            match names.iter().find(|name| name.eq_ignore_ascii_case(key)) {
                None => self.unknown.borrow_mut().push(field.path),
                Some(_) if value.is_null() => {}
                Some(name) => {
                    known.retain(|(other, _)| other != name);
                    known.push((name, field));
                }
            }
        }
        visitor
            .visit_map(MapDeserializer::new(known.into_iter()))
            .map_err(|error| self.locate(error))
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, ReadError> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_string<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, ReadError> {
        self.or_zero("".into(), visitor)
    }

    fn deserialize_seq<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, ReadError> {
        self.or_zero(Value::Array(Vec::new()), visitor)
    }

    forward_to_deserialize_any! {
        <W: Visitor<'a>>
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str bytes byte_buf unit unit_struct
        newtype_struct tuple tuple_struct map enum identifier ignored_any
    }
}

impl<'a> IntoDeserializer<'a, ReadError> for Field<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// These errors leave out the value, which may be secret.
impl de::Error for ReadError {
    fn custom<T: Display>(expected: T) -> Self {
        Self::Invalid { field: String::new(), expected: expected.to_string() }
    }

    fn invalid_type(_: Unexpected<'_>, expected: &dyn Expected) -> Self {
        // serde names the types of Rust.
        match expected.to_string().as_str() {
            "a sequence" => Self::custom("an array"),
            "f64" => Self::custom("a number"),
            "a map" => Self::custom("an object"),
            "i64" | "u8" | "u16" | "u32" | "u64" => Self::custom("an integer in range"),
            other => Self::custom(other),
        }
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_type(found, expected)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::{Config, Create};
    use super::*;

    #[test]
    fn keys_match_in_any_case_and_null_is_zero() {
        let body = json!({ "image": "web", "ENV": [null], "Tty": null, "Labels": { "Case": null }, "Imgae": 1 });

        let (config, unknown) = decode_noting_unknown::<Config>(&body).unwrap();

        assert_eq!(
            (config.image.as_str(), config.env, config.tty),
            ("web", vec![String::new()], false)
        );
        assert_eq!(config.labels["Case"], "");
        assert_eq!(unknown, ["Imgae"]);
    }

    #[test]
    fn error_names_the_field_as_it_was_written() {
        for (body, field) in [
            (json!({ "hostconfig": { "memory": "1g" } }), "hostconfig.memory"),
            (json!({ "HostConfig": { "Ulimits": [{ "Soft": [] }] } }), "HostConfig.Ulimits.Soft"),
            (json!({ "HostConfig": [] }), "HostConfig"),
            (json!([]), "the body"),
        ] {
            let error = decode::<Create>(&body).unwrap_err().to_string();
            assert!(error.contains(&format!(": {field}: expected")), "{error}");
        }
    }
}
