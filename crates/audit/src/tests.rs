use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use http_body_util::{BodyExt, Empty};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Bytes;
use tonic::codegen::http::{HeaderMap, Response};

use super::*;
use crate::entry::{Entry, Outcome};
use crate::files::Limits;
use crate::refusals::{MAX_ENTRIES, PERIOD};
use crate::writer::Line;

const SMALL: Limits = Limits { file_bytes: 1000, total_bytes: 10_000 };

fn user(name: &str) -> Actor {
    let group = format!("user-{name}");
    Actor { group, name: format!("user {name}"), address: None, api: "swarm" }
}

fn denied() -> Status {
    Status::permission_denied("no")
}

/// All parts as one, with the last line of each entry.
async fn read_since(log: &AuditLog, since_ns: Option<i64>) -> io::Result<v1::AuditLogResponse> {
    let mut reader = log.read(&v1::AuditLogRequest { since_ns, ..Default::default() }).await?;
    let mut all = v1::AuditLogResponse::default();
    let mut entries = BTreeMap::new();
    while let Some(part) = reader.next_part().await? {
        entries.extend(part.entries.into_iter().map(|it| (it.number, it)));
        all.deleted.extend(part.deleted);
        all.lost_lines += part.lost_lines;
    }
    all.entries = entries.into_values().collect();
    Ok(all)
}

/// What the next daemon would find if this one were killed now.
async fn on_disk(dir: &Path) -> io::Result<v1::AuditLogResponse> {
    read_since(&AuditLog::open(dir.to_owned())?, None).await
}

fn outcomes(log: &v1::AuditLogResponse) -> Vec<String> {
    let text = |it: &v1::AuditEntry| format!("{} {} {}", it.call, it.outcome, it.reason);
    log.entries.iter().map(|it| text(it).trim().to_owned()).collect()
}

fn answer_with(status: &Status) -> Result<Response<Body>, Status> {
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers)?;
    let body = Empty::<Bytes>::new().with_trailers(std::future::ready(Some(Ok(trailers))));
    Ok(Response::new(Body::new(body)))
}

#[tokio::test]
async fn entry_is_on_disk_before_the_call_runs() {
    let dir = tempfile::tempdir().unwrap();
    let log = AuditLog::open(dir.path().to_owned()).unwrap();
    let mut record = log.record(user("ann"), "Exec");

    record.begin().await;

    assert_eq!(outcomes(&on_disk(dir.path()).await.unwrap()), ["Exec started"]);
    drop(record);
    assert_eq!(outcomes(&read_since(&log, None).await.unwrap()), ["Exec interrupted"]);
}

#[tokio::test]
async fn outcome_comes_from_headers_or_trailers_and_quotes_only_refusals() {
    let dir = tempfile::tempdir().unwrap();
    let log = AuditLog::open(dir.path().to_owned()).unwrap();

    for status in [Status::ok(""), Status::invalid_argument("PASSWORD=hunter2"), denied()] {
        let records =
            [log.record(user("ann"), "Write"), log.record(user("ann"), "Read").only_if_refused()];
        for record in records {
            record.follow(answer_with(&status).unwrap()).into_body().collect().await.unwrap();
        }
        drop(log.record(user("ann"), "Early").follow(status.into_http()));
    }

    let expected = [
        "Write done",
        "Early done",
        "Write failed InvalidArgument",
        "Early failed InvalidArgument",
        "Write refused no",
        "Read refused no",
        "Early refused no",
    ];
    assert_eq!(outcomes(&read_since(&log, None).await.unwrap()), expected);
}

#[tokio::test]
async fn flood_of_refusals_is_counted_and_hides_no_other_call() {
    let dir = tempfile::tempdir().unwrap();
    let log = AuditLog::open(dir.path().to_owned()).unwrap();

    for count in 0..1000 {
        let mut record = log.record(user("eve"), "Flood");
        // Managers refuse some calls only after the gate has let them pass.
        if count % 2 == 0 {
            record.begin().await;
        }
        record.end(Some(&denied()));
    }
    log.record(user("ann"), "Other").end(Some(&denied()));
    let mut record = log.record(user("eve"), "Exec");
    record.begin().await;
    let _open = record.follow(answer_with(&Status::ok("")).unwrap());

    let outcomes = outcomes(&read_since(&log, None).await.unwrap());
    assert_eq!(outcomes.iter().filter(|it| *it == "Flood refused no").count(), 60);
    let summary = "omitted more refused calls within a minute: 940";
    assert_eq!(outcomes[60..], [summary, "Other refused no", "Exec started"]);
}

#[tokio::test]
async fn count_of_omitted_refusals_survives_a_kill_and_restarts_each_minute() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = Writer::new(Files::new(dir.path().to_owned(), files::LIMITS), Arc::default());
    let refusal = || {
        let entry = Entry::new(&user("eve"), "Flood");
        Message::Refused(Line { group: user("eve").group, entry })
    };
    let start = Instant::now();

    (0..MAX_ENTRIES + 100).for_each(|_| writer.handle(refusal(), start));
    let killed = outcomes(&on_disk(dir.path()).await.unwrap());
    writer.handle(refusal(), start + PERIOD);
    let later = outcomes(&on_disk(dir.path()).await.unwrap());

    assert_eq!(killed[60..], ["omitted more refused calls within a minute: 64"]);
    assert_eq!(later[60], "omitted more refused calls within a minute: 100");
    assert_eq!(later.len(), 62);
}

#[tokio::test]
async fn every_failure_of_a_stranger_counts_against_the_limit() {
    let dir = tempfile::tempdir().unwrap();
    let log = AuditLog::open(dir.path().to_owned()).unwrap();
    let join = || log.record(Actor::stranger(None, "cluster"), "Join");

    for _ in 0..100 {
        join().end(Some(&Status::invalid_argument("")));
        drop(join());
    }
    join().end(None);

    let outcomes = outcomes(&read_since(&log, None).await.unwrap());
    assert_eq!(outcomes.len(), 62);
    assert!(outcomes.contains(&"Join done".to_owned()));
}

#[tokio::test]
async fn full_log_deletes_entries_of_the_largest_caller_and_reports_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut files = Files::new(dir.path().to_owned(), SMALL);
    let size = || files::list(dir.path()).unwrap().iter().map(|it| it.bytes).sum::<u64>();

    (0..10).for_each(|_| files.append("user-ann", &Entry::new(&user("ann"), "Keep")).unwrap());
    for _ in 0..500 {
        files.append("user-eve", &Entry::new(&user("eve"), "Flood")).unwrap();
        assert!(size() <= SMALL.total_bytes);
    }

    let log = AuditLog::open(dir.path().to_owned()).unwrap();
    let all = read_since(&log, None).await.unwrap();
    assert_eq!(all.entries.iter().filter(|it| it.call == "Keep").count(), 10);
    let [deleted] = all.deleted.as_slice() else { panic!("{:?}", all.deleted) };
    assert_eq!(deleted.group, "user-eve");
    assert_eq!(read_since(&log, Some(deleted.before_ns)).await.unwrap().deleted, []);
}

fn accepted(entry: Entry) -> Message {
    Message::Accepted(Line { group: user("eve").group, entry })
}

#[tokio::test]
async fn flood_keeps_the_earlier_entries_of_its_caller() {
    for outcome in [Outcome::Failed, Outcome::Done] {
        let dir = tempfile::tempdir().unwrap();
        let mut writer = Writer::new(Files::new(dir.path().to_owned(), SMALL), Arc::default());
        let now = Instant::now();

        for call in ["Exec"].into_iter().chain(["Flood"; 200]).chain(["Last"]) {
            let mut entry = Entry::new(&user("eve"), call);
            entry.outcome = outcome;
            writer.handle(accepted(entry), now);
        }

        let all = on_disk(dir.path()).await.unwrap();
        assert_eq!(all.entries.first().unwrap().call, "Exec");
        assert!(all.entries.iter().any(|it| it.call == "Last" && it.outcome == outcome.as_str()));
        let [deleted] = all.deleted.as_slice() else { panic!("{:?}", all.deleted) };
        assert_eq!(deleted.group, "user-eve+bursts");
    }
}

#[tokio::test]
async fn summary_of_a_flood_names_the_calls_that_it_has_displaced() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = Writer::new(Files::new(dir.path().to_owned(), SMALL), Arc::default());
    let now = Instant::now();

    for call in ["Fill"; 10].into_iter().chain(["Exec"]).chain(["Flood"; 200]) {
        let entry = Entry { outcome: Outcome::Done, ..Entry::new(&user("eve"), call) };
        writer.handle(accepted(entry), now);
    }
    writer.handle(Message::Flush(oneshot::channel().0), now);

    let all = outcomes(&on_disk(dir.path()).await.unwrap());
    assert!(!all.contains(&"Exec done".to_owned()), "{all:?}");
    for (call, count) in [("Exec", 1), ("Flood", 200)] {
        let summary = format!("{call} omitted calls in a burst within an hour: {count} done");
        assert!(all.contains(&summary), "{all:?}");
    }
}

#[tokio::test]
async fn call_that_outlasts_a_burst_has_its_outcome_and_later_calls_are_regular() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = Writer::new(Files::new(dir.path().to_owned(), SMALL), Arc::default());
    let call = |name: &str| Entry::new(&user("eve"), name);
    let start = Instant::now();
    let later = start + bursts::PERIOD;
    (0..10).for_each(|_| writer.handle(accepted(call("Call")), start));
    let mut open = call("Long");
    writer.handle(accepted(open.clone()), start);

    open.outcome = Outcome::Done;
    writer.handle(accepted(open), later);
    writer.handle(accepted(call("Next")), later);

    let summary = "Long omitted calls in a burst within an hour: 1 done";
    assert_eq!(
        outcomes(&on_disk(dir.path()).await.unwrap())[10..],
        ["Long done", summary, "Next started"]
    );
    let segments = files::list(dir.path()).unwrap();
    let regular = segments.iter().rfind(|it| it.group == "user-eve").unwrap();
    assert!(fs::read_to_string(&regular.path).unwrap().contains("Next"));
}

#[tokio::test]
async fn many_callers_stay_within_the_limit_and_each_loss_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let mut files = Files::new(dir.path().to_owned(), SMALL);

    for number in 0..200 {
        files.append(&format!("user-{number}"), &Entry::new(&user("ann"), "Call")).unwrap();
    }

    let size: u64 = files::list(dir.path()).unwrap().iter().map(|it| it.bytes).sum();
    assert!(size <= SMALL.total_bytes);
    let all = on_disk(dir.path()).await.unwrap();
    assert_eq!(all.entries.len() + all.deleted.len(), 200);
}

#[tokio::test]
async fn names_cannot_forge_lines_or_leave_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    let log = AuditLog::open(dir.path().join("audit")).unwrap();
    let forged = "web\"}\n{\"call\":\"Forged\"}\r\u{1b}[2K";
    let padded = format!("/run{}/secrets/pw", "/.".repeat(1 << 20));

    log.record(user("x/../../y"), "Read").object(forged).detail(&padded).end(None);

    let all = read_since(&log, None).await.unwrap();
    let [entry] = all.entries.as_slice() else { panic!("{all:?}") };
    assert_eq!(entry.object, forged);
    assert!(entry.detail.len() < 500 && entry.detail.ends_with("/secrets/pw"), "{entry:?}");
    assert_eq!(all.lost_lines, 0);
}

#[tokio::test]
async fn torn_line_is_reported_and_does_not_damage_the_next_one() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("user-ann.0.jsonl"), "{\"at_ns\":1").unwrap();
    let log = AuditLog::open(dir.path().to_owned()).unwrap();

    log.record(user("ann"), "Next").end(None);

    let all = read_since(&log, None).await.unwrap();
    assert_eq!(outcomes(&all), ["Next done"]);
    assert_eq!(all.lost_lines, 1);
}

#[tokio::test]
async fn failed_write_is_reported_once_the_disk_works_again() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit");
    let log = AuditLog::open(path.clone()).unwrap();
    fs::write(&path, "not a directory").unwrap();

    log.record(user("ann"), "Lost").end(None);
    log.ask(Message::Flush).await.unwrap();
    fs::remove_file(&path).unwrap();

    let expected = ["omitted earlier lines that could not be written: 1"];
    assert_eq!(outcomes(&read_since(&log, None).await.unwrap()), expected);
}

/// A copy of a loop device's file has only what the file system has sent to the device.
#[tokio::test]
#[ignore = "needs root"]
async fn entry_survives_a_power_failure_during_its_call() {
    let dir = tempfile::tempdir().unwrap();
    let run = |line: &str| {
        let status = Command::new("sh").args(["-ec", line]).current_dir(&dir).status();
        assert!(status.unwrap().success(), "{line}");
    };
    run("mkdir mnt; mkfs.ext4 -q disk 8M; mount -o loop,commit=600 disk mnt");
    let log = AuditLog::open(dir.path().join("mnt/audit")).unwrap();
    let mut record = log.record(user("ann"), "Exec");

    record.begin().await;
    run("cp disk cut; umount -l mnt; mount -o loop cut mnt; cp -r mnt found; umount mnt");

    let found = on_disk(&dir.path().join("found/audit")).await.unwrap();
    assert_eq!(outcomes(&found), ["Exec started"]);
    // The outcome must not create the directory again after its removal.
    drop(record);
    log.ask(Message::Flush).await;
}
