//! A rehearsal changes nothing in production, passes no release that crashes, and leaves nothing behind.
//!
//! The witnesses of a fork cannot reach the judge. One that does counts as a second writer of production's store.

use std::time::{Duration, Instant};
use std::{fs, thread};

use guarantees::Mode;
use netns_test::Pool;
use node_test::Ran;

use crate::hosts::Hosts;
use crate::project::{Project, replicas};
use crate::script::{Command, Script, Step};
use crate::stack::Stack;
use crate::stops::RunState;
use crate::violation::{Verdict, Violation};
use crate::within;

/// Ends the name of each rehearsal's fork.
const FORK: &str = "-rehearsal";
/// A fork may still start, and then waits a minute for a client that is gone.
const CLEANUP: Duration = Duration::from_secs(240);
const PASSED: [&str; 2] = ["Rehearsal verified", "Rehearsal started"];

/// Whether the command rehearses, and deploys nothing afterwards.
pub(crate) fn only_rehearses(command: &Command) -> bool {
    command.has("--verify") || (command.has("--rehearse") && command.has("--dry-run"))
}

/// Runs such a command, and checks what it claims.
pub(crate) fn run(hosts: &Hosts, stack: &Stack, command: &Command) -> Verdict {
    let name = &stack.project.name;
    hosts.check_out(&stack.project);
    let earlier_changes = changes_by(hosts, name, command);
    let results: Vec<Ran> = thread::scope(|scope| {
        let second = command.is_doubled.then(|| scope.spawn(|| execute(hosts, name, command)));
        let first = execute(hosts, name, command);
        [first].into_iter().chain(second.map(|client| client.join().unwrap())).collect()
    });
    for ran in &results {
        check_ending(command, ran)?;
        let has_passed = PASSED.iter().any(|verdict| ran.stdout.contains(verdict));
        // A fork leaves out stopped services, and a backup runs the revision of its time.
        let runs_files = command.has("--rehearse") && stack.run_state == RunState::Started;
        if has_passed && runs_files && crashes(&stack.project, command) {
            return Err(Violation::new("G4/rehearsal-passes-crash", ran));
        }
    }
    if let (Some(before), Some(after)) = (earlier_changes, changes_by(hosts, name, command))
        && after > before
    {
        return Err(Violation::new("G8/rehearsal-writes", &results[0]));
    }
    Ok(())
}

fn execute(hosts: &Hosts, stack: &str, command: &Command) -> Ran {
    let start = Instant::now();
    let ran = hosts.run(stack, command);
    let line = command.words.join(" ");
    let seconds = start.elapsed().as_secs_f32();
    let output: String = ran.stdout.lines().flat_map(|it| ["\n", stack, "|     ", it]).collect();
    println!("{stack}| {line}: {} after {seconds:.1} s{output}", result(&ran));
    ran
}

/// How many changes of the stack its history ascribes to such a command. `None` if no manager answers.
fn changes_by(hosts: &Hosts, stack: &str, command: &Command) -> Option<usize> {
    let history = hosts.admin(&format!("history --format json --stack {stack}"));
    let author = format!(r#""Command":"{}""#, command.name());
    (history.code == Some(0)).then(|| history.stdout.matches(&author).count())
}

const fn result(ran: &Ran) -> &'static str {
    match ran.code {
        None => "interrupted",
        Some(0) => "ok",
        Some(_) => "failed",
    }
}

fn check_ending(command: &Command, ran: &Ran) -> Verdict {
    if ran.code.is_none() && command.interrupt.is_none() {
        return Err(Violation::new("G4/command-hangs", ran).tag("rehearsal"));
    }
    // clap's exit code. The command would count as drawn, but never run.
    if ran.code == Some(2) {
        return Err(Violation::new("script/bad-usage", ran));
    }
    let has_failed =
        ["Rehearsal failed", "Cannot rehearse"].iter().any(|it| ran.stdout.contains(it));
    if ran.code == Some(0) && has_failed {
        return Err(Violation::new("G4/accounts-differ", ran).tag("rehearsal"));
    }
    if let Some((wanted, text)) = &command.expected
        && (wanted != result(ran) || !ran.stdout.contains(text))
    {
        return Err(Violation::new("script/unexpected-result", ran));
    }
    Ok(())
}

/// Whether the command deploys a service of the files that exits with 1 before it serves.
fn crashes(project: &Project, command: &Command) -> bool {
    let is_partial = project.services.contains_key(command.object());
    project.services.iter().any(|(name, service)| {
        let is_deployed = !is_partial || name == command.object();
        let fails = Mode::parse(&service["mode"]).is_some_and(Mode::fails_at_once);
        is_deployed && fails && replicas(service) > 0
    })
}

/// Waits until the managers and the disks have nothing of any fork. No node may have a fault.
pub(crate) fn await_cleanup(hosts: &Hosts, script: &Script) -> Verdict {
    let mut commands = script.steps.iter().filter_map(Step::command);
    if !commands.any(|command| command.has("--rehearse") || command.has("--verify")) {
        return Ok(());
    }
    within(CLEANUP, || {
        let left = leftovers(hosts);
        if left.is_empty() {
            return Ok(());
        }
        Err(Violation::new("G6/rehearsal-left-behind", left.join(", ")))
    })?;
    for node in hosts.addresses.keys() {
        Pool::of(&hosts.cluster, node).await_no_leak();
    }
    Ok(())
}

fn leftovers(hosts: &Hosts) -> Vec<String> {
    let mut left = Vec::new();
    for kind in ["stack", "service", "volume", "network", "secret", "config"] {
        let listed = hosts.admin(&format!("{kind} ls --format {{{{.Name}}}}"));
        if listed.code != Some(0) {
            left.push(listed.to_string());
        }
        let names = listed.stdout.lines().filter(|name| name.contains(FORK));
        left.extend(names.map(|name| format!("{kind} {name}")));
    }
    for node in hosts.addresses.keys() {
        let entries = fs::read_dir(hosts.cluster.volume_dir(node)).into_iter().flatten().flatten();
        let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
        let folders = names.filter(|name| name.contains(FORK));
        left.extend(folders.map(|name| format!("folder {name} on {node}")));
    }
    left
}
