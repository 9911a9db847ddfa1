//! Computes the necessary changes of the kernel's IPsec state, in order. Pure.

use std::collections::BTreeSet;

use swarm_types::Sensitive;

use super::desired::Desired;
use crate::netlink::ipsec::{Association, Policy};

/// Observed IPsec state of the kernel, without objects of other programs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) associations: BTreeSet<Association>,
    pub(super) policies: BTreeSet<Policy>,
}

/// One step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Op {
    Add(Association, Sensitive),
    Delete(Association),
    Set(Policy),
    Unset(Policy),
}

/// The steps from `found` to `desired`; `None` means that there is no encrypted network.
///
/// The kernel first gets the associations of a new key, then sends with it. Associations of a key
/// are removed two key changes later. So every packet finds its association, even if it is still on
/// its way.
pub(super) fn diff(desired: Option<&Desired>, found: &Found) -> Vec<Op> {
    let Some(desired) = desired else {
        let policies = found.policies.iter().copied().map(Op::Unset);
        return policies.chain(found.associations.iter().copied().map(Op::Delete)).collect();
    };
    let port = desired.port;
    let sends = |policy: &&Policy| match policy {
        Policy::Encrypt { port: of, .. } | Policy::Block { port: of } => *of == port,
        Policy::Require { .. } => false,
    };
    let leave = match &desired.keys {
        Some(keys) => keys.sending.map(|key| Policy::Encrypt { port, key }),
        None => found.policies.iter().find(sends).copied(),
    };
    let policies = [Policy::Require { port }, leave.unwrap_or(Policy::Block { port })];
    let set = policies.iter().filter(|policy| !found.policies.contains(policy));
    let set = set.copied().map(Op::Set);
    // `set_policy` replaces another policy for the same packets.
    let is_surplus = |policy: &&Policy| !policies.contains(policy) && !sends(policy);
    let unset = found.policies.iter().filter(is_surplus).copied().map(Op::Unset);
    let Some(keys) = &desired.keys else { return set.chain(unset).collect() };

    let surplus = found.associations.iter().filter(|it| !keys.associations.contains_key(it));
    let taken: BTreeSet<_> = keys.associations.keys().map(place).collect();
    let is_in_the_way = |old: &&Association| taken.contains(&place(old));
    let (first, last): (Vec<&Association>, Vec<_>) = surplus.partition(is_in_the_way);
    let new = keys.associations.iter().filter(|(it, _)| !found.associations.contains(it));
    let first = first.into_iter().copied().map(Op::Delete);
    first
        .chain(new.map(|(association, key)| Op::Add(*association, key.clone())))
        .chain(set)
        .chain(unset)
        .chain(last.into_iter().copied().map(Op::Delete))
        .collect()
}

/// The kernel identifies an association by these values.
const fn place(association: &Association) -> (std::net::Ipv4Addr, u32) {
    (association.to, association.index)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use swarm_types::ClusterTime;
    use swarm_types::object::cluster::DataPathKey;

    use super::super::desired::{Keys, Pair};
    use super::*;

    const PORT: u16 = 4790;
    const OWN: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
    const PEERS: [Ipv4Addr; 2] = [Ipv4Addr::new(192, 0, 2, 2), Ipv4Addr::new(192, 0, 2, 3)];

    fn key(generation: u64) -> DataPathKey {
        let key = Sensitive::new(vec![generation.to_le_bytes()[0]; 32]);
        DataPathKey { key, generation, created_at: ClusterTime(0) }
    }

    fn desired(own: Ipv4Addr, peers: &[Ipv4Addr], generations: [u64; 3]) -> Desired {
        let pairs = peers.iter().map(|peer| Pair { known: own, local: own, peer: *peer }).collect();
        Desired { port: PORT, keys: Some(Keys::derive(&generations.map(key), &pairs)) }
    }

    /// Carries out the steps as the kernel would, checks that each is possible, and returns them.
    fn sync(found: &mut Found, desired: Option<&Desired>) -> Vec<Op> {
        let ops = diff(desired, found);
        for op in &ops {
            match op {
                Op::Add(new, _) => {
                    assert!(found.associations.iter().all(|old| place(old) != place(new)));
                    found.associations.insert(*new);
                }
                Op::Delete(old) => assert!(found.associations.remove(old)),
                Op::Set(policy) => {
                    let arrives = |policy: &Policy| matches!(policy, Policy::Require { .. });
                    found.policies.retain(|old| arrives(old) != arrives(policy));
                    found.policies.insert(*policy);
                }
                Op::Unset(policy) => assert!(found.policies.remove(policy)),
            }
        }
        ops
    }

    #[test]
    fn both_ends_have_the_same_keys_and_each_direction_has_its_own() {
        let Some(one) = desired(OWN, &PEERS, [1, 2, 3]).keys else { panic!() };
        let Some(other) = desired(PEERS[0], &[OWN], [1, 2, 3]).keys else { panic!() };

        let shared = other.associations.iter();
        assert!(shared.clone().all(|(it, key)| one.associations.get(it) == Some(key)));
        assert_eq!((one.associations.len(), other.associations.len()), (12, 6));
        let keys: BTreeSet<_> = one.associations.values().map(Sensitive::expose).collect();
        assert_eq!(keys.len(), 12);
        assert_eq!(one.sending, other.sending);
    }

    #[test]
    fn a_node_behind_nat_has_the_keys_of_its_public_address() {
        let local = Ipv4Addr::new(10, 0, 0, 5);
        let pairs = [Pair { known: OWN, local, peer: PEERS[0] }].into();
        let hidden = Keys::derive(&[key(1)], &pairs);
        let pairs = [Pair { known: PEERS[0], local: PEERS[0], peer: OWN }].into();
        let other = Keys::derive(&[key(1)], &pairs);

        let translate = |address| if address == OWN { local } else { address };
        for (it, key) in &other.associations {
            let own = Association { from: translate(it.from), to: translate(it.to), ..*it };
            assert_eq!(hidden.associations.get(&own), Some(key));
        }
    }

    #[test]
    fn a_key_is_used_after_a_period_and_accepted_for_another_one() {
        let mut found = Found::default();
        sync(&mut found, Some(&desired(OWN, &PEERS, [1, 2, 3])));
        let before = found.clone();
        let next = desired(OWN, &PEERS, [2, 3, 4]);

        let ops = sync(&mut found, Some(&next));

        let kind = |op: &Op| match op {
            Op::Add(..) => 'a',
            Op::Set(_) => 's',
            Op::Delete(_) => 'd',
            Op::Unset(_) => 'u',
        };
        assert_eq!(ops.iter().map(kind).collect::<String>(), "aaaasdddd");
        assert_eq!(found.associations.intersection(&before.associations).count(), 8);
        assert_eq!(diff(Some(&next), &found), []);
        // A node that missed four changes of the key has other keys with the same indexes.
        sync(&mut found, Some(&desired(OWN, &PEERS, [6, 7, 8])));
        assert_eq!(found.associations.len(), 12);
    }

    #[test]
    fn without_keys_nothing_leaves_and_a_restarted_daemon_keeps_those_of_the_kernel() {
        let unknown = Desired { port: PORT, keys: None };
        let none = Desired { port: PORT, keys: Some(Keys::default()) };
        let blocked =
            [Op::Set(Policy::Require { port: PORT }), Op::Set(Policy::Block { port: PORT })];
        let mut found = Found::default();
        assert_eq!(diff(Some(&unknown), &found), blocked);
        assert_eq!(diff(Some(&none), &found), blocked);

        sync(&mut found, Some(&desired(OWN, &PEERS, [1, 2, 3])));
        assert_eq!(diff(Some(&unknown), &found), []);

        sync(&mut found, Some(&none));
        assert_eq!((found.associations.len(), found.policies.len()), (0, 2));
        sync(&mut found, None);
        assert_eq!(found, Found::default());
    }
}
