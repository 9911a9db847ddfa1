//! Finds an object by id, name, or unique start of an id.

use swarm_types::lookup::{self, Match, Miss};

use crate::ClientError;

/// Selects the candidate that matches `wanted`. An id has priority over a name, and a name over the
/// start of an id.
pub(crate) fn pick<'a, T>(
    kind: &'static str,
    wanted: &str,
    candidates: &'a [T],
    id: impl Fn(&T) -> &str,
    name: impl Fn(&T) -> &str,
) -> Result<&'a T, ClientError> {
    let matches = |it: &&T| Match::of(wanted, id(it), name(it).eq_ignore_ascii_case(wanted));
    let found = lookup::find(candidates, matches).map(|(found, _)| found);
    found.map_err(|miss| error(miss, kind, wanted, candidates.iter().map(&name)))
}

/// The error of a lookup. `names` are the existing names, of which it may suggest one.
pub(crate) fn error(
    miss: Miss,
    kind: &'static str,
    wanted: &str,
    names: impl Iterator<Item = impl AsRef<str>>,
) -> ClientError {
    match miss {
        Miss::Unknown => ClientError::not_found(kind, wanted, names),
        Miss::Ambiguous(count) => ClientError::Ambiguous { kind, name: wanted.to_owned(), count },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CANDIDATES: [(&str, &str); 4] =
        [("abc1", "web"), ("abc2", "db"), ("xyz", "abc2"), ("q", "abc1")];

    fn meant(wanted: &str) -> Result<&'static str, ClientError> {
        pick("service", wanted, &CANDIDATES, |it| it.0, |it| it.1).map(|it| it.0)
    }

    #[test]
    fn an_id_wins_over_a_name_and_a_name_over_a_start() {
        assert_eq!(meant("abc1").unwrap(), "abc1");
        assert_eq!(meant("WEB").unwrap(), "abc1");
        assert_eq!(meant("xy").unwrap(), "xyz");
    }

    #[test]
    fn resolve_rejects_unknown_and_ambiguous_names() {
        assert!(matches!(meant("abc"), Err(ClientError::Ambiguous { count: 2, .. })));
        assert!(matches!(meant("nope"), Err(ClientError::NotFound { .. })));
        assert!(matches!(meant(""), Err(ClientError::NotFound { .. })));
    }
}
