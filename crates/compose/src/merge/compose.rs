//! Compose's rules for merging, where they differ from those of `docker stack`.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::values;
use crate::model::{Config, FileReference, Port, Service};

/// Puts the keys of the earlier networks and volumes below those of the later ones.
pub(super) fn objects(base: &Config, over: &mut Config) -> Result<(), serde_json::Error> {
    for (name, network) in &mut over.networks {
        let pools = network.ipam.config.clone();
        inherit(base.networks.get(name), network)?;
        if !pools.is_empty() {
            network.ipam.config = pools;
        }
    }
    over.volumes.iter_mut().try_for_each(|(name, it)| inherit(base.volumes.get(name), it))
}

fn inherit<T: Serialize + DeserializeOwned>(
    base: Option<&T>,
    over: &mut T,
) -> Result<(), serde_json::Error> {
    let Some(base) = base else { return Ok(()) };
    let mut merged = serde_json::to_value(base)?;
    values(&mut merged, serde_json::to_value(&*over)?);
    *over = serde_json::from_value(merged)?;
    Ok(())
}

/// The merged lists of a service whose entries Compose tells apart by other keys.
pub(super) struct Lists {
    ports: Vec<Port>,
    secrets: Vec<FileReference>,
    configs: Vec<FileReference>,
    /// By network.
    aliases: BTreeMap<String, Vec<String>>,
}

impl Lists {
    pub(super) fn merge(base: &Service, over: &Service) -> Self {
        let mut aliases = BTreeMap::<String, Vec<String>>::new();
        for (name, network) in base.networks.iter().chain(&over.networks) {
            let own = network.iter().flat_map(|it| it.aliases.iter().cloned());
            aliases.entry(name.clone()).or_default().extend(own);
        }
        Self {
            ports: [base.ports.clone(), over.ports.clone()].concat(),
            secrets: [base.secrets.clone(), over.secrets.clone()].concat(),
            configs: [base.configs.clone(), over.configs.clone()].concat(),
            aliases,
        }
    }

    /// Stores the lists, and drops the entries of all lists that later entries replace.
    pub(super) fn put(mut self, to: &mut Service) {
        to.ports = self.ports;
        to.secrets = self.secrets;
        to.configs = self.configs;
        keep_last(&mut to.ports, |it| {
            let protocol = it.protocol.replace("tcp", "");
            let address = if it.host_ip == "0.0.0.0" { "" } else { it.host_ip.as_str() };
            (address.to_owned(), it.published, it.target, protocol)
        });
        let file = |it: &FileReference| {
            let target = if it.target.is_empty() { &it.source } else { &it.target };
            target.trim_start_matches("/run/secrets/").to_owned()
        };
        keep_last(&mut to.secrets, file);
        keep_last(&mut to.configs, file);
        keep_last(&mut to.devices, |it| {
            it.split(':').rfind(|part| part.starts_with('/')).unwrap_or(it).to_owned()
        });
        keep_last(&mut to.tmpfs, |it| it.split(':').next().map(str::to_owned));
        for list in [&mut to.dns, &mut to.dns_opt, &mut to.dns_search, &mut to.extra_hosts] {
            keep_last(list, String::clone);
        }
        for (name, network) in &mut to.networks {
            let Some(network) = network else { continue };
            network.aliases = self.aliases.remove(name).unwrap_or_default();
            keep_last(&mut network.aliases, String::clone);
        }
    }
}

/// Of the entries with the same key, the last one takes the place of the first.
fn keep_last<T, K: PartialEq>(list: &mut Vec<T>, key: impl Fn(&T) -> K) {
    for entry in std::mem::take(list) {
        match list.iter().position(|it| key(it) == key(&entry)) {
            Some(index) => list[index] = entry,
            None => list.push(entry),
        }
    }
}
