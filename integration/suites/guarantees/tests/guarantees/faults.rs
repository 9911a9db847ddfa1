//! What happens to the hosts between commands: faults, their end, restores and drills.

use std::fs;
use std::path::Path;
use std::time::Instant;

use netns_test::Cluster;
use node_test::{DEADLINE, Hardship, Ran, program};
use rand::seq::IndexedRandom;

use crate::hosts::{Hosts, gateway};
use crate::registry::Registry;
use crate::script::Fault;
use crate::violation::{Verdict, Violation};
use crate::within;

fn succeeded(check: &'static str, ran: &Ran) -> Verdict {
    if ran.code == Some(0) { Ok(()) } else { Err(Violation::new(check, ran)) }
}

/// Begins a fault. It lasts until [`heal`].
pub(crate) fn strike(hosts: &mut Hosts, fault: Fault, node: &str) {
    // A daemon has one hardship at a time, and need not survive a later fault.
    hosts.hardships.retain(|(other, ..)| other != node);
    let ran = match fault {
        Fault::NoThreads | Fault::NoDescriptors | Fault::Panic => {
            return burden(hosts, fault, node);
        }
        Fault::KillDaemon => hosts.dev(&format!("kill {node}")),
        Fault::KillContainerd => hosts.dev(&format!("kill --containerd {node}")),
        Fault::KillAll => hosts.dev(&format!("kill --all {node}")),
        Fault::Partition => hosts.dev(&format!("partition {node}")),
        Fault::Drain => hosts.admin(&format!("node update --availability drain {node}")),
        Fault::Shutdown => {
            // As swarm-tasks.service does. A host also goes off if that unit fails.
            let dir = hosts.cluster.dir().join(node).display().to_string();
            let stopped = hosts.dev(&format!(
                "exec {node} -- swarm daemon --stop-tasks --state-dir {dir}/state --run-dir {dir}/run \
                 --containerd {dir}/containerd.sock --config {dir}/daemon.toml"
            ));
            print!("{}{}", stopped.stdout, stopped.stderr);
            hosts.dev(&format!("kill --all {node}"))
        }
    };
    // The managers may refuse a drain.
    assert!(ran.code == Some(0) || fault == Fault::Drain, "{ran}");
    hosts.faulty.insert(node.into());
}

/// The process id of the node's daemon, if it runs.
fn daemon(hosts: &Hosts, node: &str) -> Option<u32> {
    let record = fs::read_to_string(hosts.cluster.dir().join(node).join("daemon.pid")).ok()?;
    let pid = record.split(' ').next()?.parse().ok()?;
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    (!status.contains("State:\tZ")).then_some(pid)
}

/// Begins a fault that the daemon must survive without a restart.
fn burden(hosts: &mut Hosts, fault: Fault, node: &str) {
    hosts.faulty.insert(node.into());
    // An earlier fault may have killed it.
    let Some(pid) = daemon(hosts, node) else { return };
    let hardship = match fault {
        Fault::NoThreads => Hardship::no_threads(pid),
        Fault::NoDescriptors => Hardship::no_descriptors(pid),
        // An optimized program has no way to inject a panic.
        _ if program() != testkit::built("swarm") => return,
        _ => {
            let run_dir = hosts.cluster.dir().join(node).join("run");
            let parts = Hardship::parts(&run_dir);
            let part = parts.choose(&mut rand::rng()).unwrap();
            println!("the {part} of {node} panics");
            Hardship::panics(&run_dir, part)
        }
    };
    // A step that follows at once must meet the fault's effects.
    hardship.endure();
    hosts.hardships.push((node.into(), pid, hardship));
}

/// Ends all faults, and waits until all nodes are ready.
pub(crate) fn heal(hosts: &mut Hosts) -> Verdict {
    let _ = hosts.dev("heal").ok();
    hosts.registry.iter_mut().for_each(Registry::lift_limit);
    for (node, pid, hardship) in std::mem::take(&mut hosts.hardships) {
        if daemon(hosts, &node) != Some(pid) {
            return Err(Violation::new("G6/daemon-exits", format!("{node} under {hardship:?}")));
        }
    }
    let faulty = std::mem::take(&mut hosts.faulty);
    for node in &faulty {
        hosts.returned.insert(hosts.addresses[node], Instant::now());
        succeeded("G7/daemon-does-not-start", &hosts.boot(node))?;
    }
    within(DEADLINE, || {
        hosts.check_nodes().map_err(|it| Violation::new("G6/node-stays-down", it))?;
        faulty.iter().try_for_each(|node| {
            let ran = hosts.admin(&format!("node update --availability active {node}"));
            succeeded("G6/node-stays-down", &ran)
        })
    })
}

/// Removes a node without a drain, a wait or `--force`. Its host then joins again in the same role.
pub(crate) fn rejoin(hosts: &mut Hosts, node: &str) -> Verdict {
    heal(hosts)?;
    let role = if node.starts_with('m') { "manager" } else { "worker" };
    hosts.faulty.insert(node.into());
    succeeded("G6/node-not-removed", &hosts.admin(&format!("node demote {node}")))?;
    succeeded("G6/node-not-removed", &hosts.cluster.swarm(node, &["leave"]))?;
    succeeded("G6/node-not-removed", &hosts.admin(&format!("node rm {node}")))?;
    let host = hosts.addresses[node];
    let removed = Instant::now();
    let advice = hosts.admin(&format!("join-token {role}"));
    let join = advice.ok().lines().map(str::trim).find(|it| it.starts_with("swarm join ")).unwrap();
    let joined = hosts.dev(&format!("exec {node} -- {join} --advertise-addr eth0"));
    succeeded("G6/node-stays-down", &joined)?;
    heal(hosts)?;
    let orphans = hosts
        .witnesses
        .select(|it| it.host == host && it.started < removed && it.last_served > Some(removed));
    orphans.first().map_or(Ok(()), |it| {
        Err(Violation::new("G6/orphan", format!("{it:?} has served after the removal of {node}")))
    })
}

/// Saves the state of the managers in a file.
pub(crate) fn save_state(hosts: &Hosts) {
    let key = hosts.file("passphrase");
    let file = hosts.file("state");
    fs::write(&key, "the judge's passphrase").unwrap();
    let _ = fs::remove_file(&file);
    let ran = hosts.admin(&format!("backup --key-file {key} {file}"));
    assert!(ran.code == Some(0) || !hosts.faulty.is_empty(), "{ran}");
}

/// The only manager loses its state and gets the saved one, as `docs/guides/backups.md` describes.
pub(crate) fn restore_state(hosts: &mut Hosts) -> Verdict {
    assert_eq!(hosts.shape.managers, 1, "restore-state needs a cluster with one manager");
    let key = hosts.file("passphrase");
    let file = hosts.file("state");
    if !Path::new(&file).exists() {
        // The script was shrunk.
        return Ok(());
    }
    heal(hosts)?;
    let former = hosts.admin("node inspect --format {{.ID}} m1");
    let _ = hosts.admin("leave --force").ok();
    let restore = format!("restore --take-over --advertise-addr eth0 --key-file {key} {file}");
    succeeded("G3/state-not-restored", &hosts.admin(&restore))?;
    succeeded("G3/state-not-restored", &hosts.admin(&format!("node rm --force {}", former.ok())))
}

/// Restores the cluster from its repository on a spare host, which then saves its volumes, as their
/// schedules would. It must get the `saved` volumes. With `--drill`, no witness there may reach the
/// judge, and no backup may succeed.
pub(crate) fn drill(hosts: &mut Hosts, saved: &[&str], is_isolated: bool) -> Verdict {
    heal(hosts)?;
    let spare = Cluster::of(1, 0);
    let key = hosts.file("backup.key");
    let start = Instant::now();
    let on_spare =
        |line: &str| spare.dev(&format!("exec m1 -- {line}").split(' ').collect::<Vec<_>>());
    let _ = fs::remove_file(&key);
    succeeded("G3/state-not-saved", &hosts.admin(&format!("backup-key {key}")))?;
    succeeded("G3/state-not-saved", &hosts.admin("backup"))?;
    let _ = on_spare("swarm leave --force").ok();
    let judge = hosts.witnesses.address.ip();
    let _ = on_spare(&format!("ip route add {judge} via {}", gateway(&spare))).ok();
    for archive in &hosts.images {
        let _ = on_spare(&format!("swarm image load --input {archive}")).ok();
    }
    let dir = hosts.cluster.dir().display().to_string();
    let restore = format!(
        "swarm restore --advertise-addr eth0 --wait-for-nodes 1s --backup-repository {dir}/repository \
         --env-file {dir}/backup.env --key-file {key}"
    );
    let restore = if is_isolated { restore + " --drill" } else { restore };
    // The exit code is 1 if a volume has no backup.
    let restored = within(DEADLINE, || match on_spare(&restore) {
        ran if ran.to_string().contains("Swarm restored") => Ok(ran.to_string()),
        ran => Err(Violation::new("G3/state-not-restored", ran)),
    })?;
    println!("{restored}");
    let host = spare.address("m1");
    for &volume in saved {
        if !restored.contains(&format!("Volume {volume} restored.")) {
            return Err(Violation::new("G3/not-restorable", format!("{volume}: {restored}")));
        }
        // A volume may have no service that runs there.
        let _ = within(DEADLINE / 6, || {
            let writers = hosts.witnesses.select(|it| {
                it.host == host
                    && it.started > start
                    && it.release.store == volume
                    && it.is_serving()
            });
            if writers.is_empty() { Err(()) } else { Ok(()) }
        });
        let backup = on_spare(&format!("swarm volume backup {volume}"));
        println!("{backup}");
        if is_isolated && backup.code == Some(0) {
            return Err(Violation::new("G3/drill-wrote", backup));
        }
    }
    let reported = hosts.witnesses.select(|it| it.host == host && it.started > start);
    if let Some(witness) = reported.first().filter(|_| is_isolated) {
        let evidence = format!("witness {} reached the judge", witness.id);
        return Err(Violation::new("G3/drill-not-isolated", evidence));
    }
    Ok(())
}
