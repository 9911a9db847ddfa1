//! Returns memory to the kernel when it is freed.

/// Size in bytes from which an allocation has pages of its own: glibc's value at the start.
const OWN_PAGES: libc::c_int = 128 << 10;
/// Free bytes that each heap may keep at its end. With glibc's 128 KiB, a stream of buffers that pass
/// between threads returns its pages and faults them in again all the time.
const SPARE: libc::c_int = 1 << 20;

/// Keeps glibc from raising that size to 32 MiB, as it does after large allocations. Each thread would
/// then keep tens of MiB that the messages of a hostile worker needed once.
pub(super) fn return_early() {
    // SAFETY: `mallopt` takes its own lock and changes one setting of the allocator.
    unsafe { libc::mallopt(libc::M_MMAP_THRESHOLD, OWN_PAGES) };
    // SAFETY: As above.
    unsafe { libc::mallopt(libc::M_TRIM_THRESHOLD, SPARE) };
}
