//! Follows a made-up packet through the filter chains of other programs, without sending it.
//!
//! The kernel has no such request, and a host cannot send itself a packet from outside. This interpreter
//! knows the expressions that ufw and common rules use. A rule with another expression does not match.
//! The result is only good for warnings.

mod packet;
mod xtables;

use std::collections::BTreeMap;
use std::io;

use rtnetlink::packet_core::NLM_F_DUMP;

pub(crate) use self::packet::Packet;
use self::xtables::Matched;
use super::read::{big, dump, effects, tail};
use super::{
    DATA_VALUE, Family, FoundChain, GETRULE, GETSET, GETSETELEM, LIST_ELEM, chains, element_list,
};
use crate::netlink::message::{find, text};
use crate::netlink::{Message, Socket};

/// Maximum depth of calls between chains, as in the kernel.
const MAX_DEPTH: usize = 16;

/// What the rules do with a packet. Among several base chains, the last variant wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Outcome {
    /// The packet passes, and no rule for its port has decided that.
    Passed,
    /// A rule for its port lets the packet pass.
    Allowed,
    Dropped,
}

/// Tables with filter chains.
#[derive(Debug)]
pub(crate) struct Ruleset(Vec<FilterTable>);

#[derive(Debug)]
struct FilterTable {
    family: Family,
    name: String,
    bases: Vec<FoundChain>,
    /// The encoded expressions of each rule, by chain.
    rules: BTreeMap<String, Vec<Vec<u8>>>,
}

impl Ruleset {
    /// Reads the tables whose names pass `is_wanted`.
    pub(crate) fn read(socket: &mut Socket, is_wanted: impl Fn(&str) -> bool) -> io::Result<Self> {
        let mut tables = Vec::new();
        for family in [Family::Inet, Family::Ip, Family::Ip6] {
            let mut bases = chains(socket, family)?;
            bases.retain(|chain| chain.kind == "filter" && is_wanted(&chain.table));
            for bases in bases.chunk_by(|a, b| a.table == b.table) {
                let name = bases[0].table.clone();
                let mut rules = BTreeMap::<_, Vec<_>>::new();
                let request =
                    || Message::new(GETRULE, NLM_F_DUMP, &family.generic()).text(1, &name);
                for rule in dump(socket, request)?.iter().map(tail) {
                    rules
                        .entry(text(find(rule, 2)).to_owned())
                        .or_default()
                        .push(find(rule, 4).to_vec());
                }
                tables.push(FilterTable { family, name, bases: bases.to_vec(), rules });
            }
        }
        Ok(Self(tables))
    }

    /// Follows the packet through all chains of its hook. Looks up sets in the kernel.
    pub(crate) fn trace(&self, socket: &mut Socket, packet: &Packet<'_>) -> Outcome {
        let other = if packet.destination.is_ipv6() { Family::Ip } else { Family::Ip6 };
        let is_called =
            |it: &&FoundChain| it.hook.is_some_and(|(hook, _)| hook == packet.hook as u32);
        let mut outcome = Outcome::Passed;
        for table in self.0.iter().filter(|table| table.family != other) {
            for base in table.bases.iter().filter(is_called) {
                let mut trace = Trace { socket, table, packet, is_port_named: false };
                outcome = outcome.max(if !trace.accepts(&base.name, 0).unwrap_or(!base.drops) {
                    Outcome::Dropped
                } else if trace.is_port_named {
                    Outcome::Allowed
                } else {
                    Outcome::Passed
                });
            }
        }
        outcome
    }
}

/// The path of a packet through one base chain.
struct Trace<'a> {
    socket: &'a mut Socket,
    table: &'a FilterTable,
    packet: &'a Packet<'a>,
    /// Whether a rule that tests the destination port has accepted the packet, or returned it.
    is_port_named: bool,
}

/// The state of one rule.
struct Registers {
    bytes: [u8; 80],
    has_tested_port: bool,
    /// Its code, and the chain of a jump.
    verdict: Option<(i32, String)>,
}

impl Registers {
    /// Registers 0 to 4 have 16 bytes. Those from 8 on divide registers 1 to 4 into parts of 4 bytes.
    fn at(&mut self, register: &[u8], length: usize) -> Option<&mut [u8]> {
        let number = usize::try_from(big(register)).ok()?;
        let offset = if number <= 4 { number * 16 } else { (number - 4) * 4 };
        self.bytes.get_mut(offset..)?.get_mut(..length)
    }

    fn store(&mut self, register: &[u8], value: &[u8]) -> Option<()> {
        self.at(register, value.len().next_multiple_of(4))?.fill(0);
        self.at(register, value.len())?.copy_from_slice(value);
        Some(())
    }

    /// `None` if the data is not a verdict.
    fn decide(&mut self, data: &[u8]) -> Option<()> {
        let verdict = Some(find(data, 2)).filter(|it| !it.is_empty())?;
        self.verdict =
            Some((big(find(verdict, 1)).cast_signed(), text(find(verdict, 2)).to_owned()));
        Some(())
    }
}

impl Trace<'_> {
    /// `None` if the packet returns from the chain.
    fn accepts(&mut self, chain: &str, depth: usize) -> Option<bool> {
        if depth >= MAX_DEPTH {
            return None;
        }
        for rule in self.table.rules.get(chain)? {
            let mut state = Registers { bytes: [0; 80], has_tested_port: false, verdict: None };
            let matched =
                effects(rule).try_for_each(|(name, data)| self.run(name, data, &mut state));
            let Some((code, next)) = matched.and(state.verdict) else { continue };
            self.is_port_named |= state.has_tested_port && next.is_empty();
            match code {
                libc::NF_ACCEPT | libc::NF_DROP => return Some(code == libc::NF_ACCEPT),
                libc::NFT_RETURN => return None,
                _ => match self.accepts(&next, depth + 1) {
                    None if code != libc::NFT_GOTO => {}
                    decided => return decided,
                },
            }
        }
        None
    }

    /// Runs one expression; `None` ends the rule. The numbers are attributes of `nf_tables.h`.
    fn run(&mut self, name: &str, data: &[u8], state: &mut Registers) -> Option<()> {
        let attribute = |kind| find(data, kind);
        let number = |kind| big(attribute(kind)).cast_signed();
        let value = |kind| find(attribute(kind), DATA_VALUE);
        let require = |is_match: bool| is_match.then_some(());
        match name {
            "meta" => state.store(attribute(1), &self.packet.meta(number(2))?),
            "ct" => {
                state.has_tested_port |= number(2) == libc::NFT_CT_PROTO_DST;
                state.store(attribute(1), &self.packet.conntrack(number(2))?)
            }
            "payload" => {
                let [offset, length] = [3, 4].map(|kind| usize::try_from(number(kind)).ok());
                state.has_tested_port |=
                    (number(2), offset) == (libc::NFT_PAYLOAD_TRANSPORT_HEADER, Some(2));
                state.store(
                    attribute(1),
                    self.packet.header(number(2))?.get(offset?..)?.get(..length?)?,
                )
            }
            "bitwise" => {
                let bytes =
                    state.at(attribute(1), value(4).len())?.iter().zip(value(4)).zip(value(5));
                let result: Vec<u8> =
                    bytes.map(|((byte, mask), xor)| (byte & mask) ^ xor).collect();
                state.store(attribute(2), &result)
            }
            "cmp" => {
                let left = &*state.at(attribute(1), value(3).len())?;
                let right = value(3);
                let by_operator = [
                    left == right,
                    left != right,
                    left < right,
                    left <= right,
                    left > right,
                    left >= right,
                ];
                require(*by_operator.get(usize::try_from(number(2)).ok()?)?)
            }
            "range" => {
                let found = &*state.at(attribute(1), value(3).len())?;
                require((value(3)..=value(4)).contains(&found) == (number(2) == 0))
            }
            "lookup" => match self.lookup(text(attribute(1)), attribute(2), state) {
                Some(found) if !found.is_empty() => state.decide(&found),
                found => require(found.is_some() == (number(5) == 0)),
            },
            "match" => {
                let matched = xtables::matches(text(attribute(1)), attribute(3), self.packet)?;
                state.has_tested_port |= matched == Matched::Port;
                Some(())
            }
            // A single packet never exceeds a rate limit.
            "limit" => require(number(5) == 0),
            "immediate" => state.decide(attribute(2)),
            "target" if text(attribute(1)) != "REJECT" => None,
            "target" | "reject" => {
                state.verdict = Some((libc::NF_DROP, String::new()));
                Some(())
            }
            _ => None,
        }
    }

    /// The data for the key in a register; empty in a set. Block lists are too large to be read whole.
    fn lookup(&mut self, set: &str, register: &[u8], state: &mut Registers) -> Option<Vec<u8>> {
        const KEY_LENGTH: u16 = 5;
        let FilterTable { family, name, .. } = self.table;
        let request = |kind| Message::new(kind, 0, &family.generic()).text(1, name).text(2, set);
        let found = self.socket.ask(request(GETSET)).ok()?;
        let length = usize::try_from(big(find(tail(found.first()?), KEY_LENGTH))).ok()?;
        let key = (state.at(register, length)?.to_vec(), Vec::new());
        let found = self.socket.ask(element_list(request(GETSETELEM), &[key])).ok()?;
        Some(find(find(find(tail(found.first()?), 3), LIST_ELEM), 2).to_vec())
    }
}
