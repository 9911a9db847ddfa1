//! Makes a volume on btrfs answer ioctls like one on ext4.
//!
//! Any user may create a subvolume, and a snapshot of the volume would omit its files. So without
//! `CAP_SYS_ADMIN`, btrfs's own ioctls fail with ENOTTY, and programs fall back to plain directories.
//!
//! libseccomp drops a call's conditional rules if it also has an unconditional one, and leaves open
//! which of two matching rules wins. So the rules here replace the unconditional one, and never overlap.

use oci_spec::OciSpecError;
use oci_spec::runtime::LinuxSeccompAction::{self, ScmpActAllow, ScmpActErrno, ScmpActLog};
use oci_spec::runtime::LinuxSeccompOperator::ScmpCmpMaskedEq;
use oci_spec::runtime::{LinuxSyscall, LinuxSyscallBuilder};

use super::json::argument;

const IOCTL: &str = "ioctl";
const ENOTTY: u32 = 25;
/// The requests of btrfs, by their low 16 bits: the type 0x94 and a number. The next bits differ for
/// 32-bit programs, and the kernel ignores the upper 32.
const BTRFS: Block = Block { start: 0x9400, len: 0x100 };
const ALL: Block = Block { start: 0, len: 0x1_0000 };
/// Other file systems have these too: `FICLONE`, `FICLONERANGE`, `FS_IOC_GETFSLABEL` and `FIDEDUPERANGE`.
const GENERIC: [u64; 4] = [0x9409, 0x940d, 0x9431, 0x9436];

/// The requests that one mask selects: `len` is a power of two, and divides `start`.
#[derive(Clone, Copy)]
struct Block {
    start: u64,
    len: u64,
}

impl Block {
    fn contains(self, request: u64) -> bool {
        (self.start..self.start + self.len).contains(&request)
    }

    /// Splits it until each part is either refused or not.
    fn parts(self) -> Vec<Self> {
        if self.len == 1 || !GENERIC.iter().any(|it| self.contains(*it)) {
            return vec![self];
        }
        let len = self.len / 2;
        let halves = [self.start, self.start + len].map(|start| Self { start, len });
        halves.into_iter().flat_map(Self::parts).collect()
    }

    fn is_refused(self) -> bool {
        BTRFS.contains(self.start) && !GENERIC.contains(&self.start)
    }

    fn rule(self) -> Result<LinuxSyscallBuilder, OciSpecError> {
        let request = argument(1, ScmpCmpMaskedEq, ALL.len - self.len, self.start)?;
        Ok(LinuxSyscallBuilder::default().names([IOCTL.to_owned()]).args([request]))
    }
}

/// Takes btrfs's ioctls out of a filter that allows all ioctls. A custom profile that already refuses
/// or selects them stays as it is.
pub(super) fn refuse_ioctls(
    default: LinuxSeccompAction,
    mut rules: Vec<LinuxSyscall>,
) -> Result<Vec<LinuxSyscall>, OciSpecError> {
    let own = Vec::from_iter(rules.iter().filter(|it| it.names().iter().any(|it| it == IOCTL)));
    let action = own.first().map_or(default, |it| it.action());
    let is_selective = own.iter().any(|it| it.args().is_some() || it.action() != action);
    if is_selective || !matches!(action, ScmpActAllow | ScmpActLog) {
        return Ok(rules);
    }
    for rule in &mut rules {
        rule.set_names(rule.names().iter().filter(|it| *it != IOCTL).cloned().collect());
    }
    rules.retain(|it| !it.names().is_empty());
    for block in ALL.parts() {
        if block.is_refused() {
            rules.push(block.rule()?.action(ScmpActErrno).errno_ret(ENOTTY).build()?);
        } else if action != default {
            rules.push(block.rule()?.action(action).build()?);
        }
    }
    Ok(rules)
}
