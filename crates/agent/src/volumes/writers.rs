//! The checks of writers that admission cannot make. Only the node knows when a process has ended, the
//! command of an image, and where a path of the host leads.

use std::collections::BTreeSet;

use swarm_runtime::{ImageConfig, Mount};
use swarm_types::labels::Kind;
use swarm_types::spec::Annotations;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::{Task, TaskState};

use super::NodeVolumes;
use crate::executor::template::NodeFacts;
use crate::executor::{ExecError, config};
use crate::store::LocalTask;

/// Programs whose options can name another program.
const INTERPRETERS: [&str; 7] = ["java", "node", "perl", "php", "python", "python3", "ruby"];

impl NodeVolumes {
    /// Waits for the tasks of removed services that write to the same data, as after the rename of a
    /// service or a project.
    pub(crate) async fn await_removed_writers(
        &self,
        node: &NodeFacts,
        task: &Task,
    ) -> Result<(), ExecError> {
        let is_removed = |it: &LocalTask| it.is_leaving || it.task.desired == TaskState::Remove;
        for (other, data) in self.other_writers(node, task, is_removed).await {
            self.await_end(other.id, &data).await?;
        }
        Ok(())
    }

    /// Refuses the task of `swarm run --like` if a service runs the same command on the same data.
    pub(crate) async fn refuse_second_server(
        &self,
        node: &NodeFacts,
        task: &Task,
        image: &ImageConfig,
    ) -> Result<(), ExecError> {
        let Some(own) = task.spec().container() else { return Ok(()) };

        for (other, data) in self.other_writers(node, task, |_| true).await {
            let Some(spec) = other.spec().container().filter(|it| !it.attached) else { continue };
            // The other task may have no container yet.
            let found = self.runtime.image_config_of(other.id.as_str()).await;
            let Some(found) = found.as_ref().ok().or((spec.image == own.image).then_some(image))
            else {
                continue;
            };
            let server = command_line(spec, found);
            if runs_same_command(command_line(own, image), server, &found.cmd) {
                let service = &other.template.service_annotations.name;
                let why = format!(
                    "{data} would have two writers: service {service} runs the same command on \
                     it; name another command, or scale the service to 0 first"
                );
                return Err(ExecError::Spec { field: "--like", why });
            }
        }
        Ok(())
    }

    /// The unfinished tasks of other services that write to data of `task`, with its name.
    async fn other_writers(
        &self,
        node: &NodeFacts,
        task: &Task,
        filter: impl Fn(&LocalTask) -> bool,
    ) -> Vec<(Task, String)> {
        let own = written(task, node).await;
        if own.is_empty() {
            return Vec::new();
        }
        let others: Vec<Task> = (self.tasks.subscribe().borrow().values())
            .filter(|it| filter(it))
            .map(|it| &it.task)
            .filter(|it| it.service() != task.service() && !it.status.state.is_terminal())
            .cloned()
            .collect();
        let mut writers = Vec::new();
        for other in others {
            let theirs = written(&other, node).await;
            writers.extend(own.intersection(&theirs).map(|data| (other.clone(), data.clone())));
        }
        writers
    }
}

/// The volumes and host folders to which a task may write, unless the user has declared them shared.
async fn written(task: &Task, node: &NodeFacts) -> BTreeSet<String> {
    let mounts = config::container(task, node).map(|it| it.mounts).unwrap_or_default();
    let mut all = BTreeSet::new();
    for mount in mounts {
        match mount {
            Mount::Volume { target, .. } | Mount::Bind { target, .. }
                if task.template.service_annotations.fields.shares_folder(&target) => {}
            Mount::Volume { name, read_only: false, labels, .. } if !name.is_empty() => {
                let volume = Annotations::of(Kind::Volume, name, labels);
                // The labels of the mount lack the changes of `volume update`.
                let assigned = task.volumes.iter().find(|it| it.mount.name == volume.name);
                let is_shared = match assigned.filter(|it| it.copy.is_some()) {
                    Some(it) => it.image_guard.as_ref().is_some_and(|it| it.is_shared),
                    None => volume.fields.policy.is_shared,
                };
                all.extend((!is_shared).then(|| format!("volume {}", volume.name)));
            }
            Mount::Bind { source, read_only: false, .. } => {
                let Ok(path) = tokio::fs::canonicalize(source).await else { continue };
                if tokio::fs::metadata(&path).await.is_ok_and(|it| it.is_dir()) {
                    all.insert(path.display().to_string());
                }
            }
            _ => {}
        }
    }
    all
}

/// The entry point and its arguments.
fn command_line<'a>(spec: &'a ContainerSpec, image: &'a ImageConfig) -> [&'a [String]; 2] {
    match (spec.command.is_empty(), spec.args.is_empty()) {
        (false, _) => [&spec.command, &spec.args],
        (true, false) => [&image.entrypoint, &spec.args],
        (true, true) => [&image.entrypoint, &image.cmd],
    }
}

/// An entry point usually ends by executing its arguments, so they count with and without it. Database
/// images put the program of their `default` command before arguments that begin with an option.
fn runs_same_command(new: [&[String]; 2], server: [&[String]; 2], default: &[String]) -> bool {
    let executed = |args: &[String]| match (args.first(), default.first()) {
        (Some(first), Some(program)) if first.starts_with('-') => {
            words(&[std::slice::from_ref(program), args].concat())
        }
        _ => words(args),
    };
    let mut forms = vec![words(&server.concat()), executed(server[1])];
    if forms.iter().any(|it| adds_only_options(&words(default), it)) {
        forms.push(words(default));
    }
    let is_server = |line: Vec<String>| forms.iter().any(|it| adds_only_options(it, &line));
    is_server(words(&new.concat())) || new[0] == server[0] && is_server(executed(new[1]))
}

/// Whether `line` is `base`, perhaps with further options that leave it a server.
fn adds_only_options(base: &[String], line: &[String]) -> bool {
    match (base, line.strip_prefix(base)) {
        ([], _) | (_, None) => false,
        (_, Some([])) => true,
        ([program], _) if INTERPRETERS.contains(&program.as_str()) => false,
        (_, Some([first, ..])) => {
            first.starts_with('-') && !matches!(first.as_str(), "--help" | "--version" | "-V")
        }
    }
}

/// The words of a command, without a shell around it and without the folder of its program.
fn words(command: &[String]) -> Vec<String> {
    let mut words = command.iter().flat_map(|it| it.split_whitespace());
    let mut names = words.by_ref().filter_map(|it| it.rsplit('/').next());
    let program = names.find(|it| !matches!(*it, "sh" | "bash" | "-c" | "exec"));
    program.into_iter().chain(words).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_is_recognized_under_other_options_and_entry_points() {
        let split = |line: &str| Vec::from_iter(line.split_whitespace().map(str::to_owned));
        for (default, server, entry, args, expected) in [
            ("postgres", "postgres", "/bin/postgres", "", true),
            ("postgres", "postgres -c a=1", "postgres", "", true),
            ("postgres", "-c a=1", "postgres", "-D /data", true),
            ("postgres", "postgres", "entry.sh", "-c b=2", true),
            ("postgres", "postgres", "entry.sh", "postgres --version", false),
            ("postgres", "postgres", "entry.sh", "psql -h db", false),
            ("python3", "python3 -m app", "entry.sh", "python3 -m pip", false),
            ("app serve", "app serve", "entry.sh", "app migrate", false),
        ] {
            let found = runs_same_command(
                [&split(entry), &split(args)],
                [&split("entry.sh"), &split(server)],
                &split(default),
            );

            assert_eq!(found, expected, "{entry} {args} beside {server}");
        }
    }
}
