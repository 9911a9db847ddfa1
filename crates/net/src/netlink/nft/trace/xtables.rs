//! The match extensions of `iptables`. Their options are the structs of `linux/netfilter/xt_*.h`. Pure.

use super::super::Hook;
use super::packet::{CLIENT_PORT, Packet, SYN};

/// What a matching extension has tested.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Matched {
    Port,
    Other,
}

/// `None` if the packet does not match, or the extension is unknown.
pub(super) fn matches(name: &str, options: &[u8], packet: &Packet<'_>) -> Option<Matched> {
    let byte = |offset: usize| options.get(offset).copied();
    let port = packet.destination.port();
    match name {
        "tcp" | "udp" => {
            let inverted = byte(if name == "tcp" { 11 } else { 8 })?;
            let has_flags = name == "udp" || SYN & byte(9)? == byte(10)?;
            let tests = [
                is_between(options, 0, 2, CLIENT_PORT)?,
                is_between(options, 4, 6, port)?,
                has_flags,
            ];
            let is_match =
                tests.into_iter().zip([1, 2, 4]).all(|(is, bit)| is == (inverted & bit == 0));
            is_match.then_some(if word(options, 4)? == 0 { Matched::Other } else { Matched::Port })
        }
        "multiport" => {
            let port = if byte(0)? == 0 { CLIENT_PORT } else { port };
            let is_listed = (0..usize::from(byte(1)?)).any(|index| {
                // A flag marks the first port of a range.
                let last = index + usize::from(byte(32 + index) == Some(1));
                is_between(options, 2 + 2 * index, 2 + 2 * last, port) == Some(true)
            });
            (is_listed == (byte(47)? == 0)).then_some(Matched::Port)
        }
        "addrtype" => {
            let kind = if packet.hook == Hook::Input { libc::RTN_LOCAL } else { libc::RTN_UNICAST };
            let is_plain = word(options, 0)? == 0 && word(options, 4)? == 0;
            (is_plain && word(options, 2)? & (1 << kind) != 0).then_some(Matched::Other)
        }
        // The client is in no ipset, so only an inverted test matches.
        "set" => (byte(3)? & 1 != 0).then_some(Matched::Other),
        "conntrack" => conntrack(options, packet),
        _ => None,
    }
}

/// Reads `xt_conntrack_mtinfo3`.
fn conntrack(options: &[u8], packet: &Packet<'_>) -> Option<Matched> {
    const STATE: u16 = 1;
    const PROTOCOL: u16 = 1 << 1;
    const ORIGINAL_PORT: u16 = 1 << 9;
    const DIRECTION: u16 = 1 << 12;
    const STATE_ALIAS: u16 = 1 << 13;
    const NEW: u16 = 1 << 3;
    const TRANSLATED: u16 = 1 << 7;
    let tested = word(options, 146)?;
    let inverted = word(options, 148)?;
    let state = if packet.hook == Hook::Forward { NEW | TRANSLATED } else { NEW };
    let results = [
        (STATE, word(options, 150)? & state != 0),
        (PROTOCOL, word(options, 136)? == u16::from(packet.protocol)),
        (ORIGINAL_PORT, is_between(options, 140, 156, packet.original_port)?),
        (DIRECTION, true),
    ];
    let passed = results.into_iter().filter(|(test, is)| *is == (inverted & test == 0));
    let passed = passed.fold(STATE_ALIAS, |all, (test, _)| all | test);
    let matched = if tested & ORIGINAL_PORT == 0 { Matched::Other } else { Matched::Port };
    (tested & !passed == 0).then_some(matched)
}

fn word(options: &[u8], offset: usize) -> Option<u16> {
    options.get(offset..)?.first_chunk().copied().map(u16::from_ne_bytes)
}

/// `first` and `last` are the offsets of the bounds.
fn is_between(options: &[u8], first: usize, last: usize, port: u16) -> Option<bool> {
    Some((word(options, first)?..=word(options, last)?).contains(&port))
}
