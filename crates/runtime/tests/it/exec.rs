//! Commands beside a container's process.

use std::time::Duration;

use swarm_runtime::{
    Error, Exec, ExecConfig, ExecEvent, ProbeEnd, Rights, Signal, Stdin, Terminal, TerminalSize,
};
use tokio::time::timeout;

use crate::world::{TIMEOUT, WAIT, World};

fn sh(script: &str) -> ExecConfig {
    ExecConfig { args: ["/bin/sh", "-c", script].map(String::from).into(), ..ExecConfig::default() }
}

/// A container that runs, named `host`.
async fn world() -> World {
    host(World::with_busybox().await).await
}

async fn host(world: World) -> World {
    world.shell("host", "trap 'exit 0' TERM; echo up; while :; do sleep 1; done").await;
    world.runtime.start("host").await.unwrap();
    world
}

/// Output, error output and exit code.
async fn rest(mut exec: Exec) -> (String, String, Result<u32, Error>) {
    let mut out = Vec::new();
    let mut err = Vec::new();
    let code = timeout(TIMEOUT, async {
        loop {
            match exec.next().await {
                Ok(ExecEvent::Stdout(bytes)) => out.extend_from_slice(&bytes),
                Ok(ExecEvent::Stderr(bytes)) => err.extend_from_slice(&bytes),
                Ok(ExecEvent::Exit(code)) => return Ok(code),
                Err(failure) => return Err(failure),
            }
        }
    });
    let code = code.await.expect("the command does not end");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    (text(out), text(err), code)
}

async fn run(world: &World, config: &ExecConfig) -> (String, String, u32) {
    let exec = world.runtime.exec("host", config).await.unwrap();
    let (out, err, code) = rest(exec).await;
    (out, err, code.unwrap())
}

/// Waits until no FIFO of a command is left, nor a process in the container but its own.
async fn cleaned(world: &World, marker: &str) {
    let left = || world.options.exec_dir.join("host").exists() || runs(marker);
    WAIT.eventually("no command is left", || !left()).await;
}

/// Waits for the shell to become the command that has `marker` among its arguments.
async fn began(marker: &str) {
    WAIT.eventually("the command runs", || runs(marker)).await;
}

/// Whether a process has `marker` among its arguments.
fn runs(marker: &str) -> bool {
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    let mut lines = processes.filter_map(|entry| std::fs::read(entry.path().join("cmdline")).ok());
    lines.any(|line| line.split(|byte| *byte == 0).any(|word| word == marker.as_bytes()))
}

#[tokio::test]
#[ignore = "needs root"]
async fn calls_wait_for_the_end_of_a_freeze_but_not_of_a_pause() {
    let world = world().await;
    let runtime = &world.runtime;
    let config = sh("echo thawed");
    let freeze = || runtime.freeze_turn(["host".to_owned()].into(), TIMEOUT);
    let moment = Duration::from_millis(500);

    let turn = freeze().await;
    let mut calls = Box::pin(futures::future::join(
        run(&world, &config),
        runtime.probe("host", &config, TIMEOUT),
    ));
    assert!(timeout(moment, &mut calls).await.is_err());
    assert!(timeout(moment, runtime.pause("host")).await.is_err());
    assert!(timeout(moment, freeze()).await.is_err());
    assert!(!world.options.exec_dir.join("host").exists());
    drop(turn);

    let ((output, _, code), probe) = calls.await;
    assert_eq!((output.as_str(), code), ("thawed\n", 0));
    let probe = probe.unwrap();
    assert_eq!((probe.output.as_slice(), probe.frozen), (&b"thawed\n"[..], Duration::ZERO));
    runtime.pause("host").await.unwrap();
    assert!(matches!(runtime.exec("host", &config).await, Err(Error::NoProcess { .. })));
    runtime.resume("host").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn exec_gives_up_when_the_thaw_is_overdue() {
    let world = world().await;
    let _turn = world.runtime.freeze_turn(["host".to_owned()].into(), Duration::from_secs(2)).await;

    tokio::time::pause();
    let refused = world.runtime.exec("host", &sh("true")).await.unwrap_err();
    tokio::time::resume();

    assert!(matches!(refused, Error::Frozen { waited, .. } if waited.as_secs() == 32), "{refused}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn exec_returns_output_and_exit_code() {
    let world = world().await;

    assert_eq!(
        run(&world, &sh("echo out; echo err >&2; exit 7")).await,
        ("out\n".into(), "err\n".into(), 7)
    );
    assert_eq!(run(&world, &sh("kill -9 $$")).await.2, 137);
    let own = ExecConfig {
        user: "nobody".into(),
        dir: "/etc".into(),
        env: vec!["A=x".into()],
        ..sh("id -u; pwd; echo $A; grep CapEff /proc/self/status | cut -f2")
    };
    assert_eq!(run(&world, &own).await.0, "65534\n/etc\nx\n0000000000000000\n");
    let mighty = ExecConfig { rights: Rights::All, ..sh("grep CapEff /proc/self/status") };
    assert_ne!(
        run(&world, &mighty).await.0,
        run(&world, &sh("grep CapEff /proc/self/status")).await.0
    );
    cleaned(&world, "nothing").await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn exec_start_failures_are_distinguished() {
    let world = world().await;
    let code = async |program: &str| {
        let config = ExecConfig { args: vec![program.into()], ..ExecConfig::default() };
        match world.runtime.exec("host", &config).await {
            Err(Error::NotExecuted { code, .. }) => code,
            other => panic!("{other:?}"),
        }
    };

    assert_eq!(code("no-such-program").await, 127);
    assert_eq!(code("/no/such/program").await, 127);
    assert_eq!(code("/etc").await, 126);
    let missing = world.runtime.exec("nobody", &sh("true")).await;
    assert!(matches!(missing, Err(Error::NotFound { .. })), "{missing:?}");
    world.shell("made", "true").await;
    let made = world.runtime.exec("made", &sh("true")).await;
    assert!(matches!(made, Err(Error::NoProcess { .. })), "{made:?}");
    cleaned(&world, "nothing").await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn input_is_passed_on_and_ends() {
    let world = world().await;
    let config = ExecConfig { stdin: Stdin::Piped, ..sh("cat; echo end") };
    let mut exec = world.runtime.exec("host", &config).await.unwrap();
    let mut input = exec.take_input().unwrap();
    let much = "0123456789abcde\n".repeat(64 << 10);

    let (given, read) = tokio::join!(
        async {
            input.write(much.as_bytes()).await?;
            input.close().await
        },
        rest(exec)
    );

    given.unwrap();
    assert_eq!(read.2.unwrap(), 0);
    assert!(read.0 == format!("{much}end\n"), "{} bytes", read.0.len());
    // Without input, its end is there at once.
    assert_eq!(run(&world, &sh("cat; echo end")).await.0, "end\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_terminal_has_its_size_before_the_command_runs() {
    let world = world().await;
    let terminal = Terminal::Of(Some(TerminalSize { rows: 31, columns: 91 }));
    let args = ["stty", "size"].map(String::from).into();
    let config = ExecConfig { args, terminal, ..ExecConfig::default() };

    // A size that comes later may be in time once.
    for _ in 0..5 {
        let (out, _, code) = run(&world, &config).await;
        assert_eq!((out.trim_end(), code), ("31 91", 0));
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_terminal_has_a_size_that_changes() {
    let world = world().await;
    let size = TerminalSize { rows: 31, columns: 91 };
    let terminal = Terminal::Of(Some(size));
    let script = "stty size; trap 'stty size; exit 4' WINCH; echo trap; \
        while :; do sleep 0.05; done";
    let config = ExecConfig { terminal, stdin: Stdin::Piped, ..sh(script) };
    let mut exec = world.runtime.exec("host", &config).await.unwrap();
    let mut first = String::new();
    while !first.contains("trap") {
        let next = timeout(TIMEOUT, exec.next()).await.unwrap().unwrap();
        let ExecEvent::Stdout(next) = next else { panic!("{next:?} after {first:?}") };
        first.push_str(&String::from_utf8_lossy(&next));
    }

    exec.control().resize(TerminalSize { rows: 12, columns: 34 }).await.unwrap();

    let (out, _, code) = rest(exec).await;
    assert!(first.contains("31 91"), "{first:?}");
    assert!(out.contains("12 34"), "{out:?}");
    assert_eq!(code.unwrap(), 4);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_command_that_is_not_read_waits_and_loses_nothing() {
    let world = world().await;
    let script = "head -c 20000000 /dev/zero; echo >/written";
    let mut exec = world.runtime.exec("host", &sh(script)).await.unwrap();
    let first = timeout(TIMEOUT, exec.next()).await.unwrap().unwrap();
    let ExecEvent::Stdout(first) = first else { panic!("{first:?}") };
    assert_eq!(run(&world, &sh("test -e /written")).await.2, 1);

    let (out, _, code) = rest(exec).await;

    assert_eq!(first.len() + out.len(), 20_000_000);
    assert_eq!(code.unwrap(), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_dropped_command_ends_and_leaves_nothing() {
    let world = world().await;
    // With all that its shell started, as for a client that is killed.
    let exec = world.runtime.exec("host", &sh("sleep 4711 | cat; true")).await.unwrap();
    let control = exec.control();
    began("4711").await;
    drop(exec);
    cleaned(&world, "4711").await;
    control.signal(Signal::TERM).await.unwrap();

    // Given up anywhere on the way.
    for late in (0..60).step_by(10) {
        let begun = async {
            let exec = world.runtime.exec("host", &sh("exec sleep 4712")).await.unwrap();
            rest(exec).await
        };
        let _ = timeout(Duration::from_millis(late), begun).await;
    }
    cleaned(&world, "4712").await;
    assert_eq!(run(&world, &sh("sleep 4713 & echo left")).await.0, "left\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_signal_reaches_the_command_alone() {
    let world = world().await;
    let script = "trap 'exit 9' TERM; echo ready; while :; do sleep 0.05; done";
    let mut exec = world.runtime.exec("host", &sh(script)).await.unwrap();
    let ready = timeout(TIMEOUT, exec.next()).await.unwrap().unwrap();
    assert_eq!(ready, ExecEvent::Stdout("ready\n".into()));

    exec.control().signal(Signal::TERM).await.unwrap();

    assert_eq!(rest(exec).await.2.unwrap(), 9);
    assert_eq!(run(&world, &sh("true")).await.2, 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_command_outlives_containerd() {
    let mut world = host(World::alone().await).await;
    let script = "read line; echo got $line; exit 5";
    let config = ExecConfig { stdin: Stdin::Piped, ..sh(script) };
    let mut exec = world.runtime.exec("host", &config).await.unwrap();
    let mut input = exec.take_input().unwrap();

    world.tenant.containerd_mut().restart();
    input.write(b"it\n").await.unwrap();

    let (out, _, code) = rest(exec).await;
    assert_eq!((out.as_str(), code.unwrap()), ("got it\n", 5));
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_command_ends_with_its_container() {
    let world = world().await;
    let exec = world.runtime.exec("host", &sh("exec sleep 4721")).await.unwrap();
    let other = world.runtime.exec("host", &sh("exec sleep 4722")).await.unwrap();

    let ended = tokio::spawn(rest(exec));
    world.runtime.kill("host", Signal::KILL).await.unwrap();
    assert_eq!(ended.await.unwrap().2.unwrap(), 137);
    let removed = world.runtime.remove("host");
    let (removed, other) = tokio::join!(removed, rest(other));
    removed.unwrap();
    assert!(matches!(other.2, Ok(137) | Err(Error::NoProcess { .. })), "{other:?}");
    cleaned(&world, "4722").await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn execs_of_killed_daemon_are_ended_after_restart() {
    let world = world().await;
    let exec = world.runtime.exec("host", &sh("exec sleep 4731")).await.unwrap();
    std::mem::forget(exec);
    began("4731").await;

    let next = swarm_runtime::Runtime::connect(world.options.clone()).await.unwrap();

    cleaned(&world, "4731").await;
    next.remove("host").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_probe_is_bounded_in_time_and_output() {
    let world = world().await;
    let probe = async |script: &str, max_wait: Duration| {
        world.runtime.probe("host", &sh(script), max_wait).await.unwrap()
    };

    let well = probe("echo fine", TIMEOUT).await;
    assert_eq!((well.end, &well.output[..]), (ProbeEnd::Exited(0), &b"fine\n"[..]));
    let long = probe("head -c 1000000 /dev/zero; exit 1", TIMEOUT).await;
    assert_eq!((long.end, long.output.len()), (ProbeEnd::Exited(1), 4096));
    let late = probe("echo begun; exec sleep 4741", Duration::from_secs(2)).await;
    assert_eq!((late.end, &late.output[..]), (ProbeEnd::TimedOut, &b"begun\n"[..]));
    cleaned(&world, "4741").await;
    // The shell that is killed leaves no child.
    let late = probe("echo begun; sleep 4742 | cat; true", Duration::from_secs(2)).await;
    assert_eq!((late.end, &late.output[..]), (ProbeEnd::TimedOut, &b"begun\n"[..]));
    cleaned(&world, "4742").await;
    let config = ExecConfig { args: vec!["nothing".into()], ..ExecConfig::default() };
    let missing = world.runtime.probe("host", &config, TIMEOUT).await.unwrap();
    assert_eq!(missing.end, ProbeEnd::Exited(127));
}
