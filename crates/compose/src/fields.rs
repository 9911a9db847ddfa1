//! Typed access to a parsed file. Each error carries the path of its value.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use swarm_types::text::grammar::{self, InvalidValue};

use crate::error::{Fault, Path};
use crate::model::{Extras, Period};

/// A value and its place.
#[derive(Clone, Debug)]
pub(crate) struct Item {
    pub(crate) path: Path,
    pub(crate) value: Value,
}

pub(crate) type Read<T> = Result<T, Fault>;

impl Item {
    pub(crate) fn wrong(&self, expected: &str) -> Fault {
        self.path.fault(format!("must be {expected}"))
    }

    pub(crate) fn fields(self) -> Read<Fields> {
        match self.value {
            Value::Object(map) => Ok(Fields { path: self.path, map, known: Vec::new() }),
            Value::Null => Ok(Fields { path: self.path, map: Map::new(), known: Vec::new() }),
            _ => Err(self.wrong("a mapping")),
        }
    }

    /// The entries of a mapping, by key.
    pub(crate) fn entries(self) -> Read<Vec<(String, Item)>> {
        let fields = self.fields()?;
        let path = fields.path;
        let entry = |(key, value): (String, Value)| {
            let item = Item { path: path.child(&key), value };
            (key, item)
        };
        Ok(fields.map.into_iter().map(entry).collect())
    }

    pub(crate) fn items(self) -> Read<Vec<Item>> {
        match self.value {
            Value::Array(list) => Ok(list
                .into_iter()
                .enumerate()
                .map(|(index, value)| Item { path: self.path.child(&index.to_string()), value })
                .collect()),
            _ => Err(self.wrong("a list")),
        }
    }

    /// Text; numbers and truth values are taken as they are written.
    pub(crate) fn text(self) -> Read<String> {
        match self.value {
            Value::String(text) => Ok(text),
            Value::Number(number) => Ok(format_number(&number)),
            Value::Bool(value) => Ok(value.to_string()),
            _ => Err(self.wrong("a string")),
        }
    }

    pub(crate) fn number<T: TryFrom<i64>>(self) -> Read<T> {
        let number = match &self.value {
            Value::Number(number) => number.as_i64(),
            Value::String(text) => text.trim().parse().ok(),
            _ => None,
        };
        number
            .and_then(|number| T::try_from(number).ok())
            .ok_or_else(|| self.wrong("a whole number in range"))
    }

    pub(crate) fn fraction(self) -> Read<f64> {
        let number = match &self.value {
            Value::Number(number) => number.as_f64(),
            Value::String(text) => text.trim().parse().ok(),
            _ => None,
        };
        number.filter(|it| it.is_finite()).ok_or_else(|| self.wrong("a number"))
    }

    pub(crate) fn truth(self) -> Read<bool> {
        let value = match &self.value {
            Value::Bool(value) => Some(*value),
            Value::String(text) => match text.to_lowercase().as_str() {
                "y" | "yes" | "true" | "on" => Some(true),
                "n" | "no" | "false" | "off" => Some(false),
                _ => None,
            },
            _ => None,
        };
        value.ok_or_else(|| self.wrong("true or false"))
    }

    /// A duration such as `1m30s`. Only 0 needs no unit.
    pub(crate) fn period(self) -> Read<Period> {
        self.parse(|text| {
            grammar::duration(text).map_err(|error| {
                let seconds = format!("{text}s");
                if text.parse::<f64>().is_ok() && grammar::duration(&seconds).is_ok() {
                    format!("a duration needs a unit: for seconds, write {seconds}").into()
                } else {
                    error
                }
            })
        })
        .map(Period)
    }

    /// Reads the text with one of the grammars of flags.
    pub(crate) fn parse<T>(self, grammar: impl Fn(&str) -> Result<T, InvalidValue>) -> Read<T> {
        let path = self.path.clone();
        grammar(&self.text()?).map_err(|error| path.fault(error.to_string()))
    }

    pub(crate) fn texts(self) -> Read<Vec<String>> {
        self.items()?.into_iter().map(Self::text).collect()
    }

    /// A text, or a list of them.
    pub(crate) fn one_or_many(self) -> Read<Vec<String>> {
        if self.value.is_array() { self.texts() } else { self.text().map(|text| vec![text]) }
    }

    /// A mapping, or a list of `KEY=VALUE` and `KEY`; `None` for a key without a value.
    pub(crate) fn pairs(self) -> Read<BTreeMap<String, Option<String>>> {
        let optional = |item: Item| match item.value {
            Value::Null => Ok(None),
            _ => item.text().map(Some),
        };
        if !self.value.is_array() {
            let entries = self.entries()?.into_iter();
            return entries.map(|(key, item)| Ok((key, optional(item)?))).collect();
        }
        let pair = |text: String| match text.split_once('=') {
            Some((key, value)) => (key.to_owned(), Some(value.to_owned())),
            None => (text, None),
        };
        Ok(self.texts()?.into_iter().map(pair).collect())
    }

    /// As [`Self::pairs`]; a key without a value gets an empty one.
    pub(crate) fn labels(self) -> Read<BTreeMap<String, String>> {
        let pairs = self.pairs()?.into_iter();
        Ok(pairs.map(|(key, value)| (key, value.unwrap_or_default())).collect())
    }
}

/// Formats a number as Go does: a whole number has no decimals.
fn format_number(number: &serde_json::Number) -> String {
    match number.as_f64() {
        Some(value) if number.is_f64() => value.to_string(),
        _ => number.to_string(),
    }
}

/// A mapping whose keys are taken one by one. [`Self::finish`] refuses what is left.
#[derive(Debug)]
pub(crate) struct Fields {
    pub(crate) path: Path,
    pub(crate) map: Map<String, Value>,
    known: Vec<&'static str>,
}

impl Fields {
    /// The value of a key; `None` when it is missing or null.
    pub(crate) fn take(&mut self, key: &'static str) -> Option<Item> {
        self.known.push(key);
        let value = self.map.remove(key).filter(|value| !value.is_null())?;
        Some(Item { path: self.path.child(key), value })
    }

    pub(crate) fn read<T: Default>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(Item) -> Read<T>,
    ) -> Read<T> {
        self.take(key).map_or_else(|| Ok(T::default()), read)
    }

    pub(crate) fn maybe<T>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(Item) -> Read<T>,
    ) -> Read<Option<T>> {
        self.take(key).map(read).transpose()
    }

    pub(crate) fn text(&mut self, key: &'static str) -> Read<String> {
        self.read(key, Item::text)
    }

    pub(crate) fn truth(&mut self, key: &'static str) -> Read<bool> {
        self.read(key, Item::truth)
    }

    /// Returns the extensions (`x-...`).
    ///
    /// # Errors
    ///
    /// For any other key that was not taken. The error suggests the most similar known key.
    pub(crate) fn finish(self) -> Read<Extras> {
        if let Some(key) = self.map.keys().find(|key| !key.starts_with("x-")) {
            let alike = self.known.iter().map(|known| (distance(key, known), *known)).min();
            let hint = match alike {
                Some((distance, known)) if distance <= 2 => format!("; did you mean {known}?"),
                _ => String::new(),
            };
            return Err(self.path.child(key).fault(format!("unknown key{hint}")));
        }
        Ok(self.map.into_iter().collect())
    }
}

/// Levenshtein distance.
fn distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().take(64).collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, left) in a.chars().take(64).enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], i + 1);
        for (j, right) in b.iter().enumerate() {
            let changed = diagonal + usize::from(left != *right);
            diagonal = row[j + 1];
            row[j + 1] = changed.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[b.len()]
}

#[cfg(test)]
mod tests {
    use crate::Dialect;
    use crate::tests::read_as;

    const DURATIONS: [&str; 11] = [
        "stop_grace_period",
        "healthcheck.interval",
        "healthcheck.timeout",
        "healthcheck.start_period",
        "healthcheck.start_interval",
        "deploy.update_config.delay",
        "deploy.update_config.monitor",
        "deploy.rollback_config.delay",
        "deploy.rollback_config.monitor",
        "deploy.restart_policy.delay",
        "deploy.restart_policy.window",
    ];

    /// Compose 5.5 and `docker stack` 28.2 refuse the same values, and also a 0 without quotes.
    #[test]
    fn duration_without_unit_is_refused_with_its_spelling() {
        let cases = [
            ("30", Some("30s")),
            ("'30'", Some("30s")),
            ("'${COUNT}'", Some("3s")),
            ("1.5", Some("1.5s")),
            ("0", None),
            ("'0'", None),
            ("500ms", None),
        ];
        for key in DURATIONS {
            for (value, spelling) in cases {
                let nest = |inner, key| format!("{{{key}: {inner}}}");
                let service = key.rsplit('.').fold(value.to_owned(), nest);
                let expected = spelling.map(|it| {
                    format!("services.a.{key}: a duration needs a unit: for seconds, write {it}")
                });
                for dialect in [Dialect::Compose, Dialect::Stack] {
                    let error = read_as(&format!("services: {{a: {service}}}"), dialect).err();

                    assert_eq!(error.map(|it| format!("{}: {}", it.path, it.reason)), expected);
                }
            }
        }
    }
}
