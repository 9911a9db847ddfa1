//! `swarm history [--since TIME] [--stale] [--show-values] [--stack STACK | SERVICE|NODE]`
//!
//! Lists who changed what, the newest first, with the old and new values. Values that a viewer doesn't see are
//! shown only with `--show-values`.

use serde_json::{Value, json as value};
use swarm_client::deployment_report::{lost_images, revision_name};
use swarm_client::{Client, SpecChange, StackChange};
use swarm_types::object::deployment::DeploymentView;
use swarm_types::{Object, Timestamp};

use crate::flags::show_values::ShowValues;
use crate::output::{Printer, Row};
use crate::view::differences::differences;
use crate::view::moment::{self, Moment};
use crate::view::spec::{spec, visible_spec};
use crate::view::{ReadArgs, ago, json, user};

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  swarm history web\n  swarm history --stack shop --since 2d\n  swarm history \
                        --format '{{.Time}} {{.Caller}} {{.Command}}'"
)]
pub(crate) struct History {
    /// Only changes since this time: a duration such as 2d, or a date in local time
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    since: Option<Moment>,
    #[command(flatten)]
    read: ReadArgs,
    #[command(flatten)]
    values: ShowValues,
    /// Only changes of this stack, each with the revision that it began
    #[arg(long, value_name = "STACK", value_parser = super::stack::name, conflicts_with = "name")]
    stack: Option<String>,
    /// Service, node, network, secret or config by name or id [default: all]
    #[arg(value_name = "SERVICE|NODE")]
    name: Option<String>,
}

pub(crate) async fn run(args: History, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let since = args.since.map_or(Timestamp::default(), |since| since.at(Timestamp::now()));
    if let Some(stack) = &args.stack {
        let changes = client.stack_changelog(stack, since, args.read.consistency()).await?;
        let changes = args.read.unwrap(changes, out);
        if changes.is_empty() {
            out.warn(format_args!("No change of stack {stack} is in the history"));
        }
        let deployments = client.deployments(stack, args.read.consistency()).await?.value;
        return show(&changes, &deployments, args.values, out);
    }
    let name = args.name.as_deref().map(super::folder::past_name);
    let changes = client.changes(name.as_deref(), since, args.read.consistency()).await?;
    let changes = args.read.unwrap(changes, out);
    if changes.is_empty()
        && let Some(name) = name
    {
        let of_stack = client.changelog(&name, args.read.consistency()).await?;
        if of_stack.value.is_empty() {
            out.warn(format_args!("No change of {name} is in the history"));
        } else {
            out.warn(format_args!("{name} is a stack: use `swarm history --stack {name}`"));
        }
    }
    show(&changes, &[], args.values, out)
}

/// Prints the changes, each with the revision among `deployments` that it began.
fn show(
    changes: &[StackChange],
    deployments: &[DeploymentView],
    values: ShowValues,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let template = out.row_template()?;
    let now = Timestamp::now();
    // A command that removes the objects it has created, such as `run --like`, leaves no change to show.
    let is_shown = |change: &&StackChange| {
        change.merged > 0 || change.specs.iter().any(|spec| spec.newest().is_some())
    };
    for change in changes.iter().filter(is_shown) {
        match &template {
            Some(template) => out.row(&row(change, values), template)?,
            None => {
                let mut lines = lines(change, values, now);
                let revision = deployments.iter().find(|it| it.index == change.index);
                let name =
                    revision.map(|it| format!("  {}", revision_name(it.revision, deployments)));
                let loss = revision.and_then(lost_images).map(|it| format!("  {it}"));
                lines.splice(1..1, name.into_iter().chain(loss));
                lines.iter().try_for_each(|line| out.line(line))?;
            }
        }
    }
    Ok(())
}

fn lines(change: &StackChange, values: ShowValues, now: Timestamp) -> Vec<String> {
    let when = format!("{}, {}", moment::local(change.at), ago(change.at, now));
    let command = &change.origin.command;
    let head = match change.origin.caller.as_str() {
        "" => format!("{when}: by the managers"),
        caller if command.is_empty() => format!("{when}: changed by {caller}"),
        caller => format!("{when}: {command} by {caller}"),
    };
    let mut lines = vec![head];
    if change.merged > 0 {
        lines.push(format!(
            "  includes earlier changes by this caller, merged because the history was full: {}",
            change.merged
        ));
    }
    for it in change.visible() {
        let (kind, name) = it.title();
        lines.push(format!("  {kind} {name}: {}", change.verb(it)));
        lines.extend(edits(change, it, values).iter().map(|line| format!("    {line}")));
    }
    lines
}

/// A line for each value of an object that has changed.
fn edits(change: &StackChange, object: &SpecChange, values: ShowValues) -> Vec<String> {
    let Some((old, new)) = change.comparable(object) else { return Vec::new() };
    differences(old, new).iter().map(|it| values.line(it)).collect()
}

fn spec_of(object: &Object, values: ShowValues) -> Value {
    match object {
        Object::User(it) => user::settings(it),
        _ if values.show_values => spec(object),
        _ => visible_spec(object),
    }
}

fn row(change: &StackChange, values: ShowValues) -> Row {
    let object = |it: &Option<Object>| it.as_ref().map_or(Value::Null, |it| spec_of(it, values));
    let specs = change.visible().map(|it| {
        let (kind, name) = it.title();
        let what = change.verb(it);
        let old = object(&it.before);
        let new = object(&it.after);
        let edits = edits(change, it, values);
        value!({
            "Kind": kind, "Name": name, "Action": what, "Old": old, "New": new, "Differences": edits,
        })
    });
    Row::new([("Caller", change.origin.caller.clone()), ("Command", change.origin.command.clone())])
        .with("Time", json::time(change.at))
        .with("Merged", change.merged)
        .with("Changes", specs.collect::<Vec<Value>>())
}

#[cfg(test)]
mod tests {
    use swarm_types::object::node::{NodeState, NodeStatus};
    use swarm_types::spec::service::ServiceMode;
    use swarm_types::{Origin, Service};

    use super::*;
    use crate::view::fixture;

    fn change(caller: &str, before: Option<Object>, after: Option<Object>) -> StackChange {
        let origin = Origin { caller: caller.to_owned(), ..Origin::default() };
        StackChange {
            at: Timestamp::now(),
            index: 0,
            merged: 0,
            origin,
            specs: vec![SpecChange { before, after }],
        }
    }

    #[test]
    fn history_lists_old_and_new_values_with_author() {
        let service = |replicas| {
            let mode = ServiceMode::Replicated { replicas };
            let service = fixture::service("web", 1);
            let spec = swarm_types::spec::service::ServiceSpec { mode, ..service.spec.clone() };
            Some(Object::Service(Service { spec, ..service }.into()))
        };
        let node = |state| {
            let mut node = fixture::node("w1", 1);
            node.status = NodeStatus { state, ..NodeStatus::default() };
            Some(Object::Node(node.into()))
        };
        let render_change = |change| {
            let lines = lines(&change, ShowValues::default(), Timestamp::now());
            let (_, head) = lines[0].split_once(": ").unwrap();
            [&[head.to_owned()][..], &lines[1..]].concat()
        };

        let scaled = ["changed by ann", "  service web: updated"];
        let difference = "    replicas: 2 -> 3";
        assert_eq!(
            render_change(change("ann", service(2), service(3))),
            [&scaled[..], &[difference]].concat()
        );
        assert_eq!(
            render_change(change("", service(3), service(2)))[1],
            "  service web: rolled back"
        );
        let flood = StackChange { merged: 40, ..change("eve", service(2), service(3)) };
        assert!(render_change(flood)[1].ends_with("history was full: 40"));
        let down = render_change(change("", node(NodeState::Ready), node(NodeState::Down)));
        assert_eq!(down, ["by the managers", "  node w1: down"]);
    }
}
