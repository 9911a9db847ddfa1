//! The named map of an [`Expr::Balance`](super::expr::Expr::Balance), from the slots 0, 1, 2 … to
//! addresses.
//!
//! An address keeps its slot, so a changed task costs a few elements, however many tasks its
//! service has. The order of the slots therefore depends on the history, and is read from the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use rtnetlink::packet_core::{NLM_F_ACK, NLM_F_CREATE};

use super::super::message::Message;
use super::encode::{host_order, octets, type_of};
use super::inline::PART;
use super::{DELSET, DELSETELEM, Element, Family, Map, NEWSETELEM, Type, element_list, map_in};
use crate::names::digest;

/// Prefix of the name of each load balancer map. Unused maps with this prefix are deleted.
pub(super) const PREFIX: &str = "tasks-";

/// The attribute of a map that only `nft` reads.
const USERDATA: u16 = 13;

/// A map with the addresses that it should have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slots<'a> {
    pub(super) family: Family,
    pub(super) table: &'a str,
    pub(super) name: &'a str,
    pub(super) addresses: &'a [IpAddr],
}

impl Slots<'_> {
    /// Messages that change the elements `found` to these addresses. `None` is a missing map.
    pub(super) fn changes(&self, found: Option<Vec<Element>>) -> Vec<Message> {
        let message = |kind, flags| {
            let message = Message::new(kind, NLM_F_ACK | flags, &self.family.generic());
            message.text(1, self.table).text(2, self.name)
        };
        let mut changes = Vec::new();
        let old = match found.map(in_order) {
            Some(Some(old)) => old,
            Some(None) => {
                // Without a list, the message removes all elements.
                changes.push(message(DELSETELEM, 0));
                Vec::new()
            }
            None => {
                let value = type_of(self.addresses);
                let map = Map { name: self.name, key: Type::INTEGER, value: Some(value) };
                changes.push(map_in(self.family, self.table, &map).attr(USERDATA, &types(value)));
                Vec::new()
            }
        };
        let wanted = Vec::from_iter(self.addresses.iter().copied().map(octets));
        let mut new = arranged(&old, &wanted);
        scatter(&mut new, old.len(), wanted.first().map_or(&[], Vec::as_slice));
        let surplus: Vec<_> = differing(&old, &new).map(|(key, _)| (key, Vec::new())).collect();
        let missing: Vec<_> = differing(&new, &old).collect();
        changes.extend(surplus.chunks(PART).map(|it| element_list(message(DELSETELEM, 0), it)));
        let add = |part| element_list(message(NEWSETELEM, NLM_F_CREATE), part);
        changes.extend(missing.chunks(PART).map(add));
        changes
    }
}

/// The userdata that `nft` 1.0.6 writes for `typeof numgen inc mod 2 : ip daddr`, or `ip6 daddr`.
/// Without it, `nft` cannot load its own listing of the map.
fn types(value: Type) -> Vec<u8> {
    const NUMGEN: u32 = 23;
    const PAYLOAD: u32 = 7;
    let field = |kind: u8, bytes: &[u8]| {
        [&[kind, u8::try_from(bytes.len()).unwrap_or_default()], bytes].concat()
    };
    let numbers = |numbers: &[u32]| -> Vec<u8> {
        (0..).zip(numbers).flat_map(|(kind, it)| field(kind, &it.to_ne_bytes())).collect()
    };
    let expression = |kind, values: &[u32]| [numbers(&[kind]), field(1, &numbers(values))].concat();
    let header_and_field = if value == Type::ADDRESS { [12, 12] } else { [13, 9] };
    let byte_orders = numbers(&[1, 2]);
    let key = field(3, &expression(NUMGEN, &[0, 2, 0]));
    [byte_orders, key, field(4, &expression(PAYLOAD, &header_and_field))].concat()
}

/// Deletes a map. No rule may use it.
pub(super) fn delete(family: Family, table: &str, name: &str) -> Message {
    Message::new(DELSET, NLM_F_ACK, &family.generic()).text(1, table).text(2, name)
}

/// The values by slot; `None` if a slot is missing. A dump can skip elements while the kernel
/// resizes the map.
fn in_order(elements: Vec<Element>) -> Option<Vec<Vec<u8>>> {
    let slot = |(key, value): Element| Some((u32::from_ne_bytes(key.try_into().ok()?), value));
    let slots: BTreeMap<_, _> = elements.into_iter().map(slot).collect::<Option<_>>()?;
    (0..).zip(slots).map(|(expected, (slot, value))| (slot == expected).then_some(value)).collect()
}

/// The elements of `slots` that `other` does not have.
fn differing(slots: &[Vec<u8>], other: &[Vec<u8>]) -> impl Iterator<Item = Element> {
    let differs = |(_, (slot, value)): &(u32, (usize, &Vec<u8>))| other.get(*slot) != Some(value);
    let numbered = (0..).zip(slots.iter().enumerate());
    numbered.filter(differs).map(|(slot, (_, value))| (host_order(slot), value.clone()))
}

/// The values `wanted`, each in the slot that it has in `old` if that slot remains.
fn arranged<T: Ord + Clone>(old: &[T], wanted: &[T]) -> Vec<T> {
    let mut unplaced: BTreeSet<&T> = wanted.iter().collect();
    let same = |slot| old.get(slot).and_then(|value| unplaced.take(value));
    let slots: Vec<Option<&T>> = (0..wanted.len()).map(same).collect();
    let mut others = wanted.iter().filter(|value| unplaced.contains(value));
    slots.into_iter().filter_map(|same| same.or_else(|| others.next()).cloned()).collect()
}

/// Swaps each slot from `first_new` on with a pseudo-random one (Fisher-Yates). A changed rule starts at
/// slot 0, so all callers would otherwise begin with the oldest tasks.
fn scatter<T>(slots: &mut [T], first_new: usize, seed: &[u8]) {
    for slot in first_new..slots.len() {
        let random = digest(&[seed, &slot.to_le_bytes()].concat()) >> 32;
        slots.swap(slot, usize::try_from(random).unwrap_or_default() % (slot + 1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_stay_in_their_slots() {
        for (old, wanted, expected) in [
            ("", "cab", "cab"),
            ("cab", "abc", "cab"),
            ("cab", "abcd", "cabd"),
            ("cabd", "abd", "dab"),
            ("cabd", "abc", "cab"),
            ("cabd", "bcde", "cebd"),
            ("aab", "abc", "acb"),
        ] {
            let found = arranged(old.as_bytes(), wanted.as_bytes());

            assert_eq!(found, expected.as_bytes(), "{old} to {wanted}");
        }
    }

    #[test]
    fn callers_begin_with_different_tasks_after_a_scale_up() {
        let first = |caller: u8| {
            let mut slots = Vec::from_iter(0..100);
            scatter(&mut slots, 10, &[10, 0, 0, caller]);
            slots[0]
        };

        let firsts = BTreeSet::from_iter((0..100).map(first));

        assert!(firsts.len() > 40, "{firsts:?}");
    }

    /// The bytes are from `nft --debug=mnl`, without the last field, which only says "no intervals".
    #[test]
    #[cfg(target_endian = "little")]
    fn ipv6_map_has_the_userdata_that_nft_writes() {
        let expected: [&[u8]; 4] = [
            &[0, 4, 1, 0, 0, 0, 1, 4, 2, 0, 0, 0],
            &[3, 26, 0, 4, 23, 0, 0, 0],
            &[1, 18, 0, 4, 0, 0, 0, 0, 1, 4, 2, 0, 0, 0, 2, 4, 0, 0, 0, 0],
            &[4, 20, 0, 4, 7, 0, 0, 0, 1, 12, 0, 4, 13, 0, 0, 0, 1, 4, 9, 0, 0, 0],
        ];

        assert_eq!(types(type_of(&[IpAddr::from([1_u8; 16])])), expected.concat());
    }

    #[test]
    fn map_with_a_missing_slot_has_no_order() {
        let map =
            |slots: &[u8]| slots.iter().map(|n| (host_order((*n).into()), vec![*n])).collect();

        assert_eq!(in_order(map(&[1, 0, 2])), Some(vec![vec![0], vec![1], vec![2]]));
        assert_eq!(in_order(map(&[0, 2])), None);
    }
}
