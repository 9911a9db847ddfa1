//! Finds the parts of an encoded message that a version does not know.

use std::collections::BTreeMap;
use std::fmt;

use prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field,
};

/// Deepest nesting of messages. The generated code has a limit of 100.
const MAX_DEPTH: u32 = 128;

/// The fields of each message by number, with the message or enum in the field; empty for other types.
/// Only an enum has the number 0.
pub(crate) struct Schema(BTreeMap<&'static str, BTreeMap<u32, &'static str>>);

/// A field that a schema lacks, or whose enum lacks the value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Unknown<'a> {
    message: &'a str,
    number: u32,
    is_value: bool,
    /// The encoded field. It may hold a secret.
    bytes: &'a [u8],
}

impl fmt::Display for Unknown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = if self.is_value { "the value in field" } else { "field" };
        write!(f, "{part} {} of {}", self.number, self.message)
    }
}

impl Schema {
    pub(crate) fn parse(text: &'static str) -> Self {
        let messages = text.lines().filter_map(|line| {
            let mut words = line.split(' ');
            let message = words.next()?;
            let fields = words.filter_map(|word| {
                let (number, inner) = word.split_once('=').unwrap_or((word, ""));
                Some((number.parse().ok()?, inner))
            });
            Some((message, fields.collect()))
        });
        Self(messages.collect())
    }

    /// The message or enum in a field.
    pub(crate) fn inner(&self, message: &str, number: u32) -> Option<&'static str> {
        self.0.get(message)?.get(&number).copied()
    }

    /// The first unknown part. Damaged bytes end the search: the decoder refuses them.
    pub(crate) fn first_unknown<'a>(
        &self,
        message: &'a str,
        bytes: &'a [u8],
    ) -> Option<Unknown<'a>> {
        let mut first = None;
        self.walk(message, bytes, MAX_DEPTH, None, &mut |it| first = first.or(Some(it)));
        first
    }

    /// All unknown parts of a message that this process has encoded.
    pub(crate) fn all_unknown<'a>(&self, message: &'a str, bytes: &'a [u8]) -> Vec<Unknown<'a>> {
        let mut all = Vec::new();
        self.walk(message, bytes, MAX_DEPTH, None, &mut |it| all.push(it));
        all
    }

    /// The message without its unknown parts; `None` for damaged bytes.
    pub(crate) fn reduce(&self, message: &str, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut known = Vec::new();
        self.walk(message, bytes, MAX_DEPTH, Some(&mut known), &mut |_| ())?;
        Some(known)
    }

    fn walk<'a>(
        &self,
        message: &'a str,
        mut bytes: &'a [u8],
        depth: u32,
        mut known: Option<&mut Vec<u8>>,
        unknown: &mut dyn FnMut(Unknown<'a>),
    ) -> Option<()> {
        let fields = self.0.get(message);
        let depth = depth.checked_sub(1)?;
        while !bytes.is_empty() {
            let start = bytes;
            let (number, form) = decode_key(&mut bytes).ok()?;
            let after_key = bytes;
            skip_field(form, number, &mut bytes, DecodeContext::default()).ok()?;
            let [field, mut value] = [start, after_key].map(|it| &it[..it.len() - bytes.len()]);
            if form == WireType::LengthDelimited {
                decode_varint(&mut value).ok()?;
            }
            let inner = fields.and_then(|fields| fields.get(&number));
            let is_known = match inner.and_then(|name| self.0.get_key_value(name)) {
                Some((_, values)) if values.contains_key(&0) => has_values(values, value)?,
                Some((inner, _)) if form == WireType::LengthDelimited => {
                    let mut reduced = known.as_ref().map(|_| Vec::new());
                    self.walk(inner, value, depth, reduced.as_mut(), unknown)?;
                    if let (Some(known), Some(reduced)) = (known.as_deref_mut(), reduced) {
                        encode_key(number, form, known);
                        encode_varint(reduced.len() as u64, known);
                        known.extend(reduced);
                    }
                    continue;
                }
                _ => inner.is_some(),
            };
            if !is_known {
                unknown(Unknown { message, number, is_value: inner.is_some(), bytes: field });
            } else if let Some(known) = known.as_deref_mut() {
                known.extend(field);
            }
        }
        Some(())
    }
}

/// Whether the enum has all these varints. A repeated field has several.
fn has_values(values: &BTreeMap<u32, &str>, mut bytes: &[u8]) -> Option<bool> {
    while !bytes.is_empty() {
        let value = decode_varint(&mut bytes).ok()?;
        if !u32::try_from(value).is_ok_and(|it| values.contains_key(&it)) {
            return Some(false);
        }
    }
    Some(true)
}
