use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use futures::future::BoxFuture;
use rustix::mm::{MapFlags, ProtFlags, mmap};
use swarm_storage::transfer::{
    Baseline, Destination, Error, Folder, Mirror, Pass, Progress, Writers,
};
use swarm_types::fault::{CopyFault, Output};
use testkit::eventually;
use tokio::io::DuplexStream;

use crate::transfer::fixture::{
    Container, Disk, Folders, child_argument, child_process, freezers, set_attribute, sh,
};

const NO_WRITERS: &Writers = &Writers(Vec::new());

/// Name, initial files, and a change. All files have equal size and mtime before and after it.
const CHANGES: [(&str, &str, &str); 15] = [
    ("rewrite", "echo 1 > a", "echo 2 > a"),
    ("zeros", "yes | head -c 64K > a", "head -c 64K /dev/zero > a"),
    ("split-holes", "truncate -s 64K a; ln a b", "rm b; truncate -s 64K b; echo 2 1<> b"),
    ("holes", "yes | head -c 64K > a", "truncate -s 0 a; truncate -s 64K a"),
    ("delete", "mkdir d; echo 1 > d/a; echo 2 > b", "rm -r d b"),
    ("swap-files", "echo 1 > a; echo 2 > b", "mv a t; mv b a; mv t b"),
    ("swap-folders", "mkdir -p a/d b/d; echo 1 > a/d/f; echo 2 > b/d/f", "mv a t; mv b a; mv t b"),
    ("swap-write", "mkdir a b; echo 1 > a/f; echo 2 > b/f", "mv a t; mv b a; mv t b; :>a/n; :>b/n"),
    ("split", "echo 1 > a; ln a b", "rm b; echo 2 > b"),
    ("split-equal", "echo 1 > a; ln a b", "rm b; cp a b; chmod 600 b"),
    ("split-folder", "mkdir d; echo 1 > a; ln a d/b", "mv d e; mkdir d; echo 2 > d/b"),
    ("join", "echo 1 > a; echo 2 > b", "ln -f a b"),
    ("rewrite-link", "echo 1 > a; ln a b", "echo 2 > a"),
    ("file-folder", "echo 1 > a; mkdir b; :>b/f", "rm -r a b; mkdir a; :>a/f; echo 2 > b"),
    ("link-folder", "mkdir d; echo 1 > d/f; ln -s d a", "rm a; mkdir a; echo 2 > a/f"),
];

/// Runs a script, and restores the mtime of the files that it has written.
fn change(source: &Path, name: &str, script: &str) {
    let reset = "find . -type f -newermt @1000000001 -exec touch -d @1000000000 {} +";
    sh(source, &format!("mkdir -p {name}; cd {name}; {script}; {reset}"));
}

#[tokio::test]
#[ignore = "needs root"]
async fn mirror_keeps_all_attributes() {
    for baseline in [Baseline::Empty, Baseline::Unknown] {
        let folders = Folders::new();
        folders.fill();

        folders.mirror(baseline.clone()).finish(NO_WRITERS).await.unwrap();
        folders.assert_equal();

        folders.mirror(Baseline::Unknown).finish(NO_WRITERS).await.unwrap();
        folders.assert_equal();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn mirror_copies_changes_that_keep_size_and_mtime() {
    let cases = ["finish", "precopy", "unknown"].into_iter();
    for (case, is_local) in cases.flat_map(|case| [(case, true), (case, false)]) {
        let folders = Folders::new();
        // Only rsync writes to a destination that hides its folder, as on another node.
        let remote = || Hooked(Folder(folders.target.clone()), |_| Ok(()));
        let new_mirror = |baseline| {
            if is_local { folders.mirror(baseline) } else { folders.mirror_to(remote(), baseline) }
        };
        CHANGES.iter().for_each(|(name, initial, _)| change(&folders.source, name, initial));
        let mut mirror = new_mirror(Baseline::Empty);
        mirror.precopy(NO_WRITERS).await.unwrap();
        if case == "unknown" {
            mirror = new_mirror(Baseline::Unknown);
        }

        CHANGES.iter().for_each(|(name, _, script)| change(&folders.source, name, script));
        if case != "finish" {
            mirror.precopy(NO_WRITERS).await.unwrap();
        }
        mirror.finish(NO_WRITERS).await.unwrap();

        println!("case {case}, local: {is_local}");
        folders.assert_equal();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn finish_reads_only_changed_files_and_updates_in_place() {
    let folders = Folders::new();
    let progress = Progress::default();
    sh(&folders.source, "mkdir d; head -c 4M /dev/urandom > d/cold; head -c 1M d/cold > d/hot");
    let target = Box::new(Folder(folders.target.clone()));
    let mirror =
        Mirror::new(folders.source.clone(), target, Baseline::Empty, None, progress.clone());
    let mut mirror = mirror.with_ctime_margin(Duration::ZERO);
    mirror.precopy(NO_WRITERS).await.unwrap();
    assert_eq!(progress.bytes(), 5 << 20);
    mirror.precopy(NO_WRITERS).await.unwrap();
    let before = progress.bytes();
    let hot = fs::File::open(folders.target.join("d/hot")).unwrap();

    sh(&folders.source, "echo page 1<> d/hot; : > d/new");
    tokio::spawn(async move { mirror.finish(NO_WRITERS).await }).await.unwrap().unwrap();

    folders.assert_equal();
    assert_eq!(progress.bytes() - before, 1 << 20);
    assert_eq!(hot.metadata().unwrap().nlink(), 1);
}

/// Maps a file, and writes each byte of the standard input to its start.
fn write_through_mapping(path: &str) {
    let file = fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
    let access = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: the kernel chooses an unused address.
    let page = unsafe { mmap(std::ptr::null_mut(), 1, access, MapFlags::SHARED, file, 0) }.unwrap();
    for byte in std::io::stdin().lock().bytes() {
        // SAFETY: the page stays mapped, and the file is not empty.
        unsafe { page.cast::<u8>().write_volatile(byte.unwrap()) };
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn finish_copies_second_mmap_write_of_exited_writer() {
    if let Some(path) = child_argument() {
        return write_through_mapping(&path);
    }
    // On tmpfs, even a write after a sync leaves the ctime unchanged.
    let disk = Disk::tmpfs("size=4M");
    let folders = Folders::below(&disk.path);
    let file = folders.source.join("db");
    fs::write(&file, "0").unwrap();
    let test = "transfer::mirror::finish_copies_second_mmap_write_of_exited_writer";
    let mut command = child_process(test, file.to_str().unwrap());
    let mut writer = Container::start(freezers()[0], &mut command);
    let mut input = writer.child.stdin.take().unwrap();
    input.write_all(b"1").unwrap();
    eventually("the file has the first content", || fs::read(&file).unwrap() == b"1").await;
    let mut mirror = folders.mirror(Baseline::Empty);
    mirror.precopy(&writer.writers()).await.unwrap();

    input.write_all(b"2").unwrap();
    drop(input);
    writer.child.wait().unwrap();
    mirror.finish(&writer.writers()).await.unwrap();

    assert_eq!(fs::read(folders.target.join("db")).unwrap(), b"2");
}

/// Calls a function before each pass.
struct Hooked<F>(Folder, F);

impl<F: Fn(Pass) -> Result<(), Error> + Send + Sync> Destination for Hooked<F> {
    fn receive(&self, pass: Pass, stream: DuplexStream) -> BoxFuture<'_, Result<(), Error>> {
        assert_eq!(Pass::from_number(pass.number()), Some(pass));
        Box::pin(async move {
            (self.1)(pass)?;
            self.0.receive(pass, stream).await
        })
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn precopy_of_folder_swapped_for_link_leaks_nothing() {
    let folders = Folders::new();
    sh(
        folders.root.path(),
        "mkdir host source/d; echo SECRET > host/f; :>source/d/f; :>source/gone",
    );
    let root = folders.root.path().to_owned();
    let swap = move |pass| {
        if pass == Pass::Unlink {
            sh(&root, r#"rm -rf source/d source/gone; ln -s "$PWD/host" source/d"#);
        }
        Ok(())
    };
    let mut mirror =
        folders.mirror_to(Hooked(Folder(folders.target.clone()), swap), Baseline::Unknown);

    mirror.precopy(NO_WRITERS).await.unwrap();

    sh(&folders.target, "! grep -r SECRET .");
    mirror.finish(NO_WRITERS).await.unwrap();
    folders.assert_equal();
}

#[tokio::test]
#[ignore = "needs root"]
async fn mirror_failure_names_its_cause() {
    let folders = Folders::new();
    let small = Disk::tmpfs("size=64K");
    sh(&folders.source, "head -c 2M /dev/urandom > big");
    let refusing = Hooked(Folder(folders.target.clone()), |_| {
        Err(Error::Fault(CopyFault::PeerFailed { cause: None, output: Output("refused".into()) }))
    });
    let cases = [
        (folders.mirror_to(refusing, Baseline::Empty), "refused"),
        (folders.mirror_to(Folder(small.path.clone()), Baseline::Empty), "No space left"),
        (folders.mirror_to(Folder("/missing".into()), Baseline::Unknown), "/missing"),
    ];

    for (mut mirror, cause) in cases {
        let error = mirror.precopy(NO_WRITERS).await.unwrap_err().to_string();

        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn mirror_of_trusted_attribute_is_refused() {
    let folders = Folders::new();
    sh(&folders.source, "mkdir layer");
    set_attribute(&folders.source, "layer", "trusted.overlay.opaque", b"y");

    let error = folders.mirror(Baseline::Empty).precopy(NO_WRITERS).await.unwrap_err();

    assert!(error.to_string().contains(r#"trusted.overlay.opaque of "./layer""#), "{error}");
}
