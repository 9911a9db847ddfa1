//! Names, as a task resolves them.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{Name, RData, Record, RecordType};

/// Where the resolver of a task listens.
const SERVER: (Ipv4Addr, u16) = (Ipv4Addr::new(127, 0, 0, 11), 53);

/// Asks for the addresses of a name once, from the task whose network the calling thread is in. They
/// are sorted; there are none for an unknown name.
///
/// # Errors
///
/// When no answer arrives in that time.
pub fn resolve(name: &str, timeout: Duration) -> io::Result<Vec<Ipv4Addr>> {
    let mut query = Message::query();
    let name = Name::from_ascii(name).map_err(io::Error::other)?;
    query.add_query(Query::query(name, RecordType::A));
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.set_read_timeout(Some(timeout))?;
    socket.connect(SERVER)?;
    socket.send(&query.to_vec().map_err(io::Error::other)?)?;
    let mut answer = [0; 4096];
    let length = socket.recv(&mut answer)?;
    let answer = Message::from_vec(&answer[..length]).map_err(io::Error::other)?;
    let address = |record: &Record| match record.data {
        RData::A(A(address)) => Some(address),
        _ => None,
    };
    let mut addresses: Vec<_> = answer.answers.iter().filter_map(address).collect();
    addresses.sort_unstable();
    Ok(addresses)
}
