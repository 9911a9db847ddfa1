//! The output format, from `--format` or the user's `config.json`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::Value;

/// An output format.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Format {
    /// An empty text. As in Docker, the command prints its usual output.
    Empty,
    /// A table: the command's own columns, or those of a template.
    Table(Option<String>),
    /// One JSON object per row.
    Json,
    /// The command's block of `key: value` lines.
    Raw,
    /// A template for each row.
    Template(String),
}

impl Format {
    /// Parses the value of `--format`. Any unknown text is a template.
    pub(crate) fn parse(text: &str) -> Self {
        let text = text.replace("\\t", "\t").replace("\\n", "\n");
        match text.as_str() {
            "" => Self::Empty,
            "table" => Self::Table(None),
            "json" => Self::Json,
            "raw" => Self::Raw,
            _ => match text.strip_prefix("table") {
                Some(template) if template.starts_with([' ', '\t']) => {
                    Self::Table(Some(template.trim_start().to_owned()))
                }
                _ => Self::Template(text),
            },
        }
    }
}

/// Default formats from `config.json`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Defaults(BTreeMap<String, String>);

impl Defaults {
    /// Reads the user's settings. Returns no formats if the file is missing or unreadable.
    pub(crate) fn read() -> Self {
        let text = config_path().and_then(|path| std::fs::read_to_string(path).ok());
        text.map(|text| Self::parse(&text)).unwrap_or_default()
    }

    pub(crate) fn parse(text: &str) -> Self {
        let Ok(Value::Object(keys)) = serde_json::from_str(text) else { return Self::default() };
        let formats = keys.into_iter().filter_map(|(key, value)| match value {
            Value::String(format) if key.ends_with("Format") => Some((key, format)),
            _ => None,
        });
        Self(formats.collect())
    }

    pub(crate) fn get(&self, key: &str) -> Option<Format> {
        self.0.get(key).filter(|format| !format.is_empty()).map(|format| Format::parse(format))
    }
}

/// Returns the path of Docker's settings file.
pub(crate) fn config_path() -> Option<PathBuf> {
    let set = |key| std::env::var_os(key).filter(|value| !value.is_empty()).map(PathBuf::from);
    let directory = set("DOCKER_CONFIG").or_else(|| Some(set("HOME")?.join(".docker")))?;
    Some(directory.join("config.json"))
}
