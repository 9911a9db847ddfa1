//! Decides which object a user means by a name, an id or the start of an id.
//!
//! If a command takes several kinds of objects, all of them are candidates of one lookup. Otherwise
//! the id prefix of one kind would win over the exact name of another.

/// How a text matches an object. The best match comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Match {
    /// The text is the whole id.
    Id,
    /// The text is the name.
    Name,
    /// The id begins with the text.
    IdPrefix,
}

impl Match {
    /// How `wanted` matches an object with this id. `is_name` says whether `wanted` is a name of the
    /// object. An empty text matches nothing.
    #[must_use]
    pub fn of(wanted: &str, id: &str, is_name: bool) -> Option<Self> {
        match () {
            () if wanted.is_empty() => None,
            () if id == wanted => Some(Self::Id),
            () if is_name => Some(Self::Name),
            () => id.starts_with(wanted).then_some(Self::IdPrefix),
        }
    }
}

/// Why a lookup has no result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Miss {
    /// No object matches.
    Unknown,
    /// This many objects match equally well.
    Ambiguous(usize),
}

/// Returns the candidate with the best match, and that match.
///
/// # Errors
///
/// [`Miss`] if no candidate matches, or several have the best match.
pub fn find<T>(
    candidates: impl IntoIterator<Item = T>,
    matches: impl Fn(&T) -> Option<Match>,
) -> Result<(T, Match), Miss> {
    let found = candidates.into_iter().filter_map(|it| matches(&it).map(|how| (it, how)));
    let mut found: Vec<(T, Match)> = found.collect();
    let best = found.iter().map(|(_, how)| *how).min();
    found.retain(|(_, how)| Some(*how) == best);
    match found.len() {
        count @ 2.. => Err(Miss::Ambiguous(count)),
        _ => found.pop().ok_or(Miss::Unknown),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_wins_over_name_and_name_over_prefix_and_ties_are_refused() {
        let objects =
            [("db1", "web"), ("db2", "twin"), ("x", "db"), ("y", "db1"), ("z1", "twin"), ("q", "")];
        for (wanted, expected) in [
            ("db1", Ok(("db1", Match::Id))),
            ("db", Ok(("x", Match::Name))),
            ("z", Ok(("z1", Match::IdPrefix))),
            ("d", Err(Miss::Ambiguous(2))),
            ("twin", Err(Miss::Ambiguous(2))),
            ("nope", Err(Miss::Unknown)),
            ("", Err(Miss::Unknown)),
        ] {
            let found = find(objects, |(id, name)| Match::of(wanted, id, *name == wanted));
            assert_eq!(found.map(|((id, _), how)| (id, how)), expected, "{wanted}");
        }
    }
}
