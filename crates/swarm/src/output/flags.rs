//! `--format` and `--quiet`, for the commands that declare them.
//!
//! A command declares them in its entry of a `Command` enum, as in `Ls(With<ls::Ls, ListFlags>)`.
//! [`With::apply`] is the only way to the command's own arguments, and hands the flags to the
//! [`Printer`]. A command that declares neither flag refuses both.
//!
//! The flags have a fixed place in every help, after `--socket`, `--host` and `--context`.

use std::convert::Infallible;

use clap::{Arg, Args};

use super::{Events, Format, Printer};

/// A command's own arguments `A`, and its output flags `F`.
#[derive(Args, Debug)]
#[command(about = None, long_about = None)]
#[group(skip)]
pub(crate) struct With<A: Args, F: OutputFlags> {
    #[command(flatten)]
    args: A,
    #[command(flatten)]
    flags: F,
}

impl<A: Args, F: OutputFlags> With<A, F> {
    /// Configures the printer, and returns the command's own arguments.
    pub(crate) fn apply(self, out: &mut Printer) -> A {
        self.flags.apply(out);
        self.args
    }

    /// The command's own arguments, to complete them before it runs.
    pub(crate) const fn args_mut(&mut self) -> &mut A {
        &mut self.args
    }
}

/// Flags that configure the printer.
pub(crate) trait OutputFlags: Args {
    fn apply(self, out: &mut Printer);
}

/// `--quiet`, for a command that reports progress or prints more than ids.
#[derive(Args, Debug)]
pub(crate) struct Quiet {
    /// Print only the result, without progress or explanations
    #[arg(long, short, global = true, display_order = 4)]
    quiet: bool,
}

impl OutputFlags for Quiet {
    fn apply(self, out: &mut Printer) {
        out.set_quiet(self.quiet);
    }
}

/// `--format` and `--quiet`, for a command that prints a list.
#[derive(Args, Debug)]
#[command(mut_arg("quiet", |quiet| quiet.help("Print only ids or names")))]
pub(crate) struct ListFlags {
    #[command(flatten)]
    format: ListFormat,
    #[command(flatten)]
    quiet: Quiet,
}

impl OutputFlags for ListFlags {
    fn apply(self, out: &mut Printer) {
        self.format.apply(out);
        self.quiet.apply(out);
    }
}

/// `--format json` and `--quiet`, for a command that deploys a stack.
#[derive(Args, Debug)]
#[command(mut_arg("format", |format| format.help("Format of the output: json prints one event per line")))]
pub(crate) struct DeployFlags {
    #[command(flatten)]
    format: ListFormat,
    #[command(flatten)]
    quiet: Quiet,
}

impl OutputFlags for DeployFlags {
    fn apply(self, out: &mut Printer) {
        self.quiet.apply(out);
    }
}

impl<A: Args> With<A, DeployFlags> {
    /// Applies `--format`. This happens before the command connects, so that a failed connection has a
    /// result too.
    pub(crate) fn start_events(&self, out: &mut Printer) -> anyhow::Result<()> {
        match self.flags.format.format {
            None | Some(Format::Empty) => {}
            Some(Format::Json) => out.events = Some(Events::default()),
            Some(_) => anyhow::bail!("a deploy prints no table and no template: use --format json"),
        }
        Ok(())
    }
}

/// `--format` with all formats.
#[derive(Args, Debug)]
pub(crate) struct ListFormat {
    /// Output format: table, `table TEMPLATE`, json, raw, or a Go template
    #[arg(long, global = true, display_order = 3, value_name = "FORMAT", value_parser = parse)]
    format: Option<Format>,
}

impl OutputFlags for ListFormat {
    fn apply(self, out: &mut Printer) {
        out.format = self.format;
    }
}

/// `--format`, for a command that prints entries but no table.
#[derive(Args, Debug)]
#[command(mut_arg("format", without_tables))]
pub(crate) struct EntryFormat {
    #[command(flatten)]
    format: ListFormat,
}

impl OutputFlags for EntryFormat {
    fn apply(self, out: &mut Printer) {
        self.format.apply(out);
    }
}

/// `--format`, for a command that shows whole objects. `-f` is short for it, as in Docker.
#[derive(Args, Debug)]
#[command(mut_arg("format", |format| without_tables(format).short('f')))]
pub(crate) struct ObjectFormat {
    #[command(flatten)]
    format: ListFormat,
}

impl OutputFlags for ObjectFormat {
    fn apply(self, out: &mut Printer) {
        self.format.apply(out);
    }
}

fn without_tables(format: Arg) -> Arg {
    format.help("Format of the output: json, or a Go template")
}

fn parse(text: &str) -> Result<Format, Infallible> {
    Ok(Format::parse(text))
}
