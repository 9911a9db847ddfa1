//! An encoded message as a list of fields that a migration can edit.

use std::borrow::Cow;

use prost::Message;
use prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field,
};

use crate::canonical::Bytes;

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Field<'a> {
    pub(super) number: u32,
    pub(super) form: WireType,
    /// Without its key and length.
    pub(super) value: Cow<'a, [u8]>,
}

impl Field<'_> {
    pub(super) fn is_varint(&self) -> bool {
        self.form == WireType::Varint
    }

    /// The value as a message of today; `None` if it has another form, or further fields.
    pub(super) fn parse<M: Message + Default>(&self) -> Option<M> {
        let message = M::decode(&*self.value).ok()?;
        (!self.is_varint() && message.encoded_len() == self.value.len()).then_some(message)
    }
}

#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct Fields<'a>(pub(super) Vec<Field<'a>>);

impl<'a> Fields<'a> {
    /// `None` for damaged bytes.
    pub(super) fn of(mut bytes: &'a [u8]) -> Option<Self> {
        let mut fields = Vec::new();
        while !bytes.is_empty() {
            let (number, form) = decode_key(&mut bytes).ok()?;
            let start = bytes;
            skip_field(form, number, &mut bytes, DecodeContext::default()).ok()?;
            let mut value = &start[..start.len() - bytes.len()];
            if form == WireType::LengthDelimited {
                decode_varint(&mut value).ok()?;
            }
            fields.push(Field { number, form, value: value.into() });
        }
        Some(Self(fields))
    }

    pub(super) fn into_owned(self) -> Fields<'static> {
        let owned = |it: Field<'_>| Field {
            number: it.number,
            form: it.form,
            value: it.value.into_owned().into(),
        };
        Fields(self.0.into_iter().map(owned).collect())
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut out = Bytes::default();
        for field in &self.0 {
            encode_key(field.number, field.form, &mut *out);
            if field.form == WireType::LengthDelimited {
                encode_varint(field.value.len() as u64, &mut *out);
            }
            out.extend_from_slice(&field.value);
        }
        out
    }

    pub(super) fn get(&self, number: u32) -> Option<&Field<'a>> {
        self.0.iter().find(|field| field.number == number)
    }

    /// 0 if the field is absent.
    pub(super) fn varint(&self, number: u32) -> u64 {
        self.get(number).and_then(|it| decode_varint(&mut &*it.value).ok()).unwrap_or(0)
    }

    /// Removes the fields with that number for which `is_old` holds, and returns them.
    pub(super) fn take_if(
        &mut self,
        number: u32,
        is_old: impl Fn(&Field<'_>) -> bool,
    ) -> Vec<Field<'a>> {
        self.0.extract_if(.., |field| field.number == number && is_old(field)).collect()
    }

    pub(super) fn take(&mut self, number: u32) -> Vec<Field<'a>> {
        self.take_if(number, |_| true)
    }

    pub(super) fn add(&mut self, number: u32, value: impl Into<Cow<'a, [u8]>>) {
        self.0.push(Field { number, form: WireType::LengthDelimited, value: value.into() });
    }

    pub(super) fn add_varint(&mut self, number: u32, value: u64) {
        let mut bytes = Vec::new();
        encode_varint(value, &mut bytes);
        self.0.push(Field { number, form: WireType::Varint, value: bytes.into() });
    }
}
