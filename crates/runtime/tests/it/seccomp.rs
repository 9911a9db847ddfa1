//! System calls, allowed and refused inside a container.

use std::path::Path;
use std::process::Command;

use swarm_runtime::{ContainerConfig, Error, Mount, Seccomp};

use crate::world::{World, shell};

async fn ran(world: &World, config: ContainerConfig) -> String {
    world.runtime.create(&config).await.unwrap();
    world.runtime.start(&config.id).await.unwrap();
    world.output_with(&config.id, "done").await
}

fn admin(id: &str, seccomp: Seccomp, script: &str) -> ContainerConfig {
    ContainerConfig { seccomp, ..shell(id, script) }
}

#[tokio::test]
#[ignore = "needs root"]
async fn usual_programs_work_and_dangerous_calls_do_not() {
    let world = World::with_busybox().await;
    let script = "ls / > /dev/null && ps > /dev/null && df > /dev/null && echo usual; \
        mkdir /m; mount -t tmpfs t /m 2>/dev/null || echo no-mount; \
        unshare -r true 2>/dev/null || echo no-userns; unshare -U true 2>/dev/null || echo no-user; \
        chroot / true && echo chroot; (echo x | cat) | grep -q x && echo pipes; echo done";

    let confined = ran(&world, admin("confined", Seccomp::Default, script)).await;
    let open = ran(&world, admin("open", Seccomp::Unconfined, script)).await;

    assert_eq!(confined, "usual\nno-mount\nno-userns\nno-user\nchroot\npipes\ndone\n");
    // The filter alone keeps from making user namespaces.
    assert_eq!(open, "usual\nno-mount\nchroot\npipes\ndone\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_capability_opens_its_calls() {
    let world = World::with_busybox().await;
    let script =
        "mkdir /m; mount -t tmpfs t /m && echo mounted; unshare -m true && echo own; echo done";
    let config = ContainerConfig {
        capability_add: vec!["CAP_SYS_ADMIN".into()],
        ..admin("admin", Seccomp::Default, script)
    };

    assert_eq!(ran(&world, config).await, "mounted\nown\ndone\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_custom_profile_is_obeyed_and_nonsense_refused() {
    let world = World::with_busybox().await;
    let profile = r#"{"defaultAction": "SCMP_ACT_ALLOW", "syscalls":
        [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28}]}"#;
    let custom = Seccomp::Custom(profile.into());

    let output =
        ran(&world, admin("custom", custom, "mkdir /x 2>&1; touch /y && echo made; echo done"))
            .await;
    let nonsense = admin("nonsense", Seccomp::Custom(b"[]".into()), "true");
    let refused = world.runtime.create(&nonsense).await.unwrap_err();

    assert!(output.contains("No space left") && output.contains("made\n"), "{output}");
    assert!(matches!(refused, Error::BadConfig { field: "seccomp", .. }), "{refused:?}");
}

/// A small btrfs with the program `probe` and a file to clone.
struct Btrfs(tempfile::TempDir);

impl Btrfs {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/ioctls.c");
        let script = "truncate -s 128M image; mkfs.btrfs -q image; mkdir disk; mount image disk; \
            cc -static -o disk/probe $0; seq 9999 >disk/file";
        let made = Command::new("sh").args(["-ec", script]).arg(source).current_dir(&dir).status();
        assert!(made.unwrap().success());
        Self(dir)
    }

    fn mount(&self) -> Mount {
        let source = self.0.path().join("disk");
        Mount::Bind { source, target: "/d".into(), read_only: false, options: Default::default() }
    }
}

impl Drop for Btrfs {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["--lazy", "disk"]).current_dir(&self.0).status();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn btrfs_ioctls_need_sys_admin_except_for_reflinks() {
    let world = World::with_busybox().await;
    let btrfs = Btrfs::new();
    let custom = |default: &str, rules: &str| {
        let family =
            r#"[{"architecture": "SCMP_ARCH_X86_64", "subArchitectures": ["SCMP_ARCH_X86"]}]"#;
        let profile = format!(
            r#"{{"defaultAction": "SCMP_ACT_{default}", "archMap": {family}, "syscalls": [{rules}]}}"#
        );
        Seccomp::Custom(profile.into())
    };
    let allow = r#"{"names": ["ioctl"], "action": "SCMP_ACT_ALLOW"}"#;
    let forbid = r#"{"names": ["ioctl"], "action": "SCMP_ACT_ERRNO"}"#;
    let output = |scan: &str, tried: &str| format!("{}{tried}\ndone\n", scan.repeat(4));
    let ranges = "9400-9408:25 940a-940c:25 940e-9430:25 9432-9435:25 9437-94ff:25 scanned\n";
    let refused = output(ranges, "subvolume:25 reflink:0");
    let open = output("scanned\n", "subvolume:0 reflink:0");
    let closed = output("0-ffff:1 scanned\n", "subvolume:1 reflink:1");

    for (id, seccomp, added, expected) in [
        ("default", Seccomp::Default, "NET_ADMIN", &refused),
        ("denylist", custom("ALLOW", ""), "NET_ADMIN", &refused),
        ("listed", custom("LOG", allow), "NET_ADMIN", &refused),
        ("forbidden", custom("ALLOW", forbid), "NET_ADMIN", &closed),
        ("admin", Seccomp::Default, "SYS_ADMIN", &open),
        ("unconfined", Seccomp::Unconfined, "NET_ADMIN", &open),
    ] {
        let config = ContainerConfig {
            mounts: vec![btrfs.mount()],
            capability_add: vec![added.into()],
            ..admin(id, seccomp, "cd /d; ./probe; rmdir nested 2>/dev/null; echo done")
        };

        assert_eq!(&ran(&world, config).await, expected, "{id}");
    }
}
