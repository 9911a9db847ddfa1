//! Reads the log one file at a time, so that the daemon needs little memory for it.

use std::io::{self, ErrorKind};
use std::ops::Range;

use swarm_proto::v1;
use swarm_proto::v1::audit_log_response::Deleted;
use swarm_types::Timestamp;

use crate::entry::Entry;
use crate::files::Segment;

/// The entries of a time range.
#[derive(Debug)]
pub struct Reader {
    segments: std::vec::IntoIter<Segment>,
    range_ns: Range<i64>,
    /// The first answer, which tells what the files lack.
    losses: Option<v1::AuditLogResponse>,
}

impl Reader {
    pub(crate) fn new(segments: Vec<Segment>, request: &v1::AuditLogRequest, lost: u64) -> Self {
        let range_ns = request.since_ns.unwrap_or(0)..request.until_ns.unwrap_or(i64::MAX);
        let oldest = segments.chunk_by(|a, b| a.group == b.group).filter_map(<[_]>::first);
        let deleted = oldest
            .filter(|it| it.start_ns > range_ns.start.max(0))
            .map(|it| Deleted { group: it.group.clone(), before_ns: it.start_ns })
            .collect();
        let losses = v1::AuditLogResponse { deleted, lost_lines: lost, entries: Vec::new() };
        Self { segments: segments.into_iter(), range_ns, losses: Some(losses) }
    }

    /// The next part; `None` after the last one.
    ///
    /// # Errors
    ///
    /// A file cannot be read.
    pub async fn next_part(&mut self) -> io::Result<Option<v1::AuditLogResponse>> {
        if let Some(losses) = self.losses.take() {
            return Ok(Some(losses));
        }
        let Some(segment) = self.segments.next() else { return Ok(None) };
        let range_ns = self.range_ns.clone();
        tokio::task::spawn_blocking(move || read(segment, &range_ns)).await?.map(Some)
    }
}

fn read(segment: Segment, range_ns: &Range<i64>) -> io::Result<v1::AuditLogResponse> {
    let mut part = v1::AuditLogResponse::default();
    let bytes = match std::fs::read(&segment.path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            part.deleted.push(Deleted { group: segment.group, before_ns: Timestamp::now().0 });
            return Ok(part);
        }
        read => read?,
    };
    let mut damaged = 0;
    // A last line without its line break may be in the middle of its write.
    for line in bytes.split_inclusive(|it| *it == b'\n').filter(|it| it.ends_with(b"\n")) {
        match serde_json::from_slice::<Entry>(line) {
            Ok(entry) if range_ns.contains(&entry.at_ns) => part.entries.push(entry.into()),
            Ok(_) => {}
            Err(_) => damaged += 1,
        }
    }
    // A damaged line has no time, so it counts for the times of its file.
    if !part.entries.is_empty() || range_ns.contains(&segment.start_ns) {
        part.lost_lines = damaged;
    }
    Ok(part)
}
