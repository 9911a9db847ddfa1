//! G6: the first remedy of a problem destroys nothing if a gentler one works.
//!
//! The judge reads the commands of a remedy, and ignores the loss that Swarm declares. It notes each problem
//! that leads with a destructive command. That becomes a violation when the judge has cured the problem
//! without one.

use serde_json::Value;

use crate::hosts::Hosts;
use crate::script::Step;
use crate::violation::{Verdict, Violation};

/// Commands that delete data, take it out of use, or lower protection.
const DESTRUCTIVE: [&str; 13] = [
    "node rm",
    "node demote",
    "leave",
    "volume rm",
    "volume prune",
    "volume reset",
    "volume expire",
    "volume restore",
    "volume failover",
    "volume import",
    "stack restore",
    "stack rm",
    "service rm",
];
/// Options that make any command destructive.
const DESTRUCTIVE_OPTIONS: [&str; 6] = [
    "--data",
    "--move-without-data",
    "--force-new-cluster",
    "--take-over",
    "--label-rm",
    "per-node",
];

/// The `swarm` commands in a text, without the program's name.
fn commands(text: &str) -> impl Iterator<Item = &str> {
    text.split("`swarm ").skip(1).filter_map(|rest| rest.split('`').next())
}

fn destroys(command: &str) -> bool {
    let has = |option: &&str| command.split(' ').any(|word| word == *option);
    // With `--as`, a restore makes another volume.
    !has(&"--as")
        && (DESTRUCTIVE.iter().any(|verb| command.starts_with(verb))
            || DESTRUCTIVE_OPTIONS.iter().any(has))
}

fn first_remedy(problem: &Value) -> &str {
    problem["Remedies"][0]["Action"].as_str().unwrap_or_default()
}

fn leads_with_loss(problem: &Value) -> bool {
    commands(first_remedy(problem)).next().is_some_and(destroys)
}

/// The incidents that `doctor` lists: each root cause, and then its effects.
fn incidents(hosts: &Hosts) -> Vec<Vec<Value>> {
    let ran = hosts.admin("doctor --format json");
    let roots = ran.stdout.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let incident = |root: Value| {
        let effects = root["Effects"].as_array().cloned().unwrap_or_default();
        Vec::from_iter([root].into_iter().chain(effects))
    };
    roots.map(incident).collect()
}

/// Problems whose first remedy is destructive.
#[derive(Default)]
pub(crate) struct Suspects(Vec<Value>);

impl Suspects {
    /// Of the nodes that the judge has turned off, and can start again.
    pub(crate) fn of_lost_nodes(hosts: &Hosts) -> Self {
        let is_lost = |root: &Value| {
            root["Kind"] == "node_down" && hosts.faulty.iter().any(|node| root["Object"] == **node)
        };
        let lost = incidents(hosts).into_iter().filter(|incident| is_lost(&incident[0]));
        Self(lost.flatten().filter(leads_with_loss).collect())
    }

    /// Adds the faults of a stack.
    pub(crate) fn add_stack(&mut self, hosts: &Hosts, stack: &str) {
        let is_own = |problem: &Value| problem["Stack"] == stack && problem["Severity"] == "fault";
        self.0
            .extend(incidents(hosts).into_iter().flatten().filter(is_own).filter(leads_with_loss));
    }

    /// Call this after `cure`, which destroys nothing, has brought the services back.
    pub(crate) fn cured_by(&self, cure: &str) -> Verdict {
        self.0.first().map_or(Ok(()), |problem| Err(needless_loss(problem, cure)))
    }
}

fn needless_loss(problem: &Value, cure: &str) -> Violation {
    let remedy = first_remedy(problem);
    let evidence = format!("{} leads with \"{remedy}\", but {cure} works", problem["Problem"]);
    Violation::new("G6/needless-loss", evidence)
}

/// With all nodes up, the writes that a failover has left behind can be read. So the first remedy must
/// rescue them, and Swarm must find the data for the fork that it names.
pub(crate) fn check_rescues(hosts: &Hosts, stack: &str) -> Verdict {
    let problems = incidents(hosts).into_iter().flatten();
    for problem in problems.filter(|it| it["Kind"] == "failover" && it["Stack"] == stack) {
        if leads_with_loss(&problem) {
            return Err(needless_loss(&problem, "reading the old copy"));
        }
        let Some(fork) = commands(first_remedy(&problem)).find(|it| it.starts_with("up ")) else {
            continue;
        };
        // The witnesses of a fork could not reach the judge, so it only asks for the plan.
        let step = Step::parse(&format!("swarm {}", fork.replacen("up ", "up --dry-run ", 1)));
        let ran = hosts.run(stack, step.command().unwrap());
        // The node removes an old copy without later writes, also while the judge looks.
        let is_listed = || incidents(hosts).iter().flatten().any(|it| it["Key"] == problem["Key"]);
        if !ran.to_string().contains("(old copy)") && ran.stderr.contains("fork") && is_listed() {
            return Err(Violation::new("G6/rescue-fails", ran));
        }
    }
    Ok(())
}

#[test]
fn first_command_decides_whatever_loss_is_declared() {
    for (action, is_suspect) in [
        ("start w1, or check its daemon and network", false),
        ("if the host is lost: `swarm node rm --force w1`", true),
        ("run `swarm stack rollback --data shop`", true),
        ("run `swarm stack rollback shop`", false),
        ("run `swarm up -p rescue --data-from shop db`", false),
        ("run `swarm volume restore pg --as pg-dump`", false),
    ] {
        let problem = serde_json::json!({ "Remedies": [{ "Action": action, "Loss": "nothing" }] });

        let suspects = Suspects([problem].into_iter().filter(leads_with_loss).collect());

        assert_eq!(suspects.cured_by("a restart").is_err(), is_suspect, "{action}");
    }
}
