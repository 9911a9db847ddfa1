//! Why the command of a container did not start.
//!
//! The OCI runtime reports the cause as text only. This module is the only one that reads the text.

/// Why a command did not start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StartFailure {
    /// The command does not exist.
    NotFound,
    /// The command cannot be executed.
    NotExecutable,
}

impl StartFailure {
    /// The cause in a message of the OCI runtime; `None` if the message is not about the command.
    #[must_use]
    pub fn parse(message: &str) -> Option<Self> {
        if contains_any(message, ["executable file not found", "no such file or directory"]) {
            return Some(Self::NotFound);
        }
        contains_any(message, ["permission denied", "is a directory"])
            .then_some(Self::NotExecutable)
    }

    /// As [`Self::parse`], but any other failure counts as [`Self::NotExecutable`].
    #[must_use]
    pub fn of_process(message: &str) -> Self {
        Self::parse(message).unwrap_or(Self::NotExecutable)
    }

    /// The exit code of a shell for this failure.
    #[must_use]
    pub const fn exit_code(self) -> u8 {
        match self {
            Self::NotFound => 127,
            Self::NotExecutable => 126,
        }
    }
}

fn contains_any(message: &str, phrases: [&str; 2]) -> bool {
    phrases.iter().any(|phrase| message.contains(phrase))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_the_runtime_map_to_exit_codes_of_a_shell() {
        let code = |message| StartFailure::parse(message).map(StartFailure::exit_code);

        assert_eq!(code("executable file not found in $PATH"), Some(127));
        assert_eq!(code("permission denied"), Some(126));
        assert_eq!(code("port 80 is in use"), None);
        assert_eq!(StartFailure::of_process("network not found"), StartFailure::NotExecutable);
    }
}
