//! Why a node takes no tasks, and what it finds wrong with its host.

use std::time::Duration;

use super::Output;
use super::table::faults;
use super::words::listed;
use crate::advice::Advice;

faults! {
    /// Why a node is down, is stopping, or isn't selected by its host name.
    NodeFault {
        /// The node stopped sending heartbeats without announcing a stop.
        HeartbeatFailure "heartbeat_failure" => "heartbeat failure";
        /// The daemon announced its stop. Its containers keep running, except those with a lease.
        DaemonStopped "daemon_stopped" { has_leases: bool }
            => if *has_leases {
                "the daemon was stopped; tasks with a lease stop, others run"
            } else {
                "the daemon was stopped; its containers run"
            };
        /// The daemon didn't return within the cluster's grace period, so its tasks are replaced.
        DaemonStoppedTooLong "daemon_stopped_too_long" { grace: Duration }
            => format!("the daemon was stopped for more than {} s", grace.as_secs());
        /// The host announced its shutdown, and its tasks are leaving.
        HostStopping "host_stopping" => "the host shuts down";
        /// The host has finished an announced shutdown, or has left the cluster.
        HostStopped "host_stopped" => "the host was shut down, or has left the cluster";
        /// Another node reported the same host name first.
        HostnameTaken "hostname_taken" { hostname: String }
            => format!(
                "another node has the host name {hostname}, so constraints on node.hostname do not select \
                 this one"
            ),
            "rename this host, or remove the other node as `swarm doctor` advises";
    }
}

faults! {
    /// A problem that a node finds on its host, and that affects tasks.
    HostFault {
        /// Only the reserve is free on a disk, so the node refuses to write images and volumes.
        DiskFull "disk_full" { dir: String, reserve: String }
            => format!("the disk is full: less than {reserve} are free in {dir}"),
            "remove images (`swarm image prune --all`), volumes or services, or use a larger disk";
        /// The image disk is filling up with unused images that may exist in no registry, so the node keeps them.
        UnusedImages "unused_images_fill_disk" { percent: u64, images: Vec<String>, more: u64 }
            => format!(
                "the disk for images is more than {percent} % full, and nothing uses {}",
                listed(images, *more)
            ),
            "remove what you can load or build again with `swarm image rm`";
        /// A route of the host overlaps the subnet of the gateway bridge.
        GatewayOverlap "gateway_subnet_overlap" { route: String, bridge: String, subnet: String }
            => format!(
                "the route {route} of this host leads into the subnet of {bridge}, {subnet}: tasks do not \
                 reach those hosts"
            ),
            "start the daemon with another --gateway-subnet";
        /// An address of the host is in the subnet that the routing mesh uses internally.
        MeshOverlap "mesh_subnet_overlap" { address: String, subnet: String }
            => format!(
                "the address {address} of this host is in {subnet}, which the routing mesh uses inside \
                 each node"
            ),
            "give the host another address";
        /// A subnet of the host overlaps networks of the cluster.
        NetworkOverlap "network_subnet_overlap" { subnet: String, networks: Vec<String>, more: u64 }
            => format!(
                "this host uses {subnet}, which overlaps {}: tasks there do not reach other hosts with \
                 those addresses",
                named_networks(networks, *more)
            ),
            "create the network again with another --subnet";
        /// The packets of some overlay networks don't fit the link between the nodes.
        MtuTooSmall "mtu_too_small" { mtu: u32, needed: u32, networks: Vec<String>, more: u64 }
            => format!(
                "the MTU between this host and the other nodes is {mtu}, too small for {}: TCP uses \
                 smaller segments, large UDP packets may be lost",
                named_networks(networks, *more)
            ),
            format!("set the MTU to {needed}, or create the network again");
        /// The node is on an encrypted network, but its kernel lacks IPsec or the ciphers.
        CannotEncrypt "cannot_encrypt"
            => "the kernel of this host cannot encrypt networks: its containers and published ports do \
                not reach other nodes",
            crate::object::host_facts::ENCRYPTION_REMEDY;
        /// Another program has the UDP port at which encrypted packets arrive.
        EspPortTaken "esp_port_taken" { port: u16 }
            => format!("another program uses port {port}/udp: this host receives no encrypted packets"),
            format!("stop the program that `ss -ulpn sport = {port}` shows");
        /// A firewall chain of the host drops forwarded packets.
        FirewallDrops "firewall_drops_tasks" { chain: String, remedy: Advice }
            => format!("firewall chain {chain} drops what tasks send and receive");
        /// Legacy iptables has rules in `DOCKER-USER`, but packets to published ports bypass that chain.
        UserChainBypassed "docker_user_bypassed" { program: String }
            => format!("the rules in DOCKER-USER of legacy {program} do not protect published ports"),
            format!("run `{program}-legacy -I FORWARD -j DOCKER-USER`, and save that rule");
        /// A service publishes a port that a process or container of the host also uses.
        PortShadowed "host_port_shadowed" { port: u16, protocol: String }
            => format!(
                "port {port}/{protocol} is published by a service: connections no longer reach the process \
                 or container of this host that uses it"
            ),
            "move one of them to another port";
        /// The host filters bridged frames, as Docker may require, and the node cannot adapt its bridge to that.
        NoHairpin "hairpin_unavailable" { output: Output }
            => "containers cannot reach routes and host ports at their own node's addresses",
            "use a kernel with CONFIG_NF_TABLES_BRIDGE, or set net.bridge.bridge-nf-call-iptables to 0";
        /// A background task of the daemon has panicked or failed. The fault ends 30 s after its last restart.
        PartFailed "daemon_part_failed" { part: String, output: Output }
            => format!("the daemon's {part} has failed, and is restarted"),
            "see `journalctl --unit swarm` on that node";
        /// A folder with CDI files cannot be read.
        CdiFolder "cdi_folder_unreadable" { path: String, output: Output }
            => format!("CDI folder {path} is not used");
        /// A CDI file cannot be read or parsed.
        CdiFile "cdi_file_invalid" { path: String, output: Output }
            => format!("CDI file {path} is not used");
        /// A CDI device needs something that Swarm doesn't support.
        CdiDevice "cdi_device_unsupported" { device: String, path: String, output: Output }
            => format!("CDI device {device} in {path} is not used");
        /// Two CDI files in one folder define the same device.
        CdiDuplicate "cdi_device_duplicate" { device: String, path: String }
            => format!("CDI device {device} is not used: {path} defines it twice");
    }
}

impl HostFault {
    /// Tells this fault from others with the same code on one host, and stays the same while it lasts.
    #[must_use]
    pub fn instance(&self) -> String {
        match self {
            Self::DiskFull { dir: name, .. }
            | Self::GatewayOverlap { route: name, .. }
            | Self::MeshOverlap { address: name, .. }
            | Self::NetworkOverlap { subnet: name, .. }
            | Self::FirewallDrops { chain: name, .. }
            | Self::UserChainBypassed { program: name }
            | Self::PartFailed { part: name, .. }
            | Self::CdiFolder { path: name, .. }
            | Self::CdiFile { path: name, .. }
            | Self::CdiDevice { device: name, .. }
            | Self::CdiDuplicate { device: name, .. } => name.clone(),
            Self::PortShadowed { port, protocol } => format!("{port}/{protocol}"),
            Self::UnusedImages { .. }
            | Self::MtuTooSmall { .. }
            | Self::NoHairpin { .. }
            | Self::CannotEncrypt
            | Self::EspPortTaken { .. }
            | Self::Unknown(_) => String::new(),
        }
    }
}

fn named_networks(names: &[String], more: u64) -> String {
    let noun = if names.len() == 1 { "network" } else { "networks" };
    format!("the {noun} {}", listed(names, more))
}
