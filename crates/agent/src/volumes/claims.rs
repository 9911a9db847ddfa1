//! What the runtime's rule of one writer needs to know about tasks, and the check of `swarm run --like`, for
//! which only the node knows the command of an image.

use swarm_runtime::{Error, ImageConfig};
use swarm_types::spec::container::ContainerSpec;
use swarm_types::{Task, TaskId};

use super::NodeVolumes;
use crate::executor::ExecError;
use crate::executor::errors::read;
use crate::store::LocalTask;
use crate::tenure::{keeps_storage, mounts};

/// Programs whose options can name another program.
const INTERPRETERS: [&str; 7] = ["java", "node", "perl", "php", "python", "python3", "ruby"];

impl NodeVolumes {
    /// Whether the container `other` is giving up its storage at `target`, so that `task` must wait for it.
    pub(crate) fn gives_up(&self, other: &str, target: &str, task: &Task) -> bool {
        let is_plain = |id| self.jobs.standalone.as_ref().is_some_and(|it| it.has(id));
        let Some(id) = other.parse::<TaskId>().ok().filter(|id| !is_plain(*id)) else {
            return self.runtime.is_stopping(other);
        };
        let tasks = self.tasks.subscribe();
        let tasks = tasks.borrow();
        // A container without a task is an orphan, which the worker removes.
        let Some(old) = tasks.get(&id) else { return true };
        if !is_stopping(old) {
            return false;
        }
        // Another service that only replaces its task keeps the storage, as when a release restarts an
        // application and its cron job. A wait would only add downtime.
        let is_replaced = tasks.values().any(|new| {
            !is_stopping(new)
                && new.task.service() == old.task.service()
                && new.task.slot == old.task.slot
                && keeps_storage(mounts(&old.task), mounts(&new.task), target)
        });
        old.task.service() == task.service() || !is_replaced
    }

    /// Refuses the task of `swarm run --like` if a service runs the same command on the same data.
    pub(crate) async fn refuse_second_server(
        &self,
        task: &Task,
        image: &ImageConfig,
    ) -> Result<(), ExecError> {
        let Some(own) = task.spec().container() else { return Ok(()) };
        let others: Vec<Task> = (self.tasks.subscribe().borrow().values())
            .map(|it| &it.task)
            .filter(|it| it.service() != task.service() && !it.status.state.is_terminal())
            .cloned()
            .collect();
        for other in others {
            let Some(spec) = other.spec().container().filter(|it| !it.attached) else { continue };
            // The other task may have no container yet.
            let found = self.runtime.image_config_of(other.id.as_str()).await;
            let Some(found) = found.as_ref().ok().or((spec.image == own.image).then_some(image))
            else {
                continue;
            };
            if !runs_same_command(command_line(own, image), command_line(spec, found), &found.cmd) {
                continue;
            }
            match self.runtime.common_storage(task.id.as_str(), other.id.as_str()).await {
                Ok(None) => {}
                Ok(Some(data)) => {
                    let service = &other.template.service_annotations.name;
                    let why = format!(
                        "{data} would have two writers: service {service} runs the same command on \
                         it; name another command, or scale the service to 0 first"
                    );
                    return Err(ExecError::Spec { field: "--like", why });
                }
                // This is the job's own service, so wait for its container.
                Err(error @ Error::NotFound { .. }) if mounts(task) == mounts(&other) => {
                    return Err(ExecError::Later { verb: "prepare", source: Box::new(error) });
                }
                Err(Error::NotFound { .. }) => {}
                Err(error) => return Err(read("prepare", error)),
            }
        }
        Ok(())
    }
}

fn is_stopping(local: &LocalTask) -> bool {
    let status = &local.task.status;
    local.is_leaving || !local.task.wanted() || status.state.is_terminal() || status.stopping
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
