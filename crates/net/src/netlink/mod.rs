//! Messages to the kernel over netlink.
//!
//! - `route`, `neighbour`: links, addresses, routes and forwarding entries.
//! - `connection`: sends these requests with `rtnetlink`; `lenient`: decodes the answers; `ipv6`:
//!   converts requests and answers between IPv4 and IPv6; `ipv6_link`: any IPv6 address or neighbour.
//! - `nft`, `conntrack`, `ipsec`, `ipvs`: these protocols are encoded here. They use `message`, and
//!   `socket`, a blocking socket with a deadline.
//!
//! Each function stands for one request. A socket belongs to the namespace in which it was opened,
//! even if its thread later enters another one.

mod connection;
pub(crate) mod conntrack;
pub(crate) mod ipsec;
pub(crate) mod ipv6;
pub(crate) mod ipv6_link;
pub(crate) mod ipvs;
mod lenient;
pub(crate) mod message;
pub(crate) mod neighbour;
pub(crate) mod nft;
pub(crate) mod policy;
pub(crate) mod route;
mod socket;
pub(crate) mod sockets;

pub(crate) use message::Message;
pub(crate) use socket::{Socket, accept_half_word};

/// The kernel normally answers at once, so an answer counts as lost after this time.
const DEADLINE: std::time::Duration = std::time::Duration::from_secs(5);
