//! Dry run of a deploy: prints the planned changes with their reasons, each volume's node, and the
//! summary that a deploy prints too.

use swarm_client::Consistency::Linearizable;
use swarm_client::{Client, TaskFilter};
use swarm_types::object::deployment::{DeployAction, PlannedObject};
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::{Service, Task};

use super::plan::Plan;
use super::volumes;
use crate::flags::downgrade;
use crate::flags::show_values::ShowValues;
use crate::output::{Exit, Printer};
use crate::view::differences::service_differences;
use crate::view::task_table;

/// Maximum number of tasks named in one line.
const MAX_NAMES: usize = 20;
/// Exit code of a dry run that found changes.
const CHANGES: u8 = 2;

/// The end of a command with `--dry-run`.
pub(crate) fn dry_run_result(is_change: bool) -> anyhow::Result<()> {
    if is_change { Err(Exit { code: CHANGES, why: String::new() }.into()) } else { Ok(()) }
}

/// Prints what a deploy would do. Returns whether it would change anything. `builds` names the services
/// whose images the deploy would build first.
pub(crate) async fn preview(
    stack: &StackSpec,
    options: &DeployOptions,
    builds: &[&str],
    values: ShowValues,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<bool> {
    let plan = Plan::of(stack, options, client).await?;
    print_preview(&stack.name, &plan, builds, values, client, out).await?;
    downgrade::conclude(&plan.outcome.objects, Ok(()))?;
    Ok(plan.is_change())
}

/// Prints a plan with the reasons for its changes.
pub(super) async fn print_preview(
    stack: &str,
    plan: &Plan,
    builds: &[&str],
    values: ShowValues,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    out.event(plan.event(stack, builds, values));
    let Plan { outcome, present, .. } = plan;
    out.warn_once(&outcome.warnings);
    let filter =
        TaskFilter { services: present.iter().map(|it| it.id).collect(), ..TaskFilter::default() };
    let tasks = if present.is_empty() {
        Vec::new()
    } else {
        client.tasks(&filter, Linearizable).await?.value
    };
    for object in &outcome.objects {
        let kind = &object.kind;
        let name = &object.name;
        let Some(spec) = &object.spec else {
            let verb = match object.action {
                DeployAction::Create => "created",
                DeployAction::Remove => "removed",
                _ => "updated",
            };
            out.line(format_args!("{kind} {name}: {verb}"))?;
            continue;
        };
        let preview = ServicePreview::of(object, spec, present, &tasks);
        if object.starts && !preview.is_change() {
            out.line(format_args!("service {name}: started"))?;
            continue;
        }
        lines(&preview, values).iter().try_for_each(|line| out.line(line))?;
    }
    let specs: Vec<_> = outcome.objects.iter().filter_map(|it| it.spec.as_ref()).collect();
    volumes::locations(&specs, client).await?.iter().try_for_each(|line| out.line(line))?;
    let jobs = outcome.objects.iter().filter(|it| it.runs_job).map(|it| it.name.as_str());
    let jobs = Vec::from_iter(jobs).join(", ");
    if !jobs.is_empty() {
        out.line(format_args!("migrations and jobs that would run: {jobs}"))?;
    }
    let is_sidecar =
        |it: &PlannedObject| it.spec.as_ref().is_some_and(|spec| spec.task.primary().is_some());
    for (of_sidecars, title) in [
        (false, "unfinished or unhealthy services that the release would wait for"),
        (true, "sidecars that the release would wait for"),
    ] {
        let awaited = outcome.objects.iter().filter(|it| it.action == DeployAction::Await);
        let awaited = awaited.filter(|it| is_sidecar(it) == of_sidecars);
        let awaited = Vec::from_iter(awaited.map(|it| it.name.as_str())).join(", ");
        if !awaited.is_empty() {
            out.line(format_args!("{title}: {awaited}"))?;
        }
    }
    outcome.blocked_by.iter().for_each(|it| out.warn(format_args!("The deploy would wait: {it}")));
    out.line("")?;
    let summary = plan.summary(stack, builds, values, client).await?;
    summary.iter().try_for_each(|line| out.line(line))?;
    Ok(())
}

/// The effects of a deploy on a service.
#[derive(Clone)]
struct ServicePreview {
    /// The service as it is; `None` if the deploy creates it.
    present: Option<Service>,
    /// Its spec after the deploy.
    spec: ServiceSpec,
    /// Tasks that will be replaced.
    replaced: Vec<Task>,
    /// Tasks that stay.
    remaining: Vec<Task>,
}

impl ServicePreview {
    fn of(
        object: &PlannedObject,
        spec: &ServiceSpec,
        services: &[Service],
        tasks: &[Task],
    ) -> Self {
        let present = services.iter().find(|it| it.spec.annotations.name == object.name).cloned();
        let own = tasks.iter().filter(|it| it.service() == present.as_ref().map(|it| it.id));
        let (replaced, remaining) = own
            .filter(|it| it.wanted())
            .cloned()
            .partition(|it| object.replaced_tasks.contains(&it.id));
        Self { present, spec: spec.clone(), replaced, remaining }
    }

    fn is_change(&self) -> bool {
        !self.replaced.is_empty() || self.present.as_ref().is_none_or(|it| it.spec != self.spec)
    }
}

/// The fate of a service and of its tasks, and the reasons.
fn lines(preview: &ServicePreview, values: ShowValues) -> Vec<String> {
    let name = &preview.spec.annotations.name;
    let Some(present) = &preview.present else {
        let tasks = match preview.spec.mode {
            ServiceMode::Replicated { replicas } => format!("{replicas} new"),
            ServiceMode::ReplicatedJob { total_completions, .. } => {
                format!("{total_completions} new")
            }
            ServiceMode::Global | ServiceMode::GlobalJob => "one new on each node".to_owned(),
        };
        let routes = preview.spec.routes().into_iter();
        let routes = routes.map(|route| format!("  route: https://{}", route.address()));
        let head = [format!("service {name}: created"), format!("  tasks: {tasks}")];
        return head.into_iter().chain(routes).collect();
    };
    if !preview.is_change() {
        return [format!("service {name}: untouched")]
            .into_iter()
            .chain(tasks("untouched", &preview.remaining))
            .collect();
    }
    let why = service_differences(&present.spec, &preview.spec);
    let mut lines = vec![format!("service {name}: updated")];
    lines.extend(why.iter().map(|it| format!("  {}", values.line(it))));
    lines.extend(tasks("replaced", &preview.replaced));
    lines.extend(tasks("updated in place", &preview.remaining));
    if let (ServiceMode::Replicated { replicas: old }, ServiceMode::Replicated { replicas: new }) =
        (present.spec.mode, preview.spec.mode)
    {
        lines.extend((new > old).then(|| format!("  tasks: {} new", new - old)));
        lines.extend((new < old).then(|| format!("  tasks: {} of these stopped", old - new)));
    }
    lines
}

/// A line with the names of the tasks; `None` without any.
fn tasks(fate: &str, tasks: &[Task]) -> Option<String> {
    let mut tasks: Vec<&Task> = tasks.iter().collect();
    tasks.sort_by_key(|task| task.slot_key());
    let mut names: Vec<String> = tasks.iter().map(|task| task_table::name(task)).collect();
    // A slot has two tasks while one replaces the other.
    names.dedup();
    let more = names.len().saturating_sub(MAX_NAMES);
    names.truncate(MAX_NAMES);
    names.extend((more > 0).then(|| format!("{more} more")));
    (!names.is_empty()).then(|| format!("  tasks {fate}: {}", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::fixture;

    #[test]
    fn each_task_is_replaced_updated_in_place_or_untouched() {
        let web = fixture::service("web", 1);
        let task = |slot| fixture::task(&web, slot, slot);
        let mut spec = web.spec.clone();
        spec.mode = ServiceMode::Replicated { replicas: 3 };
        spec.annotations.labels.insert("a".to_owned(), "b".to_owned());
        let preview = ServicePreview {
            present: Some(web.clone()),
            spec,
            replaced: vec![task(2), task(1)],
            remaining: vec![task(3)],
        };

        let expected = [
            "service web: updated",
            "  label a: added",
            "  replicas: 1 -> 3",
            "  tasks replaced: web.1, web.2",
            "  tasks updated in place: web.3",
            "  tasks: 2 new",
        ];
        let lines = |preview| lines(preview, ShowValues::default());
        assert_eq!(lines(&preview), expected);
        let same = ServicePreview { spec: web.spec.clone(), replaced: vec![], ..preview.clone() };
        assert_eq!(lines(&same), ["service web: untouched", "  tasks untouched: web.3"]);
        let new = ServicePreview { present: None, ..preview.clone() };
        assert_eq!(lines(&new), ["service web: created", "  tasks: 3 new"]);
    }
}
