//! Markup. Literals become markup, and all other values text, because names, labels, errors and
//! output of containers come from strangers.

use std::fmt::{self, Display, Write};

use swarm_types::Timestamp;

/// A piece of markup. Only [`html!`] adds to it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Html(String);

/// Adds literals as markup, and `{value}` as text: `html!(to, "<b>" {name} "</b>")`.
macro_rules! html {
    (@ $to:expr, { $value:expr }) => { $to.text(&$value) };
    (@ $to:expr, $markup:literal) => { $to.markup($markup) };
    ($to:expr, $($part:tt)+) => {{ $( $crate::html::html!(@ $to, $part); )+ }};
}
pub(crate) use html;

impl Html {
    pub(crate) fn markup(&mut self, markup: &'static str) {
        self.0.push_str(markup);
    }

    pub(crate) fn text(&mut self, value: &dyn Display) {
        // Writing to a string cannot fail.
        let _ = write!(Text(&mut self.0), "{value}");
    }

    /// Adds markup that was built before.
    pub(crate) fn add(&mut self, other: &Self) {
        self.0.push_str(&other.0);
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a time, which the browser shows in its own zone. `form` is a class of the style sheet.
    pub(crate) fn time(&mut self, at: Timestamp, form: &'static str) {
        let time = jiff::Timestamp::from_nanosecond(i128::from(at.0)).unwrap_or_default();
        let iso = time.strftime("%Y-%m-%dT%H:%M:%SZ");
        html!(self, "<time class=" {form} " datetime=" {iso} ">" {time.strftime("%H:%M")} "</time>");
    }
}

/// A writer that escapes HTML. The result is also safe within quoted attributes.
struct Text<'a>(&'a mut String);

impl Write for Text<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for c in text.chars() {
            match c {
                '&' => self.0.push_str("&amp;"),
                '<' => self.0.push_str("&lt;"),
                '>' => self.0.push_str("&gt;"),
                '"' => self.0.push_str("&quot;"),
                '\'' => self.0.push_str("&#39;"),
                '\t' => self.0.push('\t'),
                // Newlines separate the fields of an event.
                c if c.is_control() => self.0.push(' '),
                c => self.0.push(c),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_cannot_become_markup() {
        let mut html = Html::default();
        let name = "<script>'\"&\n\u{1b}[2J";

        html!(html, "<b title=\"" {name} "\">" {7} "</b>");

        assert_eq!(html.as_str(), "<b title=\"&lt;script&gt;&#39;&quot;&amp;  [2J\">7</b>");
    }
}
