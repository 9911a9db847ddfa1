//! Holds requests while a service is between two tasks, as in a stop-first update.
//!
//! Traefik keeps a request with the servers that it knew when the request arrived. So the route of a
//! service without tasks first asks the agent, by forward auth. The agent answers when a task serves.
//! Traefik then sends the request to its own relay, which has the new configuration. Bodies never
//! pass the agent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout_at};

/// The path below which Traefik asks, followed by the id of the service.
pub(super) const PATH: &str = "/await/";
/// Maximum number of held requests. Each takes a descriptor and about 20 KB of the daemon.
pub(super) const MAX_HELD: usize = 4096;
/// The same for one service, so that it leaves capacity to other stacks.
const MAX_HELD_OF_SERVICE: usize = 1024;
/// How long requests are held after the last task has left. It includes the default grace period of
/// 10 s. Traefik waits 30 s for forward auth.
const MAX_GAP: Duration = Duration::from_secs(25);
/// How long Traefik usually needs to read its file. If it needs longer, the relay asks again.
const RELOAD: Duration = Duration::from_millis(250);

/// A service that has had a task.
#[derive(Clone)]
struct Presence {
    has_tasks: bool,
    /// When `has_tasks` last changed.
    since: Instant,
    permits: Arc<Semaphore>,
}

/// Knows since when each service lacks tasks.
pub(super) struct Gaps {
    services: watch::Sender<BTreeMap<String, Presence>>,
    permits: Semaphore,
}

impl Gaps {
    pub(super) fn new() -> Self {
        Self { services: watch::Sender::default(), permits: Semaphore::new(MAX_HELD) }
    }

    /// Takes the id of each service with open routes, and whether it has serving tasks.
    pub(super) fn update(&self, services: impl IntoIterator<Item = (String, bool)>) {
        let since = Instant::now();
        self.services.send_modify(|known| {
            let next = services.into_iter().filter_map(|(id, has_tasks)| {
                let permits = match known.remove(&id) {
                    Some(same) if same.has_tasks == has_tasks => return Some((id, same)),
                    Some(changed) => changed.permits,
                    None if has_tasks => Arc::new(Semaphore::new(MAX_HELD_OF_SERVICE)),
                    None => return None,
                };
                Some((id, Presence { has_tasks, since, permits }))
            });
            *known = next.collect();
        });
    }

    /// Lets a new service continue where its predecessor was, so that requests wait for its first task.
    pub(super) fn inherit(&self, service: &str, predecessor: &str) {
        self.services.send_if_modified(|known| {
            if let Some(presence) = known.get(predecessor).cloned() {
                known.entry(service.to_owned()).or_insert(presence);
            }
            // No request waits for the new service yet.
            false
        });
    }

    /// Waits until the service has a task. False if the gap is too long, or too many requests wait.
    pub(super) async fn await_task(&self, id: &str) -> bool {
        let mut services = self.services.subscribe();
        let Some(service) = services.borrow().get(id).cloned() else { return false };
        let (Ok(_own), Ok(_all)) = (service.permits.try_acquire(), self.permits.try_acquire())
        else {
            return false;
        };
        let deadline = service.since + MAX_GAP;
        let ended = services.wait_for(|all| all.get(id).is_none_or(|it| it.has_tasks));
        // The first condition also ends the requests of a Traefik that never reads the new file.
        let has_task = Instant::now() < deadline
            && matches!(timeout_at(deadline, ended).await, Ok(Ok(all)) if all.contains_key(id));
        if has_task {
            sleep(RELOAD).await;
        }
        has_task
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    fn after(states: &[bool]) -> Gaps {
        let gaps = Gaps::new();
        states.iter().for_each(|has_tasks| gaps.update([("web".to_owned(), *has_tasks)]));
        gaps
    }

    #[tokio::test(start_paused = true)]
    async fn requests_wait_for_the_first_task_of_a_renamed_service() {
        let gaps = after(&[true]);
        gaps.inherit("site", "web");
        gaps.update([("site".to_owned(), false)]);

        let (passed, ()) = tokio::join!(gaps.await_task("site"), async {
            sleep(MAX_GAP / 2).await;
            gaps.update([("site".to_owned(), true)]);
        });

        assert!(passed);
    }

    #[tokio::test(start_paused = true)]
    async fn bounded_number_of_requests_waits_for_the_next_task() {
        let gaps = after(&[true, false]);
        let requests = join_all((0..=MAX_HELD_OF_SERVICE).map(|_| gaps.await_task("web")));

        let (passed, ()) = tokio::join!(requests, async {
            sleep(MAX_GAP / 2).await;
            gaps.update([("web".to_owned(), true)]);
        });

        assert_eq!(passed.into_iter().filter(|it| *it).count(), MAX_HELD_OF_SERVICE);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_fail_at_once_after_a_long_gap_and_before_the_first_task() {
        let gaps = after(&[true, false]);
        let began = Instant::now();

        assert!(!gaps.await_task("web").await);
        gaps.update([("web".to_owned(), false)]);
        assert!(!gaps.await_task("web").await);
        assert!(!after(&[false]).await_task("web").await);

        assert_eq!(began.elapsed(), MAX_GAP);
    }
}
