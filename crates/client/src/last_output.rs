//! The last output lines of a task, for error messages.

use std::time::Duration;

use futures::future::BoxFuture;
use swarm_types::TaskId;
use swarm_types::text::ellipsis;
use tokio::time::timeout;

use crate::{Client, ClientError, LogAddresses, LogPart, LogQuery, WholeLines};

/// Maximum number of lines. PostgreSQL's error about its data directory has about 30, and begins with the reason.
const LINES: u64 = 40;
/// Maximum number of bytes of all lines.
const MAX_BYTES: usize = 4096;
/// Maximum number of characters from each line.
const WIDTH: usize = 400;
/// How long to wait for the lines. The node may be down.
const LOGS_TIMEOUT: Duration = Duration::from_secs(3);

impl Client {
    /// The last output lines of a task. Empty if its node does not answer in time.
    pub fn last_output(&self, task: TaskId) -> BoxFuture<'_, Vec<String>> {
        self.last_output_at(task, LogAddresses::default())
    }

    /// As [`Self::last_output`], for a task that the managers may have removed.
    pub(crate) fn last_output_at(
        &self,
        task: TaskId,
        addresses: LogAddresses,
    ) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async move {
            match timeout(LOGS_TIMEOUT, self.last_lines(task, addresses)).await {
                Ok(Ok(lines)) => lines,
                _ => Vec::new(),
            }
        })
    }

    async fn last_lines(
        &self,
        task: TaskId,
        addresses: LogAddresses,
    ) -> Result<Vec<String>, ClientError> {
        let query =
            LogQuery { tasks: vec![task], tail: Some(LINES), addresses, ..LogQuery::default() };
        let mut logs = self.logs(&query).await?;
        let mut whole = WholeLines::default();
        let mut lines = Vec::new();
        while let Some(parts) = logs.next().await? {
            for part in parts {
                if let LogPart::Line { task, stderr, data, partial, .. } = part {
                    lines.extend(whole.push(task, stderr, &data, partial));
                }
            }
        }
        lines.extend(whole.take_begun().map(|(_, _, line)| line));
        Ok(end_of(&lines))
    }
}

/// The last lines that fit into [`MAX_BYTES`], made printable.
fn end_of(lines: &[impl AsRef<[u8]>]) -> Vec<String> {
    let mut bytes = 0;
    let newest_first = lines.iter().rev().map(|line| printable_line(line.as_ref()));
    let fitting = newest_first.take_while(|line| {
        bytes += line.len();
        bytes <= MAX_BYTES
    });
    let mut end: Vec<String> = fitting.collect();
    end.reverse();
    end
}

/// Escapes control characters, which could change the terminal. The output of a task is not
/// trusted.
fn printable_line(line: &[u8]) -> String {
    let text = String::from_utf8_lossy(line).replace(char::is_control, " ");
    ellipsis(text.trim_end(), WIDTH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_output_loses_its_beginning() {
        let lines = Vec::from_iter((0..LINES).map(|number| format!("{number:0>300}")));

        let end = end_of(&lines);

        assert_eq!(end, lines[lines.len() - MAX_BYTES / 300..]);
    }

    #[test]
    fn lines_are_cut_and_cannot_steer_the_terminal() {
        assert_eq!(printable_line(b"\x1b[2Jpanic: \xff\r"), " [2Jpanic: \u{fffd}");
        assert_eq!(printable_line(&[b'a'; 2 * WIDTH]).chars().count(), WIDTH);
    }
}
