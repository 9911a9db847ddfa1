//! `swarm up [--build] [--rehearse] [--file FILE] [--project-name NAME] [--profile NAME] [--dry-run | --detach | --timeout DURATION] [SERVICE...]`
//!
//! Deploys the compose file of a folder, after it built its images if asked to. Waits until all services run or, for jobs, have completed.
//! Then prints their addresses. Creates a swarm if the node belongs to none.

mod bake;
mod build;
mod compose_flags;
mod definition;
mod dockerfile;
mod grants;
mod images;
mod on_node;
mod plan;
mod select;
mod targets;
mod travel;

use std::net::{IpAddr, SocketAddr};

use anyhow::Context;
use swarm_client::Consistency::Linearizable;
use swarm_client::{Client, LocalState, TaskFilter};
use swarm_compose::Stack;
use swarm_types::Node;
use swarm_types::fork::ForkRequest;
use swarm_types::object::folder::FolderUse;
use swarm_types::object::volume::{COMPOSE_RULES, RULES_LABEL};
use swarm_types::spec::service::{PortConfig, Protocol, PublishMode};
use swarm_types::spec::stack::{DeployOptions, StackSpec};

use self::compose_flags::Pull;
use super::service::wait::Wait;
use super::stack::files::{self, ProjectArgs};
use super::stack::provenance::Message;
use super::stack::{self, ForkArgs, ForkRouteArgs, Images, OnFailure, PlanArgs, RehearsalArgs};
use crate::flags::downgrade::Downgrade;
use crate::flags::port_conflict::PortConflict;
use crate::output::{Event, Printer};

/// Ports on which containers usually serve web pages.
const HTTP: [u16; 9] = [80, 3000, 4200, 5000, 8000, 8080, 8081, 8888, 9090];
/// The same with TLS.
const HTTPS: [u16; 2] = [443, 8443];
const RESOLVE_IMAGE_HELP: &str = "Look up the digests of images as `swarm stack deploy` does: always, \
     changed (only for changed images) or never [default: as Compose does, see --pull]";

#[derive(clap::Args, Debug)]
// In Compose, `-V` renews anonymous volumes. Here it would print the version and exit with 0.
#[command(disable_version_flag = true, mut_arg("timeout", super::waiting::needs_unit))]
#[command(mut_arg("resolve_image", |arg| arg.help(RESOLVE_IMAGE_HELP)))]
#[command(after_help = "Examples:
  swarm up --build
  swarm up --pull --rehearse
  swarm up --project-name staging --env-file staging.env
  swarm up --project-name rescue --data-from shop --at 14:05 db
  swarm up --dry-run web
  swarm up --format json > deploy.jsonl
  swarm up --project-name shop --prune")]
pub(crate) struct Up {
    #[command(flatten)]
    project: ProjectArgs,
    /// Also deploy the services of this profile; may be repeated [default: COMPOSE_PROFILES]
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
    #[command(flatten)]
    builds: images::BuildArgs,
    #[command(flatten)]
    message: Message,
    /// Remove services that are no longer in the files
    #[arg(long, visible_alias = "remove-orphans")]
    prune: bool,
    /// Move a service to another node, and leave its host folders and devices behind; may be repeated
    #[arg(long, value_name = "SERVICE=NODE", value_parser = parse_move)]
    move_without_data: Vec<(String, String)>,
    /// Leave out what Swarm does not support, with a warning for each part
    #[arg(long)]
    ignore_unsupported: bool,
    #[command(flatten)]
    images: Images,
    #[command(flatten)]
    port_conflict: PortConflict,
    #[command(flatten)]
    downgrade: Downgrade,
    #[command(flatten)]
    on_failure: OnFailure,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    compose: compose_flags::ComposeFlags,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    selection: select::Selection,
    #[command(flatten)]
    rehearsal: RehearsalArgs,
    #[command(flatten)]
    fork: ForkArgs,
    #[command(flatten)]
    fork_routes: ForkRouteArgs,
    /// What `fork` has chosen.
    #[arg(skip)]
    fork_request: Option<ForkRequest>,
}

pub(crate) async fn run(mut args: Up, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    args.compose.apply(&mut args.wait)?;
    args.wait.check()?;
    let (mut project, name, environment) = args.project.load()?;
    args.prune |= environment.removes_orphans()?;
    if args.ignore_unsupported {
        project.ignore_unsupported();
    }
    project.warnings.drain(..).for_each(|warning| out.warn(warning));
    // Services of other profiles may run too.
    let writable = project.writable_paths();
    let implied = project.profiles_of(&args.selection.services);
    project.choose_profiles(&[files::profiles(&args.profile, &environment), implied].concat());
    let mut builds = project.name_builds(&name);
    let declared = builds.clone();
    let mut stack = project.stack(&name, &environment)?;
    for service in &mut stack.services {
        service.spec.annotations.labels.insert(RULES_LABEL.to_owned(), COMPOSE_RULES.to_owned());
        swarm_types::labels::derive(&mut service.spec);
    }
    require_active_service(&stack)?;
    project.check(&stack)?;
    args.selection.apply(&mut stack, &mut builds, client, out).await?;
    travel::apply(&mut stack, &writable, &environment, client, out).await?;
    let specs = Vec::from_iter(stack.services.iter().map(|service| &service.spec));
    args.fork_request = args.fork.request(&name, &specs, client, out).await?;
    args.builds.is_new_fork = args.fork_request.is_some();
    if client.info().await?.state == LocalState::Inactive {
        args.rehearsal.check_without_cluster(&name, args.plan, out)?;
        if args.plan.dry_run {
            return plan::dry_run_without_swarm(&stack, &builds, out);
        }
        let created = client.init("").await.context("cannot create the cluster")?;
        out.note(format_args!("Created a cluster: this node ({}) is its manager.", created.node));
    }
    let node = client.info().await?.node;
    let here = if client.is_remote() { None } else { node };
    if client.is_remote() {
        require_constraints(&stack)?;
    }
    let client = &args.downgrade.apply(&args.port_conflict.apply(client));
    let options = DeployOptions {
        prune: args.prune,
        run_ended: true,
        is_partial: args.selection.is_partial(),
        node: here,
        ..args.on_failure.options()
    };
    images::refuse_pulls(&mut stack, &builds, args.compose.pull, client).await?;
    let builds = images::choose(&mut stack, builds, &args.builds, client, out).await?;
    if args.images.resolve_image.is_none() {
        images::request_tag_lookups(&mut stack, &builds, args.compose.pull);
    }
    // A rehearsal needs the real images, also in a dry run.
    if args.plan.dry_run && !args.rehearsal.rehearse {
        return plan::dry_run(stack, &builds, &options, &args, client, out).await;
    }
    let provenance = args.message.provenance(&environment.folder, out).await;
    // A deploy that the managers refuse should cost no build.
    if !builds.is_empty() {
        plan::check_before_build(&stack, &options, &args, client).await?;
        let no_cache = args.builds.no_cache;
        let pull = args.compose.pull == Some(Pull::Always);
        let inputs =
            build::Inputs { project: &project, host: &environment, declared, no_cache, pull };
        build::all(&mut stack, &builds, &inputs, client, out).await?;
    }
    let stack = stack::prepare(stack, &args.images, client, out).await?;
    let stack = args.complete(StackSpec { provenance, ..stack })?;
    let timeout = args.wait.timeout;
    let outcome = if args.rehearsal.rehearse {
        let submitted = stack::rehearse_and_submit(
            &stack,
            &options,
            args.rehearsal,
            args.plan,
            timeout,
            client,
            out,
        );
        let Some(outcome) = Box::pin(submitted).await? else { return Ok(()) };
        outcome
    } else {
        stack::submit(&stack, &options, args.plan, timeout, client, out).await?
    };
    stack::conclude(&stack, &outcome, args.wait, client, out).await?;
    if args.wait.detach {
        return Ok(());
    }
    print_addresses(&name, client, out).await
}

/// Refuses services that mount a node's files or devices without specifying the node.
fn require_constraints(stack: &Stack) -> anyhow::Result<()> {
    let mut users = stack.services.iter().filter_map(|it| FolderUse::of_spec(&it.spec));
    let Some(user) = users.find(|it| !it.is_placed) else { return Ok(()) };
    anyhow::bail!(
        "service {} has no node: it needs paths or devices of a host ({}), and this machine is not a node; add \
         `node.hostname==NODE` to its deploy.placement.constraints",
        user.service,
        Vec::from_iter(user.folders.iter().map(ToString::to_string)).join(", ")
    )
}

impl Up {
    /// Adds `--images-from`, `--data-from`, `--route` and `--move-without-data` to a request. A service is named as in
    /// the files, or with its stack.
    fn complete(&self, mut stack: StackSpec) -> anyhow::Result<StackSpec> {
        stack.images_from = self.builds.images_from.clone().unwrap_or_default();
        stack.data_from.clone_from(&self.fork_request);
        stack.fork_routes = self.fork_routes.request(&stack);
        for (name, node) in &self.move_without_data {
            let names = [name.clone(), format!("{}_{name}", stack.name)];
            let service =
                stack.services.iter_mut().find(|it| names.contains(&it.spec.annotations.name));
            let service = service
                .with_context(|| format!("cannot move {name}: the files have no such service"))?;
            service.move_to.clone_from(node);
        }
        Ok(stack)
    }
}

fn parse_move(text: &str) -> Result<(String, String), &'static str> {
    let parts = text.split_once('=').filter(|(_, node)| !node.is_empty());
    let (service, node) = parts.ok_or("expected SERVICE=NODE")?;
    Ok((service.to_owned(), node.to_owned()))
}

/// Prints a line for each published port of the stack.
async fn print_addresses(stack: &str, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let host: Option<IpAddr> = client.host_for_user(&client.info().await?).parse().ok();
    let nodes = client.nodes(Linearizable).await?.value;
    let mut rows = client.stack_services(stack).await?;
    rows.retain(|row| !row.service.is_turned_off());
    let services = rows.iter().map(|row| row.service.id).collect();
    let filter = TaskFilter { services, ..TaskFilter::default() };
    let tasks = client.tasks(&filter, Linearizable).await?.value;
    let width = rows.iter().map(|row| row.service.spec.annotations.name.len()).max().unwrap_or(0);
    for row in rows {
        let mut addresses = Vec::new();
        for port in row.service.endpoint.ports.iter() {
            addresses.extend(host.map(|host| address(host, port)));
        }
        let own = tasks.iter().filter(|task| task.service() == Some(row.service.id));
        for task in own.filter(|task| task.may_run()) {
            let node = nodes.iter().find(|node| Some(node.id) == task.node);
            let host = node.and_then(Node::user_addr);
            let ports = task.status.ports.iter().filter(|port| port.mode == PublishMode::Host);
            for port in ports {
                let bound = port.host_ip.filter(|it| !it.is_unspecified());
                addresses.extend(bound.or(host).map(|host| address(host, port)));
            }
        }
        let service = &row.service.spec.annotations.name;
        for address in &addresses {
            out.event(Event::Address { service, address });
            out.line(format_args!("{service:<width$}   {address}"))?;
        }
    }
    Ok(())
}

/// Returns a URL for a port that usually serves web pages, because terminals open it by a click.
fn address(host: IpAddr, port: &PortConfig) -> String {
    let socket = SocketAddr::new(host, port.published);
    match port.protocol {
        Protocol::Tcp if HTTP.contains(&port.target) => format!("http://{socket}"),
        Protocol::Tcp if HTTPS.contains(&port.target) => format!("https://{socket}"),
        Protocol::Tcp => socket.to_string(),
        other => format!("{socket}/{}", other.as_str()),
    }
}

/// Fails if the profiles leave out all services, because the stack would be reported as up to date.
fn require_active_service(stack: &Stack) -> anyhow::Result<()> {
    anyhow::ensure!(
        !stack.services.is_empty() || stack.disabled.is_empty(),
        "no service selected: each has a profile, so choose one with --profile"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use swarm_compose::{Dialect, Source};

    use super::*;

    #[test]
    fn profiles_that_leave_no_service_are_refused() {
        for (chosen, is_accepted) in [(vec![], false), (vec!["web".to_owned()], true)] {
            let text = "services: {a: {image: a, profiles: [web]}}".to_owned();
            let sources = vec![Source { name: "a.yaml".to_owned(), text: text.into() }];
            let host = files::Environment::default();
            let mut project =
                swarm_compose::load(sources, Path::new("/"), &host, Dialect::Compose, true)
                    .unwrap();
            project.choose_profiles(&chosen);

            let stack = project.stack("s", &host).unwrap();

            assert_eq!(require_active_service(&stack).is_ok(), is_accepted, "{chosen:?}");
        }
    }

    #[test]
    fn remote_deploy_needs_a_constraint_for_a_service_with_devices() {
        for (service, is_accepted) in [
            ("devices: [/dev/kvm]", false),
            ("devices: [/dev/kvm], deploy: {placement: {constraints: [node.hostname==w1]}}", true),
            ("devices: [/dev/kvm], deploy: {mode: global}", true),
            ("init: true", true),
        ] {
            let text = format!("services: {{a: {{image: a, {service}}}}}");
            let sources = vec![Source { name: "a.yaml".to_owned(), text: text.into() }];
            let host = files::Environment::default();
            let project =
                swarm_compose::load(sources, Path::new("/"), &host, Dialect::Compose, true);
            let mut stack = project.unwrap().stack("s", &host).unwrap();
            stack.services[0].spec.annotations.fields.compose_volumes = true;

            assert_eq!(require_constraints(&stack).is_ok(), is_accepted, "{service}");
        }
    }

    #[test]
    fn only_ports_of_web_pages_have_a_url() {
        let format_port = |target, protocol| {
            let port = PortConfig { target, published: 99, protocol, ..PortConfig::default() };
            address(IpAddr::from([192, 0, 2, 1]), &port)
        };

        assert_eq!(format_port(8080, Protocol::Tcp), "http://192.0.2.1:99");
        assert_eq!(format_port(443, Protocol::Tcp), "https://192.0.2.1:99");
        assert_eq!(format_port(5432, Protocol::Tcp), "192.0.2.1:99");
        assert_eq!(format_port(53, Protocol::Udp), "192.0.2.1:99/udp");
    }
}
