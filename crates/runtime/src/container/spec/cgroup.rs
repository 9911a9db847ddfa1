//! The CPU and block I/O settings of a container's cgroup.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use oci_spec::runtime::{
    LinuxBlockIo, LinuxCpu, LinuxThrottleDevice, LinuxThrottleDeviceBuilder, LinuxWeightDevice,
    LinuxWeightDeviceBuilder,
};

use super::{bad, built};
use crate::Error;
use crate::container::{CgroupSettings, DeviceValue};

/// Length of the time slice a CPU limit counts in, in microseconds.
const CPU_PERIOD: u64 = 100_000;

/// The settings that the cgroups of this host can apply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CgroupSupport {
    /// The CPUs that are online, such as `0-3`.
    pub cpus: String,
    /// The memory nodes that are online.
    pub memory_nodes: String,
    /// [`CgroupSettings::io_weight`] and [`CgroupSettings::device_io_weights`].
    pub io_weight: bool,
    /// [`CgroupSettings::oom_kill_disable`].
    pub oom_kill_disable: bool,
}

impl CgroupSupport {
    /// Reads `/sys`.
    #[must_use]
    pub fn read() -> Self {
        let text = |path| fs::read_to_string(path).ok().map(|text| text.trim().to_owned());
        let controllers = text("/sys/fs/cgroup/cgroup.controllers");
        Self {
            cpus: text("/sys/devices/system/cpu/online").unwrap_or_default(),
            // A kernel without NUMA has no such file.
            memory_nodes: text("/sys/devices/system/node/online").unwrap_or_else(|| "0".into()),
            io_weight: match &controllers {
                Some(controllers) => controllers.split(' ').any(|it| it == "io"),
                None => Path::new("/sys/fs/cgroup/blkio/blkio.weight").exists(),
            },
            oom_kill_disable: controllers.is_none(),
        }
    }
}

/// `None` if nothing is set.
pub(super) fn cpu(nano_cpus: u64, settings: &CgroupSettings) -> Option<LinuxCpu> {
    let (quota, period) = match nano_cpus {
        0 => (settings.cpu_quota_us, settings.cpu_period_us),
        nanos => {
            let quota = u128::from(nanos) * u128::from(CPU_PERIOD) / 1_000_000_000;
            // The kernel refuses less than a millisecond.
            (i64::try_from(quota).unwrap_or(i64::MAX).max(1000), CPU_PERIOD)
        }
    };
    let mut cpu = LinuxCpu::default();
    cpu.set_quota(set(quota)).set_period(set(period)).set_shares(set(settings.cpu_shares));
    cpu.set_cpus(set(settings.cpuset_cpus.clone())).set_mems(set(settings.cpuset_mems.clone()));
    set(cpu)
}

/// `None` if nothing is set.
pub(super) fn block_io(settings: &CgroupSettings) -> Result<Option<LinuxBlockIo>, Error> {
    let throttles =
        |all: &[DeviceValue]| all.iter().map(throttle).collect::<Result<_, _>>().map(set);
    let weights = settings.device_io_weights.iter().map(weight).collect::<Result<_, _>>()?;
    let mut io = LinuxBlockIo::default();
    io.set_weight(set(settings.io_weight)).set_weight_device(set(weights));
    io.set_throttle_read_bps_device(throttles(&settings.read_bytes_per_s)?);
    io.set_throttle_write_bps_device(throttles(&settings.write_bytes_per_s)?);
    io.set_throttle_read_iops_device(throttles(&settings.reads_per_s)?);
    io.set_throttle_write_iops_device(throttles(&settings.writes_per_s)?);
    Ok(set(io))
}

fn throttle(limit: &DeviceValue) -> Result<LinuxThrottleDevice, Error> {
    let (major, minor) = numbers(&limit.path)?;
    LinuxThrottleDeviceBuilder::default()
        .major(major)
        .minor(minor)
        .rate(limit.value)
        .build()
        .map_err(built)
}

fn weight(weight: &DeviceValue) -> Result<LinuxWeightDevice, Error> {
    let (major, minor) = numbers(&weight.path)?;
    let weight = u16::try_from(weight.value).unwrap_or(u16::MAX);
    LinuxWeightDeviceBuilder::default()
        .major(major)
        .minor(minor)
        .weight(weight)
        .build()
        .map_err(built)
}

/// Major and minor number of a block device.
fn numbers(path: &Path) -> Result<(i64, i64), Error> {
    let found = fs::metadata(path).ok().filter(|it| it.file_type().is_block_device());
    let missing =
        || bad("block I/O", format!("{} is not a block device of this host", path.display()));
    let device = found.ok_or_else(missing)?.rdev();
    Ok((rustix::fs::major(device).into(), rustix::fs::minor(device).into()))
}

/// `None` for a zero or empty value.
fn set<T: Default + PartialEq>(value: T) -> Option<T> {
    Some(value).filter(|value| *value != T::default())
}
