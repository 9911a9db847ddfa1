//! Generic resources, which users define. A service requests an amount of a kind. A node has either
//! named units or an amount.
//!
//! Named units are assigned individually, starting with the lowest name, so two tasks never share
//! one. The assigned units are stored in the task, and the free ones are computed from that.
//!
//! The CDI devices of a node are named units. A task can also ask for them without a reservation. It
//! then shares them with other such tasks, but never with a task that has reserved them.

use swarm_types::cdi::{self, Unavailable};
use swarm_types::object::node::NodeDescription;
use swarm_types::spec::task::{GenericResource, TaskSpec};

use super::node_info::NodeInfo;

/// Chooses all units of a task, the reserved ones and the shared ones; `None` if the node has too few.
pub(crate) fn assign(
    spec: &TaskSpec,
    has: &NodeDescription,
    info: &NodeInfo,
) -> Option<Vec<GenericResource>> {
    let mut given = claim(&spec.resources.reservations.generic, &has.generic, info)?;
    for unit in share(spec, has, info).ok()? {
        // A task may both reserve a device and request it.
        if !given.contains(&unit) {
            given.push(unit);
        }
    }
    Some(given)
}

/// Whether the node has the units for that many tasks of each spec, while no other task runs there.
pub(crate) fn has_units(tasks: &[(&TaskSpec, i64)], has: &NodeDescription) -> bool {
    let mut info = NodeInfo::default();
    for (spec, count) in tasks {
        // Further tasks without a reservation share the units of the first.
        let count = if spec.resources.reservations.generic.is_empty() { 1 } else { *count };
        for _ in 0..count {
            let Some(given) = assign(spec, has, &info) else { return false };
            info.hold(spec, &given, 1);
        }
    }
    true
}

/// Chooses the units for the device requests of a task.
pub(crate) fn share(
    spec: &TaskSpec,
    has: &NodeDescription,
    info: &NodeInfo,
) -> Result<Vec<GenericResource>, Unavailable> {
    let mut units = Vec::new();
    for request in spec.container().into_iter().flat_map(|it| &it.device_requests) {
        for device in request.choose(&has.devices, |kind, name| may_use(spec, kind, name, info))? {
            units.extend(device.units.iter().map(|name| named(&device.kind, name)));
        }
    }
    Ok(units)
}

/// Whether the other tasks of the node leave a named unit to this task.
pub(crate) fn may_use(spec: &TaskSpec, kind: &str, name: &str, info: &NodeInfo) -> bool {
    let users = info.units(kind, name);
    // A task with a reservation needs the unit for itself.
    if cdi::reserves(spec, kind) {
        return users == 0;
    }
    // Without a reservation it can share the unit, provided that all present users only share it too.
    users == info.sharers(kind, name)
}

fn named(kind: &str, name: &str) -> GenericResource {
    GenericResource::Named { kind: kind.to_owned(), value: name.to_owned() }
}

/// Chooses units for the reservations of a task; `None` if the node has too few.
pub(crate) fn claim(
    wanted: &[GenericResource],
    has: &[GenericResource],
    info: &NodeInfo,
) -> Option<Vec<GenericResource>> {
    let mut given = Vec::new();
    for reservation in wanted {
        // The API only accepts amounts.
        let GenericResource::Discrete { kind, value: amount } = reservation else { return None };
        match left(kind, has, info) {
            Left::Units(mut units) => {
                // `gpu` and `nvidia.com/gpu` are two kinds with the same units, so an earlier
                // reservation of this task may have taken some.
                units.retain(|unit| !given.contains(*unit));
                let count = usize::try_from(*amount).ok()?;
                if count > units.len() {
                    return None;
                }
                given.extend(units.into_iter().take(count).cloned());
            }
            Left::Number(left) if *amount <= left => given.push(reservation.clone()),
            Left::Number(_) => return None,
        }
    }
    Some(given)
}

/// The free units of one kind on a node.
pub(crate) enum Left<'n> {
    /// Named units, in order.
    Units(Vec<&'n GenericResource>),
    /// An amount.
    Number(i64),
}

impl Left<'_> {
    /// Number of free units.
    pub(crate) fn count(&self) -> i64 {
        match self {
            Self::Units(units) => i64::try_from(units.len()).unwrap_or(i64::MAX),
            Self::Number(number) => *number,
        }
    }
}

/// Computes the free units of one kind. If the node has named units of that kind, its amount is ignored.
pub(crate) fn left<'n>(kind: &str, has: &'n [GenericResource], info: &NodeInfo) -> Left<'n> {
    let mut free_units = Vec::new();
    let mut total_amount = 0_i64;
    let mut has_named_units = false;
    for resource in has {
        match resource {
            GenericResource::Named { kind: its_kind, value } if cdi::is_of_kind(kind, its_kind) => {
                has_named_units = true;
                if info.units(its_kind, value) == 0 {
                    free_units.push(resource);
                }
            }
            GenericResource::Discrete { kind: its_kind, value } if its_kind == kind => {
                total_amount = total_amount.saturating_add(*value);
            }
            _ => {}
        }
    }
    if has_named_units {
        free_units.sort_unstable();
        return Left::Units(free_units);
    }
    Left::Number(total_amount.saturating_sub(info.amount(kind)))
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
            let mut info = NodeInfo::default();
            let mut held = Vec::new();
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
