//! Docker's unit of durations.

use std::fmt;
use std::time::Duration;

use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A duration, written as a number of nanoseconds.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Nanos(pub Duration);

impl Serialize for Nanos {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(u64::try_from(self.0.as_nanos()).unwrap_or(u64::MAX))
    }
}

impl<'de> Deserialize<'de> for Nanos {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_u64(NanosVisitor)
    }
}

struct NanosVisitor;

impl Visitor<'_> for NanosVisitor {
    type Value = Nanos;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("nanoseconds, not negative")
    }

    fn visit_u64<E: Error>(self, nanos: u64) -> Result<Nanos, E> {
        Ok(Nanos(Duration::from_nanos(nanos)))
    }

    fn visit_i64<E: Error>(self, nanos: i64) -> Result<Nanos, E> {
        let negative = |_| E::invalid_value(Unexpected::Signed(nanos), &self);
        let nanos = u64::try_from(nanos).map_err(negative)?;
        self.visit_u64(nanos)
    }
}
