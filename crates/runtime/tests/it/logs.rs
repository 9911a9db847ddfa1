//! Output of containers, through containerd and a real writer.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use rustix::process::{Pid, Signal, kill_process};
use swarm_runtime::{
    ContainerConfig, Error, Follow, Log, LogLine, LogQuery, LogReader, LogStream, Runtime, Status,
    Streams,
};
use swarm_types::spec::Driver;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::world::{TIMEOUT, WAIT, World, log_writer, shell};

const FOLLOW: LogQuery = LogQuery {
    follow: Follow::UntilEnd,
    streams: Streams::Both,
    tail: None,
    since: None,
    until: None,
    after: None,
};

async fn next(reader: &mut LogReader) -> Vec<LogLine> {
    timeout(TIMEOUT, reader.next()).await.expect("no line comes").unwrap().unwrap()
}

async fn rest(mut reader: LogReader) -> Vec<LogLine> {
    let mut all = Vec::new();
    let read = async {
        while let Some(lines) = reader.next().await.unwrap() {
            all.extend(lines);
        }
    };
    timeout(TIMEOUT, read).await.expect("the log does not end");
    all
}

/// Bytes of a stream, with the newlines between lines put back.
fn bytes(lines: &[LogLine], stream: LogStream) -> Vec<u8> {
    let mut all = Vec::new();
    for line in lines.iter().filter(|line| line.stream == stream) {
        all.extend_from_slice(&line.data);
        all.extend((!line.partial).then_some(b'\n'));
    }
    all
}

/// The process that writes the output of a container.
pub(crate) fn writer(dir: &Path) -> Option<i32> {
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let mut pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    pids.find(|pid| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let words: Vec<&[u8]> = line.split(|byte| *byte == 0).collect();
        words.get(1) == Some(&&b"--dir"[..])
            && words.get(2) == Some(&dir.as_os_str().as_encoded_bytes())
    })
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_follower_reads_all_and_ends_with_the_container() {
    let world = World::with_busybox().await;
    let script = "echo one; echo two >&2; sleep 0.3; echo three; printf end";
    world.shell("talks", script).await;
    let before = world.runtime.logs("talks", &FOLLOW).await.unwrap();
    world.runtime.start("talks").await.unwrap();
    let during = world.runtime.logs("talks", &FOLLOW).await.unwrap();

    let read = tokio::join!(rest(before), rest(during));

    for lines in [&read.0, &read.1] {
        assert_eq!(bytes(lines, LogStream::Stderr), b"two\n");
        // Without a newline, it may yet go on.
        assert_eq!(bytes(lines, LogStream::Stdout), b"one\nthree\nend");
    }
    let stderr = LogQuery { streams: Streams::Stderr, ..LogQuery::default() };
    let lines = rest(world.runtime.logs("talks", &stderr).await.unwrap()).await;
    assert_eq!(lines.len(), 1);
    world.runtime.remove("talks").await.unwrap();
    assert!(!world.output_path("talks").exists());
    let gone = world.runtime.logs("talks", &FOLLOW).await;
    assert!(matches!(gone, Err(Error::NoLogs { .. })), "{gone:?}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_log_server_gets_the_output_too() {
    let world = World::with_busybox().await;
    let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let options = [
        ("syslog-address", format!("udp://{}", server.local_addr().unwrap())),
        ("tag", "{{.ImageName}}/{{.Name}}".to_owned()),
    ];
    let options = options.map(|(key, value)| (key.to_owned(), value)).into();
    let config = ContainerConfig {
        log_server: Some(Driver { name: "syslog".to_owned(), options }),
        ..shell("sends", "echo hello")
    };

    world.runtime.create(&config).await.unwrap();
    world.runtime.start("sends").await.unwrap();

    let mut message = [0; 1024];
    let length = timeout(TIMEOUT, server.recv(&mut message)).await.unwrap().unwrap();
    let message = String::from_utf8_lossy(&message[..length]);
    assert!(message.starts_with("<30>") && message.ends_with("]: hello"), "{message}");
    assert!(message.contains(" busybox:test/web.1.sends["), "{message}");
    assert_eq!(world.output_with("sends", "\n").await, "hello\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn any_bytes_and_lines_of_a_megabyte_come_back() {
    let world = World::with_busybox().await;
    let script = "head -c 1048576 /dev/zero | tr '\\0' x; echo; head -c 200000 /dev/urandom >/r; \
        cat /r; echo; md5sum </r";
    world.shell("odd", script).await;
    world.runtime.start("odd").await.unwrap();

    let lines = rest(world.runtime.logs("odd", &FOLLOW).await.unwrap()).await;

    let all = bytes(&lines, LogStream::Stdout);
    assert!(all[..1 << 20].iter().all(|byte| *byte == b'x'));
    assert_eq!(all[1 << 20], b'\n');
    let random = (1 << 20) + 1;
    let notice = String::from_utf8(all[random + 200_001..].to_vec()).unwrap();
    fs::write(world.dir().join("r"), &all[random..random + 200_000]).unwrap();
    let sum = std::process::Command::new("md5sum").arg(world.dir().join("r")).output().unwrap();
    assert_eq!(notice.split(' ').next(), String::from_utf8_lossy(&sum.stdout).split(' ').next());
    assert!(lines.iter().all(|line| line.data.len() <= 16 << 10));
}

#[tokio::test]
#[ignore = "needs root"]
async fn no_line_is_lost_over_restarts_of_containerd() {
    let mut world = World::alone().await;
    // It writes until the test ends that, so lines are under way during each restart.
    let script = "trap 'end=1' USR1; i=0; until [ $end ]; do echo $i; i=$((i+1)); \
        [ $((i % 100)) = 0 ] && sleep 0.02; done; echo end $i; sleep 600";
    world.shell("steady", script).await;
    let pid = world.runtime.start("steady").await.unwrap();
    let mut reader = world.runtime.logs("steady", &FOLLOW).await.unwrap();
    let before = writer(&world.output_path("steady")).unwrap();
    // Neither is it stopped by what stops services.
    for signal in [Signal::TERM, Signal::INT, Signal::HUP] {
        kill_process(Pid::from_raw(before).unwrap(), signal).unwrap();
    }

    let mut lines = next(&mut reader).await;
    for _ in 0..2 {
        world.tenant.containerd_mut().restart();
        lines.extend(next(&mut reader).await);
    }
    kill_process(Pid::from_raw(i32::try_from(pid).unwrap()).unwrap(), Signal::USR1).unwrap();
    while !lines.last().is_some_and(|line| line.data.starts_with(b"end")) {
        lines.extend(next(&mut reader).await);
    }

    let (last, numbers) = lines.split_last().unwrap();
    assert_eq!(String::from_utf8_lossy(&last.data), format!("end {}", numbers.len()));
    for (number, line) in numbers.iter().enumerate() {
        assert_eq!(String::from_utf8_lossy(&line.data), number.to_string());
    }
    assert_eq!(writer(&world.output_path("steady")), Some(before));
    // The reader stops when the container ends, even if containerd was restarted in between.
    let end = || world.runtime.kill("steady", swarm_runtime::Signal::KILL);
    WAIT.retry("containerd takes the signal", end).await;
    assert!(rest(reader).await.is_empty());
}

/// A log writer cannot be replaced, because its end of the pipe is lost with it.
#[tokio::test]
#[ignore = "needs root"]
async fn a_container_whose_writer_is_killed_fails_to_write_and_does_not_hang() {
    let world = World::with_busybox().await;
    let script = "trap '' PIPE; while echo line 2>/dev/null; do sleep 0.01; done; exit 7";
    world.shell("broken", script).await;
    world.runtime.start("broken").await.unwrap();
    world.output_with("broken", "line").await;

    let writer = Pid::from_raw(writer(&world.output_path("broken")).unwrap()).unwrap();
    kill_process(writer, Signal::KILL).unwrap();

    let exit = timeout(TIMEOUT, world.runtime.wait("broken")).await.expect("it hangs");
    assert_eq!(exit.unwrap().code, 7);
}

/// The shim waits for its end with locks held, also when a process whose start was cut off holds
/// the output.
#[test]
#[ignore = "needs root"]
fn writer_stops_only_on_signal_from_its_shim() {
    let dir = tempfile::tempdir().unwrap();
    let pipe = |name: &str| {
        let path = dir.path().join(name);
        mkfifoat(CWD, &path, Mode::RWXU).unwrap();
        fs::File::options().read(true).write(true).open(path).unwrap()
    };
    let mut held = pipe("out");
    let _error = pipe("err");
    let retained = || {
        let files = fs::read_dir(dir.path().join("log")).into_iter().flatten().flatten();
        let retained: Vec<u8> = files.flat_map(|file| fs::read(file.path()).unwrap()).collect();
        String::from_utf8_lossy(&retained).into_owned()
    };
    fs::create_dir(dir.path().join("log")).unwrap();
    let line = "exec 3<out 4<err 5>ready; exec \"$0\" --dir log";
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", line]).arg(log_writer()).current_dir(dir.path());
    let mut child = shell.spawn().unwrap();
    let pid = i32::try_from(child.id()).unwrap();

    held.write_all(b"first\n").unwrap();
    WAIT.until("the writer writes", || retained().contains("first"));
    let stranger = std::process::Command::new("sh").args(["-c", &format!("kill {pid}")]).status();
    assert!(stranger.unwrap().success());
    held.write_all(b"second\n").unwrap();
    WAIT.until("the writer writes on", || retained().contains("second"));
    held.write_all(b"rest").unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::TERM).unwrap();
    WAIT.until("the writer ends", || child.try_wait().unwrap().is_some());

    assert!(retained().contains("rest"), "{}", retained());
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_removed_container_takes_its_writer_and_log_along() {
    let world = World::with_busybox().await;
    world.shell("short", "echo hello; sleep 600").await;
    world.runtime.start("short").await.unwrap();
    world.output_with("short", "hello").await;
    let dir = world.output_path("short");
    let pid = writer(&dir).unwrap();
    let small = memory(pid);
    let mut reader = world.runtime.logs("short", &FOLLOW).await.unwrap();
    assert_eq!(next(&mut reader).await.len(), 1);

    world.runtime.remove("short").await.unwrap();

    assert!(rest(reader).await.is_empty());
    assert!(!dir.exists());
    assert!(!Path::new(&format!("/proc/{pid}")).exists());
    assert!(small <= 1024, "the writer takes {small} KiB");
}

/// Memory of its own, in KiB. All writers share the program's code.
fn memory(pid: i32) -> u64 {
    let rollup = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap();
    let own = rollup.lines().find_map(|line| line.strip_prefix("Private_Dirty:")).unwrap();
    own.trim().trim_end_matches(" kB").parse().unwrap()
}

/// A runtime whose logs are on a file system of one megabyte.
struct Small {
    runtime: Runtime,
    dir: PathBuf,
}

impl Small {
    async fn new(world: &World) -> Self {
        let dir = world.dir().join("small");
        fs::create_dir(&dir).unwrap();
        mount("none", &dir, "tmpfs", MountFlags::empty(), c"size=1m").unwrap();
        let options = swarm_runtime::Options {
            log_dir: dir.clone(),
            disk_reserve: 0,
            ..world.options.clone()
        };
        Self { runtime: Runtime::connect(options).await.unwrap(), dir }
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        let _ = unmount(&self.dir, UnmountFlags::DETACH);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn full_disk_drops_lines_and_reports_count() {
    let world = World::with_busybox().await;
    let small = Small::new(&world).await;
    let ballast = small.dir.join("ballast");
    fs::write(&ballast, vec![0; 900 << 10]).unwrap();
    let go = "while [ ! -e /go ]; do sleep 0.05; done";
    let script = format!(
        "i=0; while [ $i -lt 5000 ]; do echo 0123456789012345678901234567890123456789 $i; \
        i=$((i+1)); done; echo written >/state; {go}; echo after"
    );
    small.runtime.create(&shell("full", &script)).await.unwrap();
    let pid = small.runtime.start("full").await.unwrap();
    let root = PathBuf::from(format!("/proc/{pid}/root"));
    WAIT.eventually("the container goes on", || root.join("state").exists()).await;
    // Until the log writer has taken all of it, and so has met the full disk.
    let pipe = fs::File::options().write(true).open(format!("/proc/{pid}/fd/1")).unwrap();
    WAIT.eventually("the pipe is empty", || rustix::io::ioctl_fionread(&pipe).unwrap() == 0).await;
    drop(pipe);

    fs::remove_file(ballast).unwrap();
    fs::write(root.join("go"), "").unwrap();
    let lines = rest(small.runtime.logs("full", &FOLLOW).await.unwrap()).await;

    let text = |line: &LogLine| String::from_utf8(line.data.clone()).unwrap();
    let retained = lines.iter().take_while(|line| line.stream == LogStream::Stdout).count();
    assert!((500..4900).contains(&retained), "{retained}");
    for (number, line) in lines.iter().take(retained).enumerate() {
        assert!(text(line).ends_with(&format!(" {number}")), "{}", text(line));
    }
    // Dropped lines are counted, and later lines are present.
    let dropped: usize = lines
        .iter()
        .filter(|line| line.stream == LogStream::Stderr)
        .map(|line| text(line).split(' ').nth(1).unwrap().parse::<usize>().unwrap())
        .sum();
    let written = lines.iter().filter(|line| line.stream == LogStream::Stdout).count();
    assert_eq!(dropped + written, 5001);
    assert_eq!(text(lines.last().unwrap()), "after");
    small.runtime.remove("full").await.unwrap();
    assert_eq!(fs::read_dir(&small.dir).unwrap().count(), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn much_output_does_not_hold_the_container_up() {
    let world = World::with_busybox().await;
    let log = Log::Files { max_bytes: 4 << 20, max_files: 3 };
    let script = "head -c 104857600 /dev/zero | tr '\\0' x | fold -w 99; echo; echo done";
    let config = ContainerConfig { log, ..shell("loud", script) };
    world.runtime.create(&config).await.unwrap();
    world.runtime.start("loud").await.unwrap();

    let lines = rest(world.runtime.logs("loud", &FOLLOW).await.unwrap()).await;

    assert_eq!(lines.last().unwrap().data, b"done");
    let retained: u64 = fs::read_dir(world.output_path("loud"))
        .unwrap()
        .flatten()
        .map(|entry| entry.metadata().unwrap().len())
        .sum();
    assert!(retained <= (12 << 20) + (64 << 10), "{retained}");
    assert!(matches!(world.status("loud").await, Some(Status::Stopped(exit)) if exit.code == 0));
}

#[tokio::test]
#[ignore = "needs root"]
async fn reading_disabled_log_is_refused_by_name() {
    let world = World::with_busybox().await;
    let config = ContainerConfig { log: Log::None, ..shell("mute", "echo hello; exit 3") };
    world.runtime.create(&config).await.unwrap();
    world.runtime.start("mute").await.unwrap();

    assert_eq!(world.runtime.wait("mute").await.unwrap().code, 3);
    let read = world.runtime.logs("mute", &LogQuery::default()).await;
    assert!(matches!(read, Err(Error::NoLogs { .. })), "{read:?}");
}
