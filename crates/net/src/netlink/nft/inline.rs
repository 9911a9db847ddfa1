//! Maps and sets that belong to one rule. The kernel deletes them with the rule, so they are never
//! compared on their own.

use rtnetlink::packet_core::{NLM_F_ACK, NLM_F_CREATE};

use super::super::message::Message;
use super::{DATA_VALUE, Family, LIST_ELEM, NEWSET, NEWSETELEM};

/// Maximum number of elements in one message: the kernel accepts lists of at most 64 KiB.
pub(crate) const PART: usize = 1000;

/// The type of a key or value, as `nft` shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Type {
    pub(super) number: u32,
    pub(super) length: u32,
}

impl Type {
    /// A number in this host's byte order.
    pub(super) const INTEGER: Self = Self { number: 4, length: 4 };
    pub(crate) const ADDRESS: Self = Self { number: 7, length: 4 };
    pub(super) const IPV6_ADDRESS: Self = Self { number: 8, length: 16 };
    /// IPv6 address and port, the port padded to 4 bytes.
    pub(super) const IPV6_SOCKET: Self = Self { number: 8 << 6 | 13, length: 20 };
    /// Hardware address, padded to 8 bytes, and IPv6 address.
    pub(super) const IPV6_SENDER: Self = Self { number: 9 << 6 | 8, length: 24 };
    /// Hardware address, padded to 8 bytes, and IPv4 address.
    pub(super) const LINK: Self = Self { number: 9 << 6 | 7, length: 12 };
    pub(crate) const MAC: Self = Self { number: 9, length: 6 };
    pub(super) const MARK: Self = Self { number: 19, length: 4 };
    /// Address and protocol, the protocol padded to 4 bytes.
    pub(crate) const PEER: Self = Self { number: 7 << 6 | 12, length: 8 };
    pub(crate) const IPV6_PEER: Self = Self { number: 8 << 6 | 12, length: 20 };
    /// Protocol and port, each padded to 4 bytes.
    pub(crate) const PORT: Self = Self { number: 12 << 6 | 13, length: 8 };
    /// Protocol, port and address.
    pub(crate) const PORT_AT: Self = Self { number: 12 << 12 | 13 << 6 | 7, length: 12 };
    /// Address and port, each padded to 4 bytes.
    pub(crate) const SOCKET: Self = Self { number: 7 << 6 | 13, length: 8 };

    /// Bytes of a key or value.
    pub(crate) const fn length(self) -> usize {
        self.length as usize
    }
}

/// Keys, and the value of each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Elements {
    /// The keys of a set.
    Keys(Vec<Vec<u8>>),
    /// Chains in which the evaluation continues.
    Chains(Vec<(Vec<u8>, String)>),
    Values(Type, Vec<(Vec<u8>, Vec<u8>)>),
}

/// A map or set of one rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Inline {
    pub(super) key: Type,
    pub(super) elements: Elements,
}

impl Inline {
    /// Its name, until the kernel gives it one.
    pub(super) fn name(&self) -> &'static str {
        if matches!(self.elements, Elements::Keys(_)) { "__set%d" } else { "__map%d" }
    }

    /// Creates it as number `id` of a batch. The rule that uses it must follow in the same batch.
    pub(super) fn create(&self, family: Family, table: &str, id: u32) -> Vec<Message> {
        let new = |kind| {
            Message::new(kind, NLM_F_ACK | NLM_F_CREATE, &family.generic())
                .text(1, table)
                .text(2, self.name())
        };
        let count = self.elements.len();
        let mut all = vec![self.describe(new(NEWSET), count).be32(10, id)];
        for first in (0..count).step_by(PART) {
            all.push(new(NEWSETELEM).be32(4, id).nest(3, |list| {
                (first..count.min(first + PART))
                    .fold(list, |list, n| list.nest(LIST_ELEM, |e| self.elements.write(e, n)))
            }));
        }
        all
    }

    fn describe(&self, set: Message, count: usize) -> Message {
        const ANONYMOUS: u32 = 1;
        const CONSTANT: u32 = 1 << 1;
        const MAP: u32 = 1 << 3;
        const VERDICT: u32 = 0xffff_ff00;
        const BYTE_ORDER: u8 = 0;
        const NETWORK_ORDER: u32 = 2;
        let mut userdata = vec![BYTE_ORDER, 4];
        userdata.extend(NETWORK_ORDER.to_ne_bytes());
        let (flag, data) = match &self.elements {
            Elements::Keys(_) => (0, None),
            Elements::Chains(_) => (MAP, Some((VERDICT, 16))),
            Elements::Values(kind, _) => (MAP, Some((kind.number, kind.length))),
        };
        let set = set
            .be32(3, ANONYMOUS | CONSTANT | flag)
            .be32(4, self.key.number)
            .be32(5, self.key.length)
            .nest(9, |size| size.be32(1, u32::try_from(count).unwrap_or(u32::MAX)))
            .attr(13, &userdata);
        match data {
            Some((kind, length)) => set.be32(6, kind).be32(7, length),
            None => set,
        }
    }
}

impl Elements {
    fn len(&self) -> usize {
        match self {
            Self::Keys(keys) => keys.len(),
            Self::Chains(chains) => chains.len(),
            Self::Values(_, values) => values.len(),
        }
    }

    fn write(&self, element: Message, n: usize) -> Message {
        const VERDICT: u16 = 2;
        const GOTO: i32 = -4;
        let key = |key: &[u8]| element.nest(1, |value| value.attr(DATA_VALUE, key));
        match self {
            Self::Keys(keys) => key(&keys[n]),
            Self::Chains(chains) => key(&chains[n].0).nest(2, |data| {
                data.nest(VERDICT, |verdict| {
                    verdict.be32(1, GOTO.cast_unsigned()).text(2, &chains[n].1)
                })
            }),
            Self::Values(_, values) => {
                key(&values[n].0).nest(2, |value| value.attr(DATA_VALUE, &values[n].1))
            }
        }
    }
}
