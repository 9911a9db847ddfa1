//! Generic resources, which users define. A service requests an amount of a kind. A node has either
//! named units or an amount.
//!
//! Named units are assigned individually, starting with the lowest name, so two tasks never share
//! one. The assigned units are stored in the task, and the free ones are computed from that.

use swarm_types::spec::task::GenericResource;

use super::node_info::NodeInfo;

/// Chooses units for a task; `None` if the node has too few.
pub(super) fn claim(
    wanted: &[GenericResource],
    has: &[GenericResource],
    info: &NodeInfo,
) -> Option<Vec<GenericResource>> {
    let mut given = Vec::new();
    for wanted in wanted {
        // The API only accepts amounts.
        let GenericResource::Discrete { kind, value } = wanted else { return None };
        let left = left(kind, has, info);
        match left {
            Left::Units(names) => {
                let count = usize::try_from(*value).ok().filter(|count| *count <= names.len())?;
                let named = |name: &str| GenericResource::Named {
                    kind: kind.clone(),
                    value: name.to_owned(),
                };
                given.extend(names.into_iter().take(count).map(named));
            }
            Left::Number(left) if *value <= left => given.push(wanted.clone()),
            Left::Number(_) => return None,
        }
    }
    Some(given)
}

/// The free units of one kind on a node.
pub(super) enum Left<'n> {
    /// Named units, in order.
    Units(Vec<&'n str>),
    /// An amount.
    Number(i64),
}

impl Left<'_> {
    /// Number of free units.
    pub(super) fn count(&self) -> i64 {
        match self {
            Self::Units(names) => i64::try_from(names.len()).unwrap_or(i64::MAX),
            Self::Number(number) => *number,
        }
    }
}

/// Computes the free units of one kind.
pub(super) fn left<'n>(kind: &str, has: &'n [GenericResource], info: &NodeInfo) -> Left<'n> {
    let (mut names, mut number, mut named) = (Vec::new(), 0_i64, false);
    for resource in has {
        match resource {
            GenericResource::Named { kind: of, value } if of == kind => {
                named = true;
                if info.units(kind, value) == 0 {
                    names.push(value.as_str());
                }
            }
            GenericResource::Discrete { kind: of, value } if of == kind => {
                number = number.saturating_add(*value);
            }
            _ => {}
        }
    }
    if named {
        names.sort_unstable();
        return Left::Units(names);
    }
    Left::Number(number.saturating_sub(info.units(kind, "")))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn number(kind: &str, value: i64) -> GenericResource {
        GenericResource::Discrete { kind: kind.to_owned(), value }
    }

    fn unit(kind: &str, value: &str) -> GenericResource {
        GenericResource::Named { kind: kind.to_owned(), value: value.to_owned() }
    }

    #[test]
    fn numbers_are_counted_and_names_are_handed_out() {
        let has = [number("ssd", 3), unit("gpu", "b"), unit("gpu", "a"), unit("gpu", "c")];
        let mut info = NodeInfo::default();

        let first = claim(&[number("gpu", 2), number("ssd", 2)], &has, &info).unwrap();
        assert_eq!(first, [unit("gpu", "a"), unit("gpu", "b"), number("ssd", 2)]);

        info.give(&first, 1);
        assert_eq!(claim(&[number("gpu", 1)], &has, &info), Some(vec![unit("gpu", "c")]));
        assert_eq!(claim(&[number("gpu", 2)], &has, &info), None);
        assert_eq!(claim(&[number("ssd", 2)], &has, &info), None);
        assert_eq!(claim(&[number("fpga", 1)], &has, &info), None);
        assert_eq!(claim(&[unit("gpu", "c")], &has, &info), None);
    }

    proptest! {
        /// For any sequence of tasks, no unit is assigned twice, no amount is exceeded, and
        /// released units can be assigned again.
        #[test]
        fn nothing_is_given_twice(steps in proptest::collection::vec((0..4_i64, any::<bool>()), 0..40)) {
            let has = [number("ssd", 5), unit("gpu", "a"), unit("gpu", "b"), unit("gpu", "c")];
            let (mut info, mut held) = (NodeInfo::default(), Vec::new());
            for (count, take) in steps {
                let wanted = [number("gpu", count), number("ssd", count)];
                match claim(&wanted, &has, &info) {
                    Some(given) if take => {
                        info.give(&given, 1);
                        held.push(given);
                    }
                    _ => held.pop().into_iter().for_each(|given| info.give(&given, -1)),
                }
                let mut units: Vec<_> = held.iter().flatten()
                    .filter(|it| matches!(it, GenericResource::Named { .. })).collect();
                let given = units.len();
                units.sort();
                units.dedup();
                prop_assert_eq!(units.len(), given);
                let ssds: i64 = held.iter().flatten()
                    .map(|it| match it { GenericResource::Discrete { value, .. } => *value, GenericResource::Named { .. } => 0 })
                    .sum();
                prop_assert!(ssds <= 5 && given <= 3);
            }
            held.iter().for_each(|given| info.give(given, -1));
            prop_assert_eq!(info, NodeInfo::default());
        }
    }
}
