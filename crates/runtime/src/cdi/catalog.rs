//! The devices of all CDI files of a host.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use swarm_types::cdi::CdiDevice;
use swarm_types::fault::{HostFault, Output};

use super::file::{Edits, File};
use super::{CdiDevices, units};

/// Where a device is defined, by kind and name: the index of its file, and its index in that file.
type Definitions = BTreeMap<(String, String), (usize, usize)>;

#[derive(Debug, Default)]
pub(super) struct Catalog {
    pub(super) found: CdiDevices,
    files: Vec<File>,
    definitions: Definitions,
}

impl Catalog {
    /// A device in a later folder replaces one of the same name in an earlier folder.
    pub(super) fn read(dirs: &[PathBuf]) -> Self {
        let mut catalog = Self::default();
        for dir in dirs {
            catalog.add_dir(dir);
        }
        let mut kinds = BTreeMap::<&str, Vec<(&str, &Edits)>>::new();
        for ((kind, name), (file, device)) in &catalog.definitions {
            let edits = &catalog.files[*file].devices[*device].container_edits;
            kinds.entry(kind.as_str()).or_default().push((name.as_str(), edits));
        }
        let devices = kinds.iter().flat_map(|(kind, devices)| units::describe(kind, devices));
        catalog.found.devices = devices.collect();
        catalog
    }

    /// The edits for these devices, in the order of their use. The common edits of a file come once.
    pub(super) fn edits(&self, devices: &[&CdiDevice]) -> Vec<&Edits> {
        let mut edits = Vec::new();
        let mut files = BTreeSet::new();
        for it in devices {
            let key = (it.kind.clone(), it.name.clone());
            let Some((index, device)) = self.definitions.get(&key) else { continue };
            let file = &self.files[*index];
            if files.insert(*index) {
                edits.push(&file.container_edits);
            }
            edits.push(&file.devices[*device].container_edits);
        }
        edits
    }

    fn add_dir(&mut self, dir: &Path) {
        let mut own = Definitions::new();
        let mut twice = BTreeSet::new();
        for path in self.paths(dir) {
            let file = match File::read(&path) {
                Ok(file) => file,
                Err(why) => {
                    let path = path.display().to_string();
                    self.warn(HostFault::CdiFile { path, output: Output(why.to_string()) });
                    continue;
                }
            };
            for (index, device) in file.devices.iter().enumerate() {
                let key = (file.kind.clone(), device.name.clone());
                if let Some(why) = device.fault() {
                    let (kind, name) = &key;
                    self.warn(HostFault::CdiDevice {
                        device: format!("{kind}={name}"),
                        path: path.display().to_string(),
                        output: Output(why.to_string()),
                    });
                    self.definitions.remove(&key);
                } else if own.insert(key.clone(), (self.files.len(), index)).is_some() {
                    twice.insert(key);
                }
            }
            self.files.push(file);
        }
        self.definitions.extend(own);
        for key in twice {
            self.definitions.remove(&key);
            let (kind, name) = key;
            let path = dir.display().to_string();
            self.warn(HostFault::CdiDuplicate { device: format!("{kind}={name}"), path });
        }
    }

    fn paths(&mut self, dir: &Path) -> Vec<PathBuf> {
        let entries = match std::fs::read_dir(dir) {
            Ok(entries) => entries,
            Err(why) => {
                if why.kind() != ErrorKind::NotFound {
                    let path = dir.display().to_string();
                    self.warn(HostFault::CdiFolder { path, output: Output(why.to_string()) });
                }
                return Vec::new();
            }
        };
        let is_spec = |path: &PathBuf| {
            matches!(path.extension().and_then(|it| it.to_str()), Some("json" | "yaml" | "yml"))
        };
        let mut paths: Vec<PathBuf> =
            entries.flatten().map(|it| it.path()).filter(is_spec).collect();
        paths.sort();
        paths
    }

    fn warn(&mut self, warning: HostFault) {
        self.found.warnings.push(warning);
    }
}
