//! `--data-from STACK [--at TIME | --snapshot ID] [--allow-outbound]` of `swarm up` and `swarm stack deploy`.
//!
//! The client only chooses the saved states for `--at` and `--snapshot`. The managers decide what a fork may do.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use swarm_client::timeline::{Choice, Subject, Target, UnchangedReason};
use swarm_client::{Client, Consistency};
use swarm_types::Timestamp;
use swarm_types::fork::{Fork, ForkRequest};
use swarm_types::object::folder::HostFolder;
use swarm_types::spec::service::ServiceSpec;

use crate::output::Printer;
use crate::view::moment::{self, Moment};

/// Volumes whose states are further apart than this may not match.
const MAX_QUIET_GAP: Duration = Duration::from_secs(5);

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
    /// Chooses and prints the states that `stack` starts on; `None` without `--data-from`. Warns only of the
    /// volumes that `services` mount. The others are copied too, for a later deploy.
    pub(crate) async fn request(
        &self,
        stack: &str,
        services: &[&ServiceSpec],
        client: &Client,
        out: &mut Printer,
    ) -> anyhow::Result<Option<ForkRequest>> {
        let Some(source) = &self.data_from else { return Ok(None) };
        let fork = Fork { source: source.clone(), allows_outbound: self.allow_outbound };
        let Some(target) = self.target() else {
            anyhow::ensure!(!self.partial, "--partial needs --at or --snapshot");
            if let Some(file) = written_file(services) {
                anyhow::bail!(
                    "cannot fork stack {source}: {file} is a single file with a writable bind, and a fork \
                     copies only folders; mount it read-only (:ro), so that `swarm up` bundles it"
                );
            }
            announce(&fork, stack, out);
            // The managers choose what to copy, and name it in the plan.
            return Ok(Some(ForkRequest::of_current_data(fork)));
        };
        let subject = Subject::Stack(source.clone());
        let chosen = out
            .during("reading the snapshots", client.choose_states(&subject, &target, None))
            .await;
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
        // A request without states would copy the current data instead.
        anyhow::ensure!(
            !choice.states.is_empty(),
            "cannot fork stack {source}: it has no saved data from that time"
        );
        announce(&fork, stack, out);
        for state in &choice.states {
            let time = moment::with_zone(state.from);
            out.note(format_args!(
                "  volume {} as of {time} ({})",
                state.volume,
                state.kind.as_str()
            ));
        }
        let unmounted = unmounted_volumes(&choice, source, stack, services);
        for it in &choice.unchanged {
            if unmounted.contains(&it.volume) {
                out.note(format_args!("  volume {} is not copied: {}", it.volume, it.reason));
            } else {
                out.warn(format_args!("volume {} is not copied: {}", it.volume, it.reason));
            }
        }
        out.warn_once(&warnings_without(&choice, &unmounted));
        Ok(Some(ForkRequest {
            fork,
            states: choice.sources(),
            taken_at: choice.taken_at().unwrap_or_default(),
            revision: choice.revision(),
        }))
    }

    /// The earlier time or the snapshot to copy; `None` for the current data.
    fn target(&self) -> Option<Target> {
        match &self.at {
            Some(moment) => Some(moment.target(Timestamp::now())),
            None => self.snapshot.clone().map(Target::Id),
        }
    }
}

fn announce(fork: &Fork, stack: &str, out: &mut Printer) {
    let reach = if fork.allows_outbound {
        "It reaches hosts outside the cluster, but no other stack"
    } else {
        "It reaches nothing outside of itself"
    };
    out.note(format_args!("Forking {} as {stack}. {reach}.", fork.source));
}

/// The volumes of `source` whose copies no service of `fork` mounts.
fn unmounted_volumes(
    choice: &Choice,
    source: &str,
    fork: &str,
    services: &[&ServiceSpec],
) -> Vec<String> {
    let prefix = format!("{source}_");
    let copied = choice.states.iter().map(|state| &state.volume);
    let mut unmounted = Vec::new();
    for volume in copied.chain(choice.unchanged.iter().map(|left| &left.volume)) {
        let key = volume.strip_prefix(prefix.as_str()).unwrap_or(volume.as_str());
        let copy = format!("{fork}_{key}");
        if !services.iter().any(|spec| may_mount(spec, volume) || may_mount(spec, &copy)) {
            unmounted.push(volume.clone());
        }
    }
    unmounted
}

/// Whether the service's tasks may mount the volume. A name with a template may stand for any.
fn may_mount(spec: &ServiceSpec, volume: &str) -> bool {
    // An anonymous volume is named after its service.
    if volume.starts_with(&format!("{}.", spec.annotations.name)) {
        return true;
    }
    let mut mounts = spec.task.container().into_iter().flat_map(|container| &container.mounts);
    mounts.any(|mount| mount.source == volume || mount.source.contains("{{"))
}

/// The choice's warnings, without those that name one of the `unmounted` volumes.
fn warnings_without(choice: &Choice, unmounted: &[String]) -> Vec<String> {
    let mut warnings = choice.warnings.clone();
    let mounted = choice.states.iter().filter(|state| !unmounted.contains(&state.volume));
    let times = Vec::from_iter(mounted.map(|state| state.from));
    // The mounted volumes may not match either. The warning of that names only the two that are furthest apart.
    if let (Some(oldest), Some(newest)) = (times.iter().min(), times.iter().max())
        && newest.since(*oldest) > MAX_QUIET_GAP
    {
        return warnings;
    }
    warnings.retain(|warning| {
        !warning.split([' ', ',']).any(|word| unmounted.iter().any(|name| name == word))
    });
    warnings
}

/// The path of a writable bind that is a file on this host. The managers can't tell it from a folder, so the copy
/// would fail only after they have created the fork.
fn written_file(services: &[&ServiceSpec]) -> Option<String> {
    let mut bound = services.iter().flat_map(|service| HostFolder::all(&service.task));
    let file = bound.find(|bind| bind.is_writable && Path::new(&bind.path).is_file())?;
    Some(file.path)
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

#[cfg(test)]
mod tests {
    use swarm_client::VolumeSnapshot;
    use swarm_client::timeline::SavedState;
    use swarm_types::spec::container::ContainerSpec;
    use swarm_types::spec::mount::{Mount, MountKind};
    use swarm_types::spec::task::TaskRuntime;

    use super::*;

    fn state(volume: &str, seconds: i64) -> SavedState {
        let time = Timestamp(seconds * 1_000_000_000);
        SavedState::of_backup(volume, VolumeSnapshot { time, ..VolumeSnapshot::default() })
    }

    fn service(name: &str, volume: &str) -> ServiceSpec {
        let mounts = vec![Mount { source: volume.to_owned(), ..Mount::default() }];
        let container = ContainerSpec { mounts, ..ContainerSpec::default() };
        let mut spec = ServiceSpec::default();
        spec.annotations.name = name.to_owned();
        spec.task.runtime = TaskRuntime::Container(Box::new(container));
        spec
    }

    #[test]
    fn only_a_writable_bind_of_a_file_stops_a_fork() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("init.sh");
        std::fs::write(&file, "").unwrap();
        for (path, read_only, stops) in [
            (file.as_path(), false, true),
            (file.as_path(), true, false),
            (folder.path(), false, false),
        ] {
            let mut spec = service("f_db", path.to_str().unwrap());
            let TaskRuntime::Container(container) = &mut spec.task.runtime else { panic!() };
            container.mounts[0].kind = MountKind::Bind;
            container.mounts[0].read_only = read_only;

            assert_eq!(written_file(&[&spec]).is_some(), stops, "{path:?} {read_only}");
        }
    }

    #[test]
    fn fork_warns_only_of_the_volumes_that_it_mounts() {
        let gap = "volume s_files goes back 36 seconds further than volume s_redis.1.data, so";
        let own = "a restore or failover took volume s_pg back";
        let choice = Choice {
            states: vec![state("s_files", 0), state("s_pg", 0), state("s_redis.1.data", 36)],
            warnings: vec![own.to_owned(), gap.to_owned()],
            ..Choice::default()
        };
        let db = service("f_db", "f_pg");
        let redis = service("f_redis", "");

        let beside_db = unmounted_volumes(&choice, "s", "f", &[&db]);
        let beside_both = unmounted_volumes(&choice, "s", "f", &[&db, &redis]);

        assert_eq!(beside_db, ["s_files", "s_redis.1.data"]);
        assert_eq!(warnings_without(&choice, &beside_db), [own]);
        assert_eq!(beside_both, ["s_files"]);
        assert_eq!(warnings_without(&choice, &beside_both), [own, gap]);
    }
}
