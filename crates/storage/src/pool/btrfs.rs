//! The ioctls of `linux/btrfs.h` that the pool needs, without any policy.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use libc::{_IO, _IOR, _IOW, _IOWR};
use rustix::fs::statfs;
use rustix::io::Errno;

const MAGIC: u32 = 0x94;
/// The inode number of each subvolume's root.
pub(crate) const ROOT_INODE: u64 = 256;
/// The id of the subvolume that `mkfs.btrfs` creates.
pub(crate) const TOP_LEVEL: u64 = 5;

/// The flags of a subvolume.
#[derive(Clone, Copy)]
pub(crate) enum Access {
    Writable = 0,
    ReadOnly = 2,
}

#[repr(C)]
struct VolArgs {
    fd: i64,
    name: [u8; 4088],
}

#[repr(C)]
struct VolArgsV2 {
    fd: i64,
    transid: u64,
    flags: u64,
    unused: [u64; 4],
    name: [u8; 4040],
}

#[repr(C)]
#[derive(Default)]
pub(crate) struct SubvolumeInfo {
    pub(crate) id: u64,
    name: [u64; 32],
    parent_id: u64,
    dirid: u64,
    /// The last committed transaction that wrote to the tree. Taking a snapshot does that too.
    pub(crate) generation: u64,
    flags: u64,
    pub(crate) uuid: [u8; 16],
    /// The subvolume of which this is a snapshot.
    pub(crate) parent_uuid: [u8; 16],
    received_uuid: [u8; 16],
    /// The last transaction that changed an inode. It misses what the log restored after a power cut.
    pub(crate) changed_in: u64,
    /// The transaction that created the subvolume.
    pub(crate) created_in: u64,
    rest: [u64; 18],
}

impl SubvolumeInfo {
    pub(crate) const fn is_read_only(&self) -> bool {
        self.flags & 1 != 0
    }
}

#[repr(C)]
#[derive(Clone, Copy, Default)]
struct BalanceFilter {
    profiles: u64,
    usage: u64,
    device: [u64; 3],
    addresses: [u64; 2],
    target: u64,
    flags: u64,
    limit: u64,
    rest: [u64; 7],
}

#[repr(C)]
struct Balance {
    flags: u64,
    state: u64,
    /// For data, metadata and system chunks.
    filters: [BalanceFilter; 3],
    rest: [u64; 75],
}

const _: () = assert!(size_of::<Balance>() == 1024);

#[repr(C)]
struct RootRefs {
    min_id: u64,
    refs: [[u64; 2]; 255],
    count: u8,
}

#[repr(C)]
struct Lookup {
    dirid: u64,
    id: u64,
    name: [u8; 256],
    path: [u8; 3824],
}

#[repr(C)]
struct DevInfo {
    id: u64,
    uuid: [u8; 16],
    allocated: u64,
    size: u64,
    unused: [u64; 379],
    path: [u8; 1024],
}

#[repr(C)]
struct FsInfo {
    devices: [u64; 2],
    uuid: [u8; 16],
    rest: [u64; 124],
}

#[repr(C)]
struct Search {
    tree: u64,
    objects: [u64; 2],
    offsets: [u64; 2],
    transactions: [u64; 2],
    kinds: [u32; 2],
    count: u32,
    unused: [u32; 9],
    found: [u8; 3992],
}

/// The position of an item in a tree.
#[derive(Clone, Copy, Hash, Default)]
pub(crate) struct Key {
    pub(crate) object: u64,
    pub(crate) kind: u8,
    pub(crate) offset: u64,
}

impl Key {
    fn next(self) -> Option<Self> {
        let (offset, carry) = self.offset.overflowing_add(1);
        let (kind, carry) = self.kind.overflowing_add(carry.into());
        Some(Self { object: self.object.checked_add(carry.into())?, kind, offset })
    }
}

/// A block device of a file system.
pub(crate) struct Device {
    pub(crate) path: PathBuf,
    /// Bytes that the file system may use.
    pub(crate) size: u64,
    /// Bytes that belong to neither a data chunk nor a metadata chunk.
    pub(crate) unallocated: u64,
}

/// A part of the device that holds either data or metadata.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Chunk {
    /// Its first byte on the device.
    pub(crate) offset: u64,
    pub(crate) length: u64,
    /// Its logical address, which identifies it.
    pub(crate) address: u64,
}

impl Chunk {
    pub(crate) const fn end(&self) -> u64 {
        self.offset + self.length
    }
}

/// A positive code is a success too: Debian's kernels return 1 with a subvolume's information.
fn call<T>(dir: &File, request: libc::Ioctl, argument: &mut T) -> io::Result<()> {
    code_of(dir, request, argument).map(drop)
}

fn code_of<T>(dir: &File, request: libc::Ioctl, argument: &mut T) -> io::Result<libc::c_int> {
    // SAFETY: each request in this file encodes the size of its argument, so the kernel accesses only
    // that memory. The arguments consist of integers, and hold no pointers.
    let code = unsafe { libc::ioctl(dir.as_raw_fd(), request, std::ptr::from_mut(argument)) };
    Ok(ioctl_result(code)?)
}

/// Interprets the return value of the `libc::ioctl` call that this thread has just made.
pub(crate) fn ioctl_result(code: libc::c_int) -> Result<libc::c_int, Errno> {
    if code == -1 {
        return Err(Errno::from_io_error(&io::Error::last_os_error()).unwrap_or(Errno::IO));
    }
    Ok(code)
}

fn padded<const N: usize>(name: &OsStr) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let used = bytes[..N - 1].get_mut(..name.len()).ok_or(Errno::NAMETOOLONG)?;
    used.copy_from_slice(name.as_bytes());
    Ok(bytes)
}

fn unpadded(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes.split(|&byte| byte == 0).next().unwrap_or_default()))
}

fn call_with_name(dir: &File, number: u32, name: &OsStr) -> io::Result<()> {
    call(dir, _IOW::<VolArgs>(MAGIC, number), &mut VolArgs { fd: 0, name: padded(name)? })
}

/// Whether the path is on btrfs.
#[must_use]
pub fn holds(path: &Path) -> bool {
    statfs(path).is_ok_and(|found| found.f_type == libc::BTRFS_SUPER_MAGIC)
}

/// Whether the path is the root of a subvolume. For the pool's folder, this means that the pool is open.
#[must_use]
pub fn is_subvolume(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| found.ino() == ROOT_INODE) && holds(path)
}

pub(crate) fn create(parent: &File, name: &OsStr) -> io::Result<()> {
    call_with_name(parent, 14, name)
}

pub(crate) fn destroy(parent: &File, name: &OsStr) -> io::Result<()> {
    call_with_name(parent, 15, name)
}

pub(crate) fn resize(root: &File, bytes: u64) -> io::Result<()> {
    let mut args = VolArgs { fd: 0, name: padded(OsStr::new(&bytes.to_string()))? };
    exclusive(root, _IOW::<VolArgs>(MAGIC, 3), &mut args)
}

/// Rewrites a chunk's content elsewhere, and frees the chunk.
pub(crate) fn relocate(root: &File, chunk: Chunk) -> io::Result<()> {
    const ALL_KINDS: u64 = 0b111;
    const BY_ADDRESS: u64 = 1 << 4;
    let addresses = [chunk.address, chunk.address + 1];
    balance(root, ALL_KINDS, BalanceFilter { addresses, flags: BY_ADDRESS, ..Default::default() })
}

/// As [`relocate`], for one data chunk that is less than `percent` full. There may be none.
pub(crate) fn relocate_sparse(root: &File, percent: u64) -> io::Result<()> {
    const DATA: u64 = 1;
    const BY_USAGE_AND_LIMIT: u64 = 1 << 1 | 1 << 5;
    let flags = BY_USAGE_AND_LIMIT;
    balance(root, DATA, BalanceFilter { usage: percent, limit: 1, flags, ..Default::default() })
}

fn balance(root: &File, kinds: u64, filter: BalanceFilter) -> io::Result<()> {
    let mut args = Balance { flags: kinds, state: 0, filters: [filter; 3], rest: [0; 75] };
    exclusive(root, _IOWR::<Balance>(MAGIC, 32), &mut args)
}

/// Ends a running or paused balance, if there is one, and waits for that.
pub(crate) fn cancel_balance(root: &File) -> io::Result<()> {
    const CANCEL: libc::c_ulong = 2;
    // SAFETY: the request takes its argument by value.
    let code = unsafe { libc::ioctl(root.as_raw_fd(), _IOW::<libc::c_int>(MAGIC, 33), CANCEL) };
    match ioctl_result(code) {
        Ok(_) | Err(Errno::NOTCONN) => Ok(()),
        Err(cause) => Err(cause.into()),
    }
}

fn exclusive<T>(root: &File, request: libc::Ioctl, argument: &mut T) -> io::Result<()> {
    match code_of(root, request, argument)? {
        0 => Ok(()),
        // Another resize or balance is running.
        _ => Err(Errno::BUSY.into()),
    }
}

/// Commits a transaction, so the snapshot is durable.
pub(crate) fn snapshot(
    source: &File,
    parent: &File,
    name: &OsStr,
    access: Access,
) -> io::Result<()> {
    let mut args = VolArgsV2 {
        fd: source.as_raw_fd().into(),
        transid: 0,
        flags: access as u64,
        unused: [0; 4],
        name: padded(name)?,
    };
    call(parent, _IOW::<VolArgsV2>(MAGIC, 23), &mut args)
}

pub(crate) fn make_writable(subvolume: &File) -> io::Result<()> {
    call(subvolume, _IOW::<u64>(MAGIC, 26), &mut (Access::Writable as u64))
}

/// Also commits.
pub(crate) fn make_read_only(subvolume: &File) -> io::Result<()> {
    call(subvolume, _IOW::<u64>(MAGIC, 26), &mut (Access::ReadOnly as u64))
}

/// Commits, and wakes the thread that frees the blocks of destroyed subvolumes.
pub(crate) fn sync(root: &File) -> io::Result<()> {
    call(root, _IO(MAGIC, 8), &mut ())
}

pub(crate) fn info(subvolume: &File) -> io::Result<SubvolumeInfo> {
    let mut info = SubvolumeInfo::default();
    call(subvolume, _IOR::<SubvolumeInfo>(MAGIC, 60), &mut info)?;
    Ok(info)
}

/// The relative path of a subvolume within this one. It is empty if the kernel cannot name it.
pub(crate) fn first_nested(subvolume: &File) -> io::Result<Option<PathBuf>> {
    let mut found = RootRefs { min_id: 0, refs: [[0; 2]; 255], count: 0 };
    // With more subvolumes than fit, the call fails but still fills the list.
    let listed = call(subvolume, _IOWR::<RootRefs>(MAGIC, 61), &mut found);
    if found.count == 0 {
        return listed.map(|()| None);
    }
    let [id, dirid] = found.refs[0];
    let mut lookup = Lookup { dirid, id, name: [0; 256], path: [0; 3824] };
    let named = call(subvolume, _IOWR::<Lookup>(MAGIC, 62), &mut lookup);
    Ok(Some(
        named.map(|()| unpadded(&lookup.path).join(unpadded(&lookup.name))).unwrap_or_default(),
    ))
}

/// Visits some items of a tree, starting at `from`, and returns where to continue. Skips the blocks that
/// were written before the transaction `since`.
pub(crate) fn search(
    dir: &File,
    tree: u64,
    from: Key,
    since: u64,
    mut visit: impl FnMut(Key, &[u8]),
) -> io::Result<Option<Key>> {
    let mut search = Search {
        tree,
        objects: [from.object, u64::MAX],
        offsets: [from.offset, u64::MAX],
        transactions: [since, u64::MAX],
        kinds: [from.kind.into(), u8::MAX.into()],
        count: u32::MAX,
        unused: [0; 9],
        found: [0; 3992],
    };
    call(dir, _IOWR::<Search>(MAGIC, 17), &mut search)?;
    let mut rest = &search.found[..];
    let mut last = None;
    for _ in 0..search.count {
        let (key, data) = take_item(&mut rest).ok_or(Errno::BADMSG)?;
        visit(key, data);
        last = Some(key);
    }
    Ok(last.and_then(Key::next))
}

fn take_item<'a>(rest: &mut &'a [u8]) -> Option<(Key, &'a [u8])> {
    let header = rest.split_off(..32)?;
    let key = Key {
        object: u64::from_ne_bytes(bytes_at(header, 8)?),
        offset: u64::from_ne_bytes(bytes_at(header, 16)?),
        kind: u32::from_ne_bytes(bytes_at(header, 24)?).try_into().ok()?,
    };
    let length = usize::try_from(u32::from_ne_bytes(bytes_at(header, 28)?)).ok()?;
    Some((key, rest.split_off(..length)?))
}

pub(crate) fn bytes_at<const N: usize>(bytes: &[u8], start: usize) -> Option<[u8; N]> {
    bytes.get(start..)?.first_chunk().copied()
}

/// True while the blocks of a destroyed subvolume have not all been freed.
pub(crate) fn is_cleaning(root: &File) -> io::Result<bool> {
    const ROOT_TREE: u64 = 1;
    const ORPHANS: u64 = u64::MAX - 4;
    let mut has_orphan = false;
    let from = Key { object: ORPHANS, ..Key::default() };
    search(root, ROOT_TREE, from, 0, |key, _| has_orphan |= key.object == ORPHANS)?;
    Ok(has_orphan)
}

pub(crate) fn first_device(root: &File) -> io::Result<Device> {
    let mut info =
        DevInfo { id: 1, uuid: [0; 16], allocated: 0, size: 0, unused: [0; 379], path: [0; 1024] };
    call(root, _IOWR::<DevInfo>(MAGIC, 30), &mut info)?;
    Ok(Device {
        path: unpadded(&info.path).to_owned(),
        size: info.size,
        unallocated: info.size.saturating_sub(info.allocated),
    })
}

/// The chunks on the first device.
pub(crate) fn chunks(root: &File) -> io::Result<Vec<Chunk>> {
    const DEVICE_TREE: u64 = 4;
    const DEVICE_EXTENT: u8 = 204;
    let mut all = Vec::new();
    let mut next = Some(Key { object: 1, kind: DEVICE_EXTENT, offset: 0 });
    while let Some(from) = next {
        next = search(root, DEVICE_TREE, from, 0, |key, data| {
            let number = |start| bytes_at(data, start).map(u64::from_le_bytes);
            if key.object == 1
                && key.kind == DEVICE_EXTENT
                && let Some((address, length)) = number(16).zip(number(24))
            {
                all.push(Chunk { offset: key.offset, length, address });
            }
        })?;
    }
    Ok(all)
}

/// Bytes of accepted writes that `statfs` still counts as free, for up to 30 s.
pub(crate) fn pending_bytes(root: &File) -> io::Result<u64> {
    let may_use = data_counter(root, "bytes_may_use")?;
    Ok(may_use.saturating_add(data_counter(root, "bytes_reserved")?))
}

/// True while a chunk is read-only, as during its removal. `statfs` then counts all of it as used.
pub(crate) fn is_removing_chunk(root: &File) -> io::Result<bool> {
    // The counter always includes the superblocks, with 64 KiB each.
    Ok(data_counter(root, "bytes_readonly")? > 1 << 20)
}

/// True if the metadata chunks are so full that btrfs will soon want another one.
pub(crate) fn is_metadata_tight(root: &File) -> io::Result<bool> {
    let taken = counter(root, "metadata/bytes_used")? + counter(root, "global_rsv_size")?;
    Ok(taken >= counter(root, "metadata/total_bytes")? / 5 * 4)
}

fn data_counter(root: &File, name: &str) -> io::Result<u64> {
    counter(root, &format!("data/{name}"))
}

fn counter(root: &File, name: &str) -> io::Result<u64> {
    let mut info = FsInfo { devices: [0; 2], uuid: [0; 16], rest: [0; 124] };
    call(root, _IOR::<FsInfo>(MAGIC, 31), &mut info)?;
    let hex = format!("{:032x}", u128::from_be_bytes(info.uuid));
    let uuid = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-");
    let number = fs::read_to_string(format!("/sys/fs/btrfs/{uuid}/allocation/{name}"))?;
    number.trim().parse().map_err(io::Error::other)
}
