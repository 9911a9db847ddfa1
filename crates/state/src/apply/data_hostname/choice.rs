//! Divides the names that data has recorded among the services of a stack.
//!
//! The choice is made for the whole stack at once, so it doesn't depend on which service starts first.
//!
//! A service never loses the name under which it has written its data. If another one took that name in its
//! absence, both keep it: the records don't tell a repair service from a renamed server.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use swarm_types::image::{is_build_of, program_name};

/// A service, and the names on the data that it writes to.
pub(super) struct Candidate<'a> {
    pub(super) service: &'a str,
    pub(super) stack: &'a str,
    pub(super) image: &'a str,
    /// It has no replicas, or is being removed.
    pub(super) is_retired: bool,
    /// Oldest first.
    pub(super) records: Vec<Recorded<'a>>,
}

/// The name by which some data knows a service that has written to it.
pub(super) struct Recorded<'a> {
    pub(super) service: &'a str,
    pub(super) image: &'a str,
    pub(super) known_as: &'a str,
    pub(super) mounted: Mounted,
}

/// Where the candidate mounts the data, compared to the service of the record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mounted {
    /// The record is that of a host folder which the candidate has left, or which its user has moved.
    NoLonger,
    Elsewhere,
    AtSamePath,
}

/// Why a service may take a recorded name. The weakest reason comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    /// It has another name and image, but mounts the data at the same path.
    Path,
    /// It had the name on data that it no longer mounts.
    FormerData,
    /// The service was renamed, and runs the same program.
    Program,
    /// It has the same name in another stack, as in a fork.
    Key,
    /// Both of these.
    KeyAndProgram,
    /// The record is its own.
    Service,
    /// It also was the first to have the name, so its data is the original.
    Origin,
}

/// The strength of a claim to a name. Earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    may_run: bool,
    likeness: Likeness,
    mounted: Mounted,
    /// `test_db` fits the record of `shop_test_db` better than `db` does.
    key_length: usize,
    position: usize,
}

/// The name that one of the `candidates` gets.
pub(super) fn known_as(candidates: &[Candidate<'_>], service: &str) -> String {
    let mut claims = Vec::new();
    for candidate in candidates {
        for (position, record) in candidate.records.iter().enumerate() {
            let Some(likeness) = likeness(candidate, record) else { continue };
            let is_by_key = matches!(likeness, Likeness::Key | Likeness::KeyAndProgram);
            let rank = Rank {
                may_run: !candidate.is_retired,
                likeness,
                mounted: record.mounted,
                key_length: if is_by_key { candidate.service.len() } else { 0 },
                position,
            };
            let recorded =
                if likeness == Likeness::Origin { candidate.service } else { record.service };
            claims.push((Reverse(rank), candidate.service, record.known_as, recorded));
        }
    }
    claims.sort_unstable();
    let mut granted = BTreeMap::new();
    // For each name, the services whose records were granted.
    let mut taken: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (Reverse(rank), claimant, name, recorded) in claims {
        // A record is also a service's own in a fork.
        let is_own = rank.likeness >= Likeness::Key;
        let is_free = taken.get(name).is_none_or(|it| is_own && !it.contains(recorded));
        if is_free && !granted.contains_key(claimant) {
            granted.insert(claimant, name);
            taken.entry(name).or_default().insert(recorded);
        }
    }
    if let Some(name) = granted.get(service) {
        return (*name).to_owned();
    }
    // The service's own name may have passed to its successor. No service has a `#` in its name.
    let mut name = service.to_owned();
    let mut number = 1;
    while taken.contains_key(name.as_str()) {
        number += 1;
        name = format!("{service}#{number}");
    }
    name
}

fn likeness(candidate: &Candidate<'_>, record: &Recorded<'_>) -> Option<Likeness> {
    // The tie of a removed service is replaced by that of the next one on its folders.
    if candidate.service == record.service || candidate.service == record.known_as {
        return Some(match record.mounted {
            Mounted::NoLonger => Likeness::FormerData,
            _ if record.known_as == candidate.service => Likeness::Origin,
            _ => Likeness::Service,
        });
    }
    // It includes the `_` after the stack's name.
    let key = candidate.service.strip_prefix(candidate.stack).filter(|it| it.starts_with('_'));
    let has_same_key = key.is_some_and(|key| record.service.ends_with(key));
    let has_same_program = program_name(candidate.image) == program_name(record.image)
        || is_build_of(candidate.image, candidate.service)
            && is_build_of(record.image, record.service);
    match (has_same_key, has_same_program) {
        (true, true) => Some(Likeness::KeyAndProgram),
        (true, false) => Some(Likeness::Key),
        (false, true) => Some(Likeness::Program),
        (false, false) => (record.mounted == Mounted::AtSamePath).then_some(Likeness::Path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `SERVICE IMAGE: SERVICE IMAGE KNOWN_AS [same|left], ...`. A leading `-` retires the service.
    fn candidate(text: &str) -> Candidate<'_> {
        let is_retired = text.starts_with('-');
        let (own, records) = text.trim_start_matches('-').split_once(':').unwrap();
        let (service, image) = own.split_once(' ').unwrap();
        let records = records.split_terminator(',').map(|record| {
            let words = Vec::from_iter(record.split_whitespace());
            let mounted = match words.get(3).copied() {
                Some("same") => Mounted::AtSamePath,
                Some(_) => Mounted::NoLonger,
                None => Mounted::Elsewhere,
            };
            Recorded { service: words[0], image: words[1], known_as: words[2], mounted }
        });
        let stack = service.split_once('_').unwrap().0;
        Candidate { service, stack, image, is_retired, records: records.collect() }
    }

    #[test]
    fn names_follow_the_data() {
        for (case, stack, expected) in [
            ("new", "a_mq rabbit:", "a_mq"),
            ("another image", "a_mq other: a_mq rabbit first", "first"),
            ("renamed", "a_broker mirror/rabbit: a_mq rabbit a_mq", "a_mq"),
            ("renamed build", "a_broker a-broker: a_mq a-mq a_mq", "a_mq"),
            ("renamed, with its former build", "a_broker a-mq: a_mq a-mq a_mq", "a_mq"),
            ("a helper while the server is removed", "a_sh busybox: a_mq rabbit a_mq", "a_sh"),
            (
                "renamed, with a new helper",
                "a_init busybox: a_mq rabbit a_mq; a_new rabbit: a_mq rabbit a_mq",
                "a_init a_mq",
            ),
            (
                "a second service with the image",
                "a_cron app: a_web app a_web; a_web app: a_web app a_web",
                "a_cron a_web",
            ),
            (
                "fork",
                "b_cron app: a_cron app c, a_web app w; b_web app: a_cron app c, a_web app w",
                "c w",
            ),
            (
                "the old name is used again",
                "a_broker rabbit: a_broker rabbit a_mq; a_mq rabbit:",
                "a_mq a_mq#2",
            ),
            (
                "another service takes over the data",
                "a_mq rabbit:; a_old rabbit: a_mq rabbit a_mq",
                "a_mq#2 a_mq",
            ),
            (
                "a copy beside its original",
                "a_copy rabbit: a_mq rabbit a_mq; a_mq rabbit: a_mq rabbit a_mq",
                "a_copy a_mq",
            ),
            ("renamed, with another image", "a_new custom: a_mq rabbit a_mq same", "a_mq"),
            (
                "renamed, with a helper of the same image",
                "a_admin rabbit: a_mq rabbit a_mq; a_new rabbit: a_mq rabbit a_mq same",
                "a_admin a_mq",
            ),
            (
                "scaled to 0 first",
                "-a_mq rabbit: a_mq rabbit a_mq; a_new rabbit: a_mq rabbit a_mq",
                "a_mq#2 a_mq",
            ),
            ("a moved folder", "a_mq rabbit: a_mq rabbit first left", "first"),
            (
                "another service takes over the folder",
                "a_mq rabbit: a_mq rabbit a_mq left; a_old rabbit: a_mq rabbit a_mq",
                "a_mq#2 a_mq",
            ),
            (
                "fork with similar keys",
                "b_db pg: a_db pg d, a_test_db pg t; b_test_db pg: a_db pg d, a_test_db pg t",
                "d t",
            ),
            ("exchange", "a_x rabbit: a_y rabbit a_y; a_y rabbit: a_x rabbit a_x", "a_y a_x"),
        ] {
            assert_names(case, stack, expected);
        }
    }

    #[test]
    fn service_keeps_its_name_after_another_has_written_under_it() {
        let repaired = "a_mq rabbit a_mq same, a_repair rabbit a_mq same";
        let replaced = "a_repair rabbit a_mq same";
        for (case, stack) in [
            ("repair", format!("a_mq rabbit: {repaired}; a_repair rabbit: {repaired}")),
            ("replaced tie", format!("a_mq rabbit: {replaced}; a_repair rabbit: {replaced}")),
            ("fork", format!("b_mq rabbit: {repaired}; b_repair rabbit: {repaired}")),
            (
                "the original returns beside its copy",
                "a_copy rabbit: a_mq rabbit a_mq, a_copy rabbit a_mq; a_mq rabbit: a_mq rabbit a_mq"
                    .to_owned(),
            ),
        ] {
            assert_names(case, &stack, "a_mq a_mq");
        }
    }

    fn assert_names(case: &str, stack: &str, expected: &str) {
        let mut candidates = Vec::from_iter(stack.split("; ").map(candidate));
        let services = Vec::from_iter(candidates.iter().map(|it| it.service));

        for _ in 0..2 {
            let names = Vec::from_iter(services.iter().map(|it| known_as(&candidates, it)));
            assert_eq!(names.join(" "), expected, "{case}");
            candidates.reverse();
        }
    }
}
