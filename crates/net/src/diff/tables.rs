//! Compares the table `swarm`, and Swarm's rules among those of `iptables`. Pure.

use std::collections::BTreeSet;

use super::{Change, DesiredHost};
use crate::netlink::nft::{Chain, Element, Family, FoundChain, FoundRule, PART, Rule};
use crate::observe::ObservedHost;
use crate::ruleset;

pub(super) fn tables(desired: &DesiredHost<'_>, seen: &ObservedHost) -> Vec<Change> {
    let wanted: Vec<Element> = desired.leases.values().flat_map(ruleset::elements).collect();
    let known = |found: &FoundChain| ruleset::CHAINS.iter().any(|chain| is(found, chain));
    if !seen.chains.iter().all(|(chain, _)| known(chain)) {
        // Another version created these chains, so replace the whole table.
        let mut changes = vec![Change::AddTable, Change::DeleteTable];
        changes.extend(repair(desired, &[], None, &wanted));
        return changes;
    }
    repair(desired, &seen.chains, seen.elements.as_deref(), &wanted)
}

fn is(found: &FoundChain, chain: &Chain) -> bool {
    found.name == chain.name
        && found.kind == chain.kind
        && found.hook == Some((chain.hook as u32, chain.priority))
        && !found.drops
}

fn repair(
    desired: &DesiredHost<'_>,
    chains: &[(FoundChain, Vec<String>)],
    elements: Option<&[Element]>,
    wanted: &[Element],
) -> Vec<Change> {
    let mut changes = Vec::new();
    if elements.is_none() {
        changes.push(Change::AddTable);
        changes.extend(ruleset::MAPS.map(Change::AddMap));
    }
    for chain in &ruleset::CHAINS {
        let rules = ruleset::rules(chain.name, desired.bridge, desired.subnet);
        let comments: Vec<String> = rules.iter().map(Rule::comment).collect();
        match chains.iter().find(|(found, _)| found.name == chain.name) {
            Some((_, found)) if *found == comments => continue,
            Some(_) => changes.push(Change::ClearChain(chain.name)),
            None => changes.push(Change::AddChain(*chain)),
        }
        changes.extend(rules.into_iter().map(|rule| Change::AddRule(chain.name, rule)));
    }
    let found = elements.unwrap_or_default();
    let have: BTreeSet<_> = found.iter().collect();
    let want: BTreeSet<_> = wanted.iter().collect();
    let surplus = found.iter().filter(|element| !want.contains(element));
    changes.extend(surplus.map(|(key, _)| Change::DeleteElement(key.clone())));
    let missing: Vec<Element> =
        wanted.iter().filter(|element| !have.contains(element)).cloned().collect();
    changes.extend(added(&missing));
    changes
}

pub(super) fn added(missing: &[Element]) -> Vec<Change> {
    let of = |map: &str| {
        let own = missing.iter().filter(move |(key, _)| ruleset::map_of(key) == map);
        own.cloned().collect::<Vec<Element>>()
    };
    let maps = ruleset::MAPS.map(|map| of(map.name));
    let parts = maps.iter().flat_map(|elements| elements.chunks(PART));
    parts.map(|part| Change::AddElements(part.to_vec())).collect()
}

/// Adds `rules` to the chain `FORWARD` of `iptables` or `ip6tables` if its policy is DROP. They come
/// last, so that the operator's rules and the chain `DOCKER-USER` decide first.
pub(crate) fn guests(
    family: Family,
    rules: Vec<Rule>,
    iptables: Option<&(FoundChain, Vec<FoundRule>)>,
) -> Vec<Change> {
    let Some((chain, found)) = iptables else { return Vec::new() };
    let last = found.iter().position(|rule| rule.drops_all);
    let wanted = if chain.drops || last.is_some() { rules } else { Vec::new() };
    let ours = found.iter().filter(|rule| Rule::is_ours(&rule.comment) && rule.jump.is_none());
    // Rules after a rule that drops all packets have no effect.
    let reached = &found[..last.unwrap_or(found.len())];
    let end = &reached[reached.len().saturating_sub(wanted.len())..];
    let is_last = end.iter().map(|rule| rule.comment.clone()).eq(wanted.iter().map(Rule::comment));
    if is_last && ours.clone().count() == wanted.len() {
        return Vec::new();
    }
    let before = last.map(|last| found[last].handle);
    let removals = ours.map(|rule| Change::Withdraw(family, rule.handle));
    removals.chain(wanted.into_iter().map(|rule| Change::Admit(family, rule, before))).collect()
}
