//! nf_tables: tables, chains, rules and maps. One function for each request.
//!
//! The kernel applies a [`batch`] of changes completely or not at all. It returns the expressions
//! of a rule in another form than it received them. So each rule has a hash of itself as its
//! comment, and rules with equal comments are equal.

mod encode;
pub(crate) mod expr;
mod inline;
pub(crate) mod iptables;
mod read;
mod slots;
mod table;
pub(crate) mod trace;

use std::io;

use rtnetlink::packet_core::{NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE};

use super::message::Message;
use super::socket::Socket;

pub(crate) use expr::Rule;
pub(crate) use inline::{PART, Type};
pub(crate) use read::{
    FoundChain, FoundRule, OwnChains, chains, element, elements, foreign_change, generation,
    names_link, own_rules, rules,
};
pub(crate) use table::{RuleChain, Table};

const SUBSYSTEM: u16 = 10 << 8;
const NEWTABLE: u16 = SUBSYSTEM;
const DELTABLE: u16 = SUBSYSTEM | 2;
const NEWCHAIN: u16 = SUBSYSTEM | 3;
const GETCHAIN: u16 = SUBSYSTEM | 4;
const NEWRULE: u16 = SUBSYSTEM | 6;
const GETRULE: u16 = SUBSYSTEM | 7;
const DELCHAIN: u16 = SUBSYSTEM | 5;
const DELRULE: u16 = SUBSYSTEM | 8;
const NEWSET: u16 = SUBSYSTEM | 9;
const GETSET: u16 = SUBSYSTEM | 10;
const DELSET: u16 = SUBSYSTEM | 11;
const NEWSETELEM: u16 = SUBSYSTEM | 12;
const GETSETELEM: u16 = SUBSYSTEM | 13;
const DELSETELEM: u16 = SUBSYSTEM | 14;
pub(super) const NEWGEN: u16 = SUBSYSTEM | 15;
const GETGEN: u16 = SUBSYSTEM | 16;
const BATCH_BEGIN: u16 = 16;
const BATCH_END: u16 = 17;

const LIST_ELEM: u16 = 1;
const DATA_VALUE: u16 = 1;

/// Family of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    Inet,
    Ip,
    Ip6,
    Bridge,
}

impl Family {
    const fn generic(self) -> [u8; 4] {
        match self {
            Self::Inet => [1, 0, 0, 0],
            Self::Ip => [2, 0, 0, 0],
            Self::Ip6 => [10, 0, 0, 0],
            Self::Bridge => [7, 0, 0, 0],
        }
    }
}

/// A base chain, which a hook of the kernel calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Chain {
    pub(crate) name: &'static str,
    /// `filter` or `nat`.
    pub(crate) kind: &'static str,
    pub(crate) hook: Hook,
    pub(crate) priority: i32,
}

/// The hook that calls a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hook {
    Prerouting = 0,
    Input = 1,
    Forward = 2,
    Output = 3,
    Postrouting = 4,
}

/// One element of a map: key and value in the format of the registers. The value is empty in a set.
pub(crate) type Element = (Vec<u8>, Vec<u8>);

/// Applies all `changes` or none.
pub(crate) fn batch(socket: &mut Socket, changes: Vec<Message>) -> io::Result<()> {
    let edge = [0, 0, 0, 10];
    let mut all = vec![Message::new(BATCH_BEGIN, 0, &edge)];
    // Only request an acknowledgement for the last change. Thousands of acknowledgements would not
    // fit into the socket's buffer.
    let last = changes.len().saturating_sub(1);
    let quiet = |(place, change): (usize, Message)| {
        if place < last { change.without_ack() } else { change }
    };
    all.extend(changes.into_iter().enumerate().map(quiet));
    all.push(Message::new(BATCH_END, 0, &edge));
    socket.send(all)
}

pub(crate) fn add_table(table: &str) -> Message {
    Message::new(NEWTABLE, NLM_F_ACK | NLM_F_CREATE, &Family::Inet.generic()).text(1, table)
}

pub(crate) fn delete_table(table: &str) -> Message {
    Message::new(DELTABLE, NLM_F_ACK, &Family::Inet.generic()).text(1, table)
}

/// Adds a chain whose policy is to accept.
pub(crate) fn add_chain(table: &str, chain: &Chain) -> Message {
    Message::new(NEWCHAIN, NLM_F_ACK | NLM_F_CREATE, &Family::Inet.generic())
        .text(1, table)
        .text(3, chain.name)
        .nest(4, |hook| hook.be32(1, chain.hook as u32).be32(2, chain.priority.cast_unsigned()))
        .be32(5, 1)
        .text(7, chain.kind)
}

/// Adds a rule at the end of one of Swarm's chains.
pub(crate) fn append_rule(table: &str, chain: &str, rule: &Rule) -> Message {
    add_rule(Family::Inet, NLM_F_APPEND, table, chain, rule)
}

/// Adds a rule to a chain of another program, before the rule with that handle or at the end.
pub(crate) fn insert_rule(
    family: Family,
    table: &str,
    chain: &str,
    rule: &Rule,
    before: Option<u64>,
) -> Message {
    const POSITION: u16 = 6;
    match before {
        Some(handle) => {
            add_rule(family, 0, table, chain, rule).attr(POSITION, &handle.to_be_bytes())
        }
        None => add_rule(family, NLM_F_APPEND, table, chain, rule),
    }
}

fn add_rule(family: Family, place: u16, table: &str, chain: &str, rule: &Rule) -> Message {
    let message = Message::new(NEWRULE, NLM_F_ACK | NLM_F_CREATE | place, &family.generic())
        .text(1, table)
        .text(2, chain)
        .nest(4, |list| rule.write(list, 0));
    commented(message, rule)
}

fn commented(message: Message, rule: &Rule) -> Message {
    let comment = rule.comment();
    let mut userdata = vec![0, u8::try_from(comment.len() + 1).unwrap_or(u8::MAX)];
    userdata.extend(comment.as_bytes());
    userdata.push(0);
    message.attr(7, &userdata)
}

/// Removes one rule; for `None`, all rules of the chain.
pub(crate) fn delete_rules(
    family: Family,
    table: &str,
    chain: &str,
    handle: Option<u64>,
) -> Message {
    let message = Message::new(DELRULE, NLM_F_ACK, &family.generic()).text(1, table).text(2, chain);
    match handle {
        Some(handle) => message.attr(3, &handle.to_be_bytes()),
        None => message,
    }
}

/// A map or set that exists apart from the rules that use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Map<'a> {
    pub(crate) name: &'a str,
    pub(crate) key: Type,
    /// `None` for a set.
    pub(crate) value: Option<Type>,
}

/// Adds a map or set, with the types that `nft` shows.
pub(crate) fn add_map(table: &str, map: &Map<'_>) -> Message {
    map_in(Family::Inet, table, map)
}

fn map_in(family: Family, table: &str, map: &Map<'_>) -> Message {
    const MAP: u32 = 8;
    let set = Message::new(NEWSET, NLM_F_ACK | NLM_F_CREATE, &family.generic())
        .text(1, table)
        .text(2, map.name)
        .be32(4, map.key.number)
        .be32(5, map.key.length)
        .be32(10, 1);
    match map.value {
        Some(value) => set.be32(3, MAP).be32(6, value.number).be32(7, value.length),
        None => set,
    }
}

pub(crate) fn add_elements(table: &str, map: &str, elements: &[Element]) -> Message {
    let message = Message::new(NEWSETELEM, NLM_F_ACK | NLM_F_CREATE, &Family::Inet.generic());
    element_list(message.text(1, table).text(2, map), elements)
}

fn element_list(message: Message, elements: &[Element]) -> Message {
    let list = |list: Message| {
        elements.iter().fold(list, |list, (key, data)| {
            list.nest(LIST_ELEM, |element| {
                let element = element.nest(1, |value| value.attr(DATA_VALUE, key));
                if data.is_empty() {
                    element
                } else {
                    element.nest(2, |value| value.attr(DATA_VALUE, data))
                }
            })
        })
    };
    message.nest(3, list)
}

fn keyed(kind: u16, flags: u16, table: &str, map: &str, key: &[u8]) -> Message {
    Message::new(kind, flags, &Family::Inet.generic())
        .text(1, table)
        .text(2, map)
        .nest(3, |list| list.nest(LIST_ELEM, |e| e.nest(1, |value| value.attr(DATA_VALUE, key))))
}

pub(crate) fn delete_element(table: &str, map: &str, key: &[u8]) -> Message {
    keyed(DELSETELEM, NLM_F_ACK, table, map, key)
}
