//! Logs of tasks on another node. Reading continues when the node changes its manager.
//!
//! The unread rest is kept as a request: it drops tasks that ended, and holds the position behind
//! the last line of the others. A broken connection therefore neither loses nor repeats a line.
//! After some seconds without the node, the caller gets an error for each remaining task.

use std::time::Duration;

use swarm_proto::v1;
use swarm_types::NodeId;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};
use v1::logs_response::What;

use super::Sender;
use super::remote::{self, ANSWER, Remote};
use crate::LocalNode;

/// How long a node may be unreachable after it was connected. A node whose manager fails connects to
/// another manager before that.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Time between two tries.
const PAUSE: Duration = Duration::from_millis(250);
/// A connection that lasted this long does not count as a failed attempt.
const STEADY: Duration = Duration::from_secs(1);

/// Reading the logs of another node.
pub(super) struct RemoteLogs {
    pub(super) local: LocalNode,
    pub(super) node: NodeId,
    pub(super) left: Left,
}

/// The request for the logs that are still unread.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Left(pub(super) v1::LogsRequest);

impl RemoteLogs {
    /// Passes on what the tasks wrote.
    pub(super) async fn read(mut self, sender: Sender<v1::LogsResponse>) -> Result<(), Status> {
        let is_down = remote::is_down(&self.local, self.node).await;
        let mut deadline = Instant::now() + reconnect_timeout(is_down, self.left.0.follow);
        loop {
            let Err(failed) = self.once(&mut deadline, &sender).await else { return Ok(()) };
            if !may_pass(failed.code()) || Instant::now() + PAUSE >= deadline {
                self.left.unread(&failed, &sender).await;
                return Ok(());
            }
            sleep(PAUSE).await;
        }
    }

    async fn once(
        &mut self,
        deadline: &mut Instant,
        sender: &Sender<v1::LogsResponse>,
    ) -> Result<(), Status> {
        let remote = Remote::find(&self.local, self.node).await?;
        let mut client = remote.client();
        let call = client.logs(remote.request(self.left.0.clone())?);
        let mut lines = remote.answer(*deadline, call).await?;
        let began = Instant::now();
        let ended = loop {
            match remote.next(&mut lines).await {
                Ok(Some(message)) => self.left.pass(message, sender).await,
                Ok(None) => break Status::unavailable("the stream ended before the logs did"),
                Err(broken) => break broken,
            }
        };
        if self.left.0.tasks.is_empty() {
            return Ok(());
        }
        if began.elapsed() >= STEADY {
            *deadline = Instant::now() + RECONNECT_TIMEOUT;
        }
        Err(ended)
    }
}

impl Left {
    /// Passes a message on and removes it from the request. Drops messages about tasks of other
    /// nodes, because a hostile node could send false ones.
    async fn pass(&mut self, message: v1::LogsResponse, sender: &Sender<v1::LogsResponse>) {
        let task = match &message.what {
            Some(What::Lines(v1::LogLines { task, .. }) | What::Ended(task)) => task,
            Some(What::Failure(v1::LogsFailure { task, .. })) => task,
            None => return,
        };
        if !self.0.tasks.contains(task) {
            return;
        }
        let mut after = self.clone();
        match &message.what {
            Some(What::Lines(lines)) => after.is_at(&lines.task, &lines.place),
            Some(What::Failure(v1::LogsFailure { task, .. }) | What::Ended(task)) => {
                after.0.tasks.retain(|left| left != task);
            }
            None => {}
        }
        // An error means that the caller is gone; the task that runs this notices it.
        let _ = sender.send(Ok(message)).await;
        *self = after;
    }

    fn is_at(&mut self, task: &[u8], place: &[u8]) {
        let place = place.to_vec();
        match self.0.after.iter_mut().find(|after| after.task == task) {
            Some(after) => after.place = place,
            None => self.0.after.push(v1::LogPlace { task: task.to_vec(), place }),
        }
    }

    /// Reports an error for each task that is still unread.
    async fn unread(self, status: &Status, sender: &Sender<v1::LogsResponse>) {
        for task in self.0.tasks {
            let failure = v1::LogsFailure { task, why: status.message().to_owned() };
            let _ = sender.send(Ok(v1::LogsResponse { what: Some(What::Failure(failure)) })).await;
        }
    }
}

/// How long to wait for a node. A node that is down must not delay the lines of other tasks, unless the
/// caller follows the log anyway.
const fn reconnect_timeout(is_down: bool, follow: bool) -> Duration {
    if is_down && !follow { Duration::ZERO } else { ANSWER }
}

/// Whether another attempt may succeed. A broken connection can have any of these codes.
const fn may_pass(code: Code) -> bool {
    matches!(
        code,
        Code::Unavailable
            | Code::DeadlineExceeded
            | Code::Aborted
            | Code::Cancelled
            | Code::Unknown
            | Code::Internal
    )
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    fn response(what: What) -> v1::LogsResponse {
        v1::LogsResponse { what: Some(what) }
    }

    fn lines(task: &[u8], place: u8) -> v1::LogsResponse {
        let task = task.to_vec();
        let place = vec![place];
        response(What::Lines(v1::LogLines { task, lines: Vec::new(), place }))
    }

    #[test]
    fn only_follow_waits_for_down_node() {
        let waits = |is_down, follow| !reconnect_timeout(is_down, follow).is_zero();
        assert!(!waits(true, false));
        assert!(waits(true, true) && waits(false, true) && waits(false, false));
    }

    #[tokio::test]
    async fn forwarded_lines_are_not_requested_again() {
        let (sender, mut passed) = mpsc::channel(20);
        let tasks = [b"a", b"b", b"c"].map(|task| task.to_vec()).into();
        let mut left = Left(v1::LogsRequest { tasks, tail: Some(3), ..Default::default() });
        let failure = v1::LogsFailure { task: b"c".into(), why: "broken".into() };
        let messages = [
            lines(b"a", 1),
            lines(b"b", 2),
            lines(b"a", 3),
            response(What::Ended(b"b".into())),
            response(What::Failure(failure)),
        ];

        for message in messages.clone() {
            left.pass(message, &sender).await;
            left.pass(lines(b"another node's", 1), &sender).await;
        }

        assert_eq!(left.0.tasks, [b"a"]);
        let at_a: Vec<_> = left.0.after.iter().filter(|after| after.task == b"a").collect();
        assert_eq!(at_a, [&v1::LogPlace { task: b"a".into(), place: vec![3] }]);
        for message in messages {
            assert_eq!(passed.recv().await.unwrap().unwrap(), message);
        }

        left.unread(&Status::unavailable("node w1: it is down"), &sender).await;
        let why = "node w1: it is down".to_owned();
        let last = response(What::Failure(v1::LogsFailure { task: b"a".into(), why }));
        assert_eq!(passed.recv().await.unwrap().unwrap(), last);
        assert!(passed.is_empty());
    }
}
