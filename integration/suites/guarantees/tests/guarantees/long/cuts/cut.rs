//! One fault during an operation.

use std::fmt;
use std::thread::sleep;
use std::time::Duration;

use netns_test::{Cluster, Disk};
use node_test::until;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    Daemon,
    Containerd,
    Power,
    Partition,
    FullDisk,
    /// The leader's daemon is killed until another manager leads.
    Leader,
}

impl Fault {
    pub(crate) const ALL: [Self; 6] = [
        Self::Daemon,
        Self::Containerd,
        Self::Power,
        Self::Partition,
        Self::FullDisk,
        Self::Leader,
    ];
}

#[derive(Debug)]
pub(crate) struct Cut {
    pub(crate) fault: Fault,
    /// Hits the worker that gets the copy, instead of the worker that has the volumes.
    pub(crate) hits_target: bool,
    /// Time from the start of the operation to the fault.
    pub(crate) delay: Duration,
    pub(crate) length: Duration,
}

impl Cut {
    /// Waits for its time, begins the fault, lets it last, and undoes it.
    pub(crate) fn strike(&self, cluster: &Cluster, worker: &str, disk: &Disk) {
        let dev = |words: &[&str]| drop(cluster.dev(words).ok().to_owned());
        let outage = |begin: &[&str], end: &[&str]| {
            dev(begin);
            sleep(self.length);
            dev(end);
        };
        sleep(self.delay);
        match self.fault {
            Fault::Daemon => outage(&["kill", worker], &["start", worker]),
            Fault::Containerd => outage(&["kill", "--containerd", worker], &["start", worker]),
            Fault::Power => {
                disk.cut_power(cluster, worker);
                sleep(self.length);
                dev(&["start", worker]);
            }
            Fault::Partition => outage(&["partition", worker], &["heal"]),
            Fault::FullDisk => {
                let _filler = disk.fill();
                sleep(self.length);
            }
            Fault::Leader => {
                let old = until("a manager leads", || cluster.leader("m1").ok_or_else(String::new));
                dev(&["kill", &old]);
                let other = if old == "m1" { "m2" } else { "m1" };
                until("another manager leads", || {
                    cluster.leader(other).filter(|new| *new != old).ok_or_else(|| old.clone())
                });
                dev(&["start", &old]);
            }
        }
    }
}

impl fmt::Display for Cut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = self.fault;
        let delay = self.delay.as_millis();
        let length = self.length.as_millis();
        let node = if self.hits_target { "target" } else { "source" };
        match fault {
            Fault::Leader => write!(f, "{fault:?} after {delay} ms"),
            _ => write!(f, "{fault:?} of the {node} after {delay} ms for {length} ms"),
        }
    }
}
