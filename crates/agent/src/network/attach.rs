//! Connects a task or container to its networks and to the resolver.

use std::net::IpAddr;

use swarm_net::dns::{self, TaskResolver};
use swarm_net::{AttachRequest, Attached, NetError, NetworkAttachment};
use swarm_types::TaskId;
use swarm_types::fault::TaskFault;
use swarm_types::isolation::{Breach, Isolation, WayOut};
use tokio::time::timeout;

use super::model::ClusterNetworks;
use super::{APPLY_TIMEOUT, Connected, Networks, refused};
use crate::executor::ExecError;

impl Networks {
    /// Connects a task, and returns once its names resolve. `names` has its name servers and links.
    ///
    /// # Errors
    ///
    /// [`ExecError::Waits`] or [`ExecError::Later`] while the kernel lacks a network of the task.
    pub(crate) async fn attach(
        &self,
        task: TaskId,
        request: &AttachRequest,
        mut names: TaskResolver,
    ) -> Result<Connected, ExecError> {
        self.await_networks(task, request).await?;
        if self.is_drill().await {
            self.refuse_macvlan(request)?;
            // The resolver forwards queries from the host's namespace, which is not isolated.
            names.internal_only = true;
        }
        let attached = async { self.net().await?.attach(task.as_str(), request).await };
        let attached = attached.await.map_err(|error| refused("connect", error))?;
        if request.avoids_mesh {
            let ports = request.ports.iter().zip(&attached.ports);
            let fixed = ports.filter(|(wanted, _)| wanted.published != 0);
            let fixed = fixed.map(|(_, port)| (port.protocol, port.published));
            self.shared.held_ports.set(task, fixed.collect());
        }
        let Some(resolver) = self.resolver(request, &attached, names) else {
            // It may have left its last network.
            let removed = dns::remove_task(&self.shared.run_dir, task.as_str());
            removed.map_err(|error| refused("connect", error))?;
            let address = attached.address;
            return Ok(Connected {
                attached,
                address,
                ipv6: None,
                has_names: false,
                links: Vec::new(),
            });
        };
        let written = dns::write_task(&self.shared.run_dir, task.as_str(), &resolver).await;
        written.map_err(|error| refused("resolve names for", error))?;
        let first = request.networks.iter().find(|it| resolver.networks.contains(&it.network));
        let address = first.map(|it| IpAddr::V4(it.address));
        let applied = self.shared.applied.borrow();
        let ipv6_of =
            |it: &NetworkAttachment| applied.get(&it.network)?.endpoints.get(&it.address)?.ipv6;
        let ipv6 = request.networks.iter().find_map(ipv6_of).map(IpAddr::V6);
        Ok(Connected { attached, address, ipv6, has_names: true, links: Vec::new() })
    }

    /// Whether this node is part of a drill, whose containers reach only each other.
    pub async fn is_drill(&self) -> bool {
        self.shared.net.is_isolated().await
    }

    /// The packets of a macvlan network do not pass the firewall of the host.
    fn refuse_macvlan(&self, request: &AttachRequest) -> Result<(), Breach> {
        let applied = self.shared.applied.borrow();
        let mut networks = request.networks.iter().filter_map(|it| applied.get(&it.network));
        let macvlan = networks.find(|it| it.macvlan.is_some());
        macvlan.map_or(Ok(()), |it| Err(Isolation::Drill.forbids(WayOut::Macvlan(it.name.clone()))))
    }

    /// Creates the namespace of a task ahead of [`Self::attach`].
    pub(crate) async fn create_namespace(&self, task: TaskId) -> Result<(), ExecError> {
        let created = async { self.net().await?.create_namespace(task.as_str()).await };
        created.await.map_err(|error| refused("connect", error))
    }

    /// Waits until the kernel has the addresses of a task.
    async fn await_networks(&self, task: TaskId, request: &AttachRequest) -> Result<(), ExecError> {
        // A running `apply` may be removing a network that `applied` still has. It holds this lock.
        drop(self.shared.names.lock().await);
        let mut applied = self.shared.applied.subscribe();
        let local = self.shared.local.used();
        // The ports that are published for the task arrive together with its address. Other nodes
        // send clients as soon as the task runs, so the rules for its ports must exist before.
        let is_known = |applied: &ClusterNetworks| {
            request.networks.iter().all(|NetworkAttachment { network, address }| {
                let [endpoint, wanted] =
                    [applied, &local].map(|all| all.get(network)?.endpoints.get(address));
                // Another container may have had the address.
                endpoint.is_some_and(|it| it.task.as_ref().is_none_or(|it| it == task.as_str()))
                    && (wanted.is_none() || wanted == endpoint)
            })
        };
        if !is_known(&applied.borrow()) {
            self.shared.changed.notify_one();
        }
        let known = timeout(APPLY_TIMEOUT, applied.wait_for(is_known)).await;
        let known = known.is_ok_and(|applied| applied.is_ok());
        let mut needed = request.networks.iter();
        // While managers consider this node down, they do not send the address.
        if !known && !needed.all(|it| applied.borrow().contains_key(&it.network)) {
            return Err(ExecError::Waits(TaskFault::AwaitsNetworks));
        }
        Ok(())
    }

    /// The resolver's settings for a task; `None` if the task has no cluster network except
    /// those of the routing mesh and of the proxy.
    fn resolver(
        &self,
        request: &AttachRequest,
        attached: &Attached,
        names: TaskResolver,
    ) -> Option<TaskResolver> {
        let applied = self.shared.applied.borrow();
        let known = request.networks.iter().filter_map(|it| applied.get(&it.network));
        let named: Vec<_> = known.filter(|network| !network.is_implicit()).collect();
        (!named.is_empty()).then(|| TaskResolver {
            netns: attached.netns.clone(),
            networks: named.iter().map(|network| network.id.clone()).collect(),
            internal_only: names.internal_only
                || !request.mode.is_bridge() && named.iter().all(|it| it.internal),
            ..names
        })
    }

    /// Makes the resolver forward the queries of all containers to these servers of the host.
    pub(crate) fn set_host_servers(&self, servers: &[IpAddr]) -> Result<(), NetError> {
        dns::set_host_servers(&self.shared.run_dir, servers)
    }
}
