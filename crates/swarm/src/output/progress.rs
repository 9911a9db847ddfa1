//! Progress on stderr. A terminal shows the newest lines in place of the last ones. Other outputs get
//! each new line once.

use swarm_client::TerminalSize;
use swarm_types::text::ellipsis;

/// Number of characters in a bar.
const BAR: u64 = 50;

/// The lines that were shown last.
#[derive(Debug, Default)]
pub(super) struct Progress {
    printed: Vec<String>,
    /// Number of lines at the end of the terminal that the next ones replace.
    replaceable: usize,
}

impl Progress {
    /// Returns the text that shows these lines. `size` is that of the terminal, if there is one.
    pub(super) fn text(&mut self, lines: Vec<String>, size: Option<TerminalSize>) -> String {
        if lines == self.printed {
            return String::new();
        }
        let width = size.map_or(usize::MAX, |size| usize::from(size.columns));
        let rows: Vec<String> = lines.iter().flat_map(|line| rows(line, width)).collect();
        let most = rows.len().max(self.replaceable);
        let text = match size.filter(|size| usize::from(size.rows) > most) {
            Some(_) => {
                let cut = rows.iter().map(|row| ellipsis(row, width) + "\n");
                let up = match self.replaceable {
                    0 => String::new(),
                    rows => format!("\x1b[{rows}A\x1b[J"),
                };
                self.replaceable = rows.len();
                up + &cut.collect::<String>()
            }
            None => {
                self.replaceable = 0;
                let new = lines.iter().filter(|line| !self.printed.contains(line));
                new.map(|line| format!("{line}\n")).collect()
            }
        };
        self.printed = lines;
        text
    }

    /// Keeps the lines on the terminal, because other output follows them.
    pub(super) const fn keep(&mut self) {
        self.replaceable = 0;
    }
}

/// The rows of a line on a terminal. A line with a command in backticks is wrapped, because the user
/// needs that command. Other lines get one row.
fn rows(line: &str, width: usize) -> Vec<String> {
    if !line.contains('`') {
        return vec![line.to_owned()];
    }
    let mut rows: Vec<String> = Vec::new();
    for word in line.split(' ') {
        match rows.last_mut().filter(|row| row.len() + word.len() < width) {
            Some(row) => row.extend([" ", word]),
            None => rows.push(word.to_owned()),
        }
    }
    rows
}

/// Returns a bar such as `[=====>    ]`.
pub(crate) fn bar(done: u64, all: u64) -> String {
    let filled = BAR.saturating_mul(done).checked_div(all).unwrap_or(0).min(BAR);
    let filled = usize::try_from(filled).unwrap_or(0);
    let length = usize::try_from(BAR).unwrap_or(0);
    let head = if filled < length { ">" } else { "" };
    format!("[{:<length$}]", format!("{}{head}", "=".repeat(filled)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(lines: &[&str]) -> Vec<String> {
        lines.iter().map(|&line| line.to_owned()).collect()
    }

    #[test]
    fn line_with_a_command_is_wrapped_instead_of_cut() {
        assert_eq!(rows("1/1: lost; run `swarm up`", 15), ["1/1: lost; run", "`swarm up`"]);
        assert_eq!(rows("1/1: no suitable node", 14), ["1/1: no suitable node"]);
    }

    #[test]
    fn a_terminal_replaces_the_lines_until_other_output_follows() {
        let mut progress = Progress::default();
        let size = Some(TerminalSize { rows: 4, columns: 5 });

        assert_eq!(progress.text(lines(&["a: 1", "b: 1"]), size), "a: 1\nb: 1\n");
        assert_eq!(progress.text(lines(&["a: 2", "b: 1"]), size), "\x1b[2A\x1b[Ja: 2\nb: 1\n");
        assert_eq!(progress.text(lines(&["a: 2", "b: 1"]), size), "");
        progress.keep();
        assert_eq!(progress.text(lines(&["a: 3456"]), size), "a: 3…\n");
        // Lines that have left the screen cannot be replaced.
        assert_eq!(progress.text(lines(&["a", "b", "c", "d"]), size), "a\nb\nc\nd\n");
    }

    #[test]
    fn other_outputs_get_each_new_line() {
        let mut progress = Progress::default();

        assert_eq!(progress.text(lines(&["a: 1", "b: 1"]), None), "a: 1\nb: 1\n");
        assert_eq!(progress.text(lines(&["a: 1", "b: 2"]), None), "b: 2\n");
    }

    #[test]
    fn a_bar_is_full_at_the_end() {
        assert_eq!(bar(5, 5), format!("[{}]", "=".repeat(50)));
        assert_eq!(bar(1, 2), format!("[{}>{}]", "=".repeat(25), " ".repeat(24)));
        assert_eq!(bar(1, 0).len(), 52);
    }
}
