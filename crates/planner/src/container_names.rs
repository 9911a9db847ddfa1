//! Keeps a `container_name` with one service, so that commands find one container by it.

use swarm_types::spec::service::ServiceSpec;

/// Checks the `container_name` of a new spec against the specs of all `services`. `old` is the present spec;
/// `None` for a new service.
///
/// # Errors
///
/// A message for the user if another service has the name. A name that `old` also has is no error: a
/// rollback can give two services the same name, and both must stay changeable.
pub fn check_container_name<'a>(
    mut services: impl Iterator<Item = &'a ServiceSpec>,
    old: Option<&ServiceSpec>,
    new: &ServiceSpec,
) -> Result<(), String> {
    let added = container_name(new).filter(|it| old.and_then(container_name) != Some(*it));
    let Some(name) = added else { return Ok(()) };
    let holder = services
        .find(|it| it.annotations.name != new.annotations.name && container_name(it) == Some(name));
    let Some(holder) = holder else { return Ok(()) };
    Err(format!(
        "the container name {name} is in use by service {}: choose another container_name, or \
         remove that service",
        holder.annotations.name
    ))
}

fn container_name(spec: &ServiceSpec) -> Option<&str> {
    spec.task.container()?.container_name()
}

#[cfg(test)]
mod tests {
    use swarm_types::compose_labels::CONTAINER_NAME;
    use swarm_types::spec::task::TaskRuntime;

    use super::*;

    fn spec(service: &str, container: &str) -> ServiceSpec {
        let mut spec = ServiceSpec::default();
        service.clone_into(&mut spec.annotations.name);
        if let TaskRuntime::Container(it) = &mut spec.task.runtime {
            it.labels.insert(CONTAINER_NAME.to_owned(), container.to_owned());
        }
        spec
    }

    #[test]
    fn only_a_newly_taken_name_of_another_service_is_refused() {
        let services = [spec("shop_db", "db"), spec("mail_db", "post")];
        for (old, new, is_refused) in [
            (None, spec("blog_db", "db"), true),
            (Some(spec("mail_db", "post")), spec("mail_db", "db"), true),
            (Some(spec("blog_db", "db")), spec("blog_db", "db"), false),
            (None, spec("blog_db", "free"), false),
            (None, spec("shop_db", "db"), false),
        ] {
            let error = check_container_name(services.iter(), old.as_ref(), &new).err();

            let names_holder = error.map(|it| it.contains("in use by service shop_db"));
            assert_eq!(names_holder, is_refused.then_some(true), "{new:?}");
        }
    }
}
