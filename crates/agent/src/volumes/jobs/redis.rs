//! Asks a Redis without an append-only file to write its dump before a backup. By default it does so only once
//! an hour, so the files alone would lack its latest keys.

use std::path::Path;
use std::time::Duration;

use swarm_runtime::{ExecConfig, ProbeEnd};
use swarm_types::Task;
use swarm_types::database::Server;
use swarm_types::fault::OperationWarning;
use swarm_types::spec::container::ContainerSpec;
use tokio::time::{sleep, timeout};

use super::job::Job;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
const SAVE_TIMEOUT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Lets each Redis on the volume save. Returns a warning for each one that didn't.
pub(super) async fn save(job: &Job, volume: &str, files: &Path) -> Vec<OperationWarning> {
    let runs_here = |it: &&Task| it.mounts_volume(volume) && it.wanted() && it.status.has_process();
    let receiver = job.node.tasks.subscribe();
    let tasks =
        Vec::from_iter(receiver.borrow().values().map(|it| &it.task).filter(runs_here).cloned());
    let mut warnings = Vec::new();
    for task in &tasks {
        let Some(client) = Client::of(job, task) else { continue };
        if !matches!(timeout(SAVE_TIMEOUT, client.save()).await, Ok(Some(()))) {
            let dump = tokio::fs::symlink_metadata(files.join("dump.rdb")).await;
            let age = dump.ok().and_then(|it| it.modified().ok()?.elapsed().ok());
            let service = task.template.service_annotations.name.clone();
            warnings.push(OperationWarning::RedisNotSaved { service, age });
        }
    }
    warnings
}

/// Runs `redis-cli` in the server's container. The images of Valkey have that command too.
struct Client<'a> {
    job: &'a Job,
    task: &'a Task,
    spec: &'a ContainerSpec,
}

impl<'a> Client<'a> {
    fn of(job: &'a Job, task: &'a Task) -> Option<Self> {
        let spec = task.spec().container()?;
        Server::of_spec(task.image_metadata()?, spec)?.is_cache().then_some(Self {
            job,
            task,
            spec,
        })
    }

    /// `None` if the dump may lack keys that the server should keep.
    async fn save(&self) -> Option<()> {
        let status = self.when_idle().await?;
        if has(&status, "aof_enabled:1") || has(&status, "rdb_changes_since_last_save:0") {
            return Some(());
        }
        // The user wants no dump, and the next start would load this one.
        if self.call(&["CONFIG", "GET", "save"]).await?.trim() == "save" {
            return Some(());
        }
        self.call(&["BGSAVE"]).await?.contains("Background saving started").then_some(())?;
        has(&self.when_idle().await?, "rdb_last_bgsave_status:ok").then_some(())
    }

    /// The server's status, once it writes no dump.
    async fn when_idle(&self) -> Option<String> {
        loop {
            let status = self.call(&["INFO", "persistence"]).await?;
            if has(&status, "rdb_bgsave_in_progress:0") {
                return Some(status);
            }
            has(&status, "rdb_bgsave_in_progress:1").then_some(())?;
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn call(&self, command: &[&str]) -> Option<String> {
        let port = option(self.spec, "--port").unwrap_or("6379");
        let args = [&["redis-cli", "-p", port], command].concat();
        let password =
            option(self.spec, "--requirepass").or_else(|| variable(self.spec, "REDIS_PASSWORD"));
        let config = ExecConfig {
            args: args.into_iter().map(str::to_owned).collect(),
            env: password.map(|it| format!("REDISCLI_AUTH={it}")).into_iter().collect(),
            ..ExecConfig::default()
        };
        let probe = self.job.runtime().probe(self.task.id.as_str(), &config, COMMAND_TIMEOUT);
        let probe = probe.await.ok()?;
        matches!(probe.end, ProbeEnd::Exited(0))
            .then(|| String::from_utf8_lossy(&probe.output).into_owned())
    }
}

fn has(status: &str, line: &str) -> bool {
    status.lines().any(|it| it.trim() == line)
}

/// The value of a server's option, also inside `sh -c`, where it may be a variable.
fn option<'s>(spec: &'s ContainerSpec, name: &str) -> Option<&'s str> {
    let words = spec.command.iter().chain(&spec.args);
    if let Some(value) = words.clone().skip_while(|it| *it != name).nth(1) {
        return Some(value);
    }
    let in_script = words.flat_map(|it| it.split_whitespace()).skip_while(|it| *it != name).nth(1);
    let value = in_script?.trim_matches(['"', '\'']);
    match value.strip_prefix('$') {
        Some(name) => variable(spec, name.trim_matches(['{', '}'])),
        None => Some(value),
    }
}

fn variable<'s>(spec: &'s ContainerSpec, name: &str) -> Option<&'s str> {
    spec.env.iter().rev().find_map(|it| it.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_is_found_in_arguments_scripts_and_variables() {
        for (args, expected) in [
            (&["redis-server", "--requirepass", "a b"][..], Some("a b")),
            (&["sh", "-c", "exec redis-server --requirepass 'plain'"], Some("plain")),
            (&["sh", "-c", "redis-server --requirepass \"${PASS}\" --port 1"], Some("secret")),
            (&["redis-server", "--requirepass"], None),
        ] {
            let args = args.iter().map(|it| (*it).to_owned()).collect();
            let env = vec!["PASS=secret".to_owned(), "PASSAGE=other".to_owned()];
            let spec = ContainerSpec { args, env, ..ContainerSpec::default() };

            assert_eq!(option(&spec, "--requirepass"), expected);
        }
    }
}
