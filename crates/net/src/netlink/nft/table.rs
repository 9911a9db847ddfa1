//! The desired state of one of Swarm's tables, and the changes that lead to it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicU32, Ordering};

use rtnetlink::packet_core::{NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE};

use super::super::message::Message;
use super::super::socket::Socket;
use super::{
    DELCHAIN, DELTABLE, Family, FoundChain, Hook, NEWCHAIN, NEWRULE, NEWSET, NEWTABLE, OwnChains,
    Rule, Type, batch, commented, delete_rules, own_rules,
};

/// The name of a set that rules fill, and the type of its keys.
type Set = (&'static str, Type);

/// A table with only chains and rules. Without chains it should not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Table {
    pub(crate) family: Family,
    pub(crate) name: &'static str,
    pub(crate) chains: Vec<RuleChain>,
}

/// A chain with its rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RuleChain {
    pub(crate) name: String,
    /// Type, hook and priority; `None` if only rules call the chain.
    pub(crate) hook: Option<(&'static str, Hook, i32)>,
    pub(crate) rules: Vec<Rule>,
}

impl RuleChain {
    /// A chain that a hook of the kernel calls.
    pub(crate) fn base(
        name: &str,
        kind: &'static str,
        hook: Hook,
        priority: i32,
        rules: Vec<Rule>,
    ) -> Self {
        Self { name: name.to_owned(), hook: Some((kind, hook, priority)), rules }
    }

    fn is(&self, found: &FoundChain) -> bool {
        let hook = self.hook.map(|(_, hook, priority)| (hook as u32, priority));
        let kind = self.hook.map_or("", |(kind, _, _)| kind);
        found.name == self.name && found.hook == hook && found.kind == kind && !found.drops
    }

    fn comments(&self) -> Vec<String> {
        self.rules.iter().map(Rule::comment).collect()
    }
}

impl Table {
    /// Changes the table in the socket's namespace to this state, all at once. Unchanged chains are
    /// not touched. Returns whether anything was changed.
    pub(crate) fn sync(&self, socket: &mut Socket) -> io::Result<bool> {
        self.sync_with_sets(socket, &[])
    }

    /// As [`Table::sync`], for a table whose rules fill sets with these names and keys.
    pub(crate) fn sync_with_sets(&self, socket: &mut Socket, sets: &[Set]) -> io::Result<bool> {
        let found = own_rules(socket, self.family, self.name)?;
        self.write(socket, &found, sets)
    }

    /// As [`Table::sync`]. Returns the names of the chains that were added, changed or removed.
    pub(crate) fn sync_chains(&self, socket: &mut Socket) -> io::Result<Vec<String>> {
        let mut found = own_rules(socket, self.family, self.name)?;
        if !self.write(socket, &found, &[])? {
            return Ok(Vec::new());
        }
        let mut changed = Vec::new();
        for chain in &self.chains {
            let old = found.remove(&chain.name);
            if old.is_none_or(|(old, comments)| !chain.is(&old) || comments != chain.comments()) {
                changed.push(chain.name.clone());
            }
        }
        changed.extend(found.into_keys());
        Ok(changed)
    }

    fn write(&self, socket: &mut Socket, found: &OwnChains, sets: &[Set]) -> io::Result<bool> {
        let changes = self.changes(found, sets);
        if changes.is_empty() {
            return Ok(false);
        }
        batch(socket, changes)?;
        Ok(true)
    }

    /// Creates the table and its sets, unless they exist.
    fn create(&self, sets: &[Set]) -> Vec<Message> {
        const FILLED_BY_RULES: u32 = 1 << 5;
        let set = |(name, key): &Set| {
            let set = self.message(NEWSET, NLM_F_CREATE).text(2, name).be32(3, FILLED_BY_RULES);
            set.be32(4, key.number).be32(5, key.length).be32(10, 0)
        };
        [self.message(NEWTABLE, NLM_F_CREATE)].into_iter().chain(sets.iter().map(set)).collect()
    }

    /// Like [`Table::sync`], for a namespace that has the table `before`. If only rules differ, it
    /// replaces those of the changed chains without reading the kernel.
    pub(crate) fn update(&self, socket: &mut Socket, before: &Self) -> io::Result<()> {
        let replaced = self.replacements(before).filter(|changes| !changes.is_empty());
        // A batch that fails changes nothing. Another program may have removed a chain.
        if replaced.is_some_and(|changes| batch(socket, changes).is_ok()) {
            return Ok(());
        }
        self.sync(socket).map(drop)
    }

    /// Messages that change the rules of `before` to these; `None` if the chains differ.
    fn replacements(&self, before: &Self) -> Option<Vec<Message>> {
        let old: BTreeMap<_, _> = before.chains.iter().map(|it| (&it.name, it)).collect();
        let mut changes = Vec::new();
        for chain in &self.chains {
            let old = old.get(&chain.name).filter(|old| old.hook == chain.hook)?;
            if old.rules != chain.rules {
                changes.push(delete_rules(self.family, self.name, &chain.name, None));
                changes.extend(chain.rules.iter().flat_map(|rule| self.append(&chain.name, rule)));
            }
        }
        (old.len() == self.chains.len()).then_some(changes)
    }

    fn message(&self, kind: u16, flags: u16) -> Message {
        Message::new(kind, NLM_F_ACK | flags, &self.family.generic()).text(1, self.name)
    }

    /// Messages that change `found` to this table.
    fn changes(&self, found: &OwnChains, sets: &[Set]) -> Vec<Message> {
        if self.chains.is_empty() {
            let there = !found.is_empty();
            return there.then(|| self.message(DELTABLE, 0)).into_iter().collect();
        }
        let mut changes = self.create(sets);
        let misfit =
            |chain: &RuleChain| found.get(&chain.name).is_some_and(|(found, _)| !chain.is(found));
        if self.chains.iter().any(misfit) {
            // The hook of a chain cannot be changed. Another version created it, so replace the
            // table.
            changes.push(self.message(DELTABLE, 0));
            changes.extend(self.create(sets));
            changes.extend(self.repair(&OwnChains::new()));
            return changes;
        }
        let repairs = self.repair(found);
        if repairs.is_empty() { repairs } else { changes.into_iter().chain(repairs).collect() }
    }

    /// New chains come before all rules, because rules may refer to them. Surplus chains are
    /// removed last.
    fn repair(&self, found: &OwnChains) -> Vec<Message> {
        let mut changes = Vec::new();
        let mut rules = Vec::new();
        for chain in &self.chains {
            match found.get(&chain.name) {
                Some((_, comments)) if *comments == chain.comments() => continue,
                Some(_) => changes.push(delete_rules(self.family, self.name, &chain.name, None)),
                None => changes.push(self.add_chain(chain)),
            }
            rules.extend(chain.rules.iter().flat_map(|rule| self.append(&chain.name, rule)));
        }
        let retained: BTreeSet<&str> =
            self.chains.iter().map(|chain| chain.name.as_str()).collect();
        let surplus: Vec<_> =
            found.keys().filter(|name| !retained.contains(name.as_str())).collect();
        let empty = surplus.iter().map(|name| delete_rules(self.family, self.name, name, None));
        changes.extend(empty);
        changes.extend(rules);
        changes.extend(surplus.iter().map(|name| self.message(DELCHAIN, 0).text(3, name)));
        changes
    }

    fn add_chain(&self, chain: &RuleChain) -> Message {
        let message = self.message(NEWCHAIN, NLM_F_CREATE).text(3, &chain.name);
        let Some((kind, hook, priority)) = chain.hook else { return message };
        message
            .nest(4, |data| data.be32(1, hook as u32).be32(2, priority.cast_unsigned()))
            .be32(5, 1)
            .text(7, kind)
    }

    fn append(&self, chain: &str, rule: &Rule) -> Vec<Message> {
        /// Numbers the maps within a batch. Different batches may use the same numbers.
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let count = u32::try_from(rule.0.len()).unwrap_or(u32::MAX);
        let first = NEXT.fetch_add(count, Ordering::Relaxed);
        let maps = rule.inlines(first);
        let mut all: Vec<Message> =
            maps.flat_map(|(id, map)| map.create(self.family, self.name, id)).collect();
        let message =
            Message::new(NEWRULE, NLM_F_ACK | NLM_F_CREATE | NLM_F_APPEND, &self.family.generic());
        let message =
            message.text(1, self.name).text(2, chain).nest(4, |list| rule.write(list, first));
        all.push(commented(message, rule));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::super::expr::Expr;
    use super::*;

    #[test]
    fn update_replaces_only_the_rules_of_changed_chains() {
        let chain = |number: u32| RuleChain {
            name: number.to_string(),
            hook: None,
            rules: vec![Rule(vec![Expr::Accept])],
        };
        let table = |count| Table {
            family: Family::Inet,
            name: "t",
            chains: (0..count).map(chain).collect(),
        };
        let (before, mut after) = (table(1000), table(1000));
        after.chains[7].rules = vec![Rule(vec![Expr::Drop])];

        assert_eq!(after.replacements(&before).unwrap().len(), 2);
        assert!(table(999).replacements(&before).is_none());
        assert!(table(1001).replacements(&before).is_none());
    }
}
