//! Tests the whole crate with the real kernel. Each test has its own network namespace.

mod attach;
mod cluster;
mod conntrack;
mod crash;
mod data_port;
mod dns;
mod encryption;
mod external;
mod firewall;
mod hairpin;
mod healing;
mod host_facts;
mod ipv6;
mod mesh;
mod mesh_ipv6;
mod overlay;
mod paths;
mod publish;
mod repair;
mod services;
mod world;
