//! Guesses whether anybody would notice that a service stops.
//!
//! Many files have no `depends_on`, so the image and the settings of the other services count too. A wrong
//! guess costs only a question, so an unknown image counts as a server.

use swarm_types::Service;
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::spec::service::ServiceSpec;

/// Whether others depend on the service with this name, or reach it. `stack` has the stack's current services.
pub(super) fn has_clients(name: &str, stack: &[Service]) -> bool {
    let (own, others): (Vec<&ServiceSpec>, Vec<&ServiceSpec>) =
        stack.iter().map(|service| &service.spec).partition(|spec| spec.annotations.name == name);
    // A conversion may stop a service of another stack.
    let Some(spec) = own.first() else { return true };
    is_public(spec) || others.iter().any(|other| uses(other, spec)) || is_server(spec, &others)
}

fn is_public(spec: &ServiceSpec) -> bool {
    !spec.endpoint.ports.is_empty() || spec.is_routed()
}

/// Whether `client` declares a dependency on `server`, or names it in a variable or an argument.
fn uses(client: &ServiceSpec, server: &ServiceSpec) -> bool {
    let name = server.annotations.name.as_str();
    if client.depends_on.iter().any(|dependency| dependency.service == name) {
        return true;
    }
    // A sidecar stops with its primary.
    if client.task.primary() == Some(name) && is_public(client) {
        return true;
    }
    let Some(container) = client.task.container() else { return false };
    let mut hosts = vec![name];
    hosts.extend(name.strip_prefix(&format!("{}_", server.annotations.stack())));
    hosts.extend(
        server.task.networks.iter().flat_map(|network| &network.aliases).map(String::as_str),
    );
    let values = container.env.iter().filter_map(|variable| Some(variable.split_once('=')?.1));
    let arguments = container.command.iter().chain(&container.args).map(String::as_str);
    let is_separator = |letter: char| !letter.is_alphanumeric() && !"_-.".contains(letter);
    let mut words = values.chain(arguments).flat_map(|text| text.split(is_separator));
    words.any(|word| hosts.contains(&word.trim_start_matches("tasks.")))
}

/// Whether the service probably listens on a port. Its clients may have its name in a file or in their code.
fn is_server(spec: &ServiceSpec, others: &[&ServiceSpec]) -> bool {
    let Some(own) = image(spec) else { return true };
    if own.is_database() {
        return true;
    }
    if own.ports.is_empty() {
        return false;
    }
    // A worker often runs the application's image, and inherits an `EXPOSE` that it doesn't use.
    let is_application = |other: &&ServiceSpec| {
        image(other).is_some_and(|image| image.ports == own.ports)
            && (is_public(other) || has_command(spec))
    };
    !others.iter().any(is_application)
}

fn image(spec: &ServiceSpec) -> Option<&ImageMetadata> {
    spec.task.container()?.image_metadata()
}

fn has_command(spec: &ServiceSpec) -> bool {
    spec.task
        .container()
        .is_some_and(|container| !container.command.is_empty() || !container.args.is_empty())
}

#[cfg(test)]
mod tests {
    use swarm_types::image_metadata::InspectedImage;
    use swarm_types::spec::container::ContainerSpec;
    use swarm_types::spec::service::{Dependency, DependencyCondition};
    use swarm_types::spec::task::TaskRuntime;

    use super::*;
    use crate::view::fixture;

    fn container(service: &mut Service) -> &mut ContainerSpec {
        let TaskRuntime::Container(container) = &mut service.spec.task.runtime else { panic!() };
        container
    }

    fn exposing(name: &str, ports: &[u16]) -> Service {
        let mut service = fixture::service(name, 1);
        let metadata = ImageMetadata { ports: ports.to_vec(), ..ImageMetadata::default() };
        let reference = service.spec.image().to_owned();
        container(&mut service).inspected.0 = Some(InspectedImage { reference, metadata });
        service
    }

    #[test]
    fn only_a_service_that_others_use_or_reach_has_clients() {
        for (case, ports, variable, expected) in [
            ("a worker", &[][..], "A=b", false),
            ("a worker with the application's image", &[8000], "A=b", false),
            ("a similar word", &[], "store=/srv/store.log", false),
            ("named in a URL", &[], "URL=http://ann@store:81/a", true),
            ("a database that nothing names", &[5432], "A=b", true),
            ("another server", &[9000], "A=b", true),
        ] {
            let mut web = exposing("web", &[8000]);
            web.spec.endpoint.ports = fixture::host_ports();
            container(&mut web).env = vec![variable.to_owned()];
            let stack = [web, exposing("store", ports)];

            assert_eq!(has_clients("store", &stack), expected, "{case}");
            assert!(has_clients("web", &stack), "{case}");
        }
    }

    #[test]
    fn dependency_and_unknown_image_have_clients() {
        let mut web = fixture::service("web", 1);
        let condition = DependencyCondition::default();
        web.spec.depends_on =
            vec![Dependency { service: "store".to_owned(), condition, restart: false }];
        let stack = [web, exposing("store", &[])];

        assert!(has_clients("store", &stack) && has_clients("web", &stack));
    }
}
