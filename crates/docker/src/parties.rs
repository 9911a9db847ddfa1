//! Finds out who is connected to a local socket. Limits the connections of each party, so that a container
//! that mounts the socket cannot use up all of them.

use std::collections::HashMap;
use std::fs;
use std::sync::{Arc, Mutex, PoisonError};

use nix::errno::Errno;
use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::PeerPidfd;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::net::UnixStream;

/// The parties with a connection, by their control group, and how many each has.
#[derive(Clone, Debug)]
pub(crate) struct Parties {
    most: usize,
    most_of_all: usize,
    counts: Arc<Mutex<HashMap<String, usize>>>,
}

impl Parties {
    /// Each party has `most` connections at once, and all together `most_of_all`.
    pub(crate) fn new(most: usize, most_of_all: usize) -> Self {
        Self { most, most_of_all, counts: Arc::default() }
    }

    /// A place for the connection, until it is dropped; `None` when there is none left for its party.
    pub(crate) fn enter(&self, stream: &UnixStream) -> Option<Place> {
        self.take(party(stream))
    }

    fn take(&self, party: String) -> Option<Place> {
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        let taken = counts.get(&party).copied().unwrap_or_default();
        if taken >= self.most || counts.values().sum::<usize>() >= self.most_of_all {
            return None;
        }
        counts.insert(party.clone(), taken + 1);
        Some(Place { party, parties: self.clone() })
    }
}

/// The place of one connection.
#[derive(Debug)]
pub(crate) struct Place {
    party: String,
    parties: Parties,
}

impl Place {
    /// Whether the client is in a control group below `parent`. True if nobody knows, since its process has
    /// ended.
    pub(crate) fn is_within(&self, parent: &str) -> bool {
        is_within(&self.party, parent)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut counts = self.parties.counts.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = counts.get_mut(&self.party) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.party);
            }
        }
    }
}

/// Whether the connected process is in a container whose control group is below `parent`. Also true if
/// the process has ended, because its control group is then unknown.
#[must_use]
pub fn is_in_container(stream: &UnixStream, parent: &str) -> bool {
    is_within(&party(stream), parent)
}

fn is_within(party: &str, parent: &str) -> bool {
    let below = format!("{}/", parent.trim_end_matches('/'));
    !party.contains(":/") || party.contains(&below)
}

/// Control group of the connected process: each container has its own. If the process has already
/// ended, its user counts instead.
fn party(stream: &UnixStream) -> String {
    let Ok(peer) = stream.peer_cred() else { return String::new() };
    let group = peer.pid().and_then(|pid| fs::read_to_string(format!("/proc/{pid}/cgroup")).ok());
    // A container could connect, end the process, and wait until a process of the host has its id.
    let group = group.filter(|_| !has_ended(stream));
    group.unwrap_or_else(|| format!("user {}", peer.uid()))
}

/// Whether the process that connected has ended. Always false before Linux 6.5, which lacks
/// `SO_PEERPIDFD`.
fn has_ended(stream: &UnixStream) -> bool {
    match getsockopt(stream, PeerPidfd) {
        Ok(process) => {
            let mut polled = [PollFd::new(&process, PollFlags::IN)];
            poll(&mut polled, Some(&Timespec::default())).is_ok_and(|ended| ended > 0)
        }
        Err(error) => error != Errno::ENOPROTOOPT,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_party_without_a_place_left_takes_none_of_others() {
        let parties = Parties::new(2, 3);
        let take = |party: &str| parties.take(party.to_owned());
        let (first, second) = (take("greedy"), take("greedy"));
        assert!(first.is_some() && second.is_some());

        assert!(take("greedy").is_none());
        let other = take("other");
        assert!(other.is_some() && take("third").is_none());
        drop((first, other));
        assert!(take("greedy").is_some());
        drop(second);
        assert!(parties.counts.lock().unwrap().is_empty());
    }

    #[test]
    fn clients_in_containers_are_known_by_their_control_group() {
        let is_within = |party: &str| is_within(party, "/swarm");

        assert!(is_within("12:memory:/swarm/abc\n0::/swarm/abc\n") && is_within("user 0"));
        assert!(!is_within("0::/user.slice/user-0.slice\n") && !is_within("0::/\n"));
        assert!(!is_within("0::/system.slice/swarm.service\n"));
    }
}
