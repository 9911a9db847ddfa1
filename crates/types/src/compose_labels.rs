//! Labels of containers that give a service what Docker Compose gives its containers.
//!
//! They count only in the spec of a service, never in an image.
//!
//! Swarm never sets `com.docker.compose.config-hash`. Docker Compose selects its containers by that label, so
//! `docker compose down` does not see tasks.

use crate::names::is_compose_name;
use crate::spec::container::ContainerSpec;
use crate::spec::service::ServiceSpec;

/// The name of the stack.
pub const PROJECT: &str = "com.docker.compose.project";
/// The key of the service in its file.
pub const SERVICE: &str = "com.docker.compose.service";
/// `False`, except for the containers of `docker compose run`.
pub const ONE_OFF: &str = "com.docker.compose.oneoff";
/// The slot of a task; 1 in a global service.
pub const CONTAINER_NUMBER: &str = "com.docker.compose.container-number";
/// A further name by which commands find the container of the service.
pub const CONTAINER_NAME: &str = "swarm.container-name";
/// With the value `false`, `{{ }}` in the values of variables is text. The default is `true`.
pub const ENV_TEMPLATES: &str = "swarm.env.templates";

/// Characters of the short id of a container.
const SHORT_ID_LEN: usize = 12;

/// Whether [`CONTAINER_NAME`] may have this value. A name wins over the start of an id, so it must not
/// look like the id of another container.
#[must_use]
pub fn is_container_name(name: &str) -> bool {
    let is_id = name.len() >= SHORT_ID_LEN && name.chars().all(|it| it.is_ascii_hexdigit());
    is_compose_name(name) && !is_id
}

impl ServiceSpec {
    /// The value of [`CONTAINER_NAME`] in its containers.
    #[must_use]
    pub fn container_name(&self) -> Option<&str> {
        self.task.container()?.container_name()
    }
}

impl ContainerSpec {
    /// The value of [`CONTAINER_NAME`].
    #[must_use]
    pub fn container_name(&self) -> Option<&str> {
        self.container_name.as_deref()
    }

    /// Whether nodes fill in the placeholders in the values of variables. See [`ENV_TEMPLATES`].
    #[must_use]
    pub fn has_env_templates(&self) -> bool {
        !self.literal_env
    }
}
