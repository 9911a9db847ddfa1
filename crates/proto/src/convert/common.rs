//! Conversion of fields that all kinds of objects share.

use swarm_types::spec::{Annotations, Driver};
use swarm_types::{ClockReading, Meta, Sensitive};

use crate::codec::mirror;
use crate::{DecodeError, v1};

mirror!(Annotations { name: same, labels: same, fields: filled_box });
mirror!(Driver { name: same, options: same });
mirror!(Meta {
    version: same,
    spec_version: same,
    decided_version: same,
    created_ahead_secs: same,
    updated_ahead_secs: same,
    offsets: list,
} as { created_at_ns = created_at: time, updated_at_ns = updated_at: time });
mirror!(ClockReading {} as { now_ns = now: time, ahead_ns = ahead: offset });

impl From<&Sensitive> for v1::Sensitive {
    fn from(it: &Sensitive) -> Self {
        Self { value: it.expose().to_vec() }
    }
}

impl TryFrom<v1::Sensitive> for Sensitive {
    type Error = DecodeError;
    fn try_from(mut it: v1::Sensitive) -> Result<Self, DecodeError> {
        Ok(Self::new(std::mem::take(&mut it.value)))
    }
}
