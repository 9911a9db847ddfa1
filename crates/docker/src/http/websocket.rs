//! The server's side of a WebSocket (RFC 6455) that carries one stream of bytes in each direction.
//!
//! As in Docker, message boundaries and types are ignored.

use std::time::Duration;

use axum::http::HeaderMap;
use axum::http::header::{SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION};
use futures::{SinkExt, StreamExt};
use swarm_http::hangup::Hangup;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_util::sync::CancellationToken;

use super::ApiError;
use super::hijack::Connection;

/// Maximum payload of a message to the client, in bytes.
const CHUNK: usize = 16 << 10;
/// Maximum payload of a message from the client, in bytes. Each is held in memory.
const MAX_MESSAGE: usize = 1 << 20;
/// How long the client and the handler may take to end after the connection was closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The head of the answer that accepts a handshake.
pub(crate) fn accept(headers: &HeaderMap) -> Result<String, ApiError> {
    let is_known = headers.get(SEC_WEBSOCKET_VERSION).is_some_and(|version| version == "13");
    let key = match headers.get(SEC_WEBSOCKET_KEY) {
        Some(key) if is_known => key,
        _ => {
            return Err(ApiError::invalid(
                "not a WebSocket handshake: send Sec-WebSocket-Key and Sec-WebSocket-Version: 13",
            ));
        }
    };
    Ok(format!(
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Accept: {}\r\n\r\n",
        derive_accept_key(key.as_bytes())
    ))
}

/// Runs `handler` on the payloads of an accepted connection, until either side closes it.
pub(crate) async fn carry<F>(connection: Connection, handler: impl FnOnce(Connection) -> F)
where
    F: Future<Output = ()>,
{
    let (near, far) = tokio::io::duplex(CHUNK);
    let (reader, writer) = tokio::io::split(near);
    // `translate` reads all the time, and a WebSocket cannot be half-closed.
    let hangup = Hangup::default();
    let handled =
        handler(Connection { reader: Box::new(reader), writer: Box::new(writer), hangup });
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
    let limits = WebSocketConfig::default()
        .read_buffer_size(CHUNK)
        // Pongs collect there if the client sends pings and does not read.
        .max_write_buffer_size(MAX_MESSAGE)
        .max_frame_size(Some(MAX_MESSAGE))
        .max_message_size(Some(MAX_MESSAGE));
    let client = tokio::io::join(connection.reader, connection.writer);
    let socket = WebSocketStream::from_raw_socket(client, Role::Server, Some(limits)).await;
    let (mut to_client, mut from_client) = socket.split();
    let (mut output, mut input) = tokio::io::split(stream);
    // An error means that the client is gone or breaks the protocol.
    let receive = async {
        while let Some(Ok(message)) = from_client.next().await {
            if message.is_binary() || message.is_text() {
                // The handler may have ended. Its last output is still sent.
                let _ = input.write_all(&message.into_data()).await;
            }
        }
    };
    let transmit = async {
        let mut chunk = vec![0_u8; CHUNK];
        while let Ok(read @ 1..) = output.read(&mut chunk).await {
            if to_client.send(Message::binary(chunk[..read].to_vec())).await.is_err() {
                break;
            }
        }
    };
    tokio::select! {
        () = receive => {}
        () = transmit => {}
    }
    drop((output, input));
    let Ok(mut socket) = to_client.reunite(from_client) else { return };
    let close = async move {
        // This fails if the client has closed first.
        let _ = socket.close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() })).await;
        let mut client = socket.into_inner();
        client.shutdown().await?;
        // Unread input would reset a TCP connection, and the end of the output would be lost.
        tokio::io::copy(&mut client, &mut tokio::io::sink()).await
    };
    let _ = timeout(CLOSE_TIMEOUT, close).await;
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
        let hangup = Hangup::default();
        let connection = Connection { reader: Box::new(reader), writer: Box::new(writer), hangup };
        let echo = |mut it: Connection| async move {
            let _ = tokio::io::copy(&mut it.reader, &mut it.writer).await;
        };
        let long = [&[0x82, 0xfe, 0, 200, 0, 0, 0, 0][..], &[7; 200][..]].concat();
        let rows: [(Vec<u8>, Vec<u8>); 4] = [
            ([&[0x81][..], &HELLO[..]].concat(), b"\x82\x05Hello".to_vec()),
            ([&[0x89][..], &HELLO[..]].concat(), b"\x8a\x05Hello".to_vec()),
            (long, [&[0x82, 126, 0, 200][..], &[7; 200][..]].concat()),
            // The head of a frame of 2 MiB closes the connection.
            (vec![0x82, 0xff, 0, 0, 0, 0, 0, 0x20, 0, 0, 0, 0, 0, 0], vec![0x88, 2, 3, 232]),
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
