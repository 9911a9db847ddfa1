//! The allocator.
//!
//! The state consists of many small objects that one thread allocates and another frees. glibc's
//! allocator is slow at that, so the program uses mimalloc.

use std::convert::Infallible;
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Interval at which free memory is returned to the kernel.
const PURGE_INTERVAL: Duration = Duration::from_secs(5);

/// Returns free memory to the kernel. mimalloc itself only does that while threads allocate much, so an
/// idle daemon would keep what its last burst needed.
pub(super) async fn purge_periodically() -> Infallible {
    loop {
        tokio::time::sleep(PURGE_INTERVAL).await;
        mimalloc::collect(true);
    }
}
