//! G4 and G5 for the images of a registry: a release runs one build, whatever happens to its tag. A release that
//! cannot get its image stops nothing, and names the cause.

use crate::hosts::Hosts;
use crate::project::{MIGRATION, replicas};
use crate::registry::{Build, Obstacle};
use crate::releases::GRACE;
use crate::stack::Event;
use crate::violation::{Verdict, Violation};
use crate::within;
use crate::witnesses::Witness;

/// Each witness of a stack has a build that its tag had during a command that may look the tag up.
pub(crate) fn check_builds(witnesses: &[Witness], events: &[Event], builds: &[Build]) -> Verdict {
    for witness in witnesses.iter().filter(|it| it.release.source.is_empty()) {
        let Some(build) = builds.iter().find(|it| it.number == witness.build) else { continue };
        let next =
            builds.iter().find(|it| it.reference == build.reference && it.number > build.number);
        let has_chosen = |(position, event): (usize, &Event)| {
            (build.published..witness.started).contains(&event.start)
                && next.is_none_or(|it| event.start < it.published)
                && looks_up(event, &events[..position], &witness.release.service)
        };
        if !events.iter().enumerate().any(has_chosen) {
            let evidence = format!("no command has asked for {build:?} of {witness:?}");
            return Err(Violation::new("G4/tag-followed", evidence));
        }
    }
    Ok(())
}

/// Whether a command may give a service the build that its tag has at that time. Without `--pull`, `swarm up`
/// keeps the build of an unchanged image.
fn looks_up(event: &Event, earlier: &[Event], service: &str) -> bool {
    let image = event.project.pulled_image(service);
    let last = earlier.iter().rfind(|it| !it.is_refused);
    let is_unchanged = event.release_before(service).is_some()
        && last.is_some_and(|it| {
            it.is_deploy() && it.has_succeeded() && it.project.pulled_image(service) == image
        });
    let keeps = event.name == "up" && !event.command.has("--pull") && is_unchanged;
    event.is_deploy() && !event.is_refused && image.is_some() && !keeps
}

/// Judges a deploy that has just ended.
pub(crate) fn check_deploy(hosts: &Hosts, event: &Event) -> Verdict {
    let Some(registry) = &hosts.registry else { return Ok(()) };
    if !event.is_deploy() || event.code.is_none() || event.command.has("--detach") {
        return Ok(());
    }
    let builds = registry.builds();
    for service in event.project.services.keys().filter(|it| *it != MIGRATION) {
        let image = event.project.pulled_image(service);
        let current = builds.iter().rfind(|it| Some(&it.reference) == image.as_ref());
        let Some(current) = current else { continue };
        let obstacle = registry.obstacle(&event.project, service);
        let pull = Pull { event, service, current, obstacle };
        within(GRACE, || {
            let mut serving = hosts.serving(&event.project.name);
            serving.retain(|it| it.release.service == *service);
            if event.has_succeeded() {
                return pull.check_success(&serving);
            }
            pull.check_cause()?;
            let history = hosts.history(&event.project.name);
            let has_started = history.iter().any(|it| it.started > event.start);
            if has_started || !hosts.faulty.is_empty() {
                Ok(())
            } else {
                pull.check_stays(&serving)
            }
        })?;
    }
    Ok(())
}

/// One service of a deploy, whose image is in the registry.
struct Pull<'a> {
    event: &'a Event,
    service: &'a str,
    /// The build that its tag has.
    current: &'a Build,
    obstacle: Option<Obstacle>,
}

impl Pull<'_> {
    fn violation(&self, check: &'static str, evidence: &str) -> Verdict {
        let Self { event, service, obstacle, .. } = self;
        let output = &event.output;
        let evidence =
            format!("{service} with {obstacle:?}: {evidence}; the command printed:\n{output}");
        Err(Violation::new(check, evidence))
    }

    fn names_obstacle(&self) -> bool {
        let output = Vec::from_iter(self.event.output.split_whitespace()).join(" ");
        match self.obstacle {
            Some(Obstacle::ExpiredLogin) => output.contains("incorrect username or password"),
            Some(Obstacle::RateLimit) => output.contains("rate limit"),
            None => false,
        }
    }

    /// All replicas have one build. After `--pull` it is the tag's, unless the output says why not.
    fn check_success(&self, serving: &[Witness]) -> Verdict {
        let builds = Vec::from_iter(serving.iter().map(|it| it.build));
        if builds.iter().any(|it| *it != builds[0]) {
            return self.violation("G4/mixed-builds", &format!("builds {builds:?} serve"));
        }
        let current = self.current.number;
        let is_outdated = builds.iter().any(|it| *it != current);
        if is_outdated && self.event.command.has("--pull") && !self.names_obstacle() {
            return self.violation("G4/old-build", &format!("{builds:?} serve, not {current}"));
        }
        Ok(())
    }

    /// A command that blames the image names the obstacle.
    fn check_cause(&self) -> Verdict {
        let blames_image = self.event.output.contains(&self.current.reference);
        if self.obstacle.is_some() && blames_image && !self.names_obstacle() {
            return self.violation("G4/wrong-cause", "the obstacle is not named");
        }
        Ok(())
    }

    /// A deploy that has started nothing because of the registry leaves a healthy service up.
    fn check_stays(&self, serving: &[Witness]) -> Verdict {
        let before = self.event.release_before(self.service);
        let was_up = before.is_some_and(|it| it.mode.is_healthy());
        let should_run = replicas(&self.event.project.services[self.service]) > 0;
        if self.obstacle.is_some() && was_up && should_run && serving.is_empty() {
            return self.violation("G5/stopped-without-image", "no witness serves");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::scene::example::Example;

    const IMAGE: &str = "registry.test/s/witness:1";

    /// The first deploy had build 1 of two replicas. The tag has moved to build 2 before the command.
    fn moved(command: &str) -> (Example, [Build; 2]) {
        let mut example = Example::new("set web registry=private replicas=2", command);
        let first = example.earlier[0].start;
        example.event.start = first + Duration::from_secs(10);
        for witness in &mut example.witnesses {
            witness.build = 1;
            witness.started = first + Duration::from_secs(1);
        }
        example.event.before = example.witnesses.clone();
        let build = |number, published| Build { number, reference: IMAGE.into(), published };
        (example, [build(1, first), build(2, first + Duration::from_secs(5))])
    }

    #[test]
    fn only_a_command_that_looks_up_the_tag_may_start_its_new_build() {
        for (command, may) in [
            ("swarm up --pull always", true),
            ("swarm stack deploy s", true),
            ("swarm up", false),
            ("swarm service scale s_web=3", false),
            ("swarm service update --force s_web", false),
        ] {
            let (mut example, builds) = moved(command);
            example.start("web").build = 2;
            example.earlier.push(example.event);

            let verdict = check_builds(&example.witnesses, &example.earlier, &builds);

            assert_eq!(verdict.is_ok(), may, "{command}");
        }
    }

    #[test]
    fn successful_pull_leaves_one_build_and_explains_an_old_one() {
        for (running, output, expected) in [
            ([2, 2], "", None),
            ([1, 2], "", Some("G4/mixed-builds")),
            ([1, 1], "", Some("G4/old-build")),
            ([1, 1], "warning: you have reached your pull rate limit", None),
        ] {
            let (mut example, [_, current]) = moved("swarm up --pull always");
            example.prints(output);
            example.witnesses.iter_mut().zip(running).for_each(|(it, build)| it.build = build);
            let obstacle = Some(Obstacle::RateLimit);
            let pull = Pull { event: &example.event, service: "web", current: &current, obstacle };

            let verdict = pull.check_success(&example.witnesses);

            assert_eq!(verdict.err().map(|it| it.check), expected, "{running:?} {output}");
        }
    }

    #[test]
    fn failed_pull_names_its_cause_and_stops_nothing() {
        for (why, is_right) in [("not found", false), ("incorrect username or password", true)] {
            let (mut example, [_, current]) = moved("swarm up --pull always");
            example.prints(&format!("error: {IMAGE}: {why}"));
            let obstacle = Some(Obstacle::ExpiredLogin);
            let pull = Pull { event: &example.event, service: "web", current: &current, obstacle };

            assert_eq!(pull.check_cause().is_ok(), is_right);
            assert!(pull.check_stays(&example.witnesses).is_ok());
            assert!(pull.check_stays(&[]).is_err());
        }
    }
}
