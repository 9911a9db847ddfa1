//! `AccessLog`: the requests of one stack, from the output of the proxies.
//!
//! That output has the lines of all stacks. The name of the router in a line decides who may read it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde_json::Value;
use swarm_proto::v1::logs_response::What;
use swarm_proto::v1::tasks_server::Tasks as _;
use swarm_proto::{field, v1};
use swarm_types::proxy::{NAME, PATH_HEADER};
use swarm_types::route::router_prefix;
use tokio_stream::StreamExt;
use tonic::{Request, Status};

use super::samples::Cluster;
use super::{Answers, MAX_TASKS_PER_REQUEST, Tasks, remote, stored_logs};

/// Longest line that is read, in bytes. A request head has about 32 KiB, and JSON may take 6 bytes for one.
const MAX_LINE: usize = 256 << 10;
/// Characters of a path or another text that an entry has.
const MAX_TEXT: usize = 2048;

/// The output of one task of the proxy.
struct ProxyLog {
    node: String,
    /// The parts of a line that has not ended.
    line: Vec<u8>,
}

pub(super) async fn read(
    tasks: &Tasks,
    request: Request<v1::AccessLogRequest>,
) -> Result<Answers<v1::AccessLogResponse>, Status> {
    let no_manager = || Status::failed_precondition("this node runs no manager: ask a manager");
    let cluster = tasks.cluster().await?.ok_or_else(no_manager)?;
    let permit = tasks.readers.take(&request)?;
    let (addresses, failures) = locate(&cluster, request.get_ref()).await?;
    drop(permit);
    let mut proxies = BTreeMap::from_iter(addresses.iter().map(|it| {
        (it.task.clone(), ProxyLog { node: node_name(&cluster, &it.node), line: Vec::new() })
    }));
    let trusted = cluster.raft.snapshot().cluster().map(|it| it.spec.https.trusted_proxies.clone());
    let is_trusted = move |ip: IpAddr| trusted.iter().flatten().any(|it| it.contains(ip));
    let prefix = router_prefix(&request.get_ref().stack);
    let request = request.map(|it| v1::LogsRequest {
        tasks: proxies.keys().cloned().collect(),
        addresses,
        grep: prefix.clone(),
        stdout: true,
        follow: it.follow,
        since_ns: it.since_ns,
        until_ns: it.until_ns,
        ..Default::default()
    });
    let mut logs = tasks.logs(request).await?.into_inner();
    Ok(tasks.local.answer(|sender| async move {
        for failure in failures {
            let _ = sender.send(Ok(failure)).await;
        }
        while let Some(message) = logs.next().await {
            let (task, lines, failure) = match message?.what {
                Some(What::Lines(it)) => (it.task, it.lines, String::new()),
                Some(What::Failure(it)) => (it.task, Vec::new(), it.why),
                _ => continue,
            };
            let Some(proxy) = proxies.get_mut(&task) else { continue };
            let entries =
                Vec::from_iter(lines.iter().filter_map(|it| proxy.entry(it, &prefix, &is_trusted)));
            if !entries.is_empty() || !failure.is_empty() {
                let answer = v1::AccessLogResponse { node: proxy.node.clone(), entries, failure };
                // An error means that the caller is gone; the task that runs this ends.
                let _ = sender.send(Ok(answer)).await;
            }
        }
        Ok(())
    }))
}

/// The newest logs of the proxy, also of its removed tasks, and an answer for each missing part.
async fn locate(
    cluster: &Cluster,
    request: &v1::AccessLogRequest,
) -> Result<(Vec<v1::LogAddress>, Vec<v1::AccessLogResponse>), Status> {
    let filter = v1::ListLogsRequest {
        stack: Some(String::new()),
        service: NAME.to_owned(),
        since_ns: request.since_ns,
        until_ns: request.until_ns,
        ..Default::default()
    };
    let v1::ListLogsResponse { mut logs, gaps, mut missing, .. } =
        stored_logs::everywhere(cluster, &filter).await?;
    // Without a start, the caller asks only for the retained requests.
    if let Some(since) = request.since_ns {
        let cut = logs.iter().filter(|it| it.cut_ns.is_some_and(|at| at >= since));
        let nodes =
            BTreeSet::from_iter(cut.map(|it| &it.node).chain(gaps.iter().map(|it| &it.node)));
        missing.extend(nodes.into_iter().map(|it| {
            format!("node {} has deleted older lines of that time", node_name(cluster, it))
        }));
    }
    if logs.len() > MAX_TASKS_PER_REQUEST {
        missing.push("too many logs match; select a shorter time range".to_owned());
    }
    logs.sort_by_key(|it| it.created_ns);
    let newest = logs.into_iter().rev().take(MAX_TASKS_PER_REQUEST);
    let addresses = newest.map(|it| v1::LogAddress {
        task: it.task,
        node: it.node,
        stack: it.stack,
        fork_source: it.fork_source,
    });
    let failures =
        missing.into_iter().map(|failure| v1::AccessLogResponse { failure, ..Default::default() });
    Ok((addresses.collect(), failures.collect()))
}

fn node_name(cluster: &Cluster, id: &[u8]) -> String {
    let node = cluster.raft.snapshot().nodes().map(|it| it.id).find(|it| field::put_id(*it) == id);
    node.map(|it| remote::name(&cluster.raft, it)).unwrap_or_default()
}

/// Last address that is not a trusted proxy. Traefik logs all of `X-Forwarded-For`, whose earlier
/// addresses the client may have written.
fn client(forwarded: &str, is_trusted: &impl Fn(IpAddr) -> bool) -> String {
    let mut hops = forwarded.rsplit(',').map(str::trim);
    let untrusted = hops.clone().find(|it| !it.parse::<IpAddr>().is_ok_and(is_trusted));
    untrusted.or_else(|| hops.next()).unwrap_or("").chars().take(MAX_TEXT).collect()
}

impl ProxyLog {
    /// The request in the line that `part` ends, if the name of its router has the prefix.
    fn entry(
        &mut self,
        part: &v1::LogLine,
        prefix: &str,
        is_trusted: &impl Fn(IpAddr) -> bool,
    ) -> Option<v1::AccessLogEntry> {
        self.line.extend(part.data.iter().take(MAX_LINE - self.line.len()));
        if part.partial {
            return None;
        }
        let line: Value = serde_json::from_slice(&std::mem::take(&mut self.line)).ok()?;
        let text = |name: &str| {
            String::from_iter(line[name].as_str().unwrap_or("").chars().take(MAX_TEXT))
        };
        let number = |name: &str| line[name].as_u64().unwrap_or_default();
        text("RouterName").starts_with(prefix).then(|| v1::AccessLogEntry {
            at_ns: part.at_ns,
            client: client(line["ClientHost"].as_str().unwrap_or(""), is_trusted),
            method: text("RequestMethod"),
            host: text("RequestHost"),
            path: text(&format!("request_{PATH_HEADER}")),
            status: number("DownstreamStatus"),
            size_bytes: number("DownstreamContentSize"),
            duration_ns: number("Duration"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_cannot_forge_its_address() {
        for (logged, expected) in [("192.0.2.9, 192.0.2.1, ::1", "192.0.2.1"), ("::1", "::1")] {
            assert_eq!(client(logged, &|ip: IpAddr| ip.is_loopback()), expected);
        }
    }
}
