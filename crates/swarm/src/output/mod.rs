//! The only place that prints. Results go to stdout, everything else to stderr.
//!
//! [`format`] chooses the output format, [`list`] applies it to rows, [`columns`] aligns tables.
//! [`progress`] redraws lines on a terminal, and [`meter`] paces them during a wait. [`flags`] has
//! the flags that a command can declare.
//!
//! A deploy with `--format json` prints only [`events`] to stdout. All its text then goes to stderr.
//!
//! Texts come from the specs and images of other users, so their control characters are escaped. Only
//! [`Printer::bytes`], [`Printer::error_bytes`] and [`Printer::keep_content`] pass them on.

mod columns;
mod escape;
mod events;
mod flags;
mod format;
mod list;
mod meter;
mod progress;
mod stdout;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use serde_json::Value;
use swarm_client::TerminalSize;
use swarm_template::{Functions, Template, VisibleJson};
use swarm_types::text::printable;

pub(crate) use events::Event;
pub(crate) use flags::{
    DeployFlags, EntryFormat, ListFlags, ListFormat, ObjectFormat, Quiet, With,
};
pub(crate) use format::{Defaults, Format, config_path};
pub(crate) use list::{List, ListKind, Row};
pub(crate) use meter::{Meter, with_ticks};
pub(crate) use progress::bar;

use crate::terminal;
use events::Events;
use progress::Progress;

/// Exit code of `inspect` for an invalid template.
const BAD_TEMPLATE: u8 = 64;
/// Exit code when the reader closed the pipe, the same as for a program killed by SIGPIPE.
const UNREAD: u8 = 141;

/// Prints results in the chosen format.
pub(crate) struct Printer {
    format: Option<Format>,
    defaults: Defaults,
    quiet: bool,
    progress: Progress,
    /// Whether a terminal shows the progress.
    is_terminal: bool,
    /// See [`Self::keep_content`].
    is_verbatim: bool,
    /// `Some` while stdout is reserved for events.
    events: Option<Events>,
    started: Instant,
    out: Box<dyn Write + Send>,
    err: Box<dyn Write + Send>,
}

/// An error with an exit code of its own. `why` is empty if everything was already printed.
#[derive(Debug)]
pub(crate) struct Exit {
    pub(crate) code: u8,
    pub(crate) why: String,
}

impl Display for Exit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.why)
    }
}

impl std::error::Error for Exit {}

impl std::fmt::Debug for Printer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Printer").field("format", &self.format).finish_non_exhaustive()
    }
}

impl Printer {
    /// Prints to stdout and stderr, in the default format until [`With::apply`] chooses another.
    pub(crate) fn new() -> Self {
        Self {
            format: None,
            defaults: Defaults::read(),
            quiet: false,
            progress: Progress::default(),
            is_terminal: io::stderr().is_terminal(),
            is_verbatim: false,
            events: None,
            started: Instant::now(),
            out: Box::new(stdout::Stdout(io::stdout())),
            err: Box::new(io::stderr()),
        }
    }

    /// Prints into buffers.
    #[cfg(test)]
    pub(crate) fn into(
        format: Option<Format>,
        quiet: bool,
        out: Box<dyn Write + Send>,
        err: Box<dyn Write + Send>,
    ) -> Self {
        let defaults = Defaults::default();
        let progress = Progress::default();
        Self {
            format,
            defaults,
            quiet,
            progress,
            is_terminal: false,
            is_verbatim: false,
            events: None,
            started: Instant::now(),
            out,
            err,
        }
    }

    /// Returns the output for results, below the progress.
    fn out(&mut self) -> &mut dyn Write {
        self.progress.keep();
        if self.events.is_some() { &mut self.err } else { &mut self.out }
    }

    /// The time since the start of the command.
    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Prints an event if the command prints events.
    pub(crate) fn event(&mut self, event: Event<'_>) {
        let elapsed = self.elapsed();
        if let Some(object) = self.events.as_mut().and_then(|it| it.record(event, elapsed)) {
            // A closed stdout must not end the wait for a deployment.
            let _ = self.json(&object);
        }
    }

    /// Whether `--format json` was given.
    pub(crate) fn is_json(&self) -> bool {
        self.format == Some(Format::Json)
    }

    /// Prints an object as one line of JSON, in one write.
    pub(crate) fn json(&mut self, object: &Value) -> io::Result<()> {
        if io::stdout().is_terminal() {
            self.progress.keep();
        }
        let line = printable(&serde_json::to_string(&VisibleJson(object))?) + "\n";
        self.out.write_all(line.as_bytes())
    }

    /// Returns the output for everything else, below the progress.
    fn err(&mut self) -> &mut dyn Write {
        self.progress.keep();
        &mut self.err
    }

    /// Returns the size of the terminal that shows the progress; `None` for other outputs.
    pub(crate) fn terminal(&self) -> Option<TerminalSize> {
        if self.is_terminal { terminal::size() } else { None }
    }

    /// Shows the progress. A terminal replaces the lines of the last call, other outputs get the new
    /// lines.
    pub(crate) fn progress(&mut self, lines: Vec<String>) {
        if !self.quiet {
            let lines = lines.iter().map(|line| printable(line)).collect();
            let text = self.progress.text(lines, self.terminal());
            let _ = self.err.write_all(text.as_bytes());
        }
    }

    /// Prints a line of the result.
    pub(crate) fn line(&mut self, line: impl Display) -> io::Result<()> {
        let line = line.to_string();
        let line = if self.is_verbatim { line } else { printable(&line) };
        writeln!(self.out(), "{line}")
    }

    /// Leaves further lines unchanged unless a terminal shows them, because they have the content of a file.
    pub(crate) fn keep_content(&mut self) {
        self.is_verbatim = !io::stdout().is_terminal();
    }

    /// Prints a part of the result immediately and unchanged.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        let out = self.out();
        out.write_all(bytes)?;
        out.flush()
    }

    /// As [`Self::bytes`], for an archive. No terminal shows it, so the progress stays in place.
    pub(crate) fn archive_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.out.write_all(bytes)?;
        self.out.flush()
    }

    /// Prints a part of a remote command's error output unchanged.
    pub(crate) fn error_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        let err = self.err();
        err.write_all(bytes)?;
        err.flush()
    }

    /// Prints a warning, also with `--quiet`.
    pub(crate) fn warn(&mut self, line: impl Display) {
        let line = line.to_string();
        self.event(Event::Warning(&line));
        self.stderr_line(line);
    }

    /// Prints a line to stderr, also with `--quiet`. It is no event, so use it for the text of one.
    pub(crate) fn stderr_line(&mut self, line: impl Display) {
        // Stderr has no buffer. Between two writes, a reader of both streams, such as `ssh`,
        // could put a result inside the line.
        let line = printable(&format!("{line}\n"));
        // A closed stderr must not fail a command that succeeded.
        let _ = self.err().write_all(line.as_bytes());
    }

    /// Prints each distinct warning once: services with the same image or volume get the same ones.
    pub(crate) fn warn_once(&mut self, warnings: &[String]) {
        let mut printed = BTreeSet::new();
        warnings.iter().filter(|it| printed.insert(*it)).for_each(|warning| self.warn(warning));
    }

    /// Prints a question without a line break, so that the answer follows on the same line.
    pub(crate) fn prompt(&mut self, question: impl Display) {
        let question = printable(&question.to_string());
        let err = self.err();
        let _ = write!(err, "{question}").and_then(|()| err.flush());
    }

    /// Prints progress or a hint.
    pub(crate) fn note(&mut self, line: impl Display) {
        let line = line.to_string();
        self.event(Event::Note(&line));
        if !self.quiet {
            self.stderr_line(line);
        }
    }

    /// Prints the error of a command, if any, and its last event. Returns the exit code.
    pub(crate) fn finish(&mut self, result: &anyhow::Result<()>) -> u8 {
        let error = result.as_ref().err();
        let code = error.map_or(0, |error| self.end(error));
        if let Some(events) = self.events.take() {
            let _ = self.json(&events.result(code, error, self.elapsed()));
        }
        code
    }

    /// Prints an error with all its causes. Returns the exit code.
    pub(crate) fn end(&mut self, error: &anyhow::Error) -> u8 {
        if stdout::is_unread(error) {
            return UNREAD;
        }
        let text = format!("{error:#}");
        if !text.is_empty() {
            self.stderr_line(text);
        }
        error.downcast_ref::<Exit>().map_or(1, |exit| exit.code)
    }

    /// Prints rows in the chosen format.
    pub(crate) fn list(&mut self, list: &List) -> anyhow::Result<()> {
        let text = list.render(&self.format_of(list.kind()), self.quiet)?;
        Ok(self.out().write_all(text.as_bytes())?)
    }

    /// Prints one row through the result of [`Self::row_template`].
    pub(crate) fn row(&mut self, row: &Row, template: &Template) -> anyhow::Result<()> {
        let line = row.render(template)?;
        Ok(writeln!(self.out(), "{line}")?)
    }

    fn format_of(&self, kind: &ListKind) -> Format {
        let default = || if self.quiet { None } else { self.defaults.get(kind.config_key) };
        self.format.clone().or_else(default).unwrap_or(Format::Table(None))
    }

    /// Prints objects as Docker's `inspect` does: a JSON array, or each object through a template.
    pub(crate) fn inspect(&mut self, found: &[Value]) -> anyhow::Result<()> {
        let array = || found.iter().map(VisibleJson).collect::<Vec<_>>();
        if self.is_json() {
            return Ok(self.line(serde_json::to_string(&array())?)?);
        }
        match self.template()? {
            Some(template) => self.each(found, &template),
            None => self.indented(&array()),
        }
    }

    /// Prints an object if `--format` asks for JSON or a template. Returns `false` if it does not.
    pub(crate) fn object(&mut self, object: &Value) -> anyhow::Result<bool> {
        let Some(template) = self.template()? else { return Ok(false) };
        self.each(std::slice::from_ref(object), &template)?;
        Ok(true)
    }

    /// Prints an object as readable text, for `--pretty`.
    pub(crate) fn pretty(&mut self, text: impl Display) -> anyhow::Result<()> {
        anyhow::ensure!(self.format.is_none(), "conflicting options: --pretty and --format");
        Ok(self.line(text)?)
    }

    fn each(&mut self, objects: &[Value], template: &str) -> anyhow::Result<()> {
        let bad = |why: &dyn Display, code| Exit { code, why: bad_template(why) };
        let template = Template::parse(template).map_err(|error| bad(&error, BAD_TEMPLATE))?;
        let functions = Functions::formats().lenient();
        for object in objects {
            let line = if self.is_verbatim {
                template.render(object, &functions)
            } else {
                escape::render(&template, object, &functions)
            };
            let line = line.map_err(|error| bad(&error, 1))?;
            writeln!(self.out(), "{line}")?;
        }
        Ok(())
    }

    /// Returns the template for output that is not a list, or `None` if `--format` has none.
    fn template(&self) -> anyhow::Result<Option<String>> {
        Ok(match &self.format {
            None | Some(Format::Empty) => None,
            Some(Format::Json) => Some("{{json .}}".to_owned()),
            Some(Format::Template(text)) => Some(text.clone()),
            Some(Format::Raw | Format::Table(_)) => {
                anyhow::bail!(
                    "--format table and raw are only for lists: give --format json or a template"
                )
            }
        })
    }

    /// Prints JSON with an indentation of four blanks, as Docker does.
    fn indented(&mut self, value: &impl serde::Serialize) -> anyhow::Result<()> {
        let mut text = Vec::new();
        let indent = serde_json::ser::PrettyFormatter::with_indent(b"    ");
        let mut serializer = serde_json::Serializer::with_formatter(&mut text, indent);
        value.serialize(&mut serializer)?;
        Ok(self.line(String::from_utf8_lossy(&text))?)
    }

    /// Whether to print only ids.
    pub(crate) const fn quiet(&self) -> bool {
        self.quiet
    }

    /// Sets the value of `--quiet`.
    pub(crate) const fn set_quiet(&mut self, quiet: bool) {
        self.quiet = quiet;
    }

    /// Returns the template for rows that arrive one by one, or `None` if `--format` has none.
    pub(crate) fn row_template(&self) -> anyhow::Result<Option<Template>> {
        self.template()?.map(|text| list::parse(&text)).transpose()
    }
}

/// Returns the error for an invalid template, with Docker's introduction. The reason has the same
/// wording because it comes from the same template language.
fn bad_template(why: &dyn Display) -> String {
    format!("template parsing error: {why}")
}

#[cfg(test)]
pub(crate) mod tests;
