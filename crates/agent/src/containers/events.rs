//! Events of a plain container, including its network connections and volume mounts.
//!
//! The owner collects them in [`super::owner::Live`], and publishes them together with its next view.
//! So a client that reacts to an event finds the container in that state.

use swarm_proto::field;
use swarm_proto::v1::ContainerEndpoint;
use swarm_runtime::{Event, Signal};
use swarm_types::spec::mount::{Mount, MountKind, anonymous_volume};
use swarm_types::{NetworkId, Task, TaskId, Timestamp};

use super::Containers;
use super::owner::{Command, Owner};
use crate::events::{container_event, death, state};

impl Command {
    /// Builds the event that follows the command if it changes something.
    pub(super) fn event(&self) -> Option<fn(&Task) -> Event> {
        let event: fn(&Task) -> Event = match self {
            Self::Make => |task| state(task, "create"),
            Self::Pause => |task| state(task, "pause"),
            Self::Resume => |task| state(task, "unpause"),
            Self::Stop(_) => |task| container_event(task, "stop"),
            Self::Restart(_) => |task| container_event(task, "restart"),
            Self::Update(_) => |task| container_event(task, "update"),
            _ => return None,
        };
        Some(event)
    }
}

impl Containers {
    /// A container as a task without a service; `None` if there is none with this id.
    #[must_use]
    pub fn task(&self, id: TaskId) -> Option<Task> {
        let task = self.all().get(&id)?.view.borrow().container.task.clone()?;
        task.try_into().ok()
    }
}

impl Owner {
    pub(super) fn note_start(&mut self) {
        self.note_networks("connect", &[]);
        for mount in self.volumes() {
            let event = self.volume_event("mount", &mount).with("destination", &mount.target);
            self.live
                .events
                .push(event.with("read/write", !mount.read_only).with("propagation", ""));
        }
        self.live.events.push(state(&self.task, "start"));
    }

    /// Call it while the container still has its endpoints.
    pub(super) fn note_end(&mut self, code: i32, out_of_memory: bool) {
        self.note_networks("disconnect", &[]);
        for mount in self.volumes() {
            let event = self.volume_event("unmount", &mount);
            self.live.events.push(event);
        }
        let seconds = Timestamp::now().since(Timestamp(self.record.started_at_ns)).as_secs();
        let timed =
            |it: Event| if it.action == "die" { it.with("execDuration", seconds) } else { it };
        self.live.events.extend(death(&self.task, code, out_of_memory).map(timed));
    }

    /// Notes the networks that a running container has joined or left since it had `before`.
    pub(super) fn note_reconnection(&mut self, before: &[ContainerEndpoint]) {
        self.note_networks("connect", before);
        let left = self.network_events("disconnect", before, &self.live.endpoints);
        self.live.events.extend(left);
    }

    /// Publishes at once: the container may take long to end.
    pub(super) fn publish_kill(&self, signal: Signal) {
        let event = container_event(&self.task, "kill").with("signal", signal.number());
        self.parts.events().publish(event);
    }

    fn note_networks(&mut self, action: &str, except: &[ContainerEndpoint]) {
        let events = self.network_events(action, &self.live.endpoints, except);
        self.live.events.extend(events);
    }

    fn network_events(
        &self,
        action: &str,
        endpoints: &[ContainerEndpoint],
        except: &[ContainerEndpoint],
    ) -> Vec<Event> {
        let event = |it: &ContainerEndpoint| {
            // The network `bridge` has no stored id, so the event carries its name.
            let id: Option<NetworkId> = field::id(&it.network_id, "network_id").ok();
            let is_local = id.is_none_or(|id| self.parts.networks.is_local(id));
            let id = id.map_or_else(|| it.network.clone(), |id| id.to_string());
            Event::new("network", action, id)
                .with("container", self.id().to_hex())
                .with("name", &it.network)
                .with("type", if is_local { "bridge" } else { "overlay" })
        };
        let is_meant =
            |it: &&ContainerEndpoint| except.iter().all(|other| other.network != it.network);
        endpoints.iter().filter(is_meant).map(event).collect()
    }

    fn volumes(&self) -> Vec<Mount> {
        let mounts = self.task.spec().container().into_iter().flat_map(|it| &it.mounts);
        mounts.filter(|it| it.kind == MountKind::Volume).cloned().collect()
    }

    fn volume_event(&self, action: &str, mount: &Mount) -> Event {
        let name = match mount.source.as_str() {
            "" => anonymous_volume(self.id().as_str(), &mount.target),
            name => name.to_owned(),
        };
        Event::new("volume", action, name)
            .with("container", self.id().to_hex())
            .with("driver", "local")
    }
}
