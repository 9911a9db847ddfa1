//! Calls that concern tasks: read their output, run a command in them, measure their
//! resource usage.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use swarm_proto::v1::tasks_client::TasksClient;
use swarm_proto::{field, v1};
use swarm_types::disruption::Disruption;
use swarm_types::{TaskId, Timestamp};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::retry::call;
use crate::services::request_id;
use crate::transport::{Transport, finish};
use crate::{CALL_DEADLINE, Client, ClientError, LogAddresses};

/// Maximum number of messages to a command that wait for the daemon.
const IN_FLIGHT: usize = 16;

/// Selects log lines.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LogQuery {
    /// Tasks whose lines are read.
    pub tasks: Vec<TaskId>,
    /// Continue with new lines until the tasks have ended.
    pub follow: bool,
    /// Number of last lines for each task; `None` for all.
    pub tail: Option<u64>,
    /// Only lines from this time on.
    pub since: Option<Timestamp>,
    /// Only lines before this time.
    pub until: Option<Timestamp>,
    /// Only lines that match this regular expression; `tail` then counts matches. Empty for all.
    pub grep: String,
    /// Needed for the tasks that the managers have removed.
    pub addresses: LogAddresses,
}

/// A part of the logs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogPart {
    /// A line, or a part of one.
    Line {
        /// The task.
        task: TaskId,
        /// When it was written, on the node's clock.
        at: Timestamp,
        /// Whether it belongs to the error output.
        stderr: bool,
        /// The text without a newline.
        data: Vec<u8>,
        /// Whether the next part of the stream continues this line.
        partial: bool,
    },
    /// The logs of a task could not be read completely. The logs of the remaining tasks continue.
    Failure {
        /// The task.
        task: TaskId,
        /// The error message for the user.
        why: String,
    },
}

/// Log lines as they arrive. Drop it to end the stream.
#[derive(Debug)]
pub struct Logs {
    stream: Streaming<v1::LogsResponse>,
    target: String,
    place: Vec<u8>,
}

/// A terminal's size in characters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TerminalSize {
    /// Number of lines.
    pub rows: u16,
    /// Characters per line.
    pub columns: u16,
}

/// A command to run in a running task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExecCommand {
    /// The task in whose container it runs.
    pub task: TaskId,
    /// Program and arguments.
    pub args: Vec<String>,
    /// Environment variables as `KEY=VALUE`, in addition to those of the container.
    pub env: Vec<String>,
    /// Working directory; empty means the container's.
    pub dir: String,
    /// User; empty means the container's.
    pub user: String,
    /// Whether it gets a terminal.
    pub tty: bool,
    /// Size of the terminal, if known.
    pub size: Option<TerminalSize>,
    /// Whether it gets input.
    pub stdin: bool,
    /// Whether it gets all capabilities.
    pub privileged: bool,
}

/// A message to a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ExecInput {
    /// Bytes for its standard input.
    Data(Vec<u8>),
    /// New size of its terminal.
    Resize(TerminalSize),
    /// The command continues without its caller. The stream ends without an exit, and the command
    /// accepts no more messages.
    Detach,
    /// The command continues if its caller disconnects. The stream has no further output, but still
    /// reports the exit.
    Background,
}

/// A message from a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ExecOutput {
    /// The command has started.
    Started,
    /// Bytes from its standard output or its terminal.
    Stdout(Vec<u8>),
    /// Bytes from its error output.
    Stderr(Vec<u8>),
    /// The command has ended. Exit code 126 or 127 means that it could not be started, and `why`
    /// has the reason.
    Exit {
        /// Its exit code.
        code: u32,
        /// The error message for the user; empty if the command was started.
        why: String,
    },
}

/// A running command. Dropping this value stops it.
#[derive(Debug)]
pub struct Exec {
    stream: Streaming<v1::ExecResponse>,
    target: String,
    pid: u32,
    /// The exit, until the call has ended. It is stored here so that [`Self::next`] is cancel-safe.
    exit: Option<ExecOutput>,
}

/// Sends input to a command. Dropping it closes the input.
#[derive(Debug)]
pub struct ExecSender(mpsc::Sender<v1::ExecRequest>);

/// Resource usage of a task.
#[derive(Clone, PartialEq, Debug)]
pub struct TaskStats {
    /// The task.
    pub task: TaskId,
    /// The counters of the kernel.
    pub counts: v1::TaskStats,
}

/// Resource usage of all requested tasks at one time.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct StatsSample {
    /// The running tasks.
    pub tasks: Vec<TaskStats>,
    /// Nodes whose tasks are missing, each with the reason for the user.
    pub missing: Vec<String>,
}

/// Samples of resource usage. Drop it to end the stream.
#[derive(Debug)]
pub struct StatsStream {
    stream: Streaming<v1::StatsResponse>,
    target: String,
}

impl Client {
    pub(crate) fn task_service(&self) -> TasksClient<Transport> {
        TasksClient::new(self.channel.clone()).max_decoding_message_size(crate::MAX_ANSWER)
    }

    /// Output of tasks. A manager returns it from all nodes, a worker only from itself.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] from a worker for a task on another node.
    pub fn logs<'a>(&'a self, query: &'a LogQuery) -> BoxFuture<'a, Result<Logs, ClientError>> {
        self.logs_after(query, BTreeMap::new())
    }

    /// As [`Self::logs`], but a task in `places` continues at that [`Logs::place`], whatever the tail.
    ///
    /// # Errors
    ///
    /// As [`Self::logs`], and for a malformed place.
    pub fn logs_after<'a>(
        &'a self,
        query: &'a LogQuery,
        places: BTreeMap<TaskId, Vec<u8>>,
    ) -> BoxFuture<'a, Result<Logs, ClientError>> {
        Box::pin(async move {
            let after = places
                .into_iter()
                .map(|(task, place)| v1::LogPlace { task: field::put_id(task), place });
            let addresses = query.tasks.iter().filter_map(|task| {
                let log = query.addresses.get(task)?;
                Some(v1::LogAddress {
                    task: field::put_id(*task),
                    node: field::put_id(log.node),
                    stack: log.stack.clone(),
                    fork_source: log.fork_source.clone(),
                })
            });
            let request = v1::LogsRequest {
                tasks: query.tasks.iter().map(|id| field::put_id(*id)).collect(),
                stdout: true,
                stderr: true,
                follow: query.follow,
                tail: query.tail,
                since_ns: query.since.map(|at| at.0),
                until_ns: query.until.map(|at| at.0),
                after: after.collect(),
                grep: query.grep.clone(),
                addresses: addresses.collect(),
            };
            let mut service = self.task_service();
            let stream = self.read_once(service.logs(request), CALL_DEADLINE).await?;
            Ok(Logs { stream, target: self.target.clone(), place: Vec::new() })
        })
    }

    /// Runs a command in a running task. Through a manager, this works on every node; through a
    /// worker, only on that worker.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the task does not run, if its node does not answer, or from a
    /// worker for a task on another node.
    pub fn exec(
        &self,
        command: ExecCommand,
    ) -> BoxFuture<'_, Result<(Exec, ExecSender), ClientError>> {
        self.exec_with_id(String::new(), command)
    }

    /// As [`Self::exec`]. The events of the command have this id.
    ///
    /// # Errors
    ///
    /// As [`Self::exec`].
    pub fn exec_with_id(
        &self,
        id: String,
        command: ExecCommand,
    ) -> BoxFuture<'_, Result<(Exec, ExecSender), ClientError>> {
        Box::pin(async move {
            self.begin(v1::ExecStart {
                id,
                task: field::put_id(command.task),
                args: command.args,
                env: command.env,
                dir: command.dir,
                user: command.user,
                tty: command.tty,
                stdin: command.stdin,
                privileged: command.privileged,
                size: command.size.map(size),
                attach: false,
                port: 0,
            })
            .await
        })
    }

    /// Connects to the first process of a task that may not have started yet. Works on other nodes as
    /// [`Self::exec`] does. `tty` must be that of the task.
    ///
    /// # Errors
    ///
    /// As [`Self::exec`], and if the task takes no input.
    pub fn attach_to_task(
        &self,
        task: TaskId,
        stdin: bool,
        tty: bool,
        size: Option<TerminalSize>,
    ) -> BoxFuture<'_, Result<(Exec, ExecSender), ClientError>> {
        Box::pin(async move {
            let task = field::put_id(task);
            let size = size.map(self::size);
            let attach = true;
            self.begin(v1::ExecStart { task, stdin, tty, size, attach, ..v1::ExecStart::default() })
                .await
        })
    }

    /// Connects to a TCP port on the loopback of a running task. Input and output are the two
    /// directions of the connection. Works on other nodes as [`Self::exec`] does.
    ///
    /// # Errors
    ///
    /// As [`Self::exec`].
    pub fn connect_to_port(
        &self,
        task: TaskId,
        port: u16,
    ) -> BoxFuture<'_, Result<(Exec, ExecSender), ClientError>> {
        let task = field::put_id(task);
        let port = port.into();
        Box::pin(self.begin(v1::ExecStart { task, port, ..v1::ExecStart::default() }))
    }

    async fn begin(&self, start: v1::ExecStart) -> Result<(Exec, ExecSender), ClientError> {
        let (sender, receiver) = mpsc::channel(IN_FLIGHT);
        let part = Some(v1::exec_request::Part::Start(start));
        // The channel is empty, so there is room.
        let _ = sender.try_send(v1::ExecRequest { part });
        let mut service = self.task_service();
        let call = service.exec(ReceiverStream::new(receiver));
        let stream = self.call_once(call, CALL_DEADLINE).await?;
        Ok((Exec { stream, target: self.target.clone(), pid: 0, exit: None }, ExecSender(sender)))
    }

    /// Restarts a task: it stops, and its service starts a new task in the same slot.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the task does not exist, has ended, or belongs to a job, or if its
    /// restart exceeds a disruption budget.
    pub fn restart_task(
        &self,
        task: TaskId,
        disruption: Disruption,
    ) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let request = v1::RestartTaskRequest {
                request_id: request_id(),
                id: field::put_id(task),
                force: disruption == Disruption::Forced,
            };
            call!(self.control().restart_task(request))?;
            Ok(())
        })
    }

    /// Sends a signal, by name or number, to the first process of a task. Managers can reach the
    /// tasks of all nodes, workers only their own.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the signal or the process does not exist, or if the node does
    /// not answer.
    pub fn signal_task<'a>(
        &'a self,
        task: TaskId,
        signal: &'a str,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let request =
                v1::SignalRequest { task: field::put_id(task), signal: signal.to_owned() };
            let mut service = self.task_service();
            // The call is not repeated, because a program may count its signals.
            self.call_once(service.signal(request), CALL_DEADLINE).await?;
            Ok(())
        })
    }

    /// Resource usage of tasks, once or every second. A manager returns it for all nodes, a worker
    /// only for itself. An empty list selects all running tasks.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] from a worker for a task on another node.
    pub fn stats<'a>(
        &'a self,
        tasks: &'a [TaskId],
        often: Often,
    ) -> BoxFuture<'a, Result<StatsStream, ClientError>> {
        Box::pin(async move {
            let tasks = tasks.iter().map(|id| field::put_id(*id)).collect();
            let request = v1::StatsRequest { tasks, follow: often == Often::EachSecond };
            let mut service = self.task_service();
            let stream = self.read_once(service.stats(request), CALL_DEADLINE).await?;
            Ok(StatsStream { stream, target: self.target.clone() })
        })
    }
}

/// Number of samples.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Often {
    /// One sample.
    Once,
    /// A sample every second, until the stream is dropped.
    EachSecond,
}

impl Logs {
    /// The position in a task's log behind the lines that [`Self::next`] returned last.
    #[must_use]
    pub fn place(&self) -> &[u8] {
        &self.place
    }

    /// The next parts, all of one task; `None` at the end.
    ///
    /// # Errors
    ///
    /// [`ClientError::Interrupted`] or [`ClientError::Refused`] if the daemon stopped.
    pub async fn next(&mut self) -> Result<Option<Vec<LogPart>>, ClientError> {
        use v1::logs_response::What;
        let message = self.stream.message().await;
        let message = message.map_err(|status| ClientError::of_read(&self.target, status))?;
        let Some(message) = message else { return Ok(None) };
        let unreadable = |source| ClientError::Unreadable { target: self.target.clone(), source };
        Ok(Some(match message.what {
            None | Some(What::Ended(_)) => Vec::new(),
            Some(What::Failure(failure)) => {
                let task = field::id(&failure.task, "task").map_err(unreadable)?;
                vec![LogPart::Failure { task, why: failure.why }]
            }
            Some(What::Lines(lines)) => {
                let task = field::id(&lines.task, "task").map_err(unreadable)?;
                self.place = lines.place;
                lines.lines.into_iter().map(|line| log_line(task, line)).collect()
            }
        }))
    }
}

fn log_line(task: TaskId, line: v1::LogLine) -> LogPart {
    let stderr = line.stream() == v1::LogStream::Stderr;
    let at = Timestamp(line.at_ns);
    LogPart::Line { task, at, stderr, data: line.data, partial: line.partial }
}

impl Exec {
    /// The process id of the command on its node; 0 before [`ExecOutput::Started`].
    #[must_use]
    pub const fn pid(&self) -> u32 {
        self.pid
    }

    /// The next message; `None` at the end of the stream, which follows the exit.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the task does not run or its node is unreachable,
    /// [`ClientError::Interrupted`] if the daemon stopped.
    pub async fn next(&mut self) -> Result<Option<ExecOutput>, ClientError> {
        use v1::exec_response::Part;
        while self.exit.is_none() {
            let message = self.stream.message().await;
            let message = message.map_err(|status| ClientError::of(&self.target, status))?;
            let Some(message) = message else { return Ok(None) };
            return Ok(Some(match message.part {
                None | Some(Part::Done(_)) => continue,
                Some(Part::Started(started)) => {
                    self.pid = started.pid;
                    ExecOutput::Started
                }
                Some(Part::Stdout(bytes)) => ExecOutput::Stdout(bytes),
                Some(Part::Stderr(bytes)) => ExecOutput::Stderr(bytes),
                Some(Part::Exit(exit)) => {
                    self.exit = Some(ExecOutput::Exit { code: exit.code, why: exit.why });
                    continue;
                }
            }));
        }
        finish(&mut self.stream).await;
        Ok(self.exit.take())
    }
}

impl ExecSender {
    /// Waits until there is room for a message. Returns false if the command accepts no more input.
    /// Cancel-safe.
    pub fn has_room(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.0.reserve().await.is_ok() })
    }

    /// Sends a message to the command. Returns false if the command accepts no more input.
    pub async fn send(&self, input: ExecInput) -> bool {
        use v1::exec_request::Part;
        let part = match input {
            ExecInput::Data(bytes) => Part::Input(bytes),
            ExecInput::Resize(to) => Part::Resize(size(to)),
            ExecInput::Detach => Part::Detach(v1::ExecDetach { await_exit: false }),
            ExecInput::Background => Part::Detach(v1::ExecDetach { await_exit: true }),
        };
        self.0.send(v1::ExecRequest { part: Some(part) }).await.is_ok()
    }
}

impl StatsStream {
    /// The next sample of all tasks; `None` at the end.
    ///
    /// # Errors
    ///
    /// [`ClientError::Interrupted`] or [`ClientError::Refused`] if the daemon stopped.
    pub async fn next(&mut self) -> Result<Option<StatsSample>, ClientError> {
        let message = self.stream.message().await;
        let message = message.map_err(|status| ClientError::of_read(&self.target, status))?;
        let Some(message) = message else { return Ok(None) };
        let read = |counts: v1::TaskStats| {
            let task = field::id(&counts.task, "task");
            task.map(|task| TaskStats { task, counts })
        };
        let tasks: Result<_, _> = message.tasks.into_iter().map(read).collect();
        let unreadable = |source| ClientError::Unreadable { target: self.target.clone(), source };
        Ok(Some(StatsSample { tasks: tasks.map_err(unreadable)?, missing: message.missing }))
    }
}

fn size(size: TerminalSize) -> v1::TerminalSize {
    v1::TerminalSize { rows: size.rows.into(), columns: size.columns.into() }
}
