//! The chain of an error's causes.

use std::error::Error;

/// The causes of an error, outermost first, without the error itself.
pub fn causes<'a>(error: &'a dyn Error) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(error.source(), |cause| (*cause).source())
}

/// The error and its causes in one line. Leaves out a cause that the text before it ends with.
#[must_use]
pub fn with_causes(error: &dyn Error) -> String {
    causes(error).fold(error.to_string(), |text, cause| {
        let cause = cause.to_string();
        if text.ends_with(&cause) { text } else { format!("{text}: {cause}") }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Link(&'static str, #[source] Option<Box<dyn Error>>);

    #[test]
    fn chain_names_each_cause_once() {
        let chain = |texts: [&'static str; 3]| {
            let link = |cause, text| Some(Box::new(Link(text, cause)) as Box<dyn Error>);
            with_causes(texts.into_iter().rev().fold(None, link).unwrap().as_ref())
        };

        assert_eq!(chain(["pull", "write", "disk full"]), "pull: write: disk full");
        assert_eq!(chain(["pull", "write: disk full", "disk full"]), "pull: write: disk full");
    }
}
