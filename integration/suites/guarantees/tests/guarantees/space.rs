//! Writers that fill and free small disks, and the checks that history leaves room and that freed space returns.
//!
//! Scripts keep their live data below half of a disk. So only Swarm's own use can make a node short of space.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use netns_test::{Disk, Pool};

use crate::hosts::{COMMAND_TIMEOUT, Hosts};
use crate::stack::Event;
use crate::violation::{Verdict, Violation};
use crate::{releases, within};

pub(crate) const MIB: u64 = 1 << 20;
const BALLAST: &str = "/data/ballast";
/// A writer waits a second after each piece, so a node has time to react.
const PIECE_MIB: u64 = 32;
/// History leaves a tenth of the disk free, and at least this.
const MIN_FREE: u64 = 1_000_000_000;
/// What a pool needs besides its live data, however short its host is.
const POOL_OVERHEAD: u64 = 512 * MIB;
/// Records of volumes, and the file system's own blocks.
const SLACK: u64 = 64 * MIB;
/// Nodes make deletions durable every five minutes.
const RETURN_TIME: Duration = Duration::from_secs(360);
/// How the kernel and the daemon report a full disk.
const SIGNS_OF_SHORTAGE: [&str; 3] =
    ["o space left on device", "not enough disk space", "the pool is full"];

/// Writes a file of that size in the service's store, and overwrites it until it was written `times` times.
pub(crate) fn fill(hosts: &Hosts, stack: &str, service: &str, mib: u64, times: u32) -> Verdict {
    let script = format!(
        "for at in $(seq 0 {PIECE_MIB} {}); do \
         dd if=/dev/zero of={BALLAST} bs=1M seek=$at count={PIECE_MIB} conv=notrunc,fsync; sleep 1; done",
        mib.saturating_sub(1)
    );
    (0..times).try_for_each(|_| run_in(hosts, stack, service, &script))
}

pub(crate) fn free(hosts: &Hosts, stack: &str, service: &str) -> Verdict {
    run_in(hosts, stack, service, &format!("rm -f {BALLAST}"))
}

/// Does nothing during a fault, or if the cluster has no such service with a store. Either can happen in a
/// random script.
fn run_in(hosts: &Hosts, stack: &str, service: &str, script: &str) -> Verdict {
    assert!(!hosts.disks.is_empty(), "a writer needs `disk=` in the first line");
    let task = format!("{stack}_{service}");
    let has_store = || {
        let serving = hosts.serving(stack);
        serving.iter().any(|it| it.release.service == service && it.found.is_some())
    };
    let program = hosts.file("bin/swarm");
    let seconds = COMMAND_TIMEOUT.as_secs().to_string();
    // An earlier command may still replace the task. The outer error retries, and the inner one doesn't.
    within(releases::GRACE, || {
        let awaited = || within(releases::GRACE, || has_store().then_some(()).ok_or(()));
        if !hosts.faulty.is_empty() || awaited().is_err() {
            println!("{stack}| no writer runs in {task}");
            return Ok(Ok(()));
        }
        let ran = hosts.cluster.dev(&[
            "exec", "m1", "--", "timeout", &seconds, &program, "exec", &task, "sh", "-ec", script,
        ]);
        if ran.code == Some(0) {
            return Ok(Ok(()));
        }
        if is_short(&ran.stderr) {
            return Ok(Err(shortage("G7/write-lacks-space", hosts, &ran.to_string())));
        }
        Err(Violation::new("script/writer-failed", ran))
    })?
}

/// On small disks, no command may fail for lack of space.
pub(crate) fn check_command(hosts: &Hosts, event: &Event) -> Verdict {
    if !hosts.disks.is_empty() && event.code != Some(0) && is_short(&event.output) {
        return Err(shortage("G4/command-lacks-space", hosts, &event.output).tag(&event.tag()));
    }
    Ok(())
}

/// Waits until each running node has given back the space that it owes its host.
pub(crate) fn await_return(hosts: &Hosts) -> Verdict {
    let mut disks = hosts.disks.iter().filter(|(node, _)| !hosts.faulty.contains(*node));
    disks.try_for_each(|(node, disk)| {
        within(RETURN_TIME, || Usage::of(hosts, node, disk).check(node))?;
        println!("{}", Usage::of(hosts, node, disk).describe(node));
        Ok(())
    })
}

fn is_short(output: &str) -> bool {
    SIGNS_OF_SHORTAGE.iter().any(|it| output.contains(it))
}

fn shortage(check: &'static str, hosts: &Hosts, output: &str) -> Violation {
    let disks = hosts.disks.iter().map(|(node, disk)| Usage::of(hosts, node, disk).describe(node));
    Violation::new(check, format!("{}\n{output}", Vec::from_iter(disks).join("\n")))
}

/// A node's disk, in bytes.
#[derive(Clone, Copy, Default)]
struct Usage {
    size: u64,
    free: u64,
    images: u64,
    /// The files of all copies outside the pool.
    plain: u64,
    /// The files of all copies in the pool; `None` if it has neither a copy nor history.
    pooled: Option<u64>,
    pool_file: u64,
}

impl Usage {
    fn of(hosts: &Hosts, node: &str, disk: &Disk) -> Self {
        let pool = Pool::of(&hosts.cluster, node);
        let mut plain = 0;
        let mut pooled = (!pool.history().is_empty()).then_some(0);
        for entry in fs::read_dir(hosts.cluster.volume_dir(node)).unwrap().flatten() {
            let data = entry.path().join("_data");
            if data.is_symlink() {
                *pooled.get_or_insert(0) += bytes_in(&data);
            } else if data.is_dir() {
                plain += bytes_in(&data);
            }
        }
        let images = bytes_in(&hosts.cluster.dir().join(node).join("containerd"));
        let pool_file = pool.file_size();
        Self { size: disk.size(), free: disk.free(), images, plain, pooled, pool_file }
    }

    fn check(&self, node: &str) -> Verdict {
        let violation = |check| Err(Violation::new(check, self.describe(node)));
        if self.pooled.is_none() && self.pool_file > 0 {
            return violation("G7/empty-pool-stays");
        }
        // Such as a staging folder, or a deleted pool file that a loop device still holds.
        if self.size - self.free > self.images + self.plain + self.pool_file + SLACK {
            return violation("G7/space-not-returned");
        }
        // The newest snapshot always stays, and it may differ from all live data.
        let needed = 2 * self.pooled.unwrap_or(0) + POOL_OVERHEAD;
        if self.free + SLACK < MIN_FREE.max(self.size / 10) && self.pool_file > needed {
            return violation("G7/history-takes-the-disk");
        }
        Ok(())
    }

    fn describe(&self, node: &str) -> String {
        let Self { size, free, images, plain, pooled, pool_file } = *self;
        let [size, free, images, plain, pooled, pool_file] =
            [size, free, images, plain, pooled.unwrap_or(0), pool_file].map(|it| it / MIB);
        format!(
            "{node} has {free} of {size} MiB free; images {images}, plain volumes {plain}, \
             pooled volumes {pooled} in a file of {pool_file}"
        )
    }
}

/// The blocks of a folder, or of the folder that a link points to. Files may vanish meanwhile.
fn bytes_in(folder: &Path) -> u64 {
    let output = Command::new("du").args(["-sxB1"]).arg(folder.join(".")).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    text.split_whitespace().next().and_then(|it| it.parse().ok()).unwrap_or(0)
}

#[test]
fn only_a_pool_that_holds_more_than_it_needs_may_be_blamed() {
    let verdict = |plain: u64, pooled: Option<u64>, pool_file: u64, hidden: u64| {
        let usage = Usage {
            size: 3000 * MIB,
            free: (3000 - plain - pool_file - hidden) * MIB,
            plain: plain * MIB,
            pooled: pooled.map(|it| it * MIB),
            pool_file: pool_file * MIB,
            ..Usage::default()
        };
        usage.check("m1").err().map(|it| it.check)
    };

    assert_eq!(verdict(0, Some(200), 2000, 0), None);
    assert_eq!(verdict(0, Some(200), 2480, 0), Some("G7/history-takes-the-disk"));
    assert_eq!(verdict(1400, Some(200), 1400, 0), Some("G7/history-takes-the-disk"));
    assert_eq!(verdict(1400, Some(200), 900, 0), None);
    assert_eq!(verdict(0, None, 256, 0), Some("G7/empty-pool-stays"));
    assert_eq!(verdict(0, None, 0, 256), Some("G7/space-not-returned"));
}
