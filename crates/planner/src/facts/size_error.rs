//! Why a spec exceeds the size limits.

/// Why a spec is too large to store.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SizeError {
    /// The spec as a whole is too large.
    #[error(
        "spec is too large: it has {bytes} bytes, and the limit is {limit}; put long texts into \
         a config or into the image"
    )]
    TooLarge {
        /// Its size in bytes.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// One field exceeds its limit.
    #[error("invalid spec: {field} {excess}")]
    Field {
        /// Its path in the protocol's message.
        field: String,
        /// The limit that it exceeds.
        excess: Excess,
    },
    /// The protocol's descriptors don't decode, which is a bug.
    #[error("{why}")]
    Schema {
        /// The cause, as a text for the user.
        why: String,
    },
    /// The descriptors lack the spec's message, which is a bug.
    #[error("the protocol has no such spec")]
    UnknownSpec,
    /// The spec doesn't match its descriptor.
    #[error("{why}")]
    Undecodable {
        /// The cause, as a text for the user.
        why: String,
    },
}

/// How a field exceeds its limit. The text follows the field's name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Excess {
    /// A volume's labels and options are too large.
    #[error("has more than {limit} bytes of labels and options")]
    VolumeBytes {
        /// The limit.
        limit: usize,
    },
    /// A list or map is too long.
    #[error("has {count} items, and the limit is {limit}")]
    Items {
        /// How many there are.
        count: usize,
        /// The limit.
        limit: usize,
    },
    /// A text is too long.
    #[error("has a value of {bytes} bytes, and the limit is {limit}")]
    TextBytes {
        /// Its size in bytes.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// A text has a control character.
    #[error("has the control character {character:?}; remove it")]
    ControlCharacter {
        /// The first one.
        character: char,
    },
}
