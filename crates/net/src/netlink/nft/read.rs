//! Parses the kernel's answers about its tables.

use std::collections::BTreeMap;
use std::io;

use rtnetlink::packet_core::NLM_F_DUMP;

use super::super::message::{Answer, Message, attributes, find, number, text};
use super::super::socket::Socket;
use super::{
    DATA_VALUE, Element, Family, GETCHAIN, GETGEN, GETRULE, GETSET, GETSETELEM, LIST_ELEM, NEWGEN,
    keyed,
};

/// A chain in the kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FoundChain {
    pub(crate) table: String,
    pub(crate) name: String,
    /// Number of the hook and priority; `None` if only rules call the chain.
    pub(crate) hook: Option<(u32, i32)>,
    pub(crate) kind: String,
    /// Whether the policy of the chain is to drop.
    pub(crate) drops: bool,
}

/// A rule in the kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FoundRule {
    pub(crate) handle: u64,
    pub(crate) comment: String,
    /// Whether it drops every packet that reaches it.
    pub(crate) drops_all: bool,
    /// The chain that it calls for every packet.
    pub(crate) jump: Option<String>,
}

/// Every chain of a family.
pub(crate) fn chains(socket: &mut Socket, family: Family) -> io::Result<Vec<FoundChain>> {
    let all = dump(socket, || Message::new(GETCHAIN, NLM_F_DUMP, &family.generic()))?;
    Ok(all.iter().map(|answer| parse_chain(tail(answer))).collect())
}

fn parse_chain(body: &[u8]) -> FoundChain {
    let hook = find(body, 4);
    FoundChain {
        table: text(find(body, 1)).to_owned(),
        name: text(find(body, 3)).to_owned(),
        hook: (!hook.is_empty()).then(|| (big(find(hook, 1)), big(find(hook, 2)).cast_signed())),
        kind: text(find(body, 7)).to_owned(),
        drops: find(body, 5) == [0; 4],
    }
}

/// The rules of a chain, in order.
pub(crate) fn rules(
    socket: &mut Socket,
    family: Family,
    table: &str,
    chain: &str,
) -> io::Result<Vec<FoundRule>> {
    let all = dump(socket, || {
        Message::new(GETRULE, NLM_F_DUMP, &family.generic()).text(1, table).text(2, chain)
    })?;
    let ours = all.iter().filter(|answer| text(find(tail(answer), 2)) == chain);
    Ok(ours.map(|answer| parse_rule(tail(answer))).collect())
}

/// Whether a rule of a table contains the name of a link.
pub(crate) fn names_link(
    socket: &mut Socket,
    family: Family,
    table: &str,
    link: &str,
) -> io::Result<bool> {
    let name = [link.as_bytes(), &[0]].concat();
    let question = || Message::new(GETRULE, NLM_F_DUMP, &family.generic()).text(1, table);
    let all = dump(socket, question)?;
    let mut rules = all.iter().filter(|answer| text(find(tail(answer), 1)) == table);
    Ok(rules.any(|rule| find(tail(rule), 4).windows(name.len()).any(|bytes| bytes == name)))
}

/// The chains of a table by name, each with the comments of its rules in order.
pub(crate) type OwnChains = BTreeMap<String, (FoundChain, Vec<String>)>;

/// The chains of one of Swarm's tables. Empty if the table does not exist.
pub(crate) fn own_rules(socket: &mut Socket, family: Family, table: &str) -> io::Result<OwnChains> {
    let chains = chains(socket, family)?.into_iter().filter(|chain| chain.table == table);
    let mut own: OwnChains =
        chains.map(|chain| (chain.name.clone(), (chain, Vec::new()))).collect();
    if own.is_empty() {
        return Ok(own);
    }
    let question = || Message::new(GETRULE, NLM_F_DUMP, &family.generic()).text(1, table);
    for answer in dump(socket, question)? {
        let chain = text(find(tail(&answer), 2));
        let table_of = text(find(tail(&answer), 1));
        if table_of == table
            && let Some((_, comments)) = own.get_mut(chain)
        {
            comments.push(parse_rule(tail(&answer)).comment);
        }
    }
    Ok(own)
}

fn parse_rule(body: &[u8]) -> FoundRule {
    let handle = find(body, 3).try_into().map_or(0, u64::from_be_bytes);
    let userdata = find(body, 7);
    let comment =
        if userdata.first() == Some(&0) { text(&userdata[2.min(userdata.len())..]) } else { "" };
    let (name, data) = effects(find(body, 4)).next().unwrap_or_default();
    let verdict = if name == "immediate" { find(find(data, 2), 2) } else { &[] };
    let rejects = name == "reject" || name == "target" && text(find(data, 1)) == "REJECT";
    FoundRule {
        handle,
        comment: comment.to_owned(),
        drops_all: rejects || find(verdict, 1) == libc::NF_DROP.to_be_bytes(),
        jump: Some(text(find(verdict, 2)).to_owned()).filter(|chain| !chain.is_empty()),
    }
}

/// Name and attributes of each expression of a rule, except counters, logs and comments.
pub(super) fn effects(expressions: &[u8]) -> impl Iterator<Item = (&str, &[u8])> {
    let all = attributes(expressions).map(|(_, it)| (text(find(it, 1)), find(it, 2)));
    all.filter(|(name, data)| match *name {
        "counter" | "log" => false,
        "match" => text(find(data, 1)) != "comment",
        _ => true,
    })
}

/// The names of all maps and sets of a table, which must exist.
pub(super) fn map_names(
    socket: &mut Socket,
    family: Family,
    table: &str,
) -> io::Result<Vec<String>> {
    let all = dump(socket, || Message::new(GETSET, NLM_F_DUMP, &family.generic()).text(1, table))?;
    Ok(all.iter().map(|answer| text(find(tail(answer), 2)).to_owned()).collect())
}

/// The elements of a map; `None` if the map does not exist.
pub(crate) fn elements(
    socket: &mut Socket,
    table: &str,
    map: &str,
) -> io::Result<Option<Vec<Element>>> {
    elements_in(socket, Family::Inet, table, map)
}

pub(super) fn elements_in(
    socket: &mut Socket,
    family: Family,
    table: &str,
    map: &str,
) -> io::Result<Option<Vec<Element>>> {
    let question =
        || Message::new(GETSETELEM, NLM_F_DUMP, &family.generic()).text(1, table).text(2, map);
    match dump(socket, question) {
        Ok(all) => Ok(Some(all.iter().flat_map(|answer| parse_elements(tail(answer))).collect())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The value of a key in a map; `None` if the key or the map does not exist.
pub(crate) fn element(
    socket: &mut Socket,
    table: &str,
    map: &str,
    key: &[u8],
) -> io::Result<Option<Vec<u8>>> {
    match socket.ask(keyed(GETSETELEM, 0, table, map, key)) {
        Ok(all) => {
            let mut found = all.iter().flat_map(|answer| parse_elements(tail(answer)));
            Ok(found.next().map(|(_, data)| data))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn parse_elements(body: &[u8]) -> Vec<Element> {
    let value = |element, kind| find(find(element, kind), DATA_VALUE).to_vec();
    attributes(find(body, 3))
        .filter(|(kind, _)| *kind == LIST_ELEM)
        .map(|(_, element)| (value(element, 1), value(element, 2)))
        .collect()
}

/// A number that increases with every change of nftables in the socket's namespace.
pub(crate) fn generation(socket: &mut Socket) -> io::Result<u32> {
    const ID: u16 = 1;
    let answers = socket.ask(Message::new(GETGEN, 0, &[0; 4]))?;
    Ok(answers.first().map_or(0, |answer| big(find(tail(answer), ID))))
}

/// Whether a notification reports a change by a thread whose name is not `ours`.
pub(crate) fn foreign_change(answer: &Answer, ours: &str) -> bool {
    const PROCESS_NAME: u16 = 3;
    answer.kind == NEWGEN && text(find(tail(answer), PROCESS_NAME)) != ours
}

/// The attributes of an answer, after its generic header.
pub(super) fn tail(answer: &Answer) -> &[u8] {
    answer.body.get(4..).unwrap_or_default()
}

pub(super) fn big(value: &[u8]) -> u32 {
    u32::from_be(number(value, 0))
}

/// Repeats the request a few times if the tables change during the answer.
pub(super) fn dump(socket: &mut Socket, question: impl Fn() -> Message) -> io::Result<Vec<Answer>> {
    let mut tries = 0;
    loop {
        match socket.ask(question()) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted && tries < 10 => tries += 1,
            other => return other,
        }
    }
}
