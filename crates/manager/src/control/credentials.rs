//! Credentials for registries. They are stored with a service, and only sent to the nodes that pull
//! its image.

use swarm_proto::v1;
use swarm_types::Service;

/// A service without its credentials, and with only the revisions that Docker's views need.
pub(super) fn without(service: &Service) -> v1::Service {
    let mut service = service.clone();
    service.trim_revisions(0);
    without_in_revisions(&service)
}

/// A service with all its revisions, without their credentials.
pub(super) fn without_in_revisions(service: &Service) -> v1::Service {
    let mut service = v1::Service::from(service);
    let earlier = service.revisions.iter_mut().filter_map(|it| it.spec.as_mut());
    for spec in service.spec.iter_mut().chain(earlier) {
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

/// A spec without its credentials.
pub(super) fn without_in_spec(mut spec: v1::ServiceSpec) -> v1::ServiceSpec {
    blank(spec.task.as_mut());
    spec
}

fn blank(task: Option<&mut v1::TaskSpec>) {
    let runtime = task.and_then(|task| task.runtime.as_mut()?.runtime.as_mut());
    if let Some(v1::task_runtime::Runtime::Container(container)) = runtime
        && let Some(pull) = &mut container.pull
    {
        pull.registry_auth = Some(v1::Sensitive::default());
    }
}
