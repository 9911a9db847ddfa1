//! Forwards an SSH agent to `RUN --mount=type=ssh`.
//!
//! The builder may list the keys and have data signed. Every other request is refused here, because it could
//! remove keys, lock the agent, or make it load a library.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use futures::{SinkExt, StreamExt, TryStreamExt, stream};
use prost::Message;
use tempfile::TempDir;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::timeout;
use tokio_util::codec::{Framed, LengthDelimitedCodec};
use tokio_util::io::StreamReader;
use tonic::Status;
use tonic::body::Body;

use crate::InputError;
use crate::grpc::{self, failed};
use crate::messages::Data;

/// Message numbers of the agent's protocol.
const FAILURE: u8 = 5;
const LIST_KEYS: u8 = 11;
const SIGN: u8 = 13;
/// OpenSSH's limit.
const MAX_MESSAGE_BYTES: usize = 256 << 10;
/// The user may have to type a passphrase, or touch a security key.
const USER_TIMEOUT: Duration = Duration::from_secs(300);
/// `ssh-agent` runs as long as this script, which runs until its input closes. `ssh-add` reads the key from its
/// input, because it refuses a file that others can read, and BuildKit does not.
const LOAD_KEY: &str = r#"ssh-add -q - <"$0" && echo && read -r _; ssh-agent -k >/dev/null"#;

/// An SSH agent on this machine.
#[derive(Debug)]
pub struct Agent {
    socket: PathBuf,
    /// The agent that was started for a key file, and the folder of its socket.
    _own: Option<(Child, TempDir)>,
}

impl Agent {
    /// `path` is the socket of an agent, or a private key. A key gets an agent of its own, which runs until the
    /// result is dropped.
    ///
    /// # Errors
    ///
    /// If the path cannot be read, or the key cannot be loaded.
    pub async fn new(path: &Path) -> Result<Self, InputError> {
        if fs::metadata(path).map_err(InputError::reading(path))?.file_type().is_socket() {
            return Ok(Self { socket: path.to_owned(), _own: None });
        }
        File::open(path).map_err(InputError::reading(path))?;
        Self::start(path).await.map_err(|source| InputError::Key { path: path.to_owned(), source })
    }

    async fn start(key: &Path) -> io::Result<Self> {
        let dir = tempfile::tempdir()?;
        let socket = dir.path().join("agent");
        let mut command = Command::new("ssh-agent");
        command.arg("-a").arg(&socket).args(["sh", "-c", LOAD_KEY]).arg(key);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let loaded = timeout(USER_TIMEOUT, output.read_u8()).await?;
        loaded.map_err(|_| io::Error::other("the key was not added"))?;
        Ok(Self { socket, _own: Some((child, dir)) })
    }

    /// Carries one connection of a step. Returns the answers to its requests.
    pub(crate) async fn forward(&self, incoming: Body) -> Result<Body, Status> {
        let agent =
            UnixStream::connect(&self.socket).await.map_err(failed("reach the SSH agent"))?;
        let bytes = grpc::messages(incoming).map(|it| io::Result::Ok(Data::decode(it?)?.data));
        let mut codec = LengthDelimitedCodec::builder();
        codec.max_frame_length(MAX_MESSAGE_BYTES);
        let requests = codec.new_read(StreamReader::new(bytes));
        let ends = (requests, codec.new_framed(agent));
        let answers = stream::unfold(ends, |(mut requests, mut agent)| async move {
            let request = requests.try_next().await.ok()??;
            let data = answer(request.freeze(), &mut agent).await.ok()?;
            Some((Data { data }.encode_to_vec(), (requests, agent)))
        });
        Ok(grpc::streamed_body(answers.boxed()))
    }
}

/// The answer, with its length in front.
async fn answer(
    request: Bytes,
    agent: &mut Framed<UnixStream, LengthDelimitedCodec>,
) -> io::Result<Bytes> {
    let answer = if matches!(request.first(), Some(&(LIST_KEYS | SIGN))) {
        agent.send(request).await?;
        let answer = timeout(USER_TIMEOUT, agent.try_next()).await??;
        answer.ok_or(io::ErrorKind::UnexpectedEof)?.to_vec()
    } else {
        vec![FAILURE]
    };
    let length = u32::try_from(answer.len()).map_err(io::Error::other)?;
    Ok([length.to_be_bytes().to_vec(), answer].concat().into())
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn agent_gets_only_requests_to_list_and_to_sign() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("agent");
        let listener = UnixListener::bind(&socket).unwrap();
        // Between the two: remove all keys, load a library, lock.
        let requests = [LIST_KEYS, 19, 20, 22, SIGN].map(|it| [0, 0, 0, 1, it]).concat();
        let part = |it: &[u8]| Data { data: it.to_vec().into() }.encode_to_vec();
        let incoming = grpc::body(requests.chunks(3).map(part).collect());
        let echo = async {
            let (mut reader, mut writer) = listener.accept().await.unwrap().0.into_split();
            tokio::io::copy(&mut reader, &mut writer).await.unwrap()
        };

        let answers = Agent::new(&socket).await.unwrap().forward(incoming).await.unwrap();
        let kinds = grpc::messages(answers).map(|it| Data::decode(it.unwrap()).unwrap().data[4]);
        let (kinds, received_bytes) = tokio::join!(kinds.collect::<Vec<_>>(), echo);

        assert_eq!(kinds, [LIST_KEYS, FAILURE, FAILURE, FAILURE, SIGN]);
        assert_eq!(received_bytes, 10);
    }
}
