//! Formats a message for its receiver, and sends it. No error names any part of the address.

use std::time::Duration;

use reqwest::Url;
use reqwest::header::CONTENT_TYPE;
use serde_json::{Value, json};
use swarm_types::Sensitive;
use swarm_types::fault::Fault;
use swarm_types::object::alert::{Alert, AlertKind};
use swarm_types::problem::Problem;
use swarm_types::text::with_causes;

use super::notify::shortened;
use crate::http_client;

/// How long a request may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Longest address, in bytes.
const MAX_URL: usize = 2048;
/// Bytes of a message before its last line. Discord takes 2,000 characters, and ntfy 4,096 bytes.
const MAX_MESSAGE: usize = 1900;
/// Maximum number of characters in a line. The first line fits into a message even at four bytes per
/// character.
const MAX_LINE: usize = 450;
/// Maximum number of problems in the JSON of one message.
const MAX_PROBLEMS: usize = 20;

/// Checks an address.
pub(crate) fn parse(url: &Sensitive) -> Result<Url, &'static str> {
    let text = std::str::from_utf8(url.expose()).unwrap_or_default().trim();
    // The parser would drop line breaks, and so join two addresses.
    let is_one_word = text.len() <= MAX_URL && !text.contains(char::is_whitespace);
    match Url::parse(text) {
        Ok(url) if is_one_word && matches!(url.scheme(), "http" | "https") => Ok(url),
        _ => Err(
            "invalid address: --url-file must have one line that begins with https:// or http://",
        ),
    }
}

/// Sends a message. A heartbeat has no lines.
pub(crate) async fn send(
    alert: &Alert,
    lines: &[String],
    problems: &[Problem],
) -> Result<(), String> {
    let url = parse(&alert.url)?;
    let host = url.host_str().unwrap_or_default().to_owned();
    let client = http_client::builder(http_client::host_roots().await?, TIMEOUT)?;
    let client = client.build().map_err(|error| with_causes(&error))?;
    let text = text(&alert.name, lines);
    let request = match alert.kind {
        AlertKind::Json => client
            .post(url)
            .header(CONTENT_TYPE, "application/json")
            .body(json(&text, problems).to_string()),
        AlertKind::Text => {
            client.post(url).header(CONTENT_TYPE, "text/plain; charset=utf-8").body(text)
        }
        AlertKind::Heartbeat => client.get(url),
    };
    match request.send().await.map(|response| response.status()) {
        Ok(status) if status.is_success() => Ok(()),
        Ok(status) => Err(format!("the receiver answers {status}")),
        Err(error) if error.is_timeout() => {
            Err(format!("the receiver does not answer within {} s", TIMEOUT.as_secs()))
        }
        // Errors of TLS name the host.
        Err(error) => Err(with_causes(&error.without_url()).replace(&host, "HOST")),
    }
}

/// Tasks write parts of these lines. A zero-width space after `@` keeps them from notifying a channel.
fn text(name: &str, lines: &[String]) -> String {
    let mut text = format!("[{name}] ");
    for (index, line) in lines.iter().enumerate() {
        let line = shortened(line, MAX_LINE).replace('@', "@\u{200b}");
        if text.len() + line.len() > MAX_MESSAGE {
            text += &format!("and {} more: see `swarm doctor`", lines.len() - index);
            break;
        }
        text += &line;
        text.push('\n');
    }
    text.trim_end().to_owned()
}

/// In Slack, `<` begins a mention or a link.
fn json(text: &str, problems: &[Problem]) -> Value {
    json!({
        "text": text.replace('<', "&lt;"),
        "content": text,
        "allowed_mentions": { "parse": [] },
        "problems": Vec::from_iter(problems.iter().take(MAX_PROBLEMS).map(problem)),
    })
}

/// For programs. Chat services ignore this field.
fn problem(it: &Problem) -> Value {
    json!({
        "key": it.key,
        "kind": it.kind.as_str(),
        "severity": it.severity.as_str(),
        "object": it.object,
        "stack": it.stack,
        "cause": it.cause,
        "fault": it.fault.as_ref().map(fault),
    })
}

fn fault(it: &Fault) -> Value {
    json!({ "code": it.code, "details": it.details, "cause": it.cause.as_deref().map(fault) })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use swarm_types::RequestId;
    use swarm_types::fault::{CertificateFault, Output, RouteFault};
    use swarm_types::problem::{ProblemKind, Severity};

    use super::*;

    #[test]
    fn message_fits_discord_and_mentions_no_user() {
        let hostile = format!("@everyone <!channel> {}", "@".repeat(1000));

        let sent = json(&text(&"n".repeat(64), &vec![hostile; 50]), &[]);

        let [text, content] = ["text", "content"].map(|key| sent[key].as_str().unwrap());
        assert!(content.len() <= 2000 && content.ends_with("and 49 more: see `swarm doctor`"));
        assert!(!content.contains("@everyone") && !text.contains("@everyone"));
        assert!(!text.contains("<!channel>") && content.contains("everyone"));
    }

    #[test]
    fn json_has_the_codes_and_details_of_a_fault_without_its_output() {
        let refused = CertificateFault::AcmeRefused {
            kind: "caa".into(),
            output: Output("account 7".into()),
        };
        let missing =
            RouteFault::NoCertificate { host: "a.example".into(), cause: Some(Box::new(refused)) };
        let problem = Problem {
            key: "host/a.example".into(),
            kind: ProblemKind::Certificate,
            severity: Severity::Fault,
            object: "a.example".into(),
            node: None,
            stack: "shop".into(),
            since: None,
            text: missing.to_string(),
            advice: "".into(),
            cause: None,
            fault: Some(missing.to_fault()),
        };

        let sent = json("", &vec![problem; 2 * MAX_PROBLEMS]);

        let cause = json!({ "code": "acme_refused", "details": { "kind": "caa" }, "cause": null });
        let fault = json!({ "code": "certificate_missing", "details": { "host": "a.example" }, "cause": cause });
        assert_eq!(sent["problems"][0]["fault"], fault);
        assert_eq!(sent["problems"].as_array().unwrap().len(), MAX_PROBLEMS);
        assert!(!sent.to_string().contains("account 7"), "{sent}");
    }

    #[test]
    fn address_is_one_http_url() {
        for (url, is_valid) in [
            ("https://hooks.example/a?b=c\n", true),
            ("http://user:password@10.0.0.1:8080/topic", true),
            ("", false),
            ("hooks.example/a", false),
            ("file:///etc/passwd", false),
            ("https://a.example/\nhttps://b.example/", false),
        ] {
            assert_eq!(parse(&Sensitive::new(url.into())).is_ok(), is_valid, "{url}");
        }
    }

    #[tokio::test]
    async fn error_has_no_part_of_the_address() {
        let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let alert = Alert {
            id: RequestId::MIN,
            name: "ops".to_owned(),
            kind: AlertKind::Json,
            url: Sensitive::new(format!("http://ann:hunter2@{closed}/hunter2?hunter2").into()),
            faults_only: false,
            delivery: None,
            sent: Vec::new(),
        };

        let error = send(&alert, &[], &[]).await.unwrap_err();

        assert!(!error.contains("hunter2") && !error.contains("127.0.0.1"), "{error}");
    }
}
