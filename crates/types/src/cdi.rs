//! GPUs and other devices of the Container Device Interface (CDI): a node's devices, a container's requests,
//! and the matching of the two. The scheduler and the node use the same matching.
//!
//! A reservation excludes tasks that share the device, or one `gpus: all` would void every reservation.
//! Every device counts as host access, because its hooks run as root on the image's files.

use crate::spec::task::{GenericResource, TaskSpec};

/// The driver of requests that name devices in full.
pub const DRIVER: &str = "cdi";
/// The OCI runtime that Docker needs for NVIDIA's GPUs. Swarm accepts the name and uses CDI instead.
pub const NVIDIA_RUNTIME: &str = "nvidia";
/// The name under which vendors list all devices of a kind together.
pub const ALL: &str = "all";
/// The folders of the CDI specification. A device in a later folder replaces one in an earlier folder.
pub const SPEC_DIRS: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];

const GPU: &str = "gpu";
const NVIDIA: &str = "nvidia.com/gpu";
/// Drivers of Docker's device requests with their kinds. A request without a driver prefers the first.
const VENDORS: [(&str, &str); 2] = [("nvidia", NVIDIA), ("amd", "amd.com/gpu")];
/// Capabilities that Docker knows for GPUs. A CDI device brings the files for all of them.
const CAPABILITIES: [&str; 9] =
    [GPU, "nvidia", "amd", "compute", "compat32", "graphics", "utility", "video", "display"];

/// One name in the CDI files of a node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CdiDevice {
    /// `VENDOR/CLASS`, such as `nvidia.com/gpu`.
    pub kind: String,
    /// Such as `0`, a UUID or `all`.
    pub name: String,
    /// The physical devices behind this name, each by its main name.
    pub units: Vec<String>,
}

impl CdiDevice {
    /// `VENDOR/CLASS=NAME`
    #[must_use]
    pub fn full_name(&self) -> String {
        format!("{}={}", self.kind, self.name)
    }

    /// Whether this is the main name of one physical device.
    #[must_use]
    pub fn is_unit(&self) -> bool {
        self.units == std::slice::from_ref(&self.name)
    }
}

/// Devices that a container shares with other containers, as in Docker's `HostConfig.DeviceRequests`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeviceRequest {
    /// `cdi`, `nvidia`, `amd`, or empty for the GPUs of any vendor.
    pub driver: String,
    /// Number of GPUs; -1 means all, and 0 those in `ids`.
    pub count: i64,
    /// `VENDOR/CLASS=NAME`. For GPUs, `NAME` is enough.
    pub ids: Vec<String>,
    /// Alternatives, of which the driver must serve one. Each is a list with commas: `gpu,compute`.
    pub capabilities: Vec<String>,
}

/// Why the devices of a node do not satisfy a request.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unavailable {
    /// No CDI file has this name.
    #[error("no CDI device {0}")]
    Unknown(String),
    /// A task has reserved the device with this name, or a part of it.
    #[error("another task has reserved {0}")]
    Reserved(String),
    /// No CDI file of the node has a device.
    #[error("needs a GPU, but the node has no CDI file with one")]
    NoFile,
    /// Too few GPUs exist, or other tasks have reserved them.
    #[error("needs {wanted} {kind}, {left} available")]
    TooFew {
        /// The kind, or `gpu` on a node without any.
        kind: String,
        /// The minimum number that satisfies the request.
        wanted: usize,
        /// GPUs that no task has reserved.
        left: usize,
    },
}

impl DeviceRequest {
    /// A request for devices by their full names.
    #[must_use]
    pub fn named(ids: Vec<String>) -> Self {
        Self { driver: DRIVER.to_owned(), ids, ..Self::default() }
    }

    /// The request that NVIDIA's runtime reads from a value of `NVIDIA_VISIBLE_DEVICES`.
    #[must_use]
    pub fn of_visible_devices(value: &str) -> Option<Self> {
        let (count, ids) = match value.trim() {
            "" | "none" | "void" => return None,
            ALL => (-1, Vec::new()),
            list => (0, list.split(',').map(|id| id.trim().to_owned()).collect()),
        };
        Some(Self { driver: "nvidia".to_owned(), count, ids, capabilities: vec![GPU.to_owned()] })
    }

    /// Whether it asks for GPUs.
    #[must_use]
    pub fn is_for_gpus(&self) -> bool {
        let is_gpu = |id: &String| split(id).is_some_and(|(kind, _)| class(kind) == GPU);
        self.driver != DRIVER || self.ids.iter().any(is_gpu)
    }

    /// Why no node can satisfy this request; `None` for a valid request.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        let Self { driver, count, ids, capabilities } = self;
        let is_served = |all: &String| all.split(',').all(|it| CAPABILITIES.contains(&it));
        let is_bad = |id: &&String| split(id).is_none() && (driver == DRIVER || !is_name(id));
        if !["", DRIVER].contains(&driver.as_str()) && self.vendor().is_none() {
            return Some(format!("unknown device driver {driver:?}: use nvidia, amd or cdi"));
        }
        if *count < -1 {
            return Some(format!("invalid count of devices: {count}"));
        }
        if *count != 0 && !ids.is_empty() {
            return Some("cannot set both Count and DeviceIDs on device request".to_owned());
        }
        if let Some(id) = ids.iter().find(is_bad) {
            return Some(format!("invalid device {id:?}: write VENDOR/CLASS=NAME"));
        }
        if driver == DRIVER {
            return ids.is_empty().then(|| "the cdi driver needs device IDs".to_owned());
        }
        let has_capability =
            capabilities.iter().any(is_served) || capabilities.is_empty() && !driver.is_empty();
        (!has_capability).then(|| {
            format!(
                "no device driver has the capabilities {capabilities:?}: use gpu, or a CDI name"
            )
        })
    }

    /// The devices that satisfy this request. `is_free` says, by kind and main name, whether the container
    /// may use a physical device. A count of -1 takes all free GPUs, and at least one.
    ///
    /// # Errors
    ///
    /// When `devices` lacks a device, or too few are free.
    pub fn choose<'d>(
        &self,
        devices: &'d [CdiDevice],
        is_free: impl Fn(&str, &str) -> bool,
    ) -> Result<Vec<&'d CdiDevice>, Unavailable> {
        let is_usable = |it: &&CdiDevice| it.units.iter().all(|unit| is_free(&it.kind, unit));
        let gpus = self.vendor().unwrap_or_else(|| gpu_kind(devices));
        let find = |id: &str| {
            let (kind, name) = split(id).unwrap_or((gpus, id));
            let found = devices.iter().find(|it| it.kind == kind && it.name == name);
            let found = found.ok_or_else(|| Unavailable::Unknown(format!("{kind}={name}")))?;
            Some(found).filter(is_usable).ok_or_else(|| Unavailable::Reserved(found.full_name()))
        };
        if self.count == 0 {
            return self.ids.iter().map(|id| find(id.as_str())).collect();
        }
        if devices.is_empty() {
            return Err(Unavailable::NoFile);
        }
        let count = usize::try_from(self.count).ok();
        if let (None, Ok(all)) = (count, find(ALL)) {
            return Ok(vec![all]);
        }
        let units = devices.iter().filter(|it| it.kind == gpus && it.is_unit()).filter(is_usable);
        let chosen: Vec<&CdiDevice> = units.take(count.unwrap_or(usize::MAX)).collect();
        let wanted = count.unwrap_or(1);
        if chosen.len() < wanted {
            return Err(Unavailable::TooFew { kind: gpus.to_owned(), wanted, left: chosen.len() });
        }
        Ok(chosen)
    }

    fn vendor(&self) -> Option<&'static str> {
        VENDORS.into_iter().find(|(driver, _)| *driver == self.driver).map(|(_, kind)| kind)
    }
}

/// The kind of GPUs for a request that names no vendor.
fn gpu_kind(devices: &[CdiDevice]) -> &str {
    let kinds = || devices.iter().map(|it| it.kind.as_str());
    let preferred = VENDORS.into_iter().find_map(|(_, known)| kinds().find(|it| *it == known));
    preferred.or_else(|| kinds().find(|it| class(it) == GPU)).unwrap_or(GPU)
}

/// Splits `VENDOR/CLASS=NAME` into kind and name; `None` for any other text, such as a path.
#[must_use]
pub fn split(full_name: &str) -> Option<(&str, &str)> {
    full_name.split_once('=').filter(|(kind, name)| is_kind(kind) && is_name(name))
}

/// Whether a text is `VENDOR/CLASS`.
#[must_use]
pub fn is_kind(text: &str) -> bool {
    let is_part = |part: &str| is_name(part) && !part.contains(':');
    text.split_once('/').is_some_and(|(vendor, class)| is_part(vendor) && is_part(class))
}

/// Whether a text can name a device within its kind.
#[must_use]
pub fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(|it| it.is_ascii_alphanumeric() || "_-.:".contains(it))
}

fn class(kind: &str) -> &str {
    kind.rsplit('/').next().unwrap_or(kind)
}

/// Whether a reservation of the generic resource `wanted` takes units of `kind`. `gpu` takes those of
/// `nvidia.com/gpu`, and so does `NVIDIA-GPU`, the name in Docker's documentation.
#[must_use]
pub fn is_of_kind(wanted: &str, kind: &str) -> bool {
    wanted == kind
        || wanted.eq_ignore_ascii_case(class(kind))
        || wanted.eq_ignore_ascii_case("NVIDIA-GPU") && kind == NVIDIA
}

/// Whether the task has exclusive use of its units of `kind`. Otherwise it shares them.
#[must_use]
pub fn reserves(task: &TaskSpec, kind: &str) -> bool {
    task.resources.reservations.generic.iter().any(|it| is_of_kind(it.kind(), kind))
}

/// The physical devices of a node, as resources that tasks can reserve.
#[must_use]
pub fn resources(devices: &[CdiDevice]) -> Vec<GenericResource> {
    let named =
        |it: &CdiDevice| GenericResource::Named { kind: it.kind.clone(), value: it.name.clone() };
    devices.iter().filter(|it| it.is_unit()).map(named).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::grammar::gpus;

    fn node() -> Vec<CdiDevice> {
        let device = |kind: &str, name: &str, units: &str| CdiDevice {
            kind: kind.to_owned(),
            name: name.to_owned(),
            units: units.split(' ').map(str::to_owned).collect(),
        };
        vec![
            device("intel.com/gpu", "card0", "card0"),
            device(NVIDIA, "0", "0"),
            device(NVIDIA, "1", "1"),
            device(NVIDIA, "GPU-b", "1"),
            device(NVIDIA, ALL, "0 1"),
        ]
    }

    #[test]
    fn request_gets_its_devices_or_the_reason() {
        let devices = node();
        for (request, reserved, expected) in [
            ("all", "", "all"),
            ("all", "0", "1"),
            ("all", "0 1", "needs 1 nvidia.com/gpu, 0 available"),
            ("1", "", "0"),
            ("1", "0", "1"),
            ("3", "", "needs 3 nvidia.com/gpu, 2 available"),
            ("device=GPU-b", "0", "GPU-b"),
            ("device=GPU-b", "1", "another task has reserved nvidia.com/gpu=GPU-b"),
            ("device=2", "", "no CDI device nvidia.com/gpu=2"),
            ("device=intel.com/gpu=card0", "", "card0"),
            ("driver=amd", "", "needs 1 amd.com/gpu, 0 available"),
        ] {
            let is_free = |_: &str, unit: &str| reserved.split(' ').all(|it| it != unit);
            let found = match gpus(request).unwrap().choose(&devices, is_free) {
                Ok(chosen) => Vec::from_iter(chosen.iter().map(|it| it.name.as_str())).join(" "),
                Err(why) => why.to_string(),
            };
            assert_eq!(found, expected, "{request} while {reserved:?} is reserved");
        }
        assert_eq!(resources(&devices).len(), 3);
        let without_file = gpus("all").unwrap().choose(&[], |_, _| true).err();
        assert_eq!(without_file, Some(Unavailable::NoFile));
    }

    #[test]
    fn invalid_request_is_refused_by_name() {
        for (request, named) in [
            ("driver=tpu", "tpu"),
            ("count=1,device=0", "both Count and DeviceIDs"),
            ("capabilities=tpu", "tpu"),
            ("driver=cdi,device=0", "VENDOR/CLASS=NAME"),
            ("count=-2", "count"),
            ("options=a=b", "options"),
        ] {
            let refusal = gpus(request).unwrap_err().to_string();
            assert!(refusal.contains(named), "{request}: {refusal}");
        }
    }
}
