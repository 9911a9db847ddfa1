//! Details of the faults that the scheduler reports.

use std::fmt;

use super::{Detail, Fault};

/// The reasons for which the scheduler excludes a node, in the order in which it checks them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Filter {
    /// The node has the data of the task's volumes, or can take the services that share them.
    Volume,
    /// The node is READY and accepts tasks.
    Ready,
    /// The node has enough free resources for the task's reservations. Limits do not count.
    Resources,
    /// The node has the volume, network and log plug-ins for the task.
    Plugin,
    /// The node satisfies the service's constraints.
    Constraint,
    /// The node has a platform that the image supports.
    Platform,
    /// The host-mode ports of the task are free on the node.
    HostPort,
    /// The service has fewer tasks on the node than its limit.
    MaxReplicas,
    /// The node's kernel supports encryption, if a network of the task is encrypted.
    Encryption,
    /// The node's version knows all settings of the task.
    Version,
}

impl Filter {
    /// All filters, in that order.
    pub const ALL: [Self; 10] = [
        Self::Volume,
        Self::Ready,
        Self::Resources,
        Self::Plugin,
        Self::Constraint,
        Self::Platform,
        Self::HostPort,
        Self::MaxReplicas,
        Self::Encryption,
        Self::Version,
    ];

    /// Name of the filter in `swarm explain`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Volume => "volume",
            Self::Ready => "ready",
            Self::Resources => "resource",
            Self::Plugin => "plugin",
            Self::Constraint => "constraint",
            Self::Platform => "platform",
            Self::HostPort => "host-port",
            Self::MaxReplicas => "max-replicas",
            Self::Encryption => "encryption",
            Self::Version => "version",
        }
    }

    /// The reason for that many nodes, in Docker's words.
    #[must_use]
    pub fn explain(self, nodes: u32) -> String {
        let nodes_text = if nodes == 1 { "1 node".to_owned() } else { format!("{nodes} nodes") };
        match self {
            Self::Volume => format!("volumes not available on {nodes_text}"),
            Self::Ready => format!("{nodes_text} not available for new tasks"),
            Self::Resources => format!("insufficient resources on {nodes_text}"),
            Self::Plugin => format!("missing plugin on {nodes_text}"),
            Self::Constraint => format!("scheduling constraints not satisfied on {nodes_text}"),
            Self::Platform => format!("unsupported platform on {nodes_text}"),
            Self::HostPort => format!("host-mode port already in use on {nodes_text}"),
            Self::MaxReplicas => "max replicas per node limit exceed".to_owned(),
            Self::Encryption => format!("the kernel cannot encrypt networks on {nodes_text}"),
            Self::Version => format!("the version of Swarm is too old on {nodes_text}"),
        }
    }
}

/// Number of nodes that each filter has excluded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Refusals([u32; Filter::ALL.len()]);

impl Refusals {
    /// Counts a node that `filter` has excluded.
    pub const fn count(&mut self, filter: Filter) {
        self.0[filter as usize] += 1;
    }

    /// Removes and returns the count of a filter.
    pub fn take(&mut self, filter: Filter) -> u32 {
        std::mem::take(&mut self.0[filter as usize])
    }

    /// True if no filter has excluded a node.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl fmt::Display for Refusals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no suitable node")?;
        let mut reasons: Vec<(u32, Filter)> = self.0.into_iter().zip(Filter::ALL).collect();
        reasons.retain(|(nodes, _)| *nodes > 0);
        reasons.sort_by_key(|(nodes, _)| std::cmp::Reverse(*nodes));
        let reasons: Vec<String> =
            reasons.into_iter().map(|(nodes, filter)| filter.explain(nodes)).collect();
        if reasons.is_empty() { Ok(()) } else { write!(f, " ({})", reasons.join("; ")) }
    }
}

/// The counts are stored as `NAME.FILTER`. An unknown filter makes the whole fault unknown, so that an older
/// client prints the stored text rather than an incomplete list.
impl Detail for Refusals {
    fn write(&self, name: &str, fault: &mut Fault) {
        for (nodes, filter) in self.0.into_iter().zip(Filter::ALL).filter(|(nodes, _)| *nodes > 0) {
            nodes.write(&format!("{name}.{}", filter.as_str()), fault);
        }
    }

    fn read(name: &str, fault: &Fault) -> Option<Self> {
        let prefix = format!("{name}.");
        let mut refusals = Self::default();
        for (key, nodes) in &fault.details {
            let Some(word) = key.strip_prefix(&prefix) else { continue };
            let filter = Filter::ALL.into_iter().find(|it| it.as_str() == word)?;
            refusals.0[filter as usize] = nodes.parse().ok()?;
        }
        Some(refusals)
    }
}

/// Data that ties a task to a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tie {
    /// The name of a volume, the mount of a host folder, or the path of a device.
    pub data: String,
    /// The node's hostname.
    pub node: String,
    /// The service that mounts the host folder or device; `None` for a volume.
    pub service: Option<String>,
    /// Whether `data` is a device.
    pub is_device: bool,
}

impl Tie {
    /// A volume whose data is on `node`.
    #[must_use]
    pub fn volume(name: &str, node: &str) -> Box<Self> {
        Box::new(Self {
            data: name.to_owned(),
            node: node.to_owned(),
            service: None,
            is_device: false,
        })
    }

    /// A host folder on `node`.
    #[must_use]
    pub fn folder(mount: &str, service: &str, node: &str) -> Box<Self> {
        let service = Some(service.to_owned());
        Box::new(Self { data: mount.to_owned(), node: node.to_owned(), service, is_device: false })
    }

    /// A device of `node`.
    #[must_use]
    pub fn device(path: &str, service: &str, node: &str) -> Box<Self> {
        Box::new(Self { is_device: true, ..*Self::folder(path, service, node) })
    }
}

impl fmt::Display for Tie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { data, node, service, is_device } = self;
        let noun = if *is_device { "device" } else { "mount" };
        match service {
            Some(service) => write!(f, "the {noun} {data} ties service {service} to {node}"),
            None => write!(f, "volume {data} is on {node}"),
        }
    }
}

impl Detail for Box<Tie> {
    fn write(&self, name: &str, fault: &mut Fault) {
        self.data.write(&format!("{name}.data"), fault);
        self.node.write(&format!("{name}.node"), fault);
        self.service.write(&format!("{name}.service"), fault);
        self.is_device.write(&format!("{name}.is_device"), fault);
    }

    fn read(name: &str, fault: &Fault) -> Option<Self> {
        let part = |part: &str| String::read(&format!("{name}.{part}"), fault);
        let is_device = bool::read(&format!("{name}.is_device"), fault)?;
        Some(Self::new(Tie {
            data: part("data")?,
            node: part("node")?,
            service: part("service"),
            is_device,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_come_by_the_number_of_nodes_then_in_the_order_of_the_filters() {
        let mut refusals = Refusals::default();
        for filter in [
            Filter::Platform,
            Filter::Constraint,
            Filter::Constraint,
            Filter::Constraint,
            Filter::Plugin,
            Filter::Ready,
            Filter::HostPort,
            Filter::HostPort,
            Filter::MaxReplicas,
        ] {
            refusals.count(filter);
        }

        assert_eq!(
            refusals.to_string(),
            "no suitable node (scheduling constraints not satisfied on 3 nodes; \
             host-mode port already in use on 2 nodes; 1 node not available for new tasks; \
             missing plugin on 1 node; unsupported platform on 1 node; \
             max replicas per node limit exceed)"
        );
        assert_eq!(Refusals::default().to_string(), "no suitable node");
    }

    #[test]
    fn filter_of_a_newer_version_is_not_dropped_silently() {
        let details = [("refused.ready", "1"), ("refused.quantum", "2")];
        let details = details.map(|(key, nodes)| (key.to_owned(), nodes.to_owned())).into();

        assert_eq!(Refusals::read("refused", &Fault { details, ..Fault::default() }), None);
    }

    #[test]
    fn filters_are_listed_in_counting_order() {
        for (index, filter) in Filter::ALL.into_iter().enumerate() {
            assert_eq!(filter as usize, index);
        }
    }
}
