//! Tests the answers for names, without sockets and files.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::slice::from_ref;

use hickory_proto::op::{Edns, Message, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use proptest::prelude::*;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::answer::{Asker, Reply, Transport, reply, server_failure};
pub(crate) use super::samples::{add_service, add_task, network};
use super::zone::{Found, Zone, by_name};
use crate::cluster::ClusterNetwork;

fn asker<'a>(task: &'a str, zones: &'a [Rc<Zone>]) -> Asker<'a> {
    static NO_LINKS: BTreeMap<String, String> = BTreeMap::new();
    Asker { task, zones, links: &NO_LINKS }
}

/// Parts of an answer that the tests compare.
#[derive(Debug, PartialEq)]
struct Answer {
    code: ResponseCode,
    /// Values of the records, sorted.
    records: Vec<String>,
    truncated: bool,
}

fn answer(records: &[&str]) -> Option<Answer> {
    let records = records.iter().map(|&record| record.to_owned()).collect();
    Some(Answer { code: ResponseCode::NoError, records, truncated: false })
}

fn query(name: &str, kind: RecordType) -> Message {
    let mut query = Message::query();
    let mut name = Name::from_ascii(name).unwrap();
    name.set_fqdn(true);
    query.add_query(Query::query(name, kind));
    query
}

fn reply_to(networks: &[ClusterNetwork], query: &Message, transport: Transport) -> Option<Message> {
    reply_to_task("", networks, query, transport)
}

fn reply_to_task(
    task: &str,
    networks: &[ClusterNetwork],
    query: &Message,
    transport: Transport,
) -> Option<Message> {
    let zones: Vec<_> = networks.iter().map(|network| Rc::new(Zone::new(network))).collect();
    let mut random = StdRng::seed_from_u64(7);
    match reply(&query.to_vec().unwrap(), transport, asker(task, &zones), &mut random) {
        Reply::Answer(answer) => Some(Message::from_vec(&answer).unwrap()),
        Reply::Forward => None,
        Reply::Ignore => panic!("a query was ignored"),
    }
}

/// Sends a query over UDP; `None` if it would be forwarded.
fn ask(networks: &[ClusterNetwork], name: &str, kind: RecordType) -> Option<Answer> {
    ask_for("", networks, name, kind)
}

/// The same query from a certain task.
fn ask_for(
    task: &str,
    networks: &[ClusterNetwork],
    name: &str,
    kind: RecordType,
) -> Option<Answer> {
    let query = query(name, kind);
    let reply = reply_to_task(task, networks, &query, Transport::Udp)?;
    assert_eq!(reply.metadata.id, query.metadata.id);
    assert_eq!(reply.queries, query.queries);
    assert!(
        reply.answers.iter().all(|record| record.ttl == 1 && record.name == query.queries[0].name)
    );
    let mut records: Vec<_> = reply.answers.iter().map(|record| record.data.to_string()).collect();
    records.sort();
    Some(Answer {
        code: reply.metadata.response_code,
        records,
        truncated: reply.metadata.truncation,
    })
}

#[test]
fn names_have_ipv6_addresses_on_a_network_with_ipv6() {
    let mut old = network("old", 1);
    let mut six = network("six", 2);
    add_service(&mut old, "web", Some([10, 0, 1, 2]), &[]);
    add_service(&mut six, "web", Some([10, 0, 2, 2]), &[]);
    add_task(&mut six, "web", [10, 0, 2, 3], true);
    six.ipv6_gateway = "fd00::1/64".parse().ok();
    six.services.values_mut().for_each(|it| it.virtual_ipv6 = "fd00::2".parse().ok());
    six.endpoints.values_mut().for_each(|it| it.ipv6 = "fd00::3".parse().ok());
    let networks = [old, six];
    let reverse = |last: u8| format!("{last}.{}d.f.ip6.arpa", "0.".repeat(29));

    for (name, kind, expected) in [
        ("web", RecordType::A, "10.0.1.2"),
        ("web", RecordType::AAAA, "fd00::2"),
        ("tasks.web", RecordType::AAAA, "fd00::3"),
        ("web.3", RecordType::A, "10.0.2.3"),
        ("web.3", RecordType::AAAA, "fd00::3"),
        (reverse(2).as_str(), RecordType::PTR, "web.six."),
        (reverse(3).as_str(), RecordType::PTR, "web.3.six."),
    ] {
        assert_eq!(ask(&networks, name, kind), answer(&[expected]), "{name} {kind}");
    }
    assert_eq!(ask(&networks, "web.old", RecordType::AAAA), answer(&[]));
    assert_eq!(ask(&networks, &reverse(9), RecordType::PTR).unwrap().code, ResponseCode::NXDomain);
}

/// `web` has a virtual address and the alias `www`, `db` has no virtual address. One task of each
/// is leaving.
fn back() -> ClusterNetwork {
    let mut back = network("back", 1);
    add_service(&mut back, "web", Some([10, 0, 1, 2]), &["www", "web"]);
    add_service(&mut back, "db", None, &["Cache"]);
    for (service, last, serving) in [
        ("web", 10, true),
        ("web", 11, true),
        ("web", 12, false),
        ("db", 20, true),
        ("db", 21, false),
    ] {
        add_task(&mut back, service, [10, 0, 1, last], serving);
    }
    back
}

#[test]
fn services_tasks_aliases_and_containers_have_addresses() {
    let networks = [back()];
    for (name, addresses) in [
        ("web", &["10.0.1.2"][..]),
        ("www", &["10.0.1.2"]),
        ("tasks.web", &["10.0.1.10", "10.0.1.11"]),
        ("tasks.www", &["10.0.1.10", "10.0.1.11"]),
        ("db", &["10.0.1.20"]),
        ("cache", &["10.0.1.20"]),
        ("tasks.db", &["10.0.1.20"]),
        ("web.11", &["10.0.1.11"]),
        ("web.back", &["10.0.1.2"]),
        ("tasks.web.back", &["10.0.1.10", "10.0.1.11"]),
        ("web.11.back", &["10.0.1.11"]),
        ("localhost", &["127.0.0.1"]),
    ] {
        assert_eq!(ask(&networks, name, RecordType::A), answer(addresses), "{name}");
        let other_case = format!("{}.", name.to_uppercase());
        assert_eq!(ask(&networks, &other_case, RecordType::A), answer(addresses), "{other_case}");
    }
}

#[test]
fn a_known_name_without_such_a_record_has_an_empty_answer() {
    let networks = [back()];
    for (name, kind) in [
        ("web", RecordType::AAAA),
        ("tasks.db", RecordType::MX),
        ("web.11", RecordType::TXT),
        // The task stopped serving.
        ("web.12", RecordType::A),
        ("localhost", RecordType::AAAA),
    ] {
        assert_eq!(ask(&networks, name, kind), answer(&[]), "{name} {kind}");
    }
}

#[test]
fn a_service_without_a_serving_task_stays_known() {
    let mut back = back();
    back.endpoints.clear();

    assert_eq!(ask(&[back.clone()], "web", RecordType::A), answer(&["10.0.1.2"]));
    assert_eq!(ask(&[back.clone()], "db", RecordType::A), answer(&[]));
    assert_eq!(ask(&[back], "tasks.web", RecordType::A), answer(&[]));
}

#[test]
fn other_names_are_for_other_servers() {
    let mut ingress = network("ingress", 2);
    ingress.ingress = true;
    add_service(&mut ingress, "mesh", None, &[]);
    add_task(&mut ingress, "mesh", [10, 0, 2, 9], true);
    let networks = [back(), ingress];

    for name in ["example.com", "web.example.com", "web.front", "back", "mesh", "tasks.mesh", "."] {
        assert_eq!(ask(&networks, name, RecordType::A), None, "{name}");
    }
    assert_eq!(ask(&[], "web", RecordType::A), None);
}

#[test]
fn the_first_network_that_has_an_address_answers() {
    let mut front = network("front", 2);
    add_service(&mut front, "web", Some([10, 0, 2, 2]), &[]);
    add_service(&mut front, "db", Some([10, 0, 2, 3]), &[]);
    let mut back = back();
    back.endpoints.clear();
    let networks = [back, front];

    assert_eq!(ask(&networks, "web", RecordType::A), answer(&["10.0.1.2"]));
    assert_eq!(ask(&networks, "web.front", RecordType::A), answer(&["10.0.2.2"]));
    // The first network knows `db` too, but none of its tasks serves.
    assert_eq!(ask(&networks, "db", RecordType::A), answer(&["10.0.2.3"]));
}

#[test]
fn services_share_an_alias_and_win_over_containers() {
    let mut back = back();
    add_service(&mut back, "green", Some([10, 0, 1, 3]), &["www"]);
    back.endpoints.get_mut(&[10, 0, 1, 20].into()).unwrap().names.push("web".to_owned());

    assert_eq!(ask(&[back.clone()], "www", RecordType::A), answer(&["10.0.1.2", "10.0.1.3"]));
    assert_eq!(ask(&[back], "web", RecordType::A), answer(&["10.0.1.2"]));
}

/// Two stacks `one` and `two` from the same file, and a service without a stack, share a network.
#[test]
fn a_name_means_the_service_of_the_callers_own_stack_first() {
    let mut shared = network("shared", 1);
    let mut of_stack = |stack: &str, name: &str, vip: Option<u8>, last: u8| {
        let full = if stack.is_empty() { name.to_owned() } else { format!("{stack}_{name}") };
        add_service(&mut shared, &full, vip.map(|vip| [10, 0, 1, vip]), &[name]);
        add_task(&mut shared, &full, [10, 0, 1, last], true);
        stack.clone_into(&mut shared.services.get_mut(&format!("id-{full}")).unwrap().stack);
        let endpoint = shared.endpoints.get_mut(&[10, 0, 1, last].into()).unwrap();
        stack.clone_into(&mut endpoint.stack);
        endpoint.names.push("host".to_owned());
    };
    of_stack("one", "db", Some(2), 12);
    of_stack("two", "db", Some(3), 13);
    of_stack("two", "cache", None, 14);
    of_stack("", "plain", Some(5), 15);
    // A name resolves within the task's own stack, whatever the order of its networks, and even if
    // that service has no task now.
    let mut first = network("first", 2);
    add_service(&mut first, "two_db", Some([10, 0, 2, 3]), &["db"]);
    "two".clone_into(&mut first.services.get_mut("id-two_db").unwrap().stack);
    add_service(&mut shared, "one_cache", None, &["cache"]);
    "one".clone_into(&mut shared.services.get_mut("id-one_cache").unwrap().stack);
    let networks = [first, shared];

    for (task, name, addresses) in [
        ("task-12", "db", &["10.0.1.2"][..]),
        ("task-12", "DB.shared", &["10.0.1.2"]),
        ("task-12", "tasks.db", &["10.0.1.12"]),
        ("task-12", "host", &["10.0.1.12"]),
        ("task-12", "cache", &[]),
        ("task-12", "two_cache", &["10.0.1.14"]),
        ("task-12", "plain", &["10.0.1.5"]),
        ("task-13", "db", &["10.0.2.3"]),
        ("task-13", "cache", &["10.0.1.14"]),
        ("task-15", "host", &["10.0.1.15"]),
        ("task-15", "tasks.db", &["10.0.1.12", "10.0.1.13"]),
    ] {
        let found = ask_for(task, &networks, name, RecordType::A);
        assert_eq!(found, answer(addresses), "{task} asks for {name}");
    }
}

/// The stack `one` has lost its own `db`, and shares a network with the stack `two`.
#[test]
fn short_names_of_another_stack_do_not_resolve() {
    let mut shared = network("shared", 1);
    add_service(&mut shared, "two_db", Some([10, 0, 1, 3]), &["db", "database"]);
    "two".clone_into(&mut shared.services.get_mut("id-two_db").unwrap().stack);
    for (service, stack, last) in [("one_app", "one", 12), ("two_db", "two", 13), ("lone", "", 14)]
    {
        add_task(&mut shared, service, [10, 0, 1, last], true);
        let endpoint = shared.endpoints.get_mut(&[10, 0, 1, last].into()).unwrap();
        stack.clone_into(&mut endpoint.stack);
        endpoint.names.push(format!("host{last}"));
    }
    let zones = [Rc::new(Zone::new(&shared))];
    let resolves = |task, name| by_name(&zones, task, name) != Found::Unknown;

    for name in ["db", "database", "db.shared", "tasks.db", "tasks.database.shared", "host13"] {
        let found = ["task-12", "task-13", "task-14"].map(|task| resolves(task, name));
        assert_eq!(found, [false, true, true], "{name}");
    }
    for name in ["two_db", "two_db.shared", "tasks.two_db", "two_db.13", "host14"] {
        assert!(resolves("task-12", name), "{name}");
    }
}

#[test]
fn programs_of_a_cluster_find_each_other_before_they_are_healthy() {
    let mut back = back();
    for endpoint in back.endpoints.values_mut() {
        endpoint.serving = false;
        endpoint.running = true;
    }
    let ask = |back: &ClusterNetwork, name| ask(from_ref(back), name, RecordType::A);

    assert_eq!(ask(&back, "tasks.web"), answer(&["10.0.1.10", "10.0.1.11", "10.0.1.12"]));
    assert_eq!(ask(&back, "web.12"), answer(&["10.0.1.12"]));
    assert_eq!(ask(&back, "db"), answer(&["10.0.1.20", "10.0.1.21"]));
    back.endpoints.get_mut(&[10, 0, 1, 21].into()).unwrap().serving = true;
    assert_eq!(ask(&back, "db"), answer(&["10.0.1.21"]), "a client needs one that serves");
}

#[test]
fn task_that_is_not_ready_has_only_its_own_names() {
    let mut back = back();
    for endpoint in back.endpoints.values_mut() {
        endpoint.serving = false;
        endpoint.running = true;
        endpoint.not_ready = true;
    }
    let ask = |name| ask(from_ref(&back), name, RecordType::A);

    assert_eq!(ask("db"), answer(&[]));
    assert_eq!(ask("db.21"), answer(&["10.0.1.21"]));
    assert_eq!(ask("tasks.db"), answer(&["10.0.1.20", "10.0.1.21"]));
}

#[test]
fn names_of_its_service_lead_to_a_task_that_awaits_health() {
    let mut back = back();
    back.services.get_mut("id-web").unwrap().aliases = vec!["www".to_owned()];
    for last in [11, 21] {
        back.endpoints.get_mut(&[10, 0, 1, last].into()).unwrap().awaits_health = true;
    }

    for (task, name, expected) in [
        ("task-11", "web", "10.0.1.11"),
        ("task-11", "www", "10.0.1.11"),
        ("task-11", "web.back", "10.0.1.11"),
        ("task-21", "db", "10.0.1.21"),
        ("task-21", "web", "10.0.1.2"),
        ("task-10", "web", "10.0.1.2"),
    ] {
        let found = ask_for(task, from_ref(&back), name, RecordType::A);
        assert_eq!(found, answer(&[expected]), "{task} asks for {name}");
    }
}

#[test]
fn addresses_have_names() {
    let networks = [back()];
    let pointer =
        |address: &str| ask(&networks, &format!("{address}.in-addr.arpa"), RecordType::PTR);

    assert_eq!(pointer("10.1.0.10"), answer(&["web.10.back."]));
    assert_eq!(pointer("2.1.0.10"), answer(&["web.back."]));
    assert_eq!(pointer("1.0.0.127"), answer(&["localhost."]));
    let unnamed = Answer { code: ResponseCode::NXDomain, records: vec![], truncated: false };
    assert_eq!(pointer("99.1.0.10"), Some(unnamed));
    assert_eq!(pointer("8.8.8.8"), None);
}

#[test]
fn large_answer_is_truncated_over_udp_and_complete_over_tcp() {
    let mut back = network("back", 1);
    add_service(&mut back, "web", None, &[]);
    (1..=200).for_each(|last| add_task(&mut back, "web", [10, 0, 1, last], true));
    let networks = [back];
    let mut query = query("web", RecordType::A);
    let count = |query: &Message, transport| {
        let reply = reply_to(&networks, query, transport).unwrap();
        (reply.answers.len(), reply.metadata.truncation)
    };

    let (some, truncated) = count(&query, Transport::Udp);
    assert!(truncated && some > 20, "{some}");
    assert_eq!(count(&query, Transport::Tcp), (200, false));

    let mut edns = Edns::new();
    edns.set_max_payload(4096);
    query.set_edns(edns);
    assert_eq!(count(&query, Transport::Udp), (200, false));
}

#[test]
fn more_tasks_than_fit_into_an_answer_are_no_truncated_answer() {
    let mut back = network("back", 1);
    add_service(&mut back, "web", None, &[]);
    for last in 1..=250 {
        (0..20).for_each(|part| add_task(&mut back, "web", [10, part, 1, last], true));
    }

    let reply = reply_to(&[back], &query("web", RecordType::A), Transport::Tcp).unwrap();

    assert!(reply.answers.len() > 3000 && !reply.metadata.truncation, "{}", reply.answers.len());
}

#[test]
fn each_task_comes_first_at_times() {
    let zones = [Rc::new(Zone::new(&back()))];
    let query = query("tasks.web", RecordType::A).to_vec().unwrap();
    let mut random = StdRng::seed_from_u64(7);

    let firsts: BTreeSet<String> = (0..50)
        .map(|_| match reply(&query, Transport::Udp, asker("", &zones), &mut random) {
            Reply::Answer(answer) => {
                Message::from_vec(&answer).unwrap().answers[0].data.to_string()
            }
            other => panic!("{other:?}"),
        })
        .collect();

    assert_eq!(firsts.len(), 2, "{firsts:?}");
}

#[test]
fn non_standard_query_is_refused() {
    let mut update = query("web", RecordType::A);
    update.metadata.op_code = OpCode::Update;
    let mut double = query("web", RecordType::A);
    double.add_query(Query::query(Name::from_ascii("db").unwrap(), RecordType::A));
    let code = |query| reply_to(&[], &query, Transport::Udp).unwrap().metadata.response_code;

    assert_eq!(code(update), ResponseCode::NotImp);
    assert_eq!(code(double), ResponseCode::FormErr);
    // Ignore answers. Otherwise two resolvers could answer each other forever.
    let answer = query("web", RecordType::A).into_response().to_vec().unwrap();
    assert_eq!(reply(&answer, Transport::Udp, asker("", &[]), &mut rand::rng()), Reply::Ignore);
}

#[test]
fn a_failure_answers_its_query() {
    let query = query("example.com", RecordType::A);

    let failure = server_failure(&query.to_vec().unwrap()).unwrap();

    let failure = Message::from_vec(&failure).unwrap();
    assert_eq!(failure.metadata.id, query.metadata.id);
    assert_eq!(failure.metadata.response_code, ResponseCode::ServFail);
    assert_eq!(failure.queries, query.queries);
}

proptest! {
    /// No input may end the process, because all tasks of a node use it.
    #[test]
    fn any_bytes_are_survived(bytes in prop::collection::vec(any::<u8>(), 0..200), cut in 0..60usize) {
        let zones = [Rc::new(Zone::new(&back()))];
        let mut query = query("tasks.web.back", RecordType::A).to_vec().unwrap();
        query.truncate(cut);
        query.extend(&bytes);
        for bytes in [&bytes, &query] {
            let answer = reply(bytes, Transport::Udp, asker("", &zones), &mut rand::rng());
            if let Reply::Answer(answer) = answer {
                prop_assert!(answer.len() >= 12 && answer.len() <= 65_000);
                prop_assert_eq!(&answer[..2], &bytes[..2]);
            }
        }
    }
}
