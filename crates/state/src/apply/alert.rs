//! Alerts. They are a list in the cluster object, sorted by name.

use swarm_types::object::alert::Alert;
use swarm_types::{Cluster, Refusal, RequestId};

use super::cluster::NO_CLUSTER;
use super::{Txn, Writer, invalid};

impl Txn {
    pub(super) fn create_alert(&mut self, new: &Alert) -> Result<(), Refusal> {
        let Some(cluster) = &self.tables.cluster else { return invalid(NO_CLUSTER) };
        let Err(index) = cluster.alerts.binary_search_by(|it| it.name.cmp(&new.name)) else {
            return invalid(format!("alert {0} exists: run `swarm alert rm {0}` first", new.name));
        };
        if cluster.alerts.len() >= Alert::MAX_COUNT {
            return invalid(format!(
                "a cluster has at most {} alerts: remove one",
                Alert::MAX_COUNT
            ));
        }
        let mut cluster = Cluster::clone(cluster);
        cluster.alerts.insert(index, new.clone());
        self.update(cluster, Writer::Report)
    }

    /// `edit` gets all alerts, and the position of the one with that id.
    pub(super) fn edit_alert(
        &mut self,
        id: RequestId,
        edit: impl FnOnce(&mut Vec<Alert>, usize),
    ) -> Result<(), Refusal> {
        let Some(cluster) = &self.tables.cluster else { return invalid(NO_CLUSTER) };
        let Some(index) = cluster.alerts.iter().position(|it| it.id == id) else {
            return invalid("the alert was removed");
        };
        let mut cluster = Cluster::clone(cluster);
        edit(&mut cluster.alerts, index);
        self.update(cluster, Writer::Report)
    }
}
