//! Sends a context by fsutil's protocol.
//!
//! The client lists the entries. The builder compares them with its copy from an earlier build, and asks for
//! the files that differ, by their positions in the listing. So it can read no file that was not listed.

use std::io::Read;

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use prost::Message;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;

use crate::context::{Selection, Unreadable};
use crate::grpc::{self, Scope};
use crate::messages::Stat;
use crate::{Context, Packet};

const CHUNK_BYTES: usize = 128 << 10;
/// Batches that wait for a slow connection.
const BACKLOG: usize = 4;

/// Returns the packets for the builder. `incoming` has those from the builder.
pub(crate) async fn start(
    context: Context,
    selection: Selection,
    incoming: Body,
    scope: &Scope,
) -> BoxStream<'static, Packet> {
    let fail = |text: String| stream::iter([Packet::error(text)]).boxed();
    let listed = context.clone();
    let entries = match spawn_blocking(move || listed.list(selection)).await {
        Ok(Ok(entries)) => entries,
        Ok(Err(error)) => return fail(error.to_string()),
        Err(error) => return fail(error.to_string()),
    };
    let listing = entries.clone().into_iter().map(Some).chain([None]);
    let listing = listing.map(|stat| Packet { kind: Packet::STAT, stat, ..Packet::default() });

    // There is room for all requests, because HTTP/2 closes a connection with too many unread small frames.
    let (requests, requested) = mpsc::channel(entries.len() + 1);
    scope.spawn(Box::pin(async move {
        let mut messages = grpc::messages(incoming);
        while let Ok(Some(message)) = messages.try_next().await {
            let Ok(packet) = Packet::decode(message) else { return };
            if requests.send((packet.kind, packet.id)).await.is_err() {
                return;
            }
        }
    }));
    let (batches, answers) = mpsc::channel(BACKLOG);
    let sender = Sender { context, entries, batches, batch: Vec::new(), batch_bytes: 0 };
    // The thread ends when either channel closes.
    spawn_blocking(move || sender.run(requested));
    let answers = ReceiverStream::new(answers).flat_map(stream::iter);
    stream::select(stream::iter(listing), answers).boxed()
}

/// Reads the requested files on a blocking thread.
struct Sender {
    context: Context,
    entries: Vec<Stat>,
    batches: mpsc::Sender<Vec<Packet>>,
    /// Small files share a frame.
    batch: Vec<Packet>,
    batch_bytes: usize,
}

impl Sender {
    fn run(mut self, mut requests: mpsc::Receiver<(i32, u32)>) {
        let last = loop {
            let Some((kind, id)) = requests.blocking_recv() else { return };
            match kind {
                Packet::REQUEST => {}
                Packet::FINISH => break Packet { kind, ..Packet::default() },
                _ => return,
            }
            if let Err(text) = self.send_file(id) {
                break Packet::error(text);
            }
            if requests.is_empty() {
                self.flush();
            }
        };
        self.batch.push(last);
        self.flush();
    }

    /// fsutil's own sender turns an unreadable file into an empty one. Here it fails the build.
    fn send_file(&mut self, id: u32) -> Result<(), String> {
        let entry = self.entries.get(id as usize).filter(|it| it.kind() == 0);
        let entry = entry.ok_or_else(|| format!("the build context has no file number {id}"))?;
        let path = entry.path.clone();
        let unreadable = |source| Unreadable::new(&path, source).to_string();
        let mut file = self.context.open(&path).map_err(unreadable)?;
        while !self.batches.is_closed() {
            let mut data = Vec::new();
            let mut chunk = (&mut file).take(CHUNK_BYTES as u64);
            let length = chunk.read_to_end(&mut data).map_err(unreadable)?;
            self.batch.push(Packet { kind: Packet::DATA, stat: None, id, data: data.into() });
            self.batch_bytes += length + size_of::<Packet>();
            if self.batch_bytes >= CHUNK_BYTES {
                self.flush();
            }
            if length == 0 {
                return Ok(());
            }
        }
        Err("the builder has left".into())
    }

    fn flush(&mut self) {
        self.batch_bytes = 0;
        // `send_file` notices a closed channel.
        let _ = self.batches.blocking_send(std::mem::take(&mut self.batch));
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tokio_util::sync::CancellationToken;
    use tokio_util::task::TaskTracker;

    use super::*;

    #[tokio::test]
    async fn builder_gets_only_listed_regular_files() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("file"), "text").unwrap();
        std::os::unix::fs::symlink("/etc/passwd", dir.path().join("link")).unwrap();
        let context = Context::new(dir.path(), None).unwrap();
        let (scope, _tasks) = Scope::new(&TaskTracker::new(), &CancellationToken::new());
        for (id, expected) in [
            (0, "text"),
            (1, "the build context has no file number 1"),
            (2, "the build context has no file number 2"),
        ] {
            let request = |kind| Packet { kind, id, ..Packet::default() }.encode_to_vec();
            let incoming = grpc::body([Packet::REQUEST, Packet::FINISH].map(request).into());

            let packets = start(context.clone(), Selection::default(), incoming, &scope).await;

            let data: Vec<u8> = packets.map(|it| it.data.to_vec()).concat().await;
            assert_eq!(String::from_utf8(data).unwrap(), expected);
        }
    }
}
