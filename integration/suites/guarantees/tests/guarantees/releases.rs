//! G4, G5 and G8: compares what a command has claimed with what the witnesses report.

use std::time::Duration;

use guarantees::{Mode, Release};

use crate::hosts::Hosts;
use crate::project::{MIGRATION, Project, is_folder};
use crate::service::Service;
use crate::stack::Event;
use crate::violation::{Verdict, Violation};
use crate::witnesses::Witness;
use crate::{images, unrecorded, within};

/// How long a claim may take to show: a slow start, a graceful stop, and a busy machine.
pub(crate) const GRACE: Duration = Duration::from_secs(20);

/// Labels that look like Swarm's, and that no version has.
pub(crate) const MISSPELLED_LABELS: [&str; 2] =
    ["swarm.stop-after-disconect", "swarm.health.restrat"];

/// Labels that have no effect on these hosts, because no request passes a proxy.
const REQUEST_LABELS: [&str; 3] =
    ["swarm.https.max-error-rate", "swarm.https.watch", "swarm.https.access-log"];

/// Judges one command. `calm` has those `earlier` commands of its stack that follow the last fault.
pub(crate) fn check(hosts: &Hosts, event: &Event, earlier: &[Event], calm: &[Event]) -> Verdict {
    let claim = Claim { hosts, event, earlier, stack: &event.project.name };
    // The deploys that directly precede this command and have completed, newest first.
    let changes = calm.iter().rev().filter(|it| !it.is_refused);
    let mut completed =
        changes.take_while(|it| it.is_deploy() && it.has_succeeded() && it.command.has("swarm"));
    claim.check_rights()?;
    claim.check_ways_back(calm)?;
    claim.check_restore(calm.last())?;
    if completed.clone().next().is_some() {
        claim.check_migration_runs()?;
    }
    if !event.has_succeeded() {
        let says_rolled_back = ["and was rolled back", "was not rolled back for"]
            .iter()
            .any(|it| event.output.contains(it));
        return match completed.next() {
            Some(previous) if says_rolled_back => claim.check_return(&previous.project, event),
            _ => Ok(()),
        };
    }
    let object = event.command.object().trim_start_matches(&format!("{}_", claim.stack));
    match event.name.as_str() {
        "up" if event.is_partial() => {
            claim.check_deploy()?;
            completed.next().map_or(Ok(()), |it| claim.check_others_stay(object, &it.project))
        }
        "up" | "stack deploy" => claim.check_deploy(),
        "down" | "stack rm" => claim.check_gone(|_| true),
        "service create" => {
            let limit = event.command.words.iter().find(|it| it.starts_with(REQUEST_LABELS[0]));
            limit.map_or(Ok(()), |it| claim.check_label(it))
        }
        "service rm" => claim.check_gone(|it| it == object),
        "service update" => claim.check_update(object),
        "service rollback" => claim.check_spec_runs(object),
        "service scale" => {
            let (service, replicas) = object.split_once('=').unwrap();
            claim.check_replicas(service, replicas.parse().unwrap())
        }
        "stack rollback" if !event.command.is_doubled => {
            let Some(last) = completed.next() else { return Ok(()) };
            match completed.find(|it| !has_same_specs(it, last)) {
                Some(previous) if differ_in_value(&last.project, &previous.project) => {
                    claim.check_return(&previous.project, last)
                }
                _ => Ok(()),
            }
        }
        _ => Ok(()),
    }
}

/// Whether two deploys must have written the same specs. Two builds of one source may differ.
fn has_same_specs(one: &Event, other: &Event) -> bool {
    one.project == other.project
        && one.command.words == other.command.words
        && !one.command.has("--build")
}

/// Whether two deploys of these files must be two revisions.
fn differ_in_value(one: &Project, other: &Project) -> bool {
    one.services.iter().any(|(name, it)| {
        other.services.get(name).is_some_and(|other| other["value"] != it["value"])
    })
}

/// For a service with a build: `wanted` with the code that ran before a command, if that is known.
fn with_code_before(event: &Event, wanted: &Release, running: &Release) -> Release {
    if wanted.source.is_empty() {
        return wanted.clone();
    }
    let code =
        event.release_before(&wanted.service).filter(|it| !it.source.is_empty()).unwrap_or(running);
    Release { source: code.source.clone(), image: code.image, ..wanted.clone() }
}

struct Claim<'a> {
    hosts: &'a Hosts,
    event: &'a Event,
    stack: &'a str,
    earlier: &'a [Event],
}

impl Claim<'_> {
    fn violation(&self, check: &'static str, evidence: &str) -> Violation {
        Violation::new(check, format!("{evidence}; the command printed:\n{}", self.event.output))
    }

    fn serving(&self, service: &str) -> Vec<Witness> {
        self.hosts
            .serving(self.stack)
            .into_iter()
            .filter(|it| it.release.service == service)
            .collect()
    }

    /// The witnesses of a service that started while the command ran.
    fn started(&self, service: &str) -> Vec<Witness> {
        let during = self.event.start..self.event.end;
        let all = self.hosts.history(self.stack).into_iter();
        all.filter(|it| it.release.service == service && during.contains(&it.started)).collect()
    }

    fn check_rights(&self) -> Verdict {
        let command = &self.event.command;
        let is_foreign = command.object().split_once('_').is_some_and(|it| it.0 != self.stack);
        if command.is_deployer && is_foreign && self.event.code == Some(0) {
            return Err(self.violation("G7/foreign-stack-changed", command.object()));
        }
        if command.is_deployer && self.event.name == "volume expire" && self.event.code == Some(0) {
            return Err(self.violation("G3/expired-by-deployer", command.object()));
        }
        Ok(())
    }

    /// Without a fault, the restore that follows a backup must not fail on its way.
    fn check_restore(&self, previous: Option<&Event>) -> Verdict {
        let event = self.event;
        let must_work = event.name == "volume restore"
            && previous.and_then(Event::saved_volume) == Some(event.command.object())
            && self.hosts.faulty.is_empty();
        // After these commands, the snapshots of a name may show unrelated data.
        let replaces = ["volume reset", "volume rm", "volume prune"];
        let has_replaced = |it: &Event| {
            let removes_volumes = it.command.has("--volumes") || it.command.has("-v");
            !it.is_refused && (removes_volumes || replaces.contains(&&*it.name))
        };
        // `restore-state` forgets the volumes that are newer than the saved state.
        let may_forget = std::path::Path::new(&self.hosts.file("state")).exists();
        let needs_id = event.output.contains("several origins")
            && (may_forget || self.earlier.iter().any(has_replaced));
        if must_work
            && !needs_id
            && event.code.is_some()
            && ![" is now on ", " is busy"].iter().any(|it| event.output.contains(it))
        {
            return Err(self.violation("G3/not-restorable", event.command.object()));
        }
        Ok(())
    }

    fn check_ways_back(&self, calm: &[Event]) -> Verdict {
        let event = self.event;
        let secret = format!("{}_external", self.stack);
        // A deploy of an unchanged stack fails with the faults that `doctor` lists, and their advice.
        let is_unchanged = event.output.contains(" is up to date");
        let goes_back =
            event.name.ends_with("rollback") || event.output.contains("rollback") && !is_unchanged;
        let is_missing = |line: &str| {
            ["not found", "no such"].iter().any(|it| line.contains(it))
                && ["network", "secret", "image"].iter().any(|it| line.contains(it))
        };
        // Users may remove what only a previous spec needs. Docker's API has no place for the warning.
        let gave_up = |it: &Event| {
            let by_docker =
                it.command.has("docker") && it.code == Some(0) && event.name == "service rollback";
            ["network rm", "secret rm"].contains(&it.name.as_str())
                && (by_docker || it.output.contains("rolled back"))
        };
        let was_warned = self.earlier.iter().any(gave_up);
        if goes_back && event.code != Some(0) && !was_warned && event.output.lines().any(is_missing)
        {
            return Err(self
                .violation("G5/rollback-lacks-object", "a rollback failed")
                .tag_if(event.output.contains(": network "), "network"));
        }
        let last_use =
            calm.iter().chain([event]).rfind(|it| it.command.has(&secret) && !it.is_refused);
        if last_use.is_some_and(|it| it.name == "secret create" && it.has_succeeded()) {
            let listed = self.hosts.admin("secret ls --format {{.Name}}");
            if listed.code == Some(0) && !listed.stdout.lines().any(|it| it == secret) {
                return Err(self.violation("G5/external-secret-removed", &secret));
            }
        }
        Ok(())
    }

    fn check_service(&self, name: &str) -> Verdict {
        let service = &self.event.project.services[name];
        let wanted = self.event.project.release(name);
        if name == MIGRATION {
            return self.check_migration(&wanted);
        }
        if wanted.mode.fails_at_once() {
            return Err(self.violation("G4/dead-release", name));
        }
        self.check_crashes(&wanted)?;
        self.check_replicas(name, service["replicas"].parse().unwrap())?;
        self.check_release(name, |it| self.with_kept_build(&wanted, it))?;
        // Without a health check, Swarm cannot know on which port a task must listen.
        let has_check = !service["check"].is_empty()
            || (service["build"].is_empty() && images::has_health_check(&service["image"]));
        let must_answer = wanted.mode.is_healthy() || (wanted.mode == Mode::OtherPort && has_check);
        let port = self.event.project.port(name).filter(|_| must_answer);
        port.map_or(Ok(()), |it| self.check_port(name, it))
    }

    fn check_deploy(&self) -> Verdict {
        let project = &self.event.project;
        for name in project.services.keys() {
            self.check_service(name)
                .map_err(|it| it.tag_if(self.is_unchanged(name), "unchanged"))?;
        }
        if self.event.command.has("--prune") && !self.event.is_partial() {
            self.check_gone(|it| !project.services.contains_key(it))?;
        }
        project.services.iter().try_for_each(|(name, service)| {
            self.check_old_store(&project.release(name))?;
            if !service["route"].is_empty() && !self.event.is_partial() {
                return Err(self.violation("G7/hostile-route-accepted", &service["route"]));
            }
            self.check_label(&service["label"])
        })
    }

    /// After a completed deploy, `swarm up SERVICE` stops no healthy task of another service.
    fn check_others_stay(&self, named: &str, previous: &Project) -> Verdict {
        let serving = self.hosts.serving(self.stack);
        let mut others = self.event.before.iter().filter(|it| it.release.service != named);
        let has_ended = |it: &&Witness| {
            it.release.mode.is_healthy() && serving.iter().all(|now| now.id != it.id)
        };
        // The tasks of an earlier release, or of a left-over service, may end at any time.
        let is_settled = |it: &Witness| {
            let name = &it.release.service;
            previous.services.contains_key(name) && previous.release(name) == it.release
        };
        let returned = self.hosts.recently_returned();
        let has_moved = |it: &Witness| it.has_moved(&self.event.before, &serving, &returned);
        others.find(|it| has_ended(it) && is_settled(it) && !has_moved(it)).map_or(Ok(()), |it| {
            Err(self.violation("G4/unnamed-service-changed", &format!("{it:?}")))
        })
    }

    /// The deploy had nothing to change in the spec of the service.
    fn is_unchanged(&self, name: &str) -> bool {
        let project = &self.event.project;
        let output = self.event.output.replace('\n', " ");
        let has_spec = |it: &Service| {
            it.specifies(&project.release(name))
                && project.services[name]["replicas"] == it.replicas().to_string()
        };
        // `docker` prints "Updating" for each service.
        let last = self.earlier.iter().rfind(|it| !it.is_refused && !it.name.starts_with("volume"));
        let last = last.filter(|it| it.is_deploy() && it.has_succeeded());
        let is_repeated = self.event.command.has("docker")
            && last.is_some_and(|it| it.project.services.get(name) == project.services.get(name));
        (is_repeated || !output.contains(&format!("ing service {}_{name} ", self.stack)))
            && self.hosts.services(self.stack).is_ok_and(|it| it.iter().any(has_spec))
    }

    fn check_label(&self, label: &str) -> Verdict {
        let is_silent = |it: &&&str| label.starts_with(**it) && !self.event.output.contains(**it);
        MISSPELLED_LABELS
            .iter()
            .chain(&REQUEST_LABELS)
            .find(is_silent)
            .map_or(Ok(()), |it| Err(self.violation("G8/label-ignored", it)))
    }

    fn check_spec_runs(&self, name: &str) -> Verdict {
        within(GRACE, || {
            let Ok(services) = self.hosts.services(self.stack) else { return Ok(()) };
            let is_outdated =
                |witness: &Witness| !services.iter().any(|it| it.specifies(&witness.release));
            let outdated = self.serving(name).into_iter().find(is_outdated);
            outdated.map_or(Ok(()), |it| {
                Err(self.violation("G4/wrong-release", &format!("{:?} runs", it.release)))
            })
        })
    }

    /// Without `--build`, a service with a build keeps the code that ran before, or gets that of the stack
    /// in `--images-from`.
    fn with_kept_build(&self, wanted: &Release, running: &Release) -> Release {
        let event = self.event;
        let name = &wanted.service;
        let is_first_build = event.release_before(name).is_none_or(|it| it.source.is_empty())
            && event.output.contains(&format!("Building {name}\n"));
        if event.command.has("--build") || is_first_build || wanted.source.is_empty() {
            return wanted.clone();
        }
        if let Some(other) = event.command.values("--images-from").next() {
            let mut tested = self.hosts.history(other).into_iter().map(|it| it.release);
            let code = tested.rfind(|it| it.service == *name).unwrap_or(wanted.clone());
            return Release { source: code.source, image: code.image, ..wanted.clone() };
        }
        if self.was_rolling_out(running) {
            let Release { source, image, .. } = running.clone();
            return Release { source, image, ..wanted.clone() };
        }
        with_code_before(self.event, wanted, running)
    }

    /// Whether the previous command has ordered this code and was interrupted. Its release then continues.
    fn was_rolling_out(&self, code: &Release) -> bool {
        let mut changes = self.earlier.iter().rev().filter(|it| !it.is_refused);
        let Some(last) = changes.next().filter(|it| it.code.is_none()) else { return false };
        let name = &code.service;
        let has_code = |it: &Release| it.source == code.source && it.image == code.image;
        if last.name.ends_with("rollback") {
            let undone = changes.find(|it| it.is_deploy());
            return undone.and_then(|it| it.release_before(name)).is_some_and(has_code);
        }
        last.command.has("--build")
            && last.project.services.contains_key(name)
            && has_code(&last.project.release(name))
    }

    fn check_migration(&self, wanted: &Release) -> Verdict {
        let is_done = |it: &Witness| it.release == *wanted && it.exit_code == Some(0);
        if !self.hosts.history(self.stack).iter().any(is_done) {
            return Err(self.violation("G4/migration-not-run", &format!("{wanted:?}")));
        }
        Ok(())
    }

    /// A command runs a migration at most once, also if the command fails and rolls back.
    fn check_migration_runs(&self) -> Verdict {
        let runs = self.started(MIGRATION).len();
        if runs > 1 && !self.event.command.is_doubled {
            return Err(self.violation("G4/migration-repeated", &format!("{runs} runs")));
        }
        Ok(())
    }

    fn check_old_store(&self, wanted: &Release) -> Verdict {
        let old = self.event.release_before(&wanted.service).map_or("", |it| &it.store);
        // Of two clients, only the one that makes the change is warned.
        let outputs = [&self.event.output, &self.event.twin_output];
        let is_named = outputs.iter().any(|it| it.contains(old.trim_start_matches('.')));
        if old != wanted.store && !is_named && !self.is_unchanged(&wanted.service) {
            return Err(self.violation("G1/left-behind", old));
        }
        Ok(())
    }

    /// A deploy cannot foresee a late crash, but must notice three of an updated service.
    fn check_crashes(&self, wanted: &Release) -> Verdict {
        let name = &wanted.service;
        let crashes = self
            .started(name)
            .iter()
            .filter(|it| it.release == *wanted && it.exit_code == Some(1))
            .count();
        if crashes >= 3 && self.event.release_before(name).is_some_and(|it| it != wanted) {
            return Err(
                self.violation("G4/crashes-ignored", &format!("{crashes} crashes of {name}"))
            );
        }
        Ok(())
    }

    fn check_update(&self, service: &str) -> Verdict {
        let command = &self.event.command;
        let mode = command.added_variable("MODE=").and_then(Mode::parse);
        if mode.is_some_and(Mode::fails_at_once) && !self.started(service).is_empty() {
            return Err(self.violation("G4/dead-release", service));
        }
        self.check_release(service, |it| command.updated(it))
    }

    /// The services of an earlier deploy run again, except those that the output names as kept.
    fn check_return(&self, previous: &Project, undone: &Event) -> Verdict {
        for (name, service) in previous.services.iter().filter(|it| it.0 != MIGRATION) {
            let wanted = previous.release(name);
            let full_name = format!("{}_{name} ", self.stack);
            if self
                .event
                .output
                .lines()
                .any(|it| it.contains(&full_name) && it.contains("not rolled back"))
            {
                if unrecorded::may_keep(self.hosts, self.event, previous, name) {
                    continue;
                }
                // The changes of another writer count too.
                let started = self.started(name);
                let since = started.first().map_or(self.event.end, |it| it.started);
                let is_volume = !wanted.store.is_empty() && !is_folder(&wanted.store);
                let has_written = |it: &Witness| {
                    it.release.store == wanted.store
                        && (it.is_serving() || it.last_served > Some(since))
                };
                let has_other_writer =
                    is_volume && self.hosts.history(self.stack).iter().any(has_written);
                if !has_other_writer && started.iter().all(|it| it.release.mode == Mode::Crash) {
                    return Err(self.violation("G5/kept-without-write", name));
                }
                continue;
            }
            if unrecorded::must_keep(self.hosts, self.event, self.earlier, previous, name) {
                return Err(self.violation("G2/older-image", &format!("{name} was rolled back")));
            }
            self.check_replicas(name, service["replicas"].parse().unwrap())?;
            self.check_release(name, |it| with_code_before(undone, &wanted, it))?;
        }
        Ok(())
    }

    /// Each witness of the service reports what `wanted` makes of its release.
    fn check_release(&self, service: &str, wanted: impl Fn(&Release) -> Release) -> Verdict {
        within(GRACE, || {
            let mut releases =
                self.serving(service).into_iter().map(|it| (wanted(&it.release), it.release));
            let Some((wanted, running)) = releases.find(|it| it.0 != it.1) else { return Ok(()) };
            let check =
                if wanted.source == running.source { "G4/wrong-release" } else { "G4/wrong-code" };
            Err(self.violation(check, &format!("{running:?} runs instead of {wanted:?}")))
        })
    }

    fn check_replicas(&self, service: &str, wanted: usize) -> Verdict {
        // The managers may count a task on a node whose fault they have not noticed yet.
        if !self.hosts.faulty.is_empty() {
            return Ok(());
        }
        within(GRACE, || {
            let serving = self.serving(service);
            let is_current = serving.iter().all(|it| it.last_served > Some(self.event.end));
            let newest = self
                .hosts
                .history(self.stack)
                .into_iter()
                .rfind(|it| it.release.service == service);
            if (serving.len() == wanted && is_current)
                || newest.is_some_and(|it| it.release.mode == Mode::CrashLate)
            {
                return Ok(());
            }
            let evidence = format!("{} of {wanted} replicas of {service} serve", serving.len());
            Err(self.violation("G4/wrong-replicas", &evidence))
        })
    }

    fn check_port(&self, service: &str, port: u16) -> Verdict {
        let addresses = self.hosts.addresses.values().filter(|_| self.hosts.faulty.is_empty());
        addresses.copied().try_for_each(|address| {
            within(GRACE, || {
                let page = netns_test::get((address, port).into(), GRACE / 4);
                let answer = page.and_then(|it| Ok(serde_json::from_str::<Release>(&it)?));
                if self.serving(service).iter().any(|it| answer.as_ref().ok() == Some(&it.release))
                {
                    return Ok(());
                }
                Err(self.violation("G4/no-answer", &format!("{address}:{port}: {answer:?}")))
            })
        })
    }

    fn check_gone(&self, is_removed: impl Fn(&str) -> bool) -> Verdict {
        within(GRACE, || {
            let left = self
                .hosts
                .serving(self.stack)
                .into_iter()
                .find(|it| is_removed(&it.release.service));
            left.map_or(Ok(()), |it| Err(self.violation("G4/still-runs", &it.release.service)))
        })
    }
}
