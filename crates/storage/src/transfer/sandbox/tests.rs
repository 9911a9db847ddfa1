//! One test for each property of the sandbox.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, unshare};
use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_change};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::time::timeout;

use super::*;
use crate::transfer::process::Process;

const DEADLINE: Duration = Duration::from_secs(30);

fn shell(sandbox: Sandbox, script: &str) -> Command {
    let mut command = sandbox.command("sh").unwrap();
    command.args(["-c", script]);
    command
}

async fn output(command: Command) -> Result<String, Error> {
    let mut process = Process::spawn("sh", command).await?;
    let mut stdout = process.child.stdout.take().unwrap();
    timeout(DEADLINE, process.wait()).await.unwrap()?.check(&[])?;
    let mut text = String::new();
    timeout(DEADLINE, stdout.read_to_string(&mut text)).await.unwrap().unwrap();
    Ok(text)
}

async fn sh(sandbox: Sandbox, script: &str) -> String {
    output(shell(sandbox, script)).await.unwrap()
}

#[tokio::test]
#[ignore = "needs root"]
async fn root_has_only_programs_and_the_given_folders() {
    let dir = tempfile::tempdir().unwrap();
    let sandbox = Sandbox::default().read(dir.path(), "/volume");

    let listed = sh(sandbox, "ls -A /volume/../..; ls -A /etc; ls -A /proc/self/cwd/..").await;

    let known = ["bin", "etc", "ld.so.cache", "lib", "lib64", "proc", "sbin", "usr", "volume"];
    assert!(listed.lines().all(|name| known.contains(&name)), "{listed}");
    assert!(listed.contains("volume"), "{listed}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn no_path_is_writable_by_default() {
    let script = "for path in / /usr /tmp /dev/null /proc/1/exe /proc/sys/kernel/core_pattern
                  do test ! -w $path || echo $path; done";

    assert_eq!(sh(Sandbox::default(), script).await, "");
}

#[tokio::test]
#[ignore = "needs root"]
async fn links_of_pid_1_are_closed() {
    let script =
        "for link in exe root cwd fd/0 fd/1; do ! test -e /proc/1/$link || echo $link; done
                  cat /proc/1/comm";

    assert_eq!(sh(Sandbox::default(), script).await, "sh\n");
}

#[test]
#[ignore = "needs root"]
fn mount_below_a_folder_is_read_only_too_and_no_mount_reaches_the_host() {
    let dir = tempfile::tempdir().unwrap();
    let below = dir.path().join("with space");
    fs::create_dir(&below).unwrap();
    let test = || {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        mount_change("/", MountPropagationFlags::REC | MountPropagationFlags::PRIVATE).unwrap();
        mount_change("/", MountPropagationFlags::REC | MountPropagationFlags::SHARED).unwrap();
        mount("tmpfs", &below, "tmpfs", MountFlags::empty(), None).unwrap();
        fs::write(below.join("file"), "old\n").unwrap();
        let mounts = || fs::read_to_string("/proc/thread-self/mountinfo").unwrap();
        let before = mounts();
        let sandbox = Sandbox::default().read(dir.path(), "/volume");
        let script = "cd /volume/with*; (echo new >file); cat file";

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        assert_eq!(runtime.block_on(sh(sandbox, script)), "old\n");
        // A mount disappears from this namespace too when another test removes its mount point.
        let after = mounts();
        let added = Vec::from_iter(after.lines().filter(|it| !before.contains(it)));
        assert!(added.is_empty(), "{added:#?}");
        assert_eq!(fs::read_to_string(below.join("file")).unwrap(), "old\n");
    };
    std::thread::scope(|scope| scope.spawn(test).join().unwrap());
}

#[tokio::test]
#[ignore = "needs root"]
async fn device_can_be_created_but_not_opened() {
    let dir = tempfile::tempdir().unwrap();
    let sandbox = Sandbox::default().write(dir.path(), "/volume").scratch("/tmp");
    let script = "for dir in /volume /tmp; do
                  mknod $dir/null c 1 3 && ! cat $dir/null && echo closed; done";

    assert_eq!(sh(sandbox, script).await, "closed\nclosed\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn program_has_six_capabilities_and_cannot_gain_more() {
    let status = sh(Sandbox::default(), "grep -E '^(Cap|NoNew)' /proc/self/status").await;

    let expected = "CapInh:\t0000000000000000\nCapPrm:\t000000008800001b\nCapEff:\t000000008800001b\n\
                    CapBnd:\t000000008800001b\nCapAmb:\t0000000000000000\nNoNewPrivs:\t1\n";
    assert_eq!(status, expected);
}

#[tokio::test]
#[ignore = "needs root"]
async fn namespaces_are_new_except_for_a_requested_network() {
    let shared = async |sandbox| {
        let links = sh(sandbox, "cd /proc/self/ns; readlink mnt pid ipc uts net").await;
        let is_shared = |kind: &&str| {
            let own = fs::read_link(format!("/proc/thread-self/ns/{kind}")).unwrap();
            links.contains(own.to_str().unwrap())
        };
        ["mnt", "pid", "ipc", "uts", "net"].into_iter().filter(is_shared).collect::<Vec<_>>()
    };

    assert_eq!(shared(Sandbox::default()).await, [""; 0]);
    assert_eq!(shared(Sandbox::default().with_network()).await, ["net"]);
}

#[tokio::test]
#[ignore = "needs root"]
async fn host_name_and_pid_are_as_restic_needs_them() {
    let script = "echo $$ $(uname -n) $(nice); test ! -e /proc/2 || echo taken";
    let named = || Sandbox::default().with_hostname("writer").with_low_priority();
    let nice = (rustix::process::getpriority_process(None).unwrap() + 10).min(19);

    assert_eq!(sh(named(), script).await, format!("2 writer {nice}\ntaken\n"));
    assert_eq!(sh(named().without_pid_2(), script).await, format!("3 writer {nice}\n"));
}

#[tokio::test]
#[ignore = "needs root"]
async fn program_has_the_cgroup_and_limits_of_the_daemon_but_not_its_oom_score() {
    let script = "cd /proc/self; cat cgroup limits oom_score_adj";
    let own = |file| fs::read_to_string(format!("/proc/self/{file}")).unwrap();

    assert_eq!(sh(Sandbox::default(), script).await, own("cgroup") + &own("limits") + "900\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn program_leads_a_session_without_a_terminal() {
    assert_eq!(sh(Sandbox::default(), "cut -d' ' -f6,7 /proc/$$/stat").await, "2 0\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn secret_is_only_in_the_environment_of_the_program() {
    let script = r#"ls -A /proc; echo "$SECRET"; env | grep -vcE '^(SECRET|PATH|PWD|SHLVL|_)='; :"#;
    let mut command = shell(Sandbox::default().without_proc(), script);
    command.env("SECRET", "hunter2");

    assert_eq!(output(command).await.unwrap(), "hunter2\n0\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn program_gets_the_given_descriptor_and_no_other() {
    let file = tempfile::tempfile().unwrap();
    let inode = file.metadata().unwrap().ino();
    let _inheritable = rustix::io::dup(&file).unwrap();
    let mut command = shell(Sandbox::default(), "stat -Lc %i /proc/$$/fd/0; ls /proc/$$/fd; :");
    command.stdin(file);

    assert_eq!(output(command).await.unwrap(), format!("{inode}\n0\n1\n2\n"));
    assert_eq!(sh(Sandbox::default(), "cat; stat -Lc %F /proc/$$/fd/0").await, "fifo\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn exit_code_and_error_output_are_those_of_the_program() {
    let run = async |script| {
        let process = Process::spawn("sh", shell(Sandbox::default(), script)).await.unwrap();
        process.wait().await.unwrap().check(&[23]).map_err(|error| error.to_string())
    };

    assert_eq!(run("exit 23").await, Ok(23));
    assert_eq!(run("echo no room >&2; exit 1").await.unwrap_err(), "sh failed: no room");
    assert!(run("kill -9 $$").await.unwrap_err().contains("SIGKILL"));
}

#[tokio::test]
#[ignore = "needs root"]
async fn concurrent_starts_do_not_disturb_each_other() {
    let starts = async |_| {
        for _ in 0..20 {
            assert_eq!(sh(Sandbox::default(), "echo $$").await, "2\n");
        }
    };

    futures::future::join_all((0..8).map(starts)).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn missing_folder_is_named() {
    let sandbox = Sandbox::default().read(Path::new("/no/such/folder"), "/volume");

    let error = output(shell(sandbox, "true")).await.unwrap_err().to_string();

    assert!(error.contains("/no/such/folder: No such file"), "{error}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn exit_of_the_program_kills_its_children() {
    let sandbox = Sandbox::default().scratch("/dev");

    assert_eq!(sh(sandbox, ": >/dev/null; setsid sleep 600 & echo done").await, "done\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn drop_during_start_leaves_no_process() {
    for step in 0..40 {
        let (mut stdout, writer) = tokio::net::UnixStream::pair().unwrap();
        let mut command = shell(Sandbox::default(), "sleep 600; :");
        command.stdout(std::os::fd::OwnedFd::from(writer.into_std().unwrap()));
        let mut start = Box::pin(Process::spawn("sh", command));
        let started = futures::poll!(&mut start);
        let begun = Instant::now();
        while begun.elapsed() < Duration::from_micros(300) * step {}

        drop((started, start));

        // The socket closes when the last process of the sandbox exits.
        assert!(timeout(DEADLINE, stdout.read_u8()).await.is_ok(), "step {step}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn program_does_not_start_after_its_caller_has_given_up() {
    assert!(shell(Sandbox::default(), "true").start(std::sync::Weak::new()).is_err());
}

/// Runs itself in a second process, which plays the daemon.
#[tokio::test]
#[ignore = "needs root"]
async fn kill_of_the_daemon_kills_the_sandbox() {
    const IS_DAEMON: &str = "SWARM_TEST_IS_DAEMON";
    if std::env::var_os(IS_DAEMON).is_some() {
        let mut command = shell(Sandbox::default(), "trap '' HUP TERM; echo runs; sleep 600; :");
        command.stdout(Stdio::inherit());
        Process::spawn("sh", command).await.unwrap().wait().await.unwrap();
        return;
    }
    let name = "transfer::sandbox::tests::kill_of_the_daemon_kills_the_sandbox";
    let mut daemon = tokio::process::Command::new(std::env::current_exe().unwrap());
    daemon.args(["--ignored", "--exact", name]).env(IS_DAEMON, "1").stdout(Stdio::piped());
    let mut daemon = daemon.kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(daemon.stdout.take().unwrap()).lines();
    while !timeout(DEADLINE, lines.next_line()).await.unwrap().unwrap().unwrap().ends_with("runs") {
    }

    daemon.kill().await.unwrap();

    assert_eq!(timeout(DEADLINE, lines.next_line()).await.unwrap().unwrap(), None);
}

#[tokio::test]
#[ignore = "needs root"]
async fn private_file_of_another_owner_is_readable() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    fs::write(&file, "row").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    std::os::unix::fs::chown(&file, Some(999), Some(999)).unwrap();

    assert_eq!(sh(Sandbox::default().read(&file, "/data/file"), "cat /data/file").await, "row");
}

#[tokio::test]
#[ignore = "needs root"]
async fn admin_capability_serves_only_the_given_ioctls() {
    use libc::*;
    const GET_FLAGS: Opcode = 0x8008_9419;
    const DESTROY_BY_ID: Opcode = 0x5000_943f;
    let calls = [
        SYS_mount,
        SYS_umount2,
        SYS_mount_setattr,
        SYS_open_tree,
        SYS_fsopen,
        SYS_pivot_root,
        SYS_setns,
        SYS_unshare,
        SYS_clone,
        SYS_clone3,
        SYS_bpf,
        SYS_socket,
        SYS_ptrace,
        SYS_tgkill,
        SYS_pidfd_open,
        SYS_process_vm_writev,
        SYS_prlimit64,
        SYS_open_by_handle_at,
    ];
    // The arguments are invalid, so a call that passes the filter fails with another error.
    let attempt =
        |call, second| format!("syscall({call}, -1, {second}, 0, 0, 0, 1); print $! + 0, ' ';");
    let mut script = calls.map(|call| attempt(call, 0)).concat();
    script += &attempt(SYS_ioctl, DESTROY_BY_ID);
    script += &attempt(SYS_ioctl, GET_FLAGS);
    script += "open(F, '</proc/1/mem') or print $! + 0, ' ';";
    script += "open(F, '</proc/self/status'); print grep /CapEff/, <F>;";
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, script).unwrap();
    let sandbox = Sandbox::default().read(file.path(), "/script").with_admin_ioctls(&[GET_FLAGS]);
    let mut command = sandbox.command("perl").unwrap();
    command.arg("/script");

    let errors = output(command).await.unwrap();

    let refused = format!("{ENOSYS} ").repeat(calls.len() + 1);
    assert_eq!(errors, format!("{refused}{EBADF} {EACCES} CapEff:\t000000008820001b\n"));
}
