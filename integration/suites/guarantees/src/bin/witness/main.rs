//! The application that the judge deploys. It reports to the address in the file `/judge`.

mod store;

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::process::ExitCode;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};
use std::{env, fs};

use guarantees::{Declared, ImageVolume, Mishap, Mode, PORT, Release, Reply, Report};
use nix::sys::signal::{SigSet, Signal};

use store::Store;

const TICK: Duration = Duration::from_millis(250);
/// The delay of [`Mode::Slow`] and of [`Mode::CrashLate`].
const DELAY: Duration = Duration::from_secs(4);
/// For each connect and each read.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The id of each witness in a fork. The judge gives it to no other.
const FORK_ID: usize = usize::MAX;

fn main() -> io::Result<ExitCode> {
    // Blocked in all threads, so that they arrive at the thread that waits.
    let signals = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT]);
    signals.thread_block()?;
    let stop = thread::spawn(move || signals.wait());

    let release = release()?;
    let build = fs::read_to_string("/build")?.parse().map_err(io::Error::other)?;
    let id = match report(&Report::Started(release.clone(), build)) {
        // A drill refuses the connection, and its restore waits for the services.
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            if release.mode != Mode::Complete {
                listen(&release)?;
                let _ = stop.join();
            }
            return Ok(ExitCode::SUCCESS);
        }
        Err(_) if !has_default_route()? => return run_in_fork(&release, || stop.is_finished()),
        reply => reply?.id,
    };
    let code = run(id, &release, || stop.is_finished())?;
    // The task may have lost its network by now.
    let _ = report(&Report::Exited(id, code));
    Ok(code.into())
}

fn release() -> io::Result<Release> {
    let variable = |name| env::var(name).unwrap_or_default();
    let file = |path| fs::read_to_string(path).unwrap_or_default();
    Ok(Release {
        stack: variable("PROJECT"),
        service: variable("SERVICE"),
        image: file("/image").parse().map_err(io::Error::other)?,
        source: file("/source"),
        value: variable("VALUE"),
        secret: file("/run/secrets/key"),
        store: variable("STORE"),
        mode: Mode::parse(&variable("MODE")).ok_or_else(|| io::Error::other("unknown MODE"))?,
    })
}

/// Only a fork has none. A task keeps it when its node is cut off.
fn has_default_route() -> io::Result<bool> {
    let routes = fs::read_to_string("/proc/net/route")?;
    Ok(routes.lines().any(|route| route.split_whitespace().nth(1) == Some("00000000")))
}

/// A fork cannot report. It deletes all rows, so the witnesses of its source notice if the store is theirs.
fn run_in_fork(release: &Release, is_stopped: impl Fn() -> bool) -> io::Result<ExitCode> {
    if release.mode == Mode::Complete {
        return Ok(ExitCode::SUCCESS);
    }
    if !release.store.is_empty() {
        let (store, _) = Store::open(FORK_ID, release.image)?;
        store.clear()?;
    }
    if release.mode.fails_at_once() {
        return Ok(ExitCode::FAILURE);
    }
    listen(release)?;
    while !is_stopped() {
        sleep(TICK);
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the exit code.
fn run(id: usize, release: &Release, is_stopped: impl Fn() -> bool) -> io::Result<u8> {
    let volume = fs::read_to_string("/volume").ok().and_then(|it| ImageVolume::parse(&it));
    if let Some(volume) = volume
        && (volume != ImageVolume::Mounted || release.store.is_empty())
    {
        report(&Report::Initialized(id, initialize(volume)?))?;
    }
    match release.mode {
        Mode::Crash => return Ok(1),
        Mode::Complete => return Ok(0),
        Mode::Slow => sleep(DELAY),
        _ => {}
    }
    let mut store = None;
    if !release.store.is_empty() && volume != Some(ImageVolume::Moved) {
        let (opened, found) = Store::open(id, release.image)?;
        report(&Report::Opened(id, found))?;
        store = Some(opened);
    }
    let append = || store.as_ref().map_or(Ok(0), Store::append);
    if release.mode == Mode::CrashAfterWrite {
        return append().map(|_| 1);
    }
    if release.mode == Mode::DropRows {
        return drop_rows(id, store.as_ref());
    }
    listen(release)?;
    let start = Instant::now();
    let mut acknowledged = 0;
    while !is_stopped() {
        let rows = append()?;
        if rows < std::mem::replace(&mut acknowledged, rows) {
            report(&Report::LostRows(id))?;
            return Ok(1);
        }
        let mishap = report(&Report::Serving(id, rows)).ok().and_then(|it| it.mishap);
        if mishap == Some(Mishap::DropRows) {
            return drop_rows(id, store.as_ref());
        }
        if mishap.is_some() || (release.mode == Mode::CrashLate && start.elapsed() > DELAY) {
            return Ok(1);
        }
        sleep(TICK);
    }
    if let Some(seconds) = env::var("DRAIN").ok().and_then(|it| it.parse().ok()) {
        // The task may have lost its network by now.
        let _ = report(&Report::Draining(id));
        sleep(Duration::from_secs(seconds));
    }
    Ok(if release.mode == Mode::ExitZero { 0 } else { 143 })
}

/// Returns the exit code.
fn drop_rows(id: usize, store: Option<&Store>) -> io::Result<u8> {
    if let Some(store) = store {
        report(&Report::Dropping(id))?;
        store.clear()?;
    }
    Ok(1)
}

/// Creates a directory in an empty volume, as PostgreSQL 18 does even if it then refuses to start.
fn initialize(volume: ImageVolume) -> io::Result<Declared> {
    let was_empty = match fs::create_dir(format!("{}/initialized", volume.path())) {
        Ok(()) => true,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => false,
        Err(error) => return Err(error),
    };
    Ok(Declared { volume, was_empty })
}

/// Answers HTTP requests until the process exits.
fn listen(release: &Release) -> io::Result<()> {
    let port = PORT + u16::from(release.mode == Mode::OtherPort);
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?;
    // Several packets, so that a wrong MTU shows.
    let page = format!("{:4000}", serde_json::to_string(release)?);
    let length = page.len();
    let answer =
        format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{page}");
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.set_read_timeout(Some(TIMEOUT));
            if BufReader::new(&stream).lines().map_while(Result::ok).any(|it| it.is_empty()) {
                let _ = stream.write_all(answer.as_bytes());
            }
        }
    });
    Ok(())
}

fn report(report: &Report) -> io::Result<Reply> {
    let judge = fs::read_to_string("/judge")?.parse().map_err(io::Error::other)?;
    let mut stream = TcpStream::connect_timeout(&judge, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all((serde_json::to_string(report)? + "\n").as_bytes())?;
    Ok(serde_json::from_reader(BufReader::new(stream))?)
}
