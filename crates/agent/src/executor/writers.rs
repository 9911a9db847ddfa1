//! Keeps a second writer away from the data of another service. Only the node knows the command of an
//! image, and whether a path of the host is a folder.

use std::collections::BTreeSet;
use std::path::PathBuf;

use swarm_runtime::{ImageConfig, Mount};
use swarm_types::spec::container::ContainerSpec;
use swarm_types::{Task, TaskState};

use super::containerd::Containerd;
use super::{ExecError, config};
use crate::store::LocalTask;
use crate::volumes::NodeVolumes;

impl Containerd {
    /// Waits for the tasks of removed services that write to the same data, as after a rename.
    pub(super) async fn await_removed_writers(
        &self,
        volumes: &NodeVolumes,
        task: &Task,
    ) -> Result<(), ExecError> {
        let is_removed = |it: &LocalTask| it.is_leaving || it.task.desired == TaskState::Remove;
        for (other, data) in self.other_writers(volumes, task, is_removed).await {
            volumes.await_end(other.id, &data).await?;
        }
        Ok(())
    }

    /// Refuses the task of `swarm run --like` if a service runs the same command on the same data.
    pub(super) async fn refuse_second_server(
        &self,
        volumes: &NodeVolumes,
        task: &Task,
        image: &ImageConfig,
    ) -> Result<(), ExecError> {
        let Some(own) = task.spec().container() else { return Ok(()) };

        for (other, data) in self.other_writers(volumes, task, |_| true).await {
            let Some(spec) = other.spec().container().filter(|it| !it.attached) else { continue };
            // The other task may have no container yet.
            let found = self.runtime.image_config_of(other.id.as_str()).await;
            let Some(found) = found.as_ref().ok().or((spec.image == own.image).then_some(image))
            else {
                continue;
            };
            let server = command_line(spec, found);
            if is_same_program(command_line(own, image), server) {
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

    /// The unfinished tasks of the stack's other services that write to data of `task`, with its name.
    async fn other_writers(
        &self,
        volumes: &NodeVolumes,
        task: &Task,
        filter: impl Fn(&LocalTask) -> bool,
    ) -> Vec<(Task, String)> {
        let stack = task.template.service_annotations.stack();
        let others: Vec<Task> = (volumes.tasks.subscribe().borrow().values())
            .filter(|it| filter(it))
            .map(|it| &it.task)
            .filter(|it| it.service() != task.service() && !it.status.state.is_terminal())
            .filter(|it| it.template.service_annotations.stack() == stack)
            .cloned()
            .collect();
        let mut writers = Vec::new();
        for other in others {
            for source in &self.written(task) & &self.written(&other) {
                if !source.starts_with('/') {
                    writers.push((other.clone(), format!("volume {source}")));
                } else if tokio::fs::metadata(&source).await.is_ok_and(|it| it.is_dir()) {
                    writers.push((other.clone(), source));
                }
            }
        }
        writers
    }

    /// Names of the volumes, and paths of the host, to which a task may write.
    fn written(&self, task: &Task) -> BTreeSet<String> {
        let mounts = config::container(task, &self.node).into_iter().flat_map(|it| it.mounts);
        let source = |mount| match mount {
            Mount::Volume { name, read_only: false, .. } if !name.is_empty() => Some(name),
            Mount::Bind { source, read_only: false, .. } => {
                Some(source.components().collect::<PathBuf>().display().to_string())
            }
            _ => None,
        };
        mounts.filter_map(source).collect()
    }
}

/// The entry point and its arguments.
fn command_line<'a>(spec: &'a ContainerSpec, image: &'a ImageConfig) -> [&'a [String]; 2] {
    match (spec.command.is_empty(), spec.args.is_empty()) {
        (false, _) => [&spec.command, &spec.args],
        (true, false) => [&image.entrypoint, &spec.args],
        (true, true) => [&image.entrypoint, &image.cmd],
    }
}

/// An entry point usually ends by executing its arguments, so they count with and without it.
fn is_same_program(new: [&[String]; 2], server: [&[String]; 2]) -> bool {
    let forms = [words(&server.concat()), words(server[1])];
    let is_server = |line: Vec<String>| !line.is_empty() && forms.contains(&line);
    is_server(words(&new.concat())) || new[0] == server[0] && is_server(words(new[1]))
}

/// The words of a command, without a shell around it and without the folder of its program.
fn words(command: &[String]) -> Vec<String> {
    let mut words = command.iter().flat_map(|it| it.split_whitespace());
    let mut names = words.by_ref().filter_map(|it| it.rsplit('/').next());
    let program = names.find(|it| !matches!(*it, "sh" | "bash" | "-c" | "exec"));
    program.into_iter().chain(words).map(str::to_owned).collect()
}
