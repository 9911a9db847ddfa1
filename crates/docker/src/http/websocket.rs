//! The server's side of a WebSocket (RFC 6455) that carries one stream of bytes in each direction.
//!
//! As in Docker, the borders and the types of messages mean nothing.

use std::io;
use std::time::Duration;

use axum::http::HeaderMap;
use axum::http::header::{SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::ApiError;
use super::hijack::{Connection, Reader, Writer, send};

/// The constant of the handshake, from section 1.3.
const GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// Maximum payload of a frame that is sent, and of a part of a frame that is read.
const CHUNK: usize = 16 << 10;
/// Maximum payload of a control frame, and of a frame without an extended length.
const MAX_SHORT_PAYLOAD: u8 = 125;
/// How long the client and the handler may take to end after the connection was closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The bit of a message's last frame in the first byte, and of a masked payload in the second.
const HIGH_BIT: u8 = 0x80;
const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;
/// The status of a normal closure, from section 7.4.1.
const NORMAL: u16 = 1000;

/// The head of the answer that accepts a handshake.
pub(crate) fn accept(headers: &HeaderMap) -> Result<String, ApiError> {
    let is_known = headers.get(SEC_WEBSOCKET_VERSION).is_some_and(|version| version == "13");
    let key = headers.get(SEC_WEBSOCKET_KEY).filter(|_| is_known).ok_or_else(|| {
        ApiError::invalid(
            "not a WebSocket handshake: send Sec-WebSocket-Key and Sec-WebSocket-Version: 13",
        )
    })?;
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key.as_bytes(), GUID].concat());
    Ok(format!(
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Accept: {}\r\n\r\n",
        STANDARD.encode(hash.as_ref())
    ))
}

/// Runs `handler` on the payloads of an accepted connection, until either side closes it.
pub(crate) async fn carry<F>(connection: Connection, handler: impl FnOnce(Connection) -> F)
where
    F: Future<Output = ()>,
{
    let (near, far) = tokio::io::duplex(CHUNK);
    let (reader, writer) = tokio::io::split(near);
    let handled = handler(Connection { reader: Box::new(reader), writer: Box::new(writer) });
    let closed = CancellationToken::new();
    let handled = async {
        // The handler gets time for the last input. It may wait for output without end.
        let overdue = async {
            closed.cancelled().await;
            sleep(CLOSE_TIMEOUT).await;
        };
        tokio::select! {
            () = handled => {}
            () = overdue => {}
        }
    };
    let translated = async {
        translate(connection, far).await;
        closed.cancel();
    };
    tokio::join!(handled, translated);
}

async fn translate(connection: Connection, stream: tokio::io::DuplexStream) {
    let Connection { mut reader, mut writer } = connection;
    let (output, input) = tokio::io::split(stream);
    let (pings, unanswered) = mpsc::channel(1);
    // An error means that the client is gone or breaks the protocol.
    tokio::select! {
        _ = receive(&mut reader, input, pings) => {}
        _ = transmit(&mut writer, output, unanswered) => {}
    }
    let close = async {
        send(&mut writer, &frame(CLOSE, &NORMAL.to_be_bytes())).await?;
        writer.shutdown().await?;
        // Unread input would reset a TCP connection, and the end of the output would be lost.
        tokio::io::copy(&mut reader, &mut tokio::io::sink()).await
    };
    let _ = timeout(CLOSE_TIMEOUT, close).await;
}

/// Passes the payloads of the client on, until it closes the connection.
async fn receive(
    client: &mut Reader,
    mut input: impl AsyncWrite + Unpin,
    pings: mpsc::Sender<Vec<u8>>,
) -> io::Result<()> {
    loop {
        let (first, second) = (client.read_u8().await?, client.read_u8().await?);
        let length = match second & !HIGH_BIT {
            126 => u64::from(client.read_u16().await?),
            127 => client.read_u64().await?,
            short => u64::from(short),
        };
        if second & HIGH_BIT == 0 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mask = client.read_u32().await?.to_be_bytes();
        let is_short = length <= u64::from(MAX_SHORT_PAYLOAD);
        match first & !HIGH_BIT {
            CONTINUATION | TEXT | BINARY => unmask(client, length, mask, &mut input).await?,
            PING if is_short => {
                let mut payload = Vec::new();
                unmask(client, length, mask, &mut payload).await?;
                pings.send(payload).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
            }
            PONG if is_short => unmask(client, length, mask, &mut tokio::io::sink()).await?,
            CLOSE => return Ok(()),
            _ => return Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

/// Copies a payload in parts, so the length that a client claims costs no memory.
async fn unmask(
    client: &mut Reader,
    length: u64,
    mask: [u8; 4],
    to: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    let (mut payload, mut mask) = (client.take(length), mask.into_iter().cycle());
    let mut chunk = vec![0; CHUNK];
    while let read @ 1.. = payload.read(&mut chunk).await? {
        for (byte, key) in chunk[..read].iter_mut().zip(&mut mask) {
            *byte ^= key;
        }
        to.write_all(&chunk[..read]).await?;
    }
    Ok(())
}

/// Sends the handler's output and the answers to pings, until the output ends.
async fn transmit(
    client: &mut Writer,
    mut output: impl AsyncRead + Unpin,
    mut pings: mpsc::Receiver<Vec<u8>>,
) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK];
    loop {
        let next = tokio::select! {
            Some(payload) = pings.recv() => frame(PONG, &payload),
            read = output.read(&mut chunk) => match read? {
                0 => return Ok(()),
                read => frame(BINARY, &chunk[..read]),
            },
        };
        send(client, &next).await?;
    }
}

/// A whole message of at most [`CHUNK`] bytes.
fn frame(opcode: u8, payload: &[u8]) -> Vec<u8> {
    let [high, low] = u16::try_from(payload.len()).unwrap_or(u16::MAX).to_be_bytes();
    match high == 0 && low <= MAX_SHORT_PAYLOAD {
        true => [&[HIGH_BIT | opcode, low][..], payload].concat(),
        false => [&[HIGH_BIT | opcode, 126, high, low][..], payload].concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `Hello` with its length and mask, from section 5.7.
    const HELLO: [u8; 10] = [0x85, 0x37, 0xfa, 0x21, 0x3d, 0x7f, 0x9f, 0x4d, 0x51, 0x58];

    #[test]
    fn handshake_answers_the_key_of_the_rfc() {
        let mut headers = HeaderMap::new();
        headers.insert(SEC_WEBSOCKET_KEY, "dGhlIHNhbXBsZSBub25jZQ==".parse().unwrap());
        assert!(accept(&headers).is_err());

        headers.insert(SEC_WEBSOCKET_VERSION, "13".parse().unwrap());

        assert!(accept(&headers).unwrap().contains(": s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n"));
    }

    #[tokio::test]
    async fn frames_of_a_client_reach_the_handler_and_return() {
        let (mut client, server) = tokio::io::duplex(1024);
        let (reader, writer) = tokio::io::split(server);
        let connection = Connection { reader: Box::new(reader), writer: Box::new(writer) };
        let echo = |mut it: Connection| async move {
            let _ = tokio::io::copy(&mut it.reader, &mut it.writer).await;
        };
        let long = [&[0x82, 0xfe, 0, 200, 0, 0, 0, 0][..], &[7; 200][..]].concat();
        let rows: [(Vec<u8>, Vec<u8>); 4] = [
            ([&[0x81][..], &HELLO[..]].concat(), b"\x82\x05Hello".to_vec()),
            ([&[0x89][..], &HELLO[..]].concat(), b"\x8a\x05Hello".to_vec()),
            (long, [&[0x82, 126, 0, 200][..], &[7; 200][..]].concat()),
            // A client must mask its frames.
            (b"\x81\x01x".to_vec(), vec![0x88, 2, 3, 232]),
        ];
        let talk = async move {
            for (sent, expected) in rows {
                client.write_all(&sent).await.unwrap();
                let mut answer = vec![0; expected.len()];
                client.read_exact(&mut answer).await.unwrap();
                assert_eq!(answer, expected);
            }
        };

        let both = async { tokio::join!(carry(connection, echo), talk) };
        timeout(Duration::from_secs(20), both).await.unwrap();
    }
}
