//! The chain `DOCKER-USER` of `iptables` and `ip6tables`, in which operators filter published ports.
//!
//! Like a Docker Engine, Swarm creates the chain and calls it from `FORWARD`, and never changes its rules.

use std::io;
use std::sync::atomic::Ordering;

use rustix::io::Errno;

use super::legacy;
use crate::error::NetError;
use crate::host::HostNetwork;
use crate::netlink::Socket;
use crate::netlink::nft::expr::Expr;
use crate::netlink::nft::iptables::{self, FORWARD, TABLE};
use crate::netlink::nft::{self, Family, FoundRule, Rule};
use crate::{mesh, observe, sysctl};

const CHAIN: &str = "DOCKER-USER";

impl HostNetwork {
    /// Makes forwarded packets pass the chain, and remembers whether it has rules.
    pub(crate) fn call_user_chain(&self) -> Result<(), NetError> {
        let failed = |source| NetError::kernel(format!("call the chain {CHAIN}"), source);
        self.with(|kernel| {
            families().try_for_each(|family| call(&mut kernel.nft, family)).map_err(failed)?;
            let rules = nft::rules(&mut kernel.nft, Family::Ip, TABLE, CHAIN).map_err(failed)?;
            let has_rules = !rules.is_empty() || legacy::table_with_user_rules("ip").is_some();
            self.has_user_rules.store(has_rules, Ordering::Relaxed);
            Ok(())
        })
    }
}

fn families() -> impl Iterator<Item = Family> {
    [Family::Ip].into_iter().chain(sysctl::read(mesh::ipv6::FORWARD).map(|_| Family::Ip6))
}

/// The rules that call the chain: those of Swarm, and those of other programs.
fn jumps(rules: &[FoundRule]) -> (Vec<&FoundRule>, Vec<&FoundRule>) {
    let jumps = rules.iter().filter(|rule| rule.jump.as_deref() == Some(CHAIN));
    jumps.partition(|rule| Rule::is_ours(&rule.comment))
}

/// Another program's jump, if no rule before it can accept a packet.
fn leading_foreign_jump(rules: &[FoundRule]) -> Option<&FoundRule> {
    let mut leading = rules.iter().take_while(|rule| rule.jump.as_deref() == Some(CHAIN));
    leading.find(|rule| !Rule::is_ours(&rule.comment))
}

/// An existing jump is not moved, because other programs also compete for the first position.
fn call(socket: &mut Socket, family: Family) -> io::Result<()> {
    let forward = observe::iptables(socket, family)?;
    let rules = forward.as_ref().map(|(_, rules)| &rules[..]).unwrap_or_default();
    let reached = rules.split(|rule| rule.drops_all).next().unwrap_or_default();
    let (own, _) = jumps(reached);
    let changes = match (own.first(), leading_foreign_jump(reached)) {
        (None, None) => {
            let mut changes = vec![iptables::add_table(family), iptables::add_chain(family, CHAIN)];
            changes.extend(forward.is_none().then(|| iptables::add_forward(family)));
            let jump = Rule(vec![Expr::Count, Expr::Jump(CHAIN)]);
            changes.push(iptables::prepend_to_forward(family, &jump));
            changes
        }
        // With two calls, rate limits in the chain would count each packet twice.
        (Some(own), Some(_)) => vec![nft::delete_rules(family, TABLE, FORWARD, Some(own.handle))],
        _ => return Ok(()),
    };
    nft::batch(socket, changes)
}

/// Removes Swarm's jump. Also removes the chains and the table, unless they are in use.
pub(crate) fn remove() -> Result<(), NetError> {
    let removed = families().try_for_each(|family| match remove_from(family) {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::BUSY | Errno::NOENT)) => {
            Ok(())
        }
        other => other,
    });
    removed.map_err(|source| NetError::kernel(format!("remove the chain {CHAIN}"), source))
}

fn remove_from(family: Family) -> io::Result<()> {
    // A refused batch leaves further answers on its socket.
    let socket = &mut Socket::open()?;
    let Some((forward, rules)) = observe::iptables(socket, family)? else { return Ok(()) };
    for rule in jumps(&rules).0 {
        nft::batch(socket, vec![nft::delete_rules(family, TABLE, FORWARD, Some(rule.handle))])?;
    }
    nft::batch(socket, vec![iptables::delete_unused_chain(family, CHAIN)])?;
    if forward.drops {
        return Ok(());
    }
    let chain = iptables::delete_unused_chain(family, FORWARD);
    nft::batch(socket, vec![chain, iptables::delete_unused_table(family)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_jump_behind_another_rule_does_not_count() {
        let accept = FoundRule { handle: 1, comment: String::new(), drops_all: false, jump: None };
        let jump = FoundRule { jump: Some(CHAIN.to_owned()), ..accept.clone() };

        assert!(leading_foreign_jump(&[jump.clone(), accept.clone()]).is_some());
        assert!(leading_foreign_jump(&[accept, jump]).is_none());
    }
}
