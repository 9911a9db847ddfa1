//! Divides the names that data has recorded among the services of a stack.
//!
//! The choice is made for the whole stack at once, so it doesn't depend on which service starts first, and
//! no two services get the same name.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use swarm_types::image::ImageRef;

/// A service, and the names on the data that it writes to.
pub(super) struct Candidate<'a> {
    pub(super) service: &'a str,
    pub(super) stack: &'a str,
    pub(super) image: &'a str,
    /// Oldest first.
    pub(super) records: Vec<Recorded<'a>>,
}

/// The name by which some data knows a service that has written to it.
pub(super) struct Recorded<'a> {
    pub(super) service: &'a str,
    pub(super) image: &'a str,
    pub(super) known_as: &'a str,
}

/// Why a service may take a recorded name. The weakest reason comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    /// The service was renamed, and runs the same program.
    Program,
    /// It has the same name in another stack, as in a fork.
    Key,
    /// Both of these.
    KeyAndProgram,
    /// The record is its own.
    Service,
}

/// The name that one of the `candidates` gets.
pub(super) fn known_as(candidates: &[Candidate<'_>], service: &str) -> String {
    let mut claims = Vec::new();
    for candidate in candidates {
        for (position, record) in candidate.records.iter().enumerate() {
            if let Some(likeness) = likeness(candidate, record) {
                // After a rename, the successor's record is the later one.
                claims.push((Reverse((likeness, position)), candidate.service, record.known_as));
            }
        }
    }
    claims.sort_unstable();
    let mut granted = BTreeMap::new();
    let mut taken = BTreeSet::new();
    for (_, claimant, name) in claims {
        if !granted.contains_key(claimant) && taken.insert(name) {
            granted.insert(claimant, name);
        }
    }
    if let Some(name) = granted.get(service) {
        return (*name).to_owned();
    }
    // The service's own name may have passed to its successor. No service has a `#` in its name.
    let mut name = service.to_owned();
    let mut number = 1;
    while taken.contains(name.as_str()) {
        number += 1;
        name = format!("{service}#{number}");
    }
    name
}

fn likeness(candidate: &Candidate<'_>, record: &Recorded<'_>) -> Option<Likeness> {
    if candidate.service == record.service {
        return Some(Likeness::Service);
    }
    // It includes the `_` after the stack's name.
    let key = candidate.service.strip_prefix(candidate.stack).filter(|it| it.starts_with('_'));
    let has_same_key = key.is_some_and(|key| record.service.ends_with(key));
    let has_same_program =
        program(candidate.image, candidate.service) == program(record.image, record.service);
    match (has_same_key, has_same_program) {
        (true, true) => Some(Likeness::KeyAndProgram),
        (true, false) => Some(Likeness::Key),
        (false, true) => Some(Likeness::Program),
        (false, false) => None,
    }
}

/// The last part of the image's repository. `None` for a build, whose image is named after its service.
fn program(image: &str, service: &str) -> Option<String> {
    let image: ImageRef = image.parse().ok()?;
    let name = image.path().rsplit('/').next()?.replace('_', "-");
    let is_build = service.contains('_') && name == service.to_lowercase().replace('_', "-");
    (!is_build).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `SERVICE IMAGE: SERVICE IMAGE KNOWN_AS, ...`.
    fn candidate(text: &str) -> Candidate<'_> {
        let (own, records) = text.split_once(':').unwrap();
        let (service, image) = own.split_once(' ').unwrap();
        let records = records.split_terminator(',').map(|record| {
            let words = Vec::from_iter(record.split_whitespace());
            Recorded { service: words[0], image: words[1], known_as: words[2] }
        });
        let stack = service.split_once('_').unwrap().0;
        Candidate { service, stack, image, records: records.collect() }
    }

    #[test]
    fn names_follow_the_data_and_are_never_shared() {
        for (case, stack, expected) in [
            ("new", "a_mq rabbit:", "a_mq"),
            ("another image", "a_mq other: a_mq rabbit first", "first"),
            ("renamed", "a_broker mirror/rabbit: a_mq rabbit a_mq", "a_mq"),
            ("renamed build", "a_broker a-broker: a_mq a-mq a_mq", "a_mq"),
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
                "the old name returns to the same data",
                "a_mq app: a_mq app a_mq, a_new app a_mq; a_new app: a_mq app a_mq, a_new app a_mq",
                "a_mq#2 a_mq",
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
            ("exchange", "a_x rabbit: a_y rabbit a_y; a_y rabbit: a_x rabbit a_x", "a_y a_x"),
        ] {
            let mut candidates = Vec::from_iter(stack.split("; ").map(candidate));
            let services = Vec::from_iter(candidates.iter().map(|it| it.service));

            for _ in 0..2 {
                let names = Vec::from_iter(services.iter().map(|it| known_as(&candidates, it)));
                assert_eq!(names.join(" "), expected, "{case}");
                candidates.reverse();
            }
        }
    }
}
