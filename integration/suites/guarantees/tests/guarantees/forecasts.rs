//! G6: the loss of a node has the effects that `explain --without` has forecast.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::thread;
use std::time::{Duration, Instant};

use node_test::DEADLINE;

use crate::hosts::Hosts;
use crate::stack::Stack;
use crate::violation::{Verdict, Violation};
use crate::within;
use crate::witnesses::Witness;

/// After the managers have noticed the loss, a replacement that nobody has forecast starts within this time.
const REACTION: Duration = Duration::from_secs(15);
/// An automatic failover waits for a lease of 30 s, and may have to try again.
const RECOVERY: Duration = Duration::from_secs(120);

/// A node that is about to lose its power, and the forecast for it.
pub(crate) struct Loss {
    pub(crate) node: String,
    host: IpAddr,
    pub(crate) at: Instant,
    pub(crate) keeps_quorum: bool,
    /// The effect on each service, by its full name.
    effects: BTreeMap<String, String>,
    /// The services that were at rest. A release or a crash would have effects of its own.
    subjects: Vec<Subject>,
}

struct Subject {
    stack: String,
    /// Its full name.
    name: String,
    /// Its witnesses before the loss, one for each replica.
    witnesses: Vec<Witness>,
    /// The full names of the services in its `depends_on`.
    needs: Vec<String>,
}

impl Loss {
    /// Asks for the forecast.
    pub(crate) fn foresee<'a>(
        hosts: &Hosts,
        node: &str,
        stacks: impl Iterator<Item = &'a Stack>,
    ) -> Result<Self, Violation> {
        let subjects = stacks.flat_map(|it| subjects(hosts, it)).collect();
        let ran = hosts.admin(&format!("explain --without {node} --format json"));
        if ran.code != Some(0) {
            return Err(Violation::new("G6/no-forecast", ran));
        }
        print!("{}", ran.stdout);
        let rows = ran.objects();
        let effects = rows.iter().map(|row| {
            let text = |key: &str| row[key].as_str().unwrap().to_owned();
            (text("Name"), text("Effect"))
        });
        let effects = BTreeMap::from_iter(effects);
        let keeps_quorum = effects["quorum"] == "holds";
        let host = hosts.addresses[node];
        Ok(Self { node: node.into(), host, at: Instant::now(), keeps_quorum, effects, subjects })
    }

    /// A script that expects an effect on a service also expects the service to be judged.
    pub(crate) fn check_expected(&self, effects: &[(String, String)]) -> Verdict {
        for (service, expected) in effects {
            let is_judged = self.services().any(|it| it == service);
            let effect = if is_judged { self.effect(service) } else { "not at rest" };
            if effect != expected {
                return Err(Violation::new(
                    "script/unexpected-result",
                    format!("{service}: {effect}"),
                ));
            }
        }
        Ok(())
    }

    /// The full names of the services that it judges.
    pub(crate) fn services(&self) -> impl Iterator<Item = &str> {
        self.subjects.iter().map(|it| it.name.as_str())
    }

    fn effect(&self, service: &str) -> &str {
        self.effects.get(service).map_or("no forecast", String::as_str)
    }
}

fn subjects(hosts: &Hosts, stack: &Stack) -> Vec<Subject> {
    let name = &stack.project.name;
    let state = hosts.admin(&format!("stack status --format {{{{.State}}}} {name}")).stdout;
    if ["running", "rolling back"].contains(&state.trim()) || stack.may_operate_on_volumes() {
        return Vec::new();
    }
    let serving = hosts.serving(name);
    let services = hosts.services(name).unwrap_or_default().into_iter();
    let at_rest = services.filter_map(|service| {
        let own = serving.iter().filter(|it| it.release.service == service.name());
        let witnesses = Vec::from_iter(own.cloned());
        let is_at_rest = service.mode().is_healthy()
            && !["updating", "rollback_started"].contains(&service.update_state())
            && witnesses.len() == service.replicas().max(1)
            && witnesses.iter().all(|it| service.specifies(&it.release));
        let needs =
            service.variable("NEEDS=").split_terminator(' ').map(|it| format!("{name}_{it}"));
        is_at_rest.then(|| Subject {
            stack: name.clone(),
            name: service.full_name().into(),
            witnesses,
            needs: needs.collect(),
        })
    });
    at_rest.collect()
}

/// Waits for the copies of pulled images that `doctor` promises. One that arrived after the forecast would
/// change the effects.
pub(crate) fn await_spare_images(hosts: &Hosts) -> Verdict {
    if hosts.registry.is_none() {
        return Ok(());
    }
    within(RECOVERY, || {
        let doctor = hosts.admin("doctor");
        let report = Vec::from_iter(doctor.stdout.split_whitespace()).join(" ");
        if report.contains("a second node copies it") {
            return Err(Violation::new("G6/no-spare-image", doctor));
        }
        Ok(())
    })
}

/// Waits until the managers have had the time to replace what was on the node.
pub(crate) fn await_reaction(hosts: &Hosts, loss: &Loss) -> Verdict {
    if loss.keeps_quorum {
        within(DEADLINE, || {
            let ran = hosts.admin("node ls --format {{.Hostname}}:{{.Status}}");
            let is_down = ran.stdout.lines().any(|it| it == format!("{}:Down", loss.node));
            if is_down {
                Ok(())
            } else {
                Err(Violation::new("G6/wrong-forecast", ran).tag("quorum"))
            }
        })?;
    }
    thread::sleep(REACTION);
    Ok(())
}

/// Judges the services of these stacks.
pub(crate) fn judge(hosts: &Hosts, loss: &Loss, stacks: &[String]) -> Verdict {
    let subjects = || loss.subjects.iter().filter(|it| stacks.contains(&it.stack));
    within(RECOVERY, || subjects().try_for_each(|it| check(loss, it, &hosts.serving(&it.stack))))
}

/// `serving` has the witnesses of the service's stack on the remaining nodes.
fn check(loss: &Loss, subject: &Subject, serving: &[Witness]) -> Verdict {
    let before = &subject.witnesses;
    let release = &before[0].release;
    let after = Vec::from_iter(serving.iter().filter(|it| it.release.service == release.service));
    let lost = Vec::from_iter(before.iter().filter(|it| it.host == loss.host));
    let has_stayed = |old: &Witness| after.iter().any(|it| it.id == old.id);
    let is_complete = after.len() == before.len();
    // Members with their own volumes need a majority.
    let has_members = before.iter().any(|it| it.release.store != release.store);
    let works = after.len() > if has_members { before.len() / 2 } else { 0 };
    let lacks_dependency =
        subject.needs.iter().any(|it| ["stops", "fails-over"].contains(&loss.effect(it)));
    let effect = loss.effect(&subject.name);
    let holds = match effect {
        // One of several replicas may move to a node that has returned.
        "unaffected" => {
            lost.is_empty() && is_complete && before.iter().any(has_stayed) && !lacks_dependency
        }
        "moves" => is_complete && !lost.is_empty() && !lacks_dependency,
        "fails-over" => is_complete && !lost.is_empty(),
        "degraded" => works && !is_complete && !lacks_dependency,
        "impaired" => works && lacks_dependency,
        "stops" => !works,
        _ => false,
    };
    if holds {
        return Ok(());
    }
    let evidence = format!(
        "{}: {effect} without {}, which had {} of its {} witnesses; {} serve, and it needs {:?}",
        subject.name,
        loss.node,
        lost.len(),
        before.len(),
        after.len(),
        subject.needs
    );
    Err(Violation::new("G6/wrong-forecast", evidence).tag(effect))
}

#[cfg(test)]
pub(crate) mod tests {
    use guarantees::Release;

    use super::*;

    fn witness(id: usize, host: u8) -> Witness {
        let release = Release { service: "db".into(), ..Release::default() };
        let mut witness = Witness::new(release, [host; 4].into(), &[]);
        witness.id = id;
        witness
    }

    /// The loss of w1, which is host 1. `s_db` has a witness on each of `hosts`.
    pub(crate) fn loss(effect: &str, hosts: &[u8]) -> Loss {
        let witnesses = hosts.iter().enumerate().map(|(id, host)| witness(id, *host)).collect();
        Loss {
            node: "w1".into(),
            host: [1_u8; 4].into(),
            at: Instant::now(),
            keeps_quorum: true,
            effects: [("s_db".into(), effect.into())].into(),
            subjects: vec![Subject {
                stack: "s".into(),
                name: "s_db".into(),
                witnesses,
                needs: Vec::new(),
            }],
        }
    }

    #[test]
    fn only_the_effect_that_has_happened_holds() {
        // The hosts of the witnesses before, and the ids of those that serve afterwards.
        let cases: [(&[u8], &[usize], &[&str]); 7] = [
            (&[2], &[0], &["unaffected"]),
            (&[2], &[], &["stops"]),
            (&[2], &[9], &[]),
            (&[1], &[], &["stops"]),
            (&[1], &[9], &["moves", "fails-over"]),
            (&[1, 2], &[1], &["degraded"]),
            (&[1, 2], &[1, 9], &["moves", "fails-over"]),
        ];

        for (hosts, ids, expected) in cases {
            let serving = Vec::from_iter(ids.iter().map(|id| witness(*id, 2)));
            let mut effects =
                vec!["unaffected", "moves", "fails-over", "degraded", "impaired", "stops", "other"];
            effects.retain(|effect| {
                let loss = loss(effect, hosts);
                check(&loss, &loss.subjects[0], &serving).is_ok()
            });

            assert_eq!(effects, expected, "{hosts:?} {ids:?}");
        }
    }

    #[test]
    fn service_whose_dependency_stops_is_not_unaffected() {
        for (effect, holds) in [("unaffected", false), ("impaired", true)] {
            let mut loss = loss(effect, &[2]);
            loss.effects.insert("s_pg".into(), "stops".into());
            loss.subjects[0].needs.push("s_pg".into());

            assert_eq!(check(&loss, &loss.subjects[0], &[witness(0, 2)]).is_ok(), holds);
        }
    }

    #[test]
    fn members_stop_without_a_majority() {
        for (effect, holds) in [("stops", true), ("degraded", false)] {
            let mut loss = loss(effect, &[1, 1, 2]);
            loss.subjects[0].witnesses[2].release.store = "s_member-3".into();

            assert_eq!(check(&loss, &loss.subjects[0], &[witness(2, 2)]).is_ok(), holds);
        }
    }
}
