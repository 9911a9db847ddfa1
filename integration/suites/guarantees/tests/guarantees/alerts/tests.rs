use std::net::Ipv4Addr;

use super::*;
use crate::forecasts::tests::loss;

const ROLLED_BACK: &str = "WARNING: revision 2 of stack s failed and was rolled back: service s_db";
const KEPT: &str =
    "FAULT: revision 2 of stack s: service s_db was not rolled back\nFix: `swarm stack rollback s`";
const CRASHES: &str = "FAULT: service s_db is in a crash loop";

/// The messages arrive a minute after `start`.
fn messages(texts: &[&str], start: Instant) -> Vec<Message> {
    let at = start + Duration::from_secs(60);
    texts.iter().map(|it| Message::parse(&format!("[judge] {it}"), at).unwrap()).collect()
}

fn outcome(ending: Ending) -> Outcome {
    let start = Instant::now();
    let sound = (ending == Ending::Completed).then(|| ("s_db".to_owned(), start));
    Outcome {
        stack: "s".into(),
        revision: Some(2),
        ending,
        start,
        end: start,
        services: vec!["s_db".into()],
        sound_since: sound.into_iter().collect(),
    }
}

#[test]
fn release_has_one_alert_that_tells_its_ending() {
    let resolved = "RESOLVED: service s_db is in a crash loop";
    let cases: [(Ending, &[&str], &str); 17] = [
        (Ending::Completed, &[], "holds"),
        (Ending::Completed, &[resolved, "FAULT: service s_db2 is in a crash loop"], "holds"),
        (Ending::Completed, &["WARNING: service s_db has a second writer"], "holds"),
        (Ending::Completed, &["FAULT: service s_db runs 0 of 1 tasks"], "G8/false-alert"),
        (Ending::Completed, &[ROLLED_BACK], "G8/false-alert"),
        (Ending::RolledBack, &[ROLLED_BACK], "holds"),
        (Ending::RolledBack, &[CRASHES, resolved, ROLLED_BACK], "holds"),
        (Ending::RolledBack, &[KEPT], "G4/accounts-differ"),
        (Ending::RolledBack, &[ROLLED_BACK, ROLLED_BACK], "G8/alert-repeated"),
        (Ending::Kept, &[KEPT], "holds"),
        (Ending::Kept, &[ROLLED_BACK], "G4/accounts-differ"),
        (Ending::Kept, &[CRASHES, KEPT], "holds"),
        (Ending::Kept, &[CRASHES, KEPT, CRASHES], "G8/alert-repeated"),
        (Ending::Failed, &[CRASHES], "holds"),
        (Ending::Failed, &["RESOLVED: node w1 is down\nStill: service s_db crashes"], "holds"),
        (Ending::Failed, &[CRASHES, resolved], "G8/no-alert"),
        (
            Ending::Failed,
            &["WARNING: volume s_a is unused\nFix: edit the file of stack s"],
            "G8/no-alert",
        ),
    ];

    for (ending, texts, expected) in cases {
        let outcome = outcome(ending);
        let verdict =
            check_release(&messages(texts, outcome.start), &outcome, outcome.end + 2 * DUE);

        assert_eq!(verdict.err().map_or("holds", |it| it.check), expected, "{ending:?}: {texts:?}");
    }
}

#[test]
fn alert_is_not_missing_before_it_is_due() {
    let outcome = outcome(Ending::Kept);

    assert!(check_release(&[], &outcome, outcome.end + DUE / 2).is_ok());
}

#[test]
fn lost_node_and_its_effects_share_one_alert() {
    let down = "FAULT: node w1 is down\n- service s_db runs 0 of 1 tasks";
    let left = "WARNING: volume s_old on w1 is left, and no service mounts it";
    let cases: [(&[&str], &str); 13] = [
        (
            &["WARNING: node w1 is down\n- volume s_a is on w1", "RESOLVED: volume s_a is on w1"],
            "holds",
        ),
        (&[down], "holds"),
        (&["WARNING: volume s_old is not mounted by any service", down], "holds"),
        (&[left, down], "holds"),
        (&[left, down, left], "G8/alert-repeated"),
        (&["RESOLVED: volume s_old on w2 is left, and no service mounts it", down], "holds"),
        (
            &["RESOLVED: volume s_old on w1 is left, and no service mounts it", down],
            "G8/alert-repeated",
        ),
        (&[down, "WARNING: volume s_data.standby-1 on w2 is a stale copy"], "G8/alert-repeated"),
        (&["RESOLVED: volume s_data may not fail over", down], "G8/alert-repeated"),
        (&["WARNING: node w1 is down", down], "holds"),
        (&["FAULT: node w2 is down"], "G8/no-alert"),
        (&[down, down], "G8/alert-repeated"),
        (&[down, "FAULT: service s_db runs 0 of 1 tasks"], "G8/alert-repeated"),
    ];

    for (texts, expected) in cases {
        let loss = loss("stops", &[1]);
        let verdict = check_loss(&messages(texts, loss.at), &loss);

        assert_eq!(verdict.err().map_or("holds", |it| it.check), expected, "{texts:?}");
    }
}

#[test]
fn webhook_answers_and_records_a_request() {
    let webhook = Webhook::listen(Ipv4Addr::LOCALHOST.into());
    let body = r#"{"content": "[judge] FAULT: node w1 is down"}"#;
    let mut stream = TcpStream::connect(webhook.address).unwrap();

    write!(stream, "POST / HTTP/1.1\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();

    assert!(io::read_to_string(stream).unwrap().starts_with("HTTP/1.1 200"));
    let message = within(TIMEOUT, || webhook.messages().pop().ok_or(())).unwrap();
    assert_eq!((message.kind, &*message.text), (Kind::Fault, "node w1 is down"));
}
