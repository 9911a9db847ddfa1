//! Fills in the placeholders of a new spec with sample values. So an invalid placeholder fails
//! here, and not on the node of each task.

use swarm_template::{Budget, Placeholders, Template};
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::mount::MountKind;
use swarm_types::spec::service::ServiceSpec;

use super::refusal::{InvalidRequest, TemplateFault};

/// The work of all templates in one request.
const MAX_WORK: usize = 4 * Budget::SPEC.work;
/// Bytes of a name in DNS.
const MAX_HOSTNAME: usize = 253;

/// Expands the templates of all `specs`, which share one budget.
///
/// # Errors
///
/// Names the first field that has an invalid placeholder, or at which the budget ends.
pub(super) fn check<'s>(
    specs: impl Iterator<Item = &'s ServiceSpec>,
) -> Result<(), InvalidRequest> {
    let mut request_work_left = MAX_WORK;
    for spec in specs {
        // A spec gets its own limit, or what the earlier specs have left if that is less.
        let granted = Budget { work: request_work_left.min(Budget::SPEC.work), ..Budget::SPEC };
        let name = &spec.annotations.name;
        let unused = expand(spec, granted)
            .map_err(|fault| InvalidRequest::Template { service: name.to_owned(), fault })?;
        request_work_left -= granted.work - unused.work;
    }
    Ok(())
}

/// Expands one spec's templates, and checks the length of its hostname. Returns what is left of the budget.
fn expand(spec: &ServiceSpec, budget: Budget) -> Result<Budget, TemplateFault> {
    let Some(container) = spec.task.container() else { return Ok(budget) };
    // A hostname needs its length checked, even if it has no placeholder.
    let needs_check =
        !container.hostname.is_empty() || texts(container).any(|(_, _, text)| text.contains("{{"));
    if !needs_check {
        return Ok(budget);
    }
    let values = samples(spec);
    let expander = values.expander(budget);
    for (field, key, text) in texts(container) {
        let Err(mut why) = expander.fill(text) else { continue };
        // A syntax error quotes the text, which may be a password that happens to contain `{{`.
        if field != "Hostname" && Template::parse(text).is_err() {
            "`{{` begins a placeholder, and this one is not valid".clone_into(&mut why);
        }
        return Err(TemplateFault::Unfilled { field: format!("{field}{key}"), why });
    }
    // Managers expand these names for each task, within a smaller budget.
    for mount in container.mounts.iter().filter(|it| it.kind == MountKind::Volume) {
        values
            .fill(&mount.source)
            .map_err(|why| TemplateFault::Unfilled { field: "Mounts".to_owned(), why })?;
    }
    let hostname = values
        .fill(&container.hostname)
        .map_err(|why| TemplateFault::Unfilled { field: "Hostname".to_owned(), why })?;
    match hostname.len() {
        0..=MAX_HOSTNAME => Ok(expander.remaining()),
        bytes => Err(TemplateFault::LongHostname { bytes, limit: MAX_HOSTNAME }),
    }
}

fn samples(spec: &ServiceSpec) -> Placeholders {
    // Ids have 25 characters. The sample needs the real length, because a template may cut the text.
    let id = "x".repeat(25);
    Placeholders {
        service_id: id.clone(),
        service_name: spec.annotations.name.clone(),
        service_labels: spec.annotations.labels.clone(),
        node_id: id.clone(),
        node_hostname: "node".to_owned(),
        node_os: "linux".to_owned(),
        node_architecture: "x86_64".to_owned(),
        task_name: format!("{}.1.{id}", spec.annotations.name),
        task_id: id,
        task_slot: "1".to_owned(),
    }
}

/// The texts in which nodes fill in placeholders, as `(field, key, text)`. Only variables have a key.
fn texts(spec: &ContainerSpec) -> impl Iterator<Item = (&'static str, &str, &str)> {
    let variables = if spec.has_env_templates() { spec.env.as_slice() } else { &[] };
    let pairs = variables.iter().filter_map(|variable| variable.split_once('='));
    let env = pairs.map(|(key, value)| ("Env ", key, value));
    let mounts = spec.mounts.iter().flat_map(|mount| {
        let labels = mount.volume.iter().flat_map(|volume| volume.labels.values());
        let driver = mount.volume.as_ref().and_then(|volume| volume.driver.as_ref());
        let driver_options = driver.into_iter().flat_map(|driver| driver.options.values());
        let places = [&mount.source, &mount.target].into_iter();
        places.chain(labels).chain(driver_options).map(|text| ("Mounts", "", text.as_str()))
    });
    std::iter::once(("Hostname", "", spec.hostname.as_str())).chain(env).chain(mounts)
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::Driver;
    use swarm_types::spec::mount::{Mount, VolumeOptions};
    use swarm_types::spec::task::TaskRuntime;

    use super::*;

    fn refusal(change: impl Fn(&mut ContainerSpec)) -> Option<String> {
        let mut spec = ServiceSpec::default();
        spec.annotations.labels = [("tier".to_owned(), "db".to_owned())].into();
        if let TaskRuntime::Container(container) = &mut spec.task.runtime {
            change(container);
        }
        check([&spec].into_iter()).err().map(|refusal| refusal.to_string())
    }

    fn mount(text: &str, place: fn(&mut Mount, String)) -> Vec<Mount> {
        let mut mount = Mount::default();
        place(&mut mount, text.to_owned());
        vec![mount]
    }

    /// The result for each of these fields with the content `text`.
    fn each(text: &str) -> Vec<(&'static str, Option<String>)> {
        let label = |mount: &mut Mount, text| {
            let labels = [("a".to_owned(), text)].into();
            mount.volume = Some(VolumeOptions { labels, ..VolumeOptions::default() });
        };
        let option = |mount: &mut Mount, text| {
            let options = [("a".to_owned(), text)].into();
            let driver = Some(Driver { options, ..Driver::default() });
            mount.volume = Some(VolumeOptions { driver, ..VolumeOptions::default() });
        };
        vec![
            ("Hostname", refusal(|it| it.hostname = text.to_owned())),
            ("Env A", refusal(|it| it.env = vec![format!("A={text}")])),
            ("Mounts", refusal(|it| it.mounts = mount(text, |mount, it| mount.source = it))),
            ("Mounts", refusal(|it| it.mounts = mount(text, |mount, it| mount.target = it))),
            ("Mounts", refusal(|it| it.mounts = mount(text, label))),
            ("Mounts", refusal(|it| it.mounts = mount(text, option))),
        ]
    }

    #[test]
    fn invalid_placeholder_is_refused_with_its_field() {
        for (field, refused) in each("{{.Nope}}") {
            let text = refused.unwrap_or_else(|| panic!("{field} is taken"));
            let name = format!("TaskTemplate.ContainerSpec.{field}");
            assert!(text.contains(&name) && text.contains("field Nope"), "{text}");
        }
    }

    #[test]
    fn password_that_is_no_template_is_not_quoted() {
        for (field, refused) in each("a{{$hunter2}}") {
            let text = refused.unwrap_or_else(|| panic!("{field} is taken"));
            assert!(text.contains(field), "{text}");
            // Viewers see the host name too.
            assert_eq!(text.contains("hunter2"), field == "Hostname", "{text}");
        }
    }

    #[test]
    fn valid_placeholders_are_accepted() {
        let all = "{{.Service.ID}}{{.Service.Name}}{{index .Service.Labels \"tier\"}}\
                   {{.Node.ID}}{{.Node.Hostname}}{{.Node.Platform.OS}}\
                   {{.Node.Platform.Architecture}}{{.Task.Name}}{{.Task.Slot}}\
                   {{slice .Task.ID 0 12}}{{.Service.Labels.tier}}";
        for text in [all, "plain", ""] {
            assert!(each(text).into_iter().all(|(_, refused)| refused.is_none()), "{text}");
        }
    }

    #[test]
    fn keys_arguments_and_labels_are_no_templates() {
        assert!(refusal(|it| it.env = vec!["{{.Nope}}=x".to_owned()]).is_none());
        assert!(refusal(|it| it.args = vec!["{{.Nope}}".to_owned()]).is_none());
    }

    #[test]
    fn label_makes_the_values_of_variables_text() {
        let refused = refusal(|it| {
            it.env = vec!["A={{ nope".to_owned()];
            it.literal_env = true;
        });
        assert!(refused.is_none(), "{refused:?}");
    }
}
