//! Streams tar archives to and from the node in chunks.

use std::io;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::ClientError;

/// Maximum size of a message in bytes.
pub(crate) const CHUNK: usize = 256 << 10;
/// How long a message waits for more bytes.
const LINGER: Duration = Duration::from_millis(10);
/// Largest frame of HTTP/2 on a socket of the node. With the default of 16 KiB, a message needs several.
pub const MAX_FRAME_BYTES: u32 = 64 << 10;
/// Maximum number of messages that wait for the daemon.
const IN_FLIGHT: usize = 8;

/// A streamed tar archive. It is incomplete after an error.
pub type Tar = BoxStream<'static, Result<Vec<u8>, ClientError>>;

/// The bytes of an answer.
pub(crate) fn download<M: Send + 'static>(
    answer: Streaming<M>,
    target: &str,
    chunk: fn(M) -> Vec<u8>,
) -> Tar {
    let target = target.to_owned();
    let piece = move |message: Result<M, Status>| {
        message.map(chunk).map_err(|status| ClientError::of_read(&target, status))
    };
    answer.map(piece).boxed()
}

/// Sends `first` and then the source in chunks to a call, and returns its answer. The outer error is
/// that of the source.
pub(crate) async fn upload<M, T, F>(
    source: impl AsyncRead + Unpin,
    first: M,
    chunk: impl Fn(Vec<u8>) -> M,
    call: impl FnOnce(ReceiverStream<M>) -> F,
) -> io::Result<Result<T, Status>>
where
    F: Future<Output = Result<T, Status>>,
{
    let (sender, receiver) = mpsc::channel(IN_FLIGHT);
    let mut call = std::pin::pin!(call(ReceiverStream::new(receiver)));
    tokio::select! {
        // Return an early refusal at once: reading the rest of the source could block forever.
        answer = &mut call => Ok(answer),
        sent = send(source, first, chunk, sender) => {
            sent?;
            Ok(call.await)
        }
    }
}

/// Stops without an error if the daemon has closed the stream.
async fn send<M>(
    mut source: impl AsyncRead + Unpin,
    first: M,
    chunk: impl Fn(Vec<u8>) -> M,
    sender: mpsc::Sender<M>,
) -> io::Result<()> {
    let mut message = first;
    while sender.send(message).await.is_ok() {
        let bytes = next_chunk(&mut source).await?;
        if bytes.is_empty() {
            break;
        }
        message = chunk(bytes);
    }
    Ok(())
}

/// Empty at the end. Joins small reads, because each message wakes a thread of the daemon.
async fn next_chunk(source: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(CHUNK);
    if source.read_buf(&mut bytes).await? > 0 {
        let fill = async {
            while bytes.len() < CHUNK && source.read_buf(&mut bytes).await? > 0 {}
            io::Result::Ok(())
        };
        timeout(LINGER, fill).await.unwrap_or(Ok(()))?;
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn small_reads_are_joined_and_a_silent_source_holds_nothing_back() {
        let (mut writer, silent) = tokio::io::duplex(8);
        let mut source = b"ab".chain(&b"cd"[..]).chain(silent);

        assert_eq!(next_chunk(&mut source).await.unwrap(), b"abcd");
        writer.write_all(b"e").await.unwrap();
        drop(writer);
        assert_eq!(next_chunk(&mut source).await.unwrap(), b"e");
        assert_eq!(next_chunk(&mut source).await.unwrap(), b"");
    }
}
