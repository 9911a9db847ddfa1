use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;

use super::*;
use crate::free_space::FreeSpace;

/// The root directory of a container, next to a file of the host that the container must not reach.
struct World {
    dir: tempfile::TempDir,
}

impl World {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("root")).unwrap();
        fs::write(dir.path().join("secret"), "of the host").unwrap();
        Self { dir }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.dir.path().join("root").join(path)
    }

    fn top(&self) -> Top {
        Top(fs::File::open(self.path("")).unwrap().into())
    }

    fn pack(&self, path: &str) -> Vec<u8> {
        let (stat, file) = CopyPath::read(path).look(&self.top()).unwrap();
        let mut tar = Vec::new();
        let mut packer = Packer::new(&mut tar);
        packer.tree(file, stat.name.as_bytes()).unwrap();
        packer.finish().unwrap();
        tar
    }

    fn unpack(&self, to: &str, keep_kinds: bool, tar: &[u8]) -> io::Result<()> {
        Unpacker { top: &self.top(), to: to.into(), owner: None, keep_kinds, disks: Vec::new() }
            .unpack(tar)
    }
}

fn names(tar: &[u8]) -> Vec<String> {
    let mut tar = tar::Archive::new(tar);
    let entries = tar.entries().unwrap().map(Result::unwrap);
    entries.map(|entry| String::from_utf8(entry.path_bytes().into()).unwrap()).collect()
}

#[test]
fn names_in_a_tar_begin_with_the_last_part_of_the_path() {
    let world = World::new();
    fs::create_dir(world.path("etc")).unwrap();
    fs::write(world.path("etc/hosts"), "").unwrap();
    symlink("/etc", world.path("link")).unwrap();

    for (path, expected) in [
        ("/etc", &["etc/", "etc/hosts"][..]),
        ("etc/", &["etc/", "etc/hosts"]),
        ("/etc/.", &["./", "./hosts"]),
        ("/x/../etc/hosts", &["hosts"]),
        ("/link", &["link"]),
        ("/link/", &["link/", "link/hosts"]),
        ("/", &["/", "/etc/", "/etc/hosts", "/link"]),
    ] {
        assert_eq!(names(&world.pack(path)), expected, "{path}");
    }
    let (link, _) = CopyPath::read("/link").look(&world.top()).unwrap();
    assert_eq!((link.name.as_str(), link.link_target.as_str()), ("link", "/etc"));
}

#[test]
#[ignore = "needs root"]
fn everything_that_makes_a_file_survives_both_ways() {
    let world = World::new();
    let long = format!("from/{}", "n".repeat(150));
    fs::create_dir(world.path("from")).unwrap();
    fs::write(world.path(&long), "text").unwrap();
    chown(world.path(&long), Some(33), Some(3_000_000)).unwrap();
    fs::set_permissions(world.path(&long), fs::Permissions::from_mode(0o4751)).unwrap();
    fs::hard_link(world.path(&long), world.path("from/twin")).unwrap();
    symlink("x".repeat(150), world.path("from/link")).unwrap();
    fs::create_dir(world.path("to")).unwrap();

    let tar = world.pack("/from");
    world.unpack("/to", true, &tar).unwrap();
    world.unpack("/to", true, &tar).unwrap();

    let file = world.path("to").join(&long).metadata().unwrap();
    assert_eq!((file.uid(), file.gid(), file.mode() & 0o7777), (33, 3_000_000, 0o4751));
    assert_eq!(fs::read(world.path("to").join(&long)).unwrap(), b"text");
    assert_eq!(world.path("to/from/twin").metadata().unwrap().ino(), file.ino());
    assert_eq!(fs::read_link(world.path("to/from/link")).unwrap(), PathBuf::from("x".repeat(150)));
    let times = ["from", "to/from"].map(|path| world.path(path).metadata().unwrap().mtime());
    assert_eq!(times[0], times[1]);
}

#[test]
#[ignore = "needs root"]
fn no_link_leads_out_of_the_container() {
    let world = World::new();
    symlink("../secret", world.path("file")).unwrap();
    symlink("/..", world.path("up")).unwrap();
    symlink("/proc/self/root", world.path("magic")).unwrap();

    for path in ["/file/", "/up/secret", "/magic/etc", "/../secret"] {
        let found = CopyPath::read(path).look(&world.top());
        assert_eq!(found.unwrap_err().kind(), io::ErrorKind::NotFound, "{path}");
    }

    // A tar that makes a link and writes through it.
    let mut tar = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Symlink);
    header.set_mode(0o777);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(0);
    tar.append_link(&mut header.clone(), "out", "../..").unwrap();
    header.set_entry_type(tar::EntryType::Fifo);
    tar.append_data(&mut header.clone(), "pipe", io::empty()).unwrap();
    header.set_entry_type(tar::EntryType::Regular);
    header.set_size(3);
    tar.append_data(&mut header, "out/secret", &b"new"[..]).unwrap();
    world.unpack("/", false, &tar.into_inner().unwrap()).unwrap();

    assert_eq!(fs::read_to_string(world.dir.path().join("secret")).unwrap(), "of the host");
    assert_eq!(fs::read_to_string(world.path("secret")).unwrap(), "new");
    assert!(world.path("pipe").metadata().unwrap().file_type().is_fifo());
}

#[test]
fn a_directory_is_replaced_by_a_file_only_if_that_is_allowed() {
    let world = World::new();
    fs::create_dir_all(world.path("a/name/below")).unwrap();
    fs::write(world.path("name"), "file").unwrap();
    let tar = world.pack("/name");

    let refused = world.unpack("/a", true, &tar).unwrap_err();
    assert!(refused.to_string().contains("cannot overwrite directory"), "{refused}");
    assert!(world.path("a/name/below").exists());
    world.unpack("/a", false, &tar).unwrap();

    assert_eq!(fs::read_to_string(world.path("a/name")).unwrap(), "file");
}

#[test]
fn a_tar_that_breaks_off_leaves_no_part_of_a_file() {
    let world = World::new();
    fs::create_dir(world.path("to")).unwrap();
    fs::write(world.path("file"), [7; 100_000]).unwrap();
    let tar = world.pack("/file");

    let broken = world.unpack("/to", false, &tar[..50_000]).unwrap_err();

    assert_eq!(broken.kind(), io::ErrorKind::UnexpectedEof);
    assert!(!world.path("to/file").exists());
}

#[test]
fn a_tar_cannot_fill_the_memory_with_names() {
    let world = World::new();
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::GNULongName);
    header.set_size(1 << 40);
    header.set_cksum();
    let endless = io::Read::chain(header.as_bytes().as_slice(), io::repeat(b'a'));
    let unpacker = Unpacker {
        top: &world.top(),
        to: "/".into(),
        owner: None,
        keep_kinds: false,
        disks: Vec::new(),
    };

    let refused = unpacker.unpack(endless).unwrap_err();

    assert!(refused.to_string().contains("too long"), "{refused}");
}

#[test]
fn copy_stops_at_the_reserve_and_leaves_no_part() {
    let world = World::new();
    let mut header = tar::Header::new_gnu();
    header.set_path("large").unwrap();
    header.set_size(512 << 20);
    header.set_cksum();
    let tar = io::Read::chain(header.as_bytes().as_slice(), io::repeat(1));
    let free = FreeSpace::of(world.dir.path(), 0).space().unwrap().free;
    let disks = vec![FreeSpace::of(world.dir.path(), free.saturating_sub(16 << 20))];
    let unpacker =
        Unpacker { top: &world.top(), to: "/".into(), owner: None, keep_kinds: false, disks };

    let refused = unpacker.unpack(tar).unwrap_err();

    assert_eq!(refused.kind(), io::ErrorKind::StorageFull, "{refused}");
    assert!(!world.path("large").exists());
}

#[test]
#[ignore = "needs root"]
fn copy_to_another_disk_ignores_the_reserve() {
    let world = World::new();
    let mut tar = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(0);
    header.set_mode(0o644);
    header.set_mtime(0);
    tar.append_data(&mut header, "small", io::empty()).unwrap();
    let disks = vec![FreeSpace::of(std::path::Path::new("/dev"), u64::MAX)];
    let top = &world.top();
    let owner = Some((0, 0));
    let unpacker = Unpacker { top, to: "/".into(), owner, keep_kinds: false, disks };

    unpacker.unpack(tar.into_inner().unwrap().as_slice()).unwrap();

    assert!(world.path("small").exists());
}

#[test]
fn names_of_hard_links_take_limited_memory() {
    let world = World::new();
    fs::create_dir(world.path("dir")).unwrap();
    fs::write(world.path("dir/a"), "text").unwrap();
    fs::hard_link(world.path("dir/a"), world.path("dir/b")).unwrap();
    let sizes = |left| {
        let (_, dir) = CopyPath::read("/dir").look(&world.top()).unwrap();
        let mut tar = Vec::new();
        let mut packer = Packer::new(&mut tar);
        packer.left = left;
        packer.tree(dir, b"dir").unwrap();
        packer.finish().unwrap();
        let mut tar = tar::Archive::new(&tar[..]);
        tar.entries().unwrap().map(|entry| entry.unwrap().size()).collect::<Vec<_>>()
    };

    assert_eq!(sizes(1000), [0, 4, 0]);
    assert_eq!(sizes(10), [0, 4, 4], "a whole file under each name");
}

#[test]
fn layer_has_only_the_changes_and_unpacks_to_whiteouts() {
    let world = World::new();
    for (dir, files) in [
        ("before", &["etc/same", "etc/gone", "etc/old.sock", "usr/untouched", "was/file"][..]),
        ("written", &["etc/new", "etc/hosts", "was", "new/.wh.odd"]),
        ("after", &["etc/same", "etc/new", "etc/hosts", "usr/other", "was", "new/.wh.odd"]),
    ] {
        for path in files.iter().map(|file| world.path(dir).join(file)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
    }
    for dir in ["written", "after"] {
        for socket in ["etc/old.sock", "etc/new.sock", "new/new.sock"] {
            UnixListener::bind(world.path(dir).join(socket)).unwrap();
        }
    }
    let open = |dir: &str| OwnedFd::from(fs::File::open(world.path(dir)).unwrap());
    let top = layer::Level::new(Some(open("before")), Some(open("written")), open("after"));
    let mut tar = Vec::new();
    let mut packer = Packer::new(&mut tar);

    layer::pack(&mut packer, top).unwrap();
    packer.finish().unwrap();

    // `usr` differs, but is never read: the container has not written to it.
    assert_eq!(names(&tar), ["etc/", "etc/.wh.gone", "etc/new", "etc/.wh.old.sock", "new/", "was"]);
    let top = &world.top();
    let disks = Vec::new();
    let unpacker = Unpacker { top, to: "/new".into(), owner: None, keep_kinds: false, disks };
    unpacker.unpack_layer(tar.as_slice()).unwrap();
    let whiteout = fs::symlink_metadata(world.path("new/etc/gone")).unwrap();
    assert!(whiteout.file_type().is_char_device() && whiteout.rdev() == 0);
}
