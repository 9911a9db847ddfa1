use std::process::Command;

use super::*;
use crate::volumes::{NewVolume, pooled};

const WAL: &str = "db/wal";

/// A pool with the volume `pg`, whose log has the file `1`.
struct Rig {
    pool: crate::pool::Pool,
    volume: Volume,
    dir: tempfile::TempDir,
}

impl Rig {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let pool = crate::pool::Pool::new(dir.path(), None, 0).with_free_space(Some(0));
        pool.create().unwrap();
        store::create(dir.path(), &NewVolume { name: "pg".into(), ..NewVolume::default() })
            .unwrap();
        pooled::replace_empty(dir.path(), &dir.path().join("pg"), None).unwrap();
        let volume = store::read(dir.path(), "pg").unwrap().unwrap();
        let rig = Self { pool, volume, dir };
        rig.sh("mkdir -p db/wal/status; echo a >db/wal/1; chown -R 70:70 db");
        rig
    }

    fn log(&self) -> Log {
        Log::lock(self.dir.path(), &self.volume).unwrap()
    }

    fn start(&self, wanted: &str) {
        self.log().arrange(Path::new(wanted), 0).unwrap();
        self.log().mount().unwrap();
    }

    fn is_split(&self) -> bool {
        !plain_folders(&self.dir.path().join("pg")).unwrap().is_empty()
    }

    #[track_caller]
    fn sh(&self, script: &str) -> String {
        sh(&self.volume.mountpoint, script)
    }

    fn snapshot(&self, name: &str) -> PathBuf {
        let path = self.pool.root().join(name).join("data");
        self.log().snapshot(&path).unwrap();
        path
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        let _ = self.pool.close();
    }
}

#[track_caller]
fn sh(dir: &Path, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn content(dir: &Path) -> String {
    sh(dir, "find . -printf '%p %y %U %m %l\\n' | sort; find . -type f | sort | xargs cat")
}

/// Fails after that many steps.
fn cut_after(mut steps: usize) -> impl FnMut() -> io::Result<()> {
    move || {
        steps = steps.checked_sub(1).ok_or(ErrorKind::Interrupted)?;
        Ok(())
    }
}

#[test]
#[ignore = "needs root"]
fn snapshot_makes_the_tables_of_mariadb_synchronous_first() {
    let rig = Rig::new();
    rig.sh("touch db/aria_log_control db/ibdata1");

    let snapshot = rig.snapshot("first");

    assert!(sh(&snapshot, "lsattr db/ibdata1").starts_with("--S"));
}

#[test]
#[ignore = "needs root"]
fn split_and_join_keep_all_files_wherever_they_are_cut_off() {
    let rig = Rig::new();
    for steps in 0.. {
        rig.sh("echo whole >>db/wal/1");
        let before = content(&rig.volume.mountpoint);
        let split = rig.log().split(Path::new(WAL), &mut cut_after(steps));
        assert_eq!(content(&rig.snapshot(&format!("split-{steps}"))), before, "{steps}");
        rig.log().mount().unwrap();
        assert_eq!(content(&rig.volume.mountpoint), before, "{steps}");

        rig.start(WAL);
        rig.sh("echo split >>db/wal/1");
        let before = content(&rig.volume.mountpoint);
        let record = rig.log().settle().unwrap().unwrap();
        let joined = rig.log().join(&record, &mut cut_after(steps));
        rig.log().mount().unwrap();
        assert_eq!(content(&rig.volume.mountpoint), before, "{steps}");

        rig.start("");
        assert_eq!(content(&rig.volume.mountpoint), before, "{steps}");
        assert!(!rig.is_split());
        if split.is_ok() && joined.is_ok() {
            break;
        }
        assert!(steps < 20, "{split:?} {joined:?}");
    }
}

#[test]
#[ignore = "needs root"]
fn each_snapshot_is_a_whole_read_only_volume() {
    let rig = Rig::new();
    rig.start(WAL);
    let edits = [
        "echo b >db/wal/1",
        "mv db/wal/1 db/wal/2; touch db/wal/status/1.done",
        "ln -s /etc db/wal/link; chmod 640 db/wal/2",
        "rm -r db/wal/status db/wal/link; mkdir db/wal/link; echo c >db/wal/status",
    ];
    for (index, edit) in edits.into_iter().enumerate() {
        rig.sh(edit);

        let snapshot = rig.snapshot(&index.to_string());

        assert_eq!(content(&snapshot), content(&rig.volume.mountpoint), "{edit}");
        assert!(fs::write(snapshot.join("file"), "").is_err());
    }
}

#[test]
#[ignore = "needs root"]
fn snapshot_has_the_writes_before_it_is_taken_and_none_after() {
    let rig = Rig::new();
    rig.start(WAL);
    let path = rig.pool.root().join("steps/data");

    let prepared = rig.log().prepare_snapshot(&path).unwrap();
    rig.sh("echo b >>db/wal/1");
    let taken = prepared.take().unwrap();
    rig.sh("echo c >>db/wal/1");
    precopy(rig.dir.path(), &rig.volume).unwrap();
    assert!(!path.join("db/wal/1").exists());
    taken.complete().unwrap();

    assert_eq!(sh(&path, "cat db/wal/1"), "a\nb\n");
}

#[test]
fn renamed_file_is_read_again_only_if_it_was_also_written() {
    let dir = tempfile::tempdir().unwrap();
    sh(dir.path(), "mkdir log copy; echo a >log/1; echo a >log/2; sleep 3.1");
    let [log, copy] = ["log", "copy"].map(|name| File::open(dir.path().join(name)).unwrap());
    let token = rand::random();
    mirror::update(token, &log, &copy).unwrap();

    sh(dir.path(), "echo x >copy/1; mv log/1 log/3; mv log/2 log/4; echo b >log/4");
    mirror::update_frozen(token, &log, &copy).unwrap();

    assert_eq!(sh(dir.path(), "cd copy; ls; cat 3 4"), "3\n4\nx\nb\n");
}

#[test]
#[ignore = "needs root"]
fn attributes_survive_a_split_a_snapshot_and_a_join() {
    let rig = Rig::new();
    let file = rig.volume.mountpoint.join("db/wal/1");
    rustix::fs::setxattr(&file, "user.note", b"kept", rustix::fs::XattrFlags::empty()).unwrap();
    let check = |file: &Path| {
        let mut value = [0_u8; 4];
        rustix::fs::getxattr(file, "user.note", &mut value[..]).unwrap();
        assert_eq!(&value, b"kept");
    };

    rig.start(WAL);
    check(&file);
    check(&rig.snapshot("one").join("db/wal/1"));
    rig.start("");
    check(&file);
}

#[test]
#[ignore = "needs root"]
fn split_that_was_cut_off_is_repeated_before_the_start() {
    let rig = Rig::new();
    assert!(rig.log().split(Path::new(WAL), &mut cut_after(0)).is_err());

    assert!(!is_arranged(&rig.volume, Path::new(WAL)));
    assert!(!is_arranged(&rig.volume, Path::new("")));
    rig.start(WAL);
    assert!(is_arranged(&rig.volume, Path::new(WAL)));
}

#[test]
#[ignore = "needs root"]
fn log_outside_the_pool_has_no_holes() {
    let rig = Rig::new();
    rig.sh("cd db/wal; for part in a b; do echo $part; head -c 1000000 /dev/zero; done >2");
    let before = rig.sh("cksum db/wal/2; stat -c %y db/wal/2");

    rig.start(WAL);

    let found = rig.volume.mountpoint.join("db/wal/2").metadata().unwrap();
    assert!(found.blocks() * 512 >= found.len(), "{} blocks", found.blocks());
    assert_eq!(rig.sh("cksum db/wal/2; stat -c %y db/wal/2"), before);
}

#[test]
#[ignore = "needs root"]
fn missing_mount_leaves_no_log_and_is_made_again() {
    let rig = Rig::new();
    rig.start(WAL);

    rig.sh("echo b >>db/wal/1; umount db/wal; test ! -e db/wal/1");
    assert!(fs::write(rig.volume.mountpoint.join("db/wal/1"), "").is_err());
    assert!(rig.log().check_mount().is_err());
    rig.log().mount().unwrap();
    rig.log().check_mount().unwrap();

    assert_eq!(rig.sh("cat db/wal/1"), "a\nb\n");
    store::remove(rig.dir.path(), "pg").unwrap();
}

#[test]
#[ignore = "needs root"]
fn damaged_part_fails_the_start_until_it_is_back() {
    let rig = Rig::new();
    rig.start(WAL);
    let plain = plain_folders(&rig.dir.path().join("pg")).unwrap().remove(0);
    for (harm, repair) in [
        ("mv ../log.json ../kept", "mv ../kept ../log.json"),
        ("cp ../log.json ../kept; echo { >../log.json", "mv ../kept ../log.json"),
        ("mv $P $F/kept", "mv $F/kept $P"),
        ("mv $P $F/kept; mv ../log.json ../kept", "mv $F/kept $P; mv ../kept ../log.json"),
        ("mv $P $F/kept; cp -a $F/kept $P", "rm -r $P; mv $F/kept $P"),
        ("mount -t tmpfs none db/wal", "umount db/wal"),
        ("mv db old; mkdir -p db/wal", "rm -r db; mv old db"),
        ("mv db old; ln -s old db", "rm db; mv old db"),
    ] {
        let run = |script| rig.sh(&format!("P={}; F=${{P%/*}}; {script}", plain.display()));

        run(harm);
        assert!(may_be_split(rig.dir.path(), &rig.volume), "{harm}");
        assert!(rig.log().mount().is_err(), "{harm}");
        assert!(report::damage(rig.dir.path(), &rig.volume).is_some(), "{harm}");
        run(repair);
        assert_eq!(report::damage(rig.dir.path(), &rig.volume), None, "{harm}");
        rig.log().mount().unwrap();

        assert_eq!(rig.sh("cat db/wal/1"), "a\n", "{harm}");
    }
}

#[test]
#[ignore = "needs root"]
fn link_and_unfinished_initialization_are_not_split() {
    let rig = Rig::new();
    rig.sh("ln -s db link");

    assert!(rig.log().arrange(Path::new("link/wal"), 0).is_err());
    assert!(rig.log().arrange(Path::new(WAL), u64::MAX).is_err());
    rig.start("new");
    assert_eq!(report::missing(rig.dir.path(), &rig.volume).as_deref(), Some("new"));
    rig.sh("test ! -e new; mkdir new; touch new/1");
    assert_eq!(report::missing(rig.dir.path(), &rig.volume), None);
    rig.start("new");

    assert!(!rig.is_split());
}

#[test]
#[ignore = "needs root"]
fn volume_without_log_and_record_has_no_snapshot_but_can_be_removed() {
    let rig = Rig::new();
    rig.start(WAL);
    let plain = plain_folders(&rig.dir.path().join("pg")).unwrap().remove(0);
    rig.sh(&format!("rm -r ../log.json {}", plain.display()));

    let refused = rig.log().snapshot(&rig.pool.root().join("late/data"));

    let Err(Error::Pool(fault)) = refused else { panic!("{refused:?}") };
    assert!(matches!(*fault, CopyFault::LogDamaged { .. }), "{fault}");
    store::remove(rig.dir.path(), "pg").unwrap();
}

#[test]
fn touch_changes_the_state_of_files_and_follows_no_link() {
    let dir = tempfile::tempdir().unwrap();
    sh(dir.path(), "mkdir log; touch outside log/1; ln -s ../outside log/link; sleep 0.05");
    let before = mirror::states(dir.path()).unwrap();

    mirror::touch(&dir.path().join("log")).unwrap();

    let mut changed = mirror::states(dir.path()).unwrap();
    changed.retain(|path, state| before[path] != *state);
    assert_eq!(Vec::from_iter(changed.into_keys()), [PathBuf::from("./log/1")]);
}
