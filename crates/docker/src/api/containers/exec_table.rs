//! The commands of `docker exec` between its calls. Each principal has its own table, with bounds.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::http::StatusCode;
use swarm_client::{ExecCommand, ExecSender};
use swarm_types::Principal;
use tokio::time::{Instant, sleep};

use crate::http::ApiError;

/// Maximum number of commands of one principal.
const MAX_COMMANDS: usize = 1024;
/// Maximum size of all commands of one principal, in bytes.
const MAX_BYTES: usize = 16 << 20;
/// Maximum size of one command in bytes. By default, Linux starts no process with over 2 MiB.
const MAX_COMMAND_BYTES: usize = 4 << 20;
/// How long a command is kept before its start, and after its end.
const RETENTION: Duration = Duration::from_secs(300);
/// Interval at which expired commands are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Exit code of a command that SIGKILL ended.
const KILLED: u32 = 137;

/// A command that was created.
#[derive(Clone, Debug)]
pub(super) struct Command {
    pub(super) id: String,
    pub(super) command: ExecCommand,
    pub(super) stdout: bool,
    pub(super) stderr: bool,
    /// Whether its output has no frames. As in Docker, `Tty` of the start decides that.
    pub(super) is_raw: bool,
    /// The keys with which its user leaves it; empty for the default.
    pub(super) detach_keys: Vec<u8>,
    /// Its process id on its node; 0 before its start.
    pub(super) pid: u32,
    pub(super) stage: Stage,
    /// Sends resizes to a command that has a terminal.
    pub(super) input: Option<Arc<ExecSender>>,
}

impl Command {
    /// The memory that its texts take.
    fn bytes(&self) -> usize {
        let ExecCommand { args, env, dir, user, .. } = &self.command;
        let texts = args.iter().chain(env).chain([dir, user]);
        texts.map(|text| size_of::<String>() + text.len()).sum::<usize>() + self.detach_keys.len()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    Created,
    Running,
    Exited(u32),
}

#[derive(Debug)]
struct Entry {
    command: Command,
    bytes: usize,
    /// When the command was created, or has ended.
    since: Instant,
}

/// The commands of one principal, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Execs(Mutex<VecDeque<Entry>>);

impl Execs {
    pub(super) fn with<T>(
        &self,
        id: &str,
        change: impl FnOnce(&mut Command) -> T,
    ) -> Result<T, ApiError> {
        let found = lock(&self.0)
            .iter_mut()
            .find(|it| it.command.id == id)
            .map(|it| change(&mut it.command));
        let missing =
            || ApiError::new(StatusCode::NOT_FOUND, format!("No such exec instance: {id}"));
        found.ok_or_else(missing)
    }

    /// A full table forgets its oldest commands, first those that do not run.
    pub(super) fn add(&self, command: Command) -> Result<(), ApiError> {
        let bytes = command.bytes();
        if bytes > MAX_COMMAND_BYTES {
            return Err(ApiError::invalid(format!(
                "cannot create the command: its arguments and environment take over {} MiB; pass \
                 large data on its standard input",
                MAX_COMMAND_BYTES >> 20
            )));
        }
        let mut entries = lock(&self.0);
        let mut total = bytes + entries.iter().map(|it| it.bytes).sum::<usize>();
        while entries.len() >= MAX_COMMANDS || total > MAX_BYTES {
            let idle = entries.iter().position(|it| it.command.stage != Stage::Running);
            let Some(forgotten) = entries.remove(idle.unwrap_or(0)) else { break };
            total -= forgotten.bytes;
        }
        entries.push_back(Entry { command, bytes, since: Instant::now() });
        Ok(())
    }

    /// A command that has not ended is killed once its call has ended.
    pub(super) fn left(&self, id: &str) {
        if self.with(id, |it| it.stage) == Ok(Stage::Running) {
            self.ended(id, KILLED);
        }
    }

    pub(super) fn ended(&self, id: &str, code: u32) {
        if let Some(entry) = lock(&self.0).iter_mut().find(|it| it.command.id == id) {
            entry.command.stage = Stage::Exited(code);
            entry.command.input = None;
            entry.since = Instant::now();
        }
    }
}

/// The tables of the principals that have a connection or a command.
#[derive(Debug, Default)]
pub(crate) struct ExecTables(Mutex<Vec<(Principal, Arc<Execs>)>>);

impl ExecTables {
    pub(crate) fn of(&self, principal: &Principal) -> Arc<Execs> {
        let mut tables = lock(&self.0);
        if let Some((_, table)) = tables.iter().find(|(owner, _)| owner == principal) {
            return table.clone();
        }
        let table = Arc::<Execs>::default();
        tables.push((principal.clone(), table.clone()));
        table
    }

    /// Removes expired commands and unused tables. Never returns.
    pub(crate) async fn expire(&self) {
        loop {
            sleep(SWEEP_INTERVAL).await;
            self.sweep(Instant::now());
        }
    }

    fn sweep(&self, now: Instant) {
        lock(&self.0).retain(|(_, table)| {
            // A command runs no longer than the work of its connection, which holds the table.
            let is_used = Arc::strong_count(table) > 1;
            let mut entries = lock(&table.0);
            entries.retain(|it| {
                (is_used && it.command.stage == Stage::Running) || now < it.since + RETENTION
            });
            is_used || !entries.is_empty()
        });
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use swarm_types::{IdSource, TaskState};

    use super::*;
    use crate::view::fixture;

    fn command(id: &str, stage: Stage, env: Vec<String>) -> Command {
        let task = fixture::task(TaskState::Running);
        let command = ExecCommand { env, ..super::super::exec::without_program(task.id) };
        Command {
            id: id.to_owned(),
            command,
            stdout: false,
            is_raw: false,
            stderr: false,
            detach_keys: Vec::new(),
            pid: 0,
            stage,
            input: None,
        }
    }

    #[test]
    fn full_table_forgets_only_idle_commands_of_its_principal() {
        let tables = ExecTables::default();
        let user = Principal::User(IdSource::seeded(1).draw());
        let own = tables.of(&user);
        let other = tables.of(&Principal::LocalAdmin);
        other.add(command("other", Stage::Created, Vec::new())).unwrap();
        own.add(command("running", Stage::Running, Vec::new())).unwrap();

        for id in 0..12 {
            own.add(command(&id.to_string(), Stage::Created, vec!["x".repeat(3 << 20)])).unwrap();
        }

        let has = |table: &Execs, id| table.with(id, |_| ()).is_ok();
        assert_eq!(
            ["running", "6", "7", "other"].map(|id| has(&own, id)),
            [true, false, true, false]
        );
        assert!(has(&other, "other") && has(&tables.of(&user), "11"));
        // Empty strings take memory too.
        assert!(own.add(command("many", Stage::Created, vec![String::new(); 1 << 20])).is_err());
    }

    #[test]
    fn idle_commands_and_unused_tables_expire() {
        let tables = ExecTables::default();
        let table = tables.of(&Principal::LocalAdmin);
        for (id, stage) in [("a", Stage::Created), ("b", Stage::Running), ("c", Stage::Exited(0))] {
            table.add(command(id, stage, Vec::new())).unwrap();
        }
        let retained = || ["a", "b", "c"].map(|id| table.with(id, |_| ()).is_ok());

        tables.sweep(Instant::now());
        assert_eq!(retained(), [true; 3]);
        tables.sweep(Instant::now() + RETENTION);
        assert_eq!(retained(), [false, true, false]);
        drop(table);
        tables.sweep(Instant::now() + RETENTION);
        assert!(lock(&tables.0).is_empty());
    }
}
