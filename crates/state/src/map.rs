//! A persistent ordered map: a B+ tree whose clones share their nodes.
//!
//! A write copies the nodes on its path that a clone still has, and changes the others in place. So
//! a log entry copies each node at most once. The crate `immutable-chunkmap` copies about three times
//! as many nodes for a write, and its `range` takes linear time.

use std::sync::Arc;

/// Maximum number of pairs in a node. Found by `examples/state-bench.rs`.
const MAX_PAIRS: usize = 32;
/// Minimum number of pairs in a node other than the root.
const MIN_PAIRS: usize = MAX_PAIRS / 4;

/// An ordered map. Cloning it takes constant time.
#[derive(Clone)]
pub(crate) struct Map<K, V> {
    root: Option<Arc<Node<K, V>>>,
    len: usize,
}

/// A subtree with a lower bound of its keys, which is above all keys of the subtrees before it. The
/// bounds on the left edge of the tree are never read.
type Child<K, V> = (K, Arc<Node<K, V>>);

enum Node<K, V> {
    Leaf(Vec<(K, V)>),
    Branch(Vec<Child<K, V>>),
}

impl<K, V> Default for Map<K, V> {
    fn default() -> Self {
        Self { root: None, len: 0 }
    }
}

impl<K: Ord + Clone, V: Clone> Map<K, V> {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        let mut node = self.root.as_deref()?;
        loop {
            match node {
                Node::Leaf(pairs) => return search(pairs, key).ok().map(|at| &pairs[at].1),
                Node::Branch(children) => node = &children[child_for(children, key)].1,
            }
        }
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        Arc::make_mut(self.root.as_mut()?).get_mut(key)
    }

    /// Returns the value that the key had.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let root = self.root.get_or_insert_with(|| Arc::new(Node::Leaf(Vec::new())));
        let (old, right) = Arc::make_mut(root).insert(key, value);
        if let Some(right) = right {
            let left = (right.0.clone(), Arc::clone(root));
            *root = Arc::new(Node::Branch(vec![left, right]));
        }
        self.len += usize::from(old.is_none());
        old
    }

    /// Returns the value that the key had.
    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let root = self.root.as_mut()?;
        let old = Arc::make_mut(root).remove(key)?;
        if let Node::Branch(children) = &**root
            && let [(_, only)] = children.as_slice()
        {
            *root = Arc::clone(only);
        }
        self.len -= 1;
        Some(old)
    }

    /// The values, in the order of their keys.
    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.into_iter().map(|(_, value)| value)
    }

    /// The pairs from `first` to `last`, both included, in order.
    pub(crate) fn range(&self, first: K, last: K) -> impl Iterator<Item = (&K, &V)> {
        self.seek(Some(&first)).take_while(move |(key, _)| **key <= last)
    }

    /// The pairs from a key on, or all.
    fn seek<'m>(&'m self, first: Option<&K>) -> Iter<'m, K, V> {
        let mut iter = Iter { map: self, leaf: &[], next_leaf: None };
        let mut below = self.root.as_deref();
        while let Some(node) = below.take() {
            match node {
                Node::Leaf(pairs) => {
                    let at = first.map_or(0, |key| search(pairs, key).unwrap_or_else(|at| at));
                    iter.leaf = &pairs[at..];
                }
                Node::Branch(children) => {
                    let at = first.map_or(0, |key| child_for(children, key));
                    iter.next_leaf = children.get(at + 1).map(|it| &it.0).or(iter.next_leaf);
                    below = Some(&*children[at].1);
                }
            }
        }
        iter
    }
}

impl<K: Ord + Clone, V: Clone> Node<K, V> {
    fn len(&self) -> usize {
        match self {
            Self::Leaf(pairs) => pairs.len(),
            Self::Branch(children) => children.len(),
        }
    }

    fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        match self {
            Self::Leaf(pairs) => {
                let at = search(pairs, key).ok()?;
                Some(&mut pairs[at].1)
            }
            Self::Branch(children) => {
                let at = child_for(children, key);
                Arc::make_mut(&mut children[at].1).get_mut(key)
            }
        }
    }

    /// Returns the old value, and the new right neighbor if the node was split.
    fn insert(&mut self, key: K, value: V) -> (Option<V>, Option<Child<K, V>>) {
        let at = match self {
            Self::Leaf(pairs) => match search(pairs, &key) {
                Ok(at) => return (Some(std::mem::replace(&mut pairs[at].1, value)), None),
                Err(at) => {
                    pairs.insert(at, (key, value));
                    at
                }
            },
            Self::Branch(children) => {
                let at = child_for(children, &key);
                let (old, right) = Arc::make_mut(&mut children[at].1).insert(key, value);
                let Some(right) = right else { return (old, None) };
                children.insert(at + 1, right);
                at + 1
            }
        };
        // Keys that come in order would leave every node half empty.
        let keep = if at == MAX_PAIRS { MAX_PAIRS + 1 - MIN_PAIRS } else { MAX_PAIRS / 2 };
        (None, self.split_if_overfull(keep))
    }

    fn remove(&mut self, key: &K) -> Option<V> {
        match self {
            Self::Leaf(pairs) => {
                let at = search(pairs, key).ok()?;
                Some(pairs.remove(at).1)
            }
            Self::Branch(children) => {
                let at = child_for(children, key);
                let old = Arc::make_mut(&mut children[at].1).remove(key)?;
                if children[at].1.len() < MIN_PAIRS {
                    Self::merge(children, at.max(1));
                }
                Some(old)
            }
        }
    }

    /// Merges a child into its left sibling, and splits the result if it is overfull.
    fn merge(children: &mut Vec<Child<K, V>>, at: usize) {
        let right = Arc::unwrap_or_clone(children.remove(at).1);
        let left = Arc::make_mut(&mut children[at - 1].1);
        match (&mut *left, right) {
            (Self::Leaf(left), Self::Leaf(right)) => left.extend(right),
            (Self::Branch(left), Self::Branch(right)) => left.extend(right),
            _ => unreachable!("all leaves have the same depth"),
        }
        if let Some(right) = left.split_if_overfull(MAX_PAIRS / 2) {
            children.insert(at, right);
        }
    }

    /// Returns the pairs after the first `keep` as a new node, if this one has too many.
    fn split_if_overfull(&mut self, keep: usize) -> Option<Child<K, V>> {
        if self.len() <= MAX_PAIRS {
            return None;
        }
        let (bound, right) = match self {
            Self::Leaf(pairs) => (pairs[keep].0.clone(), Self::Leaf(split_off(pairs, keep))),
            Self::Branch(pairs) => (pairs[keep].0.clone(), Self::Branch(split_off(pairs, keep))),
        };
        Some((bound, Arc::new(right)))
    }
}

impl<K: Clone, V: Clone> Clone for Node<K, V> {
    fn clone(&self) -> Self {
        match self {
            Self::Leaf(pairs) => Self::Leaf(with_room(pairs.iter().cloned())),
            Self::Branch(children) => Self::Branch(with_room(children.iter().cloned())),
        }
    }
}

/// Collects the pairs of a node, with enough capacity to last until it splits. Nodes of one size can reuse
/// each other's memory.
fn with_room<T>(pairs: impl Iterator<Item = T>) -> Vec<T> {
    let mut all = Vec::with_capacity(MAX_PAIRS + 1);
    all.extend(pairs);
    all
}

fn split_off<T>(pairs: &mut Vec<T>, keep: usize) -> Vec<T> {
    with_room(pairs.drain(keep..))
}

/// The position of the key, or where to insert it.
fn search<K: Ord, V>(pairs: &[(K, V)], key: &K) -> Result<usize, usize> {
    pairs.binary_search_by(|(other, _)| other.cmp(key))
}

/// The position of the only child that can have the key.
fn child_for<K: Ord, V>(children: &[Child<K, V>], key: &K) -> usize {
    children[1..].partition_point(|(bound, _)| bound <= key)
}

/// Pairs of a map in order. It finds each leaf from the root, so it needs no stack.
pub(crate) struct Iter<'m, K, V> {
    map: &'m Map<K, V>,
    /// The rest of the present leaf.
    leaf: &'m [(K, V)],
    /// The lower bound of the next leaf.
    next_leaf: Option<&'m K>,
}

impl<'m, K: Ord + Clone, V: Clone> Iterator for Iter<'m, K, V> {
    type Item = (&'m K, &'m V);

    fn next(&mut self) -> Option<Self::Item> {
        if self.leaf.is_empty() {
            *self = self.map.seek(Some(self.next_leaf?));
        }
        let ((key, value), rest) = self.leaf.split_first()?;
        self.leaf = rest;
        Some((key, value))
    }
}

impl<'m, K: Ord + Clone, V: Clone> IntoIterator for &'m Map<K, V> {
    type Item = (&'m K, &'m V);
    type IntoIter = Iter<'m, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.seek(None)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    type Model = BTreeMap<u16, usize>;

    /// Checks the sizes of the nodes below, and returns the number of levels.
    fn depth(node: &Node<u16, usize>) -> usize {
        assert!(node.len() <= MAX_PAIRS);
        let Node::Branch(children) = node else { return 1 };
        assert!(children.len() > 1 && children.iter().all(|it| it.1.len() >= MIN_PAIRS));
        let depths: Vec<usize> = children.iter().map(|it| depth(&it.1)).collect();
        assert!(depths.iter().all(|it| *it == depths[0]));
        depths[0] + 1
    }

    fn compare(map: &Map<u16, usize>, model: &Model, first: u16) {
        assert!(map.root.as_deref().map_or(0, depth) <= 4);
        assert_eq!(map.len(), model.len());
        assert!(map.into_iter().eq(model));
        for first in first..first + 40 {
            assert_eq!(map.get(&first), model.get(&first));
            assert!(map.range(first, first + 40).eq(model.range(first..=first + 40)));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        /// Runs of keys, rising, falling or scattered, are written or removed. At the end the map is
        /// emptied. Each clone on the way still has what the standard map had then.
        #[test]
        fn agrees_with_the_standard_map_and_leaves_clones_alone(
            runs in prop::collection::vec(
                (
                    0..4096u16,
                    prop::sample::select(vec![1u16, 4095, 7, 1237]),
                    0..3000usize,
                    any::<bool>(),
                ),
                1..8,
            )
        ) {
            let mut map = Map::<u16, usize>::default();
            let mut model = Model::new();
            let mut clones = Vec::new();
            let fill = (0, runs[0].1, 3000, true);
            let empty = (9, runs[0].1, 4096, false);
            for (mut key, step, count, writes) in [fill].into_iter().chain(runs).chain([empty]) {
                for value in 0..count {
                    key = (key + step) % 4096;
                    if writes {
                        prop_assert_eq!(map.insert(key, value), model.insert(key, value));
                    } else {
                        prop_assert_eq!(map.remove(&key), model.remove(&key));
                    }
                }
                clones.push((map.clone(), model.clone(), key));
                for value in map.get_mut(&key).into_iter().chain(model.get_mut(&key)) {
                    *value += 1;
                }
            }
            for (map, model, key) in &clones {
                compare(map, model, *key);
            }
        }
    }
}
