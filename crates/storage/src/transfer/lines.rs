//! Reads the output of a program line by line, in bounded memory.

use std::io;
use std::ops::ControlFlow;

use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};

/// Maximum length of a message, in bytes. A path has at most 4096 bytes before escaping.
pub(crate) const MAX_LINE: usize = 64 << 10;

/// Passes each line to `on_line`, until the output ends or `on_line` breaks.
///
/// A carriage return also ends a line, as in the progress of rsync. Empty lines are skipped.
/// A line over `max_bytes` is skipped whole, because a cut secret could not be redacted.
pub(crate) async fn for_each(
    output: Option<impl AsyncRead + Unpin>,
    max_bytes: usize,
    mut on_line: impl FnMut(&str) -> ControlFlow<()>,
) -> io::Result<ControlFlow<()>> {
    let Some(output) = output else { return Ok(ControlFlow::Continue(())) };
    let mut output = BufReader::new(output);
    let mut line = Vec::new();
    loop {
        let buffer = output.fill_buf().await?;
        let is_last = buffer.is_empty();
        let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
        let length = end.map_or(buffer.len(), |end| end + 1);
        if line.len() <= max_bytes {
            line.extend_from_slice(&buffer[..length]);
        }
        output.consume(length);
        if end.is_none() && !is_last {
            continue;
        }
        if line.len() <= max_bytes {
            let text = String::from_utf8_lossy(&line);
            if !text.trim().is_empty() && on_line(text.trim()).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        if is_last {
            return Ok(ControlFlow::Continue(()));
        }
        line.clear();
    }
}

/// The first and the last messages of a program, for an error text.
#[derive(Default)]
pub(crate) struct Excerpt(Vec<String>);

impl Excerpt {
    const MAX_MESSAGES: usize = 4;
    const MAX_CHARS: usize = 512;

    pub(crate) fn push(&mut self, message: &str) {
        let printable = message.chars().map(|c| if c.is_control() { ' ' } else { c });
        let message: String = printable.take(Self::MAX_CHARS).collect();
        if message.is_empty() || self.0.contains(&message) {
            return;
        }
        if self.0.len() == Self::MAX_MESSAGES {
            self.0.remove(1);
        }
        self.0.push(message);
    }

    /// The messages on one line, or `fallback` if there are none.
    pub(crate) fn or(&self, fallback: impl ToString) -> String {
        if self.0.is_empty() { fallback.to_string() } else { self.0.join("; ") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn for_each_long_line_is_skipped_whole() {
        let mut lines = Vec::new();

        let read = for_each(Some(&b"a\r\n0123456789\rb"[..]), 4, |line| {
            lines.push(line.to_owned());
            ControlFlow::Continue(())
        });

        assert!(read.await.unwrap().is_continue());
        assert_eq!(lines, ["a", "b"]);
    }
}
