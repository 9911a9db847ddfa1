//! Round-robin load balancing: distributes connections to several tasks in turn.

use std::net::IpAddr;

use crate::netlink::nft::Rule;
use crate::netlink::nft::expr::Expr;

/// Maximum number of tasks that get a rule each. More tasks share a map, which is quicker to
/// change. Small services get no map, because the kernel compares the name of a new map with all
/// other names: with thousands of maps that takes half a minute.
const MAX_BACKEND_RULES: u32 = 8;

/// The round-robin rules of `chain`. `tasks` must be distinct. Their order decides which task gets
/// the first connection.
pub(crate) fn rules(chain: &str, tasks: &[IpAddr]) -> Vec<Rule> {
    let count = u32::try_from(tasks.len()).unwrap_or(u32::MAX);
    if count > MAX_BACKEND_RULES {
        // A packet that passes during a commit can see the old rule with the new map, and find no slot.
        let targets = [Expr::balance(chain, tasks.to_vec()), Expr::TranslateTo(tasks[0])];
        return targets.map(|target| Rule(vec![target])).into();
    }
    in_turn(tasks.len(), tasks.iter().map(|task| Expr::TranslateTo(*task)))
}

/// Rules that distribute `count` connections in turn. Each target gets one of them. Connections
/// without a target continue at the next rule of the chain.
pub(crate) fn in_turn(count: usize, targets: impl IntoIterator<Item = Expr>) -> Vec<Rule> {
    // With three tasks, the first rule takes a third of the connections. The second rule takes half
    // of the remaining ones, and the third rule takes the rest.
    let rule = |(left, target): (u32, Expr)| {
        let turn = (left > 1).then_some(Expr::EveryNth(left));
        Rule(turn.into_iter().chain([target]).collect())
    };
    (1..=u32::try_from(count).unwrap_or(u32::MAX)).rev().zip(targets).map(rule).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_take_turns_by_rules_of_their_own_or_by_a_map() {
        let tasks: Vec<IpAddr> = (1..=9).map(|last| [10, 0, 1, last].into()).collect();
        let to = |place: usize| Expr::TranslateTo(tasks[place]);

        let three = [vec![Expr::EveryNth(3), to(0)], vec![Expr::EveryNth(2), to(1)], vec![to(2)]];
        assert_eq!(rules("c", &tasks[..3]), three.map(Rule));
        assert_eq!(rules("c", &tasks[..8]).len(), 8);
        assert_eq!(rules("c", &tasks)[0], Rule(vec![Expr::balance("c", tasks.clone())]));
    }
}
