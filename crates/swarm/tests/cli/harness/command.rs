//! Runs the `swarm` binary.
//!
//! Its stderr is a terminal. On a pipe it would print each state of a release that it happens to
//! see, which depends on timing. On a terminal it redraws them, and only the last one remains.

use std::fs::{File, OpenOptions};
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use regex::Regex;
use rustix::fs::OFlags;
use rustix::io::Errno;
use rustix::pty::{ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

const DEADLINE: Duration = Duration::from_secs(60);
/// Large enough that no line is cut.
const SCREEN: Winsize = Winsize { ws_row: 100, ws_col: 1000, ws_xpixel: 0, ws_ypixel: 0 };

pub(super) struct Output {
    pub(super) stdout: String,
    /// What the terminal shows in the end.
    pub(super) stderr: String,
    pub(super) code: i32,
}

/// Runs `[NAME=VALUE...] swarm ARGS` in the folder `project`, without the caller's environment.
pub(super) async fn run(line: &str, project: &Path, socket: &Path) -> Output {
    let (variables, args) = line.split_once("swarm ").expect("a command line of `swarm`");
    let variables = variables.split_whitespace().map(|it| it.split_once('=').expect("NAME=VALUE"));
    let (screen, terminal) = open_terminal();
    let child = Command::new(env!("CARGO_BIN_EXE_swarm"))
        .args(args.split_whitespace())
        .current_dir(project)
        .env_clear()
        .envs([("HOME", project), ("SWARM_SOCKET", socket)])
        .envs(variables)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(terminal)
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let stderr = spawn_blocking(|| read_screen(screen));
    // A timeout kills the child, which closes the terminal.
    let output = timeout(DEADLINE, child.wait_with_output()).await;
    let stderr = stderr.await.unwrap();
    let output = output.unwrap_or_else(|_| panic!("`{line}` hangs:\n{stderr}")).unwrap();
    let code = output.status.code().unwrap_or_else(|| panic!("`{line}` was killed:\n{stderr}"));
    Output { stdout: String::from_utf8(output.stdout).unwrap(), stderr, code }
}

/// Returns both ends of a new pseudoterminal: the one to read, and the one for the child.
fn open_terminal() -> (File, File) {
    let mut options = OpenOptions::new();
    options.read(true).write(true).custom_flags(OFlags::NOCTTY.bits().cast_signed());
    let screen = options.open("/dev/ptmx").unwrap();
    unlockpt(&screen).unwrap();
    let path = ptsname(&screen, Vec::new()).unwrap().into_string().unwrap();
    let terminal = options.open(path).unwrap();
    tcsetwinsize(&terminal, SCREEN).unwrap();
    (screen, terminal)
}

/// Reads until the child has closed the terminal, and erases the lines that it has redrawn.
fn read_screen(mut screen: File) -> String {
    let mut bytes = Vec::new();
    // Linux reports the end of a terminal's output as EIO.
    if let Err(error) = screen.read_to_end(&mut bytes) {
        assert_eq!(Errno::from_io_error(&error), Some(Errno::IO), "{error}");
    }
    let text = String::from_utf8(bytes).unwrap().replace("\r\n", "\n");
    // Cursor up by some lines, then erase everything below.
    let erase = Regex::new(r"^\x1b\[([0-9]+)A\x1b\[J").unwrap();
    let mut lines = Vec::new();
    for mut line in text.split_inclusive('\n') {
        while let Some(found) = erase.captures(line) {
            lines.truncate(lines.len() - found[1].parse::<usize>().unwrap());
            line = &line[found[0].len()..];
        }
        lines.push(line);
    }
    lines.concat()
}
