//! Objects in the JSON shape of Docker's API: its keys, nanoseconds, and nothing where Docker
//! leaves a key out.

mod cluster;
mod container;
mod container_mounts;
mod container_networks;
mod host_config;
mod image;
mod inspected;
mod instance;
mod network;
mod node;
mod node_info;
mod node_network;
mod payload;
mod service;
mod surroundings;
mod task;
mod volume;
pub mod words;

use serde_json::{Map, Value, json};
use swarm_types::spec::Driver;
use swarm_types::{Meta, Timestamp};

pub use cluster::cluster;
pub use cluster::cluster_spec;
pub use image::image;
pub use image::{image_history, image_id, image_summary};
pub use inspected::container;
pub use instance::{
    Instance, container_labels, container_state, container_summary, health, is_image,
};
pub use network::{cluster_network, local_network, network};
pub use node::node;
pub use node_info::info;
pub use node_network::{node_network_id, node_networks};
pub use payload::{config, secret};
pub use service::service;
pub use service::service_with_status;
pub(crate) use service::spec as service_spec;
pub use surroundings::{NetworkNames, Surroundings};
pub use task::task;
pub use task::tasks;
pub use volume::volume;

/// An object that is built key by key. Omitted keys are kept aside with their zero value, so that
/// a template can tell an empty field from an unknown one.
#[derive(Default)]
struct Fields {
    visible: Map<String, Value>,
    unset: Map<String, Value>,
}

impl Fields {
    /// A key that is always there.
    fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.visible.insert(key.to_owned(), value.into());
        self
    }

    /// A key that is left out when its value is zero, empty or null.
    fn with_some(mut self, key: &str, value: impl Into<Value>) -> Self {
        let value = value.into();
        let empty = match &value {
            Value::Null => true,
            Value::Bool(flag) => !flag,
            Value::Number(number) => number.as_f64() == Some(0.0),
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(fields) => fields.is_empty(),
        };
        let fields = if empty { &mut self.unset } else { &mut self.visible };
        fields.insert(key.to_owned(), value);
        self
    }

    /// A key that is left out only when there is no value: `false` and 0 are shown.
    fn with_option(self, key: &str, value: Option<impl Into<Value>>) -> Self {
        match value {
            Some(value) => self.with(key, value),
            None => self.without(&[key]),
        }
    }

    /// Docker's keys that have no value here.
    fn without(mut self, keys: &[&str]) -> Self {
        self.unset.extend(keys.iter().map(|key| ((*key).to_owned(), Value::Null)));
        self
    }

    /// `Version.Index` is the version of the spec, as an update has to name that.
    fn with_meta(self, meta: &Meta) -> Self {
        self.with("Version", Fields::default().with("Index", meta.spec_version))
            .with("CreatedAt", time(meta.created_at))
            .with("UpdatedAt", time(meta.updated_at))
    }
}

impl From<Fields> for Value {
    fn from(fields: Fields) -> Self {
        let mut object = fields.visible;
        object.insert(swarm_template::UNSET.to_owned(), Self::Object(fields.unset));
        Self::Object(object)
    }
}

/// A view without the keys that only templates see.
fn visible(view: &Value) -> Value {
    serde_json::to_value(swarm_template::VisibleJson(view)).unwrap_or_default()
}

/// A number as Go writes it: without decimals when it has none.
fn number(value: f64) -> Value {
    #[expect(clippy::cast_possible_truncation, reason = "whole, and small enough to be exact")]
    if value.fract() == 0.0 && value.abs() < 1e15 { (value as i64).into() } else { value.into() }
}

fn each<T>(items: &[T], fields: impl Fn(&T) -> Fields) -> Vec<Value> {
    items.iter().map(|item| fields(item).into()).collect()
}

/// RFC 3339 with nanoseconds, in UTC.
pub fn time(at: Timestamp) -> Value {
    let text = jiff::Timestamp::from_nanosecond(i128::from(at.0)).map(|time| time.to_string());
    Value::from(text.unwrap_or_default())
}

/// Go's zero time, for events that have not happened.
pub fn no_time() -> Value {
    Value::from("0001-01-01T00:00:00Z")
}

/// Docker's unit of durations.
fn nanoseconds(duration: std::time::Duration) -> Value {
    Value::from(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX))
}

fn driver(driver: &Driver) -> Value {
    Fields::default()
        .with_some("Name", driver.name.as_str())
        .with_some("Options", json!(driver.options))
        .into()
}
