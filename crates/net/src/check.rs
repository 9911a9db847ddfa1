//! Checks that this host can run tasks with networks of their own. Devices and firewall rules are
//! created for real, but in a temporary network namespace, so the host's network does not change.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::Path;
use swarm_types::fault::HostFault;

use nix::sched::{CloneFlags, unshare};

use crate::attach::Options;
use crate::error::{Lack, NetError};
use crate::names::TABLE;
use crate::netlink::Socket;
use crate::netlink::nft::{self, Family};
use crate::netlink::route::{self, Pair, RouteSocket, Vxlan};
use crate::netns::{self, Propagation, on_thread};
use crate::{data_port, firewall, mesh, overlay, ruleset, virtual_ip};

/// Lists missing features without which tasks cannot have networks. Changes nothing on the host.
pub async fn check(options: &Options) -> Vec<Lack> {
    let options = options.clone();
    let tried = on_thread(move || {
        let mut lacks = Vec::new();
        lacks.extend(mounts(&options));
        lacks.extend(overlayfs());
        lacks.extend(cgroups());
        lacks.extend(kernel());
        Ok(lacks)
    });
    tried.await.unwrap_or_else(|error: NetError| {
        vec![lack("a thread for the host checks", &error, "free memory or processes")]
    })
}

/// Lists firewall chains of the host that may block traffic between tasks or nodes, with the
/// commands that open them. Changes nothing on the host.
pub async fn check_firewall(options: &Options) -> Vec<Lack> {
    let bridge = options.bridge.clone();
    let read = on_thread(move || {
        let failed = |source| NetError::kernel("list the chains of the firewall", source);
        let mut socket = Socket::open().map_err(failed)?;
        let closed = firewall::closed(&mut socket, &bridge).map_err(failed)?;
        let closed = closed.iter().map(HostFault::to_fault);
        let mut found =
            Vec::from_iter(closed.map(|it| Lack { what: it.text, fix: it.advice.to_string() }));
        found.extend(firewall::doubtful(&mut socket, &bridge).map_err(failed)?);
        Ok(found)
    });
    // Without nf_tables there are no chains, and `check` reports the missing feature.
    read.await.unwrap_or_default()
}

fn lack(what: &str, error: &dyn std::fmt::Display, fix: &str) -> Lack {
    Lack { what: format!("{what}: {error}"), fix: fix.to_owned() }
}

fn mounts(options: &Options) -> Option<Lack> {
    let table = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let real = options.run_dir.canonicalize().unwrap_or_else(|_| options.run_dir.clone());
    let shared = netns::propagation(&table, &real) == Propagation::Shared;
    (!shared && !netns::is_lasting()).then(|| {
        let error = NetError::PrivateMount { path: options.run_dir.clone() };
        Lack {
            what: error.to_string(),
            fix: "remove PrivateMounts, PrivateTmp and the like from the unit".to_owned(),
        }
    })
}

fn overlayfs() -> Option<Lack> {
    let known = fs::read_to_string("/proc/filesystems").unwrap_or_default();
    let here = known.lines().any(|line| line.split('\t').next_back() == Some("overlay"));
    (!here).then(|| Lack {
        what: "overlayfs: not among /proc/filesystems".to_owned(),
        fix: "modprobe overlay".to_owned(),
    })
}

/// The cgroup controllers for resource limits, on cgroup version 1, 2 or both.
fn cgroups() -> Option<Lack> {
    let root = Path::new("/sys/fs/cgroup");
    let unified = fs::read_to_string(root.join("cgroup.controllers")).unwrap_or_default();
    let here = |name: &&str| {
        unified.split_whitespace().any(|controller| controller == *name) || root.join(name).is_dir()
    };
    let missing: Vec<&str> =
        ["cpu", "cpuset", "memory", "pids"].into_iter().filter(|name| !here(name)).collect();
    (!missing.is_empty()).then(|| Lack {
        what: format!("cgroup controllers: {} not below {}", missing.join(", "), root.display()),
        fix: "mount cgroups, or boot with cgroup_enable=memory".to_owned(),
    })
}

/// Creates one object of each kind in a new namespace. The calling thread stays in that namespace,
/// so it must end afterwards.
fn kernel() -> Vec<Lack> {
    if let Err(error) = unshare(CloneFlags::CLONE_NEWNET) {
        return vec![lack("network namespaces", &error, "run as root, on a kernel with NET_NS")];
    }
    let mut lacks = Vec::new();
    if let Err(error) = bridge() {
        lacks.push(lack("bridge", &error, "modprobe bridge"));
    }
    if let Err(error) = pair() {
        lacks.push(lack("veth", &error, "modprobe veth"));
    }
    for chain in &ruleset::CHAINS {
        if let Err(error) = chain_of(chain) {
            let what = format!("nf_tables chain {} of type {}", chain.name, chain.kind);
            let fix = "modprobe nft_chain_nat nft_nat nft_masq nft_fib_inet nft_ct";
            lacks.push(lack(&what, &error, fix));
        }
    }
    if let Err(error) = overlay() {
        lacks.push(lack("overlay networks", &error, "modprobe vxlan nft_reject_inet nft_numgen"));
    }
    lacks
}

/// A VXLAN device, and each kind of rule that cluster networks need.
fn overlay() -> io::Result<()> {
    let netns = fs::File::open("/proc/thread-self/ns/net")?;
    let vxlan = Vxlan { vni: 1, local: Ipv4Addr::UNSPECIFIED, port: 4789 };
    RouteSocket::open()?.send([route::create_vxlan("swvx", netns.as_fd(), vxlan, 1450)])?;
    let mut socket = Socket::open()?;
    let guard = data_port::rules::table("swarm0", &[4789].into(), [Ipv4Addr::LOCALHOST].into());
    let overlay = overlay::rules(Some(1310), Some(vec![([2; 6], Ipv4Addr::LOCALHOST)]));
    for table in [overlay, virtual_ip::sample(), mesh::sample(), guard] {
        table.sync(&mut socket)?;
    }
    Ok(())
}

fn bridge() -> io::Result<()> {
    RouteSocket::open()?.send([route::create_bridge("swarm0", [2, 66, 0, 0, 0, 1])])
}

fn pair() -> io::Result<()> {
    let netns = fs::File::open("/proc/thread-self/ns/net")?;
    let mac = [2, 66, 0, 0, 0, 2];
    let pair = Pair {
        name: "sw0",
        alias: "sw0",
        master: 0,
        netns: netns.as_fd(),
        inside: "sw1",
        mac,
        mtu: None,
    };
    RouteSocket::open()?.send(route::create_pair(&pair))
}

fn chain_of(chain: &nft::Chain) -> io::Result<()> {
    let subnet = ipnetwork::Ipv4Network::from(std::net::Ipv4Addr::new(172, 29, 0, 0));
    let mut changes = vec![nft::add_table(TABLE)];
    changes.extend(ruleset::MAPS.map(|map| nft::add_map(TABLE, &map)));
    changes.push(nft::add_chain(TABLE, chain));
    let rules = ruleset::rules(chain.name, "swarm0", subnet);
    changes.extend(rules.iter().map(|rule| nft::append_rule(TABLE, chain.name, rule)));
    let mut socket = Socket::open()?;
    nft::batch(&mut socket, changes)?;
    nft::chains(&mut socket, Family::Inet).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[ignore = "needs root"]
    async fn host_meets_test_requirements() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options {
            run_dir: dir.path().to_owned(),
            state_dir: dir.path().to_owned(),
            bridge: "swarm0".to_owned(),
            subnet: "172.29.0.0/16".parse().unwrap(),
            manager_port: 2377,
            is_isolated: false,
            mesh: None,
        };

        assert_eq!(check(&options).await, []);
    }
}
