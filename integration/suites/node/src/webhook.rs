//! A receiver of alerts.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use crate::{DEADLINE, until};

/// Waits for the next request, and answers it with that status. Returns its head and its body.
///
/// # Panics
///
/// When no request comes within the deadline.
#[track_caller]
pub fn receive_request(listener: &TcpListener, status: &str) -> (String, String) {
    until("a request comes", || answer(listener, status).map_err(|error| error.to_string()))
}

fn answer(listener: &TcpListener, status: &str) -> io::Result<(String, String)> {
    listener.set_nonblocking(true)?;
    let (mut stream, _) = listener.accept()?;
    stream.set_read_timeout(Some(DEADLINE))?;
    let mut reader = BufReader::new(&stream);
    let mut head = String::new();
    let mut body = String::new();
    while reader.read_line(&mut head)? > "\r\n".len() {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    reader.take(length.unwrap_or(0)).read_to_string(&mut body)?;
    write!(stream, "HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")?;
    Ok((head, body))
}
