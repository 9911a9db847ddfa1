//! `swarm unlock-key [--rotate] [-q]`
//!
//! Prints the key that unlocks a manager after a restart; with `-q` without an explanation.

use std::fmt;

use swarm_client::Client;
use swarm_types::Sensitive;

use crate::output::Printer;

#[derive(clap::Args, Debug)]
pub(crate) struct UnlockKey {
    /// Replace the key first. A manager that is down at that time still needs the old key
    #[arg(long)]
    rotate: bool,
}

pub(crate) async fn run(args: UnlockKey, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let (key, warnings) = if args.rotate {
        (client.rotate_unlock_key().await?, Vec::new())
    } else {
        client.unlock_key().await?
    };
    out.warn_once(&warnings);
    anyhow::ensure!(!key.expose().is_empty(), "no unlock key is set");
    match (out.quiet(), args.rotate) {
        (true, _) => out.line(text(&key))?,
        (false, true) => {
            out.line(format_args!("Successfully rotated manager unlock key.\n\n{}", Command(&key)))?
        }
        (false, false) => out.line(Command(&key))?,
    }
    if args.rotate {
        out.warn_once(&client.wait_for_key_files().await);
    }
    Ok(())
}

/// Prints how to use an unlock key, in Docker's words.
pub(crate) struct Command<'a>(pub(crate) &'a Sensitive);

impl fmt::Display for Command<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "To unlock a manager after it restarts, run the `swarm unlock`")?;
        writeln!(f, "command and provide the following key:\n")?;
        writeln!(f, "    {}\n", text(self.0))?;
        writeln!(f, "Remember to store this key in a password manager, since without it you")?;
        f.write_str("will not be able to restart the manager.")
    }
}

/// The user asked to see the key.
fn text(key: &Sensitive) -> &str {
    std::str::from_utf8(key.expose()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlock_key_is_on_own_indented_line() {
        let key = Sensitive::new(b"SWMKEY-1-abc".to_vec());

        let rendered = Command(&key).to_string();

        let lines: Vec<&str> = rendered.lines().collect();
        assert_eq!(lines.len(), 7);
        assert_eq!(lines[2..5], ["", "    SWMKEY-1-abc", ""]);
    }
}
