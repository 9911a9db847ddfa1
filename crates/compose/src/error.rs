//! Errors with the file, the position in it, and the cause.

use std::fmt;
use std::rc::Rc;

use swarm_types::notice::Notice;

/// Error in a compose file, or in a file that it names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ComposeError {
    /// The file; empty when the error belongs to no single file.
    pub file: String,
    /// Line and column, counted from 1, where the parser knows them.
    pub position: Option<(usize, usize)>,
    /// Dotted path, such as `services.web.ports.0`; empty for the whole file.
    pub path: String,
    /// Cause, and the remedy where there is one.
    pub reason: String,
}

impl fmt::Display for ComposeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.file.is_empty() {
            write!(f, "{}:", self.file)?;
            if let Some((line, column)) = self.position {
                write!(f, "{line}:{column}:")?;
            }
            f.write_str(" ")?;
        }
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        f.write_str(&self.reason)
    }
}

impl std::error::Error for ComposeError {}

/// A place in a document. Cloning is cheap.
#[derive(Clone, Default, Debug)]
pub(crate) struct Path(Option<Rc<(Path, String)>>);

impl Path {
    pub(crate) fn of(keys: &[&str]) -> Self {
        keys.iter().fold(Self::default(), |path, key| path.child(key))
    }

    pub(crate) fn child(&self, key: &str) -> Self {
        Self(Some(Rc::new((self.clone(), key.to_owned()))))
    }

    /// The keys from the top down.
    pub(crate) fn keys(&self) -> Vec<&str> {
        let mut keys = Vec::new();
        let mut at = self;
        while let Some(step) = &at.0 {
            keys.push(step.1.as_str());
            at = &step.0;
        }
        keys.reverse();
        keys
    }

    /// A notice about this place, which `sentence` gets as a dotted path. Its subject is the service, network
    /// or volume that the path belongs to.
    pub(crate) fn notice(&self, sentence: impl Fn(&str) -> String) -> Notice {
        let keys = self.keys();
        let [section, object, rest @ ..] = keys.as_slice() else {
            return sentence(&self.to_string()).into();
        };
        Notice::about(object, |object| {
            sentence(&[&[*section, object][..], rest].concat().join("."))
        })
    }

    /// An error at this place.
    pub(crate) fn fault(&self, reason: impl Into<String>) -> Fault {
        Fault { path: self.clone(), reason: reason.into() }
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.keys().join("."))
    }
}

/// An error inside a document whose file is not known yet.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) path: Path,
    pub(crate) reason: String,
}
