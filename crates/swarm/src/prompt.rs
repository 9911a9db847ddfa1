//! Questions to the user at the terminal.

use std::fmt::Display;
use std::io::{self, BufRead, IsTerminal};

use anyhow::ensure;
use swarm_types::Sensitive;

use crate::output::Printer;
use crate::terminal::{Hidden, secret_line};

/// Asks for a secret at the terminal, without showing it.
pub(crate) fn ask(question: &str, out: &mut Printer) -> anyhow::Result<Sensitive> {
    out.prompt(question);
    let hidden = Hidden::enter()?;
    let line = secret_line();
    drop(hidden);
    out.prompt("\n");
    Ok(line?)
}

/// Whether a plan can be confirmed, by `--yes` or at a terminal.
pub(crate) fn can_confirm(has_yes: bool) -> bool {
    has_yes || io::stdin().is_terminal()
}

/// Asks whether to carry out the printed plan for `subject`, such as `stack shop`.
pub(crate) fn confirm_restore(subject: impl Display, out: &mut Printer) -> anyhow::Result<()> {
    ensure!(io::stdin().is_terminal(), "nothing was restored: check the plan, and add --yes");
    let is_agreed = agreed(format_args!("Restore {subject}? [y/N] "), out)?;
    ensure!(is_agreed, "nothing was restored: the plan was not confirmed");
    Ok(())
}

/// Asks a question, and returns true for `y` or `yes`. Fails without a terminal.
pub(crate) fn agreed(question: impl Display, out: &mut Printer) -> io::Result<bool> {
    let stdin = io::stdin();
    if !stdin.is_terminal() {
        return Err(io::ErrorKind::NotConnected.into());
    }
    out.prompt(question);
    let mut answer = String::new();
    stdin.lock().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}
