//! Copies several plain folders as of one moment: most while the writers run, the rest in a freeze.
//!
//! The last round before the freeze does the same work as the frozen one. So a copy that would exceed its limit
//! fails without a freeze.
//!
//! The moment is the one at which all writers are frozen. From then on each [`Party`] waits only for the
//! copies of its own volumes, so a web server doesn't stand still for the database's tables.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::{BoxFuture, try_join, try_join_all};
use tokio::sync::watch;

use crate::transfer::freeze::{Pause, Turn, frozen};
use crate::transfer::{
    Baseline, Error, Folder, Mirror, Progress, Usage, Writers, check_space, usage,
};

/// Maximum number of rounds before the freeze. The first one copies everything.
const MAX_ROUNDS: usize = 4;
/// Another round would not shorten such a pause noticeably.
const SHORT_PAUSE: Duration = Duration::from_secs(1);

/// Containers that are frozen and thawed together. No container belongs to two parties.
#[derive(Clone, Debug)]
pub struct Party {
    /// Their processes.
    pub writers: Writers,
    /// The names of the volumes that they mount, also of those that have no plain copy.
    pub volumes: BTreeSet<String>,
    /// How long they may be frozen.
    pub limit: Duration,
}

/// The result of a freeze.
#[derive(Debug)]
pub struct Frozen<T> {
    /// The result of the caller's own work.
    pub value: T,
    /// The longest pause of the writers of each volume that had any.
    pub pauses: BTreeMap<String, Duration>,
    /// False if a party reached its limit while it only waited for other nodes.
    pub has_held: bool,
}

/// The copies of some plain volumes, by name.
pub struct PlainCopies(BTreeMap<String, Mirror>);

/// Gets the name of a volume.
pub type OnCopied<'a, E> = dyn Fn(String) -> BoxFuture<'a, Result<(), E>> + Sync + 'a;

/// How far a freeze has come.
#[derive(Default)]
struct Steps {
    frozen_parties: usize,
    is_own_work_done: bool,
    are_others_frozen: bool,
    copied: BTreeSet<String>,
}

impl PlainCopies {
    /// `folders` has each volume's source, and an existing, empty target. All targets are on one file system.
    /// After any error of the other methods, the caller removes what the targets hold.
    ///
    /// # Errors
    ///
    /// [`Error::NoSpace`] or [`Error::NoInodes`] if the copies would not fit, or the error of a program.
    pub async fn new(folders: BTreeMap<String, (PathBuf, PathBuf)>) -> Result<Self, Error> {
        let mut needed = Usage::default();
        for (source, _) in folders.values() {
            let usage = usage(source).await?;
            needed = Usage { bytes: needed.bytes + usage.bytes, files: needed.files + usage.files };
        }
        if let Some((_, target)) = folders.values().next() {
            check_space(target, needed)?;
        }
        let mirrors = folders.into_iter().map(|(name, (source, target))| {
            let target = Box::new(Folder(target));
            (name, Mirror::new(source, target, Baseline::Empty, None, Progress::default()))
        });
        Ok(Self(mirrors.collect()))
    }

    /// Copies while the writers run, until more rounds would not shorten the pause.
    ///
    /// # Errors
    ///
    /// [`Error::PlainPauseExceeded`] with an estimate if the last round took longer than a party's limit.
    /// Otherwise as [`Mirror::precopy`].
    pub async fn prepare(&mut self, parties: &[Party]) -> Result<(), Error> {
        let writers = &all_writers(parties);
        let mut rounds = Rounds::default();
        loop {
            // The volumes share the disk and the cores, as they will in the freeze.
            let times = try_join_all(self.0.values_mut().map(|it| it.precopy(writers))).await?;
            let times = self.0.keys().map(String::as_str).zip(times);
            if let Some(verdict) = rounds.judge(&times.collect(), parties) {
                return verdict;
            }
        }
    }

    /// Freezes the parties, each with its turn, and copies the rest.
    ///
    /// `own_work` runs first, while all are frozen. Then `others` runs beside the copies. No party thaws before
    /// it ends, except at its limit. It is dropped when all have thawed and the copies are complete.
    ///
    /// `on_copied` runs for each volume as soon as its copy is complete, while its parties thaw.
    ///
    /// # Errors
    ///
    /// [`Error::PlainPauseExceeded`] if a copy takes too long, [`Error::PauseExceeded`] if anything else does,
    /// or the error of a copy or of one of the futures. All parties thaw at once then.
    pub async fn finish<T, E: From<Error>>(
        &mut self,
        parties: &[Party],
        turns: Vec<Turn>,
        own_work: impl Future<Output = Result<T, E>>,
        others: impl Future<Output = Result<(), E>>,
        on_copied: &OnCopied<'_, E>,
    ) -> Result<Frozen<T>, E> {
        let steps = &watch::Sender::new(Steps::default());
        let writers = &all_writers(parties);
        let names = &BTreeSet::from_iter(self.0.keys().cloned());
        let copies =
            Vec::from_iter(self.0.iter_mut().map(|it| copy(it.0, it.1, writers, steps, on_copied)));
        let work = async {
            until(steps, |it| it.frozen_parties == parties.len()).await;
            let value = own_work.await?;
            steps.send_modify(|it| it.is_own_work_done = true);
            try_join_all(copies).await?;
            Ok::<T, E>(value)
        };
        let freezes = parties.iter().zip(turns).map(|it| freeze(it.0, it.1, names, steps));
        let freezes = Vec::from_iter(freezes);
        let freezes = async { Ok(try_join_all(freezes).await?) };
        let failure_of_others = async {
            until(steps, |it| it.is_own_work_done).await;
            if let Err(error) = others.await {
                return error;
            }
            steps.send_modify(|it| it.are_others_frozen = true);
            pending().await
        };
        let (value, ended) = tokio::select! {
            result = try_join(work, freezes) => result?,
            error = failure_of_others => return Err(error),
        };
        let mut pauses = BTreeMap::<String, Duration>::new();
        for (party, pause) in parties.iter().zip(&ended) {
            for volume in &party.volumes {
                let longest = pauses.entry(volume.clone()).or_default();
                *longest = pause.duration.max(*longest);
            }
        }
        Ok(Frozen { value, pauses, has_held: ended.iter().all(|it| it.has_held) })
    }
}

async fn copy<E: From<Error>>(
    name: &str,
    mirror: &mut Mirror,
    writers: &Writers,
    steps: &watch::Sender<Steps>,
    on_copied: &OnCopied<'_, E>,
) -> Result<(), E> {
    mirror.finish(writers).await?;
    steps.send_modify(|it| _ = it.copied.insert(name.to_owned()));
    on_copied(name.to_owned()).await
}

/// Keeps a party frozen until those of its volumes that are `plain` are copied.
async fn freeze(
    party: &Party,
    turn: Turn,
    plain: &BTreeSet<String>,
    steps: &watch::Sender<Steps>,
) -> Result<Pause, Error> {
    let awaited = |steps: &Steps| {
        party.volumes.intersection(plain).find(|it| !steps.copied.contains(*it)).cloned()
    };
    let work = async {
        steps.send_modify(|it| it.frozen_parties += 1);
        until(steps, |it| it.is_own_work_done && awaited(it).is_none()).await;
        Ok(())
    };
    let hold = until(steps, |it| it.are_others_frozen);
    match frozen(&party.writers, party.limit, turn, work, hold).await {
        Ok(((), pause)) => Ok(pause),
        Err(Error::PauseExceeded { limit }) => Err(match awaited(&steps.borrow()) {
            Some(volume) => Error::PlainPauseExceeded { volume, limit, estimate: None },
            None => Error::PauseExceeded { limit },
        }),
        Err(error) => Err(error),
    }
}

async fn until(steps: &watch::Sender<Steps>, is_reached: impl FnMut(&Steps) -> bool) {
    // The caller has the sender, so this returns only when the condition holds.
    let _ = steps.subscribe().wait_for(is_reached).await;
}

fn all_writers(parties: &[Party]) -> Writers {
    Writers(parties.iter().flat_map(|it| it.writers.0.iter().copied()).collect())
}

/// Decides when the rounds before the freeze end.
#[derive(Default)]
struct Rounds {
    count: usize,
    /// The pause that the previous round predicted.
    previous: Option<Duration>,
}

impl Rounds {
    /// Takes the time of each volume in the last round. Returns `None` if another round should follow.
    fn judge(
        &mut self,
        times: &BTreeMap<&str, Duration>,
        parties: &[Party],
    ) -> Option<Result<(), Error>> {
        self.count += 1;
        let mut longest = Duration::ZERO;
        let mut overrun = None;
        for party in parties {
            for volume in &party.volumes {
                let Some(&time) = times.get(volume.as_str()) else { continue };
                longest = longest.max(time);
                if time > party.limit {
                    overrun = Some(Error::PlainPauseExceeded {
                        volume: volume.clone(),
                        limit: party.limit,
                        estimate: Some(rounded_up(time)),
                    });
                }
            }
        }
        let has_settled = self.previous.replace(longest).is_some_and(|it| longest > it / 2);
        if self.count >= MAX_ROUNDS {
            return Some(overrun.map_or(Ok(()), Err));
        }
        let is_ready = overrun.is_none() && (longest <= SHORT_PAUSE || has_settled);
        is_ready.then_some(Ok(()))
    }
}

/// To a tenth of a second.
fn rounded_up(time: Duration) -> Duration {
    Duration::from_millis(u64::try_from(time.as_millis() / 100 * 100 + 100).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_continue_while_they_shorten_the_pause() {
        let volumes = ["pg".to_owned()].into();
        let parties = [Party { writers: Writers::default(), volumes, limit: 20 * SHORT_PAUSE }];
        let cases: [(&[f64], bool); 6] = [
            (&[0.5], true),
            (&[15.0, 0.8], true),
            (&[60.0, 4.0, 3.0], true),
            (&[300.0, 25.0, 19.0], true),
            (&[300.0, 40.0, 19.0, 4.0], true),
            (&[300.0, 30.0, 29.0, 28.0], false),
        ];
        for (seconds, fits) in cases {
            let mut rounds = Rounds::default();
            let mut verdicts = Vec::from_iter(seconds.iter().map(|it| {
                // Nothing is frozen for a volume without writers, however long it takes.
                let times = [("pg", Duration::from_secs_f64(*it)), ("idle", Duration::MAX)];
                rounds.judge(&times.into(), &parties).map(|verdict| verdict.is_ok())
            }));

            assert_eq!(verdicts.pop(), Some(Some(fits)), "{seconds:?}");
            assert!(verdicts.iter().all(Option::is_none), "{seconds:?}");
        }
    }
}
