//! The user's input to an attached process: keys, changes of the window size, and signals.

use std::collections::VecDeque;

use swarm_client::{Client, ContainerChange, ExecInput, TerminalSize};
use tokio::io::AsyncReadExt;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::detach::Detach;
use super::{End, Process, Sender, Signals, Streams};
use crate::terminal;

/// Bytes of input per message.
const CHUNK: usize = 32 << 10;
/// A process may ignore its signals. As in Docker, this program ends with the third one.
const MAX_FORWARDED_SIGNALS: u32 = 3;

/// Input of the user.
pub(super) struct Input<'s> {
    client: &'s Client,
    process: Process,
    sender: &'s mut Option<Sender>,
    signals: &'s mut Signals,
    /// Signals that the process got.
    forwarded: u32,
    stdin: tokio::io::Stdin,
    reads: bool,
    detach: Option<Detach>,
    resized: Signal,
    buffer: Vec<u8>,
    /// Input that the process has not read yet. This program reads more from the user only after
    /// that.
    waits: VecDeque<ExecInput>,
}

impl<'s> Input<'s> {
    pub(super) fn new(
        client: &'s Client,
        process: Process,
        sender: &'s mut Option<Sender>,
        signals: &'s mut Signals,
        streams: &Streams,
    ) -> std::io::Result<Self> {
        let reads = streams.interactive;
        if !reads && !streams.tty {
            *sender = None;
        }
        let detach = (streams.tty && reads).then(|| Detach::new(streams.detach_keys.clone()));
        Ok(Self {
            client,
            process,
            sender,
            signals,
            forwarded: 0,
            stdin: tokio::io::stdin(),
            reads,
            detach,
            resized: signal(SignalKind::window_change())?,
            buffer: vec![0; CHUNK],
            waits: VecDeque::new(),
        })
    }

    /// Passes everything on until the user ends the session.
    pub(super) async fn pass(&mut self) -> End {
        loop {
            if let Some(end) = self.pass_one().await {
                return end;
            }
        }
    }

    async fn pass_one(&mut self) -> Option<End> {
        let sender = &*self.sender;
        let is_empty = self.waits.is_empty();
        let room = async {
            match sender {
                Some(Sender::Command(sender)) => sender.has_room().await,
                Some(Sender::Container(sender)) => sender.has_room().await,
                None => false,
            }
        };
        tokio::select! {
            has_room = room, if !is_empty => {
                let next = self.waits.pop_front();
                if let (true, Some(next)) = (has_room, next) {
                    self.send(next).await;
                }
                None
            }
            read = self.stdin.read(&mut self.buffer), if self.reads && is_empty => {
                let count = read.unwrap_or(0);
                if count == 0 {
                    self.reads = false;
                    if let Some(Sender::Container(sender)) = self.sender.take() {
                        sender.end().await;
                    }
                    return None;
                }
                let bytes = self.buffer[..count].to_vec();
                let (bytes, detached) = match &mut self.detach {
                    Some(detach) => detach.feed(&bytes),
                    None => (bytes, false),
                };
                if detached {
                    return Some(End::Detached);
                }
                self.waits.push_back(ExecInput::Data(bytes));
                None
            }
            _ = self.resized.recv() => {
                if let Some(size) = terminal::size() {
                    self.resize(size).await;
                }
                None
            }
            number = self.signals.next() => self.forward(number).await,
        }
    }

    /// Sending fails only if the process has ended, and then its output says so.
    async fn send(&self, input: ExecInput) {
        match (&*self.sender, input) {
            (Some(Sender::Command(sender)), input) => sender.send(input).await,
            (Some(Sender::Container(sender)), ExecInput::Data(bytes)) => sender.send(bytes).await,
            _ => false,
        };
    }

    /// Keeps only the newest size of the window.
    async fn resize(&mut self, size: TerminalSize) {
        if let Process::Container(id) = self.process {
            // The container may have ended.
            let _ = self.client.change_container(id, ContainerChange::Resize(size)).await;
            return;
        }
        self.waits.retain(|waits| !matches!(waits, ExecInput::Resize(_)));
        self.waits.push_back(ExecInput::Resize(size));
    }

    async fn forward(&mut self, number: u8) -> Option<End> {
        self.forwarded += 1;
        let signal = number.to_string();
        let sent = match self.process {
            _ if self.forwarded >= MAX_FORWARDED_SIGNALS => return Some(End::Signal(number)),
            Process::Command => return Some(End::Signal(number)),
            Process::Container(id) => {
                let change = ContainerChange::Kill(signal);
                self.client.change_container(id, change).await.map(drop)
            }
            Process::Task(id) => self.client.signal_task(id, &signal).await,
        };
        // If the signal cannot be forwarded, it ends this program.
        sent.err().map(|_| End::Signal(number))
    }
}
