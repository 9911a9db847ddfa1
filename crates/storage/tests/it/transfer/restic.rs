//! Backups with restic. Most tests start from a repository with a key that is cheap to open.

use std::fs;
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use swarm_storage::transfer::Error;
use swarm_storage::transfer::restic::{BackupOptions, Reading, Repository, Root, Snapshot, Tags};
use swarm_types::Timestamp;
use swarm_types::object::volume_job::BackupRepository;
use swarm_types::volume_policy::Retention;
use tempfile::{TempDir, tempdir};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe::Sender;
use tokio::sync::Notify;

use crate::transfer::fixture::{Disk, Folders, new_folder, set_attribute, sh};

const SECRET: &[u8] = b"RESTIC_PASSWORD=hunter2";
const LAST: Retention = Retention { last: 1, ..Retention::ALL };

struct Fixture {
    folders: Folders,
    cache: PathBuf,
    root: Root,
    repository: Repository,
}

impl Fixture {
    fn new() -> Self {
        let folders = Folders::new();
        let [cache, root] = ["cache", "root"].map(|name| new_folder(folders.root.path(), name));
        sh(&folders.source, "mkdir dump; echo rows > dump/db.sql; chown -R 70 dump");
        folders.fill();
        let root = Root::parse(root.to_str().unwrap(), SECRET).unwrap().writing_as("first");
        Self { repository: root.volume("pg"), folders, cache, root }
    }

    async fn with_repository() -> Self {
        let fixture = Self::new();
        fixture.root.claim().await.unwrap();
        fs::create_dir_all(fixture.repository.address()).unwrap();
        sh(fixture.repository.address().as_ref(), include_str!("empty-repository.sh"));
        fixture
    }

    async fn assert_restores_all(&self, snapshot: &Snapshot) {
        let target = &self.folders.target;
        self.repository.restore(&snapshot.id, target).await.unwrap();
        // restic before 0.15 fills holes.
        let dig = "fallocate --dig-holes sparse; touch -r ../source/sparse sparse";
        sh(target, &format!("restic restore --help | grep -q -e --sparse || {{ {dig}; }}"));
        self.folders.assert_equal();
    }

    fn options<'a>(&'a self, id: &'a str, path: Option<&'a str>) -> BackupOptions<'a> {
        BackupOptions {
            id,
            path,
            bytes: 42,
            rate_limit: None,
            cache: &self.cache,
            reading: Reading::All,
            tags: Tags::default(),
        }
    }

    async fn backup(&self, id: &str, path: Option<&str>) -> Result<Snapshot, Error> {
        self.repository.backup(&self.folders.source, &self.options(id, path), &|_| ()).await
    }

    async fn restore(&self, snapshot: &Snapshot) -> Result<TempDir, Error> {
        let copy = tempdir().unwrap();
        self.repository.restore(&snapshot.id, copy.path()).await.map(|()| copy)
    }

    /// Leaves the lock of a backup.
    async fn kill_backup(&self) {
        sh(&self.folders.source, "head -c 1M /dev/urandom > large");
        let slow = BackupOptions { rate_limit: Some(10_000), ..self.options("killed", None) };
        let started = Notify::new();
        let on_progress = |_| started.notify_one();
        let repository = &self.repository;
        let volume = &self.folders.source;
        tokio::select! {
            ended = repository.backup(volume, &slow, &on_progress) => panic!("{ended:?}"),
            () = started.notified() => assert_eq!(self.count("locks"), 1),
        }
    }

    fn count(&self, folder: &str) -> usize {
        fs::read_dir(format!("{}/{folder}", self.repository.address())).unwrap().count()
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn restore_keeps_attributes_and_fails_on_wrong_password_or_damage() {
    let fixture = Fixture::with_repository().await;

    let snapshot = fixture.backup("b1", None).await.unwrap();

    assert_eq!((snapshot.backup.as_str(), &snapshot.path, snapshot.bytes), ("b1", &None, 42));
    fixture.assert_restores_all(&snapshot).await;

    let env_file = BackupRepository::from(&fixture.root.volume("other")).env_file;
    let stolen = BackupRepository { env_file, ..BackupRepository::from(&fixture.repository) };
    let thief = Repository::try_from(&stolen).unwrap();
    let refused =
        thief.backup(&fixture.folders.source, &fixture.options("b2", None), &|_| ()).await;
    assert!(matches!(refused, Err(Error::WrongPassword { .. })), "{refused:?}");
    assert_eq!(fixture.count("keys"), 1);

    sh(fixture.repository.address().as_ref(), "rm data/*/*");
    let checked = fixture.repository.check(&fixture.cache).await;
    assert!(matches!(checked, Err(Error::Damaged { .. })), "{checked:?}");
    let restored = fixture.restore(&snapshot).await;
    assert!(matches!(restored, Err(Error::Damaged { .. })), "{restored:?}");
    sh(fixture.repository.address().as_ref(), "echo x >> snapshots/$(ls snapshots)");
    let listed = fixture.repository.snapshots().await;
    assert!(matches!(listed, Err(Error::Damaged { .. })), "{listed:?}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn forget_after_killed_backup_keeps_last_of_each_path() {
    let fixture = Fixture::with_repository().await;
    let whole = fixture.backup("b1", None).await.unwrap();
    fixture.backup("b2", Some("dump")).await.unwrap();
    let dump = fixture.backup("b3", Some("./dump/")).await.unwrap();
    fixture.kill_backup().await;

    fixture.repository.forget(&LAST, &fixture.cache).await.unwrap();

    assert_eq!(fixture.repository.snapshots().await.unwrap(), [whole, dump.clone()]);
    assert_eq!(dump.path.as_deref(), Some("dump"));
    let copy = fixture.restore(&dump).await.unwrap();
    let files = sh(copy.path(), "find . -printf '%p %U\n'");
    assert_eq!(files, b". 70\n./dump 70\n./dump/db.sql 70\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn verify_removes_only_a_backup_that_reuses_damaged_data() {
    let fixture = Fixture::with_repository().await;
    let repository = &fixture.repository;
    let cache = &fixture.cache;
    let source = &fixture.folders.source;
    let folder = std::path::Path::new(repository.address());
    sh(source, "head -c 8M /dev/urandom > noise");
    let old = fixture.backup("b1", None).await.unwrap();
    sh(
        folder,
        "p=$(ls -S data/*/* | head -1); chmod u+w $p; dd if=/dev/zero of=$p bs=1M seek=1 count=2 conv=notrunc",
    );

    let bad = fixture.backup("b2", None).await.unwrap();
    let verified = repository.verify(&bad, cache).await;

    assert!(matches!(verified, Err(Error::Damaged { .. })), "{verified:?}");
    assert_eq!(repository.snapshots().await.unwrap(), [old]);
    sh(source, "mkdir fresh; echo unrelated > fresh/file");
    let unrelated = fixture.backup("b3", Some("fresh")).await.unwrap();
    assert!(repository.verify(&unrelated, cache).await.unwrap().is_some());
    std::fs::rename(folder, folder.with_extension("damaged")).unwrap();
    let good = fixture.backup("b4", None).await.unwrap();
    assert!(repository.verify(&good, cache).await.unwrap().is_none());
}

#[tokio::test]
#[ignore = "needs root"]
async fn take_over_stops_the_former_owner_and_keeps_its_lock() {
    let fixture = Fixture::with_repository().await;
    let source = &fixture.folders.source;
    let cache = &fixture.cache;
    let saved = fixture.backup("b1", None).await.unwrap();
    fixture.kill_backup().await;
    let second = fixture.root.clone().writing_as("second");
    let unclaimed = second.volume("pg").remove(&[&saved], cache).await;

    second.claim().await.unwrap();

    let options = fixture.options("b2", None);
    let unsaved = fixture.root.volume("unsaved");
    for refused in [
        unclaimed,
        unsaved.backup(source, &options, &|_| ()).await.map(drop),
        fixture.repository.remove(&[&saved], cache).await,
        fixture.repository.check(cache).await,
        fixture
            .root
            .cluster()
            .save_files(&[("state", source.join("link").as_path())])
            .await
            .map(drop),
    ] {
        assert!(matches!(refused, Err(Error::NotOwner { .. })), "{refused:?}");
    }
    let new = second.volume("pg").backup(source, &options, &|_| ()).await.unwrap();
    assert_eq!([saved.cluster, new.cluster], ["first", "second"]);
    let pruned = second.volume("pg").forget(&LAST, cache).await;
    assert!(matches!(pruned, Err(Error::Locked { .. })), "{pruned:?}");
    assert_eq!((fixture.count("locks"), fixture.count("snapshots")), (1, 2));
}

#[tokio::test]
#[ignore = "needs root"]
async fn backup_to_an_unshared_folder_names_the_cause_and_writes_nothing() {
    let fixture = Fixture::new();

    let refused = fixture.backup("b1", None).await;

    assert!(matches!(refused, Err(Error::NoOwner { .. })), "{refused:?}");
    assert!(!fs::exists(fixture.repository.address()).unwrap());
}

#[tokio::test]
#[ignore = "needs root"]
async fn backup_unreadable_file_leaves_no_snapshot() {
    let fixture = Fixture::with_repository().await;
    // Even root cannot open a path of over 4096 bytes.
    sh(&fixture.folders.source, "mkdir -p $(for i in $(seq 20); do printf '%0250d/' 0; done)");

    let error = fixture.backup("b1", None).await.unwrap_err().to_string();

    assert!(error.contains("cannot save all files"), "{error}");
    assert_eq!(fixture.count("snapshots"), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn restore_of_snapshot_that_lacks_a_file_fails() {
    let fixture = Fixture::with_repository().await;
    // restic saves no socket, and that is no failure.
    let _socket = UnixListener::bind(fixture.folders.source.join("socket")).unwrap();
    let complete = fixture.backup("b1", None).await.unwrap();
    fixture.restore(&complete).await.unwrap();
    // The volume had one more file than restic has saved.
    let password = String::from_utf8(fixture.repository.env_file()).unwrap();
    let script = format!(
        "export {password}
         files=$(restic --no-cache -r . snapshots --json | grep -o 'swarm.files=[0-9]*' | tr -dc 0-9)
         restic --no-cache -r . tag --set swarm.files=$((files + 1))"
    );
    sh(fixture.repository.address().as_ref(), &script);
    let incomplete = fixture.repository.snapshots().await.unwrap().remove(0);

    let error = fixture.restore(&incomplete).await.unwrap_err().to_string();

    assert!(error.contains("because its backup failed"), "{error}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn restore_of_a_part_whose_backup_did_not_finish_fails() {
    let fixture = Fixture::with_repository().await;
    let complete = fixture.backup("b1", Some("dump")).await.unwrap();
    // This lock lets restic save a snapshot, but not confirm it.
    fixture.kill_backup().await;
    let second = fixture.root.clone().writing_as("second");
    second.claim().await.unwrap();
    let options = fixture.options("b2", Some("dump"));

    let failed = second.volume("pg").backup(&fixture.folders.source, &options, &|_| ()).await;

    assert!(matches!(failed, Err(Error::Locked { .. })), "{failed:?}");
    let unconfirmed = fixture.repository.snapshots().await.unwrap().pop().unwrap();
    let error = fixture.restore(&unconfirmed).await.unwrap_err().to_string();
    assert!(error.contains("its backup didn't finish"), "{error}");
    fixture.restore(&complete).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn backup_bad_path_is_refused() {
    let fixture = Fixture::new();
    sh(&fixture.folders.source, "ln -s /etc up");
    for path in ["", ".", "/etc", "../source", "missing", "empty", "acl", "up", "up/ssl"] {
        let refused = fixture.backup("b1", Some(path)).await;

        assert!(matches!(refused, Err(Error::Invalid { .. })), "{path}: {refused:?}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn backup_of_trusted_attribute_is_refused_only_within_its_path() {
    let fixture = Fixture::with_repository().await;
    set_attribute(&fixture.folders.source, "deep/er", "trusted.overlay.opaque", b"y");

    for path in [None, Some("deep")] {
        let refused = fixture.backup("b1", path).await;

        assert!(matches!(refused, Err(Error::TrustedAttribute { .. })), "{refused:?}");
    }
    fixture.backup("b1", Some("dump")).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn backup_missing_root_folder_creates_nothing() {
    let fixture = Fixture::new();
    let root = fixture.folders.root.path().join("root");
    fs::remove_dir(&root).unwrap();

    let saved = fixture.backup("b1", None).await;
    let listed = fixture.root.cluster().snapshots().await;

    assert!(matches!(saved, Err(Error::Unreachable { .. })), "{saved:?}");
    assert!(matches!(listed, Err(Error::Unreachable { .. })), "{listed:?}");
    assert!(listed.is_err_and(|it| it.to_string().ends_with("create it, or mount its disk")));
    assert!(!root.exists());
}

#[tokio::test(start_paused = true)]
#[ignore = "needs root"]
async fn snapshots_silent_server_times_out() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let root = Root::parse(&format!("rest:http://{}/", server.local_addr().unwrap()), SECRET);

    let error = root.unwrap().cluster().snapshots().await.unwrap_err().to_string();

    assert!(error.contains("no answer within 30 s"), "{error}");
}

#[test]
#[ignore = "needs openssl"]
fn volume_password_equals_that_of_openssl() {
    let script = "printf %s volumes/pg | openssl dgst -sha256 -hmac hunter2 -r | head -c 64";
    let password = String::from_utf8(sh("/".as_ref(), script)).unwrap();

    let env_file = Root::parse("/backups", SECRET).unwrap().volume("pg").env_file();

    assert_eq!(env_file, format!("RESTIC_PASSWORD='{password}'\n").as_bytes());
}

#[tokio::test]
#[ignore = "needs root"]
async fn save_file_creates_repository_and_load_file_returns_bytes() {
    let fixture = Fixture::new();
    let cluster = fixture.root.cluster();
    let copy = fixture.folders.root.path().join("copy");
    assert_eq!(cluster.snapshots().await.unwrap(), []);
    fixture.root.claim().await.unwrap();

    let link = fixture.folders.source.join("link");
    let snapshot = cluster.save_files(&[("state", link.as_path())]).await.unwrap();
    cluster.load_file(&snapshot.id, "state", &copy).await.unwrap();

    assert_eq!(fs::read(copy).unwrap(), b"data\n");
}

#[test]
#[ignore = "needs root"]
fn futures_are_send() {
    fn assert_send(_: impl Future + Send) {}
    let Fixture { repository, folders: Folders { source: volume, .. }, cache, .. } =
        &Fixture::new();
    let options = BackupOptions {
        id: "",
        path: None,
        bytes: 0,
        rate_limit: None,
        cache,
        reading: Reading::Changed,
        tags: Tags::default(),
    };

    assert_send(async {
        repository.backup(volume, &options, &|_| ()).await?;
        repository.forget(&LAST, cache).await?;
        repository.check(cache).await?;
        repository.snapshots().await?;
        repository.restore("", volume).await?;
        repository.save_files(&[("", volume.as_path())]).await?;
        repository.load_file("", "", volume).await?;
        swarm_storage::transfer::archive::export(volume, tokio::io::sink()).await?;
        let keep = swarm_storage::transfer::archive::TopFolder::Keep;
        swarm_storage::transfer::archive::import(volume, tokio::io::empty(), keep).await.map(drop)
    });
}

/// Starts an S3 server with the keys `swarm` and `s3-secret`, and returns its port.
async fn start_seaweedfs(folder: PathBuf) -> (tokio::process::Child, u16) {
    let mut weed = tokio::process::Command::new("weed");
    weed.args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3"]);
    weed.args(["-s3.port.iceberg=0", "-master.volumeSizeLimitMB=16", "-volume.max=50"]);
    let services = ["s3", "master", "volume", "filer"];
    let ports = services.map(|_| [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap()));
    let ports = ports.map(|pair| pair.map(|listener| listener.local_addr().unwrap().port()));
    for (service, [http, grpc]) in services.into_iter().zip(ports) {
        weed.args([format!("-{service}.port={http}"), format!("-{service}.port.grpc={grpc}")]);
    }
    weed.env("AWS_ACCESS_KEY_ID", "swarm").env("AWS_SECRET_ACCESS_KEY", "s3-secret");
    weed.current_dir(folder).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
    let child = weed.spawn().unwrap();
    let port = ports[0][0];
    let listening = async {
        let mut poll = tokio::time::interval(Duration::from_millis(100));
        while tokio::net::TcpStream::connect(("127.0.0.1", port)).await.is_err() {
            poll.tick().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), listening).await.unwrap();
    (child, port)
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "needs root"]
    async fn image_is_saved_and_read_despite_the_lock_of_a_former_owner() {
        let fixture = Fixture::with_repository().await;
        fixture.kill_backup().await;
        let second = fixture.root.clone().writing_as("second");
        second.claim().await.unwrap();
        let locked = second.volume("pg");
        let names = ["web:1".to_owned()];
        let write = |mut pipe: Sender| async move { pipe.write_all(b"layers").await };

        locked.save_image(&names, &fixture.cache, write).await.unwrap();

        let all = locked.snapshots().await.unwrap();
        let mut archive = [0; 6];
        let (mut pipe, read) =
            locked.read_image(Snapshot::of_image(&all, "web:1").unwrap()).unwrap();
        read.await.unwrap();
        pipe.read_exact(&mut archive).await.unwrap();
        assert_eq!((&archive, fixture.count("locks")), (b"layers", 1));
    }

    #[tokio::test]
    #[ignore = "needs `weed` of SeaweedFS on PATH: scripts/test s3"]
    async fn s3_server_round_trip_succeeds_and_wrong_key_fails() {
        let mut fixture = Fixture::new();
        let (mut server, port) =
            start_seaweedfs(new_folder(fixture.folders.root.path(), "s3")).await;
        let root = |key: &str| {
            let secret = format!(
                "RESTIC_PASSWORD=p4ss\nAWS_ACCESS_KEY_ID=swarm\nAWS_SECRET_ACCESS_KEY={key}"
            );
            Root::parse(&format!("s3:http://localhost:{port}/backups"), secret.as_bytes())
                .unwrap()
                .writing_as("first")
        };
        fixture.repository = root("s3-secret").volume("pg");
        assert_eq!(fixture.repository.snapshots().await.unwrap(), []);
        root("s3-secret").claim().await.unwrap();

        fixture.backup("b1", None).await.unwrap();
        let snapshot = fixture.backup("b2", None).await.unwrap();
        fixture.repository.forget(&LAST, &fixture.cache).await.unwrap();
        fixture.repository.check(&fixture.cache).await.unwrap();

        fixture.assert_restores_all(&snapshot).await;
        assert_eq!(fixture.repository.snapshots().await.unwrap(), [snapshot]);
        assert_eq!(root("s3-secret").cluster().snapshots().await.unwrap(), []);
        let refused = root("wrong").volume("pg").snapshots().await;
        assert!(matches!(refused, Err(Error::Unreachable { .. })), "{refused:?}");
        server.kill().await.unwrap();
        let refused = fixture.backup("b3", None).await;
        assert!(matches!(refused, Err(Error::Unreachable { .. })), "{refused:?}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn backup_skips_unchanged_files_unless_they_were_in_flux_or_a_week_has_begun() {
    use rustix::mm::{MapFlags, ProtFlags, mmap};
    const HOUR: Duration = Duration::from_secs(3600);
    // The file changes behind restic's back, so its saved content shows whether it was read. On tmpfs, only the
    // first write through a mapping sets the times.
    for (since_write, until_next, is_read) in [
        (HOUR, Duration::ZERO, false),
        (Duration::ZERO, Duration::ZERO, true),
        (HOUR, 7 * 24 * HOUR, true),
    ] {
        let fixture = Fixture::with_repository().await;
        let disk = Disk::tmpfs("size=1M");
        sh(&disk.path, "printf 0 > mapped; echo old > written");
        let file = fs::OpenOptions::new().read(true).write(true).open(disk.path.join("mapped"));
        let access = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: the kernel chooses an unused address.
        let page =
            unsafe { mmap(std::ptr::null_mut(), 1, access, MapFlags::SHARED, file.unwrap(), 0) };
        let page = page.unwrap().cast::<u8>();
        // SAFETY: the page stays mapped, and the file is not empty.
        let write = |byte| unsafe { page.write_volatile(byte) };
        let backup = async |at: Timestamp| {
            let taken = at..=at;
            let tags = Tags { taken: Some(&taken), ..Tags::default() };
            let options =
                BackupOptions { reading: Reading::Changed, tags, ..fixture.options("b", None) };
            fixture.repository.backup(&disk.path, &options, &|_| ()).await.unwrap()
        };
        write(b'1');
        let first = Timestamp::now().after(since_write);
        backup(first).await;
        write(b'2');
        sh(&disk.path, "cp -p written was; echo new > written; touch -r was written; rm was");
        let before = crate::transfer::fixture::describe(&disk.path);

        let second = backup(first.after(until_next)).await;

        let restored = fixture.restore(&second).await.unwrap();
        let read = |name| fs::read_to_string(restored.path().join(name)).unwrap();
        assert_eq!(
            read("mapped"),
            if is_read { "2" } else { "1" },
            "{since_write:?} {until_next:?}"
        );
        assert_eq!(read("written"), "new\n");
        assert_eq!(crate::transfer::fixture::describe(&disk.path), before);
    }
}
