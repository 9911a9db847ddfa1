//! TCP between two network namespaces, from threads of this process.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use node_test::Netns;

use super::{PORT, Result};
use crate::figure::{median, millis};

/// How long bytes are sent.
const SENDING: Duration = Duration::from_secs(2);
/// Requests of a run, each on a connection of its own. The connections of all runs together are
/// fewer than a client has ports: closed ones are remembered for two minutes, and a port that is
/// still in use costs more than a request.
const REQUESTS: usize = 1000;
/// Clients at once.
const CLIENTS: usize = 2;
/// Bytes of a request and of its answer.
const MESSAGE: usize = 200;
/// How long a connection may take to be made.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Requests of one run.
pub(super) struct Requests {
    /// A second.
    pub(super) rate: f64,
    /// In milliseconds.
    pub(super) p99: f64,
}

fn listen(netns: &Netns) -> Result<TcpListener> {
    Ok(netns.run(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)))?)
}

/// Sends as much as one connection takes, and returns Gbit/s as the server counts them.
pub(super) fn throughput(client: &Netns, server: &Netns, to: SocketAddr) -> Result<f64> {
    let listener = listen(server)?;
    thread::scope(|scope| {
        let receiver = scope.spawn(move || {
            let (mut stream, _) = listener.accept()?;
            let start = Instant::now();
            let mut bytes = 0;
            let mut buffer = vec![0; 256 << 10];
            loop {
                match stream.read(&mut buffer)? {
                    0 => {
                        return Ok::<_, std::io::Error>(
                            bytes as f64 / start.elapsed().as_secs_f64(),
                        );
                    }
                    length => bytes += length,
                }
            }
        });
        let mut stream = client.run(|| TcpStream::connect_timeout(&to, CONNECT_TIMEOUT))?;
        let start = Instant::now();
        let buffer = vec![7; 256 << 10];
        while start.elapsed() < SENDING {
            stream.write_all(&buffer)?;
        }
        drop(stream);
        let bytes = receiver.join().map_err(|_| "the receiver panicked")??;
        Ok(bytes * 8.0 / 1e9)
    })
}

/// Sends requests on a new connection each.
pub(super) fn requests(client: &Netns, server: &Netns, to: SocketAddr) -> Result<Requests> {
    let listener = listen(server)?;
    thread::scope(|scope| {
        scope.spawn(move || {
            for _ in 0..REQUESTS {
                let Ok((mut stream, _)) = listener.accept() else { return };
                let mut message = [0; MESSAGE];
                // The client reports what fails.
                let _ = stream.read_exact(&mut message).and_then(|()| stream.write_all(&message));
            }
        });
        let ask = || {
            let mut took = Vec::new();
            for _ in 0..REQUESTS / CLIENTS {
                let start = Instant::now();
                let mut stream = TcpStream::connect_timeout(&to, CONNECT_TIMEOUT)?;
                stream.write_all(&[7; MESSAGE])?;
                stream.read_exact(&mut [0; MESSAGE])?;
                took.push(millis(start.elapsed()));
            }
            Ok::<_, std::io::Error>(took)
        };
        let start = Instant::now();
        let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(move || client.run(ask))).collect();
        let mut took = Vec::new();
        for client in clients {
            took.extend(client.join().map_err(|_| "a client panicked")??);
        }
        let rate = REQUESTS as f64 / start.elapsed().as_secs_f64();
        median(&mut took);
        Ok(Requests { rate, p99: took[took.len() * 99 / 100] })
    })
}
