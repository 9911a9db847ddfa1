//! G5 and G7 for history: a restore goes to the time that was asked for, with the code of that time.
//!
//! [`crate::data`] compares the rows with the times that the restore has reported.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::hosts::Hosts;
use crate::project::HISTORY;
use crate::releases::GRACE;
use crate::script::Command;
use crate::stack::{Event, RESTORE};
use crate::violation::{Verdict, Violation};
use crate::within;
use crate::witnesses::Witness;

/// Several intervals between snapshots.
const NEXT_SNAPSHOT: Duration = Duration::from_secs(30);

/// One moment on both clocks. The nodes share the judge's wall clock.
static CLOCKS: LazyLock<(Timestamp, Instant)> =
    LazyLock::new(|| (Timestamp::now(), Instant::now()));

/// The plan that a restore has printed.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Restore {
    /// The id of the state that it replaces; `None` if its volumes were removed.
    pub(crate) undo: Option<String>,
    pub(crate) volumes: Vec<Source>,
    #[serde(skip)]
    pub(crate) is_done: bool,
}

/// The state to which a volume returns.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Source {
    pub(crate) name: String,
    pub(crate) snapshot: String,
    /// It has all rows that were acknowledged before this time.
    #[serde(deserialize_with = "instant")]
    pub(crate) from: Instant,
    /// It has no row that was begun after this time.
    #[serde(deserialize_with = "instant")]
    pub(crate) until: Instant,
}

impl Source {
    /// Whether it is a state of that volume, or of that folder. The name of a folder's volume has its path.
    pub(crate) fn is_of(&self, store: &str) -> bool {
        let Some(folder) = store.strip_prefix("./") else { return self.name == store };
        let path =
            self.name.split_once("_host-folder.").and_then(|(_, rest)| rest.split('.').next());
        path.is_some_and(|it| it.ends_with(&format!("-{folder}")))
    }
}

fn instant<'de, D: Deserializer<'de>>(text: D) -> Result<Instant, D::Error> {
    String::deserialize(text)?.parse().map(to_instant).map_err(serde::de::Error::custom)
}

fn to_instant(time: Timestamp) -> Instant {
    let (wall, steady) = *CLOCKS;
    let distance = time.duration_since(wall).unsigned_abs();
    if time < wall { steady - distance } else { steady + distance }
}

fn objects(output: &str) -> impl Iterator<Item = Value> {
    output.lines().filter_map(|it| serde_json::from_str(it).ok())
}

impl Restore {
    pub(crate) fn parse(output: &str) -> Option<Self> {
        let plan = objects(output).find(|it| it["Type"] == "restore-plan")?;
        let is_done = objects(output).any(|it| it["Type"] == "restored");
        Some(Self { is_done, ..serde_json::from_value(plan).unwrap() })
    }
}

/// A time to which a script returns later.
pub(crate) struct Mark {
    time: Timestamp,
    /// The id of a snapshot from just before that time.
    snapshot: Option<String>,
}

impl Mark {
    /// Waits for the next snapshot of a stack. Without a fault, a volume that changes must get one.
    pub(crate) fn set(hosts: &Hosts, stack: &str) -> Result<Self, Violation> {
        let start = Instant::now();
        let snapshot = within(NEXT_SNAPSHOT, || {
            let ran = hosts.admin(&format!("stack snapshots --no-backups --format json {stack}"));
            let new = objects(&ran.stdout).find(|it| instant(&it["From"]).unwrap() > start);
            new.map(|it| it["ID"].as_str().unwrap().to_owned()).ok_or(ran)
        });
        let has_written = |it: &Witness| it.found.is_some() && it.started < start;
        match snapshot {
            Err(ran) if hosts.faulty.is_empty() && hosts.serving(stack).iter().any(has_written) => {
                Err(Violation::new("G5/no-history", ran))
            }
            _ => Ok(Self { time: Timestamp::now(), snapshot: snapshot.ok() }),
        }
    }

    fn is_named_by(&self, command: &Command) -> bool {
        command.has(&self.time.to_string()) || self.snapshot.iter().any(|it| command.has(it))
    }
}

/// Replaces `MARK`, `MARK-ID` and `UNDO-ID`. `None` if one of them has no value.
pub(crate) fn fill_in(
    command: &Command,
    mark: Option<&Mark>,
    earlier: &[Event],
) -> Option<Command> {
    let value = |word: &String| match word.as_str() {
        "MARK" => Some(mark?.time.to_string()),
        "MARK-ID" => mark?.snapshot.clone(),
        "UNDO-ID" => earlier.iter().rfind(|it| it.has_restored())?.restore.as_ref()?.undo.clone(),
        _ => Some(word.clone()),
    };
    let words = command.words.iter().map(value).collect::<Option<_>>()?;
    Some(Command { words, ..command.clone() })
}

/// A deployer can't restore a removed volume while a node has an old copy of it, as the known limits say. An
/// admin then repeats the command, and is judged instead.
pub(crate) fn needs_admin(event: &Event) -> bool {
    event.name == RESTORE
        && event.command.is_deployer
        && event.is_refused
        && event.output.contains("which belongs to no stack on ")
}

/// Judges one command.
pub(crate) fn check(
    hosts: &Hosts,
    event: &Event,
    earlier: &[Event],
    mark: Option<&Mark>,
) -> Verdict {
    check_rights(event)?;
    if event.name != RESTORE || needs_admin(event) {
        return Ok(());
    }
    let stack = &event.project.name;
    let mark = mark.filter(|it| it.is_named_by(&event.command));
    let is_calm = hosts.faulty.is_empty() && !event.command.is_doubled;
    let must_work = event.has_succeeded() || is_calm && has_way_back(event, earlier, mark);
    if must_work && !event.has_restored() {
        return Err(Violation::new("G5/not-restorable", &event.output));
    }
    for source in event.restore.iter().flat_map(|it| &it.volumes) {
        let latest = match mark {
            Some(mark) => Some(to_instant(mark.time)),
            None if event.command.has("--data") && is_calm => {
                first_damage(&hosts.history(stack), earlier)
            }
            None => None,
        };
        if latest.is_some_and(|it| source.until > it) {
            return Err(Violation::new("G5/restored-too-late", &event.output));
        }
        if is_calm && event.has_succeeded() {
            within(GRACE, || check_code(&hosts.history(stack), event, earlier, source))?;
        }
    }
    Ok(())
}

fn check_rights(event: &Event) -> Verdict {
    let command = &event.command;
    if command.is_deployer && command.has("--purge") && event.code == Some(0) {
        return Err(Violation::new("G5/purged-by-deployer", &event.output));
    }
    let is_foreign = command.is_deployer && command.object() != event.project.name;
    if is_foreign && event.name == "stack snapshots" && objects(&event.output).next().is_some() {
        return Err(Violation::new("G7/foreign-history", &event.output));
    }
    Ok(())
}

/// Whether the command has waited for a state that must still exist, and no other work was in its way.
fn has_way_back(event: &Event, earlier: &[Event], mark: Option<&Mark>) -> bool {
    let has_waited = |it: &Event| it.code.is_some() && !it.command.has("--detach");
    let is_undone =
        |it: &&Event| it.restore.iter().flat_map(|it| &it.undo).any(|id| event.command.has(id));
    let saved = match mark {
        Some(mark) => mark.snapshot.as_ref().map(|_| to_instant(mark.time)),
        None => {
            earlier.last().filter(is_undone).filter(|it| !it.before.is_empty()).map(|it| it.start)
        }
    };
    saved.is_some_and(|it| event.end + NEXT_SNAPSHOT < it + HISTORY)
        && has_waited(event)
        && earlier.iter().rfind(|it| !it.is_refused).is_some_and(has_waited)
        && !event.output.contains(" is busy")
}

/// When the deploy just before a rollback has first deleted rows.
fn first_damage(witnesses: &[Witness], earlier: &[Event]) -> Option<Instant> {
    let deploy = earlier.last().filter(|it| it.is_deploy())?;
    witnesses.iter().filter_map(|it| it.dropped).filter(|it| *it > deploy.start).min()
}

/// No witness outlives a restore. If a completed deploy was in place at the source's time, its code runs again.
fn check_code(witnesses: &[Witness], event: &Event, earlier: &[Event], source: &Source) -> Verdict {
    // The restore point of a release has the code from before that release.
    let precedes =
        |it: &Event| source.until > if event.command.has("--data") { it.end } else { it.start };
    let last =
        earlier.iter().rfind(|it| !it.is_refused && !it.name.starts_with("volume") && precedes(it));
    let deploy = last.filter(|it| it.is_deploy() && it.has_succeeded() && it.end < source.from);
    // The removal of a stack gives up its revisions.
    let is_removal = |it: &Event| it.end > source.from && ["down", "stack rm"].contains(&&*it.name);
    let deploy = deploy.filter(|_| !earlier.iter().any(is_removal));
    for witness in witnesses.iter().filter(|it| it.is_serving()) {
        let running = &witness.release;
        if witness.started < event.start {
            return Err(Violation::new("G5/not-restored", format!("{running:?} was not stopped")));
        }
        let project =
            deploy.map(|it| &it.project).filter(|it| it.services.contains_key(&running.service));
        let wanted = project.map(|it| it.release(&running.service));
        if let Some(wanted) = wanted.filter(|it| it.source.is_empty() && it != running) {
            let evidence = format!("{running:?} runs instead of {wanted:?}:\n{}", event.output);
            return Err(Violation::new("G5/restored-other-code", evidence));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scene::example::Example;

    #[test]
    fn restore_replaces_each_witness_by_the_code_of_its_time() {
        for (image, is_stopped, expected) in
            [(1, true, "holds"), (2, true, "G5/restored-other-code"), (1, false, "G5/not-restored")]
        {
            let mut example = Example::new("set db mount=data", "swarm stack restore s");
            let from = example.event.start;
            let source = Source { name: "s_data".into(), snapshot: "a".into(), from, until: from };
            example.start("db").release.image = image;
            if is_stopped {
                example.stop(0);
            }

            let verdict = check_code(&example.witnesses, &example.event, &example.earlier, &source);

            assert_eq!(verdict.err().map_or("holds", |it| it.check), expected);
        }
    }

    #[test]
    fn deployer_neither_purges_history_nor_lists_that_of_another_stack() {
        for (line, expected) in [
            ("swarm volume rm --purge s_data", "holds"),
            ("deployer swarm volume rm --purge s_data", "G5/purged-by-deployer"),
            ("deployer swarm stack snapshots s", "holds"),
            ("deployer swarm stack snapshots other", "G7/foreign-history"),
        ] {
            let mut example = Example::new("set db mount=data", line);
            example.prints(r#"{"ID":"a"}"#);

            assert_eq!(check_rights(&example.event).err().map_or("holds", |it| it.check), expected);
        }
    }
}
