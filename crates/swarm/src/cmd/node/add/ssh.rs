//! Runs scripts as root on a host, by the system's `ssh`.
//!
//! All scripts share one login, so ssh asks its questions once. The password of sudo, the script and its
//! input follow each other on stdin. So none of them is in a process list or in the log of sudo.

use std::io::{self, IsTerminal};
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use swarm_client::{Client, SshHost};
use swarm_types::Sensitive;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::timeout;
use zeroize::Zeroizing;

use crate::output::Printer;
use crate::prompt;

/// How long a login or a short script may take, including a user who types a password.
const DEADLINE: Duration = Duration::from_secs(120);
/// Maximum number of output bytes to read.
const MAX_OUTPUT: u64 = 4 << 20;
/// Prints the user's id and the connection's addresses, then keeps the login open until stdin ends.
const HOLD: &str = "sh -c 'echo uid $(id -u) $SSH_CONNECTION; exec cat'";
/// The start of each script. On RHEL, the PATH of sudo lacks /usr/local/bin.
const PRELUDE: &str = "set -e; export LC_ALL=C PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin\n";
/// With -k, sudo ignores cached credentials, so it reads the password each time.
const SUDO_WITH_PASSWORD: &str = "sudo -k -S -p '' ";

/// How a login becomes root.
enum Sudo {
    NotNeeded,
    WithoutPassword,
    Password(Sensitive),
}

/// A login. It ends with this value, or with this process.
pub(crate) struct Session {
    pub(crate) url: SshHost,
    /// The address at which sshd has accepted the login.
    pub(super) server_address: Option<String>,
    /// The port at that address.
    pub(super) server_port: Option<u16>,
    sudo: Sudo,
    control: TempDir,
    _master: Child,
}

impl Session {
    /// Logs in. ssh checks the host key, and prints its own questions and errors.
    pub(crate) async fn open(url: &SshHost, out: &mut Printer) -> anyhow::Result<Self> {
        // The TMPDIR of macOS is too long for the path of a socket.
        let control =
            TempDir::with_prefix_in("swarm-ssh-", "/tmp").context("create a folder in /tmp")?;
        let mut master = ssh(url, &control, ["ControlMaster=yes", "ControlPersist=no"]);
        let mut master = master.arg(HOLD).kill_on_drop(true).spawn().context("run ssh")?;
        let stdout = master.stdout.as_mut().context("ssh has no pipes")?;
        let mut line = String::new();
        let mut stdout = BufReader::new(stdout.take(MAX_OUTPUT));
        timeout(DEADLINE, stdout.read_line(&mut line)).await.context("cannot log in by ssh")??;
        ensure!(!line.is_empty(), "cannot log in by ssh: check that `ssh {url}` works");
        let words: Vec<&str> = line.split_whitespace().collect();
        let sudo = match words[..] {
            ["uid", "0", ..] => Sudo::NotNeeded,
            ["uid", ..] => Sudo::WithoutPassword,
            _ => bail!(
                "the login prints text: {:?}; use another user, or let its shell print only on a terminal",
                line.trim()
            ),
        };
        let server_address = words.get(4).map(|it| (*it).to_owned());
        let server_port = words.get(5).and_then(|it| it.parse().ok());
        let mut session =
            Self { url: url.clone(), server_address, server_port, sudo, control, _master: master };
        if !session.is_root()
            && let Err(why) = session.check_sudo(out).await
        {
            bail!(
                "cannot become root: {why:#}; log in as root, or as a user of sudo (a password needs a terminal)"
            );
        }
        Ok(session)
    }

    pub(super) const fn is_root(&self) -> bool {
        matches!(self.sudo, Sudo::NotNeeded)
    }

    async fn check_sudo(&mut self, out: &mut Printer) -> anyhow::Result<()> {
        let Err(refusal) = self.run("").await else { return Ok(()) };
        // The shell's message for a missing sudo begins with another word.
        if !io::stdin().is_terminal() || !refusal.to_string().starts_with("sudo") {
            return Err(refusal);
        }
        let password = prompt::ask(&format!("Password for sudo on {}: ", self.url.name()), out)?;
        // No script follows, whose lines sudo would count as further wrong passwords.
        let line = Zeroizing::new([password.expose(), b"\n"].concat());
        output(self.remote(&format!("{SUDO_WITH_PASSWORD}true")), line.as_slice(), DEADLINE)
            .await?;
        self.sudo = Sudo::Password(password);
        Ok(())
    }

    fn remote(&self, line: &str) -> Command {
        let mut command = ssh(&self.url, &self.control, ["ControlMaster=no", "BatchMode=yes"]);
        command.arg(line);
        command
    }

    /// The command that runs a script, and the start of its stdin.
    fn command(&self, script: &str) -> (Command, Zeroizing<Vec<u8>>) {
        let (sudo, password): (_, [&[u8]; 2]) = match &self.sudo {
            Sudo::NotNeeded => ("", [b"", b""]),
            Sudo::WithoutPassword => ("sudo -k -n ", [b"", b""]),
            Sudo::Password(password) => (SUDO_WITH_PASSWORD, [password.expose(), b"\n"]),
        };
        let (line, script) = framed(script);
        let command = self.remote(&format!("{sudo}{line}"));
        (command, Zeroizing::new([password[0], password[1], script.as_bytes()].concat()))
    }

    /// Runs a short script without input.
    pub(super) async fn run(&self, script: &str) -> anyhow::Result<String> {
        self.run_with(script, tokio::io::empty(), DEADLINE).await
    }

    /// Returns the stdout of a script. The error of a failed script is its stderr.
    pub(crate) async fn run_with(
        &self,
        script: &str,
        input: impl AsyncRead + Unpin,
        deadline: Duration,
    ) -> anyhow::Result<String> {
        let (command, start) = self.command(script);
        output(command, start.as_slice().chain(input), deadline).await
    }

    /// A client of the host's daemon. It connects at its first call.
    pub(crate) fn client(self: &Arc<Self>) -> Client {
        let target = format!("the daemon at {}", self.url);
        // The client's task may outlive the command, and must not keep the control folder.
        let session = Arc::downgrade(self);
        Client::over(move || Self::dial(session.clone()), target).for_command("node add")
    }

    /// `ssh` exits when the returned stream is closed.
    async fn dial(session: Weak<Self>) -> io::Result<UnixStream> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        let (mut command, start) =
            session.upgrade().ok_or(io::ErrorKind::NotConnected)?.command("exec swarm dial-stdio");
        command.stdin(OwnedFd::from(theirs.try_clone()?)).stdout(OwnedFd::from(theirs));
        command.stderr(Stdio::null()).spawn()?;
        ours.set_nonblocking(true)?;
        let mut stream = UnixStream::from_std(ours)?;
        stream.write_all(&start).await?;
        Ok(stream)
    }
}

/// The command line that runs a script from stdin, and the text for that stdin.
fn framed(script: &str) -> (String, String) {
    // The braces make a script that arrives incomplete a syntax error.
    let script = format!("{{ {PRELUDE}{script}\n}}");
    // sudo leaves the password unread if PAM accepts another proof, such as a key of ssh-agent.
    let skip = "until [ \"$line\" = swarm-script ]; do read -r line || exit; done";
    let run = format!("eval \"$(dd bs=1 count={} 2>/dev/null)\"", script.len());
    (format!("sh -c '{skip}; {run}'"), format!("swarm-script\n{script}"))
}

fn ssh(url: &SshHost, control: &TempDir, options: [&str; 2]) -> Command {
    let mut command = Command::new("ssh");
    command.arg("-S").arg(control.path().join("control"));
    command.args(options.iter().flat_map(|option| ["-o", option])).args(url.login_arguments());
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    command
}

async fn output(
    mut command: Command,
    mut input: impl AsyncRead + Unpin,
    deadline: Duration,
) -> anyhow::Result<String> {
    let mut ssh = command.stderr(Stdio::piped()).kill_on_drop(true).spawn().context("run ssh")?;
    let pipes = ssh.stdin.take().zip(ssh.stdout.take()).zip(ssh.stderr.take());
    let ((mut stdin, stdout), stderr) = pipes.context("ssh has no pipes")?;
    let send = async move { tokio::io::copy(&mut input, &mut stdin).await };
    let all = async { tokio::join!(send, text(stdout), text(stderr), ssh.wait()) };
    let Ok((sent, stdout, stderr, status)) = timeout(deadline, all).await else {
        bail!("the host did not finish within {} s: repeat this command", deadline.as_secs())
    };
    let status = status?;
    let stderr = stderr?;
    match stderr.trim() {
        _ if status.success() => Ok(sent.and(stdout)?),
        "" => bail!("ssh failed with {status}: repeat this command"),
        why => bail!("{why}"),
    }
}

async fn text(output: impl AsyncRead + Unpin) -> io::Result<String> {
    let mut bytes = Vec::new();
    output.take(MAX_OUTPUT).read_to_end(&mut bytes).await?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The text as one word of a script.
pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn password_that_sudo_leaves_unread_is_not_run() {
        for unread in ["", "\n", "echo hunter2\n"] {
            let (line, script) = framed("cat");
            let mut shell = Command::new("sh");
            shell.arg("-c").arg(line).stdin(Stdio::piped()).stdout(Stdio::piped());
            let stdin = format!("{unread}{script}input");

            let printed = output(shell, stdin.as_bytes(), DEADLINE).await.unwrap();

            assert_eq!(printed, "input");
        }
    }
}
