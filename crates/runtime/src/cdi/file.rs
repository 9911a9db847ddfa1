//! A CDI file, in JSON or YAML.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::Value;
use swarm_types::cdi;

use crate::image::config::nullable;

/// NVIDIA's file for eight GPUs has about 100 KiB.
const MAX_FILE_BYTES: u64 = 4 << 20;
const HOOKS: [&str; 6] =
    ["prestart", "createRuntime", "createContainer", "startContainer", "poststart", "poststop"];

/// Keys that Swarm does not apply.
type Unknown = BTreeMap<String, Value>;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct File {
    cdi_version: String,
    pub(super) kind: String,
    pub(super) devices: Vec<Device>,
    /// For a container with any device of this file.
    #[serde(default, deserialize_with = "nullable")]
    pub(super) container_edits: Edits,
    /// The specification gives them no effect on containers.
    #[serde(rename = "annotations")]
    _annotations: Option<Unknown>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Device {
    pub(super) name: String,
    #[serde(default, deserialize_with = "nullable")]
    pub(super) container_edits: Edits,
    #[serde(rename = "annotations")]
    _annotations: Option<Unknown>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Edits {
    #[serde(deserialize_with = "nullable")]
    pub(super) env: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub(super) device_nodes: Vec<Node>,
    #[serde(deserialize_with = "nullable")]
    pub(super) mounts: Vec<Mount>,
    #[serde(deserialize_with = "nullable")]
    pub(super) hooks: Vec<Hook>,
    #[serde(deserialize_with = "nullable")]
    pub(super) additional_gids: Vec<u32>,
    #[serde(flatten)]
    unknown: Unknown,
}

/// A device file. Without a type or numbers, it gets those of the file on the host.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(super) struct Node {
    pub(super) path: PathBuf,
    pub(super) host_path: Option<PathBuf>,
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) major: i64,
    pub(super) minor: i64,
    pub(super) file_mode: Option<u32>,
    /// Letters of `rwm`; empty means all, and `none` none.
    pub(super) permissions: String,
    pub(super) uid: Option<u32>,
    pub(super) gid: Option<u32>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(super) struct Mount {
    pub(super) host_path: PathBuf,
    pub(super) container_path: PathBuf,
    #[serde(rename = "type")]
    pub(super) kind: Option<String>,
    #[serde(deserialize_with = "nullable")]
    pub(super) options: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Hook {
    #[serde(rename = "hookName")]
    pub(super) stage: String,
    pub(super) path: PathBuf,
    pub(super) args: Option<Vec<String>>,
    pub(super) env: Option<Vec<String>>,
    /// Seconds.
    pub(super) timeout: Option<i64>,
}

impl File {
    /// The error is the reason why no device of the file can be used.
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let metadata = fs::metadata(path).map_err(|why| why.to_string())?;
        if !metadata.is_file() || metadata.len() > MAX_FILE_BYTES {
            return Err(format!("not a regular file of at most {MAX_FILE_BYTES} bytes"));
        }
        let bytes = fs::read(path).map_err(|why| why.to_string())?;
        let file: Self = if path.extension().is_some_and(|it| it == "json") {
            serde_json::from_slice(&bytes).map_err(|why| why.to_string())?
        } else {
            serde_yaml::from_slice(&bytes).map_err(|why| why.to_string())?
        };
        let major = file.cdi_version.trim_start_matches('v').split('.').next();
        if !matches!(major, Some("0" | "1")) {
            return Err(format!("cdiVersion {:?} is not supported", file.cdi_version));
        }
        if !cdi::is_kind(&file.kind) {
            return Err(format!("kind {:?} is not VENDOR/CLASS", file.kind));
        }
        file.container_edits.fault().map_or(Ok(file), Err)
    }
}

impl Device {
    /// Why no container can get this device.
    pub(super) fn fault(&self) -> Option<String> {
        if !cdi::is_name(&self.name) {
            return Some("a name has letters, digits and _-.:".to_owned());
        }
        self.container_edits.fault()
    }
}

impl Edits {
    fn fault(&self) -> Option<String> {
        if let Some((key, _)) = self.unknown.iter().find(|(_, value)| !value.is_null()) {
            return Some(format!("containerEdits.{key} is not supported"));
        }
        if let Some(pair) = self.env.iter().find(|it| it.find('=').is_none_or(|at| at == 0)) {
            return Some(format!("env {pair:?} is not KEY=VALUE"));
        }
        if let Some(hook) = self.hooks.iter().find(|it| !HOOKS.contains(&it.stage.as_str())) {
            return Some(format!("hookName {:?} is not supported", hook.stage));
        }
        let nodes = self.device_nodes.iter().map(|it| &it.path);
        let mounts = self.mounts.iter().map(|it| &it.container_path);
        let mut paths = nodes.chain(mounts).chain(self.hooks.iter().map(|it| &it.path));
        if let Some(path) = paths.find(|it| !it.is_absolute()) {
            return Some(format!("the path \"{}\" is not absolute", path.display()));
        }
        self.device_nodes.iter().find_map(Node::fault)
    }
}

impl Node {
    fn fault(&self) -> Option<String> {
        let Self { kind, permissions, .. } = self;
        if !["", "b", "c", "u", "p"].contains(&kind.as_str()) {
            return Some(format!("type {kind:?} of a device node is not b, c, u or p"));
        }
        let is_valid = permissions == "none" || permissions.chars().all(|it| "rwm".contains(it));
        (!is_valid).then(|| format!("permissions {permissions:?} are not letters of rwm"))
    }

    pub(super) fn source(&self) -> &Path {
        self.host_path.as_deref().unwrap_or(&self.path)
    }
}
