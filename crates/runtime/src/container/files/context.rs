//! Unpacks the context of a build into a folder of the node.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::PathBuf;

use futures::future::BoxFuture;
use tokio::io::AsyncRead;

use super::{PADDING, Top, Unpacker, decompress, stream};
use crate::{Error, Runtime};

impl Runtime {
    /// Unpacks a tar, which may be compressed, into the new folder `dir`. All files belong to root. Links in
    /// the tar never lead out of `dir`.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] for an invalid tar, a sender that is silent for a minute, or a full disk. Unpacked files
    /// may remain.
    pub fn unpack_context<'a>(
        &self,
        tar: &'a mut (dyn AsyncRead + Send + Unpin),
        dir: PathBuf,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let disks = vec![self.options.free_space(&dir)];
        let unpack = move |pieces| {
            fs::create_dir(&dir)?;
            let top = &Top(File::open(&dir)?.into());
            let mut tar = decompress::plain(BufReader::new(pieces))?;
            Unpacker { top, to: "/".into(), owner: Some((0, 0)), keep_kinds: false, disks }
                .unpack(&mut tar)?;
            io::copy(&mut tar.take(PADDING), &mut io::sink()).map(drop)
        };
        Box::pin(stream::read(tar, |it| unpack(it).map_err(Error::io("unpack the build context"))))
    }
}
