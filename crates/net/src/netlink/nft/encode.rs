//! Encodes the tests and actions of rules for the kernel.

use std::net::{IpAddr, Ipv4Addr};

use ipnetwork::{Ipv4Network, Ipv6Network};

use super::super::message::Message;
use super::LIST_ELEM;
use super::expr::Port;
use super::inline::Type;

pub(super) const VERDICT: u32 = 0;
/// The first of the 4-byte registers. Every expression loads it and tests it at once.
pub(super) const REGISTER: u32 = 8;
pub(super) const CT_DIRECTION: u32 = 1;
pub(super) const CT_MARK: u32 = 3;
pub(super) const CT_ZONE: u32 = 17;
pub(super) const L4PROTO: u32 = 16;
pub(super) const ARP: [u8; 2] = [8, 6];
pub(super) const SOURCE_NAT: u32 = 0;
pub(super) const DESTINATION_NAT: u32 = 1;
const IPV4: u32 = 2;
const IPV6: u32 = 10;
pub(super) const ESTABLISHED: u32 = 1 << 1;
pub(super) const RELATED: u32 = 1 << 2;
pub(super) const NEW: u32 = 1 << 3;

pub(super) fn one(list: Message, name: &str, data: impl FnOnce(Message) -> Message) -> Message {
    list.nest(LIST_ELEM, |expr| expr.text(1, name).nest(2, data))
}

/// Loads a property of the packet. `register` counts from [`REGISTER`] in steps of 4 bytes.
pub(super) fn meta(list: Message, key: u32, register: u32) -> Message {
    one(list, "meta", |data| data.be32(1, REGISTER + register).be32(2, key))
}

pub(super) fn ct(list: Message, key: u32) -> Message {
    one(list, "ct", |data| data.be32(1, REGISTER).be32(2, key))
}

pub(super) fn payload(
    list: Message,
    base: u32,
    offset: u32,
    length: u32,
    register: u32,
) -> Message {
    one(list, "payload", |data| {
        data.be32(1, REGISTER + register).be32(2, base).be32(3, offset).be32(4, length)
    })
}

/// Keeps some bits of the register, in this host's byte order.
pub(super) fn bits(list: Message, mask: u32) -> Message {
    mask_with(list, &mask.to_ne_bytes())
}

fn mask_with(list: Message, mask: &[u8]) -> Message {
    one(list, "bitwise", |data| {
        data.be32(1, REGISTER)
            .be32(2, REGISTER)
            .be32(3, u32::try_from(mask.len()).unwrap_or_default())
            .nest(4, |value| value.attr(1, mask))
            .nest(5, |value| value.attr(1, &vec![0; mask.len()]))
    })
}

pub(super) fn compare(list: Message, operator: u32, value: &[u8]) -> Message {
    one(list, "cmp", |data| {
        data.be32(1, REGISTER).be32(2, operator).nest(3, |data| data.attr(1, value))
    })
}

pub(super) fn equal(list: Message, value: &[u8]) -> Message {
    compare(list, 0, value)
}

/// Compares the network part of the address at `offset` of the packet.
pub(super) fn within(list: Message, offset: u32, operator: u32, network: Ipv4Network) -> Message {
    let list = payload(list, 1, offset, 4, 0);
    let list = mask_with(list, &network.mask().octets());
    compare(list, operator, &Ipv4Addr::octets(&network.network()))
}

/// Compares the network part of the source of an IPv6 packet.
pub(super) fn ipv6_source(list: Message, operator: u32, network: Ipv6Network) -> Message {
    let list = mask_with(payload(list, 1, 8, 16, 0), &network.mask().octets());
    compare(list, operator, &network.network().octets())
}

pub(super) fn to_this_host(list: Message) -> Message {
    const ADDRESS_TYPE: u32 = 3;
    const DESTINATION: u32 = 1 << 1;
    let list =
        one(list, "fib", |data| data.be32(1, REGISTER).be32(2, ADDRESS_TYPE).be32(3, DESTINATION));
    equal(list, &u32::from(libc::RTN_LOCAL).to_ne_bytes())
}

/// Tests whether IPsec will encrypt the packet.
pub(super) fn will_be_encrypted(list: Message) -> Message {
    const IPSEC: u32 = 4;
    one(list, "rt", |data| data.be32(1, REGISTER).be32(2, IPSEC))
}

/// Replaces the source of the packet by the address in the register.
pub(super) fn set_source(list: Message) -> Message {
    const CHECKSUM_OF_HEADER: u32 = 1;
    const CHECKSUM_OF_TRANSPORT: u32 = 1;
    one(list, "payload", |data| {
        let data = data.be32(5, REGISTER).be32(2, 1).be32(3, 12).be32(4, 4);
        data.be32(6, CHECKSUM_OF_HEADER).be32(7, 10).be32(8, CHECKSUM_OF_TRANSPORT)
    })
}

/// Looks up the registers in a map of the table, and translates the destination.
pub(super) fn translate(list: Message, map: &str) -> Message {
    nat_with_port(value_in(list, map))
}

/// Replaces the key in the registers by its value in a map of the table. The rule ends without one.
pub(super) fn value_in(list: Message, map: &str) -> Message {
    one(list, "lookup", |data| data.text(1, map).be32(2, REGISTER).be32(3, REGISTER))
}

/// Continues only if a set of the table has the key in the register.
pub(super) fn is_in(list: Message, set: &str) -> Message {
    one(list, "lookup", |data| data.text(1, set).be32(2, REGISTER))
}

/// Looks up the register in a set or map of the same batch. The value from a map goes into register
/// `to`.
pub(super) fn lookup(list: Message, name: &str, id: u32, to: Option<u32>) -> Message {
    one(list, "lookup", |data| {
        let data = data.text(1, name).be32(2, REGISTER).be32(4, id);
        to.into_iter().fold(data, |data, register| data.be32(3, register))
    })
}

/// Continues only if the value in the register is missing in a set of the same batch.
pub(super) fn not_in(list: Message, name: &str, id: u32) -> Message {
    const INVERTED: u32 = 1;
    one(list, "lookup", |data| data.text(1, name).be32(2, REGISTER).be32(4, id).be32(5, INVERTED))
}

/// Adds the address at `offset` of the packet, with the packet's protocol, to a set of the table.
pub(super) fn add_peer(list: Message, set: &str, key: Type, offset: u32) -> Message {
    const ADD: u32 = 0;
    let length = key.length - 4;
    let list = meta(payload(list, 1, offset, length, 0), L4PROTO, length / 4);
    one(list, "dynset", |data| data.text(1, set).be32(3, ADD).be32(4, REGISTER))
}

/// Loads a counter that runs from 0 to `count` - 1.
pub(super) fn turn(list: Message, count: u32) -> Message {
    one(list, "numgen", |data| data.be32(1, REGISTER).be32(2, count).be32(3, 0))
}

pub(super) fn port_in_register(list: Message) -> Message {
    const TRANSPORT: u32 = 2;
    payload(meta(list, L4PROTO, 0), TRANSPORT, 2, 2, 1)
}

/// Reduces the maximum segment size in the first packets of a TCP connection, if it is larger.
pub(super) fn limit_segments(list: Message, size: u16) -> Message {
    lower_segment_size(immediate(list, 0, &size.to_be_bytes()))
}

/// Writes `tcp flags syn tcp option maxseg size set rt mtu`.
pub(super) fn clamp_segments(list: Message) -> Message {
    const SYN: u8 = 2;
    const ROUTE_SEGMENT_SIZE: u32 = 3;
    const TO_NETWORK_ORDER: u32 = 1;
    let list = compare(mask_with(payload(list, 2, 13, 1, 0), &[SYN]), 1, &[0]);
    let list = one(list, "rt", |data| data.be32(1, REGISTER).be32(2, ROUTE_SEGMENT_SIZE));
    lower_segment_size(one(list, "byteorder", |data| {
        data.be32(1, REGISTER).be32(2, REGISTER).be32(3, TO_NETWORK_ORDER).be32(4, 2).be32(5, 2)
    }))
}

fn lower_segment_size(list: Message) -> Message {
    const SEGMENT_SIZE: u8 = 2;
    const WRITE_TCP_OPTION: u32 = 1;
    one(list, "exthdr", |data| {
        let option = data.attr(2, &[SEGMENT_SIZE]).be32(3, 2).be32(4, 2);
        option.be32(6, WRITE_TCP_OPTION).be32(7, REGISTER)
    })
}

pub(super) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

/// Translates the source or the destination to this address.
pub(super) fn nat_to(list: Message, kind: u32, address: IpAddr) -> Message {
    nat(immediate(list, 0, &octets(address)), kind, address.is_ipv6())
}

pub(super) fn socket_in_registers(list: Message, address: Ipv4Addr, port: u16) -> Message {
    immediate(immediate(list, 0, &address.octets()), 1, &port.to_be_bytes())
}

/// Loads a constant. `register` counts from [`REGISTER`] in steps of 4 bytes.
fn immediate(list: Message, register: u32, value: &[u8]) -> Message {
    one(list, "immediate", |data| {
        data.be32(1, REGISTER + register).nest(2, |data| data.attr(1, value))
    })
}

/// Translates the source or the destination to the address in the register.
pub(super) fn nat(list: Message, kind: u32, is_ipv6: bool) -> Message {
    let family = if is_ipv6 { IPV6 } else { IPV4 };
    one(list, "nat", |data| data.be32(1, kind).be32(2, family).be32(3, REGISTER))
}

/// Translates the destination of an IPv6 packet to the address and the port in the registers.
pub(super) fn nat_ipv6_with_port(list: Message) -> Message {
    one(list, "nat", |data| {
        data.be32(1, DESTINATION_NAT).be32(2, IPV6).be32(3, REGISTER).be32(5, REGISTER + 4)
    })
}

pub(super) fn nat_with_port(list: Message) -> Message {
    one(list, "nat", |data| {
        data.be32(1, DESTINATION_NAT).be32(2, IPV4).be32(3, REGISTER).be32(5, REGISTER + 1)
    })
}

/// A protocol and port in the format of two registers.
pub(super) fn port_key(port: Port) -> Vec<u8> {
    let (protocol, number) = port;
    let [high, low] = number.to_be_bytes();
    vec![protocol, 0, 0, 0, high, low, 0, 0]
}

/// An address and port in the format of two registers.
pub(super) fn socket(address: Ipv4Addr, port: u16) -> Vec<u8> {
    let [high, low] = port.to_be_bytes();
    [address.octets(), [high, low, 0, 0]].concat()
}

/// The key or value type of these addresses. They are all IPv4, or all IPv6.
pub(super) fn type_of<'a>(addresses: impl IntoIterator<Item = &'a IpAddr>) -> Type {
    if addresses.into_iter().any(IpAddr::is_ipv6) { Type::IPV6_ADDRESS } else { Type::ADDRESS }
}

/// Loads the destination of the packet, which is an address of this type.
pub(super) fn destination(list: Message, kind: Type) -> Message {
    payload(list, 1, if kind == Type::ADDRESS { 16 } else { 24 }, kind.length, 0)
}

pub(super) fn host_order(number: u32) -> Vec<u8> {
    number.to_ne_bytes().to_vec()
}

pub(super) fn verdict(list: Message, code: u32) -> Message {
    one(list, "immediate", |data| {
        data.be32(1, VERDICT).nest(2, |value| value.nest(2, |verdict| verdict.be32(1, code)))
    })
}

pub(super) fn jump(list: Message, chain: &str) -> Message {
    let call = |verdict: Message| verdict.be32(1, libc::NFT_JUMP.cast_unsigned()).text(2, chain);
    one(list, "immediate", |data| data.be32(1, VERDICT).nest(2, |value| value.nest(2, call)))
}

/// A link's name in the 16 bytes that the kernel compares.
pub(super) fn padded(name: &str) -> [u8; 16] {
    let mut bytes = [0; 16];
    for (place, byte) in bytes.iter_mut().zip(name.bytes().take(15)) {
        *place = byte;
    }
    bytes
}
