use guarantees::Found;

use super::*;
use crate::data::check_external;
use crate::project::Project;
use crate::script::{Action, StackAction, Step};

const WARNING: &str = "warning: s_v has a second writer";

/// Runs steps that are separated by `; `, and returns the last files and the commands. Each command
/// prints `output` and succeeds, unless it ends with `=> refused`.
fn run(steps: &str, output: &str) -> (Project, Vec<Event>) {
    let mut files = Project::new("s");
    let mut events = Vec::new();
    for line in steps.split("; ") {
        match Step::parse(line).action {
            Action::Stack(_, StackAction::Edit(edit)) => files.edit(&edit),
            Action::Stack(name, StackAction::Run(command)) => {
                let project = Project { name, ..files.clone() };
                let mut event = Event::begin(&command, &project, Vec::new());
                event.is_refused = command.expected.is_some();
                event.code = Some(event.is_refused.into());
                event.output = output.into();
                events.push(event);
            }
            _ => panic!("unexpected step {line}"),
        }
    }
    (files, events)
}

/// Judges a witness of `second`, given as stack and service, that finds one of `s_db` on its store.
fn verdict(steps: &str, output: &str, second: [&str; 2]) -> &'static str {
    let (files, events) = run(steps, output);
    let first = Witness::new(files.release("db"), [0; 4].into(), &[]);
    let mut release = files.release("db");
    [release.stack, release.service] = second.map(String::from);
    let mut second = Witness::new(release, first.host, std::slice::from_ref(&first));
    second.found = Some(Found { writers: vec![first.id], ..Found::default() });
    check(&[first, second], &Vec::from_iter(&events)).err().map_or("holds", |it| it.check)
}

#[test]
fn nothing_but_a_declaration_excuses_two_servers() {
    for (shared, expected) in [("", Some("G2/two-servers")), ("true", None)] {
        let steps =
            format!("s: set db mount=v replicas=2 shared={shared}; s: docker stack deploy s");
        let (files, events) = run(&steps, WARNING);
        let mut first = Witness::new(files.release("db"), [0; 4].into(), &[]);
        first.found = Some(Found { is_server: true, ..Found::default() });
        let mut second =
            Witness::new(files.release("db"), first.host, std::slice::from_ref(&first));
        second.found = Some(Found { is_server: true, writers: vec![first.id], ..Found::default() });

        let verdict = check(&[first, second], &Vec::from_iter(&events));

        assert_eq!(verdict.err().map(|it| it.check), expected);
    }
}

#[test]
fn replicas_need_a_declaration_or_dockers_api() {
    let violation = "G2/two-replicas";
    for mount in ["v", "./v"] {
        for (steps, expected) in [
            ("s: set db replicas=2; s: swarm up", violation),
            ("s: set db replicas=2; s: swarm stack deploy s", violation),
            ("s: swarm service scale s_db=2", violation),
            ("s: set db replicas=2 shared=true; s: swarm up", "holds"),
            ("s: set db replicas=2 shared=true; s: swarm up => refused", violation),
            ("s: set db shared=true; s: swarm up; s: set db shared=; s: swarm up", violation),
            ("s: set db replicas=2; s: docker stack deploy s", "holds"),
            ("s: docker service scale s_db=2", "holds"),
            (
                "s: docker service scale s_db=2; s: swarm up; s: swarm service scale s_db=2",
                violation,
            ),
        ] {
            let steps = format!("s: set db mount={mount}; {steps}");

            assert_eq!(verdict(&steps, WARNING, ["s", "db"]), expected, "{steps}");
        }
    }
}

#[test]
fn second_stack_needs_a_declaration_or_dockers_api() {
    let violation = "G2/two-stacks";
    for mount in ["mount=v volume=fixed", "mount=./v", "mount=./v build=copy"] {
        for (steps, expected) in [
            ("s-staging: swarm up -p s-staging", violation),
            ("s-staging: swarm stack deploy s-staging", violation),
            ("s: set db shared=true; s-staging: swarm up -p s-staging", "holds"),
            ("s-staging: docker stack deploy s-staging", "holds"),
        ] {
            let steps = format!("s: set db {mount}; s: swarm up; {steps}");

            assert_eq!(verdict(&steps, WARNING, ["s-staging", "db"]), expected, "{steps}");
        }
    }
}

#[test]
fn another_service_needs_the_same_file_or_a_warning() {
    for (steps, output, expected) in [
        ("s: set cron mount=v; s: swarm up", "", "holds"),
        ("s: swarm service create cron", WARNING, "holds"),
        ("s: swarm service create cron", "", "G2/second-writer"),
        ("s: swarm service create cron => refused", WARNING, "G2/second-writer"),
    ] {
        let steps = format!("s: set db mount=v; {steps}");

        assert_eq!(verdict(&steps, output, ["s", "cron"]), expected, "{steps}");
    }
}

#[test]
fn up_may_mount_only_an_external_volume_that_exists() {
    for (earlier, is_allowed) in [
        ("s: swarm volume create s_v", true),
        ("s: set db mount=v; s: swarm up", true),
        ("s: set db mount=v volume=external; s: swarm stack deploy s", true),
        ("s: swarm volume create s_other", false),
        ("s: set db mount=v; s: swarm up => refused", false),
    ] {
        let (files, events) =
            run(&format!("{earlier}; s: set db mount=v volume=external; s: swarm up"), "");
        let witness = Witness::new(files.release("db"), [0; 4].into(), &[]);

        let verdict = check_external(&witness, &Vec::from_iter(&events));

        assert_eq!(verdict.is_ok(), is_allowed, "{earlier}");
    }
}

#[test]
fn doctor_replaces_only_the_warning_that_docker_drops() {
    let listed = "volume s_v has a second writer: service s_db and service\n  s_pg write to it";
    for (client, output, doctor, expected) in [
        ("docker", "Creating service s_pg", listed, true),
        ("docker", "Creating service s_pg", "", false),
        ("docker", "Creating service s_web", listed, false),
        ("docker", "Updating service s_pg", listed, false),
        ("swarm", "Creating service s_pg", listed, false),
    ] {
        let step = Step::parse(&format!("s: {client} stack deploy -c compose.yaml s"));
        let mut event = Event::begin(step.command().unwrap(), &Project::new("s"), Vec::new());
        event.output = output.into();
        event.doctor = doctor.into();

        assert_eq!(is_listed(&event, "s_v"), expected, "{client}: {output}");
    }
}
