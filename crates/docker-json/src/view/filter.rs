//! `KEY=VALUE` filters: values of one key are alternatives, different keys must all hold.

use std::collections::BTreeMap;

use swarm_types::Timestamp;

use super::moment;
use super::patterns::Patterns;

/// A filter that a list refuses.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum FilterError {
    /// The list has no such key.
    #[error("invalid filter '{key}': this list has {known}")]
    UnknownKey {
        /// The key that was given.
        key: String,
        /// The keys that the list has, separated by commas.
        known: String,
    },
    /// The key takes other values.
    #[error("invalid filter '{key}={value}': {expected}")]
    InvalidValue {
        /// The key that was given.
        key: String,
        /// The value that was given.
        value: String,
        /// The values that the key takes.
        expected: String,
    },
}

/// Filters of keys that the list knows.
#[derive(Clone, Debug, Default)]
pub struct Filters(BTreeMap<String, Vec<String>>);

impl Filters {
    /// The filters of a list that has these keys.
    ///
    /// # Errors
    ///
    /// [`FilterError::UnknownKey`] for any other key.
    pub fn new(
        given: impl IntoIterator<Item = (String, String)>,
        keys: &[&str],
    ) -> Result<Self, FilterError> {
        let mut filters = BTreeMap::<String, Vec<String>>::new();
        for (key, value) in given {
            if !keys.contains(&key.as_str()) {
                return Err(FilterError::UnknownKey { key, known: keys.join(", ") });
            }
            filters.entry(key).or_default().push(value);
        }
        Ok(Self(filters))
    }

    /// Whether no filter of that key is given, or one of them holds.
    pub fn any(&self, key: &str, holds: impl Fn(&str) -> bool) -> bool {
        self.0.get(key).is_none_or(|values| values.iter().any(|value| holds(value)))
    }

    /// The values of a key as regular expressions.
    ///
    /// # Errors
    ///
    /// [`FilterError::InvalidValue`] for an expression that needs too much memory.
    pub fn expressions(&self, key: &str) -> Result<Patterns, FilterError> {
        let patterns = Patterns::expressions(&self.values(key).collect::<Vec<_>>());
        patterns.map_err(|value| invalid(key, value, "the expression is too large".to_owned()))
    }

    /// The values of a key as globs.
    ///
    /// # Errors
    ///
    /// [`FilterError::InvalidValue`] for a malformed one.
    pub fn globs(&self, key: &str) -> Result<Patterns, FilterError> {
        let patterns = Patterns::globs(&self.values(key).collect::<Vec<_>>());
        patterns.map_err(|value| invalid(key, value, "syntax error in pattern".to_owned()))
    }

    /// The values of a key, each as `read` understands it.
    ///
    /// # Errors
    ///
    /// [`FilterError::InvalidValue`], which names `expected`, if `read` returns `None`.
    pub fn parsed<T>(
        &self,
        key: &str,
        expected: &str,
        read: impl Fn(&str) -> Option<T>,
    ) -> Result<Vec<T>, FilterError> {
        let one = |value| read(value).ok_or_else(|| invalid(key, value, expected.to_owned()));
        self.values(key).map(one).collect()
    }

    /// As [`Self::any`], for values that must be one of these words.
    ///
    /// # Errors
    ///
    /// [`FilterError::InvalidValue`] for any other word.
    pub fn word(&self, key: &str, is: &str, words: &[&str]) -> Result<bool, FilterError> {
        if let Some(value) = self.values(key).find(|value| !words.contains(value)) {
            return Err(invalid(key, value, format!("one of {}", words.join(", "))));
        }
        Ok(self.any(key, |value| value == is))
    }

    /// The values given for a key.
    pub fn values(&self, key: &str) -> impl Iterator<Item = &str> {
        self.0.get(key).into_iter().flatten().map(String::as_str)
    }

    /// The truth value given for a key, in Go's words.
    ///
    /// # Errors
    ///
    /// [`FilterError::InvalidValue`] for anything else, and for both values together.
    pub fn flag(&self, key: &str) -> Result<Option<bool>, FilterError> {
        let mut flag = None;
        for value in self.values(key) {
            let is_on = match value {
                "1" | "t" | "T" | "true" | "TRUE" | "True" => true,
                "0" | "f" | "F" | "false" | "FALSE" | "False" => false,
                _ => return Err(invalid(key, &format!("[{value}]"), "true or false".to_owned())),
            };
            if flag.replace(is_on) == Some(!is_on) {
                return Err(invalid(key, value, "either true or false".to_owned()));
            }
        }
        Ok(flag)
    }

    /// The time given as `until`: a date, or an age relative to `now`.
    ///
    /// # Errors
    ///
    /// [`FilterError::InvalidValue`] for anything else, and for a second value.
    pub fn until(&self, now: Timestamp) -> Result<Option<Timestamp>, FilterError> {
        let mut until = None;
        for value in self.values("until") {
            let refuse = |expected| invalid("until", value, expected);
            if until.is_some() {
                return Err(refuse("more than one until filter specified".to_owned()));
            }
            until = Some(moment::parse(value).map_err(refuse)?.at(now));
        }
        Ok(until)
    }

    /// Whether Docker prunes an object with these labels. It keeps only objects that have all of `label!`.
    #[must_use]
    pub fn prunes(&self, labels: &BTreeMap<String, String>) -> bool {
        let is_excluded = self.0.contains_key("label!") && self.labels("label!", labels);
        self.labels("label", labels) && !is_excluded
    }

    /// Whether all labels asked for under `key` are there.
    #[must_use]
    pub fn labels(&self, key: &str, labels: &BTreeMap<String, String>) -> bool {
        self.values(key).all(|wanted| has(labels, wanted))
    }
}

fn invalid(key: &str, value: &str, expected: String) -> FilterError {
    FilterError::InvalidValue { key: key.to_owned(), value: value.to_owned(), expected }
}

fn has(labels: &BTreeMap<String, String>, wanted: &str) -> bool {
    match wanted.split_once('=') {
        Some((name, value)) => labels.get(name).is_some_and(|it| it == value),
        None => labels.contains_key(wanted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filters(given: &[(&str, &str)]) -> Filters {
        let given = given.iter().map(|(key, value)| ((*key).into(), (*value).into()));
        Filters::new(given, &["name", "label", "mode"]).unwrap()
    }

    #[test]
    fn values_of_a_key_are_alternatives_and_keys_are_not() {
        let filters = filters(&[("name", "a"), ("name", "b"), ("label", "x=1"), ("label", "y")]);
        let labels = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };

        assert!(filters.any("name", |value| value == "b"));
        assert!(!filters.any("name", |value| value == "c"));
        assert!(filters.any("mode", |_| false));
        assert!(filters.labels("label", &labels(&[("x", "1"), ("y", "")])));
        assert!(!filters.labels("label", &labels(&[("x", "2"), ("y", "")])));
    }

    #[test]
    fn a_prune_keeps_only_what_has_all_excluded_labels() {
        let given = ["a", "b"].map(|label| ("label!".to_owned(), label.to_owned()));
        let filters = Filters::new(given, &["label!"]).unwrap();
        let prunes = |keys: &[&str]| {
            filters.prunes(&keys.iter().map(|key| ((*key).to_owned(), String::new())).collect())
        };

        assert!(prunes(&[]) && prunes(&["a"]) && !prunes(&["a", "b"]));
    }

    #[test]
    fn until_is_one_time() {
        let until = |values: &[&str]| {
            let given = values.iter().map(|value| ("until".to_owned(), (*value).to_owned()));
            let until = Filters::new(given, &["until"]).unwrap().until(Timestamp(90_000_000_000));
            until.map_err(|error| error.to_string())
        };

        assert_eq!(until(&[]), Ok(None));
        assert_eq!(until(&["1m"]), Ok(Some(Timestamp(30_000_000_000))));
        assert_eq!(until(&["1970-01-01T00:00:10Z"]), Ok(Some(Timestamp(10_000_000_000))));
        assert!(until(&["soon"]).unwrap_err().starts_with("invalid filter 'until=soon': "));
        assert!(until(&["1m", "2m"]).is_err());
    }

    #[test]
    fn malformed_filters_are_refused() {
        let unknown = Filters::new([("nope".into(), "x".into())], &["name"]);
        assert!(unknown.unwrap_err().to_string().contains("nope"));
        assert!(filters(&[("mode", "x")]).flag("mode").is_err());
        assert_eq!(filters(&[("mode", "1")]).flag("mode").unwrap(), Some(true));
        assert!(filters(&[("mode", "x")]).word("mode", "global", &["global"]).is_err());
    }
}
