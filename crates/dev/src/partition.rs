//! Drops packets between nodes.
//!
//! A cut affects one direction between two nodes. The sender gets a wrong hardware address for the
//! receiver. Its packets are lost without an error, on new and old connections, and the opposite
//! direction keeps working.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::Ipv4Addr;

use crate::DevError;
use crate::links::{Mac, NODE_LINK, inside};
use crate::record::{Cut, Member, Record};

/// Direction in which packets are lost, as seen from the nodes that are cut off.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    /// Packets from and to these nodes.
    Both,
    /// Packets to these nodes.
    In,
    /// Packets from these nodes.
    Out,
}

/// A hardware address that no node has.
const fn nobody(subnet: u8) -> Mac {
    [0x02, 0x53, 0x57, 0xff, subnet, 0xff]
}

/// The cuts between the nodes in `group` and those in `others`. Nodes in `group` still reach each
/// other.
///
/// # Errors
///
/// [`DevError::Refused`] if the arguments cut no connection, because a test would then test a
/// healthy network.
pub(crate) fn cuts(
    group: &[String],
    others: &[String],
    direction: Direction,
) -> Result<BTreeSet<Cut>, DevError> {
    let mut cuts = BTreeSet::new();
    for node in group {
        for other in others.iter().filter(|other| !group.contains(other)) {
            if direction != Direction::In {
                cuts.insert(Cut { from: node.clone(), to: other.clone() });
            }
            if direction != Direction::Out {
                cuts.insert(Cut { from: other.clone(), to: node.clone() });
            }
        }
    }
    if cuts.is_empty() {
        let why =
            "this cuts no connection: name the nodes to cut off, and with --from only other nodes";
        return Err(DevError::Refused(why.to_owned()));
    }
    Ok(cuts)
}

/// Applies the cuts in the record to a node's namespace.
pub(crate) fn apply(record: &Record, node: Member, netns: &File) -> Result<(), DevError> {
    let name = node.name();
    let of_node = record.cuts.iter().filter(|cut| cut.from == name);
    let wanted: BTreeSet<Ipv4Addr> =
        of_node.filter_map(|cut| record.node(&cut.to)).map(|other| record.address(other)).collect();
    let nobody = nobody(record.subnet);
    inside(Some(netns), async |links| {
        let found: BTreeSet<Ipv4Addr> = links.fixed(NODE_LINK, nobody).await?.into_iter().collect();
        for address in wanted.difference(&found) {
            links.fix(NODE_LINK, *address, nobody).await?;
        }
        for address in found.difference(&wanted) {
            links.unfix(NODE_LINK, *address).await?;
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn names(list: &[&str]) -> Vec<String> {
        list.iter().map(|&name| name.to_owned()).collect()
    }

    #[test]
    fn one_way_partition_is_relative_to_isolated_nodes() {
        let cut = |from: &str, to: &str| Cut { from: from.into(), to: to.into() };
        let of = |direction| cuts(&names(&["m1"]), &names(&["m1", "w1"]), direction).unwrap();

        assert_eq!(of(Direction::In), [cut("w1", "m1")].into());
        assert_eq!(of(Direction::Out), [cut("m1", "w1")].into());
        assert_eq!(of(Direction::Both), [cut("m1", "w1"), cut("w1", "m1")].into());
    }

    #[test]
    fn a_cut_of_nothing_is_refused() {
        for (group, others) in [(&["m1"][..], &["m1"][..]), (&[], &["m1"]), (&["m1"], &[])] {
            let refused = cuts(&names(group), &names(others), Direction::Both);

            assert!(matches!(refused, Err(DevError::Refused(_))), "{group:?} {others:?}");
        }
    }

    proptest! {
        /// `Both` equals the sum of `In` and `Out`, and no node is cut off from its own group.
        #[test]
        fn directions_add_up(group: BTreeSet<u8>, others: BTreeSet<u8>) {
            let names = |set: &BTreeSet<u8>| set.iter().map(u8::to_string).collect::<Vec<_>>();
            let group = names(&group);
            let others = names(&others);

            let [both, inward, outward] = [Direction::Both, Direction::In, Direction::Out]
                .map(|direction| cuts(&group, &others, direction).unwrap_or_default());

            prop_assert!(inward.is_disjoint(&outward));
            prop_assert_eq!(&inward | &outward, both.clone());
            prop_assert!(both.iter().all(|cut| group.contains(&cut.from) != group.contains(&cut.to)));
        }
    }
}
