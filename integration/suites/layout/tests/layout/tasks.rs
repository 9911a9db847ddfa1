//! A background task of the daemon must be supervised: otherwise its panic leaves a daemon that only looks alive.
//!
//! `tasks.txt` lists each file that starts a task or thread without `swarm-supervisor`, and how its end is noticed.

use std::collections::BTreeMap;
use std::path::Path;

use proc_macro2::TokenTree;

use crate::messages::{inner, name, product_code, without_tests};
use crate::root;
use crate::style::is_punct;

/// The crates whose code doesn't run in the daemon, and the supervisor itself.
const EXEMPT: [&str; 6] = ["client", "dev", "import", "log-writer", "supervisor", "swarm"];
/// A task whose code calls one of these is supervised.
const SUPERVISORS: [&str; 4] = ["supervise", "stop_on_panic", "catch", "Part"];

#[derive(PartialEq, Eq, Debug)]
enum Start {
    Unsupervised,
    /// `thread::spawn` and `Scope::spawn` panic if the host refuses the thread.
    MayPanic,
}

fn is_supervised(tokens: &[TokenTree]) -> bool {
    tokens.iter().any(|it| SUPERVISORS.contains(&name(it).as_str()) || is_supervised(&inner(it)))
}

/// The start of a task or thread with which the tokens begin.
fn start(tokens: &[TokenTree]) -> Option<Start> {
    let (owner, call) = match tokens {
        [owner, dot, function, call, ..] if is_punct(dot, '.') && is_spawn(function) => {
            (owner, call)
        }
        [owner, _, colon, function, call, ..] if is_punct(colon, ':') && is_spawn(function) => {
            match name(owner).as_str() {
                "thread" => return Some(Start::MayPanic),
                "tokio" | "task" => (owner, call),
                _ => return None,
            }
        }
        _ => return None,
    };
    let arguments = inner(call);
    // Without arguments it starts a process. A method of `self` has its own call of `spawn`.
    let is_task = !arguments.is_empty() && name(owner) != "self";
    (is_task && !is_supervised(&arguments)).then_some(Start::Unsupervised)
}

fn is_spawn(token: &TokenTree) -> bool {
    ["spawn", "spawn_local", "spawn_on"].contains(&name(token).as_str())
}

fn starts(tokens: &[TokenTree]) -> Vec<Start> {
    let mut found = Vec::new();
    for (position, token) in tokens.iter().enumerate() {
        found.extend(start(&tokens[position..]));
        if let [thread, _, _, scope, body, ..] = &tokens[position..]
            && name(thread) == "thread"
            && name(scope) == "scope"
            && !starts(&inner(body)).is_empty()
        {
            found.push(Start::MayPanic);
        }
        found.extend(starts(&inner(token)));
    }
    found
}

fn runs_in_daemon(path: &Path) -> bool {
    path.starts_with("swarm/src/cmd/daemon")
        || path == "swarm/src/cmd/daemon.rs"
        || !EXEMPT.iter().any(|it| path.starts_with(it))
}

#[test]
fn every_task_of_the_daemon_is_supervised_or_listed() {
    let list = root().join("integration/suites/layout/tests/layout/tasks.txt");
    let list = std::fs::read_to_string(list).unwrap();
    let rows = list.lines().filter(|it| !it.is_empty() && !it.starts_with('#'));
    let mut listed: BTreeMap<&Path, usize> = rows
        .map(|row| row.split_once(' ').unwrap())
        .map(|(count, path)| (Path::new(path), count.parse().unwrap()))
        .collect();
    let mut report = String::new();

    for (path, tokens) in product_code().iter().filter(|(path, _)| runs_in_daemon(path)) {
        let starts = starts(tokens);
        let shown = path.display();
        if starts.contains(&Start::MayPanic) {
            report += &format!("crates/{shown}: start threads with `thread::Builder`\n");
        }
        if starts.len() != listed.remove(path.as_path()).unwrap_or(0) {
            let count = starts.len();
            report += &format!("use swarm-supervisor, or put this in tasks.txt: {count} {shown}\n");
        }
    }

    assert!(report.is_empty(), "\n{report}");
    assert!(listed.is_empty(), "tasks.txt lists files that don't exist: {listed:?}");
}

#[test]
fn rule_tells_supervised_tasks_from_others() {
    let found = |code: &str| starts(&without_tests(code).0);

    for bare in ["tokio::spawn(run())", "self.tracker.spawn(work)", "Builder::new().spawn(body)"] {
        assert_eq!(found(bare), [Start::Unsupervised], "{bare}");
    }
    for panics in ["std::thread::spawn(body)", "thread::scope(|it| it.spawn(body).join())"] {
        assert!(found(panics).contains(&Start::MayPanic), "{panics}");
    }
    for good in [
        r#"swarm_supervisor::spawn("a part", run)"#,
        r#"tasks.spawn(supervise("a part", run))"#,
        "command.spawn()",
        "#[cfg(test)] mod tests { fn f() { tokio::spawn(run()); } }",
    ] {
        assert_eq!(found(good), [], "{good}");
    }
}
