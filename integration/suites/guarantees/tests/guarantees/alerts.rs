//! G8: the cluster's alerts agree with the outcome of a release, and each cause sends one.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::forecasts::Loss;
use crate::outcomes::{Ending, Outcome};
use crate::violation::{Verdict, Violation};
use crate::{names, within};

/// A problem is sent after a minute. The rest is for the queue of messages, and a busy machine.
const DUE: Duration = Duration::from_secs(100);
/// The effects of a lost node begin up to a minute after the loss, and are then due in turn.
const EFFECTS_DUE: Duration = Duration::from_secs(130);
/// The end of an incident waits for services that recover, and then for effects that last.
const END_DUE: Duration = Duration::from_secs(340);
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Warning,
    Fault,
    Resolved,
}

#[derive(Clone, Debug)]
pub(crate) struct Message {
    at: Instant,
    kind: Kind,
    text: String,
}

impl Message {
    /// Reads a text such as `[judge] FAULT: node w1 is down`.
    fn parse(content: &str, at: Instant) -> Option<Self> {
        let (kind, text) = content.strip_prefix("[judge] ")?.split_once(": ")?;
        let kind = match kind {
            "WARNING" => Kind::Warning,
            "FAULT" => Kind::Fault,
            "RESOLVED" => Kind::Resolved,
            _ => return None,
        };
        Some(Self { at, kind, text: text.to_owned() })
    }

    /// Whether its cause is in the tasks of a service.
    fn blames(&self, service: &str) -> bool {
        let subject = Vec::from_iter(self.text.split(' ').take(2)).join(" ");
        self.kind == Kind::Fault && !subject.starts_with("volume") && names(&subject, service)
    }

    fn cause(&self) -> &str {
        self.text.lines().next().unwrap_or_default()
    }

    /// Whether it announces or ends the release. A later failure may name the release as its cause.
    fn is_about(&self, outcome: &Outcome) -> bool {
        let news = self.text.split("\nCause: ").next().unwrap_or_default();
        self.kind == Kind::Resolved || outcome.is_named_in(news)
    }

    fn is_about_unused_data(&self) -> bool {
        [" is not mounted by any service", ", and no service mounts it"]
            .iter()
            .any(|it| self.cause().ends_with(it))
    }
}

/// Receives alerts until it is dropped.
pub(crate) struct Webhook {
    pub(crate) address: SocketAddr,
    messages: Arc<Mutex<Vec<Message>>>,
}

impl Webhook {
    pub(crate) fn listen(address: IpAddr) -> Self {
        let listener = TcpListener::bind((address, 0)).unwrap();
        let webhook = Self { address: listener.local_addr().unwrap(), messages: Arc::default() };
        let messages = Arc::downgrade(&webhook.messages);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let Some(messages) = messages.upgrade() else { return };
                // The sender retries after a failed request.
                let Ok(content) = receive(stream) else { continue };
                println!("alert| {}", content.replace('\n', "\nalert|     "));
                messages.lock().unwrap().extend(Message::parse(&content, Instant::now()));
            }
        });
        webhook
    }

    /// Oldest first.
    pub(crate) fn messages(&self) -> Vec<Message> {
        self.messages.lock().unwrap().clone()
    }
}

impl Drop for Webhook {
    fn drop(&mut self) {
        // The next connection ends the thread.
        self.messages = Arc::default();
        let _ = TcpStream::connect_timeout(&self.address, TIMEOUT);
    }
}

/// Answers a request, and returns its text.
fn receive(mut stream: TcpStream) -> io::Result<String> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut reader = BufReader::new(&stream);
    let mut head = String::new();
    while reader.read_line(&mut head)? > "\r\n".len() {}
    let length = head.lines().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
    let body: Value = serde_json::from_reader(reader.take(length.unwrap_or(0)))?;
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")?;
    Ok(body["content"].as_str().unwrap_or_default().to_owned())
}

/// Waits for the alert about a failed release, or for the time in which a false one would come.
pub(crate) fn await_release(webhook: &Webhook, outcome: &Outcome) -> Verdict {
    let _ = within(DUE.saturating_sub(outcome.end.elapsed()) + TIMEOUT, || {
        let has_come = outcome.is_problem() && is_reported(&webhook.messages(), outcome);
        has_come.then_some(()).ok_or(())
    });
    check_release(&webhook.messages(), outcome, Instant::now())
}

/// Judges the messages up to `now`. No later command or fault may have changed the outcome.
pub(crate) fn check_release(messages: &[Message], outcome: &Outcome, now: Instant) -> Verdict {
    let recent = || messages.iter().filter(|it| it.at > outcome.start);
    for message in recent().filter(|it| it.kind != Kind::Resolved) {
        let mut sound = outcome.sound_since.iter().filter(|(_, since)| message.at > **since);
        let is_named = outcome.is_named_in(&message.text);
        if sound.any(|(service, _)| message.blames(service))
            || (is_named && outcome.ending == Ending::Completed)
        {
            return Err(Violation::new("G8/false-alert", &message.text));
        }
        if is_named && !outcome.ending.is_told_by(&message.text) {
            let evidence = format!("the ending is {:?}: {}", outcome.ending, message.text);
            return Err(Violation::new("G4/accounts-differ", evidence).tag("alert"));
        }
    }
    if !outcome.is_problem() {
        return Ok(());
    }
    // A service may fail before its release does, or afterwards. Each failure is sent, but only once.
    for service in &outcome.services {
        let named = || recent().filter(|it| names(&it.text, service));
        check_once(named().filter(|it| it.is_about(outcome)))?;
        check_once(named().filter(|it| it.kind == Kind::Resolved || it.blames(service)))?;
    }
    if now > outcome.end + DUE && !is_reported(messages, outcome) {
        return Err(Violation::new("G8/no-alert", format!("{outcome:?}")));
    }
    Ok(())
}

/// Whether an unresolved message reports a deployment of the stack, or a released service. A problem that
/// outlasts a release isn't sent again.
fn is_reported(messages: &[Message], outcome: &Outcome) -> bool {
    let is_open = |is_about: &dyn Fn(&str) -> bool| {
        let last = messages.iter().rfind(|it| it.text.lines().any(is_about));
        let lasts = |line: &str| line.starts_with("Still: ") && is_about(line);
        last.is_some_and(|it| it.kind != Kind::Resolved || it.text.lines().any(lasts))
    };
    let is_of_deployment = |line: &str| match words(line)[..] {
        ["revision", _, "of", "stack", stack, ..] => stack == outcome.stack,
        _ => false,
    };
    let is_of_service = |line: &str, service: &str| match words(line)[..] {
        ["service" | "task", name, ..] | ["the", "update", "of", "service", name, ..] => {
            names(name, service)
        }
        _ => false,
    };
    is_open(&is_of_deployment)
        || outcome.services.iter().any(|service| is_open(&|line| is_of_service(line, service)))
}

/// The words of a problem in a line of a message.
fn words(line: &str) -> Vec<&str> {
    line.split([' ', ':']).skip_while(|it| ["-", "Still", ""].contains(it)).collect()
}

/// Waits until the alerts about a lost node and its effects are due, and judges them.
pub(crate) fn await_loss(webhook: &Webhook, loss: &Loss) -> Verdict {
    thread::sleep(EFFECTS_DUE.saturating_sub(loss.at.elapsed()));
    check_loss(&webhook.messages(), loss)
}

/// Waits for the message that the lost node is back. No other alert about its effects may precede it.
pub(crate) fn await_end(webhook: &Webhook, loss: &Loss) -> Verdict {
    let node = format!("node {} is ", loss.node);
    let is_end = |it: &Message| {
        let mut ended = it.text.lines().map(|line| line.trim_start_matches("- "));
        it.at > loss.at && it.kind == Kind::Resolved && ended.any(|line| line.starts_with(&node))
    };
    within(END_DUE, || webhook.messages().iter().any(is_end).then_some(()).ok_or(()))
        .map_err(|()| Violation::new("G8/no-alert", format!("{node}back")))?;
    check_loss(&webhook.messages(), loss)
}

/// The script must have waited for the alerts about volumes that were due before the loss.
fn check_loss(messages: &[Message], loss: &Loss) -> Verdict {
    let node = format!("node {}", loss.node);
    let recent = messages.iter().filter(|it| it.at > loss.at);
    // Commands leave data unused, and its alert comes minutes later. The loss of a node never does, but it hides
    // the copies on that node.
    let is_effect = |it: &&Message| {
        let ends_unseen = it.kind == Kind::Resolved && names(&it.text, &loss.node);
        // A stack's incident ends with its failover, while the node is still down.
        let was_announced = it.kind == Kind::Resolved
            && recent.clone().any(|earlier| {
                earlier.kind != Kind::Resolved
                    && earlier.text.contains(it.cause().trim_end_matches('…'))
            });
        !was_announced
            && it.text.starts_with("volume ")
            && (!it.is_about_unused_data() || ends_unseen)
    };
    if let Some(other) = recent.clone().find(is_effect) {
        return Err(Violation::new(
            "G8/alert-repeated",
            format!("{:?}: {}", other.kind, other.text),
        ));
    }
    for unused in recent.clone().filter(|it| it.is_about_unused_data()) {
        check_once(messages.iter().filter(|it| it.cause() == unused.cause()))?;
    }
    let mut own = recent
        .filter(|message| {
            let subject = message.text.split(" is ").next();
            subject == Some(&node) || loss.services().any(|it| message.blames(it))
        })
        .peekable();
    // The only manager cannot report its own loss.
    if own.peek().is_none() && loss.keeps_quorum {
        return Err(Violation::new("G8/no-alert", node));
    }
    check_once(own)
}

/// Messages about one cause repeat only after its end, or when a warning becomes a fault.
fn check_once<'a>(messages: impl Iterator<Item = &'a Message>) -> Verdict {
    let messages = Vec::from_iter(messages);
    let is_repeated = |pair: &&[&Message]| {
        matches!(
            (pair[0].kind, pair[1].kind),
            (Kind::Warning | Kind::Fault, Kind::Warning) | (Kind::Fault, Kind::Fault)
        )
    };
    messages.windows(2).find(is_repeated).map_or(Ok(()), |pair| {
        Err(Violation::new(
            "G8/alert-repeated",
            format!("{}\nand then\n{}", pair[0].text, pair[1].text),
        ))
    })
}

#[cfg(test)]
mod tests;
