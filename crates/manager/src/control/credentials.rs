//! Credentials for registries. They are stored with a service, and only sent to the nodes that pull
//! its image.

use swarm_proto::v1;
use swarm_types::image::ImageRef;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::TaskRuntime;

/// A service without its credentials.
pub(super) fn without(mut service: v1::Service) -> v1::Service {
    let previous = service.previous.as_mut().and_then(|previous| previous.spec.as_mut());
    for spec in service.spec.iter_mut().chain(previous) {
        blank(spec.task.as_mut());
    }
    service
}

/// The templates of a list of tasks without their credentials.
pub(super) fn without_in(mut templates: Vec<v1::Template>) -> Vec<v1::Template> {
    templates.iter_mut().for_each(|template| blank(template.spec.as_mut()));
    templates
}

/// A task without its credentials.
pub(super) fn without_of(mut task: v1::Task) -> v1::Task {
    if let Some(v1::task::Template::Own(template)) = &mut task.template {
        blank(template.spec.as_mut());
    }
    task
}

/// True if the spec has credentials.
pub(super) fn are_stored(spec: &ServiceSpec) -> bool {
    spec.task.container().is_some_and(|it| !it.pull.registry_auth.expose().is_empty())
}

/// Adds the stored credentials to an update without credentials. Credentials are never reused for
/// an image from another registry.
pub(super) fn carry_over(stored: &ServiceSpec, mut update: ServiceSpec) -> ServiceSpec {
    if let TaskRuntime::Container(new) = &mut update.task.runtime
        && new.pull.registry_auth.expose().is_empty()
        && let Some(old) = stored.task.container()
        && registry(&new.image).is_some_and(|new| Some(new) == registry(&old.image))
    {
        new.pull.clone_from(&old.pull);
    }
    update
}

fn registry(image: &str) -> Option<String> {
    image.parse().ok().map(|image: ImageRef| image.domain().to_owned())
}

fn blank(task: Option<&mut v1::TaskSpec>) {
    let runtime = task.and_then(|task| task.runtime.as_mut()?.runtime.as_mut());
    if let Some(v1::task_runtime::Runtime::Container(container)) = runtime
        && let Some(pull) = &mut container.pull
    {
        pull.registry_auth = Some(v1::Sensitive::default());
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::Sensitive;

    use super::*;

    #[test]
    fn a_login_stays_with_its_registry() {
        let spec = |image: &str, auth: &str| {
            let mut spec = ServiceSpec::default();
            if let TaskRuntime::Container(container) = &mut spec.task.runtime {
                image.clone_into(&mut container.image);
                container.pull.registry_auth = Sensitive::new(auth.into());
            }
            spec
        };
        let stored = spec("r.example/web:1", "login");
        for (image, auth, expected) in [
            ("r.example/web:2", "", "login"),
            ("r.example/other/web:1", "", "login"),
            ("r.example/web:2", "new", "new"),
            ("other.example/web:1", "", ""),
            ("r.example:5000/web:1", "", ""),
            ("web:1", "", ""),
        ] {
            let carry_over = carry_over(&stored, spec(image, auth));
            let auth = &carry_over.task.container().unwrap().pull.registry_auth;
            assert_eq!(auth.expose(), expected.as_bytes(), "{image}");
        }
    }
}
