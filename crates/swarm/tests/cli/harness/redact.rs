//! Replaces the parts of an output that differ between runs: random ids, ages and times.

use std::sync::LazyLock;

use regex::Regex;
use swarm_types::text::short_id;

/// The ages that a scenario can reach. Longer ones stay visible, because they would be wrong.
static AGE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new("(less than a second|[0-9]+ seconds?|about a minute|[0-9] minutes) ago").unwrap()
});
/// Times and durations that a command has measured, each with its replacement.
static MEASURED: LazyLock<[(Regex, &str); 4]> = LazyLock::new(|| {
    [
        (Regex::new("(revision [0-9]+ after) [0-9.]+s").unwrap(), "$1 [time]"),
        (Regex::new("(logs --since) [0-9-]+T[0-9:]+Z").unwrap(), "$1 [time]"),
        (
            Regex::new(r"((?:completed|passed|verified|started) in|failed after) [0-9]+\.[0-9]s")
                .unwrap(),
            "$1 [time]",
        ),
        (
            Regex::new(r#""(Time|DataTime|Elapsed|Seconds|ServingAfter)":("[^"]+"|[0-9.]+)"#)
                .unwrap(),
            r#""$1":"[time]""#,
        ),
    ]
});
/// Blanks between two columns of a table.
const GAP: &str = "   ";

pub(super) fn redact(text: &str, ids: &[String]) -> String {
    let redact = |text: &str| {
        let mut text = AGE.replace_all(text, "[age] ago").into_owned();
        for (pattern, replacement) in &*MEASURED {
            text = pattern.replace_all(&text, *replacement).into_owned();
        }
        for id in ids {
            text = text.replace(id, "[id]").replace(short_id(id), "[id]");
        }
        text
    };
    // The width of a column depends on its ages, so such a table must be aligned again.
    match cells(text) {
        Some(mut rows) if AGE.is_match(text) => {
            rows.iter_mut().flatten().for_each(|cell| *cell = redact(cell));
            align(&rows)
        }
        _ => redact(text),
    }
}

/// Cuts a table at the columns of its header; `None` if the text doesn't begin with a header.
fn cells(text: &str) -> Option<Vec<Vec<String>>> {
    let header = text.lines().next().filter(|line| !line.contains(char::is_lowercase))?;
    let mut widths = Vec::new();
    let mut rest = header;
    while let Some(gap) = rest.find(GAP) {
        let next = rest[gap..].trim_start();
        widths.push(rest.len() - next.len());
        rest = next;
    }
    widths.push(usize::MAX);
    let cut = |line: &str| {
        let mut chars = line.chars();
        let cells = widths.iter().map(|&width| String::from_iter(chars.by_ref().take(width)));
        cells.map(|cell| cell.trim_end().to_owned()).collect()
    };
    Some(text.lines().map(cut).collect())
}

fn align(rows: &[Vec<String>]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap();
    let mut text = String::new();
    for row in rows {
        let cells =
            row.iter().enumerate().map(|(column, cell)| format!("{cell:0$}", width(column)));
        text += Vec::from_iter(cells).join(GAP).trim_end();
        text.push('\n');
    }
    text
}
