//! Reads and writes single fields of requests and answers, which have no type of their own.
//!
//! `name` is the field's name in the proto file; it becomes the path of the error.

use std::str::FromStr;

use prost::Message;
use swarm_types::ID_LEN;
use swarm_types::fault::Fault;

pub use crate::codec::Word;
use crate::codec::{self, need};
use crate::{DecodeError, v1};

/// An id as requests carry it.
#[must_use]
pub fn put_id<T: Copy + Into<[u8; ID_LEN]>>(id: T) -> Vec<u8> {
    codec::id::enc(&id)
}

/// Reads an id.
///
/// # Errors
///
/// [`crate::Why::Not`] when the bytes are not an id.
pub fn id<T: FromStr>(bytes: &[u8], name: &str) -> Result<T, DecodeError> {
    codec::id::dec(bytes, name)
}

/// A message as the bytes of a field.
#[must_use]
pub fn put_message(message: &impl Message) -> Vec<u8> {
    message.encode_to_vec()
}

/// Reads a message from the bytes of a field.
///
/// # Errors
///
/// [`crate::Why::Damaged`] when the bytes are not such a message.
pub fn message<T: Message + Default>(bytes: &[u8], name: &str) -> Result<T, DecodeError> {
    T::decode(bytes).map_err(|error| DecodeError::new(name, error.into()))
}

/// Decodes a required field, such as the spec of a request.
///
/// # Errors
///
/// [`crate::Why::Missing`] when it is absent, or the errors of its decoder.
pub fn part<W, T>(part: Option<W>, name: &str) -> Result<T, DecodeError>
where
    T: TryFrom<W, Error = DecodeError>,
{
    need::dec(part, name)
}

/// The number of an enum's case.
#[must_use]
pub fn put_word<T: Word>(word: T) -> i32 {
    word.number()
}

/// Reads an enum.
///
/// # Errors
///
/// [`crate::Why::UnknownNumber`] for 0 and for a number this version does not know.
pub fn word<T: Word>(number: i32, name: &str) -> Result<T, DecodeError> {
    codec::word::dec(number, name)
}

/// A fault of any subject, as requests and answers carry it.
#[must_use]
pub fn put_fault(fault: impl Into<Fault>) -> v1::Fault {
    v1::Fault::from(&fault.into())
}

/// Reads a fault. One with an unknown code keeps its message.
#[must_use]
pub fn fault<T: From<Fault>>(fault: v1::Fault) -> T {
    Fault::from(fault).into()
}
