//! `Logs`: the output of tasks that run here. Each task is read on its own, and each error names its
//! task.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use swarm_proto::{field, v1};
use swarm_runtime::{
    Error, Follow, InvalidPattern, LogLine, LogPattern, LogPosition, LogQuery, LogStream, Runtime,
    Streams,
};
use swarm_types::TaskId;
use tokio::task::JoinSet;
use tonic::Status;
use v1::logs_response::What;

use super::Sender;
use crate::nanos;

/// The lines that a request selects.
pub(super) struct Selection {
    query: LogQuery,
    places: BTreeMap<TaskId, LogPosition>,
    pattern: Option<LogPattern>,
    /// The addresses, by whose stack and fork source the caller was authorized.
    addresses: BTreeMap<TaskId, v1::LogAddress>,
}

impl Selection {
    pub(super) fn of(request: &v1::LogsRequest) -> Result<Self, Status> {
        let pattern = Some(&request.grep).filter(|it| !it.is_empty()).map(|it| it.parse());
        let invalid = |error: InvalidPattern| Status::invalid_argument(error.to_string());
        let address = |it: &v1::LogAddress| Ok((super::task_id(&it.task)?, it.clone()));
        Ok(Self {
            query: query(request)?,
            places: places(request)?,
            pattern: pattern.transpose().map_err(invalid)?,
            addresses: request.addresses.iter().map(address).collect::<Result<_, Status>>()?,
        })
    }
}

/// Translates a request into a query for each task.
fn query(request: &v1::LogsRequest) -> Result<LogQuery, Status> {
    let streams = match (request.stdout, request.stderr) {
        (true, true) => Streams::Both,
        (true, false) => Streams::Stdout,
        (false, true) => Streams::Stderr,
        (false, false) => {
            return Err(Status::invalid_argument("select stdout, stderr or both"));
        }
    };
    let follow = if request.follow { Follow::UntilEnd } else { Follow::No };
    let since = request.since_ns.map(time);
    let until = request.until_ns.map(time);
    Ok(LogQuery { streams, follow, tail: request.tail, since, until, after: None })
}

/// The positions at which to resume the logs of tasks that were read before.
fn places(request: &v1::LogsRequest) -> Result<BTreeMap<TaskId, LogPosition>, Status> {
    let read = |after: &v1::LogPlace| {
        let task = super::task_id(&after.task)?;
        let place = LogPosition::decode(&after.place);
        let place = place.ok_or_else(|| Status::invalid_argument("invalid log position"))?;
        Ok((task, place))
    };
    request.after.iter().map(read).collect()
}

/// Reads the logs of all tasks concurrently, each in order.
pub(super) async fn all(
    runtime: Runtime,
    tasks: Vec<TaskId>,
    selection: Selection,
    sender: Sender<v1::LogsResponse>,
) -> Result<(), Status> {
    let selection = Arc::new(selection);
    // Dropping it ends the readers.
    let mut readers = JoinSet::new();
    for task in tasks {
        let runtime = runtime.clone();
        let sender = sender.clone();
        let selection = selection.clone();
        readers.spawn(async move {
            let task_id = field::put_id(task);
            let end = match one(&runtime, task, &selection, &sender).await {
                Ok(()) => What::Ended(task_id),
                Err(error) => {
                    What::Failure(v1::LogsFailure { task: task_id, why: error.to_string() })
                }
            };
            send(&sender, end).await;
        });
    }
    while readers.join_next().await.is_some() {}
    Ok(())
}

async fn one(
    runtime: &Runtime,
    task: TaskId,
    selection: &Selection,
    sender: &Sender<v1::LogsResponse>,
) -> Result<(), Error> {
    let id = task.as_str();
    if let Some(claimed) = selection.addresses.get(&task)
        && runtime.log_owner(id).is_none_or(|owner| {
            owner.stack != claimed.stack || owner.fork_source != claimed.fork_source
        })
    {
        return Err(Error::NoLogs { id: id.to_owned() });
    }
    let query = LogQuery { after: selection.places.get(&task).copied(), ..selection.query };
    let mut reader = match &selection.pattern {
        Some(pattern) => runtime.search_logs(id, &query, pattern.clone()).await?,
        None => runtime.logs(id, &query).await?,
    };
    while let Some(lines) = reader.next().await? {
        let lines = lines.into_iter().map(to_proto).collect();
        let place = reader.position().map(|place| place.encode()).unwrap_or_default();
        send(sender, What::Lines(v1::LogLines { task: field::put_id(task), lines, place })).await;
    }
    Ok(())
}

/// Sends a message. An error means that the caller is gone, which ends the readers elsewhere.
async fn send(sender: &Sender<v1::LogsResponse>, what: What) {
    let _ = sender.send(Ok(v1::LogsResponse { what: Some(what) })).await;
}

fn to_proto(line: LogLine) -> v1::LogLine {
    let stream = match line.stream {
        LogStream::Stdout => v1::LogStream::Stdout,
        LogStream::Stderr => v1::LogStream::Stderr,
    };
    let LogLine { at, data, partial, .. } = line;
    v1::LogLine { at_ns: nanos(at), stream: stream.into(), data, partial }
}

fn time(nanos: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_nanos(u64::try_from(nanos).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_selects_streams() {
        let ask = |stdout, stderr| v1::LogsRequest { stdout, stderr, ..Default::default() };
        assert_eq!(query(&ask(true, true)).unwrap(), LogQuery::default());
        assert_eq!(query(&ask(false, true)).unwrap().streams, Streams::Stderr);
        let refusal = query(&ask(false, false)).unwrap_err();
        assert_eq!(refusal.code(), tonic::Code::InvalidArgument);
        let forged = v1::LogPlace { task: vec![b'0'; 25], place: vec![1] };
        let forged = v1::LogsRequest { after: vec![forged], ..ask(true, true) };
        assert_eq!(places(&forged).unwrap_err().code(), tonic::Code::InvalidArgument);
        let since = v1::LogsRequest { since_ns: Some(-5), ..ask(true, true) };
        assert_eq!(query(&since).unwrap().since, Some(UNIX_EPOCH));
    }
}
