//! `--data-from STACK [--at TIME | --snapshot ID] [--allow-outbound]` of `swarm up` and `swarm stack deploy`.
//!
//! The client only chooses the states to copy. The managers decide what a fork may do.

use anyhow::Context;
use swarm_client::timeline::{Backups, Choice, Subject, Target, UnchangedReason};
use swarm_client::{Client, Consistency};
use swarm_types::Timestamp;
use swarm_types::fork::{Fork, ForkRequest};

use super::plan::PlanArgs;
use crate::output::Printer;
use crate::view::moment::{self, Moment};

#[derive(clap::Args, Debug)]
pub(crate) struct ForkArgs {
    /// Start a new, isolated stack on copies of this stack's volumes
    #[arg(long, value_name = "STACK", value_parser = super::name, help_heading = "Fork")]
    data_from: Option<String>,
    /// Copy the data of this time, such as "10 minutes ago" or 14:05 [default: now]
    #[arg(long, value_name = "TIME", value_parser = moment::parse, requires = "data_from", help_heading = "Fork")]
    at: Option<Moment>,
    /// Copy the data of this snapshot from `swarm stack snapshots`
    #[arg(
        long,
        value_name = "ID",
        requires = "data_from",
        conflicts_with = "at",
        help_heading = "Fork"
    )]
    snapshot: Option<String>,
    /// Start volumes empty if their snapshot from that time is missing
    #[arg(long, requires = "data_from", help_heading = "Fork")]
    partial: bool,
    /// Let the fork connect to hosts outside the cluster, such as real mail servers
    #[arg(long, requires = "data_from", help_heading = "Fork")]
    allow_outbound: bool,
}

impl ForkArgs {
    /// If [`Self::request`] would take a snapshot: a request on the newest existing ones, with which a dry
    /// run can find a refusal first. `None` also if they don't cover the volumes or cannot be read;
    /// `request` reports what matters of that.
    pub(crate) async fn trial(&self, plan: PlanArgs, client: &Client) -> Option<ForkRequest> {
        let source = self.data_from.as_ref()?;
        if self.at.is_some() || self.snapshot.is_some() || plan.dry_run {
            return None;
        }
        let now = Timestamp::now();
        let choice = newest_states(source, now, client).await.ok()?;
        if choice.unchanged.iter().any(|it| it.reason == UnchangedReason::Missing) {
            return None;
        }
        Some(ForkRequest {
            fork: Fork { source: source.clone(), allows_outbound: self.allow_outbound },
            states: choice.sources(),
            // The real snapshot will belong to the present specs.
            taken_at: now,
            revision: None,
        })
    }

    /// Chooses and prints the states that `stack` starts on; `None` without `--data-from`.
    pub(crate) async fn request(
        &self,
        stack: &str,
        plan: PlanArgs,
        client: &Client,
        out: &mut Printer,
    ) -> anyhow::Result<Option<ForkRequest>> {
        let Some(source) = &self.data_from else { return Ok(None) };
        let chosen = self.choose(source, plan, client, out).await;
        let choice = chosen.with_context(|| format!("cannot fork stack {source}"))?;
        choice.gaps.iter().for_each(|gap| out.warn(gap));
        if let Some(it) = choice.unchanged.iter().find(|it| it.reason == UnchangedReason::Missing) {
            anyhow::ensure!(
                self.partial,
                "cannot fork stack {source}: volume {} has no snapshot from that time; choose another time \
                 from `swarm stack snapshots {source}`, or add --partial to start it empty",
                it.volume
            );
        }
        let reach = if self.allow_outbound {
            "It reaches hosts outside the cluster, but no other stack"
        } else {
            "It reaches nothing outside of itself"
        };
        out.note(format_args!("Forking {source} as {stack}. {reach}."));
        for state in &choice.states {
            let time = moment::with_zone(state.from);
            out.note(format_args!(
                "  volume {} as of {time} ({})",
                state.volume,
                state.kind.as_str()
            ));
        }
        for it in &choice.unchanged {
            out.warn(format_args!("volume {} is not copied: {}", it.volume, it.reason));
        }
        out.warn_once(&choice.warnings);
        Ok(Some(ForkRequest {
            fork: Fork { source: source.clone(), allows_outbound: self.allow_outbound },
            states: choice.sources(),
            taken_at: choice.taken_at().unwrap_or_default(),
            revision: choice.revision(),
        }))
    }

    async fn choose(
        &self,
        source: &str,
        plan: PlanArgs,
        client: &Client,
        out: &mut Printer,
    ) -> anyhow::Result<Choice> {
        let subject = Subject::Stack(source.to_owned());
        let now = Timestamp::now();
        let target = if let Some(moment) = &self.at {
            Target::At(moment.at(now))
        } else if let Some(id) = &self.snapshot {
            Target::Id(id.clone())
        } else if plan.dry_run {
            // A dry run takes no snapshot. The newest ones cover the same volumes.
            return newest_states(source, now, client).await;
        } else {
            let taken = out.during("taking a restore point", client.snapshot_stack(source)).await?;
            out.warn_once(&taken.warnings);
            Target::Id(taken.id.to_string())
        };
        Ok(out
            .during("reading the snapshots", client.choose_states(&subject, &target, None))
            .await?)
    }
}

async fn newest_states(source: &str, now: Timestamp, client: &Client) -> anyhow::Result<Choice> {
    let timeline = client.timeline(&Subject::Stack(source.to_owned()), Backups::Skip).await?;
    let mut choice = client.choose_among(&timeline, &Target::At(now), None).await?;
    for it in choice.unchanged.iter_mut().filter(|it| it.reason == UnchangedReason::Missing) {
        if timeline.volumes.get(&it.volume).is_some_and(|volume| !volume.has_history) {
            it.reason = UnchangedReason::NoHistory;
        }
    }
    Ok(choice)
}

/// Says how to remove the volumes that a removed fork leaves behind. The removal has succeeded, so a failure
/// to list them is ignored.
pub(crate) async fn note_volumes(stack: &str, client: &Client, out: &mut Printer) {
    let Ok(all) = client.cluster_volumes(Consistency::Stale).await else { return };
    let own = || all.value.iter().map(|it| &it.volume).filter(|it| it.stack == stack);
    let Some(fork) = own().find_map(|it| it.annotations.fields.fork.as_ref()) else { return };
    out.note(format_args!(
        "The fork's volumes still have the data of {}: remove them with `swarm volume rm {}`.",
        fork.source,
        Vec::from_iter(own().map(|it| it.name())).join(" ")
    ));
}
