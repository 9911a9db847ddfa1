//! Dry runs of `swarm up` while some images are not built yet.

use swarm_client::{Client, WriteMode};
use swarm_compose::{Build, Stack, StackService};
use swarm_types::IdSource;
use swarm_types::provenance::BUILD_LABEL;
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::spec::task::TaskRuntime;

use super::Up;
use crate::cmd::stack;
use crate::output::Printer;

/// Stands for the digest of an image that is not built yet.
const NEW_BUILD: &str = "(new build)";

/// Fails if the managers would refuse the stack whatever its images are, so that a missing grant costs no
/// build. Looks up no image, and prints nothing.
pub(super) async fn check_before_build(
    stack: &Stack,
    options: &DeployOptions,
    args: &Up,
    client: &Client,
) -> anyhow::Result<()> {
    let rows = client.stack_services(&stack.name).await?;
    let mut stack = stack.clone().into_spec(&mut IdSource::system());
    stack.services.iter_mut().for_each(|it| it.tag_lookup = None);
    // A deployer may leave a service with host access as it is, and an image without its digest would
    // count as a change.
    for spec in stack.services.iter_mut().filter(|it| !it.keeps_image).map(|it| &mut it.spec) {
        let mut present = rows.iter().map(|row| &row.service.spec);
        let own = present.find(|it| it.annotations.name == spec.annotations.name);
        if let Some(own) = own.filter(|it| it.has_pinned_image_of(spec)) {
            spec.take_image(own);
        }
    }
    client.deploy_stack(&args.complete(stack)?, options, WriteMode::DryRun).await?;
    Ok(())
}

/// `swarm up --dry-run`. The services with an image of `builds` count as changed.
pub(super) async fn dry_run(
    mut stack: Stack,
    builds: &[Build],
    options: &DeployOptions,
    args: &Up,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let is_unbuilt = |it: &StackService| builds.iter().any(|build| build.image == it.spec.image());
    for service in stack.services.iter_mut().filter(|it| is_unbuilt(it)) {
        if let TaskRuntime::Container(container) = &mut service.spec.task.runtime {
            container.labels.insert(BUILD_LABEL.to_owned(), NEW_BUILD.to_owned());
        }
    }
    let whole = stack.clone().into_spec(&mut IdSource::system());
    stack.services.retain(|it| !is_unbuilt(it));
    let prepared = stack::prepare(stack, &args.images, client, out).await?;
    let stack = args.complete(with_unbuilt(prepared, whole))?;
    let builds = Vec::from_iter(builds.iter().map(|it| it.service.as_str()));
    let is_change = stack::preview(&stack, options, &builds, args.plan.values, client, out).await?;
    stack::dry_run_result(is_change)
}

/// Adds the services of `whole` that `prepared` lacks. The two requests have different ids for their
/// networks, and those of `whole` stay.
fn with_unbuilt(prepared: StackSpec, whole: StackSpec) -> StackSpec {
    let StackSpec { mut services, networks, .. } = whole;
    for service in &mut services {
        let name = &service.spec.annotations.name;
        if let Some(resolved) =
            prepared.services.iter().find(|it| it.spec.annotations.name == *name)
        {
            let networks = std::mem::take(&mut service.spec.task.networks);
            service.clone_from(resolved);
            service.spec.task.networks = networks;
        }
    }
    StackSpec { services, networks, ..prepared }
}

/// `swarm up --dry-run` on a node without a swarm, where no manager can be asked.
pub(super) fn dry_run_without_swarm(
    stack: &Stack,
    builds: &[Build],
    out: &mut Printer,
) -> anyhow::Result<()> {
    let names = Vec::from_iter(stack.services.iter().map(|it| it.spec.annotations.name.as_str()));
    let built = Vec::from_iter(builds.iter().map(|it| it.service.as_str()));
    out.event(stack::first_plan(&stack.name, &names, &built));
    let services = names.iter().map(|name| format!("service {name}"));
    let effects = vec![
        ("builds", builds.iter().map(|it| it.service.clone()).collect()),
        ("creates", services.collect()),
    ];
    let lines = stack::summary(&stack.name, "a new cluster (this host)", effects);
    lines.iter().try_for_each(|line| out.line(line))?;
    stack::dry_run_result(true)
}
