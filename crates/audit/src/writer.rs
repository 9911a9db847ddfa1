//! Writes the lines, in a thread of its own: a stalled disk must not block the threads that answer calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use tokio::sync::{mpsc, oneshot};

use crate::BACKLOG;
use crate::bursts::{self, Allowance, Summaries};
use crate::entry::Entry;
use crate::files::Files;
use crate::refusals::Refusals;

/// The group of the entries about the log itself.
const DAEMON: &str = "daemon";

/// An entry with the group of its caller.
#[derive(Debug)]
pub(crate) struct Line {
    pub(crate) group: String,
    pub(crate) entry: Entry,
}

#[derive(Debug)]
pub(crate) enum Message {
    /// A call that may still be refused. It is not written while its group is over the limit for refusals. The
    /// reply tells whether it was written.
    Begin(Line, oneshot::Sender<bool>),
    /// A call that was not refused.
    Accepted(Line),
    /// A call that was refused after its beginning was written.
    RefusedLate(Line),
    /// A refused call without an earlier line.
    Refused(Line),
    /// Writes the current counts of omitted calls.
    Flush(oneshot::Sender<()>),
}

#[derive(Debug)]
pub(crate) struct Writer {
    files: Files,
    refusals: BTreeMap<String, Refusals>,
    allowances: BTreeMap<String, Allowance>,
    summaries: BTreeMap<String, Summaries>,
    lost: Arc<AtomicU64>,
    /// The calls that may run after the next sync.
    waiting: Vec<oneshot::Sender<bool>>,
}

impl Writer {
    pub(crate) const fn new(files: Files, lost: Arc<AtomicU64>) -> Self {
        Self {
            files,
            refusals: BTreeMap::new(),
            allowances: BTreeMap::new(),
            summaries: BTreeMap::new(),
            lost,
            waiting: Vec::new(),
        }
    }

    pub(crate) fn run(&mut self, messages: &mut mpsc::Receiver<Message>) {
        // The lines that arrive during one sync share the next one.
        let mut batch = Vec::new();
        while messages.blocking_recv_many(&mut batch, BACKLOG) > 0 {
            for message in batch.drain(..) {
                self.handle(message, Instant::now());
            }
            self.sync();
        }
        self.report_omitted(|_| true);
        self.report_bursts(|_| true);
        self.sync();
    }

    fn sync(&mut self) {
        if let Err(error) = self.files.sync() {
            tracing::error!(%error, "cannot sync the audit log");
        }
        for reply in self.waiting.drain(..) {
            let _ = reply.send(true);
        }
    }

    pub(crate) fn handle(&mut self, message: Message, now: Instant) {
        self.report_lost();
        self.report_omitted(|it| it.is_over(now));
        self.refusals.retain(|_, it| !it.is_over(now));
        self.report_bursts(|summaries| summaries.is_over(now));
        self.summaries.retain(|_, summaries| !summaries.is_over(now));
        match message {
            Message::Begin(line, reply) => {
                if self.refusals.get(&line.group).is_some_and(Refusals::is_full) {
                    let _ = reply.send(false);
                } else {
                    self.write_call(&line, now);
                    self.waiting.push(reply);
                }
            }
            Message::Accepted(line) => self.write_call(&line, now),
            Message::RefusedLate(line) => {
                self.refusals_of(&line.group, now).count_entry();
                self.write_call(&line, now);
            }
            Message::Refused(line) => self.refuse(line, now),
            Message::Flush(reply) => {
                self.report_omitted(|_| true);
                self.report_bursts(|_| true);
                let _ = reply.send(());
            }
        }
    }

    fn write_call(&mut self, line: &Line, now: Instant) {
        let allowance =
            self.allowances.entry(line.group.clone()).or_insert_with(|| Allowance::new(now));
        if allowance.admit(&line.entry, self.files.file_bytes(), now) {
            self.write(&line.group, &line.entry);
            return;
        }
        self.write(&bursts::files_of(&line.group), &line.entry);
        let summaries =
            self.summaries.entry(line.group.clone()).or_insert_with(|| Summaries::new(now));
        if let Some(summary) = summaries.count(&line.group, &line.entry) {
            self.write(&bursts::summary_files_of(&line.group), &summary);
        }
    }

    fn report_bursts(&mut self, is_due: impl Fn(&Summaries) -> bool) {
        let due = self.summaries.iter_mut().filter(|(_, summaries)| is_due(summaries));
        let due =
            due.map(|(group, summaries)| (bursts::summary_files_of(group), summaries.report()));
        for (files, entries) in Vec::from_iter(due) {
            entries.iter().for_each(|entry| self.write(&files, entry));
        }
    }

    fn refusals_of(&mut self, group: &str, now: Instant) -> &mut Refusals {
        self.refusals.entry(group.to_owned()).or_insert_with(|| Refusals::new(now))
    }

    fn refuse(&mut self, line: Line, now: Instant) {
        let refusals = self.refusals_of(&line.group, now);
        let entry = if refusals.is_full() {
            refusals.omit(&line.group)
        } else {
            refusals.count_entry();
            Some(line.entry)
        };
        if let Some(entry) = entry {
            self.write(&refused(&line.group), &entry);
        }
    }

    fn report_omitted(&mut self, is_due: impl Fn(&Refusals) -> bool) {
        let due = self.refusals.iter_mut().filter(|(_, it)| is_due(it));
        let summaries = due.filter_map(|(group, it)| Some((refused(group), it.report(group)?)));
        for (group, summary) in Vec::from_iter(summaries) {
            self.write(&group, &summary);
        }
    }

    fn report_lost(&mut self) {
        let lost = self.lost.load(Ordering::Relaxed);
        if lost == 0 {
            return;
        }
        let reason = format!("earlier lines that could not be written: {lost}");
        if self.files.append(DAEMON, &Entry::omitted(DAEMON, reason)).is_ok() {
            self.lost.fetch_sub(lost, Ordering::Relaxed);
        }
    }

    /// The daemon's log gets each line too, so that a log server can keep it beyond the reach of this host.
    fn write(&mut self, group: &str, entry: &Entry) {
        if let Err(error) = self.files.append(group, entry)
            && self.lost.fetch_add(1, Ordering::Relaxed) == 0
        {
            tracing::error!(%error, "cannot write the audit log");
        }
        let Entry { caller, api, call, object, detail, reason, .. } = entry;
        let address = entry.address.map(tracing::field::display);
        let outcome = entry.outcome.as_str();
        tracing::info!(target: "swarm::audit", caller, address, api, call, object, detail, reason, "{outcome}");
    }
}

/// Refusals have their own files, so that they do not displace the accepted calls of the same group.
fn refused(group: &str) -> String {
    format!("refused-{group}")
}
