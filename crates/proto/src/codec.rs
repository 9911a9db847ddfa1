//! Encodes and decodes single fields: one module per encoding, each with `enc` and `dec`.
//!
//! [`mirror!`] builds the conversions of a message from its fields, in both directions. It does not
//! compile if a field is missing on either side. Messages with a oneof are converted by hand.

use swarm_types::{ClusterTime, Timestamp};

use crate::error::{DecodeError, Why};

type Decoded<T> = Result<T, DecodeError>;

/// Implements both conversions between a type and the message of the same name.
///
/// Fields are given as `name: form`; those with another name on the wire follow after `as`, as
/// `wire_name = name: form`. A value that has two wire fields comes last, as `pair { first, second = name: form }`,
/// where the module `form` has `split` and `join`.
macro_rules! mirror {
    ($ours:ident { $($name:ident: $form:ident),* $(,)? }
        $(as { $($wire:ident = $field:ident: $other:ident),* $(,)? })?
        $(pair { $first:ident, $second:ident = $whole:ident: $pair:ident })?) => {
        mirror!($ours => $crate::v1::$ours { $($name: $form),* }
            $(as { $($wire = $field: $other),* })?
            $(pair { $first, $second = $whole: $pair })?);
    };
    ($ours:ident => $message:path { $($name:ident: $form:ident),* $(,)? }
        $(as { $($wire:ident = $field:ident: $other:ident),* $(,)? })?
        $(pair { $first:ident, $second:ident = $whole:ident: $pair:ident })?) => {
        impl From<&$ours> for $message {
            fn from(it: &$ours) -> Self {
                $(let ($first, $second) = $pair::split(&it.$whole);)?
                Self {
                    $($name: $crate::codec::$form::enc(&it.$name),)*
                    $($($wire: $crate::codec::$other::enc(&it.$field),)*)?
                    $($first, $second,)?
                }
            }
        }

        impl TryFrom<$message> for $ours {
            type Error = $crate::DecodeError;
            fn try_from(it: $message) -> Result<Self, Self::Error> {
                Ok(Self {
                    $($name: $crate::codec::$form::dec(it.$name, stringify!($name))?,)*
                    $($($field: $crate::codec::$other::dec(it.$wire, stringify!($wire))?,)*)?
                    $($whole: $pair::join(it.$first, it.$second)?,)?
                })
            }
        }
    };
}

/// Maps an enum to the wire enum of the same name, case by case.
macro_rules! words {
    ($($ours:ident { $($case:ident),* $(,)? })*) => {$(
        impl $crate::codec::Word for $ours {
            fn number(self) -> i32 {
                match self {
                    $(Self::$case => $crate::v1::$ours::$case as i32,)*
                }
            }

            fn from_number(number: i32) -> Option<Self> {
                match $crate::v1::$ours::try_from(number).ok()? {
                    $crate::v1::$ours::Unspecified => None,
                    $($crate::v1::$ours::$case => Some(Self::$case),)*
                }
            }
        }
    )*};
}

pub(crate) use {mirror, words};

/// An enum whose cases have numbers on the wire; none has 0.
pub trait Word: Copy {
    /// The number of this case.
    fn number(self) -> i32;
    /// The case of that number, `None` for 0 and for one this version does not know.
    fn from_number(number: i32) -> Option<Self>;
}

/// A point in time of either clock.
pub(crate) trait Time {
    fn nanos(&self) -> i64;
    fn from_nanos(nanos: i64) -> Self;
}

impl Time for Timestamp {
    fn nanos(&self) -> i64 {
        self.0
    }
    fn from_nanos(nanos: i64) -> Self {
        Self(nanos)
    }
}

impl Time for ClusterTime {
    fn nanos(&self) -> i64 {
        self.0
    }
    fn from_nanos(nanos: i64) -> Self {
        Self(nanos)
    }
}

/// A typed fault that must be present.
pub(crate) mod fault {
    use swarm_types::fault::Fault;

    use super::{DecodeError, Decoded, Why};
    use crate::v1;

    pub(crate) fn enc<T>(it: &T) -> Option<v1::Fault>
    where
        for<'a> &'a T: Into<Fault>,
    {
        Some(v1::Fault::from(&it.into()))
    }

    pub(crate) fn dec<T: From<Fault>>(it: Option<v1::Fault>, name: &str) -> Decoded<T> {
        it.map(|it| Fault::from(it).into()).ok_or_else(|| DecodeError::new(name, Why::Missing))
    }
}

/// A typed fault that may be absent.
pub(crate) mod maybe_fault {
    use swarm_types::fault::Fault;

    use super::Decoded;
    use crate::v1;

    pub(crate) fn enc<T>(it: &Option<T>) -> Option<v1::Fault>
    where
        for<'a> &'a T: Into<Fault>,
    {
        it.as_ref().and_then(super::fault::enc::<T>)
    }

    pub(crate) fn dec<T: From<Fault>>(it: Option<v1::Fault>, _: &str) -> Decoded<Option<T>> {
        Ok(it.map(|it| Fault::from(it).into()))
    }
}

/// A list of typed faults.
pub(crate) mod faults {
    use swarm_types::fault::Fault;

    use super::Decoded;
    use crate::v1;

    pub(crate) fn enc<T>(it: &[T]) -> Vec<v1::Fault>
    where
        for<'a> &'a T: Into<Fault>,
    {
        it.iter().map(crate::field::put_fault).collect()
    }

    pub(crate) fn dec<T: From<Fault>>(it: Vec<v1::Fault>, _: &str) -> Decoded<Vec<T>> {
        Ok(it.into_iter().map(crate::field::fault).collect())
    }
}

/// The same on both sides.
pub(crate) mod same {
    use super::Decoded;

    pub(crate) fn enc<T: Clone>(it: &T) -> T {
        it.clone()
    }

    pub(crate) fn dec<T>(it: T, _: &str) -> Decoded<T> {
        Ok(it)
    }
}

/// Advice, as the list of its remedies.
pub(crate) mod remedies {
    use swarm_types::advice::{Advice, Remedy};

    use super::Decoded;
    use crate::v1;

    pub(crate) fn enc(it: &Advice) -> Vec<v1::Remedy> {
        it.remedies().iter().map(v1::Remedy::from).collect()
    }

    pub(crate) fn dec(it: Vec<v1::Remedy>, _: &str) -> Decoded<Advice> {
        Ok(Advice::of(it.into_iter().map(Remedy::from)))
    }
}

/// A required field.
pub(crate) mod need {
    use super::{DecodeError, Decoded};

    pub(crate) fn enc<'a, T, W: From<&'a T>>(it: &'a T) -> Option<W> {
        Some(W::from(it))
    }

    pub(crate) fn dec<W, T: TryFrom<W, Error = DecodeError>>(
        it: Option<W>,
        name: &str,
    ) -> Decoded<T> {
        let it = it.ok_or_else(|| DecodeError::missing(name))?;
        T::try_from(it).map_err(|error| error.within(name))
    }
}

/// A required field that is boxed on both sides.
pub(crate) mod boxed {
    use std::ops::Deref;

    use super::{DecodeError, Decoded, need};

    pub(crate) fn enc<'a, B: Deref, W: From<&'a B::Target>>(it: &'a B) -> Option<Box<W>> {
        Some(Box::new(W::from(&**it)))
    }

    pub(crate) fn dec<W, T: TryFrom<W, Error = DecodeError>>(
        it: Option<Box<W>>,
        name: &str,
    ) -> Decoded<Box<T>> {
        need::dec(it.map(|it| *it), name).map(Box::new)
    }
}

/// A part that may be absent.
pub(crate) mod maybe {
    use super::{DecodeError, Decoded};

    pub(crate) fn enc<'a, T, W: From<&'a T>>(it: &'a Option<T>) -> Option<W> {
        it.as_ref().map(W::from)
    }

    pub(crate) fn dec<W, T: TryFrom<W, Error = DecodeError>>(
        it: Option<W>,
        name: &str,
    ) -> Decoded<Option<T>> {
        it.map(T::try_from).transpose().map_err(|error| error.within(name))
    }
}

/// A boxed part that may be absent.
pub(crate) mod maybe_box {
    use super::{DecodeError, Decoded, maybe};

    pub(crate) fn enc<'a, T, W: From<&'a T>>(it: &'a Option<Box<T>>) -> Option<Box<W>> {
        it.as_deref().map(W::from).map(Box::new)
    }

    pub(crate) fn dec<W, T: TryFrom<W, Error = DecodeError>>(
        it: Option<Box<W>>,
        name: &str,
    ) -> Decoded<Option<Box<T>>> {
        Ok(maybe::dec(it.map(|it| *it), name)?.map(Box::new))
    }
}

/// A part that may be absent, and that comparisons ignore.
pub(crate) mod uncompared {
    use swarm_types::image_metadata::Uncompared;

    use super::{DecodeError, Decoded, maybe};

    pub(crate) fn enc<'a, T, W: From<&'a T>>(it: &'a Uncompared<Option<T>>) -> Option<W> {
        maybe::enc(&it.0)
    }

    pub(crate) fn dec<W, T: TryFrom<W, Error = DecodeError>>(
        it: Option<W>,
        name: &str,
    ) -> Decoded<Uncompared<Option<T>>> {
        maybe::dec(it, name).map(Uncompared)
    }
}

/// A part that is absent when it is empty.
pub(crate) mod filled {
    use super::{DecodeError, Decoded, maybe};

    pub(crate) fn enc<'a, T: Default + PartialEq, W: From<&'a T>>(it: &'a T) -> Option<W> {
        (*it != T::default()).then(|| W::from(it))
    }

    pub(crate) fn dec<W, T: Default + TryFrom<W, Error = DecodeError>>(
        it: Option<W>,
        name: &str,
    ) -> Decoded<T> {
        Ok(maybe::dec(it, name)?.unwrap_or_default())
    }
}

/// A part that is absent when it is empty, and is boxed on both sides.
pub(crate) mod filled_box {
    use std::ops::Deref;

    use super::{DecodeError, Decoded, filled};

    pub(crate) fn enc<'a, B: Deref<Target = T>, T: Default + PartialEq + 'a, W: From<&'a T>>(
        it: &'a B,
    ) -> Option<Box<W>> {
        filled::enc(&**it).map(Box::new)
    }

    pub(crate) fn dec<W, T: Default + TryFrom<W, Error = DecodeError>>(
        it: Option<Box<W>>,
        name: &str,
    ) -> Decoded<Box<T>> {
        filled::dec(it.map(|it| *it), name).map(Box::new)
    }
}

/// Any number of parts.
pub(crate) mod list {
    use super::{DecodeError, Decoded};

    pub(crate) fn enc<'a, T, W: From<&'a T>>(it: &'a [T]) -> Vec<W> {
        it.iter().map(W::from).collect()
    }

    pub(crate) fn dec<W, T: TryFrom<W, Error = DecodeError>>(
        it: Vec<W>,
        name: &str,
    ) -> Decoded<Vec<T>> {
        let parts = it.into_iter().enumerate().map(|(position, part)| {
            T::try_from(part).map_err(|error| error.within_list(name, position))
        });
        parts.collect()
    }
}

/// A case of an enum.
pub(crate) mod word {
    use super::{DecodeError, Decoded, Why, Word};

    pub(crate) fn enc<T: Word>(it: &T) -> i32 {
        it.number()
    }

    pub(crate) fn dec<T: Word>(it: i32, name: &str) -> Decoded<T> {
        T::from_number(it).ok_or_else(|| DecodeError::new(name, Why::UnknownNumber(it)))
    }
}

/// A case of an enum that may be absent.
pub(crate) mod maybe_word {
    use super::{Decoded, Word, word};

    pub(crate) fn enc<T: Word>(it: &Option<T>) -> Option<i32> {
        it.as_ref().map(word::enc)
    }

    pub(crate) fn dec<T: Word>(it: Option<i32>, name: &str) -> Decoded<Option<T>> {
        it.map(|it| word::dec(it, name)).transpose()
    }
}

/// An id: the bytes of its text.
pub(crate) mod id {
    use std::str::FromStr;

    use swarm_types::ID_LEN;

    use super::{DecodeError, Decoded, Why};

    pub(crate) fn enc<T: Copy + Into<[u8; ID_LEN]>>(it: &T) -> Vec<u8> {
        let bytes: [u8; ID_LEN] = (*it).into();
        bytes.to_vec()
    }

    pub(crate) fn dec<T: FromStr>(it: impl AsRef<[u8]>, name: &str) -> Decoded<T> {
        let text = std::str::from_utf8(it.as_ref()).ok();
        text.and_then(|text| text.parse().ok())
            .ok_or_else(|| DecodeError::new(name, Why::Not("an id")))
    }
}

/// An id that may be absent.
pub(crate) mod maybe_id {
    use std::str::FromStr;

    use swarm_types::ID_LEN;

    use super::{Decoded, id};

    pub(crate) fn enc<T: Copy + Into<[u8; ID_LEN]>>(it: &Option<T>) -> Option<Vec<u8>> {
        it.as_ref().map(id::enc)
    }

    pub(crate) fn dec<T: FromStr>(it: Option<Vec<u8>>, name: &str) -> Decoded<Option<T>> {
        it.map(|it| id::dec(it, name)).transpose()
    }
}

/// Any number of ids.
pub(crate) mod ids {
    use std::str::FromStr;

    use swarm_types::ID_LEN;

    use super::{Decoded, id};

    pub(crate) fn enc<T: Copy + Into<[u8; ID_LEN]>>(it: &[T]) -> Vec<Vec<u8>> {
        it.iter().map(id::enc).collect()
    }

    pub(crate) fn dec<T: FromStr>(it: Vec<Vec<u8>>, name: &str) -> Decoded<Vec<T>> {
        it.into_iter().map(|it| id::dec(it, name)).collect()
    }
}

/// A duration in nanoseconds. Saturates at 584 years.
pub(crate) mod span {
    use std::time::Duration;

    use super::Decoded;

    pub(crate) fn enc(it: &Duration) -> u64 {
        u64::try_from(it.as_nanos()).unwrap_or(u64::MAX)
    }

    pub(crate) fn dec(it: u64, _: &str) -> Decoded<Duration> {
        Ok(Duration::from_nanos(it))
    }
}

/// An offset between the cluster's clock and the wall clock.
pub(crate) mod offset {
    use swarm_types::ClockOffset;

    use super::Decoded;

    pub(crate) fn enc(it: &ClockOffset) -> i64 {
        it.0
    }

    pub(crate) fn dec(it: i64, _: &str) -> Decoded<ClockOffset> {
        Ok(ClockOffset(it))
    }

    /// One field for each direction, because level 2 knows only the first.
    pub(crate) fn split(it: &ClockOffset) -> (u64, u64) {
        (super::span::enc(&it.lead()), super::span::enc(&it.lag()))
    }

    pub(crate) fn join(ahead: u64, behind: u64) -> Decoded<ClockOffset> {
        Ok(ClockOffset(0_i64.saturating_add_unsigned(ahead).saturating_sub_unsigned(behind)))
    }
}

/// Any number of durations.
pub(crate) mod spans {
    use std::time::Duration;

    use super::{Decoded, span};

    pub(crate) fn enc(it: &[Duration]) -> Vec<u64> {
        it.iter().map(span::enc).collect()
    }

    pub(crate) fn dec(it: Vec<u64>, name: &str) -> Decoded<Vec<Duration>> {
        it.into_iter().map(|it| span::dec(it, name)).collect()
    }
}

/// A point in time.
pub(crate) mod time {
    use super::{Decoded, Time};

    pub(crate) fn enc(it: &impl Time) -> i64 {
        it.nanos()
    }

    pub(crate) fn dec<T: Time>(it: i64, _: &str) -> Decoded<T> {
        Ok(T::from_nanos(it))
    }
}

/// The gaps of a schedule, without the unused entries at the end.
pub(crate) mod gaps {
    use swarm_types::object::job::{Gap, Gaps};

    use super::{Decoded, list};
    use crate::v1;

    pub(crate) fn enc(it: &Gaps) -> Vec<v1::Gap> {
        let used = it.0.iter().rposition(|gap| *gap != Gap::default()).map_or(0, |last| last + 1);
        it.0[..used].iter().map(Into::into).collect()
    }

    pub(crate) fn dec(it: Vec<v1::Gap>, name: &str) -> Decoded<Gaps> {
        let gaps: Vec<Gap> = list::dec(it, name)?;
        Ok(gaps.into_iter().rfold(Gaps::default(), Gaps::with))
    }
}

/// Points in time.
pub(crate) mod times {
    use super::{Decoded, Time};

    pub(crate) fn enc(it: &[impl Time]) -> Vec<i64> {
        it.iter().map(Time::nanos).collect()
    }

    pub(crate) fn dec<T: Time>(it: Vec<i64>, _: &str) -> Decoded<Vec<T>> {
        Ok(it.into_iter().map(T::from_nanos).collect())
    }
}

/// A point in time that may be absent.
pub(crate) mod maybe_time {
    use super::{Decoded, Time};

    pub(crate) fn enc(it: &Option<impl Time>) -> Option<i64> {
        it.as_ref().map(Time::nanos)
    }

    pub(crate) fn dec<T: Time>(it: Option<i64>, _: &str) -> Decoded<Option<T>> {
        Ok(it.map(T::from_nanos))
    }
}

/// A duration that may be absent.
pub(crate) mod maybe_span {
    use std::time::Duration;

    use super::{Decoded, span};

    pub(crate) fn enc(it: &Option<Duration>) -> Option<u64> {
        it.as_ref().map(span::enc)
    }

    pub(crate) fn dec(it: Option<u64>, _: &str) -> Decoded<Option<Duration>> {
        Ok(it.map(Duration::from_nanos))
    }
}

/// A port that may be absent.
pub(crate) mod maybe_port {
    use super::{Decoded, small};

    pub(crate) fn enc(it: &Option<u16>) -> Option<u32> {
        it.map(u32::from)
    }

    pub(crate) fn dec(it: Option<u32>, name: &str) -> Decoded<Option<u16>> {
        it.map(|it| small::dec(it, name)).transpose()
    }
}

/// An integer whose Rust type is narrower than its wire type.
pub(crate) mod small {
    use super::{DecodeError, Decoded, Why};

    pub(crate) fn enc<T: Copy + Into<u32>>(it: &T) -> u32 {
        (*it).into()
    }

    pub(crate) fn dec<T: TryFrom<u32>>(it: u32, name: &str) -> Decoded<T> {
        T::try_from(it).map_err(|_| DecodeError::new(name, Why::Not("in range")))
    }
}

/// A list of integers whose Rust type is narrower than their wire type.
pub(crate) mod smalls {
    use super::{Decoded, small};

    pub(crate) fn enc<T: Copy + Into<u32>>(it: &[T]) -> Vec<u32> {
        it.iter().map(small::enc).collect()
    }

    pub(crate) fn dec<T: TryFrom<u32>>(it: Vec<u32>, name: &str) -> Decoded<Vec<T>> {
        it.into_iter().map(|it| small::dec(it, name)).collect()
    }
}

/// An address or a subnet, as text. Only the canonical form is accepted.
pub(crate) mod addr {
    use std::fmt::Display;
    use std::str::FromStr;

    use super::{DecodeError, Decoded, Why};

    pub(crate) fn enc<T: Display>(it: &T) -> String {
        it.to_string()
    }

    pub(crate) fn dec<T: Display + FromStr>(it: impl AsRef<str>, name: &str) -> Decoded<T> {
        let read: Option<T> = it.as_ref().parse().ok();
        read.filter(|read| read.to_string() == it.as_ref())
            .ok_or_else(|| DecodeError::new(name, Why::Not("an address")))
    }
}

/// An address that may be absent.
pub(crate) mod maybe_addr {
    use std::fmt::Display;
    use std::str::FromStr;

    use super::{Decoded, addr};

    pub(crate) fn enc<T: Display>(it: &Option<T>) -> Option<String> {
        it.as_ref().map(addr::enc)
    }

    pub(crate) fn dec<T: Display + FromStr>(it: Option<String>, name: &str) -> Decoded<Option<T>> {
        it.map(|it| addr::dec(it, name)).transpose()
    }
}

/// Any number of addresses.
pub(crate) mod addrs {
    use std::fmt::Display;
    use std::str::FromStr;

    use super::{Decoded, addr};

    pub(crate) fn enc<T: Display>(it: &[T]) -> Vec<String> {
        it.iter().map(addr::enc).collect()
    }

    pub(crate) fn dec<T: Display + FromStr>(it: Vec<String>, name: &str) -> Decoded<Vec<T>> {
        it.iter().map(|it| addr::dec(it, name)).collect()
    }
}

/// Addresses by name.
pub(crate) mod addr_map {
    use std::collections::BTreeMap;
    use std::net::IpAddr;

    use super::{Decoded, addr};

    pub(crate) fn enc(it: &BTreeMap<String, IpAddr>) -> BTreeMap<String, String> {
        it.iter().map(|(key, it)| (key.clone(), addr::enc(it))).collect()
    }

    pub(crate) fn dec(
        it: BTreeMap<String, String>,
        name: &str,
    ) -> Decoded<BTreeMap<String, IpAddr>> {
        it.into_iter().map(|(key, it)| Ok((key, addr::dec(it, name)?))).collect()
    }
}

/// A state hash.
pub(crate) mod hash {
    use super::{DecodeError, Decoded, Why};

    pub(crate) fn enc(it: &[u8; 32]) -> Vec<u8> {
        it.to_vec()
    }

    pub(crate) fn dec(it: Vec<u8>, name: &str) -> Decoded<[u8; 32]> {
        it.try_into().map_err(|_| DecodeError::new(name, Why::Not("a hash of 32 bytes")))
    }
}
