//! Merges several files; later files win.
//!
//! A value that is empty overrides nothing, and most lists are appended, as in Docker. In two
//! cases Docker's merge loses what the user wrote, and this one does not: ports without a
//! published port are told apart by their target, and the test of a health check is replaced.

mod compose;

use std::collections::BTreeMap;

use serde_json::Value;

use crate::error::Path;
use crate::fields::Read;
use crate::model::{Config, Logging, Port, Service, ServiceNetwork};
use crate::{Dialect, tags};

/// Lists that are replaced as a whole.
const REPLACED: [&str; 3] = ["command", "entrypoint", "test"];

/// Merges `over` on top of `base`, after it has removed the `cleared` places from `base`.
pub(crate) fn over(
    base: &mut Config,
    over: Config,
    cleared: &[Path],
    dialect: Dialect,
) -> Read<()> {
    tags::clear(base, &[], cleared).map_err(|error| Path::default().fault(error.to_string()))?;
    merge(base, over, dialect)
}

pub(crate) fn merge(base: &mut Config, mut over: Config, dialect: Dialect) -> Read<()> {
    if dialect == Dialect::Compose {
        compose::objects(base, &mut over).map_err(|it| Path::default().fault(it.to_string()))?;
        if !over.name.is_empty() {
            base.name = over.name;
        }
    }
    for (name, over) in over.services {
        let merged = match base.services.remove(&name) {
            Some(base) => service(base, over, dialect)
                .map_err(|error| Path::of(&["services", &name]).fault(error.to_string()))?,
            None => over,
        };
        base.services.insert(name, merged);
    }
    base.networks.extend(over.networks);
    base.volumes.extend(over.volumes);
    base.secrets.extend(over.secrets);
    base.configs.extend(over.configs);
    Ok(())
}

/// The later definition of a service on top of the earlier one.
pub(crate) fn service(
    mut base: Service,
    mut over: Service,
    dialect: Dialect,
) -> Result<Service, serde_json::Error> {
    let lists = (dialect == Dialect::Compose).then(|| compose::Lists::merge(&base, &over));
    let keep = Special::merge(&mut base, &mut over);
    let mut merged = serde_json::to_value(base)?;
    values(&mut merged, serde_json::to_value(over)?);
    let mut merged: Service = serde_json::from_value(merged)?;
    keep.put(&mut merged);
    if let Some(lists) = lists {
        lists.put(&mut merged);
    }
    Ok(merged)
}

/// Fields with merge rules of their own.
struct Special {
    depends_on: BTreeMap<String, crate::model::Dependency>,
    ports: Vec<Port>,
    secrets: Vec<crate::model::FileReference>,
    configs: Vec<crate::model::FileReference>,
    volumes: Vec<crate::model::ServiceVolume>,
    ulimits: BTreeMap<String, crate::model::Ulimit>,
    networks: BTreeMap<String, Option<ServiceNetwork>>,
    logging: Option<Logging>,
}

impl Special {
    /// Takes these fields out of both.
    fn merge(base: &mut Service, over: &mut Service) -> Self {
        use std::mem::take;
        let mut depends_on = take(&mut base.depends_on);
        depends_on.extend(take(&mut over.depends_on));
        let mut ulimits = take(&mut base.ulimits);
        ulimits.extend(take(&mut over.ulimits));
        let mut networks = take(&mut base.networks);
        for (name, over) in take(&mut over.networks) {
            let network = networks.entry(name).or_default();
            *network = match (network.take(), over) {
                (Some(base), Some(over)) => Some(attachment(base, over)),
                (base, over) => over.or(base),
            };
        }
        let port = |port: &Port| match port.published {
            0 => (0, port.target, port.protocol.clone()),
            published => (published, 0, String::new()),
        };
        Self {
            depends_on,
            ulimits,
            networks,
            ports: keyed(take(&mut base.ports), take(&mut over.ports), port),
            secrets: keyed(take(&mut base.secrets), take(&mut over.secrets), |it| {
                it.source.clone()
            }),
            configs: keyed(take(&mut base.configs), take(&mut over.configs), |it| {
                it.source.clone()
            }),
            volumes: keyed(take(&mut base.volumes), take(&mut over.volumes), |it| {
                it.target.clone()
            }),
            logging: logging(base.logging.take(), over.logging.take()),
        }
    }

    fn put(self, service: &mut Service) {
        service.depends_on = self.depends_on;
        service.ulimits = self.ulimits;
        service.networks = self.networks;
        service.ports = self.ports;
        service.secrets = self.secrets;
        service.configs = self.configs;
        service.volumes = self.volumes;
        service.logging = self.logging;
    }
}

/// Later entries replace those with the same key; sorted by key when both lists have entries.
fn keyed<T, K: Ord>(base: Vec<T>, over: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    if over.is_empty() {
        return base;
    }
    let all = base.into_iter().chain(over).map(|entry| (key(&entry), entry));
    all.collect::<BTreeMap<K, T>>().into_values().collect()
}

fn attachment(mut base: ServiceNetwork, over: ServiceNetwork) -> ServiceNetwork {
    base.aliases = over.aliases;
    base.driver_opts.extend(over.driver_opts);
    if !over.ipv4_address.is_empty() {
        base.ipv4_address = over.ipv4_address;
    }
    if !over.ipv6_address.is_empty() {
        base.ipv6_address = over.ipv6_address;
    }
    base
}

/// Drops the earlier options if the later file names another driver.
fn logging(base: Option<Logging>, over: Option<Logging>) -> Option<Logging> {
    let (mut base, over) = match (base, over) {
        (Some(base), Some(over)) => (base, over),
        (base, over) => return over.or(base),
    };
    if !base.driver.is_empty() && !over.driver.is_empty() && base.driver != over.driver {
        return Some(over);
    }
    if base.driver.is_empty() {
        base.driver = over.driver;
    }
    base.options.extend(over.options);
    Some(base)
}

fn values(base: &mut Value, over: Value) {
    match (base, over) {
        (Value::Object(base), Value::Object(over)) => {
            for (key, over) in over {
                let is_replaced = REPLACED.contains(&key.as_str());
                match base.get_mut(&key) {
                    Some(base) if !is_replaced => values(base, over),
                    _ => {
                        base.insert(key, over);
                    }
                }
            }
        }
        (Value::Array(base), Value::Array(over)) => base.extend(over),
        (_, Value::Null) => {}
        (_, Value::String(text)) if text.is_empty() => {}
        (base, over) => *base = over,
    }
}
