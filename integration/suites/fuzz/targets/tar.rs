//! An archive of `image load`.

#![no_main]

use std::sync::LazyLock;

use tokio::runtime::Runtime;

static TOKIO: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    // With a wrong checksum, no changed header would get past the first check.
    let mut archive = data.to_vec();
    for block in archive.chunks_exact_mut(512).filter(|it| it[257..].starts_with(b"ustar")) {
        let mut header = tar::Header::from_byte_slice(block).clone();
        header.set_cksum();
        block.copy_from_slice(header.as_bytes());
    }
    TOKIO.block_on(swarm_runtime::fuzz_archive(&archive));
});
