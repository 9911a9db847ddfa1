//! The resolver's log on standard error. The daemon opens the file, and this module limits its
//! size.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::time::SystemTime;

use crate::error::NetError;

/// Size in bytes at which the log is truncated.
const MAX_LOG_BYTES: u64 = 256 << 10;

/// Writes one line. Errors are ignored, because there is no other place to report them.
pub(super) fn log(text: &str) {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let mut error = io::stderr().lock();
    if let Ok(file) = error.as_fd().try_clone_to_owned().map(File::from)
        && file.metadata().is_ok_and(|file| file.is_file() && file.len() >= MAX_LOG_BYTES)
    {
        let _ = file.set_len(0);
    }
    let _ = writeln!(error, "{}.{:03} {text}", now.as_secs(), now.subsec_millis());
}

/// An error with its cause.
pub(super) fn describe(error: &NetError) -> String {
    let cause = std::error::Error::source(error).map(|cause| format!(": {cause}"));
    format!("{error}{}", cause.unwrap_or_default())
}
