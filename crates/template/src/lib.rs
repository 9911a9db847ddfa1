//! The part of Go's `text/template` that users need for `--format` and for placeholders in a
//! service's spec.
//!
//! [`lex`] splits a text into tokens, [`parse`] builds a tree of them, [`eval`] applies the tree to
//! a JSON value, and [`functions`] contains the callable functions. Users write placeholders and
//! managers evaluate them. So there is no I/O, no template can cause a panic, and depth, work and
//! output are limited.
//!
//! Named templates (`define`, `template`, `block`) are refused. Callers choose the functions and
//! the meaning of missing fields with [`Functions`].

mod eval;
mod functions;
mod lex;
mod parse;
mod placeholders;
mod printf;
mod show;

use serde_json::Value;

pub use eval::Budget;
pub use functions::Functions;
pub use placeholders::{Expander, Placeholders};
pub use show::VisibleJson;

/// Key of the fields that an object has but does not show: omitted fields with their zero values,
/// and aliases. An object with this key is a structure: any field that is neither shown nor listed
/// here is an error. An object without it is a map. Templates never show the key.
pub const UNSET: &str = "\0unset";

/// Marks an object as a structure, see [`UNSET`]. The objects inside it stay as they are.
#[must_use]
pub fn structure(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.entry(UNSET).or_insert_with(|| serde_json::Map::new().into());
    }
    object
}

/// Longest text a template may make, in bytes.
pub const MAX_OUTPUT: usize = 1 << 20;

/// A template that was read and can be rendered any number of times.
#[derive(Clone, Debug)]
pub struct Template {
    nodes: Vec<parse::Node>,
}

/// Why a text is not a template.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("template: line {line}: {why}")]
pub struct ParseError {
    /// Where, counted from 1.
    pub line: usize,
    /// The error, for people.
    pub why: String,
}

/// Why a template could not be rendered over a value.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RenderError {
    /// The value has no such field; the template expects another shape.
    #[error("template: can't evaluate field {field} in {of}{}", there_are(known))]
    NoField {
        /// The field.
        field: String,
        /// The expected type, such as `a string`.
        of: &'static str,
        /// The fields of the object. Empty for other values.
        known: Vec<String>,
    },
    /// A function refused its arguments.
    #[error("template: error calling {function}: {why}")]
    Call {
        /// The function.
        function: String,
        /// The function's message, for people.
        why: String,
    },
    /// The value cannot be used like that: ranged over, or given arguments.
    #[error("template: {0}")]
    Misuse(String),
    /// More output than the [`Budget`] allows.
    #[error("template: the results are too long")]
    TooLong,
    /// More work than any template needs.
    #[error("template: it loops too often, or over too much")]
    TooMuch,
}

fn there_are(fields: &[String]) -> String {
    if fields.is_empty() { String::new() } else { format!(": there are {}", fields.join(", ")) }
}

impl Template {
    /// Reads a template.
    ///
    /// # Errors
    ///
    /// [`ParseError`] with the line, for a text that Go's engine would refuse, or that uses
    /// named templates.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        Ok(Self { nodes: parse::parse(text)? })
    }

    /// Writes the template's text with `data` as its dot.
    ///
    /// # Errors
    ///
    /// [`RenderError`] when the value does not have the shape the template expects.
    pub fn render(&self, data: &Value, functions: &Functions<'_>) -> Result<String, RenderError> {
        // Formats of the command line run on the user's own machine, so their limit is high.
        let mut budget = Budget { work: 16 * MAX_OUTPUT, output: MAX_OUTPUT };
        eval::render(&self.nodes, data, functions, &mut budget)
    }

    /// Returns the field chains that the template prints, in order, such as `Node.Name` for
    /// `{{.Node.Name}}`. The header of a table is made from them.
    #[must_use]
    pub fn fields(&self) -> Vec<String> {
        parse::fields(&self.nodes)
    }
}

#[cfg(test)]
mod tests;
