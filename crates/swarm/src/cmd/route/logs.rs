//! `swarm route logs [OPTIONS] [STACK]`
//!
//! Prints the last requests of all proxies in the order of time, and with `--follow` each new one.

use std::collections::BTreeMap;

use futures::TryStreamExt;
use serde_json::json;
use swarm_client::{AccessLogEntry, AccessLogRequest, Client};
use swarm_types::Timestamp;
use swarm_types::route::requests::ACCESS_LOG_LABEL;

use crate::output::Printer;
use crate::view::moment::{self, Moment};

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  swarm route logs --since 10m shop")]
pub(crate) struct Logs {
    /// Keep printing new requests
    #[arg(long, short)]
    follow: bool,
    /// Show requests since this time: a duration such as 10m, or a date in local time
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    since: Option<Moment>,
    /// Show requests before this time
    #[arg(long, value_name = "TIME", value_parser = moment::parse, conflicts_with = "follow")]
    until: Option<Moment>,
    /// Number of requests to show from the end of the log
    #[arg(long, short = 'n', value_name = "N", default_value_t = 1000)]
    tail: usize,
    /// Stack; without one, the services that belong to no stack
    stack: Option<String>,
}

pub(super) async fn run(args: Logs, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let stack = args.stack.unwrap_or_default();
    let now = Timestamp::now();
    let past = AccessLogRequest {
        stack: stack.clone(),
        follow: false,
        since_ns: args.since.map(|it| it.at(now).0),
        until_ns: args.until.map(|it| it.at(now).0).or(args.follow.then_some(now.0)),
    };
    let mut last = BTreeMap::new();
    let mut count = 0;
    let is_complete = read(past, client, out, |node, entry, _| {
        last.insert((entry.at_ns, count), (node.to_owned(), entry));
        count += 1;
        if last.len() > args.tail {
            last.pop_first();
        }
        Ok(())
    })
    .await?;
    if count == 0 {
        let subject =
            if stack.is_empty() { "outside of stacks" } else { &format!("for stack {stack}") };
        out.note(format_args!(
            "No requests are logged {subject}. A service needs the label {ACCESS_LOG_LABEL}=true."
        ));
    } else if count > args.tail {
        out.note(format_args!("The last {} of {count} requests; --tail shows more.", args.tail));
    }
    last.into_values().try_for_each(|(node, entry)| print(&node, entry, out))?;
    if args.follow {
        let new = AccessLogRequest { stack, follow: true, since_ns: Some(now.0), until_ns: None };
        read(new, client, out, print).await?;
        anyhow::bail!("the tasks of the proxy have stopped: run the command again");
    }
    anyhow::ensure!(is_complete, "the access log is incomplete");
    Ok(())
}

/// Passes each request with its node to `each`. Returns whether all proxies were read.
async fn read(
    request: AccessLogRequest,
    client: &Client,
    out: &mut Printer,
    mut each: impl FnMut(&str, AccessLogEntry, &mut Printer) -> anyhow::Result<()>,
) -> anyhow::Result<bool> {
    let mut log = client.access_log(request).await?;
    let mut is_complete = true;
    while let Some(part) = log.try_next().await? {
        if !part.failure.is_empty() {
            let place = if part.node.is_empty() { "" } else { " to node " };
            out.warn(format_args!("requests{place}{} are missing: {}", part.node, part.failure));
            is_complete = false;
        }
        part.entries.into_iter().try_for_each(|entry| each(&part.node, entry, out))?;
    }
    Ok(is_complete)
}

fn print(node: &str, entry: AccessLogEntry, out: &mut Printer) -> anyhow::Result<()> {
    let AccessLogEntry { at_ns, client, method, host, path, status, size_bytes, duration_ns } =
        entry;
    let time = format!("{:.3}", jiff::Timestamp::from_nanosecond(at_ns.into())?);
    let ms = duration_ns / 1_000_000;
    let object = json!({
        "Time": time, "Node": node, "Client": client, "Method": method, "Host": host, "Path": path,
        "Status": status, "Bytes": size_bytes, "Milliseconds": ms,
    });
    if !out.object(&object)? {
        out.line(format_args!(
            "{time} {node} {client} {method} {host}{path} {status} {size_bytes}B {ms}ms"
        ))?;
    }
    Ok(())
}
