//! The expressions of Swarm's firewall rules.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnetwork::{Ipv4Network, Ipv6Network};

use super::super::message::Message;
use super::super::route::Mac;
use super::encode::{
    ARP, CT_DIRECTION, CT_MARK, CT_ZONE, DESTINATION_NAT, ESTABLISHED, L4PROTO, NEW, REGISTER,
    RELATED, SOURCE_NAT, VERDICT, add_peer, bits, clamp_segments, compare, ct, destination, equal,
    host_order, ipv6_source, is_in, jump, limit_segments, lookup, meta, nat, nat_ipv6_with_port,
    nat_to, nat_with_port, not_in, octets, one, padded, payload, port_in_register, port_key,
    set_source, socket, socket_in_registers, to_this_host, translate, turn, type_of, value_in,
    verdict, will_be_encrypted, within,
};
use super::inline::{Elements, Inline, Type};
use super::{Family, NEWRULE};

const COMMENT: &str = "swarm:";
/// The key of `meta` for the type of an Ethernet frame.
const PROTOCOL: u32 = 1;

/// A protocol's number and a port.
pub(crate) type Port = (u8, u16);

/// A test or an action of a rule.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Expr {
    /// Matches IPv4 packets. Must come before any test of an address.
    Ipv4,
    /// Matches IPv6 packets.
    Ipv6,
    /// Matches IPv6 packets to any address but `::1`.
    NotToIpv6Loopback,
    Tcp,
    Udp,
    /// Matches ICMP messages of this type. Only for IPv4.
    Icmp(u8),
    /// Matches packets that came in through this link.
    From(String),
    /// Matches packets that came in through any other link.
    NotFrom(String),
    /// Matches packets that came in through a link whose name has this prefix.
    FromPrefix(&'static str),
    /// Matches packets that leave through this link.
    To(String),
    /// Matches packets that leave through any other link.
    NotTo(String),
    Source(Ipv4Network),
    /// Matches packets with a source outside of this subnet.
    NotSource(Ipv4Network),
    Destination(Ipv4Network),
    Ipv6Source(Ipv6Network),
    /// Matches IPv6 packets with a source outside of this subnet.
    NotIpv6Source(Ipv6Network),
    /// Matches IPv6 packets whose hardware address and source are one of these pairs.
    Ipv6Senders(Vec<(Mac, Ipv6Addr)>),
    /// Matches packets whose source and destination are both in this set.
    Among(&'static str),
    /// Matches packets to an address of this host.
    ToThisHost,
    /// Matches ARP. Only for tables of bridges.
    Arp,
    /// Matches frames that were sent to another hardware address than the bridge's own.
    NotSentToHost,
    /// Matches IPv4 frames from one of these pairs of addresses. Only for tables of bridges.
    FramesFrom(Vec<(Mac, Ipv4Addr)>),
    /// Matches IPv4 frames to one of these pairs of addresses. Only for tables of bridges.
    FramesTo(Vec<(Mac, Ipv4Addr)>),
    /// Matches packets to these addresses. They are all IPv4, or all IPv6.
    ToOneOf(Vec<IpAddr>),
    /// Matches packets whose source is not one of these addresses.
    NotFromOneOf(Vec<Ipv4Addr>),
    /// Matches packets with these protocols and destination ports.
    AtPort(Vec<Port>),
    /// Matches packets of connections that conntrack does not know.
    Unknown,
    /// Matches connections whose destination was translated.
    Translated,
    /// Matches connections whose destination was not translated.
    NotTranslated,
    /// Translates the destination. The map is indexed by protocol and port.
    TranslateBy(&'static str),
    /// Translates the destination. The map is indexed by protocol, port and destination address.
    TranslateAt(&'static str),
    /// Translates the destination by protocol and port, with these entries.
    TranslatePorts(Vec<(Port, (Ipv4Addr, u16))>),
    /// The same for IPv6.
    TranslateIpv6Ports(Vec<(Port, (Ipv6Addr, u16))>),
    /// Translates the destination to this address. The port stays.
    TranslateTo(IpAddr),
    /// Translates the destination to this address and port.
    TranslateToPort(Ipv4Addr, u16),
    /// Matches every n-th packet that reaches the rule.
    EveryNth(u32),
    /// Translates the destination to each of these addresses in turn. They are distinct, and all IPv4
    /// or all IPv6. [`super::Table`] keeps them in a map with this name, which is unique in the table.
    Balance(String, Vec<IpAddr>),
    /// Translates the source to this address.
    TranslateFrom(Ipv4Addr),
    /// Translates the source to the address that the sender's hardware address contains, see
    /// [`crate::mac::of`].
    SourceOfSender,
    /// Translates the source. The map is indexed by the sender's hardware address.
    SourceBySender(&'static str),
    /// Translates the source to the address of the outgoing link.
    Masquerade,
    /// Continues in the chain for the destination address. The addresses are all IPv4, or all IPv6.
    ByDestination(Vec<(IpAddr, String)>),
    /// Continues in the chain for the protocol and destination port.
    ByPort(Vec<(Port, String)>),
    /// Puts the connection into the conntrack zone of its sender's hardware address. So equal
    /// connections from different senders do not mix.
    ZoneBySender(Vec<(Mac, u32)>),
    /// Marks the connection with the number of its sender's hardware address.
    MarkBySender(Vec<(Mac, u32)>),
    /// Adds the source and the protocol to this set. Its keys are [`Type::PEER`] or
    /// [`Type::IPV6_PEER`].
    AddSource(&'static str, Type),
    /// The same for the destination.
    AddDestination(&'static str, Type),
    /// Matches the first packet of a connection.
    New,
    /// Matches connections with a mark.
    Marked,
    /// Matches answers to the side that opened the connection.
    Reply,
    /// Copies the mark of the connection to the packet.
    TakeMark,
    /// Matches packets without a mark.
    Unmarked,
    /// Matches ICMP errors that quote a datagram to this UDP port.
    QuotesDatagram(u16),
    /// Matches packets that did not arrive encrypted.
    NotDecrypted,
    /// Matches packets that will leave unencrypted. Only for `output` chains.
    NotEncrypted,
    /// Rejects the packet with the error that the port is closed. Has no effect in `nat` chains.
    Reject,
    /// Drops the packet, and resets its connection if it is TCP.
    Reset,
    /// Limits the segment size of the TCP connection that the packet opens.
    LimitSegments(u16),
    /// Limits it to the MTU of the routes to both ends. Must follow [`Expr::Tcp`].
    ClampSegments,
    Count,
    /// Calls a chain of the same table.
    Jump(&'static str),
    Accept,
    Drop,
}

/// Expressions of one rule, in order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Rule(pub(crate) Vec<Expr>);

impl Rule {
    /// Identifies the rule by a hash (FNV-1a) of its encoded form, without the elements of named maps.
    pub(crate) fn comment(&self) -> String {
        let maps = self.inlines(0).flat_map(|(id, map)| map.create(Family::Inet, "", id));
        let rule = self.write(Message::new(NEWRULE, 0, &[]), 0);
        let encoded: Vec<_> = maps.chain([rule]).map(|message| message.sealed(0)).collect();
        format!("{COMMENT}{:016x}", crate::names::digest(&encoded.concat()))
    }

    /// Whether [`Rule::comment`] made the comment.
    pub(crate) fn is_ours(comment: &str) -> bool {
        comment.starts_with(COMMENT)
    }

    /// The maps of its expressions, numbered for a batch from `first`.
    pub(super) fn inlines(&self, first: u32) -> impl Iterator<Item = (u32, Inline)> {
        let numbered = (first..).zip(&self.0);
        numbered.filter_map(|(id, expr)| Some((id, expr.inline()?)))
    }

    pub(super) fn write(&self, list: Message, first: u32) -> Message {
        (first..).zip(&self.0).fold(list, |list, (id, expr)| expr.write(list, id))
    }
}

impl Expr {
    /// The [`Expr::Balance`] of a chain.
    pub(crate) fn balance(chain: &str, addresses: Vec<IpAddr>) -> Self {
        Self::Balance(format!("{}{chain}", super::slots::PREFIX), addresses)
    }

    /// The map that belongs to the expression.
    fn inline(&self) -> Option<Inline> {
        let marks = |senders: &[(Mac, u32)]| {
            let marks = senders.iter().map(|(mac, mark)| (mac.to_vec(), host_order(*mark)));
            Inline { key: Type::MAC, elements: Elements::Values(Type::MARK, marks.collect()) }
        };
        let inline = match self {
            Self::AtPort(ports) => {
                let keys = ports.iter().map(|port| port_key(*port)).collect();
                Inline { key: Type::PORT, elements: Elements::Keys(keys) }
            }
            Self::ToOneOf(addresses) => {
                let keys = addresses.iter().copied().map(octets).collect();
                Inline { key: type_of(addresses), elements: Elements::Keys(keys) }
            }
            Self::Ipv6Senders(senders) => {
                let key = |(mac, ip): &(Mac, Ipv6Addr)| [&mac[..], &[0; 2], &ip.octets()].concat();
                let elements = Elements::Keys(senders.iter().map(key).collect());
                Inline { key: Type::IPV6_SENDER, elements }
            }
            Self::FramesFrom(links) | Self::FramesTo(links) => {
                let key = |(mac, ip): &(Mac, Ipv4Addr)| [&mac[..], &[0; 2], &ip.octets()].concat();
                Inline {
                    key: Type::LINK,
                    elements: Elements::Keys(links.iter().map(key).collect()),
                }
            }
            Self::NotFromOneOf(addresses) => {
                let keys = addresses.iter().map(|ip| ip.octets().to_vec()).collect();
                Inline { key: Type::ADDRESS, elements: Elements::Keys(keys) }
            }
            Self::ByPort(chains) => {
                let chains = chains.iter().map(|(port, chain)| (port_key(*port), chain.clone()));
                Inline { key: Type::PORT, elements: Elements::Chains(chains.collect()) }
            }
            Self::ByDestination(chains) => {
                let key = type_of(chains.iter().map(|(ip, _)| ip));
                let chains = chains.iter().map(|(ip, chain)| (octets(*ip), chain.clone()));
                Inline { key, elements: Elements::Chains(chains.collect()) }
            }
            Self::TranslatePorts(ports) => {
                let lead = |(port, (ip, to)): &(Port, (Ipv4Addr, u16))| {
                    (port_key(*port), socket(*ip, *to))
                };
                let ports = ports.iter().map(lead).collect();
                Inline { key: Type::PORT, elements: Elements::Values(Type::SOCKET, ports) }
            }
            Self::TranslateIpv6Ports(ports) => {
                let lead = |(port, (ip, to)): &(Port, (Ipv6Addr, u16))| {
                    (port_key(*port), [&ip.octets()[..], &to.to_be_bytes(), &[0; 2]].concat())
                };
                let ports = ports.iter().map(lead).collect();
                Inline { key: Type::PORT, elements: Elements::Values(Type::IPV6_SOCKET, ports) }
            }
            Self::ZoneBySender(senders) | Self::MarkBySender(senders) => marks(senders),
            _ => return None,
        };
        Some(inline)
    }

    fn write(&self, list: Message, id: u32) -> Message {
        const NFPROTO: u32 = 15;
        const MARK: u32 = 3;
        const PACKET_TYPE: u32 = 19;
        const STATUS: u32 = 2;
        const DECRYPTED: u32 = 25;
        const DNATED: u32 = 1 << 5;
        match self {
            Self::Ipv4 => equal(meta(list, NFPROTO, 0), &[2]),
            Self::Ipv6 => equal(meta(list, NFPROTO, 0), &[10]),
            Self::NotToIpv6Loopback => {
                compare(payload(list, 1, 24, 16, 0), 1, &Ipv6Addr::LOCALHOST.octets())
            }
            Self::Tcp => equal(meta(list, L4PROTO, 0), &[6]),
            Self::Udp => equal(meta(list, L4PROTO, 0), &[17]),
            Self::Icmp(kind) => {
                let icmp = equal(meta(list, L4PROTO, 0), &[1]);
                equal(payload(icmp, 2, 0, 1, 0), &[*kind])
            }
            Self::From(name) => equal(meta(list, 6, 0), &padded(name)),
            Self::NotFrom(name) => compare(meta(list, 6, 0), 1, &padded(name)),
            Self::FromPrefix(prefix) => equal(meta(list, 6, 0), prefix.as_bytes()),
            Self::To(name) => equal(meta(list, 7, 0), &padded(name)),
            Self::NotTo(name) => compare(meta(list, 7, 0), 1, &padded(name)),
            Self::Source(network) => within(list, 12, 0, *network),
            Self::NotSource(network) => within(list, 12, 1, *network),
            Self::Destination(network) => within(list, 16, 0, *network),
            Self::Ipv6Source(network) => ipv6_source(list, 0, *network),
            Self::NotIpv6Source(network) => ipv6_source(list, 1, *network),
            Self::ToThisHost => to_this_host(list),
            Self::Unknown => equal(bits(ct(list, 0), ESTABLISHED | RELATED), &[0; 4]),
            Self::Translated => compare(bits(ct(list, STATUS), DNATED), 1, &[0; 4]),
            Self::NotTranslated => equal(bits(ct(list, STATUS), DNATED), &[0; 4]),
            Self::TranslateBy(map) => translate(port_in_register(list), map),
            Self::TranslateAt(map) => translate(payload(port_in_register(list), 1, 16, 4, 2), map),
            Self::SourceOfSender => set_source(payload(list, 0, 8, 4, 0)),
            Self::SourceBySender(map) => set_source(value_in(payload(list, 0, 6, 6, 0), map)),
            Self::Among(set) => {
                is_in(payload(is_in(payload(list, 1, 12, 4, 0), set), 1, 16, 4, 0), set)
            }
            Self::AddSource(set, key) => {
                add_peer(list, set, *key, if *key == Type::PEER { 12 } else { 8 })
            }
            Self::AddDestination(set, key) => {
                add_peer(list, set, *key, if *key == Type::PEER { 16 } else { 24 })
            }
            Self::Masquerade => one(list, "masq", |data| data),
            Self::LimitSegments(size) => limit_segments(list, *size),
            Self::ClampSegments => clamp_segments(list),
            Self::Count => one(list, "counter", |data| data.attr(1, &[0; 8]).attr(2, &[0; 8])),
            Self::Jump(chain) => jump(list, chain),
            Self::Accept => verdict(list, 1),
            Self::Drop => verdict(list, 0),
            Self::Arp => equal(meta(list, PROTOCOL, 0), &ARP),
            Self::NotSentToHost => compare(meta(list, PACKET_TYPE, 0), 1, &[libc::PACKET_HOST]),
            Self::Reply => equal(ct(list, CT_DIRECTION), &[1]),
            Self::New => compare(bits(ct(list, 0), NEW), 1, &[0; 4]),
            Self::Marked => compare(ct(list, CT_MARK), 1, &[0; 4]),
            Self::Unmarked => equal(meta(list, MARK, 0), &[0; 4]),
            Self::QuotesDatagram(port) => {
                // The quoted IP header follows 8 bytes of ICMP, and has no options.
                let is_udp = equal(payload(list, 2, 8 + 9, 1, 0), &[17]);
                equal(payload(is_udp, 2, 8 + 20 + 2, 2, 0), &port.to_be_bytes())
            }
            Self::NotDecrypted => equal(meta(list, DECRYPTED, 0), &[0]),
            Self::NotEncrypted => equal(will_be_encrypted(list), &[0]),
            Self::TakeMark => {
                one(ct(list, CT_MARK), "meta", |data| data.be32(2, MARK).be32(3, REGISTER))
            }
            Self::Reject => one(list, "reject", |data| data.be32(1, 2).attr(2, &[1])),
            Self::Reset => one(list, "reject", |data| data.be32(1, 1)),
            Self::EveryNth(count) => equal(turn(list, *count), &[0; 4]),
            Self::TranslateTo(address) => nat_to(list, DESTINATION_NAT, *address),
            Self::TranslateToPort(address, port) => {
                nat_with_port(socket_in_registers(list, *address, *port))
            }
            Self::TranslateFrom(address) => nat_to(list, SOURCE_NAT, (*address).into()),
            _ => self.write_lookup(list, id),
        }
    }

    /// Encodes the expressions that have a map. It is number `id` of the batch.
    fn write_lookup(&self, list: Message, id: u32) -> Message {
        let find = |list, to| lookup(list, self.inline().map_or("", |map| map.name()), id, to);
        match self {
            Self::AtPort(_) => find(port_in_register(list), None),
            Self::ToOneOf(addresses) => find(destination(list, type_of(addresses)), None),
            Self::Ipv6Senders(_) => find(payload(payload(list, 0, 6, 6, 0), 1, 8, 16, 2), None),
            Self::FramesFrom(_) => {
                find(payload(payload(ipv4_frame(list), 0, 6, 6, 0), 1, 12, 4, 2), None)
            }
            Self::FramesTo(_) => {
                find(payload(payload(ipv4_frame(list), 0, 0, 6, 0), 1, 16, 4, 2), None)
            }
            Self::NotFromOneOf(_) => {
                let name = self.inline().map_or("", |set| set.name());
                not_in(payload(list, 1, 12, 4, 0), name, id)
            }
            Self::ByPort(_) => find(port_in_register(list), Some(VERDICT)),
            Self::ByDestination(chains) => {
                find(destination(list, type_of(chains.iter().map(|(ip, _)| ip))), Some(VERDICT))
            }
            Self::TranslatePorts(_) => nat_with_port(find(port_in_register(list), Some(REGISTER))),
            Self::TranslateIpv6Ports(_) => {
                nat_ipv6_with_port(find(port_in_register(list), Some(REGISTER)))
            }
            Self::Balance(map, addresses) => {
                let count = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
                let is_ipv6 = addresses.iter().any(IpAddr::is_ipv6);
                nat(value_in(turn(list, count), map), DESTINATION_NAT, is_ipv6)
            }
            Self::ZoneBySender(_) => {
                let zone = find(payload(list, 0, 6, 6, 0), Some(REGISTER));
                // Apply the zone only to packets of the side that opened the connection. Replies do
                // not need it.
                one(zone, "ct", |data| data.be32(2, CT_ZONE).attr(3, &[0]).be32(4, REGISTER))
            }
            Self::MarkBySender(_) => {
                let mark = find(payload(list, 0, 6, 6, 0), Some(REGISTER));
                one(mark, "ct", |data| data.be32(2, CT_MARK).be32(4, REGISTER))
            }
            _ => list,
        }
    }
}

fn ipv4_frame(list: Message) -> Message {
    equal(meta(list, PROTOCOL, 0), &[0x08, 0x00])
}
