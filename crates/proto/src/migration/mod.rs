//! Converts what versions before 0.9.0 have stored. No other code knows their formats.
//!
//! These versions and 0.9.0 all wrote level 2, so no number tells them apart. Instead, each rule recognizes an
//! old shape that no later version writes, and leaves everything else alone. The conversion runs whenever data
//! is opened, and the next write stores today's format. `integration/suites/formats` has files of each version.

mod fields;
mod labels;
mod messages;
mod objects;
mod snapshot;
#[cfg(test)]
mod tests;

use prost::encoding::WireType;
use prost::{Message, Name};

use crate::canonical::Bytes;
use crate::v1;
use crate::version::PRESENT;
use fields::Fields;
pub(crate) use snapshot::{convert, is_old};

/// Data of a higher level needs no migration.
const LAST_LEVEL: u32 = 2;
/// Deepest nesting of messages, as in the generated code.
const MAX_DEPTH: u32 = 100;

/// Decodes a message that a node has stored for itself.
///
/// # Errors
///
/// When the bytes are damaged.
pub fn decode<M: Message + Name + Default>(bytes: &[u8]) -> Result<M, prost::DecodeError> {
    match migrated(M::NAME, bytes, MAX_DEPTH) {
        Some(new) => M::decode(&new[..]),
        None => M::decode(bytes),
    }
}

/// An entry of the stored log in today's format.
///
/// An entry of an old level loses its state hash, which may cover an old encoding. The next entry with a hash
/// that a manager gets from its leader's memory covers the whole state again.
#[must_use]
pub fn entry(bytes: Vec<u8>) -> Vec<u8> {
    /// Number of `check` in `Entry`.
    const CHECK: u32 = 4;
    if !v1::Level::decode(&bytes[..]).is_ok_and(|it| it.level <= LAST_LEVEL) {
        return bytes;
    }
    let new = migrated("Entry", &bytes, MAX_DEPTH);
    let Some(mut fields) = Fields::of(new.as_deref().unwrap_or(&bytes)) else { return bytes };
    fields.take(CHECK);
    fields.encode().to_vec()
}

/// The message with that name in today's format. `None` if it has that already, or is damaged.
fn migrated(name: &str, bytes: &[u8], depth: u32) -> Option<Bytes> {
    let depth = depth.checked_sub(1)?;
    let stored = Fields::of(bytes)?;
    let mut fields = stored.clone();
    messages::convert(name, &mut fields);
    for field in fields.0.iter_mut().filter(|it| it.form == WireType::LengthDelimited) {
        let new = match (name, PRESENT.inner(name, field.number)) {
            (_, Some("Fault")) => messages::fault_of_text(field),
            (_, Some(inner)) => migrated(inner, &field.value, depth),
            // It keeps the earlier object as bytes.
            ("PastChange", None) if field.number == 5 => migrated("Record", &field.value, depth),
            (_, None) => None,
        };
        if let Some(new) = new {
            field.value = new.to_vec().into();
        }
    }
    labels::derive(name, &mut fields);
    (fields != stored).then(|| fields.encode())
}
