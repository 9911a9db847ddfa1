//! Finds out whether an unknown server speaks TLS.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::credentials::provider;

/// The first bytes of a handshake record (RFC 8446, section 5.1).
const HANDSHAKE_RECORD: [u8; 2] = [22, 3];

/// Begins a handshake without a server name, and returns whether the server continues it. The caller limits
/// the time.
///
/// # Errors
///
/// The connection ends before an answer.
pub async fn speaks_tls(mut server: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<bool> {
    server.write_all(&client_hello()?).await?;
    let mut start = [0; 2];
    server.read_exact(&mut start).await?;
    Ok(start == HANDSHAKE_RECORD)
}

fn client_hello() -> io::Result<Vec<u8>> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    // For an address, the message has no server name.
    let name = ServerName::IpAddress(Ipv4Addr::LOCALHOST.into());
    let mut client = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
    let mut hello = Vec::new();
    client.write_tls(&mut hello)?;
    Ok(hello)
}
