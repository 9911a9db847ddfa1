//! The plan of a deploy: the managers' dry run in a few lines, and its confirmation if data is at risk.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};

use swarm_client::{Client, DeployOutcome, WriteMode};
use swarm_types::Service;
use swarm_types::object::deployment::{DataEffectKind, DeployAction, PlannedObject};
use swarm_types::spec::stack::{DeployOptions, StackSpec};

use super::clients::has_clients;
use crate::flags::show_values::ShowValues;
use crate::output::{Event, Printer};
use crate::prompt;
use crate::view::differences::service_differences;

/// Maximum number of names in a line.
const MAX_NAMES: usize = 20;
/// Length of the cluster's id in the heading.
const SHORT_ID: usize = 12;

/// Flags for the plan of a deploy.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct PlanArgs {
    /// Change nothing, and print the plan; exit code 2 if anything would change
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask. Without a terminal, a deploy needs this to leave data behind, to take another
    /// stack's volume, or to drop a backup schedule, history or standby copy
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    pub(crate) values: ShowValues,
}

/// The cluster that a plan is for, and how the user has chosen it.
pub(super) async fn cluster_name(client: &Client) -> anyhow::Result<String> {
    let info = client.info().await?;
    let id = info.cluster.map(|it| it.to_string()).unwrap_or_default();
    let chosen_by = client.chosen_by().unwrap_or_else(|| "this host".to_owned());
    Ok(format!("cluster {id:.SHORT_ID$} at {} ({chosen_by})", client.host_for_user(&info)))
}

/// What a deploy would do.
pub(super) struct Plan {
    /// The managers' answer to the dry run.
    pub(super) outcome: DeployOutcome,
    /// The present services of the stack.
    pub(super) present: Vec<Service>,
    /// The name of the fork, if a rehearsal precedes the deploy.
    pub(super) rehearsal: Option<String>,
}

impl Plan {
    /// Makes a dry run.
    pub(super) async fn of(
        stack: &StackSpec,
        options: &DeployOptions,
        client: &Client,
    ) -> anyhow::Result<Self> {
        let mut outcome = client.deploy_stack(stack, options, WriteMode::DryRun).await?;
        if outcome.data_effects.iter().any(|it| it.kind == DataEffectKind::StartsEmpty) {
            outcome.warnings.extend(super::volumes::restorable(stack, client).await);
        }
        let rows = client.stack_services(&stack.name).await?;
        let present = rows.into_iter().map(|row| row.service).collect();
        Ok(Self { outcome, present, rehearsal: None })
    }

    pub(super) fn is_change(&self) -> bool {
        let mut objects = self.outcome.objects.iter();
        self.outcome.blocked_by.is_some()
            || objects.any(|it| {
                it.action != DeployAction::Keep
                    || it.runs_job
                    || it.starts
                    || !it.replaced_tasks.is_empty()
            })
    }

    /// The heading with the cluster, and a line for each kind of effect. `builds` names the services
    /// whose images the command has not built yet.
    pub(super) async fn summary(
        &self,
        stack: &str,
        builds: &[&str],
        values: ShowValues,
        client: &Client,
    ) -> anyhow::Result<Vec<String>> {
        let cluster = cluster_name(client).await?;
        let builds = builds.iter().map(ToString::to_string).collect();
        Ok(summary(stack, &cluster, [vec![("builds", builds)], self.effects(values)].concat()))
    }

    /// Prints the plan, and asks on a terminal if it harms data. Returns how to write the deploy.
    ///
    /// # Errors
    ///
    /// The user has not agreed. Without a terminal, a plan with a loss needs `--yes`.
    pub(super) async fn confirm(
        &self,
        stack: &str,
        args: PlanArgs,
        client: &Client,
        out: &mut Printer,
    ) -> anyhow::Result<WriteMode> {
        let may_ask = !args.yes && io::stdin().is_terminal() && io::stderr().is_terminal();
        let question = if may_ask { self.question() } else { None };
        let refusal = if args.yes || may_ask { None } else { self.refusal() };
        out.event(self.event(stack, &[], args.values));
        let has_effect = self.is_change() || self.outcome.planned_revision != 0;
        if has_effect && (question.is_some() || refusal.is_some() || !out.quiet()) {
            let lines = self.summary(stack, &[], args.values, client).await?;
            lines.iter().for_each(|line| out.stderr_line(line));
        }
        out.warn_once(&self.outcome.warnings);
        if let Some(refusal) = refusal {
            anyhow::bail!(refusal);
        }
        if let Some(question) = question {
            let is_agreed = prompt::agreed(format_args!("{question} Continue? [y/N] "), out)?;
            anyhow::ensure!(is_agreed, "nothing was deployed: the plan was not confirmed");
        }
        // A plan that needed no question may need one after another user's change.
        Ok(if may_ask {
            WriteMode::IfVersion(self.outcome.stack_version)
        } else {
            WriteMode::Write
        })
    }

    fn question(&self) -> Option<String> {
        let interrupts = self.outcome.data_effects.iter().any(|effect| {
            effect.kind == DataEffectKind::Interrupted
                && has_clients(&effect.service, &self.present)
        });
        let interruption = interrupts.then(|| "stops a service with data".to_owned());
        let harms = Vec::from_iter(interruption.into_iter().chain(self.losses()));
        (!harms.is_empty()).then(|| format!("This deploy {}.", harms.join(", and ")))
    }

    /// The error for a plan that nobody can confirm. An interruption alone is an ordinary update.
    fn refusal(&self) -> Option<String> {
        let losses = self.losses();
        (!losses.is_empty()).then(|| {
            format!(
                "nothing was deployed: this deploy {}; check that no compose file or variable is \
                 missing, and add --yes if you want that",
                losses.join(", and ")
            )
        })
    }

    fn losses(&self) -> Vec<String> {
        let left = self.data(DataEffectKind::LeftBehind);
        let dropped = self.data(DataEffectKind::Unprotected);
        let left = (!left.is_empty()).then(|| format!("leaves the data in {} behind", list(left)));
        let dropped = (!dropped.is_empty()).then(|| format!("drops the {}", list(dropped)));
        let taken = self.data(DataEffectKind::Taken);
        let taken = (!taken.is_empty()).then(|| format!("takes {}", list(taken)));
        let emptied = self.data(DataEffectKind::Emptied);
        let emptied = (!emptied.is_empty()).then(|| {
            format!("starts a database without the data that {} had (`swarm volume restore` can bring back a backup)", list(emptied))
        });
        left.into_iter().chain(dropped).chain(taken).chain(emptied).collect()
    }

    /// The data with this effect, as the plan names it.
    fn data(&self, kind: DataEffectKind) -> Vec<String> {
        let effects = self.outcome.data_effects.iter().filter(|it| it.kind == kind);
        let texts = effects.map(|it| match kind {
            DataEffectKind::Interrupted => format!("{} (writes to {})", it.service, it.data),
            _ => it.data.clone(),
        });
        Vec::from_iter(BTreeSet::from_iter(texts))
    }

    /// Each verb with its objects.
    fn effects(&self, values: ShowValues) -> Vec<(&'static str, Vec<String>)> {
        let objects = || self.outcome.objects.iter();
        let titled = |action| {
            let chosen = objects().filter(|it| it.action == action);
            chosen.map(|it| format!("{} {}", it.kind, it.name)).collect()
        };
        let named = |is_chosen: &dyn Fn(&PlannedObject) -> bool| {
            objects().filter(|it| is_chosen(it)).map(|it| it.name.clone()).collect()
        };
        let changes = objects().filter_map(|it| self.change(it, values));
        let mut effects = vec![("creates", titled(DeployAction::Create))];
        effects.extend(changes.map(|line| ("changes", vec![line])));
        effects.extend([
            ("removes", titled(DeployAction::Remove)),
            ("starts", named(&|it| it.starts)),
            ("runs", named(&|it| it.runs_job)),
            ("restarts", objects().filter_map(restart).collect()),
            ("waits for", named(&|it| it.action == DeployAction::Await)),
            ("blocked", self.outcome.blocked_by.iter().cloned().collect()),
            ("interrupts", self.data(DataEffectKind::Interrupted)),
            ("adopts", self.data(DataEffectKind::Adopted)),
            ("takes", self.data(DataEffectKind::Taken)),
            (
                "starts empty",
                [DataEffectKind::StartsEmpty, DataEffectKind::Emptied]
                    .map(|it| self.data(it))
                    .concat(),
            ),
            ("leaves behind", self.data(DataEffectKind::LeftBehind)),
            ("drops", self.data(DataEffectKind::Unprotected)),
        ]);
        // As when the files are those to which a failed release was rolled back.
        let revision = self.outcome.planned_revision;
        if revision != 0 && !self.is_change() {
            effects
                .push(("records", vec![format!("revision {revision}, which changes no service")]));
        }
        // The managers name the frozen tasks and their limit when the rehearsal starts.
        if let Some(fork) = &self.rehearsal {
            let text = format!("first, on the fork {fork}; the copy may briefly freeze tasks");
            effects.push(("rehearses", vec![text]));
        }
        effects
    }

    /// An object that changes, and for a service its changed settings.
    fn change(&self, object: &PlannedObject, values: ShowValues) -> Option<String> {
        let title = format!("{} {}", object.kind, object.name);
        let settings = self.settings(object, values);
        if settings.is_empty() {
            // A volume that only changes its stack has the line `adopts` or `takes`.
            let is_adopted = object.kind == "volume" && self.has_adoption();
            (object.action == DeployAction::Update && !is_adopted).then_some(title)
        } else {
            Some(format!("{title}: {}", list(settings)))
        }
    }

    fn has_adoption(&self) -> bool {
        let mut kinds = self.outcome.data_effects.iter().map(|effect| effect.kind);
        kinds.any(|kind| matches!(kind, DataEffectKind::Adopted | DataEffectKind::Taken))
    }

    /// The settings of a service, or the labels of a volume, that change.
    pub(super) fn settings(&self, object: &PlannedObject, values: ShowValues) -> Vec<String> {
        if !object.changed_labels.is_empty() {
            return object.changed_labels.iter().map(|key| format!("label {key}")).collect();
        }
        let present = self.present.iter().find(|it| it.spec.annotations.name == object.name);
        let Some((present, spec)) = present.zip(object.spec.as_ref()) else {
            return Vec::new();
        };
        let mut settings = Vec::new();
        for setting in
            service_differences(&present.spec, spec).iter().map(|it| it.summary(values.show_values))
        {
            if !settings.contains(&setting) {
                settings.push(setting);
            }
        }
        settings
    }
}

/// The event for a plan that creates these services in a new swarm.
pub(crate) fn first_plan(stack: &str, services: &[&str], builds: &[&str]) -> Event<'static> {
    let objects =
        services.iter().map(|name| PlannedObject::new("service", name, DeployAction::Create));
    let outcome = DeployOutcome { objects: objects.collect(), ..DeployOutcome::default() };
    Plan { outcome, present: Vec::new(), rehearsal: None }.event(
        stack,
        builds,
        ShowValues::default(),
    )
}

fn restart(object: &PlannedObject) -> Option<String> {
    let why = match &object.replaced_binds[..] {
        [] => String::new(),
        [source] => format!(": {source} was replaced on the host"),
        sources => format!(": {} were replaced on the host", list(sources.to_vec())),
    };
    match object.replaced_tasks.len() {
        _ if object.runs_job => None,
        0 => None,
        1 => Some(format!("{} (1 task{why})", object.name)),
        tasks => Some(format!("{} ({tasks} tasks{why})", object.name)),
    }
}

/// The lines of a plan. Verbs without objects are left out.
pub(crate) fn summary(
    stack: &str,
    cluster: &str,
    effects: Vec<(&'static str, Vec<String>)>,
) -> Vec<String> {
    let effects = effects.into_iter().filter(|(_, objects)| !objects.is_empty());
    let mut lines = vec![format!("Plan for stack {stack} on {cluster}:")];
    lines.extend(effects.map(|(verb, objects)| format!("  {verb:<13}  {}", list(objects))));
    if lines.len() == 1 {
        lines.push("  no changes".to_owned());
    }
    lines
}

fn list(mut names: Vec<String>) -> String {
    let more = names.len().saturating_sub(MAX_NAMES);
    names.truncate(MAX_NAMES);
    names.extend((more > 0).then(|| format!("{more} more")));
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::service::{ServiceMode, ServiceSpec};
    use swarm_types::spec::task::TaskRuntime;

    use super::*;
    use crate::view::fixture;

    #[test]
    fn volume_that_only_changes_its_stack_has_one_line() {
        let volume = |name| PlannedObject::new("volume", name, DeployAction::Update);
        let outcome = DeployOutcome {
            objects: vec![volume("pg2")],
            data_effects: vec![swarm_types::object::deployment::DataEffect {
                kind: DataEffectKind::Taken,
                service: "db".to_owned(),
                data: "volume pg2 from stack old".to_owned(),
            }],
            ..DeployOutcome::default()
        };
        let plan = Plan { outcome, present: Vec::new(), rehearsal: None };

        let lines = summary("s", "c", plan.effects(ShowValues::default()));

        let expected = ["  takes          volume pg2 from stack old"];
        assert_eq!(lines[1..], expected);
    }

    #[test]
    fn rehearsal_is_announced_with_its_freeze() {
        let rehearsal = Some("s-rehearsal".to_owned());
        let plan = Plan { outcome: DeployOutcome::default(), present: Vec::new(), rehearsal };

        let lines = summary("s", "c", plan.effects(ShowValues::default()));

        let expected =
            "  rehearses      first, on the fork s-rehearsal; the copy may briefly freeze tasks";
        assert_eq!(lines[1..], [expected]);
    }

    #[test]
    fn summary_names_variables_and_shows_their_values_only_on_request() {
        let db = fixture::service("db", 1);
        let mut spec =
            ServiceSpec { mode: ServiceMode::Replicated { replicas: 2 }, ..db.spec.clone() };
        let TaskRuntime::Container(container) = &mut spec.task.runtime else { panic!() };
        container.image = "db:2".to_owned();
        container.env = vec!["KEY=hunter2".to_owned()];
        let updated = PlannedObject {
            spec: Some(spec),
            replaced_tasks: vec![fixture::task(&db, 1, 1).id],
            ..PlannedObject::new("service", "db", DeployAction::Update)
        };
        let service = "db".to_owned();
        let data = "volume pg".to_owned();
        let outcome = DeployOutcome {
            deployment: None,
            objects: vec![PlannedObject::new("network", "back", DeployAction::Create), updated],
            data_effects: vec![swarm_types::object::deployment::DataEffect {
                kind: DataEffectKind::Interrupted,
                service,
                data,
            }],
            warnings: Vec::new(),
            blocked_by: None,
            target_revision: 0,
            planned_revision: 0,
            stack_version: 0,
        };
        let plan = Plan { outcome, present: vec![db], rehearsal: None };

        let lines = |show_values| summary("s", "c", plan.effects(ShowValues { show_values }));

        let expected = [
            "Plan for stack s on c:",
            "  creates        network back",
            "  changes        service db: environment KEY, image, replicas 1 -> 2",
            "  restarts       db (1 task)",
            "  interrupts     db (writes to volume pg)",
        ];
        assert_eq!(lines(false), expected);
        assert!(lines(true)[2].contains("environment KEY (none -> hunter2)"));
    }
}
