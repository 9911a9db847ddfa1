//! Prints lists of rows as a table, JSON, ids or through a template.
//!
//! As in Docker, a table is a template too. Its header is the same template, applied to the names
//! of the columns.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use swarm_template::{Functions, Template};
use swarm_types::text::printable;

use super::columns::align;
use super::format::Format;

/// How one command's rows are shown.
#[derive(Debug)]
pub(crate) struct ListKind {
    /// Template of the table's rows. Tabs separate the cells.
    pub(crate) table: &'static str,
    /// All fields that the table can show, with their headers.
    pub(crate) headers: &'static [(&'static str, &'static str)],
    /// Key and template of each line in the format `raw`.
    pub(crate) raw: &'static [(&'static str, &'static str)],
    /// Template of the line that `--quiet` prints.
    pub(crate) quiet: &'static str,
    /// Key of the command's default format in `config.json`.
    pub(crate) config_key: &'static str,
}

/// Rows of one kind.
#[derive(Debug)]
pub(crate) struct List {
    kind: &'static ListKind,
    /// Template of the default table's rows.
    columns: String,
    rows: Vec<Row>,
}

/// A row: its fields, and the labels for `{{.Label "key"}}`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Row {
    fields: Map<String, Value>,
    /// Fields that have another value in tables.
    in_tables: Map<String, Value>,
    labels: BTreeMap<String, String>,
}

impl Row {
    /// Creates a row with these text fields.
    pub(crate) fn new(fields: impl IntoIterator<Item = (&'static str, String)>) -> Self {
        let fields = fields.into_iter().map(|(key, value)| (key.to_owned(), value.into()));
        Self { fields: fields.collect(), ..Self::default() }
    }

    /// Sets a field that is not text.
    pub(crate) fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.fields.insert(key.to_owned(), value.into());
        self
    }

    /// Sets another value of a field for tables.
    pub(crate) fn in_tables(mut self, key: &str, value: String) -> Self {
        self.in_tables.insert(key.to_owned(), value.into());
        self
    }

    /// Sets the labels and the field `Labels`.
    pub(crate) fn labels(mut self, labels: &BTreeMap<String, String>) -> Self {
        let text: Vec<String> =
            labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        self.labels.clone_from(labels);
        self.with("Labels", text.join(","))
    }

    /// Applies a template to the row.
    pub(crate) fn render(&self, template: &Template) -> anyhow::Result<String> {
        self.rendered(self.fields.clone(), template)
    }

    fn render_in_table(&self, template: &Template) -> anyhow::Result<String> {
        let mut fields = self.fields.clone();
        fields.extend(self.in_tables.clone());
        self.rendered(fields, template)
    }

    fn rendered(&self, fields: Map<String, Value>, template: &Template) -> anyhow::Result<String> {
        let text = super::escape::render(template, &Value::Object(fields), &self.functions());
        text.map_err(|error| anyhow::anyhow!(super::bad_template(&error)))
    }

    fn functions(&self) -> Functions<'_> {
        Functions::formats().with_method("Label", |of, args| {
            let key = args.first()?.as_str()?;
            let found = self.labels.get(key).map(|it| printable(it)).unwrap_or_default();
            of.is_object().then(|| Ok(found.into()))
        })
    }
}

impl From<Row> for Value {
    fn from(row: Row) -> Self {
        Self::Object(row.fields)
    }
}

impl List {
    pub(crate) fn new(kind: &'static ListKind, rows: Vec<Row>) -> Self {
        Self { kind, columns: kind.table.to_owned(), rows }
    }

    /// Appends to the default table each of these fields that isn't `blank` in all rows.
    pub(crate) fn with_optional_columns(mut self, fields: &[&str], blank: &str) -> Self {
        for &field in fields {
            let mut values = self.rows.iter().filter_map(|row| row.fields.get(field));
            if values.any(|value| value.as_str() != Some(blank)) {
                self.columns.extend(["\t{{.", field, "}}"]);
            }
        }
        self
    }

    pub(crate) const fn kind(&self) -> &'static ListKind {
        self.kind
    }

    /// Returns the whole output. Every line ends with a line break.
    pub(crate) fn render(&self, format: &Format, quiet: bool) -> anyhow::Result<String> {
        match format {
            Format::Empty => self.render(&Format::Table(None), quiet),
            Format::Table(_) if quiet => self.each(self.kind.quiet),
            Format::Table(template) => self.table(template.as_deref().unwrap_or(&self.columns)),
            Format::Json => self.each("{{json .}}"),
            Format::Raw if quiet => self.each(&format!("id: {}", self.kind.quiet)),
            Format::Raw => {
                let lines = self.kind.raw.iter().map(|(key, field)| format!("{key}: {field}\n"));
                self.each(&lines.collect::<String>())
            }
            Format::Template(template) => self.each(template),
        }
    }

    fn each(&self, template: &str) -> anyhow::Result<String> {
        let template = parse(template)?;
        let lines = self.rows.iter().map(|row| Ok(row.render(&template)? + "\n"));
        lines.collect()
    }

    fn table(&self, template: &str) -> anyhow::Result<String> {
        let template = parse(template)?;
        let header = header(self.kind, &template)?;
        let rows = self.rows.iter().map(|row| row.render_in_table(&template));
        let lines: Result<Vec<String>, _> = std::iter::once(Ok(header)).chain(rows).collect();
        Ok(align(&lines?))
    }
}

/// Parses a template for rows.
pub(super) fn parse(text: &str) -> anyhow::Result<Template> {
    Template::parse(text).map_err(|error| anyhow::anyhow!(super::bad_template(&error)))
}

/// Applies the template to the names of the columns. Functions in it leave them unchanged.
fn header(kind: &ListKind, template: &Template) -> anyhow::Result<String> {
    let names: Map<String, Value> = kind
        .headers
        .iter()
        .map(|(field, header)| ((*field).to_owned(), (*header).into()))
        .collect();
    let mut functions = Functions::formats().lenient();
    for name in ["json", "lower", "upper", "title", "join", "split", "truncate"] {
        functions = functions.with(name, |args| Ok(args.first().cloned().unwrap_or_default()));
    }
    let functions = functions.with_method("Label", |_, args| {
        let key = args.first()?.as_str()?;
        let last = key.rsplit('.').next().unwrap_or(key);
        Some(Ok(last.replace(['-', '_'], " ").into()))
    });
    Ok(template.render(&Value::Object(names), &functions)?)
}
