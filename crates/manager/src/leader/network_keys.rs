//! Key rotation: creates and renews the keys of encrypted networks.
//!
//! There are three keys. Nodes encrypt with the middle one, and accept packets with any of them. In
//! each period, the oldest key is removed and a new one is added. So every node gets a new key one
//! period before it is used, and can still decrypt late packets. A cluster without encrypted
//! networks has no keys.

use std::sync::Arc;
use std::time::{Duration, Instant};

use swarm_crypto::Key;
use swarm_raft::{Lane, Leadership, WatchError};
use swarm_state::Snapshot;
use swarm_types::object::cluster::DataPathKey;
use swarm_types::{
    Change, Cluster, ClusterTime, Expect, Expected, Group, IdSource, ObjectId, Sensitive,
};
use tokio::time::{sleep, timeout};

use super::while_leading;
use crate::Core;

/// Number of keys while there are encrypted networks.
const KEYRING_SIZE: usize = 3;
/// Shortest period. A new key has to reach all nodes within it.
const SHORTEST_PERIOD: Duration = Duration::from_secs(60);
/// How long the commit may take.
const DEADLINE: Duration = Duration::from_secs(5);
/// Pause after an error.
const PAUSE: Duration = Duration::from_secs(1);
/// Longest wait for a change. After it, the clock of the state is checked again.
const LONGEST_WAIT: Duration = Duration::from_secs(60);

/// Renews keys whenever this manager leads, until it stops.
pub(crate) async fn run(core: Arc<Core>) {
    while_leading(&core, |led| lead(&core, led)).await;
}

async fn lead(core: &Core, led: Leadership) {
    loop {
        let (snapshot, mut watch) = core.raft.watch();
        let now = core.raft.now();
        let next = match renewed(&snapshot, now) {
            Next::Write(cluster) => {
                let deadline = Instant::now() + DEADLINE;
                let proposed =
                    core.raft.propose_as(led, Lane::Control, group(*cluster), deadline).await;
                if let Err(error) = proposed {
                    tracing::warn!(%error, "the keys of encrypted networks are not renewed yet");
                    sleep(PAUSE).await;
                }
                continue;
            }
            Next::Wait(next) => next.min(LONGEST_WAIT),
        };
        let changed = async {
            loop {
                match watch.next().await {
                    Ok(batch) if !batch.events.iter().any(|event| is_about(event.object())) => {}
                    other => return other.map(drop),
                }
            }
        };
        if let Ok(Err(WatchError::Stopped(_))) = timeout(next, changed).await {
            return;
        }
    }
}

const fn is_about(object: ObjectId) -> bool {
    matches!(object, ObjectId::Cluster(_) | ObjectId::Network(_) | ObjectId::Node(_))
}

fn group(cluster: Cluster) -> Arc<Group> {
    let what = Expected::Decided(cluster.meta.decided_version);
    let expect = vec![Expect { object: ObjectId::Cluster(cluster.id), what }];
    let changes = vec![Change::SetCluster(Box::new(cluster))];
    Arc::new(Group { request: IdSource::system().draw(), expect, changes })
}

#[derive(Debug)]
enum Next {
    /// The cluster with new keys, to be committed.
    Write(Box<Cluster>),
    /// The keys stay valid for this long, unless the cluster changes.
    Wait(Duration),
}

fn renewed(snapshot: &Snapshot, now: ClusterTime) -> Next {
    let Some(cluster) = snapshot.cluster() else { return Next::Wait(LONGEST_WAIT) };
    let keys = &cluster.data_path_keys;
    let write = |data_path_keys: Vec<DataPathKey>| {
        let newest = data_path_keys.last().map_or(0, |key| key.generation);
        let key_clock = cluster.key_clock.max(newest);
        Next::Write(Box::new(Cluster { data_path_keys, key_clock, ..(**cluster).clone() }))
    };
    let is_used = cluster.spec.encrypt_networks == Some(true)
        || snapshot.networks().any(|network| network.is_encrypted());
    match (is_used, &keys[..]) {
        (false, []) => Next::Wait(LONGEST_WAIT),
        (false, _) => write(Vec::new()),
        (true, [_, sending, newest]) => {
            let is_worn = |worn: u64| worn >= sending.generation;
            let mut worn = snapshot.nodes().map(|node| node.description.host.worn_key);
            let period =
                if worn.any(is_worn) { SHORTEST_PERIOD } else { cluster.spec.network_key_period() };
            match period.checked_sub(now.since(newest.created_at)).filter(|rest| !rest.is_zero()) {
                Some(rest) => Next::Wait(rest),
                None => {
                    let new = key(cluster.key_clock + 1, now);
                    write(vec![sending.clone(), newest.clone(), new])
                }
            }
        }
        (true, _) => {
            let generations = (cluster.key_clock + 1..).take(KEYRING_SIZE);
            write(generations.map(|generation| key(generation, now)).collect())
        }
    }
}

fn key(generation: u64, created_at: ClusterTime) -> DataPathKey {
    let key = Sensitive::new(Key::generate().expose().to_vec());
    DataPathKey { key, generation, created_at }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use swarm_types::Timestamp;

    use swarm_types::spec::network::{ENCRYPTED, NetworkSpec};
    use swarm_types::{Meta, Network, NetworkId};

    use super::*;
    use crate::testing::World;

    const HOUR: Duration = Duration::from_secs(3600);

    async fn add_network(world: &mut World, encrypted: bool) -> NetworkId {
        let id = world.ids.draw();
        let mut spec = NetworkSpec::default();
        spec.annotations.name = format!("n{id}");
        let ipam = Vec::new();
        let vnis = Vec::new();
        let driver_options =
            BTreeMap::from_iter(encrypted.then(|| (ENCRYPTED.to_owned(), String::new())));
        let network = Network { id, meta: Meta::default(), spec, ipam, vnis, driver_options };
        world.change(Change::CreateNetwork(Box::new(network))).await;
        id
    }

    /// Commits the next keys and returns their generations; `None` if the present keys are still
    /// valid.
    async fn renew(world: &mut World, now: ClusterTime) -> Option<Vec<u64>> {
        match renewed(&world.core.raft.snapshot(), now) {
            Next::Wait(_) => None,
            Next::Write(cluster) => {
                let generations = cluster.data_path_keys.iter().map(|it| it.generation).collect();
                world.change(Change::SetCluster(cluster)).await;
                Some(generations)
            }
        }
    }

    #[tokio::test]
    async fn keys_exist_while_a_network_is_encrypted_and_one_is_renewed_each_period() {
        let mut world = World::new().await;
        let start = ClusterTime::from_wall(Timestamp::now());
        add_network(&mut world, false).await;
        assert_eq!(renew(&mut world, start).await, None);

        let secure = add_network(&mut world, true).await;
        assert_eq!(renew(&mut world, start).await, Some(vec![1, 2, 3]));
        let keys =
            |world: &World| world.core.raft.snapshot().cluster().unwrap().data_path_keys.clone();
        let before = keys(&world);
        assert_eq!(renew(&mut world, start.after(11 * HOUR)).await, None);
        assert_eq!(renew(&mut world, start.after(12 * HOUR)).await, Some(vec![2, 3, 4]));
        assert_eq!(renew(&mut world, start.after(23 * HOUR)).await, None);

        let after = keys(&world);
        assert_eq!(before[1..], after[..2]);
        assert!(before.iter().all(|it| it.key != after[2].key && it.key.expose().len() == 32));
        world.change(Change::RemoveNetwork(secure)).await;
        assert_eq!(renew(&mut world, start).await, Some(Vec::new()));
        add_network(&mut world, true).await;
        assert_eq!(renew(&mut world, start).await, Some(vec![5, 6, 7]));
    }

    #[tokio::test]
    async fn a_key_that_is_worn_out_is_replaced_before_its_time() {
        let mut world = World::new().await;
        let start = ClusterTime::from_wall(Timestamp::now());
        add_network(&mut world, true).await;
        renew(&mut world, start).await;

        world.describe("n1", |it| it.host.worn_key = 1).await;
        assert_eq!(renew(&mut world, start.after(HOUR)).await, None, "no node sends with it");
        world.describe("n1", |it| it.host.worn_key = 2).await;
        assert_eq!(renew(&mut world, start.after(SHORTEST_PERIOD / 2)).await, None);
        assert_eq!(renew(&mut world, start.after(SHORTEST_PERIOD)).await, Some(vec![2, 3, 4]));

        assert_eq!(renew(&mut world, start.after(HOUR)).await, None);
    }
}
