//! The events of a container, whether a task or a user owns it.

use swarm_runtime::Event;
use swarm_types::Task;
use swarm_types::image::ImageRef;

use crate::task::health::HealthState;

/// Something that a caller does with a container, such as `kill` or `export`. Only admins see it.
#[must_use]
pub fn container_event(task: &Task, action: &str) -> Event {
    let image = task.spec().container().map_or("", |it| it.image.as_str());
    let image = image.parse::<ImageRef>().map_or_else(|_| image.to_owned(), |it| it.to_string());
    let event = Event::new("container", action, task.id.to_hex());
    let event = Event { attributes: task.container_labels(), ..event };
    let name = task.container_name().map_or_else(|| task.name(), str::to_owned);
    event.with("image", image).with("name", name)
}

/// A change of a container's state. Every caller that may list the container sees it.
pub(crate) fn state(task: &Task, action: &str) -> Event {
    let stack = task.template.service_annotations.stack().to_owned();
    Event { stack: Some(stack), ..container_event(task, action) }
}

/// The end of a container's process.
pub(crate) fn death(
    task: &Task,
    code: i32,
    out_of_memory: bool,
) -> impl Iterator<Item = Event> + use<> {
    let oom = out_of_memory.then(|| state(task, "oom"));
    oom.into_iter().chain([state(task, "die").with("exitCode", code)])
}

/// The event for a change of a container's health, if Docker has one.
pub(crate) fn health(task: &Task, before: Option<HealthState>, now: HealthState) -> Option<Event> {
    let action = match now {
        HealthState::Starting => return None,
        HealthState::Healthy => "health_status: healthy",
        HealthState::Unhealthy => "health_status: unhealthy",
    };
    (before != Some(now)).then(|| state(task, action))
}
