//! The network of one host for its tasks. Each task has a namespace, an address on the gateway
//! bridge, and published ports of the host.
//!
//! Every change has three steps, with one file each: `observe` reads the kernel, `diff` compares
//! that with the desired state and returns ordered steps, and `apply` carries them out. Only `diff`
//! makes decisions. All three can always be repeated, also after a crash. Kernel objects outlive
//! the daemon, and the next daemon continues to use them.
//!
//! The caller decides which tasks exist. Tasks on the host's own network are not handled here.
//!
//! - `netlink`: messages to the kernel; `netns`: namespaces that are mounted on files.
//! - `lease`, `ports`, `subnet`: used and free addresses and ports.
//! - `ruleset`: the rules of the bridge, as shown by `nft list table inet swarm`; `firewall`: finds
//!   tables of the host that drop packets of tasks.
//! - `dns`: names of services and containers, answered in the tasks' namespaces.
//! - `data_port`: limits the senders of VXLAN packets; `encryption`: encrypted networks.
//! - `overlay`: the namespace of a cluster network; `links`: a task's links to them; `networks`:
//!   applies the networks that managers send; `scope`: finds the parts that a change affects.
//! - `reset`: ends connections to tasks that are gone; `peers`: finds the tasks that may have some;
//!   `retired`: namespaces that a busy host removes later.
//! - `local`: the host's links to networks of this node; `datagrams`: UDP clients of host ports.
//! - `ipv6`: the addresses of networks with IPv6, and their way out.
//! - `external`: containers of other programs on cluster networks.
//! - `hairpin`: lets containers reach their own host's ports beside Docker.
//! - `isolation`: keeps the containers of a drill inside the cluster, and those of a fork away from its nodes.
//! - `kill_switch`: blocks the traffic of sidecars when their primary has ended.
//! - `host_facts`: facts about this host for the managers; `host_settings`: its sysctls.
//! - `paths`: tests the ways to other nodes.
//! - `host` combines the steps on one thread, and `net` starts threads; `on_demand` opens the network;
//!   `watch` repairs; `host_checks` reports problems on the host that affect tasks.

mod apply;
mod attach;
mod balance;
mod check;
mod cluster;
mod data_port;
mod datagrams;
mod diff;
pub mod dns;
mod encryption;
mod error;
mod external;
mod firewall;
mod hairpin;
mod host;
mod host_checks;
mod host_facts;
mod host_port;
mod host_settings;
mod icmp;
mod ipv6;
mod isolation;
pub mod kill_switch;
mod lease;
mod links;
mod listening_ports;
mod local;
mod mac;
mod macvlan;
mod mesh;
mod names;
mod net;
mod netlink;
pub mod netns;
mod networks;
mod observe;
mod on_demand;
mod overlay;
mod paths;
mod peers;
pub mod port_probe;
mod ports;
mod private;
mod reset;
mod retired;
mod ruleset;
mod scope;
mod shared;
mod subnet;
mod sysctl;
#[cfg(test)]
mod tests;
mod underlay;
mod uplink;
mod virtual_ip;
mod watch;

pub use attach::{AttachRequest, Attached, Mode, Options};
pub use check::{check, check_firewall};
pub use cluster::{
    ClusterNetwork, DataPath, Endpoint, FIRST_LOCAL, Macvlan, MeshPort, NetworkAttachment,
    NetworkService,
};
pub use encryption::EncryptionProbe;
pub use error::{Lack, NetError};
pub use external::ExternalLink;
pub use host_port::HostPort;
pub use ipv6::{check_ipv6, ipv6_subnets};
pub use mac::{InvalidMac, MacAddress};
pub use macvlan::check_parent;
pub use mesh::Balancer;
pub use net::Net;
pub use on_demand::NetOnDemand;
pub use paths::NodePath;
pub use underlay::{source_to, underlay_mtu};
pub use uplink::small_uplink_mtu;
