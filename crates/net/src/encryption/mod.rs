//! Encrypts the packets of encrypted networks between nodes with the kernel's IPsec.
//!
//! Such networks use a separate UDP port. Two IPsec policies drop every packet to this port that is
//! not encrypted. They also work without the key of a peer and without a daemon. An nftables table
//! drops these packets too, because programs such as strongSwan delete all policies when they
//! start.
//!
//! Many firewalls drop ESP, so it travels in UDP (RFC 3948). The kernel unwraps such packets only while
//! a process has a socket at their port. The daemon has one, and so has the resolver, which outlives it.
//!
//! The managers send three keys. `desired` computes the associations with all peers from them, and
//! `diff` compares these with the kernel's.

mod desired;
mod diff;
mod probe;
mod sync;

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, unshare};
use rustix::io::Errno;
use swarm_types::fault::HostFault;
use swarm_types::object::cluster::DataPathKey;
use swarm_types::spec::service::Protocol;
use swarm_types::{ClusterTime, Sensitive, defaults};

use self::desired::{Desired, Keys, Pair, tag};
use self::diff::{Found, Op, diff};
pub use self::probe::EncryptionProbe;
use crate::error::NetError;
use crate::icmp;
use crate::mesh::number;
use crate::netlink::nft::expr::Expr;
use crate::netlink::nft::{Family, Hook, Rule, RuleChain, Table};
use crate::netlink::{Message, Socket, ipsec};
use crate::netns::wait_for_thread;
use crate::observe::Kernel;

const TABLE: &str = "swarm-ipsec";
/// Number of packets after which managers renew a key: half of the 2^32 packets that the kernel
/// encrypts with one key.
const REKEY_AFTER_PACKETS: u64 = 1 << 31;
/// Time between two tests of a kernel that lacks the ciphers. Each test creates a network namespace,
/// and its removal walks the host's whole conntrack table.
const RETEST_INTERVAL: Duration = Duration::from_secs(60);

/// State of this host's encryption.
#[derive(Debug, Default)]
pub(crate) struct Encryption {
    /// The keys from the managers; `None` before the first ones.
    keys: Mutex<Option<Vec<DataPathKey>>>,
    guard: Mutex<Guard>,
    /// Whether the kernel has the ciphers.
    support: Mutex<Support>,
    /// The result of [`ipsec::listen`]; `None` without an encrypted network.
    listener: Mutex<Option<Result<UdpSocket, io::ErrorKind>>>,
}

/// Result of the last test of the kernel's ciphers.
#[derive(Clone, Copy, Debug, Default)]
enum Support {
    #[default]
    Untested,
    Present,
    MissingAt(Instant),
}

/// Whether the kernel drops packets of encrypted networks that are not encrypted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Guard {
    /// Not checked yet. An earlier run may have left rules.
    #[default]
    Unknown,
    On,
    Off,
}

impl Encryption {
    pub(crate) fn set_keys(&self, keys: Option<&[DataPathKey]>) {
        *lock(&self.keys) = keys.map(<[_]>::to_vec);
    }

    /// The kernel has no rules of encrypted networks any more.
    pub(crate) fn set_removed(&self) {
        *lock(&self.guard) = Guard::Off;
        *lock(&self.listener) = None;
    }

    /// Lets the kernel receive encrypted packets.
    fn listen(&self) -> Result<(), NetError> {
        let mut listener = lock(&self.listener);
        if matches!(*listener, Some(Ok(_))) {
            return Ok(());
        }
        match listener.insert(ipsec::listen().map_err(|error| error.kind())) {
            Ok(_) => Ok(()),
            Err(kind) => Err(cannot_listen((*kind).into())),
        }
    }

    /// Why this host cannot take part in encrypted networks.
    pub(crate) fn fault(&self) -> Option<HostFault> {
        if !self.is_supported() {
            return Some(HostFault::CannotEncrypt);
        }
        let is_taken = matches!(*lock(&self.listener), Some(Err(io::ErrorKind::AddrInUse)));
        is_taken.then_some(HostFault::EspPortTaken { port: defaults::ESP_PORT })
    }

    /// Returns an error for an encrypted network while its packets could leave unencrypted.
    pub(crate) fn check(&self) -> Result<(), NetError> {
        match *lock(&self.guard) {
            Guard::On => Ok(()),
            Guard::Unknown | Guard::Off => Err(NetError::NoEncryption),
        }
    }

    /// Whether the kernel supports the encryption. Tests again some time after a failure, because
    /// the operator may load a module.
    pub(crate) fn is_supported(&self) -> bool {
        let mut support = lock(&self.support);
        match *support {
            Support::Present => true,
            Support::MissingAt(tested) if tested.elapsed() < RETEST_INTERVAL => false,
            Support::Untested | Support::MissingAt(_) => {
                let works = try_out().is_ok();
                *support =
                    if works { Support::Present } else { Support::MissingAt(Instant::now()) };
                works
            }
        }
    }

    /// Newest generation among the keys that have encrypted [`REKEY_AFTER_PACKETS`] packets; 0 if
    /// there is none.
    pub(crate) fn worn_key(&self) -> io::Result<u64> {
        let Some(keys) = lock(&self.keys).clone().filter(|keys| !keys.is_empty()) else {
            return Ok(0);
        };
        let found = ipsec::associations(&mut Socket::open_ipsec()?)?;
        let is_worn = |key: &&DataPathKey| {
            found
                .iter()
                .any(|(it, packets)| it.key == tag(&key.key) && *packets > REKEY_AFTER_PACKETS)
        };
        Ok(keys.iter().filter(is_worn).map(|key| key.generation).max().unwrap_or_default())
    }
}

/// Removes all IPsec state and rules of encrypted networks from this host.
pub(crate) fn remove(kernel: &mut Kernel) -> Result<(), NetError> {
    match bring(None) {
        // This kernel has no IPsec.
        Err(error) if Errno::from_io_error(&error) == Some(Errno::PROTONOSUPPORT) => {}
        other => other.map_err(|source| failed("stop to encrypt packets", source))?,
    }
    let table = Table { family: Family::Inet, name: TABLE, chains: Vec::new() };
    table.sync(&mut kernel.nft).map(drop).map_err(|source| failed("remove their rules", source))
}

fn failed(what: &str, source: io::Error) -> NetError {
    NetError::kernel(format!("encrypted networks: {what}"), source)
}

fn cannot_listen(source: io::Error) -> NetError {
    failed(&format!("listen at port {}/udp", defaults::ESP_PORT), source)
}

/// Applies the desired state to the namespace of the calling thread.
fn bring(desired: Option<&Desired>) -> io::Result<()> {
    let mut socket = Socket::open_ipsec()?;
    let found = Found {
        associations: ipsec::associations(&mut socket)?.into_iter().map(|(it, _)| it).collect(),
        policies: ipsec::policies(&mut socket)?.into_iter().collect(),
    };
    let message = |op: &Op| -> Message {
        match op {
            Op::Add(association, key) => ipsec::add_association(association, key),
            Op::Delete(association) => ipsec::delete_association(association),
            Op::Set(policy) => ipsec::set_policy(policy),
            Op::Unset(policy) => ipsec::delete_policy(policy),
        }
    };
    let messages: Vec<Message> = diff(desired, &found).iter().map(message).collect();
    if messages.is_empty() { Ok(()) } else { socket.send(messages) }
}

/// Rules that drop unencrypted packets to this port.
fn table(port: u16) -> Table {
    let at_port = || Expr::AtPort(vec![(number(Protocol::Udp), port)]);
    let arrive = Rule(vec![at_port(), Expr::ToThisHost, Expr::NotDecrypted, Expr::Drop]);
    let leave = Rule(vec![at_port(), Expr::NotEncrypted, Expr::Drop]);
    // If a firewall rejects a decrypted packet, or its port is closed, the error quotes it in clear text.
    let quote = Rule(vec![Expr::Icmp(icmp::UNREACHABLE), Expr::QuotesDatagram(port), Expr::Drop]);
    let chains = vec![
        RuleChain::base("arrive", "filter", Hook::Prerouting, -300, vec![arrive]),
        RuleChain::base("leave", "filter", Hook::Output, 0, vec![leave, quote]),
    ];
    Table { family: Family::Inet, name: TABLE, chains }
}

/// Sets up encryption in a temporary namespace.
fn try_out() -> io::Result<()> {
    wait_for_thread(|| {
        unshare(CloneFlags::CLONE_NEWNET)?;
        let port = defaults::ENCRYPTED_DATA_PATH_PORT;
        let key = Sensitive::new(vec![0; 32]);
        let key = DataPathKey { key, generation: 0, created_at: ClusterTime(0) };
        let own = Ipv4Addr::new(192, 0, 2, 1);
        let peers = [Pair { known: own, local: own, peer: Ipv4Addr::new(192, 0, 2, 2) }].into();
        bring(Some(&Desired { port, keys: Some(Keys::derive(&[key], &peers)) }))?;
        table(port).sync(&mut Socket::open()?).map(drop)
    })
}

/// The value is valid even if another thread panicked while it held the lock.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
