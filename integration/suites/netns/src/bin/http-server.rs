//! `http-server PORT`
//!
//! Serves the host name of its container and the caller's address, several times on one connection if
//! the client likes. After SIGTERM it refuses new connections, closes each open one after its next answer, and ends when
//! none is left. A client therefore loses no request, provided that new connections went elsewhere
//! before.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv6Addr, TcpListener, TcpStream};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use nix::sys::signal::{SigSet, Signal};
use rustix::net::{Shutdown, shutdown};

static STOPPING: AtomicBool = AtomicBool::new(false);
/// Open connections.
static OPEN: AtomicUsize = AtomicUsize::new(0);

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            #[expect(clippy::print_stderr, reason = "a program that fails says why")]
            {
                eprintln!("http-server: {error}");
            }
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<(), Box<dyn std::error::Error>> {
    let port: u16 = std::env::args().nth(1).ok_or("usage: http-server PORT")?.parse()?;
    // Blocked in all threads, so that it arrives at the one that waits.
    let signals = SigSet::from(Signal::SIGTERM);
    signals.thread_block()?;
    // This takes clients with IPv4 too.
    let listener = TcpListener::bind((Ipv6Addr::UNSPECIFIED, port))?;
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname")?.trim_end().to_owned();
    let socket = listener.try_clone()?;
    let acceptor = thread::spawn(move || accept(&listener, &name));
    signals.wait()?;
    STOPPING.store(true, Ordering::SeqCst);
    shutdown(socket, Shutdown::Read)?;
    acceptor.join().map_err(|_| "the acceptor panicked")?;
    while OPEN.load(Ordering::SeqCst) > 0 {
        thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

fn accept(listener: &TcpListener, name: &str) {
    while let Ok((stream, caller)) = listener.accept() {
        OPEN.fetch_add(1, Ordering::SeqCst);
        let page = format!("{name} {}\n", caller.ip().to_canonical());
        thread::spawn(move || {
            // A client that went away is no failure of the server.
            let _ = serve(&stream, &page);
            drop(stream);
            OPEN.fetch_sub(1, Ordering::SeqCst);
        });
    }
}

/// Answers requests without a body until either side wants to close.
fn serve(mut stream: &TcpStream, page: &str) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(stream);
    loop {
        let mut is_last = false;
        let mut line = String::new();
        while line != "\r\n" {
            line.clear();
            if reader.read_line(&mut line)? == 0 {
                return Ok(());
            }
            is_last |= line.trim_end().eq_ignore_ascii_case("connection: close");
        }
        is_last |= STOPPING.load(Ordering::SeqCst);
        let next = if is_last { "close" } else { "keep-alive" };
        let length = page.len();
        let answer = format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nConnection: {next}\r\n\r\n{page}"
        );
        stream.write_all(answer.as_bytes())?;
        if is_last {
            return Ok(());
        }
    }
}
