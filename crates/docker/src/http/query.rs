//! Parameters of a request's query, as Docker reads them.

use std::str::FromStr;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use serde_json::Value;
use swarm_client::TerminalSize;
use swarm_types::Timestamp;

use super::ApiError;
use crate::view::filter::Filters;

/// The parameters in the order they were given.
#[derive(Clone, Debug, Default)]
pub(crate) struct Query(Vec<(String, String)>);

impl<S: Sync> FromRequestParts<S> for Query {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        Ok(Self::parse(parts.uri.query().unwrap_or_default()))
    }
}

impl Query {
    pub(crate) fn parse(query: &str) -> Self {
        Self(form_urlencoded::parse(query.as_bytes()).into_owned().collect())
    }

    /// The first value of that name; empty when there is none.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.all(name).next().unwrap_or_default()
    }

    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// As Docker reads most switches: anything but these words is true.
    pub(crate) fn flag(&self, name: &str) -> bool {
        let value = self.text(name).trim().to_ascii_lowercase();
        !matches!(value.as_str(), "" | "0" | "no" | "false" | "none")
    }

    /// As [`Self::flag`], for switches that are on unless they are turned off.
    pub(crate) fn flag_or(&self, name: &str, default: bool) -> bool {
        if self.all(name).next().is_none() { default } else { self.flag(name) }
    }

    /// A switch that takes only Go's words for truth values.
    pub(crate) fn strict_flag(&self, name: &str) -> Result<bool, ApiError> {
        match self.text(name) {
            "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
            other => Err(ApiError::invalid(format!("invalid value for {name}: {other:?}"))),
        }
    }

    /// A number; `None` when it is absent or empty.
    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, ApiError> {
        let text = self.text(name);
        if text.is_empty() {
            return Ok(None);
        }
        let number = text.parse().map(Some);
        number.map_err(|_| ApiError::invalid(format!("invalid value for {name}: {text:?}")))
    }

    /// The parameters `h` and `w` of a resize.
    pub(crate) fn terminal_size(&self) -> Result<TerminalSize, ApiError> {
        let missing = || ApiError::invalid("the terminal size needs the parameters h and w");
        Ok(TerminalSize {
            rows: self.number("h")?.ok_or_else(missing)?,
            columns: self.number("w")?.ok_or_else(missing)?,
        })
    }

    /// Seconds since the epoch with up to nine decimals; `None` when it is absent or 0.
    pub(crate) fn moment(&self, name: &str) -> Result<Option<Timestamp>, ApiError> {
        let text = self.text(name);
        if matches!(text, "" | "0") {
            return Ok(None);
        }
        let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
        let nanos =
            if fraction.len() <= 9 { format!("{seconds}{fraction:0<9}") } else { String::new() };
        let nanos = nanos.parse().map(|nanos| Some(Timestamp(nanos)));
        nanos.map_err(|_| ApiError::invalid(format!("invalid value for {name}: {text:?}")))
    }

    /// `Version.Index` of the object as the caller read it.
    pub(crate) fn version(&self) -> Result<u64, ApiError> {
        let text = self.text("version");
        let version = text.parse();
        version.map_err(|_| ApiError::invalid(format!("invalid version {text:?}")))
    }

    /// The `filters`, of a list that has these keys: `{"key":{"value":true}}`, or with an array
    /// of values as old clients send it.
    pub(crate) fn filters(&self, keys: &[&str]) -> Result<Filters, ApiError> {
        Ok(Filters::new(self.filter_pairs()?, keys)?)
    }

    /// The keys and values of `filters`.
    pub(crate) fn filter_pairs(&self) -> Result<Vec<(String, String)>, ApiError> {
        let text = self.text("filters");
        if matches!(text, "" | "null") {
            return Ok(Vec::new());
        }
        let malformed = || ApiError::invalid(format!("invalid filter: {text}"));
        let parsed: Value = serde_json::from_str(text).map_err(|_| malformed())?;
        let mut pairs = Vec::new();
        for (key, values) in parsed.as_object().ok_or_else(malformed)? {
            match values {
                Value::Object(values) => {
                    // Docker also uses a value that is marked `false`.
                    pairs.extend(values.keys().map(|value| (key.clone(), value.clone())));
                }
                Value::Array(values) => {
                    for value in values {
                        let value = value.as_str().ok_or_else(malformed)?;
                        pairs.push((key.clone(), value.to_owned()));
                    }
                }
                Value::Null => {}
                _ => return Err(malformed()),
            }
        }
        Ok(pairs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switches_are_read_as_docker_reads_them() {
        let query = Query::parse("a=1&b=0&c=&d=yes&e=None&f=true");

        let on = ["a", "b", "c", "d", "e", "f", "g"].map(|name| query.flag(name));
        assert_eq!(on, [true, false, false, true, false, true, false]);
        assert!(query.flag_or("g", true) && !query.flag_or("b", true));
        assert!(query.strict_flag("f").unwrap() && query.strict_flag("d").is_err());
    }

    #[test]
    fn moments_are_seconds_with_decimals() {
        let query = Query::parse("a=1.5&b=7&c=0&d=soon&e=1.1234567891");

        assert_eq!(query.moment("a"), Ok(Some(Timestamp(1_500_000_000))));
        assert_eq!(query.moment("b"), Ok(Some(Timestamp(7_000_000_000))));
        assert_eq!((query.moment("c"), query.moment("f")), (Ok(None), Ok(None)));
        assert!(query.moment("d").is_err() && query.moment("e").is_err());
    }

    #[test]
    fn filters_come_in_two_encodings() {
        let filters = |json: &str| {
            let encoded: String = form_urlencoded::byte_serialize(json.as_bytes()).collect();
            Query::parse(&format!("filters={encoded}")).filters(&["name", "label"])
        };

        for both in [r#"{"name":{"web":true,"db":true}}"#, r#"{"name":["web","db"]}"#] {
            let filters = filters(both).unwrap();
            assert!(filters.any("name", |it| it == "web") && filters.any("name", |it| it == "db"));
        }
        for refused in ["[]", "{", r#"{"name":3}"#, r#"{"nope":{"x":true}}"#] {
            assert_eq!(filters(refused).unwrap_err().status.as_u16(), 400, "{refused}");
        }
    }
}
