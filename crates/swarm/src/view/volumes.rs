//! The volumes of the cluster as a manager knows them, and where they are.

pub(crate) use swarm_client::volume_state as state;
use swarm_client::{Client, ClientError, ClusterVolume, Consistency, LocalState};
use swarm_types::notice::Notice;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::VolumeScope;
use swarm_types::{Node, NodeId};

use super::task_table;

/// Maximum number of hosts that a list names.
const MAX_HOSTS: usize = 5;

/// The volumes and nodes of the cluster.
pub(crate) struct ClusterVolumes {
    /// The node behind the socket.
    pub(crate) here: NodeId,
    pub(crate) volumes: Vec<ClusterVolume>,
    pub(crate) nodes: Vec<Node>,
}

impl ClusterVolumes {
    /// `None` if no manager runs on this node. Without a leader, reads the state of this manager.
    pub(crate) async fn read(client: &Client) -> Result<Option<Self>, ClientError> {
        let info = client.info().await?;
        let has_manager = info.is_manager && info.state == LocalState::Active;
        if !has_manager {
            return Ok(None);
        }
        let Some(here) = info.node else { return Ok(None) };
        let consistency = info.leader.map_or(Consistency::Stale, |_| Consistency::Linearizable);
        let (volumes, nodes) =
            tokio::try_join!(client.cluster_volumes(consistency), client.nodes(consistency))?;
        Ok(Some(Self { here, volumes: volumes.value, nodes: nodes.value }))
    }

    pub(crate) fn volume(&self, name: &str) -> Option<&ClusterVolume> {
        self.volumes.iter().find(|it| it.volume.name() == name)
    }

    pub(crate) fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    pub(crate) fn is_ready(&self, id: NodeId) -> bool {
        self.node(id).is_some_and(|node| node.status.state == NodeState::Ready)
    }

    pub(crate) fn host(&self, id: NodeId) -> String {
        self.node(id).map_or(id.as_str(), task_table::host).to_owned()
    }

    /// The sorted names of the first nodes, and how many more there are.
    pub(crate) fn hosts(&self, nodes: &[NodeId]) -> String {
        let mut hosts: Vec<String> = nodes.iter().map(|id| self.host(*id)).collect();
        hosts.sort();
        let more = hosts.len().saturating_sub(MAX_HOSTS);
        hosts.truncate(MAX_HOSTS);
        hosts.extend((more > 0).then(|| format!("{more} more")));
        hosts.join(", ")
    }

    /// A sentence that says where a volume is, tracked or not.
    pub(crate) fn location(&self, name: &str) -> Notice {
        let holders = self.nodes.iter().filter(|node| node.volume(name).is_some());
        let hosts = self.hosts(&holders.map(|node| node.id).collect::<Vec<_>>());
        let place = match self.volume(name) {
            Some(ClusterVolume { problem: Some(fault), .. }) => return fault.with_advice().into(),
            Some(it) if it.node.is_some() => format!("is on {}", it.hostname),
            Some(it) if it.volume.scope == VolumeScope::PerNode && !hosts.is_empty() => {
                format!("has a separate copy on each node: {hosts}")
            }
            None if !hosts.is_empty() => format!("exists on {hosts}"),
            _ => "is on no node yet, and starts empty".to_owned(),
        };
        Notice::about(name, |name| format!("volume {name} {place}"))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use swarm_client::VolumeState;
    use swarm_types::object::pool::PoolReport;
    use swarm_types::object::volume::{CopyMark, CurrentCopy, ReportedVolume};
    use swarm_types::{CopyId, VolumeId};
    use testkit::objects::{standby, volume};

    use super::*;
    use crate::view::fixture;

    /// This node is m1. Volume pg of service db is on w1, and w2 has a stale copy of it.
    pub(crate) fn cluster() -> ClusterVolumes {
        let mut nodes =
            vec![fixture::node("m1", 1), fixture::node("w1", 2), fixture::node("w2", 3)];
        for (index, generation) in [(1, 2), (2, 1)] {
            let mark = CopyMark { volume: VolumeId::MIN, generation, id: CopyId::MIN, revision: 0 };
            let name = "pg".to_owned();
            let mark = Some(mark);
            nodes[index].volumes = vec![ReportedVolume { name, mark, ..ReportedVolume::default() }];
        }
        let volume = volume(nodes[1].id);
        let pg = ClusterVolume {
            backup_schedule: None,
            node: volume.node,
            volume,
            state: VolumeState::Ready,
            hostname: "w1".to_owned(),
            problem: None,
            services: vec!["db".to_owned()],
            copies: vec![nodes[1].id, nodes[2].id],
            faults: Vec::new(),
            standby_problem: None,
            failover_node: None,
            restore_node: None,
            history: None,
            history_fault: None,
            needs_conversion: false,
            log_awaits_stop: false,
            export_warnings: Vec::new(),
        };
        ClusterVolumes { here: nodes[0].id, volumes: vec![pg], nodes }
    }

    /// As [`cluster`], but pg is in w1's pool and has a standby copy in w2's.
    pub(crate) fn pooled_cluster() -> ClusterVolumes {
        let mut cluster = cluster();
        for (index, used) in [(1, 1_000_000), (2, 500_000)] {
            let pool = PoolReport { size: 2_000_000, used, room: 3_000_000, ..Default::default() };
            cluster.nodes[index].pool = Some(pool);
        }
        cluster.nodes[1].volumes[0].is_pooled = true;
        cluster.volumes[0].volume.activity.standby = Some(standby(cluster.nodes[2].id));
        cluster
    }

    #[test]
    fn copy_is_stale_only_beside_a_current_one() {
        type Change = fn(&mut Vec<ClusterVolume>);
        let cases: [(Change, [bool; 2]); 5] = [
            (|_| {}, [false, true]),
            (
                |it| it[0].volume.copy = CurrentCopy::Recorded { id: CopyId::MIN, revision: 9 },
                [false, true],
            ),
            (|it| it[0].volume.copy = CurrentCopy::Empty, [true, true]),
            (|it| it[0].state = VolumeState::Lost, [false, false]),
            (Vec::clear, [false, false]),
        ];
        for (change, expected) in cases {
            let ClusterVolumes { mut volumes, nodes, .. } = cluster();
            change(&mut volumes);

            let is_stale =
                |it: &Node| swarm_client::is_stale_copy(&volumes, it.id, "pg", it.volumes[0].mark);

            assert_eq!([&nodes[1], &nodes[2]].map(is_stale), expected);
        }
    }

    #[test]
    fn location_names_the_nodes_with_data() {
        let mut cluster = cluster();
        assert_eq!(cluster.location("pg").text(), "volume pg is on w1");
        assert_eq!(
            cluster.location("new").text(),
            "volume new is on no node yet, and starts empty"
        );
        cluster.volumes[0].volume.scope = VolumeScope::PerNode;
        cluster.volumes[0].node = None;
        assert_eq!(
            cluster.location("pg").text(),
            "volume pg has a separate copy on each node: w1, w2"
        );
        cluster.volumes.clear();
        assert_eq!(cluster.location("pg").text(), "volume pg exists on w1, w2");
    }
}
