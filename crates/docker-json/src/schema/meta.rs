//! The parts that several objects of a cluster have.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::omit_empty;

/// The version of an object's spec, which an update has to name.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ObjectVersion {
    pub index: u64,
}

/// A plugin and its options.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Driver {
    #[serde(serialize_with = "omit_empty")]
    pub name: String,
    #[serde(serialize_with = "omit_empty")]
    pub options: BTreeMap<String, String>,
}

impl From<&swarm_types::spec::Driver> for Driver {
    fn from(driver: &swarm_types::spec::Driver) -> Self {
        Self { name: driver.name.clone(), options: driver.options.clone() }
    }
}

impl From<Driver> for swarm_types::spec::Driver {
    fn from(Driver { name, options }: Driver) -> Self {
        Self { name, options }
    }
}

/// RFC 3339 with nanoseconds, in UTC. `None` is Go's zero time, for events that have not happened.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Time(pub Option<swarm_types::Timestamp>);

impl From<swarm_types::Timestamp> for Time {
    fn from(at: swarm_types::Timestamp) -> Self {
        Self(Some(at))
    }
}

impl Serialize for Time {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self.0.and_then(|at| jiff::Timestamp::from_nanosecond(i128::from(at.0)).ok()) {
            Some(time) => to.collect_str(&time),
            None => to.serialize_str("0001-01-01T00:00:00Z"),
        }
    }
}
