//! The desired state of one of Swarm's tables, and the changes that lead to it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicU32, Ordering};

use rtnetlink::packet_core::{NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE};

use super::super::message::Message;
use super::super::socket::Socket;
use super::expr::Expr;
use super::read::{elements_in, map_names};
use super::slots::{self, Slots};
use super::{
    DELCHAIN, DELTABLE, Family, FoundChain, Hook, NEWCHAIN, NEWRULE, NEWSET, NEWTABLE, OwnChains,
    Rule, Type, batch, commented, delete_rules, own_rules,
};

/// The name of a set that rules fill, and the type of its keys.
type Set = (&'static str, Type);
/// Named maps by their names.
type Maps<'a> = BTreeMap<&'a str, Slots<'a>>;

/// A table with chains, rules, and the maps of these rules. Without chains it should not exist.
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
        let changes = self.changes(socket, found, sets)?;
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

    /// Changes the kernel's table from `before` to this one. It reads only the changed maps, which is
    /// cheaper than [`Table::sync`]. Falls back to that if chains or maps were added or removed.
    pub(crate) fn update(&self, socket: &mut Socket, before: &Self) -> io::Result<()> {
        let old = before.maps();
        let mut new = self.maps();
        if old.keys().eq(new.keys())
            && let Some(rules) = self.replacements(before)
        {
            new.retain(|name, map| old[name] != *map);
            let mut changes = fill(socket, &new)?;
            changes.extend(rules);
            // A batch that fails changes nothing. Another program may have removed a chain.
            if !changes.is_empty() && batch(socket, changes).is_ok() {
                return Ok(());
            }
        }
        self.sync(socket).map(drop)
    }

    /// The named maps of the rules.
    fn maps(&self) -> Maps<'_> {
        let rules = self.chains.iter().flat_map(|chain| &chain.rules);
        let family = self.family;
        let table = self.name;
        let maps = rules.flat_map(|rule| &rule.0).filter_map(|expr| match expr {
            Expr::Balance(name, addresses) => Some(Slots { family, table, name, addresses }),
            _ => None,
        });
        maps.map(|map| (map.name, map)).collect()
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
    fn changes(
        &self,
        socket: &mut Socket,
        found: &OwnChains,
        sets: &[Set],
    ) -> io::Result<Vec<Message>> {
        if self.chains.is_empty() {
            let there = !found.is_empty();
            return Ok(there.then(|| self.message(DELTABLE, 0)).into_iter().collect());
        }
        let mut changes = self.create(sets);
        let maps = self.maps();
        let misfit =
            |chain: &RuleChain| found.get(&chain.name).is_some_and(|(found, _)| !chain.is(found));
        if self.chains.iter().any(misfit) {
            // The hook of a chain cannot be changed. Another version created it, so replace the
            // table.
            changes.push(self.message(DELTABLE, 0));
            changes.extend(self.create(sets));
            changes.extend(maps.values().flat_map(|map| map.changes(None)));
            changes.extend(self.repair(&OwnChains::new()));
            return Ok(changes);
        }
        let elements = fill(socket, &maps)?;
        let mut rules = self.repair(found);
        if !rules.is_empty() && !found.is_empty() {
            let is_surplus =
                |name: &&String| name.starts_with(slots::PREFIX) && !maps.contains_key(&name[..]);
            let names = map_names(socket, self.family, self.name)?;
            let surplus = names.iter().filter(is_surplus);
            rules.extend(surplus.map(|name| slots::delete(self.family, self.name, name)));
        }
        if elements.is_empty() && rules.is_empty() {
            return Ok(Vec::new());
        }
        Ok(changes.into_iter().chain(elements).chain(rules).collect())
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

/// Messages that create the maps, or correct their elements.
fn fill(socket: &mut Socket, maps: &Maps<'_>) -> io::Result<Vec<Message>> {
    let mut changes = Vec::new();
    for map in maps.values() {
        changes.extend(map.changes(elements_in(socket, map.family, map.table, map.name)?));
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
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
        let before = table(1000);
        let mut after = table(1000);
        after.chains[7].rules = vec![Rule(vec![Expr::Drop])];

        assert_eq!(after.replacements(&before).unwrap().len(), 2);
        assert!(table(999).replacements(&before).is_none());
        assert!(table(1001).replacements(&before).is_none());
    }
}
