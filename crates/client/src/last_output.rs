//! The last output lines of a task, for error messages.

use std::time::Duration;

use futures::future::BoxFuture;
use swarm_types::TaskId;
use swarm_types::text::ellipsis;
use tokio::time::timeout;

use crate::{Client, ClientError, LogPart, LogQuery, WholeLines};

/// Number of lines.
const LINES: u64 = 5;
/// Maximum number of characters from each line.
const WIDTH: usize = 200;
/// How long to wait for the lines. The node may be down.
const LOGS_TIMEOUT: Duration = Duration::from_secs(3);

impl Client {
    /// The last output lines of a task. Empty if its node does not answer in time.
    pub fn last_output(&self, task: TaskId) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async move {
            match timeout(LOGS_TIMEOUT, self.last_lines(task)).await {
                Ok(Ok(lines)) => lines,
                _ => Vec::new(),
            }
        })
    }

    async fn last_lines(&self, task: TaskId) -> Result<Vec<String>, ClientError> {
        let query = LogQuery { tasks: vec![task], tail: Some(LINES), ..LogQuery::default() };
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
        Ok(lines.iter().map(|line| printable_line(line)).collect())
    }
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
    fn lines_are_cut_and_cannot_steer_the_terminal() {
        assert_eq!(printable_line(b"\x1b[2Jpanic: \xff\r"), " [2Jpanic: \u{fffd}");
        assert_eq!(printable_line(&[b'a'; 2 * WIDTH]).chars().count(), WIDTH);
    }
}
